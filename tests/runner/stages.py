"""The stages, which run the checks that are too slow for CI. Each takes at most MINUTES_MAX on two slow cores.

The time of a stage does not include the builds that it `needs`. Each of those is also a stage of its own, which
comes earlier in the list.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Callable

import builds
import change
from run import Command, Run

MINUTES_MAX = 25

PREVIOUS_RELEASE = "20c068c0"

SIMULATOR_SEEDS = 5000
CRASH_IMAGES = 150_000
KILL_SECONDS = 900
LIBRARY_KILL_SECONDS = 600


def _modules(names: str) -> str:
    """Returns the filterset of some modules of the tests with real processes."""
    return f"(binary_id(flotilla-tests::product) & test(/^({'|'.join(names.split())})::/))"


# Every test of the workspace is in exactly one of these sets, because CLUSTER and UNITS take what the others leave.
COSTS = "(binary_id(flotilla-tests::product) & test(/^costs::long_run_/))"
GO = "(binary_id(flotilla-tests::product) & test(/^failover::(writers|pipelines)::long_run_go_/))"
JAVA = "(binary_id(flotilla-tests::product) & test(/^failover::writers::long_run_java_/))"
BACKUPS = _modules("backup_age backup_repositories backups export_import migration restores watches")
CLIENTS = _modules(
    "applications client_memory clients collections failover job_queues redis_blocking redis_clients "
    "redis_differential redis_logins redis_pubsub redis_scripts redis_tools"
)
PROCESSES = "(package(flotilla-tests) & kind(test))"
CLUSTER = f"{PROCESSES} - {COSTS} - {BACKUPS} - {CLIENTS}"
SEEDED = f"(({change.SEEDED_BUGS}) | (kind(lib) & test(/(every|each)_(seeded|known)_bug_is_found|finds_every_bug/)))"
UNITS = f"all() - {PROCESSES} - {SEEDED}"

# The groups of tools that the tests with real processes use.
TEST_TOOLS = [*change.TEST_TOOLS, "chromium", "s3", "sidekiq"]
UNIT_TOOLS = ["age", "curl", "openssl"]
SHIPPING_TOOLS = ["redis", "llvm-profdata"]


@dataclass
class Stage:
    """A named part of the slow checks. The nightly workflow runs the stages of one `job` on one machine."""

    name: str
    job: str
    summary: str
    checks: Callable[[Run], object]
    needs: Sequence[Callable[[Run], object]] = ()
    tools: Sequence[str] = ()


def _thorough(run: Run, filterset: str, **variables: object) -> None:
    run.tests("tests", filterset, "--profile", "stage", variables={"FLOTILLA_THOROUGH": 1, **variables})


def _on_release(run: Run, filterset: str) -> None:
    _thorough(run, filterset, FLOTILLA_TESTS_BINARY=builds.release(run))


def _release(run: Run) -> None:
    builds.release(run)
    # The README says that the installation reuses that build.
    install = ["cargo", "install", "--locked", "--path", "node", "--force", "--color", "never"]
    outcome = run.execute("cargo install", [*install, "--root", run.target / "installed"])
    run.report.add_check("cargo install compiles nothing", outcome.status == 0 and " Compiling " not in outcome.output)
    lints = "the lints without the features for tests"
    if run.toolchain.why_no_lints:
        run.report.add_not_run(lints, run.toolchain.why_no_lints)
    else:
        # In the directory of the tests' build, this would rerun build scripts with other variables, and outdate that build.
        run.check(lints, ["cargo", "clippy", "--locked", "--target-dir", run.target / "clippy", "--", "-D", "warnings"])


def _suites(run: Run) -> None:
    if run.has_tools("the suites of redis-py and Django", "redis", "suites"):
        run.check("the suites of redis-py and Django", ["tests/suites/run", builds.release(run)])


def _seeds(run: Run) -> None:
    run.check("simulator", [run.programs / "sim", "--seeds", f"{run.seed}..{run.seed + SIMULATOR_SEEDS - 1}"])


def _crash(run: Run) -> None:
    run.check("crash proof", [run.programs / "crash", "--first", run.seed, "--images", CRASH_IMAGES])


def _library(run: Run) -> None:
    command = ["cargo", "test", "--workspace", "--doc", "--no-fail-fast", "--quiet"]
    outcome = run.execute("doc tests", command, run.toolchain.variables)
    run.report.add_test_output("doc tests", outcome.output, outcome.status)
    change.library_kill_test(run, builds.release_kv(run), LIBRARY_KILL_SECONDS)


def _guide(run: Run) -> None:
    run.check("the project of the library's guide", ["tests/stranger", "guide"])
    run.check("the guide's sharded service", ["tests/stranger", "placement"])
    run.check("the libraries' packages", ["tests/stranger", "packages"])
    run.check("the number of public items", ["tests/stranger", "items"])


def _upgrade(run: Run) -> None:
    old, new = builds.earlier_release(run, PREVIOUS_RELEASE), builds.release(run)
    run.check("the rolling upgrade", [run.programs / "upgrade", old], {"FLOTILLA_TESTS_BINARY": new})


def _kill(run: Run, half: int) -> None:
    command: Command = [run.programs / "kill-test", "--seconds", KILL_SECONDS, "--seed", change.kill_seed(run) + half]
    run.check("kill test", command, {"FLOTILLA_TESTS_BINARY": builds.shipped(run)})


def _library_mutants(run: Run) -> None:
    run.check("the seeded bugs of the library's tests", ["tests/mutants/library-tests"])


def _mutants(run: Run, part: int) -> None:
    run.check("the seeded bugs of the kill tests", ["tests/mutants/run", "--part", part], run.toolchain.variables)


def _costs(run: Run, part: int) -> None:
    _on_release(run, f"{COSTS} & test(/_{part}$/)")


def _packages(run: Run) -> None:
    if run.has_tools("the Debian package and the containers", "packaging", "helm", *SHIPPING_TOOLS):
        binary = builds.shipped(run)
        run.check("the Debian package", ["tests/debian", binary])
        run.check("the image, the Compose file and the Helm chart", ["tests/containers/run", "--long", binary])


def _macos(run: Run) -> None:
    if run.has_tools("the check for macOS", "macos"):
        run.check("the check for macOS", ["tests/macos"])


def _area(name: str, summary: str, filterset: str, tools: Sequence[str]) -> Stage:
    """Returns a stage that runs tests with real processes on the release build."""
    return Stage(name, "release", summary, partial(_on_release, filterset=filterset), [builds.release], tools)


_ALL = [
    Stage("units", "compute", "all unit tests, with many more random cases", partial(_thorough, filterset=UNITS), tools=UNIT_TOOLS),
    Stage("seeded", "compute", "the seeded bugs of the simulator, the core and the store", partial(_thorough, filterset=SEEDED)),
    Stage("seeds", "compute", f"{SIMULATOR_SEEDS:,} seeds of the simulator", _seeds),
    Stage("crash", "compute", f"{CRASH_IMAGES:,} images of the crash proof", _crash),
    Stage("library", "library", "the doc tests, and ten minutes of the library's kill test", _library, tools=["openssl"]),
    Stage("guide", "library", "the project of the library's guide, each library's package, and its public items", _guide),
    Stage("mutants-library", "library", "the seeded bugs of the library's deterministic tests", _library_mutants),
    Stage("macos", "library", "a check that the workspace compiles for macOS", _macos, tools=["macos"]),
    Stage("release", "release", "the build and the installation of the README", _release),
    _area("cluster", "operation, faults and old data, on the release build", CLUSTER, TEST_TOOLS),
    _area("backups", "backups, feeds and moves from Redis, on the release build", BACKUPS, [*TEST_TOOLS, "old-servers"]),
    _area("clients", "Redis clients and job queues, on the release build", f"{CLIENTS} - {GO} - {JAVA}", TEST_TOOLS),
    _area("go", "the Sentinel and cluster clients of go-redis, on the release build", GO, ["go"]),
    _area("java", "the Sentinel and cluster clients of Java, on the release build", JAVA, ["java"]),
    Stage("suites", "release", "the test suites of redis-py and Django", _suites, [builds.release], ["redis", "suites"]),
    *(
        Stage(f"costs-{part}", "release", f"the costliest requests, part {part}", partial(_costs, part=part), [builds.release])
        for part in (1, 2, 3)
    ),
    Stage("upgrade", "upgrade", "a build of the previous release, and a rolling upgrade from it", _upgrade, [builds.release]),
    Stage("mutants", "mutants", "the build with the seeded bugs of the kill tests", builds.mutants),
    *(
        Stage(f"mutants-{part}", "mutants", f"those seeded bugs, part {part}", partial(_mutants, part=part), [builds.mutants])
        for part in (1, 2, 3)
    ),
    Stage("instrument", "ship", "the libraries of the instrumented binary", builds.instrumented_libraries),
    Stage("train", "ship", "that binary and its training", builds.trained_profile, [builds.instrumented_libraries], SHIPPING_TOOLS),
    Stage("ship", "ship", "the build of the binary that is shipped", builds.shipped, [builds.trained_profile], SHIPPING_TOOLS),
    *(
        Stage(
            f"kill-{half}",
            "ship",
            f"{KILL_SECONDS // 60} minutes of the kill test on the shipped binary",
            partial(_kill, half=half),
            [builds.shipped],
            SHIPPING_TOOLS,
        )
        for half in (1, 2)
    ),
    Stage(
        "packages",
        "ship",
        "the Debian package, the image, Compose and Helm, with the shipped binary",
        _packages,
        [builds.shipped],
        ["packaging", "helm", *SHIPPING_TOOLS],
    ),
]
STAGES = {stage.name: stage for stage in _ALL}
