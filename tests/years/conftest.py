"""Fixtures that build the initial mesh once per process and kind of move, and restore it for each test."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import cache
from pathlib import Path

import pytest

from gitmesh.app.demo.postgres import find_postgres
from tests.in_process_git import in_process_git
from tests.real import require
from tests.world import World
from tests.years.initial_mesh import create_snapshot
from tests.years.year import YEARS, Year


@pytest.fixture(scope="session")
def snapshot_of() -> Iterator[Callable[..., World]]:
    """A function that returns the initial snapshot, given whether its moves are manual."""
    require(find_postgres(), "no PostgreSQL server is installed here (Debian: postgresql)")
    require(shutil.which("rsync"), "rsync is not installed")
    with tempfile.TemporaryDirectory(prefix="gitmesh-year-") as name:
        Path(name).chmod(0o755)

        @cache
        def snapshot(*, manual_moves: bool) -> World:
            return create_snapshot(Path(name, "manual" if manual_moves else "automatic"), manual_moves)

        yield snapshot


@pytest.fixture
def manual_moves() -> bool:
    """Whether the operator copies moved data. Tests override it with the mark `with_manual_moves`."""
    return False


@pytest.fixture
def year(snapshot_of: Callable[..., World], manual_moves: bool) -> type[Year]:
    """The simulation class, bound to the initial snapshot."""
    with in_process_git():
        return type("Year", (Year,), {"begun": snapshot_of(manual_moves=manual_moves)})


@pytest.fixture
def lived(year: type[Year]) -> Iterator[Year]:
    """The mesh after its first day, for scripted tests. Uses real git only with `GITMESH_YEARS`."""
    with nullcontext() if YEARS else in_process_git():
        made = year()
        try:
            yield made
        finally:
            made.teardown()
