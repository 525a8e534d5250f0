"""Installs Debian packages in CI, without starting their services or enabling them at boot."""

from __future__ import annotations

import functools
import os
import shutil

from .directory import CACHE, output_of, replace_file, run

# The scripts of a package start and enable its services through these programs.
SERVICE_HELPERS = ["deb-systemd-helper", "deb-systemd-invoke", "invoke-rc.d", "update-rc.d"]


def as_root() -> list[str]:
    return [] if os.geteuid() == 0 else ["sudo", "--non-interactive"]


@functools.cache
def is_allowed() -> bool:
    """Returns `True` if this is CI, and this user can run apt."""
    if not os.environ.get("CI") or not shutil.which("apt-get"):
        return False
    return output_of(*as_root(), "true") is not None


@functools.cache
def update_once() -> None:
    run(*as_root(), "apt-get", "update", "--quiet")


def install(packages: list[str]) -> None:
    stubs = CACHE / "no-services"
    stubs.mkdir(parents=True, exist_ok=True)
    for name in SERVICE_HELPERS:
        replace_file(stubs / name, "#!/bin/sh\n", mode=0o755)
    update_once()
    apt = [*as_root(), "env", "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "TMPDIR=/tmp", "apt-get"]
    options = [f"--option=DPkg::Path={stubs}:/usr/sbin:/usr/bin:/sbin:/bin", "--option=DPkg::Lock::Timeout=300"]
    run(*apt, *options, "install", "--quiet", "--yes", "--no-install-recommends", "--no-upgrade", *packages)
