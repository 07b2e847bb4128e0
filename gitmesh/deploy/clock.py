"""Detect an unsynchronised clock after boot, when the time comes from the hardware clock."""

from __future__ import annotations

import ctypes
import time

SOON = 600
"""The time after boot by which a time service, if there is one, has set the clock."""
_TIMEX = 512
"""A buffer size larger than the struct that adjtimex(2) writes."""
_ERROR = 5
"""The result of adjtimex(2) for an unsynchronised clock. systemd's time-sync.target uses it too."""


def may_be_set_yet() -> bool:
    """Return whether the machine has just booted and the kernel reports an unsynchronised clock."""
    if time.clock_gettime(time.CLOCK_BOOTTIME) > SOON:
        return False
    adjtimex = getattr(ctypes.CDLL(None), "adjtimex", None)
    return adjtimex is not None and adjtimex(ctypes.create_string_buffer(_TIMEX)) == _ERROR
