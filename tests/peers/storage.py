#!/usr/bin/env python3
"""What a node's storage costs: `flotilla start` processes on this machine. Prints Markdown tables.

    tests/peers/storage.py BINARY puts --before BINARY   puts of two builds in turns, three nodes, with 1, 64 and 256 clients
    tests/peers/storage.py BINARY memory                 what a lone node takes at most, beside what its log says it needs; and
                                                         how long it takes to stop under that load
    --rounds 15

Needs redis-benchmark. Ports 7600 to 7659 of 127.0.0.1."""
import argparse, os, re, subprocess, tempfile, time, urllib.request

from budget import Cluster
from splits import report, spread

# storage.memtable_bytes, cache_bytes and ring_bytes in MiB; bytes of a value; keys.
LOADS = [(128, 64, 1024, 1000, 10**8), (32, 64, 512, 1000, 10**8), (32, 64, 512, 100, 10**8), (32, 64, 512, 1000, 100)]
LOAD_SECONDS_MAX = 90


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


def gauge(name):
    metrics = urllib.request.urlopen("http://127.0.0.1:7601/metrics").read().decode()
    return float(re.search(rf"^flotilla_storage_{name}\S* (\S+)", metrics, re.M)[1]) / 2**20


def load(value, keys, is_full):
    """Writes until the node is full, and goes on. redis-benchmark ends at the first write that is refused."""
    end, bench = time.time() + LOAD_SECONDS_MAX, None
    while time.time() < end and not is_full():
        if bench is None or bench.poll() is not None:
            bench = subprocess.Popen(["redis-benchmark", "-p", "7602", "-t", "set", "-n", str(10**8), "-d", str(value), "-r", str(keys),
                                      "-c", "16", "-P", "32"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        time.sleep(0.05)
    return bench


def measure_memory(binary):
    print("| memtable, cache, ring MiB | value, keys | full | running: said, took MiB | starting: said, took MiB | stop s |\n|---|---|---|--:|--:|--:|")
    for memtable, cache, ring, value, keys in LOADS:
        for name, size in [("MEMTABLE", memtable), ("CACHE", cache), ("RING", ring)]:
            os.environ[f"FLOTILLA_STORAGE_{name}_BYTES"] = f"{size}MiB"
        with tempfile.TemporaryDirectory() as directory:
            cluster = Cluster(binary, directory, "16", nodes=1)
            try:
                full = lambda: ("memtables" if gauge("memtable_bytes") > 3.9 * memtable else
                                "log" if keys < 1000 and gauge("ring_used_bytes") > 0.46 * ring else "")
                bench, node = load(value, keys, full), cluster.nodes[0]
                what, running, begin = full() or "-", peak(node), time.time()
                node.terminate()
                assert node.wait() == 0
                stop = time.time() - begin
                bench.kill()
                node = cluster.nodes[0] = subprocess.Popen(node.args, stderr=subprocess.DEVNULL)
                cluster.wait_ready(0)
                log = open(f"{directory}/node-1.log").read()
                said = re.search(r"running_mib=(\d+) starting_mib=(\d+)", log)
                print(f"| {memtable}, {cache}, {ring} | {value}, {keys:,} | {what} | {said[1]}, {running} | {said[2]}, {peak(node)} | {stop:.2f} |", flush=True)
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
