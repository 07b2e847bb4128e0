"""Assemble the mesh's status from its nodes, its rotations and the state of main."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.status.lost_history import SeenHistory, lost_history_warnings, seen_history
from gitmesh.app.status.node_status import node_statuses
from gitmesh.app.status.published import (
    STATUS_MAIL,
    PublishedMesh,
    fetch_verified,
    fetch_with_reports,
    open_readable,
)
from gitmesh.app.status.unpublished import check_unpublished
from gitmesh.app.workspace.checkout import Checkout, open_settings
from gitmesh.app.workspace.demo_clone import demo_folder
from gitmesh.app.workspace.origin import open_origin
from gitmesh.assess.backups import with_declared_backups
from gitmesh.assess.expiry import Expiry, first_expired, stages_within
from gitmesh.assess.missing_data import with_restore_advice
from gitmesh.assess.newer_images import with_findings
from gitmesh.assess.rollouts import RolloutProgress, rollout_progress
from gitmesh.assess.rotations import awaits_resume, rotation_condition, running_rotations
from gitmesh.assess.service_facts import service_facts
from gitmesh.assess.status import RETIRED, REVOKED, MeshStatus, NodeStatus, RotationProgress
from gitmesh.assess.uses import replicated_copies, uses_of
from gitmesh.core.model.alerts import choose_watcher
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.deploy.remote_state import newest_root
from gitmesh.repo.conversions.releases import is_old_format, is_old_mesh
from gitmesh.repo.git.run import RepoError
from gitmesh.text.wording import join_with_and
from gitmesh.trust.documents import Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.root import merge_approves
from gitmesh.trust.verify import Head

if TYPE_CHECKING:
    from gitmesh.core.resolve.resolver import Resolution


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
    mail = (*STATUS_MAIL, "confirms") if inboxes else STATUS_MAIL

    def read() -> MeshStatus:
        published = fetch_verified(checkout, credentials, mail=mail)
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
    nodes = node_statuses(published, declared)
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
    expiries = list(_expiries(head, newest, published.record.holders.get("mesh-controller", "")))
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
        message = f"has expired, so nodes keep running their last accepted deploy: {expiry.advice}"
        conditions.append(Condition(expiry.what, Reason.EXPIRED, message, Severity.FAILED, expiry.at))
    images = next((each.images for each in nodes if vault and each.node == vault.node), ())
    status = MeshStatus(
        mesh=mesh.name,
        seq=head.deploy.seq,
        commit=head.approval.source.commit,
        nodes=_naming_former_leads(nodes, published),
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
        lacks_request_log=not mesh.request_log,
        lacks_error_excerpts=not mesh.error_excerpts,
        lacks_webhooks=not mesh.notify,
        is_demo=demo_folder(published.checkout.folder) is not None,
        previews={id_ for id_, each in published.record.assignments.items() if each.disposable},
        copies=replicated_copies(published.record),
        open_transfers=published.record.transfers.keys(),
        repairs=published.repairs(_possibly_lost(nodes, published)),
        is_old=is_old_format(head.deploy.formats) or is_old_mesh(mesh, published.record),
    )
    status = with_declared_backups(status, declared.values())
    status = replace(status, watcher_command=_watcher_command(status, mesh))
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


def _watcher_command(status: MeshStatus, mesh: Mesh) -> str:
    """Return the command that gives a mesh's only alerts service a watcher, if it can have one."""
    leads = set(map(status.lead_of, status.alerters))
    if len(leads) != 1 or (lead := leads.pop()) in status.copies:
        return ""
    watcher = choose_watcher(mesh, [node_of(lead)])
    return f"gitmesh set {module_of(lead)} replicas={watcher} --sync" if watcher else ""


def _naming_former_leads(nodes: Sequence[NodeStatus], published: PublishedMesh) -> list[NodeStatus]:
    """Add to a new lead's wait the nodes that it waits for, which its own node does not know."""
    paused = {each.node for each in nodes if each.paused}

    def explain(wait: Condition) -> Condition:
        if wait.reason is not Reason.AWAITS_ROLLOUT:
            return wait
        former = map(node_of, published.record.of(wait.subject).former_leads)
        names = join_with_and([f"{each} (paused)" if each in paused else each for each in former])
        return replace(wait, message=f"{wait.message}; it waits for {names}") if names else wait

    return [replace(each, conditions=list(map(explain, each.conditions))) for each in nodes]


def _unfinished_removals(mesh: Mesh) -> Iterator[str]:
    """Yield a warning for each planned removal. A lost node fails until its services have moved."""
    for name, node in sorted(mesh.nodes.items()):
        if node.successor and node.is_member:
            command = f"gitmesh node remove {name}"
            yield (
                f"the removal of {name} is not finished; to continue: {command} --to {node.successor}; "
                f"to cancel: {command} --cancel"
            )


def deployment_status(published: PublishedMesh) -> MeshStatus:
    """Return the status without the parts that need a clone, such as the conditions of main."""
    head, record, declared = published.head, published.record, published.outlines()
    nodes = node_statuses(published, declared)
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
        is_old=is_old_format(head.deploy.formats),
    )


def fetch_exposed_secrets(checkout: Checkout, resolution: Resolution) -> set[str]:
    """Return the secrets whose revoked value may still work, including revocations that only `checkout`
    has. If origin cannot be read, every forced rotation counts as unfinished."""
    forced = {id_ for id_, nodes in checkout.mesh.cut_off.items() if nodes}
    if forced or any(each.state == "revoked" for each in checkout.mesh.nodes.values()):
        with suppress(CommandError, VerificationError, RepoError):
            published = fetch_verified(checkout, None)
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


def _expiries(head: Head, newest: Root, controller: str) -> Iterator[Expiry]:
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
    yield Expiry(
        f"deploy {deploy.seq}",
        deploy.expires,
        "gitmesh deploy",
        stages,
        renewed=deploy.issued,
        controller=controller,
    )
