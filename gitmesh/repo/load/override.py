"""What a mesh changes of a vendored module: `modules/<name>/module.override.yaml`, a merge patch."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from msgspec.structs import replace

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.yaml.document import locate

OVERRIDE = "module.override.yaml"
_MEANT = re.compile(r"(?i)(module[._-])?overr?ides?\.ya?ml|module\.ya?ml\.override")


def merge_patch(value: Json, patch: Json) -> Json:
    """`value` under `patch` (RFC 7396): maps merge, null removes a key, anything else replaces."""
    if not isinstance(patch, dict):
        return patch
    result = dict(value) if isinstance(value, dict) else {}
    for key, each in patch.items():
        if each is None:
            result.pop(key, None)
        else:
            result[key] = merge_patch(result.get(key), each)
    return result


def replaced_keys(value: Json, patch: Json, keys: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The keys that lead to each part of the result that `patch` alone says."""
    if isinstance(value, dict) and isinstance(patch, dict):
        for key, each in patch.items():
            yield from replaced_keys(value.get(key), each, (*keys, key))
    else:
        yield keys


def ineffective_removals(value: Json, patch: Json, keys: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The keys that `patch` removes and `value` lacks: what was to go may be there by another name."""
    entries = value if isinstance(value, dict) else {}
    for key, each in patch.items() if isinstance(patch, dict) else ():
        if each is None and key not in entries:
            yield (*keys, key)
        yield from ineffective_removals(entries.get(key), each, (*keys, key))


def empty_keys(at: At, blob: bytes, patch: Json) -> Iterator[Refusal]:
    """YAML reads a key whose last entry was commented out as null, which would remove all that is below."""
    for key, each in patch.items() if isinstance(patch, dict) else ():
        here = at.child(key)
        if each is None and not _says_null(blob, here):
            message = f"`{key}` is empty, which would remove it from the module"
            answers = Fix("remove this line"), Fix(f"to remove the key from the module, write `{key}: null`")
            yield Refusal(Code.SCHEMA, at.file, message, here, answers=answers)
        yield from empty_keys(here, blob, each)


def _says_null(blob: bytes, at: At) -> bool:
    span = locate(blob, replace(at, value=True))
    line = blob.decode("utf-8-sig").split("\n")[span.line - 1]
    return line[span.column - 1 : span.end_column - 1].lower() in ("null", "~")


def misnamed_overrides(folder: str, names: Collection[str]) -> Iterator[Refusal]:
    """The files among `names` that are meant as the folder's override, and would have no effect."""
    for name in () if OVERRIDE in names else filter(_MEANT.fullmatch, names):
        path = f"{folder}/{name}"
        answer = Fix("rename it", f"mv {path} {folder}/{OVERRIDE}")
        message = f"an override file must be named {OVERRIDE}"
        yield Refusal(Code.FILE_NAME, path, message, At(path), answers=(answer,))
