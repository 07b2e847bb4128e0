"""The interface between the executor and the two ends of a transfer's part.

Data travels as a folder: a directory's content, or a folder that contains `DUMP`. A bulk round runs while the
application is up. If the source is live, a `final` round follows after the application has stopped.

A process can be killed inside any method. The method is then called again on a new object, so it must resume
from what is on disk. Methods raise `TransferError`, `ContainerError` or OSError.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Protocol, TypeVar, runtime_checkable

from msgspec import Struct

from gitmesh.core.model.transfer import Part, Transfer
from gitmesh.fsops import RootDir
from gitmesh.host.data.journal import load_state, save_state
from gitmesh.host.data.remarks import save_remarks

DUMP = "dump"
"""The name of a database's dump in an exported folder."""

_State = TypeVar("_State")


class TransferError(Exception):
    """A step of a transfer failed. `command` is an optional suggested fix."""

    def __init__(self, why: str, command: str | None = None) -> None:
        super().__init__(why)
        self.command = command


class RehearsalError(TransferError):
    """A trial load failed. The attempt aborts, because repeating it is costly and needs a new export."""


class NoSpaceError(TransferError):
    """The data does not fit. A restore aborts, because another try would fill the disk again."""


class DownloadError(TransferError):
    """The backup storage failed. Retries slow down, because downloads may cost money."""


class NotYetError(Exception):
    """A step must wait for something that is in progress. Status shows the message as progress."""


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
    replaced_bytes: int | None = None
    """How much of the live data is replaced, or None for all of it."""

    def remark(self, remarks: Iterable[str]) -> None:
        """Save warnings about what the promoted copy lacks, for status."""
        named = tuple(f"{self.transfer.assignment}.{self.part.name}: {each}" for each in remarks)
        save_remarks(self.root, self.transfer.id, self.part.name, named)

    def save(self, state: object) -> None:
        """Store the target driver's state durably, for its later steps."""
        save_state(self.root, self._state_file, state)

    def load(self, kind: type[_State]) -> _State:
        """Return the state that was last saved, or raise `TransferError`."""
        state = load_state(self.root, self._state_file, kind)
        if state is None:
            raise TransferError(f"this node has lost its record of the staged copy of {self.part.name}")
        return state

    @property
    def _state_file(self) -> str:
        return f"{self.scratch.relative_to(self.root.path)}/state.json"


class SourceDriver(Protocol):
    """The end that has the data. It never changes or deletes the data."""

    def observe(self) -> int:
        """Check that the data can be exported, and return its approximate size in bytes."""

    def export(self, into: Path, *, final: bool) -> Path:
        """Write the data into the existing folder `into` and return it, or return the data's own folder."""


@runtime_checkable
class PointTarget(Protocol):
    """A target driver that can receive a part of a restore point."""

    def space_needed(self, size: int, files: int) -> Mapping[Path, int]:
        """Estimate the bytes that an export adds to each folder. `files` is 0 if it is unknown."""


@runtime_checkable
class CompactingTarget(Protocol):
    """A target driver whose server holds on to the space of deleted data."""

    def compact(self) -> None:
        """Ask the server to free that space, and wait for it."""


class TargetDriver(Protocol):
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
