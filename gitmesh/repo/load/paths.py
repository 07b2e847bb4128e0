"""Index a mesh's files by kind and name, following the same path grammar as `repo.git.tree`."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.ids import NAME
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace

_NAME = re.compile(NAME)


class Paths(Struct):
    """A commit's paths by kind and name. A contract or module may have local and vendored paths."""

    contracts: dict[str, list[str]] = field(default_factory=dict)
    modules: dict[str, list[str]] = field(default_factory=dict)
    nodes: dict[str, str] = field(default_factory=dict)
    spreads: dict[str, str] = field(default_factory=dict)
    values: dict[str, str] = field(default_factory=dict)
    handed: dict[str, str] = field(default_factory=dict)
    assignments: list[tuple[str, str, str]] = field(default_factory=list)
    """(module, node, path)"""
    beside: dict[str, dict[str, bytes]] = field(default_factory=dict)
    """Supporting files by module directory, excluding module.yaml."""


def classify_paths(files: Mapping[str, bytes]) -> tuple[Paths, list[Refusal]]:
    """Return the path index and refusals for invalid names. Unrecognised files are ignored.

    Names that differ only in case or Unicode form collide (B7), because some file systems cannot hold both.
    """
    paths = Paths()
    refusals: list[Refusal] = []
    seen: dict[str, str] = {}
    folded = {path: _casefold_path(path) for path in files}
    # In a collision, the canonical spelling wins.
    for path in sorted(files, key=lambda each: (folded[each], each != folded[each], each)):
        first = seen.setdefault(folded[path], path)
        if first != path:
            refusals.append(_name_collision_refusal(path, first))
            continue
        parts = path.split("/")
        inside = parts[2:] if parts[0] == "catalogue" and len(parts) > 3 else parts
        for name in _name_components(inside):
            if not _NAME.fullmatch(name):
                refusals.append(_invalid_name_refusal(path))
                break
        else:
            _register_path(paths, path, inside, files)
    return paths, refusals


def _casefold_path(path: str) -> str:
    if path.isascii():
        return path.lower()
    return unicodedata.normalize("NFC", unicodedata.normalize("NFC", path).casefold())


def _name_collision_refusal(path: str, first: str) -> Refusal:
    return Refusal(
        Code.ASSIGNMENT_TWICE if path.lower().startswith("assignments/") else Code.FILE_NAME,
        path,
        "this file conflicts with another whose name differs only in case or spelling",
        At(path),
        related=(RelatedPlace(At(first), "the other file"),),
        answers=(Fix("remove one of the two files"),),
    )


def _invalid_name_refusal(path: str) -> Refusal:
    return Refusal(
        Code.FILE_NAME,
        path,
        "a name must start with a letter and have at most 63 characters (a-z, 0-9 and inner hyphens)",
        At(path),
        answers=(Fix("rename it"),),
    )


def _name_components(parts: list[str]) -> list[str]:
    """Return the path components that must be valid names."""
    last = parts[-1].removesuffix(".yaml")
    match parts:
        case ["modules", module, _, *_]:
            return [module]
        case ["assignments", node, _] if last != parts[-1]:
            return [node, last]
        case ["contracts" | "nodes" | "spreads" | "values", _] if last != parts[-1]:
            return [last]
        case _:
            return []


def _register_path(paths: Paths, path: str, parts: list[str], files: Mapping[str, bytes]) -> None:
    last = parts[-1].removesuffix(".yaml")
    match parts:
        case ["modules", module, "module.yaml"]:
            paths.modules.setdefault(module, []).append(path)
        case ["modules", _, *rest] if rest:
            inside = "/".join(rest)
            paths.beside.setdefault(path.removesuffix(f"/{inside}"), {})[inside] = files[path]
        case _ if last == parts[-1]:
            pass
        case ["assignments", node, _]:
            paths.assignments.append((last, node, path))
        case ["contracts", _]:
            paths.contracts.setdefault(last, []).append(path)
        case ["nodes", _]:
            paths.nodes[last] = path
        case ["spreads", _]:
            paths.spreads[last] = path
        case ["values", _]:
            paths.values[last] = path
        case ["handed", _]:
            paths.handed[last] = path
        case _:
            pass
