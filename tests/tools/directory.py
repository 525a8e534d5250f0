"""The directory of the tools, and the running of commands so that they write nowhere else."""

from __future__ import annotations

import os
import shlex
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TOOLS = Path(os.environ.get("CARGO_TARGET_DIR") or REPOSITORY / "target").resolve() / "tools"
BIN = TOOLS / "bin"
CACHE = TOOLS / "cache"
LOG = TOOLS / "install.log"


class InstallError(Exception):
    """The failure of a command that installs a tool."""


def run(*command: str | Path, env: dict[str, str] | None = None, cwd: Path = TOOLS) -> None:
    """Runs a command that installs something, and appends its output to the log."""
    words = [str(word) for word in command]
    temporary = CACHE / "tmp"
    temporary.mkdir(parents=True, exist_ok=True)
    variables = {
        **os.environ,
        "TMPDIR": str(temporary),
        "XDG_CACHE_HOME": str(CACHE),
        "PIP_CACHE_DIR": str(CACHE / "pip"),
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "PIP_REQUIRE_VIRTUALENV": "0",
        "PIP_USER": "0",
        "RATTLER_CACHE_DIR": str(CACHE / "conda"),
        "npm_config_cache": str(CACHE / "npm"),
        "npm_config_update_notifier": "false",
        **(env or {}),
    }
    with LOG.open("a") as log:
        print(f"$ {shlex.join(words)}", file=log, flush=True)
        done = subprocess.run(
            words, cwd=cwd, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False
        )
    if done.returncode != 0:
        raise InstallError(f"{Path(words[0]).name} exited with {done.returncode}")


def output_of(*command: str) -> str | None:
    """Returns the output of a command that only inspects the machine, or `None` if the command fails."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    except OSError:
        return None
    return done.stdout if done.returncode == 0 else None


def replace_file(path: Path, text: str, mode: int = 0o644) -> None:
    """Replaces a file atomically, because running tests may be reading it."""
    if path.exists() and path.read_text() == text:
        return
    draft = TOOLS / "draft"
    draft.write_text(text)
    draft.chmod(mode)
    draft.replace(path)
