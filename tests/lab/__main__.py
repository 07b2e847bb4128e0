"""Boot the quick start's machines and a backup storage, start a mesh, and keep them running until Ctrl-C."""

from __future__ import annotations

import argparse
import shlex
import signal
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.lab.backup_site import CREDENTIAL, SPARES, STORAGE, serve_storage
from tests.lab.enclosure import ENVIRONMENT
from tests.lab.machine import Machine
from tests.lab.quick_start import LAPTOP, START, TRUST, boot_machines
from tests.lab.snapshots import start_mesh


def write_shell(machine: Machine, script: Path) -> None:
    """Write a script that runs its arguments on the machine, or else a shell."""
    settings = [*map("=".join, ENVIRONMENT.items()), *(TRUST if machine.name == LAPTOP else ())]
    enter = shlex.join(["env", "-i", *settings, *machine.entry_command()])
    script.write_text(f'#!/bin/sh\nexec {enter} bash -c "cd; ${{*:-bash}}"\n')
    script.chmod(0o700)


def keep_running(folder: Path, spares: int, starts_mesh: bool) -> None:
    print("Booting the machines. The first run also builds Debian systems and images.", flush=True)
    with boot_machines(folder / "machines", SPARES[:spares]) as booted:
        serve_storage(booted)
        if starts_mesh:
            print("Starting the mesh.", flush=True)
            start_mesh(booted)
        print("\nThese scripts open a shell on a machine, or run their arguments there:")
        for name, machine in booted.machines.items():
            write_shell(machine, folder / name)
            print(f"  {folder}/{name:8}  # {booted.addresses[name]}")
        print("\nOn the laptop, try:")
        print("  cd example && gitmesh add gitea" if starts_mesh else f"  {START} && cd example")
        print(f"  gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL}")
        print("\nPress Ctrl-C to stop and delete the machines.", flush=True)
        signal.pause()


def main() -> None:
    parser = argparse.ArgumentParser(prog="./dev lab", description=__doc__)
    parser.add_argument("--spares", type=int, choices=range(len(SPARES) + 1), default=0, help="extra servers")
    parser.add_argument("--no-start", action="store_true", help="leave the servers without gitmesh")
    options = parser.parse_args()
    try:
        with suppress(KeyboardInterrupt), TemporaryDirectory(prefix="lab.") as folder:
            keep_running(Path(folder), options.spares, not options.no_start)
    except (pytest.skip.Exception, pytest.fail.Exception) as problem:  # how the lab's helpers report errors
        sys.exit(f"dev: {problem}")


if __name__ == "__main__":
    main()
