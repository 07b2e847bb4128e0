"""Reasons why a commit that resolves cannot be approved yet.

A revoked party would receive secrets (G14), the trust root lacks the vault, or the mesh is not upgraded.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh.core.model.format_versions import format_of
from gitmesh.core.resolve.seats import awaits_root
from gitmesh.deploy.commit_refusals import hidden_revocations, unsigned_role_moves
from gitmesh.deploy.content import approved_slice
from gitmesh.deploy.irreversible import describe_readmission, readmission_hint, readmitted_nodes
from gitmesh.deploy.oversized import SHRINK_HINT, describe_oversized
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.deploy.reports import outdated_nodes
from gitmesh.deploy.revocations import is_new_vault_revoked
from gitmesh.repo.conversions.old_meshes import MeshFiles, is_maintenance, upgrade_refusal
from gitmesh.repo.conversions.releases import changes_format, is_old_format, is_old_mesh, names_old_release
from gitmesh.repo.git.transport import DamagedRepoError, RepoError
from gitmesh.trust.documents import Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.succession import PENDING_ROOT_PATH, read_pending_root

SIGN_ROOT_COMMAND = "gitmesh trust sign --key FILE"
UPGRADE_COMMAND = "gitmesh upgrade"
SET_VAULT_COMMAND = "gitmesh trust vault --node NODE --public FILE --key FILE"
MIXED_RELEASES = (
    "the deployed format is old, so only the release that signed an approval can reproduce it; "
    "every approver must use the release that the controller runs, or signing again does not help"
)


class Blocker(Struct, frozen=True):
    """The reason why main or a renewal is not published, with the command to run next.

    `refused` marks a failure: main must change, an approval cannot be published, or the current deploy is no
    longer approved.
    """

    message: str
    command: str
    refused: bool = False


ONLY_RENEWED = Blocker("the mesh needs an upgrade, so its deployment is only renewed", UPGRADE_COMMAND)
"""Main has no changes, but deploying it would change the format."""


def with_release_advice(message: str, state: RemoteState) -> str:
    """Add what may be behind an approval's mismatch. Signing again with the same release would repeat it."""
    return f"{message}; {MIXED_RELEASES}" if is_old_format(state.record.formats) else message


def find_blocker(state: RemoteState) -> Blocker | None:
    """Return the trust problem that blocks approval of a commit that resolves, or None."""
    unsigned = awaits_root(state.mesh) or _describe_early_rotation(state)
    return (
        Blocker(unsigned, SIGN_ROOT_COMMAND)
        if unsigned
        else _readmission_blocker(state)
        or _lost_vault_blocker(state)
        or _commit_blocker(state)
        or _old_mesh_blocker(state)
    )


def find_reader_blocker(origin: Origin, state: RemoteState, files: Mapping[str, bytes]) -> Blocker | None:
    """Return a blocker if `files` are too large, or would change the format before the nodes can read it.

    Raises `DamagedRepoError`.
    """
    if oversized := describe_oversized(files):
        return Blocker(oversized, SHRINK_HINT, refused=True)
    if not files or state.head is None or not changes_format(state.head.deploy.formats, state.mesh):
        return None
    # A recovery cannot wait, because nodes report anew only once they have its deployment.
    old, new = state.head.trusted.root.roles, state.trusted.root.roles
    is_recovery = not names_old_release(state.mesh) and (old.vault, old.deployer) != (new.vault, new.deployer)
    return None if is_recovery else _outdated_nodes_blocker(origin, state)


def _outdated_nodes_blocker(origin: Origin, state: RemoteState) -> Blocker | None:
    """Return a blocker if nodes cannot read this release's format, or their versions are unknown."""
    try:
        behind = outdated_nodes(origin, state)
    except DamagedRepoError:
        raise
    except RepoError as error:
        message = f"this deploy changes the format, but the nodes' versions cannot be read: {error.message}"
        return Blocker(message, error.command or "gitmesh deploy", refused=True)
    if not behind:
        return None
    clients = ", ".join(f"{node} runs {client}" for node, client in sorted(behind.items()))
    needed = format_of(state.mesh.gitmesh)
    message = f"this deploy needs gitmesh {needed}, but {clients}; upgrade or pause each listed node"
    # An old mesh's change cannot wait for the whole upgrade, which may need fixes on main.
    nodes = sorted(behind) if names_old_release(state.mesh) else []
    return Blocker(message, " ".join([UPGRADE_COMMAND, *nodes]), refused=True)


def _old_mesh_blocker(state: RemoteState) -> Blocker | None:
    """Return a blocker unless an old mesh has a change to deploy that cannot wait for its upgrade."""
    if state.head is None or not is_old_mesh(state.mesh, state.record):
        return None
    try:
        deployed = state.at_commit(state.head.approval.source.commit, state.record)
    except RepoError:  # main was rewritten
        return Blocker(upgrade_refusal(state.mesh).message, UPGRADE_COMMAND, refused=True)
    before, after = (MeshFiles(each.tree.files, each.mesh) for each in (deployed, state))
    if not is_maintenance(before, after, state.record):
        return Blocker(upgrade_refusal(state.mesh).message, UPGRADE_COMMAND, refused=True)
    if before.files == after.files and is_old_format(state.head.deploy.formats):
        return ONLY_RENEWED
    return None


def pending_root_in(state: RemoteState) -> Root | None:
    """Return the trust root that awaits signatures in this commit of main, or None."""
    if PENDING_ROOT_PATH not in state.tree.files:
        return None
    try:
        return read_pending_root(state.trusted, state.tree.files[PENDING_ROOT_PATH]).root
    except VerificationError:
        return None  # the pending root was signed or replaced after this commit


def _describe_early_rotation(state: RemoteState) -> str:
    """Return a message if new secrets would be readable by a key that the pending root removes, or ""."""
    root, following = state.trusted.root, pending_root_in(state)
    if following is None or _store_recipients(root) <= _store_recipients(following):
        return ""
    head, node = state.head, root.roles.vault.node
    vault = None if head is None else approved_slice(state.seen.files, head.approval, node)
    secrets = {} if vault is None else vault.secrets
    deployed = {id_: each.generation for id_, each in secrets.items()}
    # The vault also stores handed values, regardless of the handed file's recipients.
    handed = {each.handed: each.handed_sha256 for each in secrets.values()}
    same = all(handed.get(name, digest) == digest for name, digest in state.mesh.handed.items())
    if same and all(generation <= deployed.get(id_, 0) for id_, generation in state.mesh.rotations.items()):
        return ""
    return (
        f"it requests new secrets, which the key that trust root {following.version} removes could read "
        "until that trust root is signed"
    )


def _store_recipients(root: Root) -> set[str]:
    """Return the age recipients that can decrypt the vault's store."""
    return {root.roles.vault.age, *root.recovery.age}


def _readmission_blocker(state: RemoteState) -> Blocker | None:
    """Return a blocker if a node has revoked or replaced keys again, for example after a revert."""
    if state.seen.commit is None:
        return None
    for name, epoch in readmitted_nodes(state.mesh, state.seen.files, state.cache, state.seen.commit):
        message = f"{describe_readmission(name)}; revert that change, or, {readmission_hint(epoch)}"
        return Blocker(message, f"git log -p nodes/{name}.yaml", refused=True)
    return None


def _commit_blocker(state: RemoteState) -> Blocker | None:
    """Return a blocker if main may not follow the deployed commit, as `check` also reports."""
    if state.head is None:
        return None
    deployed, version = state.head.approval.source.commit, state.trusted.root.version
    for each in hidden_revocations(state.cache, deployed, state.mesh):
        return Blocker(each.message, each.answers[0].command or "", refused=True)
    for each in unsigned_role_moves(state.cache, deployed, state.mesh, state.record, version):
        if pending_root_in(state):
            return Blocker(each.message, SIGN_ROOT_COMMAND)
        return Blocker(f"{each.message}; revert that change", each.answers[0].command or "", refused=True)
    return None


def _lost_vault_blocker(state: RemoteState) -> Blocker | None:
    """Return a blocker if an unpublished trust root puts the vault on a revoked or replaced machine."""
    if not is_new_vault_revoked(state):
        return None
    return Blocker(describe_lost_vault(state.trusted.root), SET_VAULT_COMMAND, refused=True)


def describe_lost_vault(root: Root) -> str:
    """Return the problem and fix for an unpublished trust root whose vault machine was revoked."""
    return (
        f"trust root {root.version} would put the vault on a machine that was revoked or replaced "
        f"({root.roles.vault.node}); name the current vault or another one in the next trust root, and move "
        "the seat there (see `gitmesh help recover-vault`)"
    )
