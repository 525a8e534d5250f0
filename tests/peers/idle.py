#!/usr/bin/env python3
"""What a cluster costs while nobody asks for anything, with all nodes and with one dead, and how long its groups are without a
leader when that one dies. Three `flotilla start` processes on this machine; prints a Markdown table.

    tests/peers/idle.py BINARY [--ranges 16,2000] [--rest false,true] [--seconds 8] [--settle 6]

The node that leads most groups is killed (SIGKILL). CPU is user and system time of all processes, in cores. Ports 7600 to 7629
of 127.0.0.1. At the end, all nodes are killed and started again, and then serve the puts of 64 clients. More than 4,096 ranges are
made by splits."""
import argparse, os, subprocess, tempfile, time, urllib.request

from budget import TICKS, Cluster, cpu, datagrams
from splits import report, split

GROUPS = "flotilla_raft_groups"


def groups(node):
    """By role, and those that rest."""
    text = urllib.request.urlopen(f"http://127.0.0.1:{7601 + 10 * node}/metrics", timeout=5).read().decode()
    lines = (line.rsplit(" ", 1) for line in text.splitlines() if line.startswith(GROUPS))
    return {name.removeprefix(GROUPS).strip('{}"').replace('role="', ""): int(float(value)) for name, value in lines}


def idle(cluster, seconds):
    """Cores, and datagrams a second."""
    pids = [node.pid for node in cluster.nodes if node.poll() is None]
    spent = lambda: sum(sum(cpu(pid)) for pid in pids) / TICKS
    before, sent, started = spent(), datagrams(), time.time()
    time.sleep(seconds)
    window = time.time() - started
    return (spent() - before) / window, (datagrams() - sent) / window


def kill_leader(cluster):
    """Seconds until every group has a leader among the others."""
    counts = [groups(i) for i in range(3)]
    total = sum(count["leader"] for count in counts)
    victim = max(range(3), key=lambda i: counts[i]["leader"])
    others = [i for i in range(3) if i != victim]
    cluster.nodes[victim].kill()
    started = time.time()
    while sum(groups(i)["leader"] for i in others) < total:
        if time.time() - started > 60:
            return counts[victim]["leader"], float("nan")
        time.sleep(0.02)
    return counts[victim]["leader"], time.time() - started


def split_into(cluster, ranges):
    """Splits 256 ranges until there are `ranges`."""
    keys = [f"{key:04x}" for key in range(65536) if key % 256]
    split(cluster, [keys[at * len(keys) // (ranges - 256)] for at in range(ranges - 256)])


def megabytes(cluster):
    """Returns the resident memory of the largest node."""
    return max(int(open(f"/proc/{node.pid}/statm").read().split()[1]) for node in cluster.nodes) * os.sysconf("SC_PAGESIZE") // 10**6


def restart(cluster):
    """Kills and starts all nodes, and returns the seconds until they are ready."""
    for node in cluster.nodes:
        node.kill()
        node.wait()
    started = time.time()
    cluster.nodes = [subprocess.Popen(node.args, stdout=open(f"{cluster.directory}/node-{i + 1}.log", "a"), stderr=subprocess.STDOUT)
                     for i, node in enumerate(cluster.nodes)]
    for i in range(3):
        cluster.wait_ready(i)
    return time.time() - started


def measure(binary, ranges, rest, seconds, settle):
    with tempfile.TemporaryDirectory() as directory:
        os.environ["FLOTILLA_RAFT_REST"] = rest
        cluster = Cluster(binary, directory, ranges if int(ranges) <= 4096 else "256")
        try:
            if int(ranges) > 4096:
                split_into(cluster, int(ranges))
            time.sleep(settle)
            resting = sum(groups(i)["_resting"] for i in range(3))
            cores, sent = idle(cluster, seconds)
            memory = megabytes(cluster)
            led, gap = kill_leader(cluster)
            time.sleep(settle)
            cores_after, sent_after = idle(cluster, seconds)
            start = restart(cluster)
            puts = report(cluster.bench("put", 64, round(seconds), round(settle)))["operationsPerSecond"]
        finally:
            cluster.stop()
    return [ranges, rest, resting, f"{cores:.3f}", f"{sent:.0f}", led, f"{gap:.2f}", f"{cores_after:.3f}", f"{sent_after:.0f}",
            memory, f"{start:.1f}", f"{puts:.0f}"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--ranges", default="16,2000")
    parser.add_argument("--rest", default="false,true")
    parser.add_argument("--seconds", type=float, default=8)
    parser.add_argument("--settle", type=float, default=6)
    arguments = parser.parse_args()
    print("The ranges hold no data.\n")
    print("| ranges | `raft.rest` | resting replicas | idle, cores | datagrams/s | led by the killed | s until all are led "
          "| idle then, cores | datagrams/s | MB of a node | s to start | puts/s |\n|" + "--:|" * 12)
    for ranges in arguments.ranges.split(","):
        for rest in arguments.rest.split(","):
            row = measure(os.path.abspath(arguments.binary), ranges, rest, arguments.seconds, arguments.settle)
            print("| " + " | ".join(map(str, row)) + " |", flush=True)


if __name__ == "__main__":
    main()
