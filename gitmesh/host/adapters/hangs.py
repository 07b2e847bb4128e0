"""Tracks the module programs that hung in this pull, so that it waits for only one full timeout."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_HUNG: ContextVar[set[tuple[str, ...]]] = ContextVar("hung")


@contextmanager
def count_hangs() -> Iterator[None]:
    """Track hung programs while one pull serves its consumers."""
    before = _HUNG.set(set())
    try:
        yield
    finally:
        _HUNG.reset(before)


def hung_containers() -> set[tuple[str, ...]]:
    """Return the mutable set of containers whose program hung, identified by their exec commands."""
    return _HUNG.get(set())
