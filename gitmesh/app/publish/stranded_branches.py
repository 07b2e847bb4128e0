"""Record the pushed branches whose pull request did not open, so that `--pr` fails in every command."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_stranded: ContextVar[list[str]] = ContextVar("stranded_branches")


@contextmanager
def recording_stranded_branches() -> Iterator[list[str]]:
    """Yield a list that receives each such branch of the block."""
    branches: list[str] = []
    token = _stranded.set(branches)
    try:
        yield branches
    finally:
        _stranded.reset(token)


def record_stranded_branch(branch: str) -> None:
    _stranded.get([]).append(branch)
