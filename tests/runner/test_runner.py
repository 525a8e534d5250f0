"""Checks that the runner counts failures, never counts a check that did not run, and chooses the right stage."""

import contextlib
import io
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import main
import record
from report import Report
from run import ROOT, Run, Stop, ToolGroup
from stages import STAGES, Stage


class Counting(unittest.TestCase):
    def counts(self, output: str, status: int) -> tuple[int, int]:
        report = Report(strict=False)
        report.add_test_output("tests", output, status)
        return report.passed, report.failed

    def test_the_closing_lines_are_added(self) -> None:
        summary = "     Summary [ 9.1s] 7 tests run: 4 passed (1 slow), 2 failed, 1 timed out, 9 skipped\n"
        self.assertEqual(self.counts(f"FAIL 8 passed\n{summary}", 100), (4, 3))
        self.assertEqual(self.counts("test result: ok. 2 passed; 0 failed;\ntest result: ok. 3 passed; 0 failed;", 0), (5, 0))

    def test_a_command_fails_without_a_failed_test(self) -> None:
        self.assertEqual(self.counts("test result: ok. 2 passed; 0 failed;", 101), (2, 1))
        self.assertEqual(self.counts("", 0), (0, 1))


class Running(unittest.TestCase):
    def setUp(self) -> None:
        target = tempfile.TemporaryDirectory()
        self.addCleanup(target.cleanup)
        self.target = target.name

    def run_checks(self, ci: str, *statuses: int) -> tuple[int, str]:
        """Runs one check for each exit status, and returns the status and the last line of the run."""
        output = io.StringIO()
        with mock.patch.dict(os.environ, CI=ci, CARGO_TARGET_DIR=self.target), contextlib.redirect_stdout(output):
            run = Run(offline=True)
            for status in statuses:
                run.check("a check", ["sh", "-c", f"exit {status}"])
            return run.finish(), output.getvalue().splitlines()[-1]

    def test_one_failure_fails_the_run(self) -> None:
        self.assertEqual(self.run_checks("", 0, 0), (0, "2 passed, 0 failed"))
        self.assertEqual(self.run_checks("", 0, 1, 0), (1, "2 passed, 1 failed"))

    def test_a_check_that_cannot_run_never_passes_and_fails_in_ci(self) -> None:
        self.assertEqual(self.run_checks("", 0, 77), (0, "1 passed, 0 failed, 1 skipped"))
        self.assertEqual(self.run_checks("", 77), (1, "0 passed, 0 failed, 1 skipped"))
        self.assertEqual(self.run_checks("true", 0, 77), (1, "1 passed, 1 failed"))

    def test_a_missing_tool_is_reported_and_a_failed_build_stops_the_run(self) -> None:
        with mock.patch.dict(os.environ, CI="", CARGO_TARGET_DIR=self.target), contextlib.redirect_stdout(io.StringIO()):
            run = Run(offline=True)
            run.groups = {"present": ToolGroup("", None), "absent": ToolGroup("", "install it")}
            self.assertTrue(run.has_tools("a check", "present"))
            self.assertFalse(run.has_tools("a check", "present", "absent"))
            self.assertRaises(Stop, run.require, "a build", ["false"])
        self.assertEqual((run.report.passed, run.report.failed, run.report.skipped), (0, 1, 1))

    def is_recorded(self, status: int, **variables: str) -> bool:
        """Runs a stage whose one check exits with `status`, and returns whether its pass was recorded."""
        stage = Stage("a", "", "", lambda run: run.check("a check", ["sh", "-c", f"exit {status}"]))
        with contextlib.ExitStack() as stack:
            stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
            stack.enter_context(mock.patch.dict(os.environ, CI="", CARGO_TARGET_DIR=self.target))
            stack.enter_context(mock.patch("change.prepare"))
            stack.enter_context(mock.patch("main.clean_commit", return_value="0123abcd"))
            update = stack.enter_context(mock.patch("record.update"))
            for name in main.ALTERING_VARIABLES:
                os.environ.pop(name, None)
            os.environ.update(variables)
            main.run_stage(Run(offline=True), stage)
        return update.called

    def test_only_a_complete_pass_of_a_stage_is_recorded(self) -> None:
        self.assertTrue(self.is_recorded(0))
        self.assertFalse(self.is_recorded(1))
        self.assertFalse(self.is_recorded(77))
        self.assertFalse(self.is_recorded(0, FLOTILLA_TESTS_COSTS="get"))


class Recording(unittest.TestCase):
    def test_stages_that_never_passed_come_before_the_oldest(self) -> None:
        stages = ["a", "b", "c"]
        with tempfile.TemporaryDirectory() as folder:
            table = Path(folder) / "stages.tsv"
            table.write_text(record.HEADER + "\n")
            order = []
            for day in range(1, 6):
                order.append(record.oldest_first(record.read(table, stages))[0])
                record.update(table, stages, record.Pass(order[-1], "0123abcd", f"2027-01-0{day}T00:00Z", "1.0"))
        self.assertEqual(order, ["a", "b", "c", "a", "b"])

    def test_the_table_lists_exactly_the_stages(self) -> None:
        rows = (ROOT / "tests/stages.tsv").read_text().splitlines()[1:]
        self.assertEqual([row.split("\t")[0] for row in rows], list(STAGES))


if __name__ == "__main__":
    unittest.main()
