"""Deliver warnings and signs of life to the CLI. Without a command, warnings go to the `gitmesh` logger."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

WarningHandler = Callable[[str, Callable[[bool], str] | None], None]
_handlers: list[WarningHandler] = []
_tick_handlers: list[Callable[[], None]] = []
_TICK_SECONDS = 1.0
_interruption: list[str] = []
_attendance_checks: list[Callable[[], bool]] = []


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


def if_interrupted(effect: str) -> None:
    """Set what is and is not deployed if the command is interrupted from now on."""
    _interruption[:] = [effect]


def interruption_effect() -> str:
    return "".join(_interruption)


def is_attended() -> bool:
    """Return whether a person reads the running command's text in a terminal."""
    return bool(_attendance_checks) and _attendance_checks[-1]()


@contextmanager
def checking_attendance(check: Callable[[], bool]) -> Iterator[None]:
    """Let `check` answer `is_attended` while the block runs."""
    _attendance_checks.append(check)
    try:
        yield
    finally:
        _attendance_checks.remove(check)


def announce_lock_wait(holder: str) -> None:
    warn(f"waiting for {holder}, which holds the lock")


@contextmanager
def handling_ticks(handler: Callable[[], None]) -> Iterator[None]:
    """Call `handler` every second, from another thread, whenever the block is `ticking`."""
    _tick_handlers.append(handler)
    try:
        yield
    finally:
        _tick_handlers.remove(handler)


@contextmanager
def ticking() -> Iterator[None]:
    """Let the CLI show signs of life during a blocking call that prints and asks nothing."""
    from threading import Event, Thread

    def tick() -> None:
        while not ended.wait(_TICK_SECONDS):
            for handler in _tick_handlers[-1:]:
                handler()

    ended = Event()
    Thread(target=tick, daemon=True).start()
    try:
        yield
    finally:
        ended.set()
