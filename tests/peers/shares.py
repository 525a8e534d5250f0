#!/usr/bin/env python3
"""Measures the rate that a light tenant keeps beside one that saturates its node, on three nodes.

The light tenant has one connection, which alternates SET and GET and waits for each reply. The heavy tenant is a
redis-benchmark on the same node. Each load also runs alone, as a tenant and outside all tenants.

The script needs Linux, redis-cli and redis-benchmark. It prints a Markdown table on stdout.
"""

import argparse
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cost import check_readiness, create_certificates, run, servers
from data_types import RANDOM
from tenants import NODES, TenantCluster

KEYS = 100_000
LOOP = "local n = 0 for i = 1, 200000 do n = n + i end return redis.call('set', KEYS[1], n)"
LOADS = {
    "70 pipelines of 16 `SET`": ["-c", "70", "-P", "16", "SET", f"key:{RANDOM}", "x" * 100],
    "70 pipelines of 500 `SET`": ["-c", "70", "-P", "500", "SET", f"key:{RANDOM}", "x" * 100],
    "70 pipelines of 500 `GET`": ["-c", "70", "-P", "500", "GET", f"key:{RANDOM}"],
    "70 clients of short scripts": ["-c", "70", "EVAL", "return redis.call('incr', KEYS[1])", "1", f"count:{RANDOM}"],
    "70 clients of scripts that loop": ["-c", "70", "EVAL", LOOP, "1", f"sum:{RANDOM}"],
}


def light_rate(port: int, password: str, seconds: float) -> float:
    """Returns the requests per second of one connection without pipelines."""
    with socket.create_connection(("127.0.0.1", port), timeout=30) as connection, connection.makefile("rb") as replies:

        def ask(command: str, *expected: bytes) -> None:
            connection.sendall(f"{command}\r\n".encode())
            for line in expected:
                if (reply := replies.readline()) != line + b"\r\n":
                    sys.exit(f"the light tenant got {reply!r}")

        ask(f"AUTH {password}", b"+OK")
        requests, started = 0, time.monotonic()
        while time.monotonic() < started + seconds:
            ask("SET key v", b"+OK")
            ask("GET key", b"$1", b"v")
            requests += 2
        return requests / (time.monotonic() - started)


def login(password: str) -> list[str]:
    return ["-a", password] if password else []


@contextmanager
def heavy_load(port: int, password: str, load: list[str]) -> Iterator[None]:
    """Runs `load` without an end, and waits until it has reached its rate."""
    command = ["redis-benchmark", "-q", "-p", str(port), *login(password), "-r", str(KEYS), "-n", "2000000000", *load]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            time.sleep(1)  # pace: The windows of the connections need a moment to adapt.
            yield
            if process.poll() is not None:
                sys.exit("redis-benchmark has stopped at an error")
        finally:
            process.kill()


def commands_processed(port: int, password: str) -> int:
    stats = run("redis-cli", "-p", port, "--no-auth-warning", *login(password), "INFO", "stats")
    return int(stats.split("total_commands_processed:")[1].split()[0])


def rates(port: int, heavy: str, load: list[str], light: str | None, seconds: float) -> tuple[float, float]:
    """Returns the rates of the `heavy` tenant and of the `light` one, if that runs too."""
    with heavy_load(port, heavy, load):
        before, started = commands_processed(port, heavy), time.monotonic()
        if light is None:
            time.sleep(seconds)  # pace: This is the measurement.
        rate = 0.0 if light is None else light_rate(port, light, seconds)
        return (commands_processed(port, heavy) - before) / (time.monotonic() - started), rate


def measure(cluster: TenantCluster, seconds: float, rounds: int) -> None:
    commands = {cluster.quic_port(node) + 1: cluster.node_command(node, len(NODES), 1) for node in NODES}
    with servers(commands, check_readiness):
        heavy, light = (cluster.cli("tenant", "add", name)[0]["password"] for name in ["heavy", "light"])
        port = cluster.quic_port(1) + 2
        cluster.cli("balance", "pause")
        for one in cluster.cli("range", "ls"):
            cluster.cli("range", "transfer-leader", one["id"], "--to", 1, "--wait")
        print("| heavy load | light alone | light beside it | share | heavy beside it | heavy alone | without a tenant |")
        print("|---|--:|--:|--:|--:|--:|--:|")
        for name, load in LOADS.items():
            samples = []
            for _ in range(rounds):
                alone = light_rate(port, light, seconds)
                shared, beside = rates(port, heavy, load, light, seconds)
                samples.append((alone, beside, shared, *(rates(port, who, load, None, seconds)[0] for who in [heavy, ""])))
            alone, beside, *others = map(statistics.median, zip(*samples, strict=True))
            cells = [f"{alone:,.0f}", f"{beside:,.0f}", f"{beside / alone:.2f}", *(f"{rate:,.0f}" for rate in others)]
            print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seconds", type=float, default=3, help="the duration of one sample")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=7700, help="the first of 33 ports")
    options = parser.parse_args()
    if min(options.seconds, options.rounds) <= 0:
        parser.error("the numbers must be positive")
    binary = options.binary.resolve()
    with tempfile.TemporaryDirectory() as certs:
        create_certificates(binary, certs)
        measure(TenantCluster(binary, Path(certs), Path(), options.port), options.seconds, options.rounds)


if __name__ == "__main__":
    main()
