"""The binaries that stages need besides the tests' build. Each function builds only what is missing or outdated."""

from __future__ import annotations

import hashlib
from pathlib import Path

import toolchain
from run import ROOT, Run, Stop, git

PRODUCT = [
    *["Cargo.toml", "Cargo.lock", "raft-core", "multiraft", "transport-quic", "store-redb", "node"],
    *[":!*.md", ":!node/packaging"],
]


def release(run: Run) -> Path:
    """Returns the binary of the README's first command."""
    run.require("the release build", ["cargo", "build", "--release", "--locked"])
    return run.target / "release/flotilla"


def release_kv(run: Run) -> Path:
    """Returns the example `kv` as a user of the library builds it, without the features for tests."""
    run.require("the release build of kv", ["cargo", "build", "--release", "--locked", "--package", "kv"])
    return run.target / "release/kv"


def earlier_release(run: Run, commit: str) -> Path:
    """Returns the binary of an earlier release."""
    folder = run.target / commit
    binary = folder / "target/release/flotilla"
    if binary.exists():
        return binary
    if git("cat-file", "-e", commit) is None:
        run.report.add_not_run(f"the build of {commit}", "the git history lacks that commit; run `git fetch --unshallow`")
        raise Stop
    folder.mkdir(exist_ok=True)
    script = 'git archive "$0" | tar -xC "$1" && cd "$1" && cargo build --release --locked --bin flotilla'
    run.require(f"the build of {commit}", ["sh", "-c", script, commit, folder], {"CARGO_TARGET_DIR": folder / "target"})
    return binary


def instrumented_libraries(run: Run) -> None:
    """Compiles the libraries of the binary that `trained_profile` links and trains."""
    run.require("the instrumented libraries", ["node/packaging/compile", "--instrument"])


def trained_profile(run: Run) -> Path:
    """Returns the profile from which the shipped binary is optimized.

    Every training gives another profile, which would make cargo compile everything again. So a profile is reused
    for as long as the product's sources, the compiler and the script of the training stay the same.
    """
    sources = f"{git('ls-files', '--stage', '--', *PRODUCT)}{git('diff', '--', *PRODUCT)}"
    sources += (ROOT / "node/packaging/compile").read_text()
    sources += toolchain.version()
    profile = run.target / f"profile-{hashlib.sha256(sources.encode()).hexdigest()[:16]}.profdata"
    if not profile.exists():
        if not run.has_tools("the training", "redis", "llvm-profdata"):
            raise Stop
        run.require("the instrumented build and its training", ["node/packaging/compile", "--train", profile])
    return profile


def shipped(run: Run) -> Path:
    """Returns the binary that is shipped, which node/packaging/compile builds."""
    binary = run.target / "shipped/flotilla"
    binary.parent.mkdir(exist_ok=True)
    script = 'binary=$(node/packaging/compile --profile "$0") && cp -f "$binary" "$1"'
    run.require("the shipped build", ["sh", "-c", script, trained_profile(run), binary])
    return binary


def mutants(run: Run) -> None:
    """Builds the programs with the seeded bugs of the kill tests, in the way in which CI builds the real ones."""
    run.require("the build with seeded bugs", ["tests/mutants/run", "--build"], run.toolchain.variables)
