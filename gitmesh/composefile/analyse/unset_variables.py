"""Drop settings with an unset variable where no reference is allowed, such as container paths. Pure.

Compose would substitute an empty string, but the user's shell presumably had a value.
"""

from __future__ import annotations

import json

from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.composefile.common.value import UNSET_PATTERN, ComposeValue
from gitmesh.core.model.mesh import Json

_BY_PATH = ("volumes", "devices", "tmpfs", "configs", "secrets")
"""The service keys whose entries are keyed by container path."""


def without_invalid_paths(service_name: str, service: ComposeValue, ledger: Ledger) -> ComposeValue:
    """Drop and report mounts with an unset or invalid container path, so that they require nothing."""
    kept = dict(service.map)
    for key in (each for each in _BY_PATH if each in kept):
        valid = {}
        for path, entry in kept[key].map.items():
            if found := UNSET_PATTERN.search(path):
                ledger.left_out(
                    entry.at, f"{service_name}.{key}", _unset_message(found[1], "the container path")
                )
            elif problem := _path_problem(key, path):
                ledger.left_out(entry.at, f"{service_name}.{key}", problem)
            else:
                valid[path] = entry
        kept[key] = kept[key].with_content(valid)
    return service.with_content(kept)


def _path_problem(key: str, path: str) -> str:
    if key == "tmpfs":
        return ""  # the entry includes options, and is validated after those are parsed
    if key in ("configs", "secrets"):
        path = "/" + path.removeprefix("/")
    return schema_problem({"image-paths": [path]})


def drop_unset_settings(
    service_name: str, service: ComposeValue, container: dict[str, Json], ledger: Ledger
) -> None:
    """Remove and report each key of `container` that still contains an unset variable."""
    for key, setting in list(container.items()):
        if found := UNSET_PATTERN.search(json.dumps(setting, ensure_ascii=False)):
            del container[key]
            ledger.left_out(service.at, service_name, _unset_message(found[1], f"the container's `{key}`"))


def display_unset(text: str) -> str:
    """Replace the unset-variable markers in `text` with `${NAME}`."""
    return UNSET_PATTERN.sub(r"${\1}", text)


def _unset_message(variable: str, what: str) -> str:
    return f"`{variable}` has no value but is used in {what}; set it in `.env` and import again"
