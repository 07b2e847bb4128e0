"""Give the new machine the roles of another: git, the controller and the vault."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.edits.assignment_draft import AssignmentDraft, open_assignment
from gitmesh.app.edits.move import move_assignment
from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.keys.next_root import with_roles
from gitmesh.app.keys.role_edits import replace_controller_key
from gitmesh.app.log import warn
from gitmesh.app.nodes.preflight import GIT_HOME, FirstMachine
from gitmesh.app.workspace.arguments import require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import shipped_files
from gitmesh.core.model.backup import CREDENTIAL
from gitmesh.core.model.mesh import Assignment
from gitmesh.deploy.remote_state import newest_root
from gitmesh.repo.yaml.edit import drop, put
from gitmesh.trust.documents import Root, VaultRole
from gitmesh.vault.handed_secrets import open_handed, seal_handed, with_predecessors
from gitmesh.vault.sops import SopsReadError

GIT, CONTROLLER, VAULT = "mesh-git", "mesh-controller", "mesh-vault"
_MODULES = {GIT: "gitmesh-git", CONTROLLER: "gitmesh-controller"}


def find_holder(checkout: Checkout, seat: str) -> Assignment | None:
    return next((each for each in checkout.mesh.assignments.values() if seat in each.holds), None)


def take_seat(checkout: Checkout, seat: str, node: str) -> AssignmentDraft:
    """Return the seat's assignment after moving it to `node`. A vacant seat gets the bundled module."""
    if holder := find_holder(checkout, seat):
        if holder.node != node:
            checkout = checkout.with_files(move_assignment(checkout, holder.id, node).changes)
        return open_assignment(checkout, f"{holder.module}@{node}")[0]
    if (module := _MODULES[seat]) not in checkout.mesh.modules:
        checkout = checkout.with_files(shipped_files(checkout, module))
    draft = AssignmentDraft.of(checkout, module, node)
    draft.add("holds", seat)
    draft.grant_bundled_jobs(require_module(checkout.mesh, module))
    return draft


def host_git(checkout: Checkout, first: FirstMachine) -> Checkout:
    """Return the mesh with its repository on the machine, as after `gitmesh start`."""
    draft = take_seat(checkout, GIT, first.node)
    draft.put_each("place", {"repo": first.repo, "ssh": f"{GIT_HOME}/.ssh"})
    after = draft.after()
    settings = put(put(after.files["mesh.yaml"], ["origin"], first.origin), ["mailbox"], first.origin)
    return after.with_files({"mesh.yaml": drop(settings, ["forge"])})


def with_role_keys(root: Root, vault: VaultRole | None, controller: str | None) -> Root:
    """Return the trust root with new public keys. None keeps a role's keys."""
    if vault and root.roles.vault.sign != vault.sign:
        root = with_roles(root, vault=replace(vault, epoch=root.roles.vault.epoch + 1))
    return replace_controller_key(controller).apply(root) if controller else root


def reencrypt_storage_credential(checkout: Checkout, recovery_key: Path) -> None:
    """Encrypt the credential to the new vault, which needs it for every node that joins later.

    The new file names its predecessors, so that the warnings about those who know the value continue.
    """
    path = f"handed/{CREDENTIAL}.yaml"
    if path not in checkout.files:
        return
    root = newest_root(checkout.files).root
    try:
        value = open_handed(CREDENTIAL, checkout.files[path], recovery_key)
    except SopsReadError as error:
        warn(f"warning: nodes that join later cannot use {path}: {error}")
        return
    recipients = (root.roles.vault.age, *root.recovery.age)
    sealed = with_predecessors(seal_handed(CREDENTIAL, value, recipients), checkout.files[path])
    write_changes(checkout, {path: sealed})
