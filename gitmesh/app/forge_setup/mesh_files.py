"""The changes to the mesh repository that put it on a forge."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from gitmesh.app.ci_files.generate import CiFiles
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.errors import CommandError
from gitmesh.app.forge_setup.ssh_access import find_host_keys
from gitmesh.app.publish.publish import PushFailedError, push_or_propose
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.deploy.standby import ROLE_VARIABLE
from gitmesh.forge.base import Forge
from gitmesh.fsops import RootDir
from gitmesh.repo.git.run import query_git
from gitmesh.repo.yaml.edit import put, put_in_block

COMMIT_TITLE = "Set up the forge"
_CONTROLLER = "modules/gitmesh-controller/module.yaml"


def setup_changes(
    checkout: Checkout, forge: Forge, origin: str, mailbox: str, ci: CiFiles
) -> dict[str, bytes | None]:
    """Return the files that differ from what the forge needs. None deletes a file."""
    files, folder = {**ci.files, **dict(_polling_controller(checkout))}, checkout.folder
    mesh, blob = checkout.mesh, checkout.files["mesh.yaml"]
    with edit_errors("mesh.yaml"):
        if (mesh.origin, mesh.mailbox) != (origin, mailbox):
            blob = put(put(blob, ["origin"], origin), ["mailbox"], mailbox)
        # Host keys are never refreshed silently, because a changed key may be an attack.
        if not (mesh.forge and mesh.forge.url == forge.url and mesh.forge.host_keys):
            # A dry run cannot know the SSH host of a missing repository.
            host_keys = [] if forge.awaits_creation else find_host_keys(origin)
            for key, value in {"kind": forge.kind, "url": forge.url, "host-keys": host_keys}.items():
                blob = put_in_block(blob, "forge", key, value, None)
    return changes_to_commit(
        folder, {**dict.fromkeys(ci.replaced_wheels(folder)), **files, "mesh.yaml": blob}
    )


def changes_to_commit(folder: Path, wanted: Mapping[str, bytes | None]) -> dict[str, bytes | None]:
    """Return the `wanted` files that differ from HEAD. Raise `CommandError` if the operator edited one."""
    changes = {}
    for path, content in wanted.items():
        shown = query_git(folder, "cat-file", "blob", f"HEAD:{path}")
        committed = None if shown.returncode else shown.stdout
        if committed != content:
            # An interrupted run may have written the file already.
            if (folder / path).exists() and (folder / path).read_bytes() not in (committed, content):
                raise CommandError(f"{path} has uncommitted changes\ncommit and push them, or stash them")
            changes[path] = content
    return changes


def commit_changes(
    clone: OperatorClone, changes: Mapping[str, bytes | None], title: str = COMMIT_TITLE
) -> None:
    with RootDir(clone.folder) as root:
        for path, content in changes.items():
            if content is None:
                root.remove(path)
            else:
                root.write(path, content, 0o644)
    clone.commit(title, changes)


def push_or_drop(clone: OperatorClone, title: str = COMMIT_TITLE) -> PushedBranch | None:
    """Publish a generated commit. Drop it if the push fails, so that the next run uses the latest main."""
    try:
        return push_or_propose(clone, title)
    except PushFailedError:
        clone.git("checkout", "--quiet", "-B", "main", "origin/main")
        raise


def cancel_hint(clone: OperatorClone) -> str:
    """Return how to undo the setup commit, which is enough until the old repository is frozen."""
    commit = clone.git("log", "-1", "--format=%h", "-G^origin:", "--", "mesh.yaml")
    undo = f"git revert --no-edit {commit} && git push origin main"
    return f"the old repository still deploys; to cancel the move: {undo}"


def yields_to_ci(checkout: Checkout) -> bool:
    """Return whether the controller's job is paired with a workflow that is inactive by default."""
    return ROLE_VARIABLE.encode() in checkout.files.get(_CONTROLLER, b"")


def _polling_controller(checkout: Checkout) -> Iterator[tuple[str, bytes]]:
    """Yield the controller's module with a job that polls, since a forge has no hook. Keep custom values."""
    blob = checkout.files.get(_CONTROLLER, b"")
    if b"[gitmesh, deploy]" in blob:
        blob = blob.replace(b"[gitmesh, deploy]", b"[gitmesh, deploy, --if-changed]")
        yield _CONTROLLER, blob.replace(b"at: every 5m", b"at: every 30s")
