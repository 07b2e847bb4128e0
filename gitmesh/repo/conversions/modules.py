"""Recognise the copies of bundled modules that earlier releases made for a mesh in an older format."""

from __future__ import annotations

import re

_OMITTED_KEYS = (
    re.compile(rb"^    maintained: .*\n", re.MULTILINE),
    re.compile(
        rb", backup-live: (true|\[.*?\])|^    (versions|keep-capabilities|reload: {only): .*\n", re.MULTILINE
    ),
)
"""The keys that copies lack in meshes from before 0.5.0, and those that they also lack before 0.4.0."""


def without_omitted_keys(bundled: bytes, copy: bytes) -> bytes:
    """Return a bundled definition without the keys that were left out when `copy` was made from it.

    A merge would otherwise take their absence for the operator's edit, and never add them.
    """
    for keys in _OMITTED_KEYS:
        if keys.search(copy):
            break
        bundled = keys.sub(b"", bundled)
    return bundled
