#!/usr/bin/env python3
"""What a node's storage costs: three `flotilla start` processes on this machine. Prints Markdown tables.

    tests/peers/storage.py BINARY puts --before BINARY   puts of two builds in turns, with 1, 64 and 256 clients
    tests/peers/storage.py BINARY memory                 what a node takes at most, beside what its log says it needs; and
                                                         how long it takes to stop under that load
    --rounds 15

Needs redis-benchmark. Ports 7600 to 7659 of 127.0.0.1."""
import argparse, os, re, subprocess, tempfile, time

from budget import Cluster
from splits import report, spread

# storage.memtable_bytes, cache_bytes and ring_bytes; bytes of a value; keys; seconds of load.
LOADS = [("128MiB", "64MiB", "1GiB", 1000, 10**8, 60), ("32MiB", "64MiB", "512MiB", 1000, 10**8, 30),
         ("32MiB", "64MiB", "512MiB", 100, 10**8, 45), ("32MiB", "64MiB", "512MiB", 1000, 100, 20)]


def measure_puts(before, after, rounds):
    """Both clusters run side by side and take short turns: the machine's speed changes within seconds. Which node leads what differs from
    one cluster to the next, so every third round has new ones."""
    clients, found = [1, 64, 256], {before: [], after: []}
    for first in range(0, rounds, 3):
        with tempfile.TemporaryDirectory() as one, tempfile.TemporaryDirectory() as other:
            clusters = [Cluster(before, one, "16"), Cluster(after, other, "16", 7630)]
            try:
                for number in range(first, min(first + 3, rounds)):
                    turns = clusters[:: 1 if number % 2 else -1]
                    rates = [[report(cluster.bench("put", count, 1, 0))["operationsPerSecond"] for cluster in turns] for count in clients]
                    for cluster, own in zip(turns, zip(*rates)):
                        found[cluster.binary].append(own)
            finally:
                for cluster in clusters:
                    cluster.stop()
    print("| clients | before/s | after/s | ratio |\n|--:|--:|--:|--:|")
    for count, old, new in zip(clients, zip(*found[before]), zip(*found[after])):
        print(f"| {count} | {spread(old, 0)} | {spread(new, 0)} | {spread([a / b for a, b in zip(new, old)])} |")


def peak(node):
    return int(re.search(r"VmHWM:\s*(\d+)", open(f"/proc/{node.pid}/status").read())[1]) // 1024


def load(value, keys, seconds):
    """redis-benchmark ends at the first write that is refused."""
    end = time.time() + seconds
    while time.time() < end:
        subprocess.run(["timeout", str(max(end - time.time(), 0.1)), "redis-benchmark", "-p", "7602", "-t", "set", "-n", str(10**8),
                        "-d", str(value), "-r", str(keys), "-c", "16", "-P", "32"], capture_output=True)


def measure_memory(binary):
    print("| memtable, cache, ring | value, keys | running: said, took MiB | starting: said, took MiB | stop s |\n|---|---|--:|--:|--:|")
    for memtable, cache, ring, value, keys, seconds in LOADS:
        os.environ.update(FLOTILLA_STORAGE_MEMTABLE_BYTES=memtable, FLOTILLA_STORAGE_CACHE_BYTES=cache, FLOTILLA_STORAGE_RING_BYTES=ring)
        with tempfile.TemporaryDirectory() as directory:
            cluster = Cluster(binary, directory, "16")
            try:
                load(value, keys, seconds)
                running, node, begin = max(map(peak, cluster.nodes)), cluster.nodes[0], time.time()
                node.terminate()
                assert node.wait() == 0
                stop = time.time() - begin
                cluster.nodes[0] = subprocess.Popen(node.args, stderr=subprocess.DEVNULL)
                cluster.wait_ready(0)
                said = re.search(r"running_mib=(\d+) starting_mib=(\d+)", open(f"{directory}/node-1.log").read())
                print(f"| {memtable}, {cache}, {ring} | {value}, {keys:,} | {said[1]}, {running} | {said[2]}, {peak(cluster.nodes[0])} | {stop:.2f} |",
                      flush=True)
            finally:
                cluster.stop()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("binary")
    parser.add_argument("what", choices=["puts", "memory"])
    parser.add_argument("--before")
    parser.add_argument("--rounds", type=int, default=15)
    arguments = parser.parse_args()
    if arguments.what == "memory":
        measure_memory(arguments.binary)
    else:
        measure_puts(arguments.before or parser.error("puts needs --before"), arguments.binary, arguments.rounds)
