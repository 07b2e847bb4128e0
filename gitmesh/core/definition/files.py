"""A container's files: where they lie, and whether their format can say what stands in them (S21)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.definition.checker import ModuleChecker, suggest
from gitmesh.core.definition.variables import EnvironmentPart, parts
from gitmesh.core.model.file_formats import UnwritableError, render
from gitmesh.core.model.mesh import Container, Content, Json, ProviderKind, Tree
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.reference import Ref, Text, with_placeholders
from gitmesh.core.model.refusal import At, Code, RelatedPlace, drop_fix

_STRUCTURED = ("ini", "env", "properties", "yaml", "json", "toml")
_STANDS_IN: Mapping[str, Json] = {"integer": 1, "boolean": True, "array": ["x"], "object": {}}
"""What stands for an answer of that type, which is not known yet."""


def check_files(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse a file inside a mount, one whose format can't say its content, and a bad `each`."""
    _check_once(checker, container, name)
    mounts = [path for part in parts(container) for path in part.of.mounts]
    for part in parts(container):
        for path, content in part.of.files.items():
            _check_place(checker, name, path, content, mounts)
            _check_format(checker, name, content)
            _check_each(checker, name, path, content)


def _check_once(checker: ModuleChecker, container: Container, name: str) -> None:
    """Two `when` that may hold together don't say one path; one may say anew what the container says."""
    first: dict[tuple[str, str], tuple[EnvironmentPart, At]] = {}
    for part in parts(container):
        for key, path, at in _paths_of(part):
            other, there = first.setdefault((key, path), (part, at))
            if other is not part and other.used is not None:
                checker.refuse(
                    Code.SCHEMA,
                    name,
                    f"`{path}` is defined under two `when` conditions that can both be true",
                    at,
                    drop_fix("remove one definition, or change its path"),
                    related=(RelatedPlace(there, "the other definition"),),
                )


def _paths_of(part: EnvironmentPart) -> Iterator[tuple[str, str, At]]:
    """What a part mounts and writes: the key, the path, and where it is said."""
    for path in part.of.mounts:
        yield "mounts", path, part.place("mounts", path)
    for text, content in part.of.files.items():
        yield "files", with_placeholders(text), content.at


def fixed(path: Text) -> str:
    """A file's path; of one with `each`, its folder."""
    if all(isinstance(each, str) for each in path):
        return with_placeholders(path)
    return str(path[0]).rpartition("/")[0] if path and isinstance(path[0], str) else "/"


def mount_targets(part: EnvironmentPart) -> Iterator[str]:
    """Where a part of a container has something of its own: its mounts and its files."""
    yield from part.of.mounts
    yield from map(fixed, part.of.files)


def _check_place(checker: ModuleChecker, name: str, path: Text, content: Content, mounts: list[str]) -> None:
    inside = next((each for each in mounts if is_at_or_below(fixed(path), each)), None)
    if inside is not None:
        checker.refuse(
            Code.SCHEMA,
            name,
            "a file cannot be placed inside a mount, whose content belongs to the host",
            content.at,
            f"use a path outside `{inside}`",
        )


# --- its format ----------------------------------------------------------------------------------------


def _check_format(checker: ModuleChecker, name: str, content: Content) -> None:
    """What is known of the content can be written in its format; what is answered is checked when filled."""
    if content.format not in _STRUCTURED:
        return
    tree = _filled(checker, content.tree)
    fault = _unwritable(content.format, tree)
    if fault is not None:
        keys = _place_of_fault(content.format, tree)
        checker.refuse(
            Code.SCHEMA,
            name,
            fault,
            content.at.child(content.format, *keys),
            "change the value, or use another file format, such as `text`",
        )


def _unwritable(format_: str, tree: Json) -> str | None:
    try:
        render(format_, tree)
    except UnwritableError as fault:
        return str(fault)
    return None


def _place_of_fault(format_: str, tree: Json) -> tuple[str, ...]:
    """The keys down to what can't be written even alone."""
    keys: tuple[str, ...] = ()
    while isinstance(tree, Mapping) and (not keys or _unwritable(format_, _nested(keys, {})) is None):
        for key, each in tree.items():
            if _unwritable(format_, _nested((*keys, key), each)) is not None:
                keys, tree = (*keys, key), each
                break
        else:
            break
    return keys


def _nested(keys: tuple[str, ...], value: Json) -> Json:
    for key in reversed(keys):
        value = {key: value}
    return value


def _filled(checker: ModuleChecker, tree: Tree) -> Json:
    """The tree with something of its type in the place of each answer."""
    if isinstance(tree, tuple):
        lone = tree[0] if len(tree) == 1 else None
        return _stands_in(checker, lone) if isinstance(lone, Ref) else with_placeholders(tree)
    if isinstance(tree, Mapping):
        return {key: _filled(checker, each) for key, each in tree.items()}
    if isinstance(tree, list):
        return [_filled(checker, each) for each in tree]
    return tree


def _stands_in(checker: ModuleChecker, ref: Ref) -> Json:
    requirement = checker.module.requires.get(ref.requirement)
    contract = None if requirement is None else checker.contract(requirement)
    if requirement is None or contract is None:
        return "x"
    if ref.field in contract.fields:
        schema = contract.fields[ref.field].schema
    elif ref.field in contract.asks and requirement.kind is ProviderKind.MODULE:
        schema = contract.asks[ref.field].schema
    else:
        return "x"
    type_ = schema.get("type")
    return _STANDS_IN.get(type_, "x") if isinstance(type_, str) else "x"


# --- one for each consumer -----------------------------------------------------------------------------


def _check_each(checker: ModuleChecker, name: str, path: Text, content: Content) -> None:
    """A file with `each` is one for each consumer of a provision, told apart by its name in one folder."""
    if content.each is None:
        return
    if content.each not in checker.module.provides:
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            name,
            f"`each` names `{content.each}`, which the module does not provide",
            content.at.child("each").of_value(),
            suggest(content.each, checker.module.provides, "provision"),
        )
    elif not any(isinstance(each, Ref) and each.requirement == "consumer" for each in path):
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            name,
            "`each` creates one file per consumer, but all of them would have the same path",
            content.at,
            "include `${consumer:as}` or `${consumer:as:dns}` in the path",
        )
    elif "/" in with_placeholders(path).removeprefix(fixed(path)).removeprefix("/"):
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            name,
            "the files of all consumers must be in one directory, because it is mounted as a whole",
            content.at,
            "use `${consumer:as}` only in the last component of the path",
        )
