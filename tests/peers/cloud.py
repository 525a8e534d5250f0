"""A machine as a cloud rents it, for `sustained.py`: a network volume with limits, and a limit on memory.

The volume is ext4 on a loop device, which `sustained/cloud_disk.c` serves. The memory is that of a control group, so
it includes the page cache. Both need root.
"""

import ctypes
import mmap
import os
import struct
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

SOURCE = Path(__file__).resolve().parent / "sustained" / "cloud_disk.c"
CLONE_NEWNS = 0x20000
LIMITS = struct.Struct("3q")
TOTALS = struct.Struct("4q")


class Totals(NamedTuple):
    """The requests that a volume has served."""

    reads: int
    read_bytes: int
    writes: int
    written_bytes: int

    def since(self, before: "Totals") -> "Totals":
        return Totals(*(now - then for now, then in zip(self, before, strict=True)))


def run(*words: object) -> str:
    """Runs a program, and returns its output. Raises OSError if it fails."""
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise OSError(f"{words[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()


def make_mounts_private() -> None:
    """Moves this process into a mount namespace of its own, so that its mounts end with it, even after a kill."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise OSError(f"cannot create a mount namespace: {os.strerror(ctypes.get_errno())}; run this case as root")
    run("mount", "--make-rprivate", "/")


class Volume:
    """A file system at `path`, which is as fast as possible until `limit` is called. Closing `stack` removes it."""

    def __init__(self, stack: ExitStack, directory: Path, size: int) -> None:
        server, image, control, device = (directory / name for name in ("cloud_disk", "image", "control", "device"))
        self.path = directory / "volume"
        make_mounts_private()
        run("cc", "-O2", "-o", server, SOURCE)
        run("truncate", "--size", size, image)
        run("mkfs.ext4", "-q", "-F", "-m", 0, image)
        control.write_bytes(bytes(LIMITS.size + TOTALS.size))
        self.control = stack.enter_context(mmap.mmap(stack.enter_context(control.open("r+b")).fileno(), 0))
        device.touch()
        self.path.mkdir()

        process = stack.enter_context(subprocess.Popen([server, image, control, device], stdout=subprocess.PIPE))
        stack.callback(process.kill)
        if process.stdout is None or not process.stdout.readline():
            raise OSError("cannot start the volume's server, which needs /dev/fuse")
        stack.callback(run, "umount", "--lazy", device)
        loop = run("losetup", "--find", "--show", "--direct-io=on", device)
        try:
            run("blockdev", "--setra", 256, loop)  # This is the usual read-ahead of 128 KiB.
            run("mount", "-o", "noatime,noinit_itable", loop, self.path)
        finally:
            run("losetup", "--detach", loop)  # A mounted device stays until it is unmounted.
        stack.callback(run, "umount", self.path)

    def limit(self, latency_us: int, iops: int, bytes_per_second: int) -> None:
        LIMITS.pack_into(self.control, 0, latency_us, iops, bytes_per_second)

    def totals(self) -> Totals:
        return Totals(*TOTALS.unpack_from(self.control, LIMITS.size))


def memory_limit(stack: ExitStack, size: int) -> list[object]:
    """Creates a control group with `size` bytes of memory and no swap. Returns the words that run a command in it."""
    root, name = Path("/sys/fs/cgroup"), f"flotilla-peers-{os.getpid()}"
    memberships = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    own = next((path for _, controllers, path in memberships if "memory" in controllers.split(",")), None)
    if own is None:
        # In version 2, a group that has processes cannot limit the memory of its children.
        group, limit, swap = root / name, "memory.max", "memory.swap.max"
    else:
        group, limit, swap = root / "memory" / own.lstrip("/") / name, "memory.limit_in_bytes", "memory.swappiness"
    group.mkdir()
    stack.callback(group.rmdir)
    (group / limit).write_text(str(size))
    if (group / swap).exists():
        (group / swap).write_text("0")
    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', group / "cgroup.procs"]
