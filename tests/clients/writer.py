"""Writes with redis-py's cluster client. tests/tests/product/failover/writers.rs describes the arguments."""

import itertools
import sys
import time

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException, RedisError

LISTS = 16


def check_listing(client: RedisCluster, prefix: str) -> None:
    expected = sorted(f"{prefix}:{number}" for number in range(LISTS))
    assert sorted(client.scan_iter(f"{prefix}:*")) == expected
    assert sorted(client.keys(f"{prefix}:*", target_nodes=RedisCluster.PRIMARIES)) == expected


def main() -> None:
    _, prefix, ports = sys.argv[1:]
    nodes = [ClusterNode("127.0.0.1", int(port)) for port in ports.split(",")]
    client = RedisCluster(startup_nodes=nodes, decode_responses=True)
    for number in itertools.count():
        if number == LISTS:
            check_listing(client, prefix)
        try:
            client.rpush(f"{prefix}:{number % LISTS}", number)
            print(number, flush=True)
        except (RedisError, RedisClusterException) as error:
            print(repr(error), file=sys.stderr, flush=True)
        time.sleep(0.01)  # pace: The nodes share the processors with all writers.


main()
