"""Validate the arguments that describe the first machine of a new or recovered mesh."""

from __future__ import annotations

import re
from collections.abc import Mapping

from gitmesh.app.errors import UsageError
from gitmesh.core.model.ids import NAME

_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
HOST_PATTERN = r"[\w:][\w.:-]*"
_NAME_RULE = "at most 63 characters from a-z, 0-9 and -, and must not start or end with -"
_ARGUMENT_FORMATS = {
    "DOMAIN": (
        rf"{_LABEL}(\.{_LABEL})+",
        "a domain such as example.org\n  if you have no domain, use home.arpa",
    ),
    "HOST": (
        rf"\.|(\w[\w.-]*@)?{HOST_PATTERN}",
        "USER@NAME-OR-ADDRESS or `.`\n  set a port or jump host in ~/.ssh/config",
    ),
    "--name": (NAME, _NAME_RULE),
    "--node": (NAME, _NAME_RULE),
    "--public": (HOST_PATTERN, "a host name or an address"),
    "--address": (HOST_PATTERN, "an address"),
    "--email": (r"[^@\s]+@[^@\s]+", "an email address"),
}


def check_formats(values: Mapping[str, str | None]) -> None:
    """Raise `UsageError` for the first malformed value. The keys are those of `_ARGUMENT_FORMATS`."""
    for what, value in values.items():
        form, expected = _ARGUMENT_FORMATS[what]
        if value is not None and not re.fullmatch(form, value, re.ASCII):
            raise UsageError(f"{what} must be {expected}")
