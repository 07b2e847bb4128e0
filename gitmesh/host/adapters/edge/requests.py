"""Reads the request log that `edge.log` configures. Every text in it may come from a visitor."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, BinaryIO

from msgspec import DecodeError, Meta, Struct
from msgspec.json import Decoder

from gitmesh.core.model.request_log import REQUEST_LOG_FOLDER
from gitmesh.fsops import LIMIT, RootDir
from gitmesh.host.adapters.edge.log import CURRENT_FILE, PROBE_SUFFIX

VISITOR_LEFT = 499
"""The customary status of a request whose client did not wait for the response."""
_POLL_SECONDS = 0.25


class LoggedRequest(Struct, frozen=True):
    """A finished request. `time` is its end, and `identity` is its route's, or "" if its path has none."""

    time: float
    status: int
    seconds: float
    method: str
    host: str
    path: str
    identity: str
    is_probe: bool


class _AccessEntry(Struct):
    ts: Annotated[float, Meta(ge=0, lt=1 << 32)]
    status: int
    duration: float
    user_id: str = ""


_decode = Decoder(_AccessEntry).decode


class RequestLog:
    """The log in the edge's directory `location`. Call `close`. Methods raise `OSError`."""

    def __init__(self, root: RootDir, location: str) -> None:
        self._root = root
        self._folder = f"{location}/{REQUEST_LOG_FOLDER}"
        self._current = self._open(CURRENT_FILE)
        self._unfinished = b""
        self._lines = self._read_new_lines()

    def close(self) -> None:
        if self._current:
            self._current.close()

    def newest_first(self) -> Iterator[LoggedRequest]:
        """Yield the requests that had finished when the log was opened."""
        yield from _parse(self._lines[::-1])
        for name in reversed(self._root.entries(self._folder)):
            if name != CURRENT_FILE and (file := self._open(name)):
                with file:
                    # Caddy may have renamed the current file meanwhile.
                    content = b"" if self._is_current(os.fstat(file.fileno())) else file.read(LIMIT)
                yield from _parse(content.split(b"\n")[::-1])

    def follow(self) -> Iterator[LoggedRequest]:
        """Yield each later request, without end."""
        while True:
            named = self._root.stat(f"{self._folder}/{CURRENT_FILE}")
            yield from _parse(self._read_new_lines())
            if named and not self._is_current(named):
                self.close()
                self._current, self._unfinished = self._open(CURRENT_FILE), b""
            else:
                time.sleep(_POLL_SECONDS)

    def _open(self, name: str) -> BinaryIO | None:
        with suppress(FileNotFoundError):
            return self._root.reader(f"{self._folder}/{name}")
        return None

    def _is_current(self, file: os.stat_result) -> bool:
        return self._current is not None and os.path.samestat(file, os.fstat(self._current.fileno()))

    def _read_new_lines(self) -> list[bytes]:
        content = self._current.read(LIMIT) if self._current else b""
        *lines, self._unfinished = (self._unfinished + content).split(b"\n")
        return lines


def _parse(lines: list[bytes]) -> Iterator[LoggedRequest]:
    for line in lines:
        try:
            entry = _decode(line)
            route, method, host, path = entry.user_id.split(" ", 3)
        except (DecodeError, ValueError, RecursionError):
            continue  # a full disk truncates lines, and a request that reached no site has no label
        yield LoggedRequest(
            time=entry.ts,
            status=entry.status or VISITOR_LEFT,  # Caddy logs 0 if it wrote no status
            seconds=entry.duration,
            method=method,
            host=host,
            path=path,
            identity=route.removesuffix(PROBE_SUFFIX),
            is_probe=route.endswith(PROBE_SUFFIX),
        )
