"""The changes to the mesh repository that put it on a forge."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.app.ci_files.generate import CiFiles
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.forge_setup.ssh_access import find_host_keys
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import committed_bytes
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.heartbeat import DEFAULT_POLL_INTERVAL, shortest_interval
from gitmesh.core.model.schedule import seconds
from gitmesh.deploy.standby import ROLE_VARIABLE
from gitmesh.forge.base import Forge
from gitmesh.repo.yaml.edit import put, put_in_block

COMMIT_TITLE = "Set up the forge"
_CONTROLLER = "modules/gitmesh-controller/module.yaml"
_QUICK_TIMER, _SLOW_TIMER = b"at: every 30s", b"at: every 1m"
"""The controller's schedules. The slow one suffices if its node's polls notice a merge sooner."""


def setup_changes(
    checkout: Checkout, forge: Forge, origin: str, mailbox: str, ci: CiFiles
) -> dict[str, bytes | None]:
    """Return the files that differ from what the forge needs. None deletes a file."""
    mesh, blob = checkout.mesh, checkout.files["mesh.yaml"]
    default = "1m" if awaits_upgrade(mesh.gitmesh) else DEFAULT_POLL_INTERVAL
    interval = max(seconds(mesh.poll_interval or default), shortest_interval(len(mesh.nodes)))
    timer = _SLOW_TIMER if interval <= 30 else _QUICK_TIMER
    files, folder = {**ci.files, **dict(_polling_controller(checkout, timer))}, checkout.folder
    with edit_errors("mesh.yaml"):
        if (mesh.origin, mesh.mailbox) != (origin, mailbox):
            blob = put(put(blob, ["origin"], origin), ["mailbox"], mailbox)
        # Host keys are never refreshed silently, because a changed key may be an attack.
        if not (mesh.forge and mesh.forge.url == forge.url and mesh.forge.host_keys):
            # A dry run cannot know the SSH host of a missing repository.
            host_keys = [] if forge.awaits_creation else find_host_keys(origin)
            for key, value in {"kind": forge.kind, "url": forge.url, "host-keys": host_keys}.items():
                blob = put_in_block(blob, "forge", key, value, None)
    wanted = {**dict.fromkeys(ci.replaced_wheels(folder)), **files, "mesh.yaml": blob}
    return {
        path: content for path, content in wanted.items() if committed_bytes(folder, "HEAD", path) != content
    }


def cancel_hint(clone: OperatorClone) -> str:
    """Return how to undo the setup commit, which is enough until the old repository is frozen."""
    commit = clone.git("log", "-1", "--format=%h", "-G^origin:", "--", "mesh.yaml")
    # Reverting a shallow clone's oldest commit would delete every file. As a range, it fails instead.
    undo = f"git revert --no-edit {commit}~..{commit} && git push origin main"
    return f"the old repository still deploys; to cancel the move: {undo}"


def yields_to_ci(checkout: Checkout) -> bool:
    """Return whether the controller's job is paired with a workflow that is inactive by default."""
    return ROLE_VARIABLE.encode() in checkout.files.get(_CONTROLLER, b"")


def _polling_controller(checkout: Checkout, timer: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the controller's module with a job that polls, since a forge has no hook. Keep custom values."""
    blob = checkout.files.get(_CONTROLLER, b"")
    if b"[gitmesh, deploy]" in blob:
        blob = blob.replace(b"[gitmesh, deploy]", b"[gitmesh, deploy, --if-changed]")
        yield _CONTROLLER, blob.replace(b"at: every 5m", timer)
