"""Reads and writes tests/stages.tsv, which holds the commit on which each stage last passed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple, dataclass
from pathlib import Path

HEADER = "stage\tcommit\ttime\tminutes"
NEVER = "-"


@dataclass
class Pass:
    """The last pass of a stage. `time` is in UTC, and sorts as text. NEVER sorts before every time."""

    stage: str
    commit: str = NEVER
    time: str = NEVER
    minutes: str = NEVER


def read(path: Path, stages: Sequence[str]) -> list[Pass]:
    """Returns one row for each of `stages`, in their order."""
    recorded = {}
    for number, line in enumerate(path.read_text().splitlines()[1:], start=2):
        fields = line.split("\t")
        if len(fields) != len(HEADER.split("\t")):
            raise SystemExit(f"error: line {number} of {path} does not have four fields with tabs between them")
        recorded[fields[0]] = Pass(*fields)
    return [recorded.get(stage, Pass(stage)) for stage in stages]


def update(path: Path, stages: Sequence[str], latest: Pass) -> None:
    """Replaces the row of one stage."""
    rows = [latest if row.stage == latest.stage else row for row in read(path, stages)]
    lines = [HEADER, *("\t".join(astuple(row)) for row in rows)]
    path.write_text("\n".join(lines) + "\n")


def oldest_first(rows: Sequence[Pass]) -> list[str]:
    """Returns the stages that have never passed, and then the others from the oldest pass to the newest."""
    return [row.stage for row in sorted(rows, key=lambda row: row.time)]
