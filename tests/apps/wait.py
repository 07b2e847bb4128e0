"""Wait for work that servers do in the background."""

import time
from collections.abc import Callable


def wait_until(condition: Callable[[], object], within: float = 300) -> None:
    """Poll at growing intervals, and fail the test after `within` seconds."""
    began = time.monotonic()
    while not condition():
        waited = time.monotonic() - began
        assert waited < within, "timed out"
        time.sleep(0.2 + waited / 10)
