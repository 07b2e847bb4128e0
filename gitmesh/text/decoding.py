"""Decodes the text files that users supply."""

from __future__ import annotations

from json import detect_encoding

_ACCEPTED = ("utf-8", "utf-8-sig", "utf-16")
"""The library also reports UTF-32, and guesses UTF-16 without a mark from zero bytes."""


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
