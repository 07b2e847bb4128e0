"""Fetch the deployment and the nodes' reports from origin, and verify them against the trust root (G10)."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.status.lost_history import SeenHistory, lost_history_warnings, seen_history
from gitmesh.app.status.missed_deploys import HistoryReader, fetch_missed, read_missed, unanswered_since
from gitmesh.app.status.missing_inputs import find_missing_inputs, read_vault_index
from gitmesh.app.status.unpublished import check_unpublished
from gitmesh.app.workspace.checkout import Checkout, open_mesh, open_settings
from gitmesh.app.workspace.demo_clone import demo_folder
from gitmesh.app.workspace.fetch_cache import with_fetch_cache
from gitmesh.app.workspace.local_git import (
    clone_origin_url,
    git_output,
    has_uncommitted,
)
from gitmesh.app.workspace.origin import moved_origin_error, open_origin, operator_access
from gitmesh.assess.backups import with_declared_backups
from gitmesh.assess.confirmations import only_declared_revisions, with_secret_conditions
from gitmesh.assess.expiry import Expiry, first_expired, stages_within
from gitmesh.assess.from_format1 import describe_wait
from gitmesh.assess.hint import drop_replica_command, lost_node_command
from gitmesh.assess.missing_data import with_restore_advice
from gitmesh.assess.newer_images import with_findings
from gitmesh.assess.report_summary import (
    active_pause,
    pause_condition,
    read_report,
    with_neighbour_reports,
    with_provider_reports,
)
from gitmesh.assess.rollouts import RolloutProgress, rollout_progress
from gitmesh.assess.rotations import awaits_resume, rotation_condition, running_rotations
from gitmesh.assess.service_facts import service_facts
from gitmesh.assess.status import FAILED, RETIRED, REVOKED, UNKNOWN, MeshStatus, NodeStatus, RotationProgress
from gitmesh.assess.uses import replicated_copies, uses_of
from gitmesh.core.model import size_limits
from gitmesh.core.model.alerts import choose_watcher
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.confirmation import Confirmations
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.format_versions import FIRST_RELEASE, V0_6, can_read
from gitmesh.core.model.frozen_text import NODE_LEFT, has_verification_code
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS, is_staggered
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh, Node
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.replicas import all_copies
from gitmesh.deploy.content import approved_record, approved_slice
from gitmesh.deploy.remote_state import Origin, RemoteState, newest_root, verify_deployment
from gitmesh.repo.git.approved_commit import approved_commit
from gitmesh.repo.git.objects import CommitReader, MalformedCommitError, commit_reader
from gitmesh.repo.git.run import Access, RemoteError, RepoError
from gitmesh.repo.git.transport import fetch, is_shallow, without_credentials
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and, short_time
from gitmesh.trust.applied import is_applied
from gitmesh.trust.canonical import digest
from gitmesh.trust.declaration_bytes import read_outline
from gitmesh.trust.documents import MOVED_REF, NodeState, Report, Root, Slice
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationError, VerificationReason
from gitmesh.trust.root import merge_approves
from gitmesh.trust.vault_index import VaultIndex
from gitmesh.trust.verify import Head, open_declaration_among, open_slice_among, verify_report

if TYPE_CHECKING:
    from gitmesh.assess.uses import Use
    from gitmesh.assess.what_if import Loss
    from gitmesh.core.data.writers import ReportedTransfers
    from gitmesh.core.model.service_outcomes import ConfigOutcome
    from gitmesh.core.resolve.resolver import Resolution

Files = Mapping[str, bytes]
_MAIN = "refs/heads/main"
_MAX_TRIED_LOSSES = 10
"""Repairs of more nodes at once are not tried out, because each trial resolves the whole mesh."""
_STATUS_MAIL = ("report", "sealed", "answers")
"""The kinds of mailbox refs that a status needs."""


class MailboxError(RemoteError):
    """Origin is readable, but its separate mailbox is not."""


class PublishedMesh(Struct, frozen=True, dict=True):
    """The state of origin, as fetched from the clone `checkout` at the time `now`.

    `branch` holds the deploy branch's files, from which `head` and `record` are verified. `main` is a commit.
    `mail` maps each mailbox ref, without the `refs/gitmesh/` prefix, to its files.
    """

    checkout: Checkout
    branch: Files
    head: Head
    record: Record
    main: str
    mail: Mapping[str, Files]
    now: int
    history: HistoryReader | None = None
    recent_enough: Collection[str] = ()
    """The nodes that count as up to date, because their earlier deployment has the change in question."""

    def slice(self, node: str) -> Slice | None:
        """Return the node's approved slice, or None if the approval does not include the node."""
        if node not in self._slices:
            self._slices[node] = approved_slice(self.branch, self.head.approval, node)
        return self._slices[node]

    def has_undeployed_edits(self) -> bool:
        """Return whether the clone's services or nodes differ from the deployed ones."""
        folder, paths = self.checkout.folder, ("assignments", "modules", "nodes")
        deployed = self.head.approval.source.commit
        changed = git_output(folder, "diff", "--name-only", deployed, "HEAD", "--", *paths)
        return bool(changed) or has_uncommitted(folder, *paths)

    def check_slice(self, node: str) -> None:
        """Raise `VerificationError` if the node may be approved, but its slice cannot be read."""
        try:
            open_slice_among(self.branch, self.head.approval, node)
        except VerificationError as error:
            if error.why is not VerificationReason.NOT_IN_MESH:
                raise

    @cached_property
    def _slices(self) -> dict[str, Slice | None]:
        """The slices verified so far. A status needs each slice several times."""
        return {}

    def is_active(self, node: str) -> bool:
        """Return whether the node is approved and neither revoked nor paused."""
        return (found := self.slice(node)) is not None and found.state not in (
            NodeState.REVOKED,
            NodeState.PAUSED,
        )

    def losses(
        self, lost: Sequence[str], uses: Sequence[Use] = (), stopped: Collection[str] = ()
    ) -> dict[str, Loss]:
        """Return what `what-if`, status and alerts say about the loss of each of the `lost` nodes."""
        from gitmesh.app.edits.takeover_trial import can_take_over  # lazy: rarely needed
        from gitmesh.assess.what_if import losses_of

        # A status reads the clone's services only now.
        main = self.checkout if self.checkout.mesh.assignments else open_readable(self.checkout.folder)
        checkout = replace(main, record=self.record)

        @cache
        def fits(old: str, new: str) -> bool:
            if (report := self.last_report(new)) and self.now - report.issued > SILENT_AFTER_SECONDS:
                return False
            return len(lost) > _MAX_TRIED_LOSSES or can_take_over(checkout, old, new)

        active = [name for name in self.nodes() if self.is_active(name)]
        return losses_of(lost, active, self.record, uses, stopped, mesh=checkout.mesh, fits=fits)

    def repairs(self, lost: Sequence[str]) -> dict[str, str]:
        """Return the command that brings back the services of each of the `lost` nodes, if there is one."""
        losses = self.losses(lost) if lost else {}
        return {node: each.repair for node, each in losses.items() if each.repair}

    def declaration(self, slice_: Slice) -> Declaration:
        """Return the declaration that the slice approves. Raises `VerificationError`."""
        return open_declaration_among(self.branch, self.head.approval, slice_)

    def declarations(self) -> dict[str, Declaration]:
        """Return the declarations that pass verification, by node."""
        found = {}
        for node in sorted(self.nodes()):
            with suppress(VerificationError):
                if (slice_ := self.slice(node)) is not None:
                    found[node] = self.declaration(slice_)
        return found

    def nodes(self) -> set[str]:
        """Return the names of the nodes on the deploy branch."""
        return {path.split("/")[1] for path in self.branch if path.startswith("nodes/")}

    def outlines(self) -> dict[str, DeclarationOutline]:
        """Return the outlines of the declarations that match their approved digests, by node."""
        found = {}
        for slice_ in filter(None, map(self.slice, sorted(self.nodes()))):
            folder = f"nodes/{slice_.node}/"
            blob = self.branch.get(f"{folder}declaration.json", b"")
            if digest(blob) == slice_.declaration_sha256:
                with suppress(VerificationError):
                    found[slice_.node] = read_outline(blob, self.branch, folder)
        return found

    @cached_property
    def indexes(self) -> dict[str, VaultIndex | None]:
        """The vault index of each unrevoked node, or None if it has none. Invalid ones are left out."""
        found = {}
        for slice_ in filter(None, map(self.slice, sorted(self.nodes()))):
            if slice_.state is not NodeState.REVOKED:
                with suppress(VerificationError):  # reported under its node
                    sealed = self.mail.get(f"sealed/{slice_.node}", {})
                    found[slice_.node] = read_vault_index(slice_, self.head, sealed)
        return found

    def reports(self, nodes: Collection[str]) -> dict[str, Report]:
        """Return the verified reports of the unrevoked `nodes`."""
        found = {}
        for slice_ in filter(None, map(self.slice, sorted(nodes))):
            if slice_.state is not NodeState.REVOKED and (report := self.last_report(slice_.node)):
                found[slice_.node] = report
        return found

    def last_report(self, node: str) -> Report | None:
        """Return the node's verified report, even if the node is revoked."""
        slice_, blob = self.slice(node), self.mail.get(f"report/{node}", {}).get("report.json")
        if blob and slice_ is not None:
            with suppress(VerificationError):
                return verify_report(blob, slice_, self.head.trusted.root.mesh)[0]
        return None

    def inboxes(self) -> dict[str, int]:
        """Return a hash of the unverified secrets, answers and confirmations that each node receives."""
        vault, found = self.head.trusted.root.roles.vault.node, dict[str, int]()
        for ref, files in sorted(self.mail.items()):
            if not ref.startswith("report/"):
                reader = vault if ref.startswith("confirms/") else ref.rpartition("/")[2]
                found[reader] = hash((found.get(reader, 0), *files.values()))
        return found

    def answers(self, slice_: Slice) -> dict[str, bytes]:
        """Return the unverified answer documents from the node's current providers, by providing node."""
        refs = {node: f"answers/{node}/{slice_.node}" for node in slice_.answers_from}
        return {
            node: self.mail[ref].get("answers.json", b"") for node, ref in refs.items() if ref in self.mail
        }


def open_readable(repo: Path | None) -> Checkout:
    """Open the clone, falling back to the last deployed mesh if mesh.yaml is invalid.

    A bad merge must not disable the commands that report it. Raises `CommandError` and `RepoError`.
    """
    checkout = open_mesh(repo)
    if not checkout.mesh.id and (commit := approved_commit(checkout.folder, checkout.mesh.branch)):
        with suppress(RepoError):
            return replace(checkout, mesh=open_mesh(repo, commit).mesh)
    return checkout


def fetch_published(
    repo: Path | None, credentials: Path | None, *, mail: Sequence[str] = ()
) -> PublishedMesh:
    """Fetch and verify the deployment, and only the kinds of `mail`. Raises `CommandError` and `RepoError`.

    This is needed most during outages, so if origin is unreachable, warn and use the newest known one.
    """
    checkout = open_readable(repo)
    try:
        try:
            return _fetch_verified(checkout, credentials, mail=mail)
        except RemoteError as error:
            from gitmesh.app.workspace.known_deployments import known_deployments  # only outages need it

            known = known_deployments(checkout.folder, checkout.mesh.branch, checkout.files)
            if not known:
                raise
            warn(safe(f"warning: {error.message}; using {known[0]}, the newest that this clone has fetched"))
            return _verify_published(checkout, known[0].files, "", {})
    except VerificationError as error:
        raise CommandError(f"the current deploy failed verification: {error}", "gitmesh status") from None


def _fetch_verified(
    checkout: Checkout, credentials: Path | None, *, mail: Sequence[str] = _STATUS_MAIL
) -> PublishedMesh:
    """Fetch and verify the deployment, and fetch the kinds of mailbox refs in `mail`.

    Raises `CommandError`, `VerificationError` and `RepoError`.
    """
    mesh = checkout.mesh
    if not mesh.id:
        raise CommandError(
            "cannot determine the origin and mailbox because mesh.yaml is invalid", "gitmesh check"
        )
    newest_root(checkout.files)  # report a missing genesis instead of a missing deployment
    origin = clone_origin_url(checkout.folder) or mesh.origin
    mailbox = origin if mesh.mailbox == mesh.origin else mesh.mailbox
    access = operator_access(checkout.folder, credentials)
    fetched = with_fetch_cache(
        checkout.folder, lambda cache: _fetch_refs(cache, origin, mailbox, mesh.branch, access, mail=mail)
    )
    history = partial(fetch_missed, checkout.folder, origin, f"refs/heads/{mesh.branch}", access=access)
    published = replace(_verify_published(checkout, *fetched), history=history)
    if "report" in mail and published.record.transfers:
        _save_receipts(published)
    return published


def _save_receipts(published: PublishedMesh) -> None:
    from gitmesh.app.workspace.seen_receipts import save_receipts  # lazy: rarely needed
    from gitmesh.deploy.confirmed_facts import new_receipts

    record = published.record
    reports = published.reports({node for each in record.transfers.values() for node in each.spec.nodes})
    save_receipts(published.checkout.folder, record, new_receipts(record, reports, ()))


def _verify_published(
    checkout: Checkout, branch: Files, main: str, mail: Mapping[str, Files]
) -> PublishedMesh:
    """Verify the deploy branch against the clone's trust root. An altered record counts as empty."""
    now = int(time.time())
    head = verify_deployment(branch, checkout.files, now)
    try:
        record = approved_record(branch, head)
    except VerificationError as error:
        if error.why is not VerificationReason.DIGEST:
            raise
        record = EMPTY
    return PublishedMesh(
        checkout=checkout, branch=branch, head=head, record=record, main=main, mail=mail, now=now
    )


def _fetch_refs(
    cache: Path, origin: str, mailbox: str, branch: str, access: Access, *, mail: Sequence[str]
) -> tuple[Files, str, dict[str, Files]]:
    """Return the deploy branch's files, main's commit, and the files of each mailbox ref.

    Raises `RepoError`, and `CommandError` before the first deployment.
    """
    ref = f"refs/heads/{branch}"
    heads, patterns = [ref, _MAIN, MOVED_REF], [f"refs/gitmesh/{kind}/*" for kind in mail]
    # The fetch that makes the cache shallow would mark every mailbox ref, which slows down all later ones.
    together = patterns if mailbox == origin and is_shallow(cache) else []
    tips = fetch(cache, origin, [*heads, *together], access=access, newest=True)
    if mail and MOVED_REF in tips:  # reports would be compared with an outdated deployment
        raise moved_origin_error(cache, tips[MOVED_REF])
    if ref not in tips:
        shown = without_credentials(origin)
        raise CommandError(
            f"{shown} has no branch `{branch}`: the mesh is not deployed yet, or the branch was deleted",
            "gitmesh deploy",
        )
    if together:
        refs = {name: commit for name, commit in tips.items() if name not in heads}
    else:
        try:
            refs = fetch(cache, mailbox, patterns, access=access)
        except RemoteError as error:
            raise (error if mailbox == origin else MailboxError(error.message, error.command)) from None
    with commit_reader(cache) as read:
        return read(tips[ref], size_limits.RECORD), tips.get(_MAIN, ""), _read_mailbox(read, refs)


def _read_mailbox(read: CommitReader, refs: Mapping[str, str]) -> dict[str, Files]:
    """Return the files of each ref. A malformed commit has none, so one node cannot hide the others."""
    mail: dict[str, Files] = {}
    for ref, commit in refs.items():
        name = ref.removeprefix("refs/gitmesh/")
        try:
            mail[name] = read(commit, size_limits.FILE)
        except MalformedCommitError:
            mail[name] = {}
    return mail


def fetch_remarks(checkout: Checkout) -> list[str]:
    """Return the remarks in verified reports. Raises `CommandError`, `VerificationError` and `RepoError`."""
    published = _fetch_verified(checkout, None)
    return [remark for each in published.reports(published.nodes()).values() for remark in each.remarks or ()]


def collect_status(repo: Path | None, credentials: Path | None = None) -> MeshStatus:
    """Fetch the mesh's current status. Raises `CommandError`, `VerificationError` and `RepoError`."""
    return status_reader(repo, credentials)()


def collect_with_repairs(repo: Path | None, credentials: Path | None = None) -> MeshStatus:
    """Like `collect_status`, with every node's repair. An alert finds a node dead before it is silent."""
    published = fetch_with_reports(repo, credentials)
    status = status_of(published, credentials)
    others = [each.node for each in status.nodes if not each.silent]
    return replace(status, repairs={**published.repairs(others), **status.repairs})


def status_reader(
    repo: Path | None, credentials: Path | None = None, mailbox: str | None = None, *, inboxes: bool = False
) -> Callable[[], MeshStatus]:
    """Read the clone once, and return a function that polls the status. Both raise like `collect_status`.

    `mailbox` replaces the one in mesh.yaml. `inboxes` also fetches the vault's mail, and fills in that field.
    """
    settings = open_settings(repo)
    checkout = open_readable(repo) if settings.mesh.broken or not settings.mesh.id else settings
    if mailbox:
        checkout = replace(checkout, mesh=replace(checkout.mesh, mailbox=mailbox))
    seen = seen_history(checkout.folder, checkout.mesh.branch)
    mail = (*_STATUS_MAIL, "confirms") if inboxes else _STATUS_MAIL

    def read() -> MeshStatus:
        published = _fetch_verified(checkout, credentials, mail=mail)
        status = status_of(published, credentials, seen)
        return replace(status, inboxes=published.inboxes()) if inboxes else status

    return read


def status_if_readable(checkout: Checkout) -> MeshStatus | None:
    """Return the status, or None, for a command that must also work without access to the mailbox."""
    if checkout.fetch_failed:
        return None
    try:
        return collect_status(checkout.folder)
    except (CommandError, RepoError, VerificationError):
        return None


def fetch_with_reports(repo: Path | None, credentials: Path | None) -> PublishedMesh:
    """Fetch and verify the current deployment and the mailbox. Raises like `collect_status`."""
    return _fetch_verified(open_readable(repo), credentials)


def reported_transfers(published: PublishedMesh) -> ReportedTransfers:
    reports = {node: published.last_report(node) for node in published.nodes()}
    return {node: each.transfers or {} for node, each in reports.items() if each}


def reported_outcomes(published: PublishedMesh) -> list[Mapping[str, Sequence[ConfigOutcome]]]:
    reports = (published.last_report(node) for node in published.nodes())
    return [each.outcomes or {} for each in reports if each]


def status_of(
    published: PublishedMesh, credentials: Path | None, seen: SeenHistory | None = None
) -> MeshStatus:
    """Return the status of a mesh that was fetched with its reports. Raises like `collect_status`."""
    mesh, head, now, declared = (
        published.checkout.mesh,
        published.head,
        published.now,
        published.outlines(),
    )
    nodes = _node_statuses(published, declared)
    revoked = [each.node for each in nodes if each.note in (REVOKED, RETIRED)]
    warnings, main_conditions, redundant = check_unpublished(
        published.checkout, credentials, head, tip=published.main, revoked=revoked, now=now
    )
    if not any(each.alarm for each in nodes):
        seen = seen or seen_history(published.checkout.folder, mesh.branch)
        warnings += lost_history_warnings(published.checkout.folder, seen, head.deploy, published.main)
    newest = max(newest_root(published.checkout.files).root, head.trusted.root, key=lambda root: root.version)
    replicated = {module_of(id_) for id_, each in published.record.assignments.items() if each.replicas}
    if mesh.rollout and (unstaged := [each for each in mesh.rollout.skip if each not in replicated]):
        skipped = join_with_and(unstaged)
        warnings.append(
            f"changes to {skipped} reach all nodes at once until you remove `rollout.skip` from mesh.yaml"
        )
    warnings += _unfinished_removals(published.checkout.mesh)
    exposed = []
    vault = published.slice(head.trusted.root.roles.vault.node)
    if revoked or (vault and any(each.cut_off for each in vault.secrets.values())):
        try:
            exposed = _exposed_credentials(published, credentials)
        except (CommandError, VerificationError, RepoError, OSError) as error:
            warnings.append(f"could not check whether revoked credentials still work: {error}")
    expiries = list(_expiries(head, newest))
    rotations = _rotations(published, nodes, {each.subject for each in exposed})
    active = [each for each in rotations if not awaits_resume(each, nodes, published.record)]
    # A stopped server accepts no login, and cannot remove one either.
    dormant = {each.secret for each in rotations if each.exposed and each not in active}
    warnings += [
        f"the revoked value of {each} is removed when its server resumes" for each in sorted(dormant)
    ]
    conditions = [
        *main_conditions,
        *(each for each in exposed if each.subject not in dormant),
        *(escalate_overdue(rotation_condition(each), now) for each in active),
    ]
    if expiry := first_expired(expiries, now):
        message = f"has expired, so nodes keep running their last accepted deploy: {expiry.command}"
        conditions.append(Condition(expiry.what, Reason.EXPIRED, message, Severity.FAILED, expiry.at))
    images = next((each.images for each in nodes if vault and each.node == vault.node), ())
    status = MeshStatus(
        mesh=mesh.name,
        seq=head.deploy.seq,
        commit=head.approval.source.commit,
        nodes=nodes,
        expiries=expiries,
        rotations=rotations,
        rollouts=_rollouts(published),
        now=now,
        unpublished=warnings,
        redundant_warnings=redundant,
        signed=head.counters.newest,
        approved=head.approval.issued,
        conditions=conditions,
        uses=uses_of(declared.values(), published.record),
        vault=published.record.holders.get("mesh-vault", ""),
        controller=published.record.holders.get("mesh-controller", ""),
        issued=head.deploy.issued,
        services=with_findings(service_facts(declared.values(), published.record), images),
        lacks_backup_settings=mesh.backup is None,
        lacks_error_excerpts=not mesh.error_excerpts,
        lacks_webhooks=not mesh.notify,
        is_demo=demo_folder(published.checkout.folder) is not None,
        previews={id_ for id_, each in published.record.assignments.items() if each.disposable},
        copies=replicated_copies(published.record),
        open_transfers=published.record.transfers.keys(),
        repairs=published.repairs(_possibly_lost(nodes, published)),
    )
    status = with_declared_backups(status, declared.values())
    formats = head.deploy.formats or FIRST_RELEASE
    status = replace(status, formats=formats, watcher_commands=_watcher_commands(status, mesh, formats))
    if published.record.orphans:
        from gitmesh.app.status.saved_orphans import without_saved_orphans  # lazy: rarely needed

        status = without_saved_orphans(status, mesh, published.record)
    return with_restore_advice(status, published.record)


def _possibly_lost(nodes: Sequence[NodeStatus], published: PublishedMesh) -> list[str]:
    """Nobody probes the destination of a move, so it would count as silent only an hour later."""
    moving = {node for each in published.record.transfers.values() for node in each.spec.data_nodes}
    since_deploy = published.now - published.head.approval.issued
    quiet = {each.node for each in nodes if each.is_overdue and (each.age or 0) >= since_deploy} & moving
    return [each.node for each in nodes if each.silent or each.node in quiet]


def _watcher_commands(status: MeshStatus, mesh: Mesh, formats: str) -> list[str]:
    """Return the commands that give a mesh's only alerts service a watcher, if it can have one."""
    leads = set(map(status.lead_of, status.alerters))
    if len(leads) != 1:
        return []
    lead, upgrade = leads.pop(), [] if can_read(formats, V0_6) else ["gitmesh upgrade"]
    if lead in status.copies:
        return upgrade
    watcher = choose_watcher(mesh, [node_of(lead)])
    return [*upgrade, f"gitmesh set {module_of(lead)} replicas={watcher} --sync"] if watcher else []


def _unfinished_removals(mesh: Mesh) -> Iterator[str]:
    """Yield a warning for each planned removal. A lost node fails until its services have moved."""
    for name, node in sorted(mesh.nodes.items()):
        if node.successor and node.is_member:
            command = f"gitmesh node remove {name}"
            yield (
                f"the removal of {name} is not finished; to continue: {command} --to {node.successor}; "
                f"to cancel: {command} --cancel"
            )


def fetch_into_cache(origin: Origin, state: RemoteState) -> PublishedMesh:
    """Add the mailbox to `state`, in the controller's locked cache instead of a clone. Raises `RepoError`."""
    cache = origin.cache
    mesh, head, record = state.mesh, state.head, state.record
    if head is None:
        raise RepoError("the mesh is not deployed yet")
    mailbox = origin.url if mesh.mailbox == mesh.origin else mesh.mailbox
    refs = fetch(cache, mailbox, ["refs/gitmesh/report/*", "refs/gitmesh/sealed/*"], access=origin.access)
    with commit_reader(cache) as read:
        mail = _read_mailbox(read, refs)
    checkout = Checkout(
        folder=cache,
        files=state.tree.files,
        commit=state.commit,
        mesh=mesh,
        refused=state.refused,
        record=record,
        where="",
    )
    return PublishedMesh(
        checkout=checkout,
        branch=state.seen.files,
        head=head,
        record=record,
        main=state.commit,
        mail=mail,
        now=origin.now,
        history=partial(read_missed, cache, state.seen.commit) if state.seen.commit else None,
    )


def deployment_status(published: PublishedMesh) -> MeshStatus:
    """Return the status without the parts that need a clone, such as the conditions of main."""
    head, record, declared = published.head, published.record, published.outlines()
    nodes = _node_statuses(published, declared)
    rotations = _rotations(published, nodes, ())
    active = [each for each in rotations if not awaits_resume(each, nodes, record)]
    return MeshStatus(
        mesh=published.checkout.mesh.name,
        seq=head.deploy.seq,
        commit=head.approval.source.commit,
        nodes=nodes,
        rotations=rotations,
        rollouts=_rollouts(published),
        now=published.now,
        approved=head.approval.issued,
        conditions=[escalate_overdue(rotation_condition(each), published.now) for each in active],
        uses=uses_of(declared.values(), record),
        vault=record.holders.get("mesh-vault", ""),
        controller=record.holders.get("mesh-controller", ""),
        issued=head.deploy.issued,
        services=service_facts(declared.values(), record),
        previews={id_ for id_, each in record.assignments.items() if each.disposable},
        copies=replicated_copies(record),
        formats=head.deploy.formats or FIRST_RELEASE,
    )


def _node_statuses(
    published: PublishedMesh, declared: Mapping[str, DeclarationOutline]
) -> Sequence[NodeStatus]:
    names = sorted({*published.checkout.mesh.nodes, *published.nodes()})
    staggered = _reports_are_staggered(published, declared)
    nodes = [_node_status(name, declared.get(name), published, staggered) for name in names]
    return with_neighbour_reports(with_provider_reports(nodes), published.now)


def _reports_are_staggered(published: PublishedMesh, nodes: Collection[str]) -> bool:
    """Return whether nodes stagger their reports. Any declaration has all hosts, so read a small one."""
    by_size = sorted(nodes, key=lambda node: len(published.branch[f"nodes/{node}/declaration.json"]))
    for slice_ in filter(None, map(published.slice, by_size)):
        with suppress(VerificationError):
            return is_staggered(published.declaration(slice_).hosts)
    return False


def fetch_exposed_secrets(checkout: Checkout, resolution: Resolution) -> set[str]:
    """Return the secrets whose revoked value may still work, including revocations that only `checkout`
    has. If origin cannot be read, every forced rotation counts as unfinished."""
    forced = {id_ for id_, nodes in checkout.mesh.cut_off.items() if nodes}
    if forced or any(each.state == "revoked" for each in checkout.mesh.nodes.values()):
        with suppress(CommandError, VerificationError, RepoError):
            published = _fetch_verified(checkout, None)
            return {each.subject for each in _exposed_credentials(published, None, resolution)}
    return forced


def _exposed_credentials(
    published: PublishedMesh, credentials: Path | None, resolution: Resolution | None = None
) -> list[Condition]:
    """Return a condition for each revoked credential that may still work. `resolution` defaults to main."""
    # Imported late because few meshes have a revocation.
    from gitmesh.app.keys.exposed_credentials import find_exposed_credentials
    from gitmesh.deploy.secret_history import DeployHistory

    origin = open_origin(published.checkout.folder, None, credentials, published.now, restored=False)
    with origin.lock():
        main = origin.fetch_state(readers=False)
    indexes = list(filter(None, published.indexes.values()))
    return list(find_exposed_credentials(DeployHistory(main), resolution or main.resolve()[0], indexes))


def _rotations(
    published: PublishedMesh, nodes: Sequence[NodeStatus], exposed: Collection[str]
) -> tuple[RotationProgress, ...]:
    """Return the rotations in progress, according to the vault's indexes."""
    indexes = {node: index.secrets for node, index in published.indexes.items() if index}
    slices = filter(None, map(published.slice, published.nodes()))
    roles = {of.node: {secret: each.role for secret, each in of.secrets.items()} for of in slices}
    return tuple(
        replace(each, leaves=published.record.of(of).leaving.get(name, ""), exposed=each.secret in exposed)
        for each in running_rotations(indexes, roles, nodes, published.now, published.record)
        for of, _, name in [each.secret.partition(".")]
    )


def _rollouts(published: PublishedMesh) -> list[RolloutProgress]:
    deploy = published.head.deploy
    reports = published.reports(deploy.rollout.first if deploy.rollout else ())
    return list(rollout_progress(deploy, published.record.assignments, reports, published.now))


def _expiries(head: Head, newest: Root) -> Iterator[Expiry]:
    """Yield the expiry of the `newest` trust root, the approval (if operators renew it) and the deploy."""
    life = newest.expires - newest.issued
    yield Expiry(
        f"root {newest.version}", newest.expires, "gitmesh trust renew --key FILE", stages_within(life)
    )
    approval, deploy = head.approval, head.deploy
    if not any(merge_approves(newest, each) for each in newest.roles.deployer.keys):
        name, renew = f"approval {approval.seq}", "gitmesh approve --renew --key FILE"
        yield Expiry(name, approval.expires, renew, stages_within(approval.expires - approval.issued))
    # Deployments are renewed daily, so at half their lifetime the controller has not run for days.
    life = deploy.expires - deploy.issued
    stages = (life // 2, life // 7)
    yield Expiry(f"deploy {deploy.seq}", deploy.expires, "gitmesh deploy", stages, renewed=deploy.issued)


def _node_status(
    name: str, declaration: DeclarationOutline | None, published: PublishedMesh, staggered: bool
) -> NodeStatus:
    """Return a node's status from its slice and report."""
    slice_, known = published.slice(name), published.checkout.mesh.nodes.get(name)
    if slice_ is None:
        published.check_slice(name)  # otherwise, a failing node would pass as one that runs nothing
        enrolled = known is not None and known.keys is not None
        note = "not deployed yet" if enrolled else "has not enrolled"
        # The node may exist only in this clone, and it runs nothing that could fail.
        return NodeStatus(name, note=note, notes=[note], approved=False)
    assignments = sorted(declaration.assignments) if declaration else []
    if slice_.state is NodeState.REVOKED:
        if known is not None and known.retired and not assignments:
            return NodeStatus(name, note=RETIRED, notes=[RETIRED], approved=False)
        return _revoked_status(name, assignments, known, published)
    baseline = NodeStatus(name, assignments=dict.fromkeys(assignments, UNKNOWN))
    blob = published.mail.get(f"report/{name}", {}).get("report.json")
    silent, is_renamed = "has not reported yet", known is not None and known.was is not None
    if is_renamed:
        silent += f" under its new name; run on the node: sudo gitmesh enrol {name} --renamed"
    if not blob:
        return _unreported_status(baseline, silent, silent, slice_, published)
    try:
        report, _ = verify_report(blob, slice_, published.head.trusted.root.mesh)
    except VerificationError as refused:
        why = f"failed verification: {refused.message}"
        return _unreported_status(
            baseline, f"its report {why}", f"has sent a report that {why}", slice_, published
        )
    if is_renamed and has_verification_code(report.stale or "", VerificationReason.NOT_IN_MESH):
        # This report dates from when the name was removed. The node has since been given that name again.
        return _unreported_status(baseline, silent, silent, slice_, published)
    # The report lists the node's waits, so its full declaration is needed only to describe invalid inputs.
    if declaration is None or name not in published.indexes or published.answers(slice_):
        baseline = _with_missing_inputs(baseline, slice_, published)
    return _reported_status(report, slice_, baseline, published, staggered)


def _unreported_status(
    node: NodeStatus, note: str, message: str, slice_: Slice, published: PublishedMesh
) -> NodeStatus:
    """Return the status of a node without a valid report: paused, or waiting with `message`."""
    pause = active_pause(None, slice_, published.now)
    waits = Condition(node.node, Reason.NODE_UNREPORTED, message, since=published.head.approval.issued)
    return replace(
        _with_missing_inputs(node, slice_, published),
        note=note,
        conditions=[pause_condition(node.node, pause) if pause else escalate_overdue(waits, published.now)],
    )


def _revoked_status(
    name: str, assignments: Sequence[str], known: Node | None, published: PublishedMesh
) -> NodeStatus:
    """Return a revoked node's status, ignoring its reports."""
    from gitmesh.assess.what_if import is_restorable  # most meshes have no revoked node

    record = published.record
    repair = published.repairs([name] if assignments else []).get(name, lost_node_command(name))
    removal = repair if known and known.successor and not known.enrol and is_restorable(name, record) else ""

    def describe_fix(id_: str) -> str:
        if known and known.enrol:
            return f"has no node until another machine enrols as {name}"
        if removal:
            return f"is down because the removal of {name} is not finished: {removal}"
        if is_restorable(name, record):
            return f"has no node: {repair}, or gitmesh node replace {name}"
        if (lead := all_copies(record).get(id_, id_)) != id_:
            drop = drop_replica_command(lead, record.of(lead).replicas, name)
            return f"has no node: {drop}, or gitmesh node replace {name}"
        return f"has no node: gitmesh move {id_} NODE, or gitmesh node replace {name}"

    conditions = []
    if assignments:
        first, *others = assignments
        more = f"; the same applies to {join_with_and(others)}" if others else ""
        runs_on = "the revoked machine may still be running its services outside the mesh"
        message = f"is revoked, and {first} {describe_fix(first)}{more}; {runs_on}"
        conditions.append(Condition(name, Reason.NODE_REVOKED, message, Severity.FAILED))
    return NodeStatus(
        name,
        note=REVOKED,
        assignments=dict.fromkeys(assignments, FAILED),
        why={id_: [describe_fix(id_)] for id_ in assignments},
        notes=[] if assignments else [REVOKED],
        conditions=conditions,
        approved=False,
        removal_command=removal,
    )


def _with_missing_inputs(node: NodeStatus, slice_: Slice, published: PublishedMesh) -> NodeStatus:
    """Add the secrets and answers that the node still needs, and notes on those that fail verification."""
    try:
        declaration = published.declaration(slice_)
    except VerificationError as refused:
        return replace(node, notes=(refused.message,))
    sealed = published.mail.get(f"sealed/{slice_.node}", {})
    waits, errors = find_missing_inputs(
        declaration, slice_, published.head, sealed, published.answers(slice_)
    )
    why: dict[str, list[str]] = {}
    waits_on = {}
    for wait in waits:
        text = f"would wait {describe_wait(wait.assignment, wait.on, wait.requirement)}"
        why.setdefault(wait.assignment, []).append(text)
        waits_on[text] = wait.on
    return replace(node, why=why, waits_on=waits_on, notes=errors)


def _reported_status(
    report: Report, slice_: Slice, baseline: NodeStatus, published: PublishedMesh, staggered: bool
) -> NodeStatus:
    """Return a node's status from its verified report, adding a condition if the node is behind.

    `baseline` is the status without a report. `staggered` is set for meshes large enough to stagger reports.
    """
    head, now = published.head, published.now
    same = report.applied is not None and is_applied(
        report.applied, slice_.declaration_sha256, published.branch
    )
    runs_another = not same
    is_recent_enough = report.node in published.recent_enough
    if is_recent_enough and report.applied:
        slice_, same = replace(slice_, declaration_sha256=report.applied.sha256), True
    alarm = _describe_deploy_conflict(report, head)
    node = replace(
        read_report(
            report,
            slice_,
            baseline.assignments,
            record=published.record,
            now=now,
            notes=baseline.notes,
            is_excused=is_recent_enough and runs_another,
        ),
        alarm=alarm and f"the node {alarm}",
        unchanged=(staggered or is_recent_enough) and same and report.deploy_seq < head.deploy.seq,
    )
    if runs_another and node.confirmed:
        node = _with_current_revisions(node, published, may_count=is_recent_enough or bool(node.paused))
    if not (node.paused or node.silent):
        index = published.indexes.get(node.node)
        node = with_secret_conditions(node, slice_, index, since=head.approval.issued, now=now)
    if node.alarm:
        behind = Condition(node.node, Reason.DEPLOY_REFUSED, alarm, Severity.FAILED)
    elif node.paused or node.silent or (same and node.has_accepted(head.deploy.seq)):
        return node
    else:
        message = (
            f"has not accepted deploy {head.deploy.seq} (last report at {short_time(report.issued, now)})"
        )
        since = unanswered_since(head.deploy, report, published.history, staggered=staggered)
        behind = escalate_overdue(Condition(node.node, Reason.AWAITS_PULL, message, since=since), now)
    return replace(node, conditions=[*node.conditions, behind])


def _with_current_revisions(node: NodeStatus, published: PublishedMesh, *, may_count: bool) -> NodeStatus:
    """Drop the confirmations of replaced revisions. Comparing them is slow, and a wait may follow anyway."""
    if may_count and (approved := published.slice(node.node)):
        with suppress(VerificationError):
            return only_declared_revisions(node, published.declaration(approved))
    return replace(node, confirmed=Confirmations(routes={}))


def _describe_deploy_conflict(report: Report, head: Head) -> str:
    """Describe a deployment that the node refused, or accepted but origin lacks (S10). Empty if none."""
    seen, shown = report.deploy_seq, head.deploy.seq
    if seen == shown and report.deploy_sha256 != head.deploy_sha256:
        cause = "the git host is serving conflicting histories or was restored from a backup"
        return f"accepted a deploy {seen} that differs from the one on origin: {cause}; see {RESTORE_GUIDE}"
    if seen > shown:
        return f"accepted deploy {seen}, but origin only has deploy {shown}; see {RESTORE_GUIDE}"
    if not report.stale or report.stale == NODE_LEFT:
        return ""
    codes = (VerificationReason.ROLLBACK, VerificationReason.EQUIVOCATION)
    page = f"; see {RESTORE_GUIDE}" if has_verification_code(report.stale, *codes) else ""
    return f"keeps running deploy {seen} and cannot accept new deploys: {report.stale}{page}"
