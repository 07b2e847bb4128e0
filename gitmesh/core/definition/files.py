"""Check the paths of a container's files, and that their formats can hold their content (S21)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.definition.checker import ModuleChecker, suggest
from gitmesh.core.definition.variables import EnvironmentPart, container_parts
from gitmesh.core.model.file_formats import UnwritableError, render
from gitmesh.core.model.mesh import Container, FileContent, Json, ProviderKind, Tree
from gitmesh.core.model.paths import is_at_or_below, normalise_path
from gitmesh.core.model.reference import Ref, Text, references, with_placeholders
from gitmesh.core.model.refusal import At, Code, RelatedPlace, drop_fix

_STRUCTURED = ("ini", "env", "properties", "yaml", "json", "toml")
MAX_FOLDER_FILES = 1000
"""The most files in a copied directory. Every apply compares each of them."""
_RESERVED_PATHS = ("/etc/hosts", "/run/secrets", "/dev", "/proc", "/sys")
_SAMPLE_VALUES: Mapping[str, Json] = {"integer": 1, "boolean": True, "array": ["x"], "object": {}}
"""Placeholders for unresolved references, by type."""


def check_files(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse files inside mounts, content that its format cannot express, and an invalid `each`."""
    _check_duplicate_paths(checker, container, name)
    mounts = [path for part in container_parts(container) for path in part.of.mounts]
    for part in container_parts(container):
        for path, content in part.of.files.items():
            _check_outside_mounts(checker, name, path, content, mounts)
            _check_format(checker, name, content)
            _check_each(checker, name, path, content)
            if content.merge:
                _check_merge(checker, name, container, path, content)


def check_copied_folders(checker: ModuleChecker, container: Container, name: str, inside: Container) -> None:
    """Refuse invalid directories under `files`. A job shares the paths of the container it runs `inside`."""
    sharing = (container,) if inside is container else (container, inside)
    parts = [part for each in sharing for part in container_parts(each)]
    files = [(path, content) for part in parts for path, content in part.of.files.items()]
    mounted = [path for part in parts for path in part.of.mounts]
    mounted += [path for each in sharing for path in each.plain.get("tmpfs", {})]
    for path, content in files:
        if not content.members:
            continue
        folder = normalise_path(with_placeholders(path))
        others = [with_placeholders(each) for each, _ in files if each != path]
        occupied = (normalise_path(each) for each in (*others, *mounted, *_RESERVED_PATHS))
        if any(references(path)):
            message, fix = "a directory's path cannot contain references", "write a literal path"
        elif len(content.members) > MAX_FOLDER_FILES:
            message = (
                f"`{content.source}` has {len(content.members):,} files; the limit is {MAX_FOLDER_FILES:,}"
            )
            fix = "build the files into an image"
        elif below := next((each for each in occupied if is_at_or_below(each, folder)), None):
            message = f"`{below}` cannot be created inside the read-only directory `{folder}`"
            fix = "use separate paths, or list the directory's files individually"
        else:
            continue
        checker.refuse(Code.SCHEMA, name, message, content.at, fix)


def _check_merge(
    checker: ModuleChecker, name: str, container: Container, path: Text, content: FileContent
) -> None:
    """Refuse `merge` unless it extends a structured file of the container and keeps its other settings."""
    base = container.files.get(path)
    if base is None or base is content or base.format != content.format or base.format not in _STRUCTURED:
        message = "`merge` needs a structured file with the same path and format outside `when`"
        fix = "define the file under the container's `files`, and set `merge` only under `when`"
    elif not all(each.files.get(path, content).merge for each in container.when.values()):
        message = "another `when` condition replaces the file that this one merges into"
        fix = "set `merge: true` under both conditions"
    elif content.owner or content.mode or content.each != base.each:
        message = "`merge` cannot change a file's `owner`, `mode` or `each`"
        fix = "set `owner` and `mode` only outside `when`, and use the same `each` in both places"
    else:
        return
    checker.refuse(Code.SCHEMA, name, message, content.at.child("merge"), fix)


def _check_duplicate_paths(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse a path that two `when` sections define. A section may override the container's path."""
    first: dict[tuple[str, str], tuple[EnvironmentPart, At]] = {}
    for part in container_parts(container):
        for key, path, at in _paths_of(part):
            other, other_at = first.setdefault((key, path), (part, at))
            if other is not part and other.used is not None:
                checker.refuse(
                    Code.SCHEMA,
                    name,
                    f"`{path}` is defined under two `when` conditions that can both be true",
                    at,
                    drop_fix("remove one definition, or change its path"),
                    related=(RelatedPlace(other_at, "the other definition"),),
                )


def _paths_of(part: EnvironmentPart) -> Iterator[tuple[str, str, At]]:
    """Yield ("mounts" or "files", path, source location) for each mount and whole file of `part`."""
    for path in part.of.mounts:
        yield "mounts", path, part.place("mounts", path)
    for text, content in part.of.files.items():
        if not content.merge:
            yield "files", with_placeholders(text), content.at


def literal_path(path: Text) -> str:
    """Return a file's path, or only its literal directory if the path contains references."""
    if all(isinstance(each, str) for each in path):
        return with_placeholders(path)
    return str(path[0]).rpartition("/")[0] if path and isinstance(path[0], str) else "/"


def mount_targets(part: EnvironmentPart) -> Iterator[str]:
    """Yield the container paths of the part's mounts and files."""
    yield from part.of.mounts
    yield from map(literal_path, part.of.files)


def _check_outside_mounts(
    checker: ModuleChecker, name: str, path: Text, content: FileContent, mounts: list[str]
) -> None:
    inside = next((each for each in mounts if is_at_or_below(literal_path(path), each)), None)
    if inside is not None:
        checker.refuse(
            Code.SCHEMA,
            name,
            "a file cannot be placed inside a mount, whose content belongs to the host",
            content.at,
            f"use a path outside `{inside}`",
        )


# --- formats ----------------------------------------------------------------------------------------


def _check_format(checker: ModuleChecker, name: str, content: FileContent) -> None:
    """Refuse literal content that the file's format cannot express. References are checked when filled."""
    if content.format not in _STRUCTURED:
        return
    tree = _fill_with_samples(checker, content.tree)
    fault = _render_error(content.format, tree)
    if fault is not None:
        keys = _unwritable_key_path(content.format, tree)
        checker.refuse(
            Code.SCHEMA,
            name,
            fault,
            content.at.child(content.format, *keys),
            "change the value, or use another file format, such as `text`",
        )


def _render_error(format_: str, tree: Json) -> str | None:
    try:
        render(format_, tree)
    except UnwritableError as fault:
        return str(fault)
    return None


def _unwritable_key_path(format_: str, tree: Json) -> tuple[str, ...]:
    """Return the key path of the innermost value that cannot be rendered even on its own."""
    keys: tuple[str, ...] = ()
    while isinstance(tree, Mapping) and (
        not keys or _render_error(format_, _nest_under_keys(keys, {})) is None
    ):
        for key, each in tree.items():
            if _render_error(format_, _nest_under_keys((*keys, key), each)) is not None:
                keys, tree = (*keys, key), each
                break
        else:
            break
    return keys


def _nest_under_keys(keys: tuple[str, ...], value: Json) -> Json:
    for key in reversed(keys):
        value = {key: value}
    return value


def _fill_with_samples(checker: ModuleChecker, tree: Tree) -> Json:
    if isinstance(tree, tuple):
        lone = tree[0] if len(tree) == 1 else None
        return _sample_value(checker, lone) if isinstance(lone, Ref) else with_placeholders(tree)
    if isinstance(tree, Mapping):
        return {key: _fill_with_samples(checker, each) for key, each in tree.items()}
    if isinstance(tree, list):
        return [_fill_with_samples(checker, each) for each in tree]
    return tree


def _sample_value(checker: ModuleChecker, ref: Ref) -> Json:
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
    return _SAMPLE_VALUES.get(type_, "x") if isinstance(type_, str) else "x"


# --- per-consumer files -----------------------------------------------------------------------------


def _check_each(checker: ModuleChecker, name: str, path: Text, content: FileContent) -> None:
    """Refuse an `each` file unless it names a provision and yields distinct names in one directory."""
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
    elif "/" in with_placeholders(path).removeprefix(literal_path(path)).removeprefix("/"):
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            name,
            "the files of all consumers must be in one directory, because it is mounted as a whole",
            content.at,
            "use `${consumer:as}` only in the last component of the path",
        )
