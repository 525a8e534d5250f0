"""Writes the boards in ../grafana: `python3 dashboards/generate`. With --check it only says which files are out of date."""

import argparse
import json
import pathlib
import sys

import node
import overview
import ranges
import storage
import usage


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing; exit code 1 if a file would change")
    parser.add_argument("--dir", type=pathlib.Path, default=pathlib.Path(__file__).resolve().parent.parent / "grafana")
    options = parser.parse_args()
    stale = []
    for source in (overview, ranges, storage, node, usage):
        path = options.dir / f"{source.__name__}.json"
        text = json.dumps(source.BOARD, indent=2) + "\n"
        if not options.check:
            path.write_text(text)
        elif not path.exists() or path.read_text() != text:
            stale.append(path.name)
    if stale:
        sys.exit(f"out of date: {', '.join(stale)}. Run: python3 dashboards/generate")


main()
