"""Creates an environment of conda-forge's packages. It runs in its own process, with py-rattler on its path.

Usage: conda_create.py CACHE PREFIX [--no-deps] SPEC...
"""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

import rattler  # type: ignore[import-not-found]


async def create(cache: Path, prefix: str, arguments: list[str]) -> None:
    specs = [argument for argument in arguments if argument != "--no-deps"]
    gateway = rattler.Gateway(cache_dir=cache / "index")
    machine = rattler.VirtualPackage.detect()
    records = await rattler.solve(["conda-forge"], specs, gateway=gateway, virtual_packages=machine)
    if "--no-deps" in arguments:
        names = {spec.split("=")[0] for spec in specs}
        records = [record for record in records if record.name.normalized in names]
    print("installing", *(record.file_name for record in records), flush=True)
    await rattler.install(records, prefix, cache_dir=cache / "packages", show_progress=False)


if __name__ == "__main__":
    asyncio.run(create(Path(sys.argv[1]), sys.argv[2], sys.argv[3:]))
    # The threads of py-rattler keep running, and can crash an interpreter that is shutting down.
    os._exit(0)
