#!/usr/bin/env python3
"""Measures ranks, clean-ups and a rename on collections with millions of elements, on three nodes.

Usage: FLOTILLA=target/release/flotilla tests/peers/large_collections.py DIRECTORY [MEMBERS]

The sorted set has MEMBERS members, or ten million. The list has a fifth as many elements. The requirements and the
ports are those of data_types.py.
"""

import os
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from data_types import RANDOM, ROUNDS, beside, cli, flotilla

STEP = 1000


def fill(port: int, commands: Iterable[str]) -> None:
    """Sends inline commands that reply with integers."""
    with socket.create_connection(("127.0.0.1", port)) as link:
        for command in commands:
            link.sendall(f"{command}\r\n".encode())
            if not (reply := link.recv(1024)).startswith(b":"):
                sys.exit(f"{command[:20]} failed: {reply!r}")


def measure(port: int, members: int, clients: int, command: str) -> None:
    """Prints the rate and the median latency of a command on random members."""
    load = ["redis-benchmark", "--csv", "-p", str(port), "-n", "30000" if clients > 1 else "3000", "-c", str(clients), "-r", str(members)]
    outputs = [subprocess.run([*load, *command.split()], check=True, capture_output=True, text=True).stdout for _ in range(ROUNDS)]
    rounds = [output.splitlines()[-1].split('","') for output in outputs]
    rates, p50 = sorted(round(float(one[1])) for one in rounds), statistics.median(float(one[4]) for one in rounds)
    print(f"| `{command.split()[0]}`, {clients} clients | {rates}/s | p50 {p50:.2f} ms |", flush=True)


def once(port: int, command: str) -> None:
    print(f"| `{command}` | {beside(port, ['redis-cli', '-p', str(port), *command.split()])} |", flush=True)


def main() -> None:
    if len(sys.argv) not in (2, 3) or "FLOTILLA" not in os.environ:
        sys.exit(__doc__)
    members = int(sys.argv[2]) if len(sys.argv) == 3 else 10_000_000
    os.environ["FLOTILLA_SPLIT_BYTES"] = "0"
    with flotilla(Path(sys.argv[1]).resolve(), os.environ["FLOTILLA"]) as port:
        fill(port, ["RPUSH list" + f" {'x' * 32}" * STEP] * (members // 5 // STEP))
        print(f"The list takes {cli(port, 'MEMORY', 'USAGE', 'list')} bytes.")
        once(port, "RENAME list queue")
        once(port, f"LTRIM queue {members // 10} -1")
        fill(port, ("ZADD board" + "".join(f" {at} {at:012}" for at in range(first, first + STEP)) for first in range(0, members, STEP)))
        print(f"The sorted set takes {cli(port, 'MEMORY', 'USAGE', 'board')} bytes.")
        measure(port, members, 50, f"ZADD board {RANDOM} {RANDOM}")
        start = time.monotonic()
        replies = [cli(port, "ZCOUNT", "board", "0", str(members // 2))[:20] for _ in range(20)]
        print(f"Twenty counts, which build the index, take {time.monotonic() - start:.1f} s, and reply {sorted(set(replies))}.")
        for clients, command in [(50, f"ZADD board {RANDOM}"), (1, "ZSCORE board"), (1, "ZREVRANK board")]:
            measure(port, members, clients, f"{command} {RANDOM}")
        once(port, f"ZREMRANGEBYSCORE board 0 {members // 2}")
        before = int(cli(port, "MEMORY", "USAGE", "board"))
        print(f"| none, while the rows are deleted | {beside(port, ['sleep', '10'])} |")
        print(f"That has freed {1 - int(cli(port, 'MEMORY', 'USAGE', 'board')) / before:.1%} of the set.")


if __name__ == "__main__":
    main()
