"""The interface between the executor and the two ends of a transfer's part.

Data travels as a folder: a directory's content, or a folder that contains `DUMP`. A bulk round runs while the
application is up. If the source is live, a `final` round follows after the application has stopped.

A process can be killed inside any method. The method is then called again on a new object, so it must resume
from what is on disk. Methods raise `TransferError`, `ContainerError` or OSError.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from gitmesh.core.model.transfer import Part, Transfer
from gitmesh.fsops import RootDir

DUMP = "dump"
"""The name of a database's dump in an exported folder."""


class TransferError(Exception):
    """A step of a transfer failed. `command` is an optional suggested fix."""

    def __init__(self, why: str, command: str | None = None) -> None:
        super().__init__(why)
        self.command = command


class PartContext(Struct, frozen=True, kw_only=True):
    """A driver's task. `started` is the attempt's Unix time, which stays the same after a kill.

    `scratch` is a private folder on disk, deleted when the attempt ends. `doing` receives progress messages.
    """

    root: RootDir
    transfer: Transfer
    part: Part
    scratch: Path
    started: int
    doing: Callable[[str], None]


class Source(Protocol):
    """The end that has the data. It never changes or deletes the data."""

    def observe(self) -> int:
        """Check that the data can be exported, and return its approximate size in bytes."""

    def export(self, into: Path, *, final: bool) -> Path:
        """Write the data into the existing folder `into` and return it, or return the data's own folder."""


class Target(Protocol):
    """The end that receives the data. Only `promote` touches data that is in use."""

    def observe(self, size: int) -> None:
        """Check that `size` bytes can be received."""

    def inbox(self) -> Path:
        """Return the folder into which the export is delivered, creating it if necessary."""

    def stage(self, *, final: bool) -> None:
        """Build a durable replacement from the inbox. Without `final`, this is an optional rehearsal."""

    def promote(self) -> str | None:
        """Put the replacement in place, and return the name under which any previous data is kept."""

    def discard(self) -> None:
        """Delete whatever is staged and not promoted. This is called after every outcome."""
