"""The JSON result of an editing command: version 1 of `schemas/edited.json`.

While `v` is 1, keys may be added but never changed or removed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals.json import refused_result

ACTIONS = ("added", "changed", "removed", "unchanged")
"""The possible outcomes for a file. `unchanged` means that it already had the requested content."""


def edit_result_json(
    changes: Sequence[tuple[str, str]],
    refusals: Sequence[Refusal],
    files: Mapping[str, bytes],
    notes: Sequence[str] = (),
) -> dict[str, Json]:
    """Return the (path, action) `changes` of an edit and the result of the check that followed.

    `files` holds the edited content to which `refusals` refer, and `notes` lists remaining steps. Raises
    `ValueError` for an action that is not in `ACTIONS`.
    """
    for _, action in changes:
        if action not in ACTIONS:
            raise ValueError(f"no action is called {action!r}; there are {', '.join(ACTIONS)}")
    return {
        "v": 1,
        "changes": [{"file": path, "action": action} for path, action in changes],
        "result": "refused" if refusals else "resolved",
        "refusals": refused_result(refusals, files)["refusals"],
        "notes": list(notes),
    }
