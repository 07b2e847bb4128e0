"""Find today's nodes and providers for those that a removed application's last settings name."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.identity import make_identity
from gitmesh.core.model.ids import assignment_path, module_of, node_of
from gitmesh.core.model.isolation import Destination, format_target, parse_target
from gitmesh.core.model.mesh import Json
from gitmesh.core.resolve.data_copies import assignments_by_identity
from gitmesh.repo.git.log import content_before_deletion
from gitmesh.repo.yaml.document import read


def _last_settings(checkout: Checkout, path: str) -> dict[str, Json]:
    """Return the content of a file that may have been deleted; empty if it never existed."""
    blob = checkout.files.get(path) or content_before_deletion(checkout.folder, path)
    document, _ = read(path, blob)
    return document if isinstance(document, dict) else {}


def current_node(checkout: Checkout, name: str) -> str | None:
    """Return the active node `name`, or the one that has replaced it, or else the only active node."""
    nodes, seen = checkout.mesh.nodes, set()
    active = [each.name for each in nodes.values() if each.state != "revoked"]
    renamed = {each.was: each.name for each in nodes.values()}
    while name and name not in seen:
        seen.add(name)
        if name in active and not nodes[name].successor:
            return name
        name = renamed.get(name) or str(_last_settings(checkout, f"nodes/{name}.yaml").get("successor", ""))
    return active[0] if len(active) == 1 else None


def current_service(checkout: Checkout, id_: str) -> str | None:
    """Return the assignment `id_` after any moves, or the same module on the node that replaced its own."""
    assignments = checkout.mesh.assignments
    if id_ in assignments:
        return id_
    identity = _last_settings(checkout, assignment_path(id_)).get("as")
    moved = assignments_by_identity(checkout.mesh).get(
        identity or make_identity(module_of(id_), node_of(id_))
    )
    if moved:
        return moved.id
    merged = f"{module_of(id_)}@{current_node(checkout, node_of(id_))}"
    return merged if merged in assignments else None


def current_target(checkout: Checkout, text: str) -> str:
    """Return an entry of `connects` with the current node or service, or unchanged if there is none."""
    target = parse_target(text)
    if isinstance(target, Destination):
        node = current_node(checkout, target.node)
        return format_target(replace(target, node=node)) if node and node != target.node else text
    service, colon, port = text.partition(":")
    return (current_service(checkout, service) or service) + colon + port if "@" in service else text
