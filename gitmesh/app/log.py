"""The logger for incidental warnings. The CLI prints its records on standard error."""

import logging

logger = logging.getLogger("gitmesh")
logger.addHandler(logging.NullHandler())

UNREADABLE = "unreadable_checkout"
"""The attribute of a log record that holds a `Checkout` with files that could not be loaded."""


def announce_lock_wait(holder: str) -> None:
    logger.warning("waiting for %s, which holds the lock", holder)
