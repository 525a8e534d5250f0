#!/usr/bin/env python3
"""Measures GET and SET on three nodes beside one Valkey that syncs every write, and each thread's CPU time per request.

Usage: FLOTILLA=target/release/flotilla tests/peers/threads.py DIRECTORY [ROUNDS]

valkey-server and redis-benchmark must be on the PATH. The servers use ports from 7500 to 7540 on 127.0.0.1.
Fifty clients connect to the node that leads the only range, and use 100,000 keys with values of 256 bytes.
The nodes take their options from the environment. With FLOTILLA_WORKERS=2, the worker has a thread of its own, which
separates its time from that of the network. Each figure is the median of the rounds, of which there are seven by default.
"""

import contextlib
import os
import re
import statistics
import sys
from collections import Counter
from pathlib import Path

from data_types import benchmark, cli, flotilla, rival, spread

# Each load has a command, a pipeline depth and a number of requests.
LOADS = [("get", 1, 60_000), ("get", 16, 400_000), ("set", 1, 30_000), ("set", 16, 150_000)]
THREADS = ["gateway", "network", "multiraft", "log", "checkpoint", "merge"]
VALKEY_SETTINGS = ["appendonly yes", "appendfsync always", 'save ""']


def cpu_nanoseconds(leader: int, followers: list[int]) -> Counter[str]:
    """Returns the CPU time of each kind of the leader's threads, and the total of the followers."""
    times: Counter[str] = Counter()
    for pid in [leader, *followers]:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):  # The thread has ended.
                name = re.sub(r"-\d+$", "", (thread / "comm").read_text().strip())
                kind = "followers" if pid != leader else name if name in THREADS else "other"
                times[kind] += int((thread / "schedstat").read_text().split()[0])
    return times


def run(port: int, load: tuple[str, int, int]) -> float:
    command, depth, requests = load
    return benchmark(port, requests, 50, ["-t", command, "-d", "256"], depth)


def measure(ports: tuple[int, int], leader: int, followers: list[int], load: tuple[str, int, int], rounds: int) -> str:
    """Runs one load on Flotilla and on Valkey in turns, and returns its row of the table."""
    rates, costs = [], []
    for _ in range(rounds):
        before = cpu_nanoseconds(leader, followers)
        ours = run(ports[0], load)
        costs.append(cpu_nanoseconds(leader, followers) - before)
        rates.append((ours, run(ports[1], load)))
    command, depth, requests = load
    cells = [f"`{command.upper()}`", str(depth)]
    cells += [f"{statistics.median(side):,.0f}" for side in zip(*rates, strict=True)]
    cells.append(spread([ours / theirs for ours, theirs in rates]))
    for kind in [*THREADS, "other", "followers"]:
        cells.append(f"{statistics.median(cost[kind] for cost in costs) / requests / 1000:.1f}")
    return f"| {' | '.join(cells)} |"


def main() -> None:
    if len(sys.argv) not in (2, 3) or "FLOTILLA" not in os.environ:
        sys.exit(__doc__)
    directory = Path(sys.argv[1]).resolve()
    rounds = int(sys.argv[2]) if len(sys.argv) == 3 else 7
    with (
        flotilla(directory, os.environ["FLOTILLA"]) as ours,
        rival(directory, "valkey-server", 7540, VALKEY_SETTINGS) as theirs,
    ):
        pids = {7492 + 10 * node: int((directory / f"node-{node}.pid").read_text()) for node in (1, 2, 3)}
        leader = pids.pop(ours)
        for port in (ours, theirs):
            run(port, ("set", 16, 500_000))
        keys = int(cli(ours, "dbsize"))
        print(f"{keys:,} keys with values of 256 bytes ({keys * (16 + 256) / 1e6:.1f} MB) in one range, {rounds} rounds\n")
        columns = ["command", "pipeline", "Flotilla/s", "Valkey/s", "ratio"]
        columns += [f"{kind} µs" for kind in [*THREADS, "other", "followers"]]
        print(f"| {' | '.join(columns)} |\n|---|{'--:|' * (len(columns) - 1)}")
        for load in LOADS:
            print(measure((ours, theirs), leader, list(pids.values()), load, rounds), flush=True)


if __name__ == "__main__":
    main()
