"""Sends pipelines with redis-py. tests/tests/product/failover/pipelines.rs describes the arguments."""

import itertools
import sys
import time

from redis import Redis, RedisError, Sentinel

RANGES = "159d"


def connect(mode: str, ports: list[int]) -> Redis:
    if mode == "direct":
        return Redis(port=ports[0])
    # A Sentinel that hangs would otherwise block older versions for good.
    sentinel = Sentinel([("127.0.0.1", port) for port in ports], sentinel_kwargs={"socket_timeout": 2})
    return sentinel.master_for("mymaster", socket_timeout=5)


def main() -> None:
    mode, prefix, ports = sys.argv[1:]
    client = connect(mode, [int(port) for port in ports.split(",")])
    for number in itertools.count():
        pipeline = client.pipeline(transaction=False).get("cart:0")
        for digit in RANGES:
            pipeline.rpush(f"{digit}:{prefix}", number)
        try:
            pipeline.execute()
            print(number, flush=True)
        except RedisError as error:
            print(error, file=sys.stderr, flush=True)
        time.sleep(0.01)  # pace: The nodes share the processors with all writers.


main()
