"""Switch the node to a newly declared origin and mailbox, once it has used both successfully."""

from __future__ import annotations

import json
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.remotes import KeyRole, RemotesSpec
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.enrolment import ensure_git_key, write_ssh_config
from gitmesh.host.node.home import ETC, HOME
from gitmesh.host.node.installation import CONTROLLER_KEY, NODE_FILE, SSH_FILES, TRIAL_SUFFIX
from gitmesh.host.node.outbox import Outbox, load_outbox, mailbox_ref, save_outbox, send
from gitmesh.host.pull.fetch_documents import fetch_documents
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.verify import VerifyResult, open_fetched
from gitmesh.host.pull.trust_state import follow_roots
from gitmesh.repo.git.transport import RemoteError, RepoError, remote_refs, without_credentials
from gitmesh.trust.documents import FRESH_REF, ReportedRemotes
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import InvalidKeyError

FOLLOWED = f"{HOME}/trust/remotes.json"
"""The declared remotes that the node last followed."""
_KNOWN_HOSTS = f"{ETC}/known_hosts"


def follow_remotes(node: LocalNode, verified: VerifyResult) -> tuple[LocalNode, ReportedRemotes | None]:
    """Return the node with the remotes to report to, and the state of its switch and deploy keys, if any.

    Only changes are followed, because a node may have been enrolled with another URL of the same repository.
    The last accepted declaration is enough, so the old origin does not have to be reachable.
    """
    bundle = verified.newest or verified.current
    if bundle is None or (wanted := bundle.declaration.remotes) is None:
        return node, None
    followed, origin, keys = _last_followed(node), without_credentials(wanted.origin), dict[str, str]()
    try:
        keys = {role.value: ensure_git_key(node.installed.root, role) for role in wanted.keys}
        if wanted != followed and (followed or keys):
            _try_remotes(node, wanted, bundle)
            node = _switch(node, wanted)
            verified.notes.new.append(f"now uses {origin}")
    except (RepoError, VerificationError, InvalidKeyError) as error:
        # Setup must first register the keys in this report, and then copy the deployment.
        is_missing = isinstance(error, VerificationError) and error.why is VerificationReason.MISSING
        is_expected = keys and verified.newest and (is_missing or isinstance(error, RemoteError))
        reason = "waiting for setup; if this persists, run `gitmesh forge setup`" if is_expected else error
        verified.notes.remarks.append(f"has not switched to {origin}: {reason}")
        return node, ReportedRemotes(origin, keys, str(error))
    node.root.update(FOLLOWED, json.dumps(codec.encode(wanted), sort_keys=True).encode(), 0o600)
    return node, ReportedRemotes(origin, keys) if keys else None


def _last_followed(node: LocalNode) -> RemotesSpec | None:
    with suppress(FileNotFoundError, ValueError, codec.DecodeError):
        return codec.decode(RemotesSpec, json.loads(node.root.read(FOLLOWED)))
    return None


def _try_remotes(node: LocalNode, wanted: RemotesSpec, bundle: OpenedBundle) -> None:
    """Raise an error unless the new origin has a current deployment and the new mailbox accepts a push."""
    trial = replace(node.installed, origin=wanted.origin, mailbox=wanted.mailbox, on_trial=True)
    _trust_host_keys(node, wanted.host_keys)
    write_ssh_config(trial.root, wanted.keys, TRIAL_SUFFIX)
    try:
        files = fetch_documents(node.cache, trial, bundle.files).files
        if KeyRole.CONTROLLER in wanted.keys or (not wanted.keys and node.root.exists(CONTROLLER_KEY)):
            for url in (trial.origin, trial.mailbox):
                remote_refs(url, [FRESH_REF], access=trial.controller_access())
        # Of the refs that a node may write, only this one is not read by other nodes or by status.
        test = {mailbox_ref("enrol", node.name): {"reached": b""}}
        send(node.cache, trial.mailbox, test, node=node.name, now=node.now, access=trial.access())
        # Verify last: `gitmesh forge setup` copies the deployment only after that push has proved access.
        trusted = follow_roots(node.root, files, trial.root_sha256, Notes())
        open_fetched(node, files, trusted, bundle.files)
    finally:
        for path in SSH_FILES.values():
            node.root.remove(path + TRIAL_SUFFIX)


def _trust_host_keys(node: LocalNode, lines: tuple[str, ...]) -> None:
    """Replace the known keys of the hosts in `lines`."""
    if lines:
        known = node.root.read(_KNOWN_HOSTS).splitlines() if node.root.exists(_KNOWN_HOSTS) else []
        hosts = {line.partition(" ")[0].encode() for line in lines}
        kept = [line for line in known if line.partition(b" ")[0] not in hosts]
        node.root.update(_KNOWN_HOSTS, b"\n".join([*kept, *map(str.encode, lines), b""]), 0o644)


def _switch(node: LocalNode, wanted: RemotesSpec) -> LocalNode:
    """Store the new remotes, and mark the node's documents as unsent so that the new mailbox gets them."""
    from gitmesh.repo.yaml.edit import put  # lazy: it loads the slow YAML parser

    unsent = {ref: replace(each, pushed=False) for ref, each in load_outbox(node.root).refs.items()}
    save_outbox(node.root, Outbox(unsent))
    write_ssh_config(node.installed.root, wanted.keys)
    settings = put(put(node.root.read(NODE_FILE), ["origin"], wanted.origin), ["mailbox"], wanted.mailbox)
    node.root.write(NODE_FILE, settings, 0o600)
    return replace(node, installed=replace(node.installed, origin=wanted.origin, mailbox=wanted.mailbox))
