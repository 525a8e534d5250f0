"""Finds a node with redis-py's Sentinel client. The arguments are the ports with and without TLS, and the CA."""

import sys

from redis.sentinel import Sentinel

login = {"username": "app", "password": "word", "ssl": True, "ssl_ca_certs": sys.argv[3]}
sentinel = Sentinel([("127.0.0.1", int(sys.argv[1]))], min_other_sentinels=2, sentinel_kwargs=login, **login)
sentinel.master_for("mymaster").set("python", sys.executable)
assert sentinel.slave_for("flotilla").get("python") == sys.executable.encode()
