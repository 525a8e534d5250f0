#!/usr/bin/env python3
"""Measures what a tenant costs on three nodes, beside one Valkey process for each tenant.

The script creates the tenants with `flotilla tenant add`, and writes one key into each. It compares the memory and the idle
CPU time of the cluster before and after that. It then sends the same load to many tenants and to one. The load has one
redis-benchmark process with one connection for each active tenant, at the node that Sentinel names for its tenant.

The script needs Linux, redis-cli and redis-benchmark. It prints Markdown tables on stdout.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from cost import (
    TIMEOUT_SECONDS,
    Deployment,
    check_readiness,
    connect,
    cpu_nanoseconds,
    run,
    servers,
)
from data_types import RANDOM

NODES = (1, 2, 3)
# The number of Valkey processes whose mean stands for one.
VALKEYS = 5
KEYS = 1000
LOADS = {"SET": ["SET", f"key:{RANDOM}", "x" * 256], "GET": ["GET", f"key:{RANDOM}"]}


class IdleCost(NamedTuple):
    """The cost of some idle processes together."""

    # The proportional set size, which counts shared pages such as those of the binary once.
    kilobytes: float
    # The CPU time in microseconds per second.
    microseconds: float


def idle_cost(pids: list[int], settle: float, seconds: float) -> IdleCost:
    time.sleep(settle)  # pace: The groups need time to become quiescent.
    before = cpu_nanoseconds(pids)
    time.sleep(seconds)  # pace: This is the measurement.
    spent = (cpu_nanoseconds(pids) - before).total()
    lines = [line for pid in pids for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()]
    return IdleCost(sum(int(line.split()[1]) for line in lines if line.startswith("Pss:")), spent / 1000 / seconds)


@dataclass
class TenantCluster(Deployment):
    """The commands for a running cluster of three nodes."""

    def cli(self, *arguments: object) -> list[dict[str, Any]]:
        """Runs a subcommand, and returns the items of its output."""
        login = ["--ca", self.certs / "ca.crt", "--cert", self.certs / "client.crt", "--key", self.certs / "client.key"]
        output = run(self.binary, *arguments, "--endpoints", f"127.0.0.1:{self.quic_port(1)}", *login, "-o", "json")
        return list(json.loads(output)["items"])

    def redis(self, password: str, *command: str) -> str:
        return run("redis-cli", "-p", self.quic_port(1) + 2, "--no-auth-warning", "-e", "-a", password, *command)

    def add_tenants(self, count: int) -> tuple[list[str], list[float]]:
        """Creates tenants with one key each. Returns their passwords, and the seconds that each `tenant add` took."""
        passwords, seconds = [], []
        for number in range(count):
            started = time.monotonic()
            passwords.append(self.cli("tenant", "add", f"t{number}", "--max-bytes", "16MiB")[0]["password"])
            seconds.append(time.monotonic() - started)
            self.redis(passwords[-1], "SET", "key", "value")
        return passwords, seconds

    def leaders(self) -> str:
        """Returns the number of tenants that each node leads."""
        counts = Counter(node for tenant in self.cli("tenant", "ls") if tenant["id"] for node in tenant["leaders"])
        return ", ".join(str(counts[node]) for node in NODES)

    def port_of(self, password: str) -> int:
        """Returns the Redis port to which Sentinel sends the clients of a tenant."""
        return int(self.redis(password, "SENTINEL", "get-master-addr-by-name", "mymaster").split()[-1])

    def rate(self, passwords: list[str], command: list[str], requests: int) -> float:
        """Sends `requests` through one connection for each password, and returns the requests per second of all."""
        options = ["-q", "-c", "1", "-r", str(KEYS), "-n", str(requests), *command]
        loads = [["redis-benchmark", "-p", str(self.port_of(password)), "-a", password, *options] for password in passwords]
        started = time.monotonic()
        processes = [subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) for load in loads]
        try:
            for process in processes:
                _, errors = process.communicate(timeout=TIMEOUT_SECONDS)
                if process.returncode:
                    sys.exit(f"redis-benchmark failed: {errors.strip()[-500:]}")
        finally:
            for process in processes:
                process.kill()
        return len(passwords) * requests / (time.monotonic() - started)


def measure_valkey(cluster: TenantCluster, options: argparse.Namespace) -> IdleCost:
    """Returns the cost of one idle Valkey without replicas or persistence."""
    ports = range(cluster.valkey_port, cluster.valkey_port + VALKEYS)
    commands: dict[int, list[object]] = {port: [cluster.valkey, "--bind", "127.0.0.1", "--port", port, "--save", ""] for port in ports}
    with servers(commands, connect) as pids:
        cost = idle_cost(pids, 1, options.seconds)
    return IdleCost(cost.kilobytes / VALKEYS, cost.microseconds / VALKEYS)


def print_additions(seconds: list[float]) -> None:
    print("| `tenant add` | median, ms | slowest, ms |\n|---|--:|--:|")
    tenth = max(1, len(seconds) // 10)
    for name, part in [(f"first {tenth}", seconds[:tenth]), (f"last {tenth}", seconds[-tenth:]), (f"all {len(seconds)}", seconds)]:
        print(f"| {name} | {statistics.median(part) * 1000:.0f} | {max(part) * 1000:.0f} |")


def print_costs(costs: dict[str, IdleCost]) -> None:
    print("\n| idle | memory, kB | CPU time, µs/s |\n|---|--:|--:|")
    for name, cost in costs.items():
        print(f"| {name} | {cost.kilobytes:,.0f} | {cost.microseconds:,.1f} |", flush=True)


def print_rates(cluster: TenantCluster, active: list[str], options: argparse.Namespace) -> None:
    print(f"\nEach of the {len(active)} connections uses {KEYS} keys of 256 bytes. A figure is the median, with the lowest and the highest.")
    print(f"\n| requests/s | one tenant | {len(active)} tenants |\n|---|--:|--:|")
    for name, command in LOADS.items():
        groups = [active[:1] * len(active), active]
        rounds = [[cluster.rate(group, command, options.requests) for group in groups] for _ in range(options.rounds)]
        cells = [f"{statistics.median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})" for rates in zip(*rounds, strict=True)]
        print(f"| `{name}` | {' | '.join(cells)} |", flush=True)


def measure(cluster: TenantCluster, options: argparse.Namespace) -> None:
    valkey = measure_valkey(cluster, options)
    commands = {cluster.quic_port(node) + 1: cluster.node_command(node, len(NODES), None) for node in NODES}
    with servers(commands, check_readiness) as pids:
        empty = idle_cost(pids, options.settle, options.seconds)
        passwords, seconds = cluster.add_tenants(options.tenants)
        print_additions(seconds)
        full = idle_cost(pids, options.settle, options.seconds)
        each = IdleCost(*((after - before) / options.tenants for before, after in zip(empty, full, strict=True)))
        print_costs({
            "three nodes without tenants": empty,
            f"three nodes with {options.tenants} tenants": full,
            "one tenant, with three replicas": each,
            "one Valkey, without replicas": valkey,
        })
        active = passwords[:: max(1, options.tenants // options.active)][: options.active]
        ports = Counter(map(cluster.port_of, active))
        clients = ", ".join(str(ports[cluster.quic_port(node) + 2]) for node in NODES)
        print(f"\nThe nodes lead {cluster.leaders()} tenants. Sentinel sends them the clients of {clients} active tenants.")
        print_rates(cluster, active, options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--valkey", default="valkey-server", help="the Valkey to compare with")
    parser.add_argument("--tenants", type=int, default=1000)
    parser.add_argument("--active", type=int, default=100, help="the number of tenants with load")
    parser.add_argument("--requests", type=int, default=2000, help="the requests of each connection in a round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--settle", type=float, default=30, help="the seconds before an idle measurement")
    parser.add_argument("--seconds", type=float, default=20, help="the duration of an idle measurement")
    parser.add_argument("--port", type=int, default=7700, help="the first of 33 ports")
    options = parser.parse_args()
    valkey = shutil.which(options.valkey)
    if valkey is None:
        parser.error(f"cannot find {options.valkey}")
    if min(options.tenants, options.active, options.requests, options.rounds, options.seconds) <= 0:
        parser.error("the numbers must be positive")
    binary = options.binary.resolve()
    with tempfile.TemporaryDirectory() as certs:
        run(binary, "cert", "ca", "--dir", certs)
        run(binary, "cert", "client", "--dir", certs)
        for node in NODES:
            run(binary, "cert", "node", "--dir", certs, "--node-id", node, "--host", "127.0.0.1")
        measure(TenantCluster(binary, Path(certs), Path(valkey).resolve(), options.port), options)


if __name__ == "__main__":
    main()
