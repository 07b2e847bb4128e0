"""Find the snapshot that a short ID names. restic refuses a short ID that two snapshots share.

Releases before 0.7.0 stored only short IDs, and manifests, reports and commands still use them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.snapshot_tags import short_id


class SnapshotIndex:
    """The output of `restic snapshots`, by ID."""

    def __init__(self, snapshots: Iterable[Json]) -> None:
        self._by_short_id: dict[str, list[Json]] = {}
        for each in snapshots:
            self._by_short_id.setdefault(short_id(each["id"]), []).append(each)

    def matching(self, id_: str) -> list[Json]:
        """Return the snapshots that a short or full ID may name."""
        return [each for each in self._by_short_id.get(short_id(id_), ()) if each["id"].startswith(id_)]

    def expand(self, id_: str, fits: Callable[[Json], bool]) -> str:
        """Return the full ID of the only match, or else of the newest match that `fits`, or else `id_`."""
        matches = self.matching(id_)
        if len(matches) > 1:
            matches = sorted(filter(fits, matches), key=start_time)
        return str(matches[-1]["id"]) if matches else id_

    def expand_earlier(self, id_: str, tag: str, before: float) -> str:
        """Expand the ID of a snapshot that has only `tag`, and was started shortly `before` a Unix time."""
        return self.expand(id_, lambda each: each.get("tags") == [tag] and start_time(each) <= before)


def start_time(snapshot: Json) -> float:
    return datetime.fromisoformat(snapshot["time"]).timestamp()
