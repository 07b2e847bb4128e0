"""Temporary signal handlers."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import NoReturn


@contextmanager
def handling_signals(numbers: Iterable[int], handler: Callable[[int, object], None]) -> Iterator[None]:
    """Send these signals to `handler` inside the block. Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        numbers = ()
    before = {each: signal.signal(each, handler) for each in numbers}
    try:
        yield
    finally:
        for each, earlier in before.items():
            signal.signal(each, earlier)


def interrupt_only_once() -> AbstractContextManager[None]:
    """Treat SIGHUP and SIGTERM as Ctrl-C, then ignore further signals so that the cleanup can finish.

    Signals that are already ignored, as under `nohup`, stay ignored.
    """
    numbers = (signal.SIGINT, signal.SIGHUP, signal.SIGTERM)
    handled = [each for each in numbers if signal.getsignal(each) != signal.SIG_IGN]

    def interrupt(*_: object) -> NoReturn:
        for each in handled:
            signal.signal(each, signal.SIG_IGN)
        raise KeyboardInterrupt

    return handling_signals(handled, interrupt)
