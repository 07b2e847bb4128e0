"""The mesh that years begin with: made once in each process, and put back for each test."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from gitmesh.cli.commands.demo_postgres import find_postgres
from tests.in_process_git import in_process_git
from tests.real import require
from tests.years.beginning import first_day
from tests.years.year import YEARS, Year


@pytest.fixture(scope="session")
def year() -> Iterator[type[Year]]:
    """The years of that mesh."""
    require(find_postgres(), "no PostgreSQL server is installed here (Debian: postgresql)")
    with tempfile.TemporaryDirectory(prefix="gitmesh-year-") as name:
        Path(name).chmod(0o755)
        with in_process_git():
            begun = first_day(Path(name))
        yield type("Year", (Year,), {"begun": begun})


@pytest.fixture
def lived(year: type[Year]) -> Iterator[Year]:
    """That mesh after its first day, for a test that says itself what happens. Only where years pass are its
    fetches and pushes git's own."""
    with nullcontext() if YEARS else in_process_git():
        made = year()
        try:
            yield made
        finally:
            made.teardown()
