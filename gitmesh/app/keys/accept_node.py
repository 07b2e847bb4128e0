"""Verify a node's enrolment and write its public keys to the mesh repository."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.keys.node_token import NodeFile, check_keys_are_new, enrol_command
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import mailbox_url
from gitmesh.app.workspace.origin import operator_access, scratch_repo
from gitmesh.core.model.mesh import Keys, Node
from gitmesh.repo.git.objects import MalformedCommitError, read_file
from gitmesh.repo.git.transport import ResourceLimits, fetch
from gitmesh.trust.enrolment import FILE, LIMIT, enrolled_architecture, next_epoch, open_enrolment
from gitmesh.trust.errors import VerificationError, VerificationReason


def verify_enrolment(
    checkout: Checkout, name: str, read_enrolment: Callable[[], bytes]
) -> tuple[Keys, str | None]:
    """Return an enrolment's public keys and any architecture. Raise RefusedError if it fails verification."""
    node = require_node(checkout.mesh, name)
    signer = _expected_signer(node)
    blob = read_enrolment()
    try:
        keys = open_enrolment(blob, checkout.mesh.id, name, signer, next_epoch(node.keys))
    except VerificationError as error:
        message = f"the enrolment of {name} failed verification: {error.message}"
        if error.why is not VerificationReason.EPOCH:
            raise RefusedError(message) from None
        again = enrol_command(checkout, name, first_root_digest(checkout.folder))
        raise RefusedError(
            f"{message}\n  enrol again on the node with the same token", f"sudo {again}"
        ) from None
    check_keys_are_new(node, keys)
    return keys, enrolled_architecture(blob)


def accept_keys(checkout: Checkout, name: str, keys: Keys, arch: str | None) -> NodeFile:
    """Write verified keys to the node's file. The caller must compare their fingerprint first."""
    file = NodeFile(name, checkout.files[f"nodes/{name}.yaml"]).with_keys(keys, checkout.mesh.nodes[name])
    file = file.with_architecture(arch)
    file.check(checkout)
    write_changes(checkout, {file.path: file.blob})
    return file


def _expected_signer(node: Node) -> str:
    """Return the public key that must sign the enrolment: the token's, or else the node's current key."""
    name = node.name
    if node.enrol is not None:
        return node.enrol
    if node.keys is None:
        raise CommandError(f"no enrolment token was issued for `{name}`", f"gitmesh node add {name}")
    if node.state == "revoked":
        # Anyone who has the revoked machine has its key, and must not be able to enrol with it.
        raise CommandError(
            f"`{name}` is revoked, so its signatures are no longer trusted", f"gitmesh node replace {name}"
        )
    return node.keys.sign


def fetch_enrolment(checkout: Checkout, name: str, credentials: Path | None) -> bytes:
    """Fetch a node's unverified enrolment from the mailbox. Raise CommandError if there is none."""
    ref = f"refs/gitmesh/enrol/{name}"
    with scratch_repo() as cache:
        limits = ResourceLimits(seconds=60, file=16 << 20)
        url, access = (
            mailbox_url(checkout.folder, checkout.mesh.origin, checkout.mesh.mailbox or checkout.mesh.origin),
            operator_access(checkout.folder, credentials),
        )
        commit = fetch(cache, url, [ref], limits, access).get(ref)
        try:
            blob = None if commit is None else read_file(cache, commit, FILE, LIMIT)
        except MalformedCommitError as error:
            raise RefusedError(f"the enrolment of {name} failed verification: {error.message}") from None
    if blob is None:
        raise CommandError(
            f"the mailbox has no enrolment for `{name}`", f"gitmesh node accept {name} --document -"
        )
    return blob
