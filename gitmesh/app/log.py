"""Deliver incidental warnings to the CLI, or to the `gitmesh` logger if no command is running."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

WarningHandler = Callable[[str, Callable[[bool], str] | None], None]
_handlers: list[WarningHandler] = []


def warn(message: str, details: Callable[[bool], str] | None = None) -> None:
    """Report a warning. `details(colour)` renders a longer form, which a command prints instead, once."""
    if _handlers:
        _handlers[-1](message, details)
        return
    import logging  # imported late because it would slow down every command

    logger = logging.getLogger("gitmesh")
    if logger.hasHandlers():  # otherwise, logging would print to standard error
        logger.warning(message)


@contextmanager
def handling_warnings(handler: WarningHandler) -> Iterator[None]:
    """Send the warnings of all threads to `handler` while the block runs."""
    _handlers.append(handler)
    try:
        yield
    finally:
        _handlers.remove(handler)


def announce_lock_wait(holder: str) -> None:
    warn(f"waiting for {holder}, which holds the lock")
