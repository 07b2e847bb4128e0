"""Decode a text file that the operator passed to a command."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.errors import UsageError
from gitmesh.text.decoding import EncodingError, decode_text


def decode_input(blob: bytes, file: Path) -> str:
    """Return the text of `blob`, which was read from `file`. Raises `UsageError`."""
    try:
        return decode_text(blob, str(file))
    except EncodingError as error:
        raise UsageError(str(error)) from None
