#!/usr/bin/env python3
"""Measures the cost of TLS and of rights checks on the Redis port of three nodes.

Usage: FLOTILLA=target/release/flotilla tests/peers/access.py DIRECTORY

redis-benchmark runs with 50 clients against the node that leads the only range. Each round runs all variants one
after the other, and each ratio is the median of the rounds. Besides the rate, the script reports the CPU time that
the gateway's thread spends on a request, which varies less.
"""

import os
import secrets
import statistics
import subprocess
import sys
from pathlib import Path

ROUNDS = 5
WORKLOADS = [("get", 1, 30_000), ("set", 1, 15_000), ("get", 16, 120_000), ("set", 16, 60_000)]
LIMITED_RULES = "~key:* +@all -@dangerous"
CLUSTER = ["bash", str(Path(__file__).with_name("flotilla.sh"))]


def gateway_seconds(pid: int) -> float:
    """Returns the CPU time that the thread `gateway-N` of a node has used."""
    threads = Path(f"/proc/{pid}/task").iterdir()
    gateways = [thread for thread in threads if (thread / "comm").read_text().startswith("gateway-")]
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in gateways) / 1e9


def benchmark(pid: int, connection: list[str], workload: tuple[str, int, int]) -> tuple[float, float]:
    """Returns the requests per second, and the gateway's CPU time per request."""
    command, depth, requests = workload
    load = ["-t", command, "-P", str(depth), "-n", str(requests), "-c", "50", "-d", "256", "-r", "10000"]
    before = gateway_seconds(pid)
    result = subprocess.run(["redis-benchmark", "--csv", *connection, *load], check=True, capture_output=True, text=True)
    rate = float(result.stdout.splitlines()[-1].split(",")[1].strip('"'))
    return rate, (gateway_seconds(pid) - before) / requests


def measure(directory: Path) -> None:
    password = secrets.token_hex(16)
    (directory / "password").write_text(password)
    admin = ["--endpoints=127.0.0.1:7500", f"--ca={directory}/ca.crt"]
    admin += [f"--cert={directory}/client.crt", f"--key={directory}/client.key"]
    for name, rules in [("all", "~* &* +@all"), ("limited", LIMITED_RULES)]:
        add = ["user", "add", name, "--rules", rules, "--password-file", str(directory / "password")]
        subprocess.run([os.environ["FLOTILLA"], *add, *admin], check=True, capture_output=True)
    leader = int(subprocess.run([*CLUSTER, "leader", directory, "key:"], check=True, capture_output=True).stdout)
    pid = int((directory / f"node-{leader}.pid").read_text())
    plain = ["-p", str(7492 + 10 * leader)]
    tls = ["-p", str(7493 + 10 * leader), "--tls", "--cacert", str(directory / "ca.crt")]
    variants = {
        "plain": [*plain, "--user", "all", "-a", password],
        "TLS": [*tls, "--user", "all", "-a", password],
        "limited user": [*plain, "--user", "limited", "-a", password],
    }
    benchmark(pid, variants["plain"], WORKLOADS[-1])
    print(f"10,000 keys with values of 256 bytes (2.7 MB) in one range, {ROUNDS} rounds")
    for workload in WORKLOADS:
        rounds = [{name: benchmark(pid, words, workload) for name, words in variants.items()} for _ in range(ROUNDS)]
        print(f"{workload[0]}, pipeline {workload[1]}: {statistics.median(one['plain'][0] for one in rounds):.0f}/s")
        for name in list(variants)[1:]:
            rates, times = ([one[name][at] / one["plain"][at] for one in rounds] for at in (0, 1))
            spread = f"{statistics.median(rates):.2f} ({min(rates):.2f} to {max(rates):.2f})"
            print(f"  {name}: rate {spread}, gateway CPU {statistics.median(times):.2f}", flush=True)


def main() -> None:
    if len(sys.argv) != 2 or "FLOTILLA" not in os.environ:
        sys.exit(__doc__)
    directory = Path(sys.argv[1]).resolve()
    subprocess.run([*CLUSTER, "certs", directory], check=True)
    try:
        # The keys must stay in one range, so that the clients stay with its leader.
        variables = {**os.environ, "RESP_TLS": "1", "FLOTILLA_SPLIT_REQUESTS": "0"}
        subprocess.run([*CLUSTER, "start", directory, "1"], check=True, env=variables)
        measure(directory)
    finally:
        subprocess.run([*CLUSTER, "stop", directory], check=True)


if __name__ == "__main__":
    main()
