"""Replace, extend or shorten one of an assignment's lists (`core.model.list_keys`)."""

from __future__ import annotations

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.connection_edits import put_connections, split_entries, without_entries
from gitmesh.app.errors import UsageError
from gitmesh.core.model.list_keys import CONNECTS, OUTBOUND, ListKey
from gitmesh.core.model.mesh import Json


def put_list(draft: AssignmentDraft, id_: str, list_key: ListKey, key: str, value: Json) -> list[str]:
    """Write `KEY=VALUE` to the draft of the assignment `id_`, and return warnings. None removes the list."""
    if list_key in (CONNECTS, OUTBOUND):  # their entries are validated, and keep their order
        return put_connections(draft, id_, key, value)
    if entries := edited_entries(draft, list_key, key, value):
        draft.put([list_key.name], list(entries))
    else:
        draft.drop([list_key.name])
    return []


def edited_entries(draft: AssignmentDraft, list_key: ListKey, key: str, value: Json) -> list[str]:
    """Return the entries of `value`, added to or dropped from the list if `key` ends in `+` or `-`."""
    name, current = list_key.name, draft.entries(list_key.name) or ()
    if value is None and key != name:
        raise UsageError(
            f"--unset drops all entries\nto drop one, pass {name}-={list_key.placeholder} instead"
        )
    entries = [] if value is None else split_entries(value)
    if key.endswith("+"):
        entries += current
    elif key.endswith("-"):
        entries = without_entries(name, current, value)
    return sorted(set(filter(None, entries)))
