"""Runs the commands that Compose renders in the image, with their variables, volumes and published ports.

Debian's Prometheus takes the place of its image. Grafana and Alertmanager do not run.
"""

import contextlib
import json
import random
import secrets
import select
import shutil
import socket
import socketserver
import subprocess
import threading
import urllib.request

import runtime
from common import compose_services, wait_for
from load import Load, Redis
from runtime import CONFIG, ROOT, WORK, Container, Host

NODES = ["node1", "node2", "node3"]
PASSWORD = secrets.token_hex(24)
SERVICES = compose_services(PASSWORD)
hosts = {}


def volume(mount):
    """Returns the directory of a named volume. As in Docker, a new one takes the owner of its mount point."""
    directory = WORK / mount["source"]
    if not directory.exists():
        directory.mkdir()
        owner = (ROOT / mount["target"].lstrip("/")).stat()
        shutil.chown(directory, owner.st_uid, owner.st_gid)
    return directory


def start(name, *arguments):
    """Starts a service, with its own command unless there are `arguments`."""
    service = SERVICES[name]
    if name not in hosts:
        hosts[name] = Host(name, runtime.new_address())
        runtime.publish_names([(host.name, host.address) for host in hosts.values()])
    command = [*(service.get("entrypoint") or CONFIG["Entrypoint"]), *(arguments or service["command"])]
    mounts = [(volume(mount), mount["target"], mount.get("read_only", False)) for mount in service["volumes"]]
    return Container(hosts[name], command, service.get("environment", {}), mounts)


def up():
    """Starts the services in the order of their dependencies, and returns the nodes' containers."""
    assert start("certificates").wait() == 0
    nodes = [start(name) for name in NODES]
    assert start("init").wait() == 0
    wait_for("a healthy cluster of three", is_healthy)
    return nodes


def is_healthy():
    status = start("flotilla", "status")
    code = status.wait()
    listing = start("flotilla", "node", "ls", "-o", "json")
    return code == listing.wait() == 0 and len(json.loads(listing.output())["items"]) == 3


def publish(name, port):
    """Forwards a published port to the service's current address."""

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError, KeyError), socket.create_connection((hosts[name].address, port["target"])) as inner:
                other = {self.request: inner, inner: self.request}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    server = socketserver.ThreadingTCPServer((port["host_ip"], int(port["published"])), Forward)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()


def start_prometheus():
    service, arguments = SERVICES["prometheus"], []
    for argument in service["command"]:
        for mount in service["volumes"]:
            argument = argument.replace(f"={mount['target']}", f"={WORK / mount['source']}")
        arguments.append(argument)
    with (WORK / "prometheus.log").open("w") as log:
        subprocess.Popen(["prometheus", *arguments], stdout=log, stderr=log)


def query(expression):
    """Returns the values of a query, or nothing while Prometheus starts."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.suppress(OSError), opener.open(f"http://127.0.0.1:9090/api/v1/query?query={expression}", timeout=10) as page:
        return [series["value"][1] for series in json.load(page)["data"]["result"]]


def main():
    runtime.create_network()
    nodes = up()
    for name in NODES:
        for port in SERVICES[name]["ports"]:
            publish(name, port)
    assert sorted(path.name for path in (WORK / "certs").iterdir()) == ["ca.crt", "node-any.crt", "node-any.key"]
    start_prometheus()
    load = Load(lambda: Redis(("127.0.0.1", random.choice([6380, 6381, 6382])), [PASSWORD]))
    load.check("docker compose up")
    host, port = Redis(("127.0.0.1", 6381), [PASSWORD]).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    assert host == "127.0.0.1" and Redis((host, int(port)), [PASSWORD]).call("ROLE")[0] == "master"
    # These two series come from the recording rules in alerts.yml.
    wait_for("three scraped nodes", lambda: query("job:flotilla_targets:count-job:flotilla_targets:down") == ["3"])
    assert [node.stop(60) for node in nodes] == [0, 0, 0]
    for name in NODES:
        hosts.pop(name).remove()
    up()
    load.check("docker compose down, and up with new addresses")
    load.stop()
    print("the Compose file works")


if __name__ == "__main__":
    try:
        main()
    except Exception:
        runtime.print_logs()
        raise
