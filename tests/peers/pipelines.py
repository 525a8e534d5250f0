#!/usr/bin/env python3
"""What one Redis client gets that asks for much at once, and what others wait meanwhile: three `flotilla start` processes on this
machine. Prints Markdown tables.

    tests/peers/pipelines.py BINARY [pipelines] [reads]     default: both
        pipelines   commands that depend on each other, in one pipeline, beside Valkey with `appendfsync always`
        reads       the longest wait of a client that reads one key, while another one reads much of the same range
    --rounds 5

Needs valkey-server. Ports 7600 to 7639 of 127.0.0.1."""
import argparse, multiprocessing, os, socket, subprocess, tempfile, threading, time

from budget import Cluster
from splits import ask, spread

VALKEY = 7632
# Its reply is the last one of a pipeline.
END = "the end of the pipeline"


def encode(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def pipe(port, commands):
    """Seconds until all of these are answered."""
    with socket.create_connection(("127.0.0.1", port), timeout=300) as link:
        begin, tail = time.perf_counter(), b""
        threading.Thread(target=link.sendall, args=(commands + encode("ECHO", END),)).start()
        while not tail.endswith(END.encode() + b"\r\n"):
            tail = tail[-64:] + link.recv(1 << 20)
            assert b"\r\n-" not in tail, tail[tail.index(b"\r\n-"):][:200]
        return time.perf_counter() - begin


def measure_pipelines(leader, directory, rounds):
    cases = [("1,000 `INCR` of one key", 1000, encode("INCR", "counter") * 1000),
             ("100,000 times `SET`, `GET`", 200_000,
              b"".join(encode("SET", f"key:{n}", n) + encode("GET", f"key:{n}") for n in range(100_000)))]
    valkey = subprocess.Popen(["valkey-server", "--port", str(VALKEY), "--bind", "127.0.0.1", "--dir", directory, "--appendonly", "yes",
                               "--appendfsync", "always", "--save", ""], stdout=subprocess.PIPE)
    try:
        next(line for line in valkey.stdout if b"Ready to accept" in line)
        print("\n100,000 keys with values of up to 5 bytes (1.4 MB) in one range")
        print("\n| one pipeline | Valkey/s | Flotilla/s | ratio |\n|---|--:|--:|--:|")
        for name, count, commands in cases:
            theirs, ours = zip(*[[count / pipe(port, commands) for port in (VALKEY, leader)] for _ in range(rounds)])
            print(f"| {name} | {spread(theirs, 0)} | {spread(ours, 0)} | {spread([a / b for a, b in zip(ours, theirs)])} |", flush=True)
    finally:
        valkey.kill()


def longest_wait(leader, commands):
    """Milliseconds, of a client that reads a key over and over while another process asks for this."""
    other = multiprocessing.Process(target=pipe, args=(leader, commands))
    with socket.create_connection(("127.0.0.1", leader), timeout=300) as link:
        other.start()
        longest = 0
        while other.is_alive():
            begin = time.perf_counter()
            link.sendall(encode("GET", "{t}small"))
            link.recv(4096)
            longest = max(longest, time.perf_counter() - begin)
    assert other.exitcode == 0
    return longest * 1e3


def measure_reads(leader, rounds):
    small, large = [f"{{t}}s{n}" for n in range(300_000)], [f"{{t}}l{n}" for n in range(50)]
    pipe(leader, b"".join(encode("SET", key, "v") for key in small))
    pipe(leader, b"".join(encode("SET", key, b"v" * 10 ** 6) for key in large))
    time.sleep(5)  # for checkpoints
    cases = [("`KEYS *` of 300,000 keys", encode("KEYS", "{t}*")), ("`SCAN 0 COUNT 100000`", encode("SCAN", 0, "COUNT", 100_000)),
             ("`DBSIZE`", encode("DBSIZE")), ("`EXISTS` of 50,000 keys", encode("EXISTS", *small[:50_000])),
             ("`MGET` of 50 values of 1 MB", encode("MGET", *large)),
             ("`EXEC` of 20 `APPEND` to them", encode("MULTI") + b"".join(encode("APPEND", key, "v") for key in large[:20]) + encode("EXEC"))]
    print("\n300,000 keys with values of 1 byte and 50 with values of 1 MB (53 MB) were added to one range")
    print("\n| another client asks for | longest wait of a `GET`, ms |\n|---|--:|")
    for name, commands in cases:
        print(f"| {name} | {spread([longest_wait(leader, commands) for _ in range(rounds)], 1)} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("what", nargs="*", default=["pipelines", "reads"])
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(os.path.abspath(arguments.binary), directory, "1")
        try:
            leader = 7592 + 10 * ask(cluster, "range", "ls")[0]["leader"]
            if "pipelines" in arguments.what:
                measure_pipelines(leader, directory, arguments.rounds)
            if "reads" in arguments.what:
                measure_reads(leader, arguments.rounds)
        finally:
            for node in cluster.nodes:
                node.kill()
                node.wait()


if __name__ == "__main__":
    main()
