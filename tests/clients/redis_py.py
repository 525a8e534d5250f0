"""Ordinary use of redis-py: `python3 redis_py.py PORT PORT PORT`."""
import sys
import redis

one, two, three = [redis.Redis(port=int(port), decode_responses=True) for port in sys.argv[1:]]
assert one.ping()
assert one.set("py:k", "v", ex=100) and two.get("py:k") == "v" and three.ttl("py:k") in (99, 100)
assert one.set("py:k", "w", nx=True) is None and one.set("py:k", "w", xx=True, get=True) == "v"
assert two.incrby("py:n", 42) == 42 and three.mget("py:k", "py:none", "py:n") == ["w", None, "42"]

# It writes the whole pipeline before it reads a reply.
long, short = "v" * 10_000, "w" * 1_000
one.set("py:long", long)
pipe = one.pipeline(transaction=False)
for number in range(6_000):
    pipe.get("py:long")
    pipe.set(f"py:p{number}", short)
replies = pipe.execute()
assert all(reply == long for reply in replies[::2]) and all(replies[1::2])

for node in (one, two, three):
    assert len(set(node.scan_iter(match="py:p*", count=1_000))) == 6_000
cursor, found, turn = 0, set(), 0
while True:  # each page from another node
    cursor, keys = (one, two, three)[turn % 3].scan(cursor, match="py:p*", count=1_000)
    found, turn = found | set(keys), turn + 1
    if cursor == 0:
        break
assert len(found) == 6_000, len(found)


def take(pipe):
    count = int(pipe.get("{py}c") or 0)
    pipe.multi()
    pipe.set("{py}c", count + 1)


for _ in range(3):
    one.transaction(take, "{py}c")
assert two.get("{py}c") == "3"

# A pipeline is a transaction by default. Keys that begin with different hexadecimal digits are in different ranges.
assert one.pipeline().set("1:py", 1).set("e:py", 2).rename("1:py", "8:py").execute() == [True, True, True]
assert two.mget("1:py", "8:py", "e:py") == [None, "1", "2"]
print("redis-py", redis.__version__, "works")
