#!/usr/bin/env python3
"""Measures collections, a script and BullMQ on three nodes, beside one Valkey and one Kvrocks that sync every write.

Usage: FLOTILLA=target/release/flotilla tests/peers/data_types.py DIRECTORY CASE...

  types    redis-benchmark with 50 clients, for a write and a read of each type
  limiter  a rate-limiter script on one key, with 1, 8 and 64 clients
  bullmq   jobs per second, without Kvrocks; needs the packages that `tests/install node-clients` installs
  large    the latency of GET while another client reads and deletes a hash of a million fields, on Flotilla only

valkey-server, kvrocks and redis-benchmark must be on the PATH. The servers use ports from 7500 to 7541 on 127.0.0.1.
Clients connect to the node that leads the only range. Each figure is the median of the rounds.
"""

import contextlib
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
CLUSTER = ["bash", str(HERE / "flotilla.sh")]
ROUNDS = 3
REQUESTS = 10_000
RANDOM, VALUE = "__rand_int__", "x" * 100
WORKLOADS = [
    f"HSET hash {RANDOM} {VALUE}",
    f"HGET hash {RANDOM}",
    f"SADD set {RANDOM}",
    f"SISMEMBER set {RANDOM}",
    f"LPUSH list {VALUE}",
    "LRANGE list 0 99",
    "RPOP list",
    f"ZADD zset {RANDOM} {RANDOM}",
    f"ZSCORE zset {RANDOM}",
    f"XADD stream * field {VALUE}",
    "XRANGE stream - + COUNT 10",
]
SIZES = ["HLEN hash", "SCARD set", "LLEN list", "ZCARD zset", "XLEN stream"]
LIMITER = "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n"

Ports = dict[str, int]


def benchmark(port: int, requests: int, clients: int, command: list[str], depth: int = 1) -> float:
    """Returns the requests per second. redis-benchmark fails at the first error reply."""
    load = ["-p", str(port), "-n", str(requests), "-c", str(clients), "-P", str(depth), "-r", "100000"]
    result = subprocess.run(["redis-benchmark", "--csv", *load, *command], check=True, capture_output=True, text=True)
    return float(result.stdout.splitlines()[-1].rsplit('","', 7)[1])


def cli(port: int, *command: str) -> str:
    return subprocess.run(["redis-cli", "-p", str(port), *command], check=False, capture_output=True, text=True).stdout.strip()


@contextlib.contextmanager
def flotilla(directory: Path, binary: str) -> Iterator[int]:
    """Runs three nodes, and yields the Redis port of the leader."""
    # The keys must stay in one range, so that the clients stay with its leader.
    variables = {**os.environ, "FLOTILLA": binary, "FLOTILLA_SPLIT_REQUESTS": "0"}
    subprocess.run([*CLUSTER, "certs", directory], check=True, env=variables)
    try:
        subprocess.run([*CLUSTER, "start", directory, "1"], check=True, env=variables, stdout=sys.stderr)
        leader = subprocess.run([*CLUSTER, "leader", directory, "key:"], check=True, env=variables, capture_output=True)
        yield 7492 + 10 * int(leader.stdout)
    finally:
        subprocess.run([*CLUSTER, "stop", directory], check=True, env=variables)


@contextlib.contextmanager
def rival(directory: Path, program: str, port: int, settings: list[str]) -> Iterator[int]:
    """Runs a server on a new directory, and yields its port."""
    data = directory / f"{program}-{os.getpid()}"
    data.mkdir(parents=True)
    (data / "conf").write_text("\n".join(["bind 127.0.0.1", f"port {port}", f"dir {data}", *settings, ""]))
    process = subprocess.Popen([program, *(["-c"] if program == "kvrocks" else []), data / "conf"], stdout=subprocess.DEVNULL)
    try:
        while f"process_id:{process.pid}" not in cli(port, "info", "server"):
            if process.poll() is not None:
                sys.exit(f"{program} did not start")
            time.sleep(0.1)  # pace: The server is starting.
        yield port
    finally:
        process.kill()
        process.wait()


def compare(title: str, ports: Ports, measure: Callable[[int], float]) -> None:
    """Prints a row with the rate of each server, and Flotilla's ratio to Valkey."""
    rounds = [{name: measure(port) for name, port in ports.items()} for _ in range(ROUNDS)]
    rates = " | ".join(f"{statistics.median(one[name] for one in rounds):,.0f}" for name in ports)
    print(f"| {title} | {rates} | {spread([one['Flotilla'] / one['Valkey'] for one in rounds])} |", flush=True)


def spread(ratios: list[float]) -> str:
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def load(requests: int, clients: int, command: list[str]) -> Callable[[int], float]:
    return lambda port: benchmark(port, requests, clients, command)


def bullmq(port: int) -> float:
    variables = {"NODE_PATH": str(HERE.parent.parent / "target/tools/node-clients/node_modules"), **os.environ}
    command = ["node", str(HERE / "bullmq.cjs"), str(port), "5000"]
    return float(subprocess.run(command, check=True, env=variables, stdout=subprocess.PIPE, timeout=300).stdout)


def beside(port: int, command: list[str]) -> str:
    """Runs a program, and describes its duration and the latency of the GETs that were sent meanwhile."""
    latencies: list[float] = []
    with socket.create_connection(("127.0.0.1", port)) as probe, tempfile.TemporaryFile() as output:
        start = time.monotonic()
        process = subprocess.Popen(command, stdout=output)
        while not latencies or process.poll() is None:
            sent = time.monotonic()
            probe.sendall(b"GET absent\r\n")
            if (reply := probe.recv(1024)) != b"$-1\r\n":
                sys.exit(f"GET failed: {reply!r}")
            latencies.append((time.monotonic() - sent) * 1000)
            time.sleep(0.001)  # pace: The probe should add little load.
        seconds = time.monotonic() - start
        output.seek(0)
        lines = output.read().splitlines()
    latencies.sort()
    p50, p99 = (latencies[len(latencies) * percent // 100] for percent in (50, 99))
    result = f"{len(lines):,} lines" if len(lines) > 2 else b"".join(lines).decode()
    return f"{result} | {seconds:.2f} s | {p50:.1f} / {p99:.1f} / {latencies[-1]:.1f} ms"


def large(port: int) -> None:
    """Fills a hash, and then reads and deletes it beside a client that reads another key of the same range."""
    for first in range(0, 1_000_000, 5000):
        cli(port, "hset", "large", *(word for at in range(first, first + 5000) for word in (f"f{at}", f"{at:032}")))
    print("\nThe hash has 1,000,000 fields with values of 32 bytes (39 MB).\n")
    print("| command | reply | duration | GET p50 / p99 / longest |\n|---|--:|--:|--:|")
    print(f"| none | {beside(port, ['sleep', '3'])} |")
    for name in ["HLEN", *["HGETALL"] * ROUNDS, "DEL"]:
        print(f"| `{name}` | {beside(port, ['redis-cli', '-p', str(port), name, 'large'])} |", flush=True)
    print(f"| none, during the sweep | {beside(port, ['sleep', '3'])} |")


def main() -> None:
    cases = set(sys.argv[2:])
    if not cases or "FLOTILLA" not in os.environ or cases - {"types", "limiter", "bullmq", "large"}:
        sys.exit(__doc__)
    directory, binary = Path(sys.argv[1]).resolve(), os.environ["FLOTILLA"]
    if cases & {"types", "limiter", "bullmq"}:
        with (
            flotilla(directory, binary) as ours,
            rival(directory, "valkey-server", 7540, ['save ""', "appendonly yes", "appendfsync always"]) as valkey,
            rival(directory, "kvrocks", 7541, ["workers 2", "rocksdb.write_options.sync yes"]) as kvrocks,
        ):
            ports = {"Flotilla": ours, "Valkey": valkey, "Kvrocks": kvrocks}
            print("| load | Flotilla/s | Valkey/s | Kvrocks/s | ratio to Valkey |\n|---|--:|--:|--:|--:|")
            for line in WORKLOADS if "types" in cases else []:
                compare(f"`{line.split()[0]}`", ports, load(REQUESTS, 50, line.split()))
            for clients in [1, 8, 64] if "limiter" in cases else []:
                evalsha = ["EVALSHA", *{cli(port, "script", "load", LIMITER) for port in ports.values()}, "1", "hot"]
                compare(f"rate limiter, {clients} clients", ports, load(min(1000 * clients, REQUESTS), clients, evalsha))
            if "bullmq" in cases:
                compare("BullMQ jobs", {"Flotilla": ours, "Valkey": valkey}, bullmq)
            if "types" in cases:
                sizes = ", ".join(f"{command} is {cli(ours, *command.split())}" for command in SIZES)
                print(f"\nValues have {len(VALUE)} bytes, and the list had {ROUNDS * REQUESTS:,} before RPOP. At the end, {sizes}.")
    if "large" in cases:
        with flotilla(directory, binary) as ours:
            large(ours)


if __name__ == "__main__":
    main()
