"""Installs Debian packages in CI, without starting their services or enabling them at boot.

It also unpacks packages of Debian unstable into a directory, which needs no root and does not change the machine.
"""

from __future__ import annotations

import functools
import os
import shutil
from pathlib import Path

from .directory import CACHE, output_of, replace_file, run

# The scripts of a package start and enable its services through these programs.
SERVICE_HELPERS = ["deb-systemd-helper", "deb-systemd-invoke", "invoke-rc.d", "update-rc.d"]

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def as_root() -> list[str]:
    return [] if os.geteuid() == 0 else ["sudo", "--non-interactive"]


@functools.cache
def is_allowed() -> bool:
    """Returns `True` if this is CI, and this user can run apt."""
    if not os.environ.get("CI") or not shutil.which("apt-get"):
        return False
    return output_of(*as_root(), "true") is not None


@functools.cache
def update_once() -> None:
    run(*as_root(), "apt-get", "update", "--quiet")


def install(packages: list[str]) -> None:
    stubs = CACHE / "no-services"
    stubs.mkdir(parents=True, exist_ok=True)
    for name in SERVICE_HELPERS:
        replace_file(stubs / name, "#!/bin/sh\n", mode=0o755)
    update_once()
    apt = [*as_root(), "env", "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "TMPDIR=/tmp", "apt-get"]
    options = [f"--option=DPkg::Path={stubs}:/usr/sbin:/usr/bin:/sbin:/bin", "--option=DPkg::Lock::Timeout=300"]
    run(*apt, *options, "install", "--quiet", "--yes", "--no-install-recommends", "--no-upgrade", *packages)


@functools.cache
def debian_mirror() -> str | None:
    """Returns the address of the Debian archive that the machine uses, or `None` if it uses none."""
    sources = output_of("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)") or ""
    return next((source for source in sources.split() if source.endswith("/debian/")), None)


def unpack_from_unstable(packages: list[str], root: Path) -> None:
    """Unpacks packages of Debian unstable below `root`, without their dependencies."""
    state = CACHE / "debian-unstable"
    shutil.rmtree(state, ignore_errors=True)
    (state / "lists/partial").mkdir(parents=True)
    (state / "sources.list").write_text(f"deb [signed-by={KEYRING}] {debian_mirror()} unstable main\n")
    settings = [
        f'Dir::Etc::SourceList "{state}/sources.list";',
        'Dir::Etc::SourceParts "/dev/null";',
        f'Dir::State::Lists "{state}/lists";',
        f'Dir::Cache "{state}";',
        'Acquire::Languages "none";',
        'Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";',
        # The machine's hooks would change its own caches.
        "#clear APT::Update::Post-Invoke;",
        "#clear APT::Update::Post-Invoke-Success;",
    ]
    (state / "apt.conf").write_text("\n".join(settings) + "\n")
    apt = ["apt-get", "--quiet", f"--config-file={state}/apt.conf"]
    run(*apt, "update")
    run(*apt, "download", *packages, cwd=state)
    for archive in state.glob("*.deb"):
        run("dpkg-deb", "--extract", archive, root)
    shutil.rmtree(state)
