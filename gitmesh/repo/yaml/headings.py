"""Find headings: comments such as `# data (directory)` that reserve a position for one entry.

git merges two changes only if an unchanged line separates them. A heading provides that line, even between
two new entries.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct

from gitmesh.repo.yaml.parse import YamlNode

_HEADING = re.compile(r"( *)# (\S+) \([^()]*\)\s*")
_LINE = re.compile(r"[^\r\n]+")


class Heading(Struct, frozen=True):
    """The heading of the entry `name`, whose line ends at `end`."""

    name: str
    indent: int
    end: int


def column(text: str, index: int) -> int:
    """Return the zero-based column of `index`."""
    return index - text.rfind("\n", 0, index) - 1


def indent_of(text: str, node: YamlNode) -> int:
    """Return the column of a block's keys or dashes."""
    first = next(node.children()).start
    return column(text, text.rindex("-", 0, first) if node.kind == "list" else first)


def headings(text: str, key: YamlNode | None, node: YamlNode) -> list[Heading]:
    """Return the `# name (description)` comments in the block `node`, the value of `key` (None: root)."""
    if node.flow or (node.kind == "scalar" and not node.empty):
        return []
    above = -1 if key is None else column(text, key.start)
    found = [
        Heading(heading[2], len(heading[1]), line.end())
        for line in _lines_through_node(text, 0 if key is None else key.end, node)
        if (heading := _HEADING.fullmatch(line[0]))
    ]
    if node.empty:
        indent = min((each.indent for each in found if each.indent > above), default=None)
    else:
        indent = indent_of(text, node)
    return [each for each in found if each.indent == indent]


def end_of(text: str, node: YamlNode, indent: int) -> int:
    """Return the end offset of the node's last line, including trailing headings at `indent` or deeper."""
    start = text.rfind("\n", 0, node.end) + 1
    own, *after = _lines_through_node(text, start, node)
    found = ((_HEADING.fullmatch(each[0]), each.end()) for each in after)
    return max((end for each, end in found if each and len(each[1]) >= indent), default=own.end())


def _lines_through_node(text: str, start: int, node: YamlNode) -> Iterator[re.Match[str]]:
    """Yield the lines from `start` through `node` and its trailing comments."""
    for line in _LINE.finditer(text, start):
        if line.start() > node.end and line[0].strip()[:1] not in ("", "#"):
            return
        yield line
