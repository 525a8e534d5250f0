"""Runs the commands of a run in the right environment, and reports their results and their CPU time."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Union

import toolchain
from report import Part, Report

ROOT = Path(__file__).resolve().parents[2]
# All commands select the same packages. Another selection would change the features of the dependencies, and cargo
# would compile the product again.
SELECTION = ["--workspace", "--tests"]
# The status with which a script reports that this machine lacks a tool or a permission.
CANNOT_RUN = 77

Command = Sequence[Union[str, int, Path]]


class Stop(Exception):
    """Ends the run, because later checks need something that has failed. The report already has the reason."""


@dataclass
class Outcome:
    """The exit status and the output of a command."""

    status: int
    output: str


@dataclass
class ToolGroup:
    """The filterset of the tests that need a group of tools, and the reason why it is missing, if it is."""

    filter: str
    missing: str | None


class Run:
    """One invocation of tests/run."""

    def __init__(self, offline: bool) -> None:
        in_ci = bool(os.environ.get("CI"))
        self.offline = ["--offline"] if offline else []
        self.target = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
        self.target.mkdir(parents=True, exist_ok=True)
        self.programs = self.target / "debug"
        self.seed = int(os.environ.get("FLOTILLA_RUN_SEED") or int((git("rev-parse", "HEAD") or "1")[:7], 16))
        self.report = Report(strict=in_ci)
        self.toolchain = toolchain.detect(ROOT, in_ci)
        self.groups: dict[str, ToolGroup] = {}
        self._test_times = self.target / "test-times.txt"
        self._test_times.unlink(missing_ok=True)
        self._variables = {
            **os.environ,
            "FLOTILLA_RUN_SEED": str(self.seed),
            "FLOTILLA_TESTS_BINARY": os.environ.get("FLOTILLA_TESTS_BINARY", str(self.programs / "flotilla")),
            "FLOTILLA_TESTS_TIMES": str(self._test_times),
        }
        # Only the tests' build gets this variable, because it would make cargo compile the release build again.
        self._variables.pop("CARGO_INCREMENTAL", None)

    def execute(
        self, name: str, command: Command, variables: Mapping[str, object] | None = None, aside: bool = False
    ) -> Outcome:
        """Runs a command in the repository's root. The output of a command that runs aside appears when it ends."""
        if not aside:
            self.report.announce(name)
        started = time.monotonic()
        lines = []
        with subprocess.Popen(
            [str(word) for word in command],
            cwd=ROOT,
            env=self._environment(variables or {}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        ) as process:
            for line in process.stdout or ():
                lines.append(line)
                if not aside:
                    print(line, end="", flush=True)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        self.report.add_part(Part(name, usage.ru_utime + usage.ru_stime, time.monotonic() - started))
        output = "".join(lines)
        if aside:
            print(f"\n-- {name}, which ran aside, has ended\n{output}", end="", flush=True)
        return Outcome(process.returncode, output)

    def check(
        self, name: str, command: Command, variables: Mapping[str, object] | None = None, aside: bool = False
    ) -> bool:
        """Runs a command as one check, and returns whether it has passed."""
        outcome = self.execute(name, command, variables, aside)
        if outcome.status == CANNOT_RUN:
            self.report.add_not_run(name, outcome.output.strip().rpartition("\n")[2])
        else:
            self.report.add_check(name, outcome.status == 0)
        return outcome.status == 0

    def require(self, name: str, command: Command, variables: Mapping[str, object] | None = None) -> None:
        """Runs a check on which the rest of the run depends."""
        if not self.check(name, command, variables):
            raise Stop

    def has_tools(self, name: str, *groups: str) -> bool:
        """Returns whether the groups of tools are installed. If they are not, reports the check `name` as not run."""
        reasons = [reason for group in groups if (reason := self.groups[group].missing)]
        if reasons:
            self.report.add_not_run(name, "; ".join(reasons))
        return not reasons

    def announce_tools(self, groups: Sequence[str]) -> None:
        """Prints what `install_tools` will install, and where."""
        print(f"The tests build in {self.target}, and cargo downloads their crates into its own cache.", flush=True)
        if not self.offline:
            subprocess.run([sys.executable, "-B", "tests/install", "--plan", *groups], cwd=ROOT, check=True)

    def install_tools(self, groups: Sequence[str]) -> None:
        """Installs groups of tools, and makes all later commands use them."""
        outcome = self.execute("tools", [sys.executable, "-B", "tests/install", *self.offline, *groups], aside=True)
        if outcome.status != 0:
            self.report.add_check("tools", False)
            raise Stop
        installed = json.loads((self.target / "tools/tools.json").read_text())
        for name, group in installed["groups"].items():
            reason = group["missing"] and f"the group {name} is missing. {group['missing']}"
            self.groups[name] = ToolGroup(group["filter"], reason)
        self._variables = {**self._variables, **installed["env"]}

    def build(self) -> None:
        """Builds all programs, tests and examples, and lints them."""
        command = ["cargo", "build", *SELECTION, "--bins", "--examples", "--locked"]
        self.require("build", command, {**self.toolchain.variables, **toolchain.ALLOCATOR_VARIABLES})

    def tests(
        self, name: str, filterset: str, *flags: str, variables: Mapping[str, object] | None = None, aside: bool = False
    ) -> None:
        """Runs the tests of a nextest filterset. Tests whose tools are missing are reported as not run."""
        if not self.has_tools(name, "nextest"):
            return
        lacking = [group for group in self.groups.values() if group.missing and group.filter]
        if lacking and self._count(f"({filterset}) & ({_union(lacking)})", flags):
            for group in lacking:
                filterset = self._exclude(group, filterset, flags)
            if not self._count(filterset, flags):
                return
        command = ["cargo", "nextest", "run", *SELECTION, "--cargo-quiet", "--show-progress", "none", "--color", "never"]
        variables = {**self.toolchain.variables, **(variables or {})}
        outcome = self.execute(name, [*command, "--filterset", filterset, *flags], variables, aside)
        self.report.add_test_output(name, outcome.output, outcome.status)

    def finish(self) -> int:
        """Prints the closing report, and returns the exit status of the run."""
        self.report.print(self._test_times, self.seed)
        return int(self.report.failed > 0 or self.report.passed == 0)

    def _exclude(self, group: ToolGroup, filterset: str, flags: Sequence[str]) -> str:
        """Reports the tests that need a missing group, and returns the filterset without them."""
        count = self._count(f"({filterset}) & ({group.filter})", flags)
        if count == 0:
            return filterset
        self.report.add_not_run("1 test" if count == 1 else f"{count} tests", group.missing or "", count)
        return f"({filterset}) - ({group.filter})"

    def _count(self, filterset: str, flags: Sequence[str]) -> int:
        """Returns the number of tests that match."""
        command = ["cargo", "nextest", "list", *SELECTION, "--cargo-quiet", "--message-format", "json"]
        listing = subprocess.run(
            [*command, "--filterset", filterset, *flags],
            cwd=ROOT,
            env=self._environment(self.toolchain.variables),
            stdout=subprocess.PIPE,
            check=False,
        )
        if listing.returncode != 0:
            self.report.add_check("the list of tests", False)
            raise Stop
        suites = json.loads(listing.stdout)["rust-suites"].values()
        return sum(test["filter-match"]["status"] == "matches" for suite in suites for test in suite["testcases"].values())

    def _environment(self, variables: Mapping[str, object]) -> dict[str, str]:
        return {**self._variables, **{name: str(value) for name, value in variables.items()}}


def _union(groups: Sequence[ToolGroup]) -> str:
    return " | ".join(f"({group.filter})" for group in groups)


@contextmanager
def beside(work: Callable[[], None]) -> Iterator[None]:
    """Runs `work` on another thread while the block runs, and waits for it at the end of the block."""
    with ThreadPoolExecutor() as threads:
        result = threads.submit(work)
        yield
        result.result()


def git(*arguments: str) -> str | None:
    """Returns the output of a git command, or None if git or the repository is missing."""
    try:
        result = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, errors="replace", check=False)
    except FileNotFoundError:
        return None
    return result.stdout.strip() if result.returncode == 0 else None
