#!/usr/bin/env python3
"""Measures Flotilla as applications use it, beside Valkey and PostgreSQL.

Three nodes with default options are a round trip of 1 ms apart. The keys lie in 17 ranges, and all clients use the
node that Sentinel names. README.md describes the method and the columns.

Cases:
  strings  GET and SET, with and without pipelines
  bullmq   BullMQ jobs; needs Node.js, with BullMQ on the NODE_PATH
  sidekiq  Sidekiq jobs; needs Ruby with Sidekiq 6
  limiter  a rate-limiter script, with one key and with a key for each user

Peers:
  valkey      one Valkey with `appendfsync always`, for all cases
  replicated  such a Valkey with two asynchronous replicas, for bullmq and sidekiq
  postgres    three PostgreSQL servers with quorum commit, for bullmq; needs pg on the NODE_PATH

The script needs Linux, cc, redis-cli and redis-benchmark. TMPDIR must be on a disk. It prints progress on stderr, and
Markdown tables on stdout. After a failure, it prints the figures that it has, and exits with 1.
"""

import argparse
import contextlib
import csv
import math
import signal
import socket
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import cost
import replicated
from cost import program, run, spread
from data_types import HERE, LIMITER, RANDOM
from replicated import System, thread_nanoseconds

# The limiter runs last, because the expiry of its keys would count as the CPU time of a later load.
CASES = ["strings", "bullmq", "sidekiq", "limiter"]
QUEUE_CASES = {"bullmq", "sidekiq"}
# The names of the peers on the command line and in the tables.
PEERS = {"valkey": "one Valkey", "replicated": "Valkey with two replicas", "postgres": "PostgreSQL with quorum commit"}
NODES = (1, 2, 3)
KEYS = 100_000
USER_RANGES = 16
# The numbers of two more endpoints of the relay, between which the script measures the round trip.
PROBES = (4, 5)
GET = ("GET", f"user:{RANDOM}")
SET = ("SET", f"user:{RANDOM}", "x" * 256)
LEGEND = """There are up to 100,000 keys with values of 256 bytes (27 MB), or none if only job queues run. x16 is a pipeline of 16.
An operation is a command, a script or a job, and CPU times are per operation. Each figure is the median of the rounds,
with the lowest and the highest in parentheses. A ratio is Flotilla's figure divided by that of one Valkey, or by that of
the row's system."""


class Timing(NamedTuple):
    """The client's figures for one run. Job queues report no latency."""

    operations: int
    rate: float
    p50_ms: float = math.nan
    p99_ms: float = math.nan


@dataclass(frozen=True)
class CommandLoad:
    """A command that redis-benchmark repeats."""

    name: str
    command: tuple[str, ...]
    clients: int
    depth: int = 1
    peers = ("valkey",)

    def send(self, port: int, operations: float) -> Timing:
        """Sends about this many commands, but at least four pipelines for each client."""
        in_flight = self.clients * self.depth
        count = max(4, round(operations / in_flight)) * in_flight
        options = ["-p", port, "-c", self.clients, "-P", self.depth, "-r", KEYS, "-n", count]
        (row,) = csv.DictReader(run("redis-benchmark", "--csv", *options, *self.command).splitlines()[-2:])
        # redis-benchmark counts whole milliseconds, so it reports an infinite rate for a shorter run.
        rate = min(float(row["rps"]), count * 1000)
        return Timing(count, rate, float(row["p50_latency_ms"]), float(row["p99_latency_ms"]))


@dataclass(frozen=True)
class JobLoad:
    """A program that adds jobs to a queue and processes them."""

    name: str
    interpreter: str
    script: str
    peers: tuple[str, ...]
    arguments: tuple[str, ...] = ()
    clients = 50  # The CONCURRENCY of both programs.

    def send(self, port: int, operations: float) -> Timing:
        """Runs about this many jobs, but at least four for each producer."""
        count = max(4 * self.clients, round(operations))
        return Timing(count, float(run(self.interpreter, HERE / self.script, port, count, *self.arguments)))


Load = CommandLoad | JobLoad
# A row of a table: its load, and its other cells by their headings.
Row = tuple[Load, dict[str, str]]


class Sample(NamedTuple):
    """One system's figures for one run."""

    timing: Timing
    cpu_us: float
    round_trip_ms: float = math.nan  # A single server has none.


class Comparison(NamedTuple):
    """The figures of one load in one round."""

    ours: Sample
    theirs: dict[str, Sample]  # By the name of the peer.
    forwarded_percent: float
    forwards_per_operation: float
    quic_round_trip_ms: float
    relay_us: float
    ranges: float


class Processes(NamedTuple):
    """The process IDs of one round."""

    nodes: list[int]
    valkey: list[int]
    relay: list[int]


def loads_of(case: str, write_clients: list[int]) -> list[Load]:
    """Returns the loads of a case. The cluster settles under the first one."""
    if case == "bullmq":
        return [JobLoad("BullMQ", "node", "bullmq.cjs", ("valkey", "replicated", "postgres"))]
    if case == "sidekiq":
        return [JobLoad("Sidekiq", "ruby", "sidekiq.rb", ("valkey", "replicated"))]
    counts = dict.fromkeys([*write_clients, 1])
    loads: list[Load] = []
    if case == "strings":
        loads += [CommandLoad("`GET`", GET, 50), CommandLoad("`GET` x16", GET, 50, 16)]
        loads += [CommandLoad("`SET`", SET, clients) for clients in counts]
        loads += [CommandLoad("`SET` x16", SET, clients, 16) for clients in counts]
    else:
        # The single key lies among the others, so the first load brings the leaders of both loads to the clients.
        for name, user in [("limiter, many keys", RANDOM), ("limiter, one key", f"{KEYS // 3:012}")]:
            key = f"user:{user}:limit"
            loads += [CommandLoad(name, ("EVAL", LIMITER, "1", key), clients) for clients in counts]
    return loads


def warm_up(load: Load, port: int, seconds: float) -> float:
    """Runs a load for at least this long, and returns its last rate."""
    deadline = time.monotonic() + seconds
    timing = load.send(port, 0)
    while (remaining := deadline - time.monotonic()) > 0:
        # The rate of a very short run is inexact, so the runs grow in steps, and the last one is not tiny.
        operations = timing.rate * max(remaining, seconds / 10)
        timing = load.send(port, min(operations, 20 * timing.operations))
    return timing.rate


def measure(load: Load, port: int, operations: float, pids: list[int]) -> Sample:
    before = cost.cpu_nanoseconds(pids)
    timing = load.send(port, operations)
    spent = cost.cpu_nanoseconds(pids) - before
    return Sample(timing, spent.total() / 1000 / timing.operations)


def measure_peer(load: Load, system: System, seconds: float) -> Sample:
    """Warms a peer up, and then measures the load on it for about this long."""
    rate = warm_up(load, system.port, seconds / 3)
    before = system.cpu_nanoseconds()
    timing = load.send(system.port, rate * seconds)
    spent = system.cpu_nanoseconds() - before
    return Sample(timing, spent / 1000 / timing.operations)


def values_of(metrics: list[str], prefix: str) -> list[float]:
    """Returns the values of the series that start with `prefix`, and exits if there are none."""
    values = [float(line.split()[-1]) for line in metrics if line.startswith(prefix)]
    return values or sys.exit(f"the nodes report no metric that starts with {prefix}")


def increase(before: list[str], after: list[str], prefix: str) -> float:
    return sum(values_of(after, prefix)) - sum(values_of(before, prefix))


@dataclass
class Rig(cost.Deployment):
    """Measures one binary with a relay between its nodes, and collects the results."""

    relay: Path
    network: replicated.Network
    options: argparse.Namespace
    results: defaultdict[Load, list[Comparison]] = field(default_factory=lambda: defaultdict(list))

    def advertised_port(self, node: int) -> int:
        return self.quic_port(node) + 3

    @contextlib.contextmanager
    def running_systems(self) -> Iterator[Processes]:
        # redis-benchmark pads its random numbers to twelve digits.
        user_borders = [f"user:{KEYS * number // USER_RANGES:012}" for number in range(USER_RANGES)]
        # Sentinel's node usually leads the first range at the start. The border "a" puts the queues into the
        # second range, so that they do not get the best case for free.
        layout = [] if self.options.one_range else ["--split-keys", ",".join(["a", *user_borders])]
        cluster = {
            self.quic_port(node) + 1: [*self.node_command(node, len(NODES), None), *layout]
            for node in NODES
        }
        routes = {self.advertised_port(node): self.quic_port(node) for node in NODES + PROBES}
        with (
            replicated.running_relay(self.relay, self.options.round_trip, routes) as relay,
            cost.servers({self.valkey_port: self.valkey_command()}, cost.connect) as valkey,
            cost.servers(cluster, cost.check_readiness) as nodes,
        ):
            yield Processes(nodes, valkey, relay)

    def master_port(self) -> int:
        return self.quic_port(self.sentinel_node()) + 2

    def metrics(self) -> list[str]:
        """Returns the lines of all nodes' metrics."""
        lines = []
        for node in NODES:
            with cost.HTTP.open(f"http://127.0.0.1:{self.quic_port(node) + 1}/metrics", timeout=30) as response:
                lines += response.read().decode().splitlines()
        return lines

    def measure_round_trip(self) -> float:
        """Returns the median of the milliseconds that a datagram takes through the relay and back."""
        with socket.socket(type=socket.SOCK_DGRAM) as client, socket.socket(type=socket.SOCK_DGRAM) as echo:
            for endpoint, number in zip((client, echo), PROBES, strict=True):
                endpoint.bind(("127.0.0.1", self.quic_port(number)))
                endpoint.settimeout(5)
            seconds = []
            for _ in range(50):
                start = time.perf_counter()
                client.sendto(b"x", ("127.0.0.1", self.advertised_port(PROBES[1])))
                echo.sendto(*echo.recvfrom(1))
                client.recv(1)
                seconds.append(time.perf_counter() - start)
        return 1000 * statistics.median(seconds)

    def require_no_drops(self) -> None:
        """Exits if a queue of the relay has overflowed, because the figures would be those of a lossy network."""
        ports = tuple(f":{self.advertised_port(node):04X}" for node in NODES)
        sockets = [line.split() for line in Path("/proc/net/udp").read_text().splitlines()]
        drops = sum(int(columns[-1]) for columns in sockets if columns[1].endswith(ports))
        if drops:
            sys.exit(f"the relay dropped {drops} datagrams. Raise the sysctl net.core.rmem_max to 16777216.")

    def sample_peer(self, peer: str, load: Load, processes: Processes) -> Sample:
        """Measures a load on a peer. A replicated peer runs only meanwhile, so that it cannot slow another system."""
        if peer == "valkey":
            single = System(self.valkey_port, partial(thread_nanoseconds, processes.valkey))
            return measure_peer(load, single, self.options.seconds)
        if peer == "replicated":
            running = replicated.running_valkey(self.valkey_command(), self.network)
        else:
            assert isinstance(load, JobLoad)
            load = replace(load, arguments=("postgres",))
            running = replicated.running_postgres(replicated.postgres_programs(self.options.postgres), self.network)
        with running as system:
            sample = measure_peer(load, system, self.options.seconds)
            return sample._replace(round_trip_ms=self.network.measure_round_trip())

    def compare(self, load: Load, processes: Processes) -> Comparison:
        seconds = self.options.seconds
        theirs = {peer: self.sample_peer(peer, load, processes) for peer in load.peers if peer in self.options.peers}

        port = self.master_port()
        rate = warm_up(load, port, seconds / 3)
        before = self.metrics()
        relay_before = cost.cpu_nanoseconds(processes.relay)
        ours = measure(load, port, rate * seconds, processes.nodes)
        relay_spent = cost.cpu_nanoseconds(processes.relay) - relay_before
        after = self.metrics()
        self.require_no_drops()

        forwarded = increase(before, after, "flotilla_requests_forwarded_total ")
        requests = increase(before, after, 'flotilla_requests_total{api="resp"')
        return Comparison(
            ours._replace(round_trip_ms=self.measure_round_trip()),
            theirs,
            forwarded_percent=100 * forwarded / requests if requests else math.nan,
            forwards_per_operation=forwarded / ours.timing.operations,
            quic_round_trip_ms=1000 * statistics.median(values_of(after, "flotilla_peer_rtt_seconds{")),
            relay_us=relay_spent.total() / 1000 / ours.timing.operations,
            ranges=max(values_of(after, "flotilla_ranges ")),
        )

    def measure_round(self, number: int) -> None:
        with self.running_systems() as processes:
            if not QUEUE_CASES.issuperset(self.options.cases):
                for port in (self.valkey_port, self.master_port()):
                    CommandLoad("fill", SET, 50, 64).send(port, 2 * KEYS)
            for case in sorted(set(self.options.cases), key=CASES.index):
                print(f"round {number}, case {case}, {self.binary}", file=sys.stderr)
                loads = loads_of(case, self.options.write_clients)
                if self.options.settle:
                    warm_up(loads[0], self.master_port(), self.options.settle)
                for load in loads:
                    comparison = self.compare(load, processes)
                    self.results[load].append(comparison)


def median(values: Sequence[float], digits: int) -> str:
    return f"{statistics.median(values):,.{digits}f}"


def ratio_cells(rounds: list[Comparison], peer: str) -> dict[str, str]:
    return {
        "rate ratio": spread([each.ours.timing.rate / each.theirs[peer].timing.rate for each in rounds], 2),
        "CPU ratio": spread([each.ours.cpu_us / each.theirs[peer].cpu_us for each in rounds], 2),
    }


def throughput_cells(rounds: list[Comparison]) -> dict[str, str]:
    cells = {
        "rounds": str(len(rounds)),
        "Flotilla/s": median([each.ours.timing.rate for each in rounds], 0),
        "CPU µs": median([each.ours.cpu_us for each in rounds], 1),
    }
    if "valkey" in rounds[0].theirs:
        cells["Valkey/s"] = median([each.theirs["valkey"].timing.rate for each in rounds], 0)
        cells["Valkey µs"] = median([each.theirs["valkey"].cpu_us for each in rounds], 1)
        cells |= ratio_cells(rounds, "valkey")
    return cells


def latency_cells(rounds: list[Comparison]) -> dict[str, str]:
    cells = {
        "p50 ms": spread([each.ours.timing.p50_ms for each in rounds], 2),
        "p99 ms": median([each.ours.timing.p99_ms for each in rounds], 2),
    }
    if "valkey" in rounds[0].theirs:
        cells["Valkey p50 ms"] = spread([each.theirs["valkey"].timing.p50_ms for each in rounds], 2)
        cells["Valkey p99 ms"] = median([each.theirs["valkey"].timing.p99_ms for each in rounds], 2)
    return cells


def system_cells(name: str, samples: list[Sample]) -> dict[str, str]:
    round_trips = [sample.round_trip_ms for sample in samples]
    return {
        "system": name,
        "jobs/s": spread([sample.timing.rate for sample in samples], 0),
        "CPU µs": median([sample.cpu_us for sample in samples], 1),
        "round trip ms": "" if math.isnan(round_trips[0]) else median(round_trips, 2),
    }


def queue_rows(load: Load, rounds: list[Comparison]) -> Iterator[Row]:
    """Yields a job queue's row for Flotilla, and one for each peer."""
    yield load, system_cells("Flotilla", [each.ours for each in rounds]) | {"rate ratio": "", "CPU ratio": ""}
    for peer in rounds[0].theirs:
        yield load, system_cells(PEERS[peer], [each.theirs[peer] for each in rounds]) | ratio_cells(rounds, peer)


def network_cells(rounds: list[Comparison]) -> dict[str, str]:
    return {
        "forwarded %": spread([each.forwarded_percent for each in rounds], 0),
        "forwards per operation": median([each.forwards_per_operation for each in rounds], 2),
        "round trip ms": spread([each.ours.round_trip_ms for each in rounds], 2),
        "QUIC round trip ms": median([each.quic_round_trip_ms for each in rounds], 2),
        "relay µs": median([each.relay_us for each in rounds], 1),
        "ranges": median([each.ranges for each in rounds], 0),
    }


def print_table(rows: Iterable[Row]) -> None:
    for number, (load, cells) in enumerate(rows):
        if number == 0:
            print(f"\n| load | clients | {' | '.join(cells)} |\n|---|--:|{'--:|' * len(cells)}")
        print(f"| {load.name} | {load.clients} | {' | '.join(cells.values())} |")


def print_results(rig: Rig) -> None:
    print(f"\n{rig.binary}, with {rig.options.round_trip:g} ms added to the round trip between nodes")
    results = rig.results.items()
    commands = [(load, rounds) for load, rounds in results if isinstance(load, CommandLoad)]
    print_table((load, throughput_cells(rounds)) for load, rounds in commands if load.clients > 1)
    print_table((load, latency_cells(rounds)) for load, rounds in commands if load.clients == 1)
    print_table(row for load, rounds in results if isinstance(load, JobLoad) for row in queue_rows(load, rounds))
    print_table((load, network_cells(rounds)) for load, rounds in results)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=program, metavar="BINARY")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES, help="default: all")
    parser.add_argument("--peers", nargs="*", choices=PEERS, default=list(PEERS), help="default: all; none if empty")
    parser.add_argument("--one-range", action="store_true", help="start with one range, as a new cluster does")
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    parser.add_argument("--seconds", type=float, default=3, help="the length of each measurement; default: 3")
    parser.add_argument("--settle", type=float, default=30, help="seconds of load before each case; default: 30")
    parser.add_argument("--round-trip", type=float, default=1, metavar="MS", help="between nodes; default: 1")
    parser.add_argument("--write-clients", nargs="+", type=int, default=[500, 1000], metavar="N", help="default: 500 1000")
    parser.add_argument("--port", type=int, default=7500, help="the first of 54 ports on 127.0.0.1; default: 7500")
    parser.add_argument("--valkey", type=program, default="valkey-server", help="default: valkey-server")
    parser.add_argument("--postgres", default="postgres", help="with its tools beside it; default: postgres")
    options = parser.parse_args()
    if min(options.rounds, options.seconds, *options.write_clients) <= 0:
        parser.error("--rounds, --seconds and --write-clients must be positive")
    if min(options.settle, options.round_trip) < 0:
        parser.error("--settle and --round-trip must not be negative")
    if max(options.seconds, options.settle) > cost.TIMEOUT_SECONDS / 2:
        parser.error(f"--seconds and --settle must be at most {cost.TIMEOUT_SECONDS // 2}, or a client may time out")
    return options


def require_programs(options: argparse.Namespace) -> None:
    """Exits if a client or PostgreSQL is missing, so that a run does not fail only after minutes."""
    program("redis-benchmark")
    program("redis-cli")
    if "bullmq" in options.cases:
        run(program("node"), "-e", "require('bullmq')")
        if "postgres" in options.peers:
            run(program("node"), "-e", "require('pg')")
            replicated.postgres_programs(options.postgres)
    if "sidekiq" in options.cases:
        run(program("ruby"), "-e", "require 'sidekiq'")


def main() -> None:
    options = parse_arguments()
    require_programs(options)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    with tempfile.TemporaryDirectory() as directory:
        relay = Path(directory, "relay")
        network = replicated.Network(Path(directory, "tcp_relay"), options.round_trip, options.port + 1)
        for output in (relay, network.relay):
            run(program("cc"), "-O2", "-pthread", "-o", output, HERE / f"applications/{output.name}.c")
        cost.create_certificates(options.binaries[0], directory)
        settings = (Path(directory), options.valkey, options.port, relay, network, options)
        rigs = [Rig(binary, *settings) for binary in options.binaries]
        try:
            for number in range(options.rounds):
                first = number % len(rigs)
                for rig in rigs[first:] + rigs[:first]:
                    rig.measure_round(number + 1)
        finally:
            print(LEGEND)
            for rig in rigs:
                print_results(rig)


if __name__ == "__main__":
    main()
