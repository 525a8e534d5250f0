#!/usr/bin/env python3
"""Measures the CPU time of commands of every family on one node, as a multiple of that of one Valkey with `appendfsync always`.

breadth/cases.txt lists the cases. Each has 32 clients without pipelines, and runs on Valkey directly before it runs on Flotilla.
The node has one range. With --native, each case also runs through the native client, and is compared with the same run of Valkey.

The script needs Linux, a C compiler and Valkey 9. TMPDIR must be on a disk. It prints a Markdown table for each binary, with the
worst case first. After a failure, it prints the figures that it has, and exits with 1.
"""

import argparse
import os
import re
import shlex
import signal
import socket
import statistics
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cost import (
    Deployment,
    check_readiness,
    connect,
    create_certificates,
    measure,
    program,
    run,
    servers,
)

FILES = Path(__file__).with_name("breadth")
CLIENTS = 32
KEYS = 1000
SMALL, MID, BIG = 10, 100, 10_000
RATIO_MAX = 10
# The load generators replace twelve `#` or `%` with a random number.
FILLERS = {"{k}": "#" * 12, "{r}": "%" * 12, "{v}": os.urandom(50).hex(), "{V}": os.urandom(50_000).hex()}

Command = list[object]


class Case(NamedTuple):
    family: str
    line: str

    def words(self) -> list[str]:
        return [re.sub(r"\{[krvV]\}", lambda found: FILLERS[found[0]], word) for word in shlex.split(self.line)]


class Result(NamedTuple):
    """The microseconds of CPU time for one operation of a case."""

    case: Case
    api: str
    ours: float
    valkey: float

    @property
    def ratio(self) -> float:
        return self.ours / self.valkey


def read_cases(file: Path) -> Iterator[Case]:
    family = ""
    for line in file.read_text().splitlines():
        if line.startswith("["):
            family = line.strip("[]")
        elif line and not line.startswith("#"):
            yield Case(family, line)


def collection(key: str, size: int) -> list[Command]:
    """Returns the commands that create a collection, whose type is given by the first letter of its key."""
    numbers = range(size)
    if key[0] == "x":
        return [["XADD", key, number + 1, "f", os.urandom(10).hex()] for number in numbers]
    if key[0] == "h":
        return [["HSET", key, *(word for number in numbers for word in (f"f{number}", os.urandom(10).hex()))]]
    if key[0] == "z":
        return [["ZADD", key, *(word for number in numbers for word in (number, f"m{number}"))]]
    return [["RPUSH" if key[0] == "l" else "SADD", key, *(f"m{number}" for number in numbers)]]


def data() -> list[Command]:
    """Returns the commands that create the keys of all cases."""
    sizes = {f"{number:012}": SMALL for number in range(KEYS)} | {"mid": MID, "big": BIG}
    commands = [command for name, size in sizes.items() for kind in "hltzx" for command in collection(f"{kind}:{name}", size)]
    for key in ["h:timed", "l:ring", "l:edited", "t:pool", "z:board", "z:top"]:
        commands += collection(key, BIG)
    commands += [["SET", f"s:{number:012}", os.urandom(50).hex()] for number in range(KEYS)]
    commands += [["SET", f"weight:m{number}", -number] for number in range(MID)]
    places = (word for number in range(BIG) for word in (10 + number % 100 / 100, 50 + number // 100 / 100, f"p{number}"))
    return [
        *commands,
        ["SET", "page", FILLERS["{V}"]],
        ["SET", "bits", os.urandom(1_000_000)],
        ["SETBIT", "zeros", 7_999_999, 1],
        ["PFADD", "visitors", *range(BIG)],
        ["PFADD", "buyers", *range(0, 2 * BIG, 2)],
        ["RPUSH", "numbers", *(number * 7919 % BIG for number in range(BIG))],
        ["HEXPIRE", "h:timed", 90_000, "FIELDS", BIG, *(f"f{number}" for number in range(BIG))],
        ["SADD", "t:big2", *(f"m{number}" for number in range(0, 2 * BIG, 2))],
        ["ZADD", "z:words", *(word for number in range(0, 2 * BIG, 2) for word in (0, f"m{number}"))],
        ["GEOADD", "places", *places],
        ["XGROUP", "CREATE", "x:jobs", "g", "$", "MKSTREAM"],
        ["XGROUP", "CREATE", "x:big", "g", 0],
        ["EVAL", "redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', KEYS[1], '>')", 1, "x:big"],
    ]


def encode(command: Command) -> bytes:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def fill(port: int, commands: Sequence[Command]) -> None:
    """Sends `commands` in pipelines of 100, and exits if one fails."""
    with socket.create_connection(("127.0.0.1", port), timeout=120) as connection, connection.makefile("rb") as replies:
        for first in range(0, len(commands), 100):
            connection.sendall(b"".join(map(encode, commands[first : first + 100])) + encode(["PING"]))
            while (line := replies.readline()) != b"+PONG\r\n":
                if line[:1] in (b"-", b""):
                    sys.exit(f"cannot create the data on port {port}: {line.decode().strip() or 'the connection was closed'}")


@dataclass
class Benchmark(Deployment):
    """Measures one binary."""

    seconds: float
    load: Path
    native_load: Path | None

    def cpu(self, pids: list[int], generator: Command, case: Case) -> float:
        """Runs a load generator, and returns the microseconds that the servers take for each operation."""

        def load() -> tuple[int, float]:
            operations = int(run(*generator, CLIENTS, KEYS, self.seconds, *case.words()))
            if not operations:
                sys.exit(f"the server refused every operation of `{case.line}`")
            return operations, operations / self.seconds

        return measure(pids, load).cpu

    def results(self, cases: Sequence[Case]) -> Iterator[Result]:
        port = self.quic_port(1)
        generators: dict[str, Command] = {"Redis": [self.load, port + 2]}
        if self.native_load:
            generators["native"] = [self.native_load, self.certs, port]
        node = {port + 1: self.node_command(1, 1, 1)}
        with servers({self.valkey_port: self.valkey_command()}, connect) as theirs, servers(node, check_readiness) as ours:
            commands = data()
            fill(self.valkey_port, commands)
            fill(port + 2, commands)
            for case in cases:
                valkey = self.cpu(theirs, [self.load, self.valkey_port], case)
                for api, generator in generators.items():
                    # The native client has no commands that block.
                    if api == "Redis" or "BLPOP" not in case.line:
                        yield Result(case, api, self.cpu(ours, generator, case), valkey)


def print_table(binary: Path, results: Sequence[Result]) -> None:
    print(f"\n{binary}\n\n| ratio | CPU µs | Valkey µs | API | case |\n|--:|--:|--:|---|---|")
    for result in sorted(results, key=lambda result: -result.ratio):
        print(f"| {result.ratio:.1f} | {result.ours:.1f} | {result.valkey:.1f} | {result.api} | `{result.case.line[:100]}` |")
    print(f"\n| API | family | cases | geometric mean | worst | above {RATIO_MAX} |\n|---|---|--:|--:|--:|--:|")
    for api in dict.fromkeys(result.api for result in results):
        for family in [*dict.fromkeys(result.case.family for result in results), "all"]:
            ratios = [result.ratio for result in results if result.api == api and family in (result.case.family, "all")]
            if ratios:
                figures = f"{statistics.geometric_mean(ratios):.1f} | {max(ratios):.1f} | {sum(ratio > RATIO_MAX for ratio in ratios)}"
                print(f"| {api} | {family} | {len(ratios)} | {figures} |")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=program, metavar="BINARY")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="select cases by their family or their text")
    parser.add_argument("--file", type=Path, default=FILES / "cases.txt", help="read the cases from another file")
    parser.add_argument("--seconds", type=float, default=1, help="the length of each load; default: 1")
    parser.add_argument("--native", type=program, metavar="PROGRAM", help="the example `command_load` of flotilla-client")
    parser.add_argument("--port", type=int, default=7500, help="the first of 13 ports on 127.0.0.1; default: 7500")
    parser.add_argument("--valkey", type=program, default="valkey-server", help="default: valkey-server")
    arguments = parser.parse_args()
    arguments.cases = [case for case in read_cases(arguments.file) if any(map(arguments.only.search, case))]
    if not arguments.cases:
        parser.error(f"no case of {arguments.file} matches --only")
    if arguments.seconds <= 0:
        parser.error("--seconds must be positive")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    with tempfile.TemporaryDirectory() as directory:
        create_certificates(arguments.binaries[0], directory)
        load = Path(directory, "load")
        run("cc", "-O2", "-o", load, FILES / "load.c")
        for binary in arguments.binaries:
            benchmark = Benchmark(binary, Path(directory), arguments.valkey, arguments.port, arguments.seconds, load, arguments.native)
            results: list[Result] = []
            try:
                results.extend(benchmark.results(arguments.cases))
            finally:
                print_table(binary, results)


if __name__ == "__main__":
    main()
