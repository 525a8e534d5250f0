"""Runs the replicated systems with which applications.py compares job queues: three Valkeys or three PostgreSQLs.

In both systems, two replicas connect to the primary through applications/tcp_relay.c, which adds the round trip that
Flotilla's nodes have. Clients connect to the primary directly.
"""

import contextlib
import os
import pwd
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import cost
from cost import run

POSTGRES_SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
synchronous_commit = on
synchronous_standby_names = 'ANY 1 (standby1, standby2)'
wal_keep_size = 1GB
"""
QUORUM_STANDBYS = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"


class System(NamedTuple):
    """A running system: the port for its clients, and a function that returns its CPU time in nanoseconds."""

    port: int
    cpu_nanoseconds: Callable[[], float]


@dataclass(frozen=True)
class Network:
    """The ports of a primary and two replicas, and the relay between them. It uses six ports from `primary` on."""

    relay: Path
    round_trip_ms: float
    primary: int

    @property
    def replicas(self) -> tuple[int, int]:
        return self.primary + 1, self.primary + 2

    @property
    def delayed_primary(self) -> int:
        return self.primary + 3

    @property
    def echo(self) -> int:
        return self.primary + 4

    @property
    def delayed_echo(self) -> int:
        return self.primary + 5

    def running_relay(self) -> contextlib.AbstractContextManager[list[int]]:
        routes = {self.delayed_primary: self.primary, self.delayed_echo: self.echo}
        return running_relay(self.relay, self.round_trip_ms, routes)

    def measure_round_trip(self) -> float:
        """Returns the median of the milliseconds that a byte takes through the running relay and back."""
        with contextlib.ExitStack() as stack:
            listener = stack.enter_context(socket.create_server(("127.0.0.1", self.echo)))
            listener.settimeout(5)
            client = stack.enter_context(socket.create_connection(("127.0.0.1", self.delayed_echo), timeout=5))
            echo = stack.enter_context(listener.accept()[0])
            echo.settimeout(5)
            seconds = []
            for _ in range(50):
                start = time.perf_counter()
                client.sendall(b"x")
                echo.sendall(echo.recv(1))
                client.recv(1)
                seconds.append(time.perf_counter() - start)
        return 1000 * statistics.median(seconds)


@contextlib.contextmanager
def running_relay(program: Path, round_trip_ms: float, routes: dict[int, int]) -> Iterator[list[int]]:
    """Runs either relay, and yields its process ID. `routes` maps each advertised port to a server's own port."""
    one_way_us = round(round_trip_ms * 1000 / 2)
    command = [str(program), str(one_way_us), *(f"{advertised}:{own}" for advertised, own in routes.items())]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as relay:
        if not relay.stdout or not relay.stdout.readline():
            sys.exit("the relay did not start. If its ports are in use, choose others with --port.")
        yield [relay.pid]


def thread_nanoseconds(pids: list[int]) -> int:
    """Returns the CPU time of processes whose threads outlast a measurement."""
    return cost.cpu_nanoseconds(pids).total()


def family_nanoseconds(pids: list[int]) -> float:
    """Returns the CPU time of these processes and their children, including the children that have exited."""
    while True:
        ticks = 0
        before = [process_times(pid) for pid in pids]
        for entry in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # The process has ended.
                times = process_times(int(entry.name))
                if int(entry.name) in pids or times.parent in pids:
                    ticks += times.own_ticks + times.reaped_ticks
        # A child that was reaped during the scan may have been counted twice or not at all.
        if [times.reaped_ticks for times in before] == [process_times(pid).reaped_ticks for pid in pids]:
            return ticks * 1e9 / os.sysconf("SC_CLK_TCK")


class ProcessTimes(NamedTuple):
    """A process's parent, its CPU time, and the CPU time of the children that it has reaped."""

    parent: int
    own_ticks: int
    reaped_ticks: int


def process_times(pid: int) -> ProcessTimes:
    # The first two fields are the ID and the name, which may contain spaces.
    fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    return ProcessTimes(int(fields[1]), int(fields[11]) + int(fields[12]), int(fields[13]) + int(fields[14]))


def wait_for_replicas(name: str, count_replicas: Callable[[], int]) -> None:
    deadline = time.monotonic() + 30
    while (count := count_replicas()) < 2:
        if time.monotonic() > deadline:
            sys.exit(f"only {count} of the 2 replicas of {name} have connected within 30 seconds")
        time.sleep(0.1)  # pace: The replicas are connecting.


@contextlib.contextmanager
def requiring_replicas(name: str, count_replicas: Callable[[], int]) -> Iterator[None]:
    """Waits for both replicas, and exits if one is missing after the body, whose figures would then be too good."""
    wait_for_replicas(name, count_replicas)
    yield
    if (count := count_replicas()) < 2:
        sys.exit(f"only {count} of the 2 replicas of {name} were connected after the load")


def count_valkey_replicas(port: int) -> int:
    return run("redis-cli", "-p", port, "INFO", "replication").count("state=online")


@contextlib.contextmanager
def running_valkey(command: list[object], network: Network) -> Iterator[System]:
    """Runs a primary and two asynchronous replicas. Each runs `command`, with another port."""
    roles: dict[int, list[object]] = {network.primary: ["--repl-diskless-sync-delay", 0]}
    for port in network.replicas:
        roles[port] = ["--replicaof", "127.0.0.1", network.delayed_primary]
    with contextlib.ExitStack() as stack:
        stack.enter_context(network.running_relay())
        pids: list[int] = []
        for port, role in roles.items():
            # Separate calls give each server its own directory.
            pids += stack.enter_context(cost.servers({port: [*command, "--port", port, *role]}, cost.connect))
        with requiring_replicas("Valkey", partial(count_valkey_replicas, network.primary)):
            yield System(network.primary, partial(thread_nanoseconds, pids))


def postgres_programs(server: str) -> Path:
    """Returns the directory of the program `server`, and exits unless the other required programs are there too."""
    directory = cost.program(server).resolve().parent
    for name in ("initdb", "pg_isready", "psql"):
        cost.program(str(directory / name))
    return directory


def postgres_account() -> dict[str, Any]:
    """Returns the arguments of `Popen` that select the servers' user, because PostgreSQL refuses to run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def run_as_postgres_account(directory: Path, *command: object) -> None:
    try:
        words = list(map(str, command))
        subprocess.run(words, cwd=directory, check=True, capture_output=True, text=True, **postgres_account())
    except subprocess.CalledProcessError as error:
        sys.exit(f"{command[0]} failed: {error.stderr.strip()[-500:]}")
    except PermissionError:
        sys.exit(f"cannot run {command[0]}. Under root, the user nobody needs access to it and to TMPDIR.")


def create_postgres_directories(programs: Path, directory: Path, network: Network) -> dict[int, Path]:
    """Creates the data directories of the primary and the standbys, and returns them by port."""
    if account := postgres_account():
        shutil.chown(directory, account["user"], account["group"])
    primary = directory / "primary"
    options = ["--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
    run_as_postgres_account(directory, programs / "initdb", *options, primary)
    with (primary / "postgresql.conf").open("a") as settings:
        settings.write(POSTGRES_SETTINGS)
    directories = {network.primary: primary}
    for number, port in enumerate(network.replicas, start=1):
        # The primary has not started yet, so a plain copy is consistent.
        standby = directory / f"standby{number}"
        run_as_postgres_account(directory, "cp", "-a", primary, standby)
        run_as_postgres_account(directory, "touch", standby / "standby.signal")
        source = f"hostaddr=127.0.0.1 port={network.delayed_primary} user=postgres application_name={standby.name}"
        with (standby / "postgresql.conf").open("a") as settings:
            settings.write(f"primary_conninfo = '{source}'\n")
        directories[port] = standby
    # The kernel would otherwise write these files back during the measurement.
    os.sync()
    return directories


def postgres_address(port: int) -> str:
    return f"hostaddr=127.0.0.1 port={port} user=postgres dbname=postgres"


@contextlib.contextmanager
def running_postgres_server(programs: Path, data: Path, port: int) -> Iterator[int]:
    """Runs one server, and yields its process ID once it accepts connections."""
    cost.require_free(port)
    log = data.with_suffix(".log")
    command = [str(programs / "postgres"), "-D", str(data), "-p", str(port)]
    probe = [str(programs / "pg_isready"), "--quiet", "--dbname", postgres_address(port)]
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=data, stdout=output, stderr=output, **postgres_account()) as server,
    ):
        try:
            deadline = time.monotonic() + cost.TIMEOUT_SECONDS
            while subprocess.run(probe, check=False).returncode:
                if server.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"PostgreSQL did not become ready:\n{log.read_text()[-1000:]}")
                time.sleep(0.1)  # pace: The server is starting.
            yield server.pid
        finally:
            # Unlike SIGKILL, this lets the server end its children and free its shared memory.
            server.send_signal(signal.SIGQUIT)


def count_postgres_standbys(programs: Path, port: int) -> int:
    options = ["--no-psqlrc", "--tuples-only", "--dbname", postgres_address(port)]
    return int(run(programs / "psql", *options, "--command", QUORUM_STANDBYS))


@contextlib.contextmanager
def running_postgres(programs: Path, network: Network) -> Iterator[System]:
    """Runs a primary and two standbys. A commit returns once the primary and one standby have synced it."""
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        stack.enter_context(network.running_relay())
        directories = create_postgres_directories(programs, Path(directory), network)
        pids = [stack.enter_context(running_postgres_server(programs, data, port)) for port, data in directories.items()]
        with requiring_replicas("PostgreSQL", partial(count_postgres_standbys, programs, network.primary)):
            yield System(network.primary, partial(family_nanoseconds, pids))
