"""Fixtures that build the initial mesh once per process and restore it for each test."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from gitmesh.app.demo_postgres import find_postgres
from tests.in_process_git import in_process_git
from tests.real import require
from tests.years.initial_mesh import create_snapshot
from tests.years.year import YEARS, Year


@pytest.fixture(scope="session")
def year() -> Iterator[type[Year]]:
    """The simulation class, bound to the initial snapshot."""
    require(find_postgres(), "no PostgreSQL server is installed here (Debian: postgresql)")
    with tempfile.TemporaryDirectory(prefix="gitmesh-year-") as name:
        Path(name).chmod(0o755)
        with in_process_git():
            begun = create_snapshot(Path(name))
        yield type("Year", (Year,), {"begun": begun})


@pytest.fixture
def lived(year: type[Year]) -> Iterator[Year]:
    """The mesh after its first day, for scripted tests. Uses real git only with `GITMESH_YEARS`."""
    with nullcontext() if YEARS else in_process_git():
        made = year()
        try:
            yield made
        finally:
            made.teardown()
