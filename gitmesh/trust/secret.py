"""A wrapper that keeps plaintext secrets out of output."""

from __future__ import annotations

import hmac


class Secret:
    """Bytes that are hidden from reprs, logs, formatting and tracebacks, and compared in constant time."""

    __slots__ = ("_value",)

    def __init__(self, value: bytes | str) -> None:
        self._value = value.encode("utf-8") if isinstance(value, str) else bytes(value)

    def reveal(self) -> bytes:
        """Return the plaintext bytes, for sealing or for writing to their file."""
        return self._value

    def text(self) -> str:
        """Return the plaintext as a string. Raise `ValueError`, without the bytes, if it is not UTF-8."""
        try:
            return self._value.decode("utf-8")
        except UnicodeDecodeError:
            pass
        # Raise outside the handler, because the chained UnicodeDecodeError would contain the bytes.
        raise ValueError("this secret is not UTF-8 text")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and hmac.compare_digest(self._value, other._value)

    __hash__ = None  # type: ignore[assignment]  # a hash would compare in variable time

    def __repr__(self) -> str:
        return "<secret>"

    def __reduce__(self) -> str:
        raise TypeError("a secret cannot be pickled or copied")
