"""Variables without a value where no answer can stand for them, as in a container's path. Pure.

Compose puts nothing there, which nobody means; the shell that ran it had a value.
"""

from __future__ import annotations

import json

from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.composefile.common.value import MARKED, ComposeValue
from gitmesh.core.model.mesh import Json

_BY_PATH = ("volumes", "devices", "tmpfs", "configs", "secrets")
"""The keys of a service whose entries are known by their path in the container."""


def without_invalid_paths(part: str, service: ComposeValue, ledger: Ledger) -> ComposeValue:
    """Drop the mounts whose path has an unset variable or is not valid in a module, so that nothing is
    required for them."""
    kept = dict(service.map)
    for key in (each for each in _BY_PATH if each in kept):
        valid = {}
        for path, entry in kept[key].map.items():
            if found := MARKED.search(path):
                ledger.leave(entry.at, f"{part}.{key}", _why(found[1], "the container path"))
            elif problem := _path_problem(key, path):
                ledger.leave(entry.at, f"{part}.{key}", problem)
            else:
                valid[path] = entry
        kept[key] = kept[key].of(valid)
    return service.of(kept)


def _path_problem(key: str, path: str) -> str:
    if key == "tmpfs":
        return ""  # the entry includes options, and is validated after those are parsed
    if key in ("configs", "secrets"):
        path = "/" + path.removeprefix("/")
    return schema_problem({"image-paths": [path]})


def drop_unset_settings(part: str, service: ComposeValue, container: dict[str, Json], ledger: Ledger) -> None:
    """Take each key out of a drafted container that such a variable has got into all the same."""
    for key, setting in list(container.items()):
        if found := MARKED.search(json.dumps(setting, ensure_ascii=False)):
            del container[key]
            ledger.leave(service.at, part, _why(found[1], f"the container's `{key}`"))


def as_written(text: str) -> str:
    """A text for people, with such variables as the compose file has them."""
    return MARKED.sub(r"${\1}", text)


def _why(variable: str, what: str) -> str:
    return f"`{variable}` has no value but is used in {what}; set it in `.env` and import again"
