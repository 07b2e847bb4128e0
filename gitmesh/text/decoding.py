"""Decodes the text files that users supply."""

from __future__ import annotations

import re
from json import detect_encoding

_ACCEPTED = ("utf-8", "utf-8-sig", "utf-16")
"""The library also reports UTF-32, and guesses UTF-16 without a mark from zero bytes."""
_MARKED = {"utf-8-sig": "UTF-8", "utf-16": "UTF-16", "utf-32": "UTF-32"}
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f]")
_END_OF_ALPHABETS = "\u0800"
"""Latin, Greek, Cyrillic, Hebrew and Arabic letters come before this character."""


class EncodingError(ValueError):
    """A file is in none of the accepted encodings. The message never quotes its content."""

    cause = "the file is neither UTF-8, nor UTF-16 with a byte order mark"
    fix = "save it as UTF-8"

    def __init__(self, file: str, line: int) -> None:
        super().__init__(f"{file}:{line}: {self.cause}\n{self.fix}")
        self.line = line


def decode_text(blob: bytes, file: str) -> str:
    """Return the text of `file` without its byte order mark. Raises `EncodingError`."""
    encoding = detect_encoding(blob)
    if encoding not in _ACCEPTED:
        raise EncodingError(file, 1)
    try:
        return blob.decode(encoding)
    except UnicodeDecodeError as error:
        readable = error.object[: error.start].decode(encoding)
        raise EncodingError(file, readable.count("\n") + 1) from None


def decode_utf8(blob: bytes) -> str:
    """Return the text of a file whose format allows only UTF-8, replacing invalid bytes.

    Use it for files that another reader validates. Docker, for example, ignores the rules in a UTF-16
    `.dockerignore`, so gitmesh must not rely on them either.
    """
    return blob.decode("utf-8-sig", "replace")


def find_marked_line(blob: bytes) -> str | None:
    """Return the encoding's name if `blob` is one line of text after a byte order mark, otherwise None."""
    encoding = detect_encoding(blob)
    if encoding not in _MARKED:
        return None
    try:
        text = blob.decode(encoding)
    except UnicodeDecodeError:
        return None
    if _CONTROL.search(text.rstrip("\r\n")):
        return None
    # Most pairs of random bytes are valid UTF-16 too, but few of them are in an alphabet or end a line.
    is_alphabetic = 2 * sum(each < _END_OF_ALPHABETS for each in text) >= len(text)
    is_text = encoding != "utf-16" or is_alphabetic or text.endswith("\n")
    return _MARKED[encoding] if is_text else None
