"""The checks that every change must pass. CI runs them."""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from run import Command, Run, beside

# The groups of tools that CI's tests need. tests/tools/groups.py defines them.
TEST_TOOLS = [
    *["age", "curl", "git", "namespaces", "openssl", "script", "xz"],
    *["haproxy", "node-clients", "php", "prometheus", "python-clients", "redis", "redis-8", "redis-exporter"],
]
TOOLS = ["nextest", "lint", "helm", *TEST_TOOLS]

# These tests check that the simulator finds its seeded bugs. Each commit runs one of ROTATION slices of them.
SEEDED_BUGS = "binary_id(flotilla-sim::simulator) & test(/^seeded_bugs::/)"
ROTATION = 12

SIMULATOR_SEEDS = 150
CRASH_IMAGES = 4000
# tests/mutants/run proves that the kill tests find their seeded bugs within these times.
KILL_SECONDS = 45
LIBRARY_KILL_SECONDS = 30

IDLE = ["nice", "-n", "19"]


def prepare(run: Run, tools: Sequence[str]) -> None:
    """Builds the tests. The build needs none of the tools, so they are installed beside it."""
    run.announce_tools(tools)
    with beside(lambda: run.install_tools(tools)):
        run.build()


def check_all(run: Run) -> None:
    """Runs everything that a change must pass."""
    run.announce_tools(TOOLS)
    _check_format(run)
    with beside(lambda: _install_and_lint(run)):
        run.build()
    with beside(lambda: _compute(run)):
        run.tests("tests", f"not ({SEEDED_BUGS})")
    # The kill tests run alone, because they fail if the cluster is too slow.
    seed = kill_seed(run)
    run.check("kill test", [run.programs / "kill-test", "--seconds", KILL_SECONDS, "--seed", seed])
    library_kill_test(run, run.programs / "kv", LIBRARY_KILL_SECONDS)


def check_quickly(run: Run) -> None:
    """Runs the checks that start no node."""
    _check_format(run)
    prepare(run, ["nextest"])
    run.tests("unit tests", "kind(lib)")
    _simulate(run, aside=False)


def kill_seed(run: Run) -> int:
    """Returns the seed of the kill tests."""
    return int(os.environ.get("FLOTILLA_TESTS_KILL_SEED") or run.seed)


def library_kill_test(run: Run, kv: Path, seconds: int) -> None:
    """Runs the kill test of the library with a build of its example `kv`."""
    name = "the library's kill test"
    if run.has_tools(name, "openssl"):
        run.check(name, [run.programs / "library-kill-test", "--kv", kv, "--seconds", seconds, "--seed", kill_seed(run)])


def _check_format(run: Run) -> None:
    if run.toolchain.why_no_lints:
        run.report.add_not_run("rustfmt and clippy", run.toolchain.why_no_lints)
    elif not shutil.which("cargo-fmt"):
        run.report.add_not_run("rustfmt", "rustfmt is missing; run `rustup component add rustfmt`")
    else:
        run.check("format", ["cargo", "fmt", "--all", "--check"])


def _install_and_lint(run: Run) -> None:
    run.install_tools(TOOLS)
    if run.has_tools("the lints of scripts", "lint"):
        run.check("the lints of scripts", ["tests/lint/run"], aside=True)
    if run.has_tools("the patches of the seeded bugs", "git"):
        # Only the stages build these seeded bugs, but their patches must always apply.
        patches = [f"tests/mutants/{name}.patch" for name in ("kill-test", "library-kill-test", "library-tests")]
        run.check("the patches of the seeded bugs", ["git", "apply", "--check", *patches], aside=True)
    run.check("the tests of tests/run", ["python3", "-B", "tests/runner/test_runner.py"], aside=True)


def _compute(run: Run) -> None:
    """Runs the checks that only compute. They use the processor time that the tests with processes leave."""
    crash: Command = [run.programs / "crash", "--first", run.seed, "--images", CRASH_IMAGES]
    run.check("crash proof", [*IDLE, *crash], aside=True)
    _simulate(run, aside=True)
    share = f"hash:{run.seed % ROTATION + 1}/{ROTATION}"
    run.tests("seeded bugs of the simulator", SEEDED_BUGS, "--partition", share, aside=True)
    rendering = "the rendering of Compose and Helm"
    if run.has_tools(rendering, "helm"):
        run.check(rendering, [*IDLE, "tests/containers/run", run.programs / "flotilla"], aside=True)


def _simulate(run: Run, aside: bool) -> None:
    seeds = f"{run.seed}..{run.seed + SIMULATOR_SEEDS - 1}"
    run.check("simulator", [*IDLE, run.programs / "sim", "--seeds", seeds], aside=aside)
