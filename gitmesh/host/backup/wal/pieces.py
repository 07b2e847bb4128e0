"""Split a log's incomplete segment into pieces, and join them again.

restic stores a growing file's last chunk again with each snapshot, and a chunk has about 1 MiB. Of many small
files, it stores only the last again.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from gitmesh import fsops
from gitmesh.core.model.wal import PARTIAL, PIECES, LogSnapshot

_PIECE_BYTES = 64 << 10
_QUIET_BYTES = 256 << 10
"""With more new log, pieces cost more than they save: the complete segment shares no chunk with them."""
_LARGEST_SEGMENT = 16 << 20
"""In a larger one, the list of the pieces would cost more than they save."""


def is_worth_splitting(snapshot: LogSnapshot, last: LogSnapshot | None) -> bool:
    is_quiet = last is not None and snapshot.end - last.end < _QUIET_BYTES
    return is_quiet and snapshot.base.segment_size <= _LARGEST_SEGMENT


def write_pieces(folder: Path, chunks: Iterable[bytes]) -> None:
    fsops.make_directory(folder, 0o700)
    pieces = (each[at : at + _PIECE_BYTES] for each in chunks for at in range(0, len(each), _PIECE_BYTES))
    for number, piece in enumerate(pieces):
        fsops.write_stream(folder / f"{number:04}", [piece], durable=False)


def join_pieces(download: Path) -> None:
    """Write the incomplete segment beside its pieces, if a restored snapshot has any."""
    for folder in list(download.rglob(f"*{PIECES}")):
        pieces = map(Path.read_bytes, sorted(folder.iterdir()))
        fsops.write_stream(folder.with_suffix(PARTIAL), pieces, durable=False)
