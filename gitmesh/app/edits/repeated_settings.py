"""Combine the values of a key that one command receives more than once."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence

from gitmesh.app.edits.connection_edits import split_entries
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import check_setting_key, parse_value
from gitmesh.core.model.list_keys import find_list_key
from gitmesh.core.model.mesh import Mesh, Module
from gitmesh.core.resolve.assignment_schema import value_schemas


def combine_settings(mesh: Mesh, module: Module, pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return one text per key, in the order in which to apply them. A list gets the items of all its texts.

    Raises UsageError if any other key has different values.
    """
    texts: dict[str, list[str]] = {}
    # Replacing a list comes before `+=` and `-=`, whose effect it would otherwise undo.
    for key, text in sorted(dict.fromkeys(pairs), key=lambda pair: pair[0].endswith(("+", "-"))):
        texts.setdefault(key, []).append(text)
    return {key: _join_lists(mesh, module, key, each) if each[1:] else each[0] for key, each in texts.items()}


def _join_lists(mesh: Mesh, module: Module, key: str, texts: Sequence[str]) -> str:
    if find_list_key(module, key):
        return ",".join(entry for text in texts for entry in split_entries(text) if entry)
    check_setting_key(mesh, module, key)
    if value_schemas(mesh, module).get(key, {}).get("type") != "array":
        raise UsageError(f"`{key}` takes one value, but was given different ones\nremove all but one")
    items = [item for text in texts for item in parse_value(mesh, module, key, text)]
    distinct = [item for index, item in enumerate(items) if item not in items[:index]]
    return json.dumps(distinct, ensure_ascii=False)
