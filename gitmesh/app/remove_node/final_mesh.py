"""Draft the mesh that a removal ends with, so that it can be checked before anything moves."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.app.keys.node_token import NodeFile
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.seats import GIT, VAULT, take_seat
from gitmesh.app.workspace.checkout import Checkout


def with_node_retired(removal: Removal, moved: Checkout) -> Checkout:
    """Return `moved`, whose services have left the old node, with its roles moved and the node retired."""
    after = replace(removal, checkout=moved).with_seats_moved()
    if GIT in removal.roles:
        after = take_seat(after, GIT, removal.new).after()
    after = replace(removal, checkout=after).without_unused_servers()
    file = NodeFile(removal.old, after.files[f"nodes/{removal.old}.yaml"]).put({"state": "retired"})
    after = after.with_files({file.path: file.drop("enrol").blob})
    if VAULT in removal.roles:  # as the next trust root will
        after = replace(after, mesh=replace(after.mesh, vault=removal.new))
    return after
