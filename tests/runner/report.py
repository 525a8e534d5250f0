"""Collects the results and the times of a run, and prints its closing report."""

from __future__ import annotations

import re
import threading
import time
from dataclasses import dataclass
from pathlib import Path

SLOWEST_SHOWN = 10


@dataclass
class Part:
    """The cost of one command, in seconds."""

    name: str
    cpu: float
    elapsed: float


class Report:
    """The counts of a run. Several threads may add to it."""

    def __init__(self, strict: bool) -> None:
        """Starts the clock. In a strict run, a check that cannot run counts as failed."""
        self.passed = 0
        self.failed = 0
        self.skipped = 0
        self._strict = strict
        self._started = time.monotonic()
        self._parts: list[Part] = []
        self._problems: list[str] = []
        self._lock = threading.Lock()

    def announce(self, title: str) -> None:
        """Prints the heading of the next part."""
        print(f"\n== {title} (at {time.monotonic() - self._started:.0f} s)", flush=True)

    def add_part(self, part: Part) -> None:
        """Records the cost of a command."""
        with self._lock:
            self._parts.append(part)

    def add_results(self, name: str, passed: int, failed: int) -> None:
        """Counts the checks of one part."""
        with self._lock:
            self.passed += passed
            self.failed += failed
            if failed:
                self._problems.append(f"FAILED: {name}")

    def add_check(self, name: str, has_passed: bool) -> None:
        """Counts a part that is one check."""
        self.add_results(name, int(has_passed), int(not has_passed))

    def add_test_output(self, name: str, output: str, status: int) -> None:
        """Counts the tests in the closing lines of cargo-nextest or of the doc tests."""
        lines = " ".join(re.findall(r"^(?:test result:| +Summary ).*", output, re.MULTILINE))
        passed = sum(int(count) for count in re.findall(r"(\d+) passed", lines))
        failed = sum(int(count) for count in re.findall(r"(\d+) (?:failed|timed out|exec failed)", lines))
        # A command can also fail without a failed test, or find no test at all.
        if failed == 0 and (status != 0 or passed == 0):
            failed = 1
        self.add_results(name, passed, failed)

    def add_not_run(self, what: str, reason: str, count: int = 1) -> None:
        """Counts checks that this machine cannot run. They never count as passed."""
        with self._lock:
            if self._strict:
                self.failed += count
            else:
                self.skipped += count
            self._problems.append(f"NOT RUN: {what}: {reason}")

    def print(self, test_times: Path, seed: int) -> None:
        """Prints the times, the problems and the closing count."""
        self.announce("done")
        print(f"{'CPU s':>7} {'clock s':>8}  part")
        for part in self._parts:
            _print_row(part)
        _print_row(Part("all parts", sum(part.cpu for part in self._parts), time.monotonic() - self._started))
        tests = _read_test_times(test_times)
        if tests:
            print(f"\n{'CPU s':>7} {'clock s':>8}  slowest tests ({test_times} has all)")
            for test in sorted(tests, key=lambda test: -test.cpu)[:SLOWEST_SHOWN]:
                _print_row(test)
        print()
        for problem in self._problems:
            print(problem)
        print(f"Set FLOTILLA_RUN_SEED={seed} to repeat the random choices of this run.")
        skipped = f", {self.skipped} skipped" if self.skipped else ""
        print(f"{self.passed} passed, {self.failed} failed{skipped}")


def _print_row(part: Part) -> None:
    print(f"{part.cpu:7.0f} {part.elapsed:8.0f}  {part.name}")


def _read_test_times(path: Path) -> list[Part]:
    """Returns the rows that tests/measure has written. The shell also writes there that a test was killed."""
    text = path.read_text().replace(",", ".") if path.exists() else ""
    rows = re.findall(r"^([\d.]+) ([\d.]+) ([\d.]+) (.+)$", text, re.MULTILINE)
    return [Part(name, float(user) + float(system), float(elapsed)) for user, system, elapsed, name in rows]
