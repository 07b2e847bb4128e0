"""Apply `modules/<name>/module.override.yaml` to a vendored module as a merge patch."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from msgspec.structs import replace

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.yaml.document import locate
from gitmesh.text.decoding import decode_utf8

OVERRIDE = "module.override.yaml"
_MISNAMED_OVERRIDE = re.compile(r"(?i)(module[._-])?overr?ides?\.ya?ml|module\.ya?ml\.override")


def merge_patch(value: Json, patch: Json) -> Json:
    """Apply an RFC 7396 patch: maps merge, null removes a key, and other values replace."""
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
    """Yield the key paths whose merged value comes entirely from `patch`."""
    if isinstance(value, dict) and isinstance(patch, dict):
        for key, each in patch.items():
            yield from replaced_keys(value.get(key), each, (*keys, key))
    else:
        yield keys


def ineffective_removals(value: Json, patch: Json, keys: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """Yield the key paths that `patch` removes but `value` lacks, perhaps after a rename."""
    entries = value if isinstance(value, dict) else {}
    for key, each in patch.items() if isinstance(patch, dict) else ():
        if each is None and key not in entries:
            yield (*keys, key)
        yield from ineffective_removals(entries.get(key), each, (*keys, key))


def empty_keys(at: At, blob: bytes, patch: Json) -> Iterator[Refusal]:
    """Yield refusals for implicit nulls: commenting out a key's last entry would remove the key."""
    for key, each in patch.items() if isinstance(patch, dict) else ():
        here = at.child(key)
        if each is None and not _is_explicit_null(blob, here):
            message = f"`{key}` is empty, which would remove it from the module"
            answers = Fix("remove this line"), Fix(f"to remove the key from the module, write `{key}: null`")
            yield Refusal(Code.SCHEMA, at.file, message, here, answers=answers)
        yield from empty_keys(here, blob, each)


def _is_explicit_null(blob: bytes, at: At) -> bool:
    span = locate(blob, replace(at, value=True))
    line = decode_utf8(blob).split("\n")[span.line - 1]
    return line[span.column - 1 : span.end_column - 1].lower() in ("null", "~")


def misnamed_overrides(folder: str, names: Collection[str]) -> Iterator[Refusal]:
    """Yield refusals for files that look like an override but would be ignored."""
    for name in () if OVERRIDE in names else filter(_MISNAMED_OVERRIDE.fullmatch, names):
        path = f"{folder}/{name}"
        answer = Fix("rename it", f"mv {path} {folder}/{OVERRIDE}")
        message = f"an override file must be named {OVERRIDE}"
        yield Refusal(Code.FILE_NAME, path, message, At(path), answers=(answer,))
