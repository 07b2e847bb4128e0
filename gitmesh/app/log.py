"""The logger for incidental warnings. The CLI prints its records on standard error."""

import logging

logger = logging.getLogger("gitmesh")
logger.addHandler(logging.NullHandler())


def announce_lock_wait(holder: str) -> None:
    logger.warning("waiting for %s, which holds the lock", holder)
