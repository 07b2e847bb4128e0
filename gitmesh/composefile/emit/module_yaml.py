"""Format a module as hand-written YAML: one line per requirement, and a block per container."""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from gitmesh.repo.yaml.render import render

_WIDTH = 100
BLOCKS = frozenset(("requires", "containers", "jobs", "env", "files", "mounts", "when"))
"""The mappings that always use block style, even if they would fit on one line."""


class UnwritableModuleError(ValueError):
    """A drafted module exceeds the limits of a mesh file, or would not be read back unchanged."""


def format_document(document: dict[str, Json]) -> bytes:
    """Serialise `document`. Raises UnwritableModuleError if it would not parse back unchanged."""
    blob = ("\n".join(_mapping_lines(document, 0)) + "\n").encode()
    parsed, refusals = read("module.yaml", blob)
    if refusals or parsed != document:
        raise UnwritableModuleError(
            "the module cannot be written: "
            f"{refusals[0].message if refusals else 'its YAML parses differently'}"
        )
    return blob


def put_formatted(blob: bytes, keys: tuple[str, ...], value: Json) -> bytes:
    """Set `keys` to `value` in a file, formatted as in a new module if possible. Raises UneditableError."""
    if len(keys) == 2 and not read("module.yaml", blob)[0].get(keys[0]):
        return put_formatted(blob, keys[:1], {keys[1]: value})  # an empty section has no layout
    plain = put(blob, keys, value)
    if not isinstance(value, dict) or (len(keys) == 2 and keys[0] == "requires"):
        return plain
    line = rf"(?m)^{'  ' * (len(keys) - 1)}{re.escape(render(keys[-1]))}: +{re.escape(render(value))}$"
    block = "\n".join(_mapping_lines({keys[-1]: value}, len(keys) - 1))
    laid_out = re.sub(line, lambda _: block, plain.decode()).encode()
    return laid_out if read("module.yaml", laid_out) == read("module.yaml", plain) else plain


def _mapping_lines(value: dict[str, Json], depth: int) -> Iterator[str]:
    space = "  " * depth
    width = max((len(render(key)) for key in value), default=0) if depth == 1 else 0
    for key, each in value.items():
        head = f"{space}{render(key)}:"
        flow = render(each)
        if isinstance(each, str) and (block := _block_scalar(each, depth + 1)):
            yield f"{head} {block[0]}"
            yield from block[1:]
        elif (
            isinstance(each, dict)
            and each
            and (
                key in BLOCKS or (depth == 1 and _is_container_or_job(each)) or len(head) + len(flow) > _WIDTH
            )
        ):
            yield head
            yield from _mapping_lines(each, depth + 1)
        elif isinstance(each, list) and (
            len(head) + len(flow) > _WIDTH or any("\n" in str(one) for one in each)
        ):
            yield head
            yield from _list_lines(each, depth + 1)
        else:
            yield f"{head:<{len(space) + width + 1}} {flow}"


def _is_container_or_job(value: dict[str, Json]) -> bool:
    return "image" in value or "like" in value


def _list_lines(value: list[Json], depth: int) -> Iterator[str]:
    space = "  " * depth
    for each in value:
        block = _block_scalar(each, depth + 1) if isinstance(each, str) else []
        yield f"{space}- {block[0] if block else render(each)}"
        yield from block[1:]


def _block_scalar(text: str, depth: int) -> list[str]:
    """Return multi-line `text` as the lines of a YAML block scalar, or [] if it needs quotes."""
    lines = text.split("\n")
    if len(lines) < 2 or text[:1].isspace() or not re.sub("[\n\t]", "", text).isprintable():
        return []
    keep = "-" if lines[-1] else "" if (len(lines) > 2 and lines[-2]) or len(lines) == 2 else "+"
    space = "  " * depth
    body = lines if lines[-1] else lines[:-1]
    block = [f"|{keep}", *(f"{space}{each}" if each else "" for each in body)]
    parsed, _ = read("text", ("a: " + "\n".join(block) + "\n").encode())
    return block if parsed == {"a": text} else []
