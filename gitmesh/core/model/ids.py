"""Split assignment IDs (`gitea@athens`) and requirement or secret IDs (`gitea@athens.database`).

Module and node names never contain `@` or `.`.
"""

from __future__ import annotations

from collections.abc import Mapping

NAME = r"[a-z](?:[a-z0-9-]{0,61}[a-z0-9])?"
"""The pattern for names of nodes, modules, requirements and operators."""


def module_of(id_: str) -> str:
    """Return the module name in an assignment or requirement ID."""
    return id_.partition("@")[0]


def node_of(id_: str) -> str:
    """Return the node name in an assignment or requirement ID, or an empty string if there is none."""
    return id_.partition("@")[2].partition(".")[0]


def assignment_of(id_: str) -> str:
    """Return the `module@node` part of an assignment or requirement ID."""
    return id_.partition(".")[0]


def assignment_path(id_: str) -> str:
    """Return the path of an assignment's own file in the mesh repository."""
    return f"assignments/{node_of(id_)}/{module_of(id_)}.yaml"


def orphan_order(id_: str) -> tuple[int, str]:
    """Return a sort key that orders orphan IDs numerically, with `o9` before `o10`."""
    return len(id_), id_


def renamed_id(id_: str, nodes: Mapping[str, str]) -> str:
    """Return the ID with its node renamed according to `nodes`, which maps old names to new names."""
    module, at, rest = id_.partition("@")
    node, dot, name = rest.partition(".")
    return f"{module}{at}{nodes.get(node, node)}{dot}{name}"
