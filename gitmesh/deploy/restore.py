"""Recover the deploys that a restored origin has lost, from a local cache or from main."""

from __future__ import annotations

import re
import shlex
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model import size_limits
from gitmesh.core.model.record import EMPTY
from gitmesh.deploy.audit import base_of_premature_deploy
from gitmesh.deploy.publish import LAST_MAIN, LAST_WHOLE, branch_refs, deploy_message, publish
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.deploy.replay import (
    commits_from_first_deployed,
    drafts_advice,
    first_deployed_command,
    replay_record,
)
from gitmesh.deploy.reports import active_nodes, fetch_verified_reports
from gitmesh.repo.git.history import versions
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.objects import read_files, read_ref
from gitmesh.repo.git.transport import DamagedRepoError, PushRaceError, RepoError, without_credentials
from gitmesh.trust import canonical
from gitmesh.trust.applied import is_applied
from gitmesh.trust.counters import IMPLAUSIBLE_SEQ
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Approval
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationError


def restore_deploy(origin: Origin, remote_state: RemoteState) -> tuple[str, ...]:
    """Republish the newest cached deploy byte for byte. Return the pushed refs, if origin was behind.

    This needs no signature and allocates no identity or port twice (G1). Raises `RepoError` if main lacks the
    deploy's source commit, because the next deploy would undo merged changes.
    """
    whole = read_ref(origin.cache, LAST_WHOLE)
    if whole is None or (
        remote_state.head is not None and remote_state.head.deploy.seq >= remote_state.counters.deploy.seq
    ):
        return ()
    files = read_files(origin.cache, whole, size_limits.RECORD)
    if (
        read_unverified(files["deploy.json"], DocumentKind.DEPLOY).digest
        != remote_state.counters.deploy.digest
    ):
        return ()
    approval = unverified_document(Approval, files["approval.json"])
    seq, commit = remote_state.counters.deploy.seq, approval.source.commit
    if not is_ancestor(origin.cache, commit, remote_state.commit):
        cache, url = shlex.quote(str(origin.cache)), shlex.quote(without_credentials(origin.url))
        raise RepoError(
            f"main is missing commit {commit[:12]}, the source of deploy {seq}\n"
            "Unless main was rewritten on purpose, push it from a clone that has the commit, or push this "
            "machine's cached copy of main",
            f"git --git-dir={cache} push {url} {LAST_MAIN}:refs/heads/main",
        )
    # Build on the cached commit, so that every deploy since the backup remains auditable.
    refs = replace(remote_state.seen, commit=whole, files=files)
    branch = branch_refs(remote_state.mesh)
    return publish(
        origin.cache,
        origin.url,
        branch,
        refs=refs,
        files=files,
        message=deploy_message(seq, files),
        now=origin.now,
        access=origin.access,
    )


def check_not_behind(origin: Origin, remote_state: RemoteState) -> None:
    """Raise `RepoError` if a node accepted a later or different deploy than origin has.

    Otherwise, rising numbers would eventually make the node accept the backup's state. Raises `PushRaceError`
    if that deploy was published concurrently. To avoid blocking deploys permanently, this ignores an
    unreadable mailbox, machines that main revokes or replaces, and numbers inflated with a stolen key.
    """
    head = remote_state.head
    epochs = {
        name: node.keys.epoch
        for name, node in remote_state.mesh.nodes.items()
        if node.keys and node.state != "revoked"
    }
    if head is None:
        _check_never_deployed(origin, remote_state)
    if head is None or not epochs:
        return
    try:
        node_reports = fetch_verified_reports(
            origin,
            remote_state,
            head,
            epochs,
            only=lambda each: each.deploy_seq >= head.deploy.seq and each.deploy_sha256 != head.deploy_sha256,
        )
    except DamagedRepoError:
        raise
    except RepoError:
        return
    for each in node_reports:
        seq = each.deploy_seq
        if each.epoch == epochs[each.node] and seq < IMPLAUSIBLE_SEQ:
            if origin.fetch_state(readers=False).seen.commit != remote_state.seen.commit:
                raise PushRaceError({"deploy": "another deploy was published first"})
            has = (
                "a different deploy with that number"
                if seq == head.deploy.seq
                else f"only deploy {head.deploy.seq}"
            )
            raise RepoError(
                f"{each.node} accepted deploy {seq}, but origin has {has}, so publishing is blocked\n"
                f"If origin was restored from a backup, see {RESTORE_GUIDE}. Otherwise the node's report is "
                f"false, so run this and commit the result: gitmesh node revoke {each.node}",
                "gitmesh deploy --restored",
            )


def _check_never_deployed(origin: Origin, remote_state: RemoteState) -> None:
    """Raise `RepoError` before a first deploy if main's history has a rename or move, implying existing data.

    Reports cannot show this, because a hook on a new git host deploys before any node has reported there.
    """
    # A replay resolves every commit, and finds nothing unless some version of a file has one of these keys.
    history = versions(origin.cache, remote_state.commit, "*.yaml")
    if not any(re.search(rb"\b(was|moved)\W*:", each) for each in history):
        return
    replayed = replay_record(origin.cache, EMPTY, "", remote_state.commit)
    without_history = remote_state.resolve()[0].record
    with_history = replace(remote_state, upon=replayed).resolve()[0].record
    for id_, each in {**with_history.assignments, **with_history.unassigned}.items():
        if each.came or not each.was.items() <= without_history.of(id_).was.items():
            raise RepoError(
                f"origin has no deploy, but the history of main shows that {id_} ran before and could lose "
                "its keys or data without the record\n"
                f"Nothing was published; see {RESTORE_GUIDE}. The same command applies if the mesh was never "
                "deployed",
                "gitmesh deploy --restored",
            )


def advice_on_refusal(remote_state: RemoteState) -> tuple[str, str] | None:
    """Return (advice, command) if early drafts on main block a restore, or None. Raises `RepoError`."""
    head, cache, commit = remote_state.head, remote_state.cache, remote_state.commit
    from_start = (
        head is None
        or not head.approval.prev
        or commits_from_first_deployed(cache, head.approval.source.commit, commit)
    )
    return drafts_advice(cache, commit) if remote_state.restored and from_start else None


def with_replayed_record(origin: Origin, remote_state: RemoteState) -> RemoteState:
    """Return `remote_state`, with the record rebuilt by `deploy.replay` if origin was restored.

    Raises `RepoError` if main also comes from the backup and nodes report a newer deploy.
    """
    head, whole = remote_state.head, remote_state.seen.commit
    if not (remote_state.restored or remote_state.skipped):
        return remote_state
    if head is None or whole is None:
        return replace(remote_state, upon=replay_record(origin.cache, EMPTY, "", remote_state.commit))
    record, since = remote_state.record, head.approval.source.commit
    # With approval by merge, the first approval is replaced after a day. If it is still current, the git host
    # was set up from main alone.
    first = head.trusted.root.roles.merges and not head.approval.prev
    if remote_state.restored and since == remote_state.commit:
        node_reports = fetch_verified_reports(origin, remote_state, head, active_nodes(remote_state))
        premature = None
        taken = any(each.deploy_sha256 == head.deploy_sha256 for each in node_reports)
        if head.trusted.root.roles.merges and not taken:
            # A hook deploys as soon as main is pushed, before anyone can pass --restored.
            with suppress(VerificationError):
                premature = base_of_premature_deploy(origin, whole, remote_state.roots)
        record, since = premature or (record, since)
        for each in () if premature else node_reports:
            declared = canonical.digest(remote_state.seen.files[f"nodes/{each.node}/declaration.json"])
            differs = each.applied and not is_applied(each.applied, declared, remote_state.seen.files)
            if each.deploy_seq > head.deploy.seq and differs:
                if first:
                    raise RepoError(
                        f"origin has only an initial deploy, but {each.node} runs a different one\n"
                        "Push main from the most up-to-date clone. If main is already up to date, confirm "
                        "that with an empty commit and run this command again",
                        "git commit --allow-empty -m 'This is what runs' && git push origin main",
                    )
                raise RepoError(
                    f"main comes from a backup, but {each.node} runs a newer deploy\n"
                    "Push main from the most up-to-date clone, or commit the lost changes again if no clone "
                    "has them. Only if this git host was set up from main alone, without the deploys, run "
                    f"this instead: {first_deployed_command(origin.cache, remote_state.commit)}",
                    "git push origin main",
                )
    if first:
        record, since = EMPTY, ""
    return replace(remote_state, upon=replay_record(origin.cache, record, since, remote_state.commit))
