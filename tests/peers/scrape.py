#!/usr/bin/env python3
"""What it costs to watch a lone node with many ranges: the time and size of a scrape and of the page's JSON. Prints a Markdown table.

    tests/peers/scrape.py BINARY [RANGES]

Ports 7600 to 7602 of 127.0.0.1."""
import statistics, sys, tempfile, time, urllib.request

from budget import Cluster

FIRST, AT_ONCE, ROUNDS = 4096, 100, 40


def fetch(path):
    began = time.monotonic()
    text = urllib.request.urlopen(f"http://127.0.0.1:7601{path}", timeout=30).read().decode()
    return (time.monotonic() - began) * 1000, text


def main(binary, ranges="10000"):
    with tempfile.TemporaryDirectory() as d:
        cluster = Cluster(binary, d, str(FIRST), nodes=1)
        try:
            reach = ["--endpoints=127.0.0.1:7600", f"--ca={d}/ca.crt", f"--cert={d}/client.crt", f"--key={d}/client.key", "--timeout=60s"]
            keys = [f"--at-key={number:05}x" for number in range(int(ranges) - FIRST)]
            for first in range(0, len(keys), AT_ONCE):
                cluster.run("range", "split", *keys[first : first + AT_ONCE], *reach)
            time.sleep(10)  # until they rest
            lines = [line for line in fetch("/metrics")[1].splitlines() if not line.startswith("#")]
            print(f"{len(lines)} series; {next(line for line in lines if line.startswith('flotilla_ranges '))}, which hold no data\n")
            print("| path | median ms | longest | KB |\n|---|--:|--:|--:|")
            for path in ["/metrics", "/ui/status.json", "/ui/stats.json", "/ui/ranges.json", "/ui/heat.json"]:
                times, texts = zip(*(fetch(path) for _ in range(ROUNDS)))
                print(f"| `{path}` | {statistics.median(times):.1f} | {max(times):.1f} | {len(texts[-1]) // 1000} |")
        finally:
            cluster.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
