"""Remember the ends of transfers that verified reports have shown, but no deploy has recorded yet.

The controller applies the same receipts before it resolves the next commit. Without them, the clone would
refuse that commit until the controller's next run.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from gitmesh import fsops
from gitmesh.app.workspace.local_git import state_folder
from gitmesh.core.data.receipts import apply_receipts
from gitmesh.core.model.record import Record

_FILE = "receipts"


def save_receipts(clone: Path, record: Record, receipts: Iterable[str]) -> None:
    """Replace the remembered receipts, unless the clone is read-only."""
    text = "\n".join(sorted(f"{each} {_digest(record, each)}" for each in receipts))
    if (state := state_folder(clone)) and text != _read(state):
        with suppress(OSError):
            state.mkdir(exist_ok=True)
            fsops.write(state / _FILE, text.encode())


def with_seen_receipts(clone: Path, record: Record) -> Record:
    state = state_folder(clone) if record.transfers else None
    saved = (line.partition(" ") for line in _read(state).splitlines()) if state else ()
    return apply_receipts(record, [each for each, _, digest in saved if digest == _digest(record, each)])


def _digest(record: Record, receipt: str) -> str:
    """Identify the receipt's transfer by its content too, because a record from a backup repeats IDs."""
    transfer = record.transfers.get(receipt.partition(":")[0])
    return sha256(repr(transfer and transfer.spec.parts).encode()).hexdigest()


def _read(state: Path) -> str:
    try:
        return (state / _FILE).read_text()
    except (OSError, ValueError):
        return ""
