"""Fixtures that build the initial mesh once per process and format, and restore it for each test."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import cache
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.demo.postgres import find_postgres
from tests.in_process_git import in_process_git
from tests.real import require
from tests.world import World
from tests.years.initial_mesh import create_snapshot
from tests.years.year import YEARS, Year


@pytest.fixture(scope="session")
def snapshot_of() -> Iterator[Callable[[str], World]]:
    """A function that returns the initial snapshot in a release's format."""
    require(find_postgres(), "no PostgreSQL server is installed here (Debian: postgresql)")
    require(shutil.which("rsync"), "rsync is not installed")
    with tempfile.TemporaryDirectory(prefix="gitmesh-year-") as name:
        Path(name).chmod(0o755)
        yield cache(lambda release: create_snapshot(Path(name, release), release))


@pytest.fixture
def release() -> str:
    """The release that the mesh names. Tests override it with the mark `with_manual_moves`."""
    return __version__


@pytest.fixture
def year(snapshot_of: Callable[[str], World], release: str) -> type[Year]:
    """The simulation class, bound to the initial snapshot."""
    with in_process_git():
        return type("Year", (Year,), {"begun": snapshot_of(release)})


@pytest.fixture
def lived(year: type[Year]) -> Iterator[Year]:
    """The mesh after its first day, for scripted tests. Uses real git only with `GITMESH_YEARS`."""
    with nullcontext() if YEARS else in_process_git():
        made = year()
        try:
            yield made
        finally:
            made.teardown()
