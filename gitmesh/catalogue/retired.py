"""Find retired syntax in definitions (A16) by scanning their text, since such files do not load.

Covers the references in `core.definition.retired_forms`, `settings:`, literal host paths in mounts and
literal secrets in the environment. The search is syntactic and misses other spellings.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.catalogue.lint import DEFINITIONS, Exemption
from gitmesh.core.definition.retired_forms import HOST_PATH_FIX, RETIRED_PREFIXES
from gitmesh.core.model.refusal import At
from gitmesh.repo.yaml.parse import YamlNode, parse, span
from gitmesh.text.decoding import decode_utf8

_REFERENCE = re.compile(rf"(?<!\$)\$\{{({'|'.join(RETIRED_PREFIXES)})(?=[:}}])[^}}\s]*\}}?", re.ASCII)
_SECRET = re.compile(r"(?:PASSWORD|PASSWD|SECRET|TOKEN|API_?KEY|PRIVATE_?KEY)", re.ASCII)
_SECRET_LITERAL = "require a secret with `key: {module: secret}` and use `{file: '${key:value}'}`"  # noqa: S105 - a suggested fix


def retired_uses(files: Mapping[str, bytes]) -> tuple[Exemption, ...]:
    """Return retired forms in source order. Each `reason` names the replacement and quotes no value."""
    found = []
    for file in sorted(files):
        if file.startswith(DEFINITIONS) and file.endswith("/module.yaml"):
            text = decode_utf8(files[file])
            found += sorted(_retired_uses_in_file(file, text), key=_line_and_column)
    return tuple(found)


def _line_and_column(use: Exemption) -> tuple[int, int]:
    where = use.at.span
    return (where.line, where.column) if where else (0, 0)


def _retired_uses_in_file(file: str, text: str) -> Iterator[Exemption]:
    module = file.split("/")[-2]
    root = parse(text).root
    required = _requirement_names(root)
    for match in _REFERENCE.finditer(text):
        if match[1] not in required:
            at = At(file, span=span(text, *match.span()))
            yield Exemption("retired", module, f"${{{match[1]}:…}}", RETIRED_PREFIXES[match[1]], at)
    for what, better, node in _retired_entries(root) if root is not None else ():
        yield Exemption("retired", module, what, better, At(file, span=span(text, node.start, node.end)))


def _requirement_names(root: YamlNode | None) -> set[str]:
    """Return the requirement names. `${machine:name}` is valid if `machine` is a requirement."""
    requires = _map_value(root, "requires")
    return {key.value for key, _ in requires.entries} if requires is not None else set()


def _map_value(node: YamlNode | None, name: str) -> YamlNode | None:
    entries = node.entries if node is not None else []
    return next((value for key, value in entries if key.value == name), None)


def _retired_entries(root: YamlNode) -> Iterator[tuple[str, str, YamlNode]]:
    """Yield (form, replacement, YAML node) for retired syntax other than references."""
    for key, _ in root.entries:
        if key.value == "settings":
            yield "settings:", RETIRED_PREFIXES["settings"], key
    for name, value in _walk_entries(root):
        if name in ("mounts", "volumes"):
            yield from (
                ("a host path", HOST_PATH_FIX, each) for each in _mount_sources(value) if _is_path(each)
            )
        if name in ("env", "environment"):
            yield from (("a secret written out", _SECRET_LITERAL, each) for each in _literal_secrets(value))


def _walk_entries(node: YamlNode) -> Iterator[tuple[str, YamlNode]]:
    """Yield every (key, value) pair below `node`, recursively."""
    for key, value in node.entries:
        yield key.value, value
        yield from _walk_entries(value)
    for each in node.items:
        yield from _walk_entries(each)


def _mount_sources(mounts: YamlNode) -> Iterator[YamlNode]:
    """Yield the nodes with mount sources: map values, their `from`, or `source:target` list items."""
    for _, value in mounts.entries:
        source = _map_value(value, "from") if value.kind == "map" else value
        if source is not None:
            yield source
    yield from (each for each in mounts.items if each.kind == "scalar" and ":" in each.value)


def _is_path(node: YamlNode) -> bool:
    return node.value[:1] in ("/", "~", ".")


def _literal_secrets(environment: YamlNode) -> Iterator[YamlNode]:
    """Yield literal values of variables named like secrets, except `*_FILE` paths."""
    for key, value in environment.entries:
        named = _SECRET.search(key.value) and not key.value.endswith("_FILE")
        if named and value.kind == "scalar" and value.value and "${" not in value.value:
            yield value
