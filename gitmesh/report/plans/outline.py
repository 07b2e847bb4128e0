"""Nested lines of output, merged if they differ only in their node. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.text.wording import pluralize

_NODE = re.compile(r"@([a-z][a-z0-9-]*)")
_MAX_UNFOLDED = 2
"""Up to this many similar items are quicker to read than a note that merges them."""


class OutlineItem(Struct, frozen=True):
    """A line and its child items."""

    line: str
    below: tuple[OutlineItem, ...] = ()


def fold_items(branches: Iterable[OutlineItem]) -> tuple[OutlineItem, ...]:
    """Recursively merge items that differ only in their node, listing the other nodes under the first."""
    inner = [replace(each, below=fold_items(each.below)) for each in branches]
    return tuple(filter(None, _merge_duplicates(inner)))


def fold_across_nodes(nodes: Sequence[OutlineItem]) -> list[OutlineItem]:
    """Merge similar children across `nodes`, and drop the nodes that have no children left."""
    kept = iter(_merge_duplicates([each for node in nodes for each in node.below]))
    found = (replace(node, below=tuple(filter(None, (next(kept) for _ in node.below)))) for node in nodes)
    return [node for node in found if node.below]


def _merge_duplicates(branches: Sequence[OutlineItem]) -> list[OutlineItem | None]:
    """Return the items in order, with None in place of each item merged into an earlier item."""
    alike: dict[OutlineItem, list[tuple[int, str]]] = {}
    for number, each in enumerate(branches):
        if node := _NODE.search(each.line):
            alike.setdefault(_strip_node_name(each, node[1]), []).append((number, node[1]))
    found: list[OutlineItem | None] = list(branches)
    for (first, _), *others in (each for each in alike.values() if len(each) > _MAX_UNFOLDED):
        # List every node, because approvers must see all nodes that they sign for.
        more = f"the same on {pluralize(len(others), 'more node')}: {', '.join(node for _, node in others)}"
        found[first] = replace(branches[first], below=(*branches[first].below, OutlineItem(more)))
        for number, _ in others:
            found[number] = None
    return found


def _strip_node_name(branch: OutlineItem, node: str) -> OutlineItem:
    """Return the item without the node's name, including the `_` spelling in identities."""
    name = rf"(?<![a-z0-9]){node.replace('-', '[-_]')}(?![a-z0-9-])"
    return OutlineItem(
        re.sub(name, "", branch.line), tuple(_strip_node_name(each, node) for each in branch.below)
    )
