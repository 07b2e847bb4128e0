"""Recognise causes in other programs' error output, which also quotes the user's names."""

from __future__ import annotations

import re

_WORD_START = r"(?:(?<![\w./@:-])|(?<=\\n))"
"""Structured logs write a line break as a backslash and `n`."""
_WORD_END = r"(?![\w/@-]|[.:]\w)"


def compile_phrases(*phrases: str) -> re.Pattern[str]:
    """Return a case-insensitive pattern for any of the regular expressions, as whole words.

    A name has no spaces, so a service, host, image or branch cannot be taken for a phrase. To match a
    one-word error code, include what precedes it. Prefer an exit code if the program has one for the cause.
    """
    assert all(" " in each for each in phrases), "a single word could be a name"
    return re.compile(f"{_WORD_START}(?:{'|'.join(phrases)}){_WORD_END}", re.IGNORECASE | re.MULTILINE)


_BEFORE_CODE = r"(?:^|(?<=: )|(?<=\\n))"
REGISTRY_RATE_LIMITED = compile_phrases(
    f"{_BEFORE_CODE}toomanyrequests", "too many requests", "StatusCode: 429", "pull rate limit"
)
"""The errors of skopeo and podman for a registry's rate limit."""
REGISTRY_DENIED = compile_phrases(
    f"{_BEFORE_CODE}(?:unauthorized|denied)",
    r"40[13] \(?(?:Unauthorized|Forbidden)",
    "(?:StatusCode:|HTTP) 401",
    "authentication required",
    "no basic auth credentials",
    "invalid username/password",
    "(?:access|resource is) denied",
)
"""The errors of skopeo, podman and Docker for a missing or rejected login."""
