"""A node's durable record of each transfer. Once a journal exists, only its executor changes it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TypeVar

from msgspec import Struct, field

from gitmesh.core.data.handover import FINAL
from gitmesh.core.model import codec
from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.core.model.transfer import Transfer, TransferProgress
from gitmesh.fsops import RootDir
from gitmesh.host.node.disks import DISK_FULL_ERRNOS
from gitmesh.host.node.home import HOME, DamagedStateError

TRANSFERS = f"{HOME}/transfers"
RECEIPTS = f"{HOME}/receipts"
"""The journals of finished transfers, which a mesh restored from a backup may declare again."""
VOLATILE = "run/gitmesh/transfers"
"""The in-memory counterpart of `TRANSFERS`, for passwords and messages between processes."""
_RESERVE_BYTES = 1 << 15
"""Space that is set aside so that a copy which fills the disk can still be aborted."""

_State = TypeVar("_State")


class TransferJournal(Struct, frozen=True, kw_only=True):
    """A transfer's state on this node.

    - `started`: the Unix time at which the attempt began.
    - `settled`: the clean-up after the outcome has finished.
    - `writers`, `held`: local assignments that stop for the cut-over, and all that keep their version.
    - `routes`: the application's entries at local providers before the transfer, by `provider/contract`.
    - `exports`: the folder and size of each part that this node serves.
    """

    transfer: Transfer
    started: int
    progress: TransferProgress = TransferProgress()
    settled: bool = False
    writers: tuple[str, ...] = ()
    held: tuple[str, ...] = ()
    routes: Mapping[str, tuple[ConsumerSpec, ...]] = field(default_factory=dict)
    exports: Mapping[str, tuple[str, int]] = field(default_factory=dict)

    @property
    def is_finished(self) -> bool:
        return self.settled and self.progress.phase in FINAL


def load_state(root: RootDir, path: str, kind: type[_State]) -> _State | None:
    """Decode a transfer's state file, or return None if it is missing. Raises `DamagedStateError`."""
    blob = root.read_if_there(path)
    try:
        return None if blob is None else codec.decode(kind, json.loads(blob))
    except (ValueError, codec.DecodeError):
        fix = "make sure that the service runs on at most one node, then remove the file"
        raise DamagedStateError(root.shown(path), "is damaged", fix) from None


def save_state(root: RootDir, path: str, state: object) -> None:
    root.update(path, json.dumps(codec.encode(state), sort_keys=True).encode(), 0o600)


def load_journals(root: RootDir) -> dict[str, TransferJournal]:
    """Return the node's journals by transfer ID, oldest first."""
    paths = (f"{TRANSFERS}/{id_}/journal.json" for id_ in root.entries(TRANSFERS))
    found = filter(None, (load_state(root, path, TransferJournal) for path in paths))
    return {each.transfer.id: each for each in sorted(found, key=lambda j: (j.started, j.transfer.undoes))}


def load_receipts(root: RootDir) -> list[TransferJournal]:
    found = (load_state(root, f"{RECEIPTS}/{id_}", TransferJournal) for id_ in root.entries(RECEIPTS))
    return list(filter(None, found))


def begin_journal(root: RootDir, journal: TransferJournal) -> None:
    """Save the first state of an attempt."""
    root.make_directory(TRANSFERS, 0o700)
    root.write(f"{TRANSFERS}/{journal.transfer.id}/reserve", bytes(_RESERVE_BYTES))
    save_journal(root, journal)


def save_journal(root: RootDir, journal: TransferJournal) -> None:
    folder = f"{TRANSFERS}/{journal.transfer.id}"
    try:
        save_state(root, f"{folder}/journal.json", journal)
    except OSError as error:
        if error.errno not in DISK_FULL_ERRNOS or not root.remove(f"{folder}/reserve"):
            raise
        save_journal(root, journal)


def remove_journal(root: RootDir, id_: str) -> None:
    for folder in (VOLATILE, TRANSFERS):
        if root.exists(f"{folder}/{id_}"):
            root.remove(f"{folder}/{id_}/journal.json")  # first, so that no step resumes without its files
            root.remove_tree(f"{folder}/{id_}")
