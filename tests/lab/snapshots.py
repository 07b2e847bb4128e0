"""Copies of a started mesh, for scenarios whose subject is not its installation.

Snapshots last for one test run and are shared by its workers, so they never contain outdated code.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from gitmesh.app.nodes.install import VENV
from gitmesh.app.remote.ssh import PROGRAM
from tests.lab.cache import built_once, cache_key
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, START, boot_machines, in_clone, run_on_laptop

Step = Callable[[Lab], object]
"""A top-level function that changes a mesh. Only files on its machines outlast it.

It must add no site, because each copy has a new certificate authority, and push no image.
"""

_INSTALL_GITMESH = """\
import sys
from gitmesh.app.nodes.install import Route, Survey, installation_steps
for step in installation_steps(Survey(Route(sys.argv[1]), facts={})):
    step.run()
"""


@contextmanager
def started_mesh(
    temporary: pytest.TempPathFactory, *steps: Step, spares: Sequence[str] = ()
) -> Iterator[Lab]:
    """Boot a copy of the quick start's machines, as they are after `gitmesh start` and `steps`.

    The first test that needs a step runs it. The other servers and `spares` have gitmesh installed.
    """
    snapshot = _snapshot(temporary, (start_mesh, *steps))
    with boot_machines(temporary.mktemp("lab") / "machines", spares, snapshot=snapshot) as booted:
        for name in spares:
            _copy_gitmesh(booted, name, snapshot)
        in_clone(booted, "gitmesh sync")
        yield booted


def start_mesh(booted: Lab) -> None:
    """Run the quick start's first command, with isolation, and prepare the second server."""
    run_on_laptop(booted, f"{START} --isolation enforce --no-alerts --yes")
    in_clone(booted, "git config user.name operator && git config user.email operator@example.org")
    install_gitmesh(booted, SECOND)


def add_second_node(booted: Lab) -> None:
    in_clone(booted, f"gitmesh node add {SECOND} --on root@{booted.addresses[SECOND]} --yes && gitmesh sync")


def install_gitmesh(booted: Lab, name: str) -> None:
    """Install the laptop's gitmesh on a server as `start` does, but install no Debian package."""
    booted[LAPTOP].run(sys.executable, "-c", _INSTALL_GITMESH, f"root@{booted.addresses[name]}", within=600)


def _snapshot(temporary: pytest.TempPathFactory, steps: Sequence[Step]) -> Path:
    """Return the snapshot after `steps`, creating it and its predecessors if needed."""

    def create(snapshot: Path) -> None:
        *earlier, last = steps
        previous = _snapshot(temporary, earlier) if earlier else None
        with boot_machines(temporary.mktemp("lab") / "machines", snapshot=previous) as booted:
            last(booted)
            booted.save(snapshot)

    own = temporary.getbasetemp()
    shared = own.parent if "PYTEST_XDIST_WORKER" in os.environ else own
    name = cache_key(*(f"{each.__module__}.{each.__qualname__}" for each in steps))
    return built_once(shared / "snapshots" / name, create)


def _copy_gitmesh(booted: Lab, spare: str, snapshot: Path) -> None:
    """Give a spare server the gitmesh of the snapshot's server that has the same Debian."""
    machine = booted[spare]
    (twin,) = (each for each in (SERVER, SECOND) if booted[each].debian == machine.debian)
    extract = ("tar", "--strip-components=2", "-C", f"{machine.folder}/root", "-xf", f"{snapshot}/{twin}.tar")
    machine.enclosure.run(*extract, f"overlay/upper{VENV}", f"overlay/upper{PROGRAM}")
