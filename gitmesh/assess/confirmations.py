"""What the nodes, the edges and the vault have confirmed about the deployed revisions. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import BEHIND, PAUSED, STALE, STOPPED, UNKNOWN, MeshStatus, NodeStatus
from gitmesh.core.model import codec
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue, waiting_condition
from gitmesh.core.model.confirmation import Confirmations, CopyConfirmation
from gitmesh.core.model.declaration import MESH_MODULE, Declaration
from gitmesh.core.model.revision import copy_digest, request_digest, secret_version
from gitmesh.core.model.rotation import Phase
from gitmesh.trust.documents import Slice
from gitmesh.trust.vault_index import VaultIndex

UNREPORTED_STATES = (BEHIND, PAUSED, STALE, UNKNOWN)
"""In these states, a node's report does not tell what has become of an assignment."""


def confirmed_copy(status: MeshStatus, node: NodeStatus, id_: str) -> CopyConfirmation | None:
    """Return what the node confirms about the copy's deployed revision, or None."""
    if not node.has_accepted(status.seq) or node.assignments.get(id_, UNKNOWN) in UNREPORTED_STATES:
        return None
    return node.confirmed.copies.get(id_) if node.confirmed else None


def has_routes(status: MeshStatus, node: NodeStatus, edge: str, lead: str) -> bool | None:
    """Return whether the copy `edge` on `node` serves the service's routes with all their certificates.

    None means that an older or a summarised report cannot tell.
    """
    if lacks_certificate(node, lead):
        return False
    if node.confirmed is None:
        return None
    if node.confirmed.routes is None:
        is_current = node.has_accepted(status.seq) and serving_version(node, edge) is Serving.CURRENT
        has_all = all(each.reason is not Reason.AWAITS_CERTIFICATE for each in node.conditions)
        return (is_current and has_all) or None
    uses = (each for each in status.uses if each.route and each.consumer == lead)
    routes = (f"{lead}.{each.requirement}" for each in uses if each.provider == status.lead_of(edge))
    return all(each in node.confirmed.routes for each in routes)


def lacks_certificate(node: NodeStatus, lead: str) -> bool:
    """Return whether an edge on the node has the service's route, but waits for a certificate."""
    return any((each.reason, each.on) == (Reason.AWAITS_CERTIFICATE, lead) for each in node.conditions)


def only_declared_revisions(node: NodeStatus, declaration: Declaration) -> NodeStatus:
    """For a node that runs an earlier declaration, keep the confirmations that hold for this one too."""
    if node.confirmed is None:
        return node
    specs, copies, routes = declaration.assignments, node.confirmed.copies, node.confirmed.routes
    edges = (spec.provides["route"] for spec in specs.values() if "route" in spec.provides)
    requests = {each.to: request_digest(codec.encode(each)) for edge in edges for each in edge.consumers}
    digests = {id_: copy_digest(codec.encode(spec)) for id_, spec in specs.items()}
    current = Confirmations(
        copies={id_: each for id_, each in copies.items() if each.revision == digests.get(id_)},
        routes={to: each for to, each in (routes or {}).items() if each == requests.get(to)},
    )
    return replace(node, confirmed=current, outdated={*copies, *specs} - current.copies.keys())


def with_secret_conditions(
    node: NodeStatus, approved: Slice, index: VaultIndex | None, *, since: int, now: int
) -> NodeStatus:
    """Add a condition for each secret that the vault has rejected, or that has not reached a copy.

    A copy that waits for a secret is not confirmed. `since` is the time of the approval.
    """
    if node.confirmed is None:
        return node
    rejections, waits = [], dict[str, Condition]()
    for subject, secret, version in _secrets_in_use(node, node.confirmed.copies, approved):
        asked, entry = approved.secrets[secret], index.secrets.get(secret) if index else None
        wanted = secret_version(asked.generation, asked.handed_sha256)
        rejected = (index.rejected or {}).get(secret) if index else None
        wait = replace(waiting_condition(subject, "mesh-vault", secret), since=since)
        if rejected and rejected.version == wanted:
            fix = f"to supply the value again: gitmesh hand {asked.handed} --sync"
            message = f"does not get a supplied secret, because the vault rejects {rejected.why}; {fix}"
            rejections.append(
                Condition(subject, Reason.SECRET_REJECTED, message, Severity.FAILED, rejected.since)
            )
        elif not (subject in node.confirmed.copies or subject == node.node) or (
            entry and entry.phase != Phase.CURRENT
        ):
            continue  # the node reports why it cannot start the copy, and a rotation has its own condition
        elif index is None or entry is None:
            waits |= {subject: wait} if version else {}
        elif entry.accepted != wanted:
            waits[subject] = wait
        elif version and version < entry.version:  # a scheduled rotation needs no approval
            waits[subject] = replace(wait, since=max(since, index.issued))
    copies = {id_: each for id_, each in node.confirmed.copies.items() if id_ not in waits}
    return replace(
        node,
        confirmed=replace(node.confirmed, copies=copies),
        outdated={*node.outdated, *waits},
        conditions=[*node.conditions, *rejections, *(escalate_overdue(each, now) for each in waits.values())],
    )


def _secrets_in_use(
    node: NodeStatus, copies: Mapping[str, CopyConfirmation], approved: Slice
) -> Iterator[tuple[str, str, int | None]]:
    """Yield each copy with a secret, and the version that it reads. An owner, or the node, may read none."""
    for id_, copy in copies.items():
        yield from (
            (id_, secret, each) for secret, each in copy.secrets.items() if secret in approved.secrets
        )
    for secret, asked in approved.secrets.items():
        owner = copies.get(asked.assignment)
        should_run = node.assignments.get(asked.assignment, STOPPED) != STOPPED
        if asked.role and should_run and not (owner and secret in owner.secrets):
            yield asked.assignment, secret, None
        elif asked.assignment == f"{MESH_MODULE}@{node.node}":
            yield node.node, secret, None
