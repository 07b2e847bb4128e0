"""`gitmesh deploy`: resolve and publish main, or renew the current deploy.

With approval by merge, the controller also signs the approval. With operator approval, it publishes their
approval and signs only the statement of which approval is the newest.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.receipts import receipts_among
from gitmesh.core.data.removed_backups import backup_purges
from gitmesh.core.model.backup import RemovedState
from gitmesh.core.model.format_versions import format_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.rollout import ModuleRollout
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.blockers import (
    ONLY_RENEWED,
    SIGN_ROOT_COMMAND,
    Blocker,
    find_blocker,
    find_reader_blocker,
    pending_root_in,
    with_release_advice,
)
from gitmesh.deploy.confirmed_facts import revertible_upgrades, with_reports
from gitmesh.deploy.content import RECORD_PATH, SIGNED_PATHS, approved_files, bound_files
from gitmesh.deploy.incremental import update_deploy_files
from gitmesh.deploy.oversized import SHRINK_HINT, describe_oversized
from gitmesh.deploy.pending import ApprovalQueue, build_approval, fetch_pending, same_content
from gitmesh.deploy.publish import branch_refs, deploy_message, publish
from gitmesh.deploy.rebuild_approval import (
    ApprovalBase,
    ApprovalMismatchError,
    RebuiltApproval,
    StaleApprovalError,
    current_base,
    rebuild_approval,
)
from gitmesh.deploy.remote_state import Origin, RemoteState, describe_pending_root
from gitmesh.deploy.reports import departing_outcomes
from gitmesh.deploy.resolve_commit import compose_or_refuse
from gitmesh.deploy.restore import advice_on_refusal, check_not_behind, restore_deploy, with_replayed_record
from gitmesh.deploy.revocations import is_new_vault_revoked
from gitmesh.deploy.rollout import continue_rollout, finished_rollouts, plan_rollout
from gitmesh.deploy.standby import CI, CI_TRAILER, STANDBY, LeftToCiError, is_deployed_by_ci
from gitmesh.repo.git.lazy_files import entries_of, filter_files, merge_files
from gitmesh.repo.git.transport import Access, PushRaceError, RepoError, without_credentials
from gitmesh.repo.git.tree import changed_files
from gitmesh.trust import canonical
from gitmesh.trust.counters import HighWaterMark
from gitmesh.trust.document_bytes import payload_of, sign_document
from gitmesh.trust.documents import MOVED_REF, Approval, Deploy, Report, Rollout
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.people import People
from gitmesh.trust.root import merge_approves
from gitmesh.trust.verify import Head

DEPLOY_LIFE = 14 * 86400
"""A deploy's lifetime in seconds, which limits how long the git host can withhold updates unnoticed."""
RENEW_AFTER = 86400
"""The age in seconds at which a deploy is renewed, so that a daily run keeps it far from expiry."""
ATTEMPTS = 5
"""The maximum number of attempts when other deploys are published concurrently."""
_APPROVE = "gitmesh approve --key FILE"


class DeployResult(Struct, frozen=True):
    """The outcome of a deploy. If main has `refusals`, at most a renewal was published.

    `seq` is the current deploy (0 for none), `pushed` the changed refs, `absent` the unenrolled nodes and
    `files` main's files. `held` is the action required from operators, and `expires` their approval's expiry
    in seconds (0 with approval by merge). `deploy` is the current document, `assignments` the IDs on main,
    and `unheard` the error that prevented reading the `reports` that the next step needs.
    `changed_files` are the mesh files that differ from the previous deploy's, and `finished` has the
    rollouts whose last stage this deploy released, by module.
    """

    commit: str
    seq: int
    pushed: tuple[str, ...]
    files: Mapping[str, bytes]
    refusals: tuple[Refusal, ...] = ()
    absent: tuple[str, ...] = ()
    held: Blocker | None = None
    expires: int = 0
    deploy: Deploy | None = None
    unheard: RepoError | None = None
    reports: Mapping[str, Report] = {}
    assignments: tuple[str, ...] = ()
    changed_files: tuple[str, ...] = ()
    finished: Mapping[str, ModuleRollout] = {}

    @property
    def rollout(self) -> Rollout | None:
        return None if self.deploy is None else self.deploy.rollout


class ClockNotSetError(RepoError):
    """The clock is far ahead of the last deploy just after boot, and may be synchronised shortly."""


class Controller(Struct, frozen=True):
    """The publisher of deploys, which signs with `key`.

    `unset` returns whether clock synchronisation is pending. See `Origin` for the other fields.
    """

    cache: Path
    origin: str
    key: SigningKey
    now: int
    access: Access | None = None
    restored: bool = False
    on_wait: Callable[[str], None] | None = None
    unset: Callable[[], bool] | None = None
    on_progress: Callable[[str], None] = lambda _: None
    role: str = ""
    """`CI`, or `STANDBY` for a controller that raises `LeftToCiError` while CI deploys."""

    def deploy(self) -> DeployResult:
        """Deploy origin's main while holding the cache lock, rebuilding a damaged cache.

        After losing a race, resolve again on top of the winner, so the result equals two sequential deploys.
        Nothing is overwritten by force. Raises `RepoError`, `VerificationError` if the current deploy is not
        this mesh's or was rolled back, and `PushRaceError` if every attempt loses a race.
        """
        with self._remote.lock():
            for _ in range(ATTEMPTS - 1):
                with contextlib.suppress(PushRaceError):
                    return self._remote.with_cache_repair(self._deploy_once)
            return self._remote.with_cache_repair(self._deploy_once)

    @property
    def _remote(self) -> Origin:
        return Origin(
            cache=self.cache,
            url=self.origin,
            now=self.now,
            access=self.access,
            restored=self.restored,
            on_wait=self.on_wait,
        )

    def _deploy_once(self) -> DeployResult:
        """Fetch and resolve main, then publish or renew. The caller holds the lock and handles retries."""
        self.on_progress("fetching origin")
        seen = self._remote.fetch_state()
        if MOVED_REF in seen.seen.refs:
            return _moved_result(seen)
        if self.role == STANDBY and is_deployed_by_ci(self.cache, seen.seen.commit, self.now):
            raise LeftToCiError("CI published the current deployment")
        if self.restored and (brought := restore_deploy(self._remote, seen)):
            return self._deploy_again(brought)
        remote_state = with_reports(self._remote, seen)
        root = remote_state.trusted.root
        self._check_key(remote_state)
        if remote_state.head is not None and self.now >= remote_state.last.newest + DEPLOY_LIFE:
            self._check_clock()
        if _is_root_expired(remote_state):
            return _expired_root_result(remote_state)
        if not self.restored and (commit := self._publish_confirmations(remote_state)):
            return self._deploy_again(commit)
        self.on_progress("resolving main")
        resolution, refusals = with_replayed_record(self._remote, remote_state).resolve()
        blocker = None if refusals else _main_blocker(remote_state)
        files: Mapping[str, bytes] = {}
        if not (refusals or blocker):
            build = partial(self._build_files, remote_state)
            files, refusals = compose_or_refuse(resolution, remote_state.tree.files, build)
        if by_nodes := find_reader_blocker(self._remote, remote_state, files):
            blocker, files = by_nodes, {}
        result = DeployResult(
            commit=remote_state.commit,
            seq=0,
            pushed=(),
            files=remote_state.tree.files,
            refusals=refusals,
            absent=_unenrolled_nodes(remote_state.mesh),
            held=blocker,
            unheard=remote_state.unheard,
            reports=remote_state.reports,
            assignments=tuple(remote_state.mesh.assignments),
        )
        if refusals and (advice := advice_on_refusal(remote_state)):
            result = replace(result, held=Blocker(*advice, refused=True))
        if merge_approves(root, self.key.public_text):
            return self._approve_and_publish(remote_state, result, files)
        queue = fetch_pending(self._remote, root, remote_state.least_approval)
        if blocker:
            return self._publish_renewal_only(remote_state, result, queue)
        return self._publish_approved(remote_state, result, bound_files(files), queue)

    def _build_files(
        self, state: RemoteState, resolution: Resolution, files: Mapping[str, bytes]
    ) -> Mapping[str, bytes]:
        memo = self.cache / "inputs.json"
        return update_deploy_files(resolution, files, state.seen.files, memo, self.on_progress)

    def _publish_confirmations(self, remote_state: RemoteState) -> tuple[str, ...]:
        """Publish the confirmations that main may depend on before resolving it. Return the pushed refs.

        These are completed purges no longer in purges.yaml (or the data would be orphaned again), completed
        moves (or the next move would start from the old location), and whether an upgrade is revertible.
        Operator approvals need no such step: they are based on a deploy that already has the confirmations.
        """
        head = remote_state.head
        if head is None or not merge_approves(remote_state.trusted.root, self.key.public_text):
            return ()
        changed = set(remote_state.confirmed) ^ set(head.deploy.confirmed or ())
        record = remote_state.record
        moving = {
            f"{id_}.{name}"
            for id_, entry in record.assignments.items()
            for name in (*entry.moving, *entry.unconfirmed)
        }
        purging = {*record.purging, *backup_purges(record, RemovedState.PURGING)}
        purged = purging - set(remote_state.mesh.purges)
        if changed.isdisjoint({*moving, *purged, *revertible_upgrades(record)}) and not receipts_among(
            record, changed
        ):
            return ()
        return self._renew(
            remote_state, DeployResult(remote_state.commit, 0, (), remote_state.tree.files)
        ).pushed

    def _check_key(self, remote_state: RemoteState) -> None:
        """Raise `RepoError` unless the trust root lists this controller's key, as nodes require."""
        key, root = self.key.public_text, remote_state.trusted.root
        if key in root.roles.deployer.keys:
            return
        key_description = People.read(remote_state.tree.files).describe(key)
        message = f"trust root {root.version} does not list {key_description} as the controller key"
        if (following := pending_root_in(remote_state)) and key in following.roles.deployer.keys:
            raise RepoError(f"{message}; {describe_pending_root(remote_state.tree.files)}", SIGN_ROOT_COMMAND)
        raise RepoError(
            f"{message}\n"
            "Pass the controller key with --key. If that key is lost, register this new key from a clone",
            f"gitmesh trust deployer --set {key} --key FILE",
        )

    def _check_clock(self) -> None:
        """Raise `ClockNotSetError` if the machine has just booted and its clock is not synchronised yet."""
        if self.unset is not None and self.unset():
            day = f"{datetime.fromtimestamp(self.now, UTC):%Y-%m-%d}"
            message = (
                f"this machine has just booted and its clock, which shows {day}, has not been synchronised "
                "yet"
            )
            raise ClockNotSetError(message, "timedatectl")

    # --- a merge approves --------------------------------------------------------------------------------

    def _approve_and_publish(
        self, remote_state: RemoteState, result: DeployResult, files: Mapping[str, bytes]
    ) -> DeployResult:
        """Publish `files` with the controller's approval, or only repair refs if no deploy is due.

        Empty `files` renew the current deploy, except after a restore, when nothing is published.
        """
        head = remote_state.head
        rollout = plan_rollout(remote_state, files) if files else continue_rollout(remote_state)
        if files:
            source = remote_state.source
        elif head is None:
            return result
        elif self.restored:
            # Nodes would accept a renewal under a new number and roll back to the backup.
            why = "" if result.held is None else f"{result.held.message} ({result.held.command}); "
            message = (
                f"{why}nothing was published, and nodes keep their current deployment; fix the problem "
                "first, then push main"
            )
            blocker = Blocker(message, "gitmesh deploy --restored", refused=True)
            return replace(result, seq=head.deploy.seq, held=blocker)
        else:
            # Renew the last approval while main is broken, so one bad merge cannot freeze the mesh (G5).
            files, source = approved_files(remote_state.seen.files, head), head.approval.source
            if is_new_vault_revoked(remote_state):
                # Main's roots are normally still published, but not one with a revoked vault machine.
                remote_state = remote_state.published
                if _is_root_expired(remote_state) or not merge_approves(
                    remote_state.trusted.root, self.key.public_text
                ):
                    return replace(result, seq=remote_state.last.deploy.seq)
        if head is not None and self._is_up_to_date(remote_state, head, files, rollout):
            return self._repair_refs(remote_state, head, result)
        prev = "" if head is None else head.approval_sha256
        approval = build_approval(
            files,
            source,
            remote_state.trusted.root,
            seq=remote_state.next_approval,
            prev=prev,
            now=remote_state.time,
        )
        return self._publish(
            remote_state, result, files, approval, sign_document(approval, [self.key]), rollout=rollout
        )

    # --- operators approve -------------------------------------------------------------------------------

    def _publish_approved(
        self,
        remote_state: RemoteState,
        result: DeployResult,
        files: Mapping[str, bytes],
        queue: ApprovalQueue,
    ) -> DeployResult:
        """Publish the fully signed approvals in order, or renew the current deploy if there are none."""
        if queue.approvals and remote_state.head is not None:
            # Pending approvals depend on the current confirmations, so freeze those until publication.
            remote_state = replace(remote_state, confirmed=remote_state.head.deploy.confirmed or ())
        base = current_base(remote_state)
        restored = self.restored or remote_state.skipped > 0
        is_same = bool(files) and _is_main_approved(base, remote_state, files) and not restored
        # A main that does not resolve cannot be approved and must be fixed first.
        awaited = Blocker(
            f"commit {remote_state.commit[:12]} on main is waiting for operator approval", _APPROVE
        )
        if restored:
            message = (
                "nodes may have seen a newer approval than the one in the backup, so operators must approve "
                "main again"
            )
            awaited = Blocker(message, "gitmesh approve --restored --key FILE")
        blocker = None if is_same or result.refusals else awaited
        for first in queue.approvals[:1]:
            number = first.approval.seq
            if is_same and not base.approves(first.approval):
                break  # main matches the current deploy again
            try:
                found = rebuild_approval(remote_state, base, first, self.now)
            except StaleApprovalError:
                break
            except ApprovalMismatchError as error:
                message = with_release_advice(f"approval {number} {error}", remote_state)
                blocker = Blocker(message, "gitmesh approve --anew --key FILE", refused=True)
                break
            if not found.pending.complete:
                blocker = Blocker(
                    f"approval {number} needs {found.pending.signatures_needed} more of the approvers to "
                    "sign it",
                    _APPROVE,
                )
            else:
                return self._publish_first(found, result, more=len(queue.approvals) > 1)
        return self._renew(remote_state, replace(result, held=blocker), is_main=is_same)

    def _publish_renewal_only(
        self, remote_state: RemoteState, result: DeployResult, queue: ApprovalQueue
    ) -> DeployResult:
        """Renew while main is blocked, publishing a pending approval only if it extends the current one."""
        head = remote_state.head
        if head is None or not any(same_content(e.approval, head.approval) for e in queue.approvals[:1]):
            return self._renew(remote_state, result)
        renewed = self._publish_approved(remote_state, result, {}, queue)
        return renewed if renewed.held and renewed.held.refused else replace(renewed, held=result.held)

    def _publish_first(self, found: RebuiltApproval, result: DeployResult, *, more: bool) -> DeployResult:
        """Publish the first pending approval, then deploy again if `more` are queued or main has advanced."""
        approval = found.pending.approval
        result = replace(result, expires=approval.expires)
        rollout = plan_rollout(found.state, found.files)
        published = self._publish(
            found.state, result, found.files, approval, found.pending.blob, rollout=rollout
        )
        if not more and approval.source.commit == result.commit:
            return published
        return self._deploy_again(published.pushed)

    def _deploy_again(self, pushed: tuple[str, ...]) -> DeployResult:
        """Run another deploy and add the refs `pushed` by the previous step to its result."""
        then = replace(self, restored=False)._deploy_once()
        return replace(then, pushed=tuple(dict.fromkeys([*pushed, *then.pushed])))

    def _renew(
        self, remote_state: RemoteState, result: DeployResult, *, is_main: bool = False
    ) -> DeployResult:
        """Renew the current deploy under the deployed trust root, if due and the approval is still valid.

        `is_main` means that the approval covers main, whose labels and rollout settings therefore apply.
        """
        head = remote_state.head
        if head is None:
            return result
        remote_state = remote_state.published
        root = remote_state.trusted.root
        result = replace(result, seq=head.deploy.seq, expires=head.approval.expires)
        for what, expires in (
            (f"approval {head.approval.seq}", head.approval.expires),
            (f"trust root {root.version} of the current deployment", root.expires),
        ):
            if expires <= remote_state.time:
                blocker = Blocker(
                    f"{what} has expired, so the deployment cannot be renewed", _APPROVE, refused=True
                )
                return replace(result, held=blocker)
        if self.key.public_text not in root.roles.deployer.keys:
            # A new controller key on main takes effect only once operators approve its trust root.
            return result
        files = approved_files(remote_state.seen.files, head)
        rollout = plan_rollout(remote_state, files) if is_main else continue_rollout(remote_state)
        if self._is_up_to_date(remote_state, head, files, rollout):
            return self._repair_refs(remote_state, head, result)
        return self._publish(
            remote_state,
            result,
            files,
            head.approval,
            remote_state.seen.files["approval.json"],
            rollout=rollout,
        )

    # --- either way --------------------------------------------------------------------------------------

    def _is_up_to_date(
        self, remote_state: RemoteState, head: Head, files: Mapping[str, bytes], rollout: Rollout | None
    ) -> bool:
        """Return whether `files` are deployed and no renewal, rollout step or confirmation is due."""
        seen = filter_files(remote_state.seen.files, lambda path: path not in SIGNED_PATHS)
        deploy = head.deploy
        due = (
            not deploy.issued <= remote_state.time < deploy.issued + RENEW_AFTER
            or rollout != deploy.rollout
            or remote_state.confirmed != (deploy.confirmed or ())
        )
        is_same = seen.entries == merge_files(files, remote_state.roots).entries
        return is_same and not due and not remote_state.restored

    def _repair_refs(self, remote_state: RemoteState, head: Head, result: DeployResult) -> DeployResult:
        """Repair refs left inconsistent by an interrupted deploy, without signing a new deploy."""
        deploy = head.deploy
        pushed = self._push(remote_state, remote_state.seen.files, deploy.seq)
        return replace(result, seq=deploy.seq, pushed=pushed, deploy=deploy)

    def _publish(
        self,
        remote_state: RemoteState,
        result: DeployResult,
        files: Mapping[str, bytes],
        approval: Approval,
        blob: bytes,
        *,
        rollout: Rollout | None,
    ) -> DeployResult:
        """Sign a new deploy and publish it with `files` and the approval's envelope `blob`."""
        if not self.restored:
            check_not_behind(self._remote, remote_state)
        root = remote_state.trusted.root
        named, head = _mark_of(approval), remote_state.head
        is_renewal = entries_of(files).items() <= entries_of(remote_state.seen.files).items()
        deploy = Deploy(
            mesh=root.mesh,
            issued=remote_state.time,
            seq=remote_state.next_deploy,
            prev="" if remote_state.head is None else remote_state.head.deploy_sha256,
            root_version=root.version,
            approval_seq=named.seq,
            approval_sha256=named.digest,
            expires=remote_state.time + min(DEPLOY_LIFE, root.limits.deploy_max_age),
            rollout=rollout,
            confirmed=(remote_state.confirmed or None) if _same_record(remote_state, files) else None,
            formats=head.deploy.formats if head and is_renewal else format_of(remote_state.mesh.gitmesh),
        )
        documents = {"approval.json": blob, "deploy.json": sign_document(deploy, [self.key])}
        complete = merge_files(files, remote_state.roots, documents)
        # An oversized deploy of an earlier release is still renewed, or it would expire on every node.
        if oversized := describe_oversized(documents if is_renewal else complete):
            raise RepoError(oversized, SHRINK_HINT)
        if remote_state.head is not None:
            commits = remote_state.head.approval.source.commit, approval.source.commit
            result = replace(
                result,
                changed_files=changed_files(self.cache, *commits),
                finished=finished_rollouts(remote_state, rollout),
            )
        outcomes = [] if is_renewal else departing_outcomes(self._remote, remote_state, files)
        pushed = self._push(remote_state, complete, deploy.seq, outcomes)
        self._remote.save_counters(
            replace(
                remote_state.last,
                root_version=root.version,
                approval=named,
                deploy=_mark_of(deploy),
                newest=max(root.issued, approval.issued, deploy.issued),
            )
        )
        return replace(result, seq=deploy.seq, pushed=pushed, deploy=deploy)

    def _push(
        self, remote_state: RemoteState, files: Mapping[str, bytes], seq: int, outcomes: Sequence[str] = ()
    ) -> tuple[str, ...]:
        self.on_progress(f"publishing deploy {seq}")
        branch, refs = branch_refs(remote_state.mesh), remote_state.seen
        return publish(
            self.cache,
            self.origin,
            branch,
            refs=refs,
            files=files,
            message=deploy_message(seq, files, *([CI_TRAILER] if self.role == CI else [])),
            branch_trailers=outcomes,
            now=self.now,
            access=self.access,
        )


def _mark_of(document: Approval | Deploy) -> HighWaterMark:
    """Return the document's number and payload digest. Not the envelope's: anyone can change `keyid`."""
    return HighWaterMark(document.seq, canonical.digest(canonical.encode(payload_of(document))))


def _main_blocker(remote_state: RemoteState) -> Blocker | None:
    """Return the trust problem that blocks approval of main, naming main's commit, or None."""
    found = find_blocker(remote_state)
    if found is None or found is ONLY_RENEWED:
        return found
    return replace(found, message=f"commit {remote_state.commit[:12]} on main is blocked: {found.message}")


def _is_root_expired(remote_state: RemoteState) -> bool:
    """Return whether the newest trust root has expired at the next deploy's issue time."""
    return remote_state.trusted.root.expires <= remote_state.time


def _expired_root_result(remote_state: RemoteState) -> DeployResult:
    """Return the result of publishing nothing, because nodes reject deploys under an expired root."""
    message = f"trust root {remote_state.trusted.root.version} has expired, so nodes reject new deploys"
    blocker = Blocker(
        message,
        SIGN_ROOT_COMMAND if pending_root_in(remote_state) else "gitmesh trust renew --key FILE",
        refused=True,
    )
    seq = 0 if remote_state.head is None else remote_state.head.deploy.seq
    return DeployResult(
        remote_state.commit,
        seq,
        (),
        remote_state.tree.files,
        absent=_unenrolled_nodes(remote_state.mesh),
        held=blocker,
    )


def _moved_result(remote_state: RemoteState) -> DeployResult:
    """Return the result of publishing nothing in a former origin, which would start a second history."""
    origin = without_credentials(remote_state.mesh.origin)
    blocker = Blocker(
        f"the mesh has moved to {origin}, so this repository is read-only", "gitmesh forge setup URL"
    )
    seq = remote_state.last.deploy.seq
    return DeployResult(remote_state.commit, seq, (), remote_state.tree.files, held=blocker)


def _is_main_approved(base: ApprovalBase, remote_state: RemoteState, files: Mapping[str, bytes]) -> bool:
    """Return whether `base` already covers main, which resolves to `files`."""
    root, now = remote_state.trusted.root, remote_state.time
    return base.covers(
        remote_state,
        build_approval(files, remote_state.source, root, seq=base.number, prev=base.digest, now=now),
    )


def _same_record(remote_state: RemoteState, files: Mapping[str, bytes]) -> bool:
    """Return whether `files` have the deployed record. A new record already includes its confirmations."""
    return files[RECORD_PATH] == remote_state.seen.files.get(RECORD_PATH)


def _unenrolled_nodes(mesh: Mesh) -> tuple[str, ...]:
    return tuple(name for name, node in sorted(mesh.nodes.items()) if node.keys is None)
