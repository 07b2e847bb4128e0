"""Find the credentials that a revoked node or key received and that may still work (D3, G14).

The vault's indexes give each secret's phase but not its generation. The deploy history supplies the rest: the
generation that a node received, and the approval that first requested a later one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache

from gitmesh.core.declare.internal_secrets import internal_secrets
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.replicas import assignment_nodes
from gitmesh.core.model.rotation import MAX_AGE_SPREAD, Phase
from gitmesh.core.resolve.bindings import ResolvedSecret
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.secret_history import DeployHistory, RotationRequest
from gitmesh.trust.vault_index import VaultIndex


def find_exposed_credentials(
    history: DeployHistory, resolution: Resolution, indexes: Sequence[VaultIndex]
) -> Iterator[Condition]:
    """Yield a failed condition for each revoked credential that may still work.

    `indexes` belong to the nodes that are not revoked. Raises VerificationError and RepoError.
    """
    mesh, known_as = resolution.mesh, resolution.record.known_as
    forced = {id_ for id_ in resolution.secrets if mesh.cut_off.get(id_) and mesh.rotations.get(id_)}
    messages = dict.fromkeys(forced, "has a revoked value that works until its provider removes it")
    unrequested = set()
    later_requests = cache(lambda node: history.find_later_requests(history.of_node(node)))
    internal = cache(lambda: internal_secrets(resolution))
    for node, secret, received in _received_by_revoked_nodes(history, resolution):
        requested = mesh.rotations.get(secret.id, 0)
        if requested <= received and secret.own and secret.id in internal():
            continue  # `--lost` keeps it
        is_next = requested == received + 1 and secret.id not in forced
        message = f"still has the value that the revoked node {node} received"
        is_shared = len(assignment_nodes(mesh, secret.assignment)) > 1
        advice = " (add --lost if it is dead and not compromised)" if is_shared else ""
        repeat = f"repeat the revocation{advice}: gitmesh node revoke {node}"
        # Unassigning a service deletes its requests, but the vault keeps its values.
        if requested <= received and (issued := later_requests(node).get(known_as(secret.id))):
            if _is_made_since(secret, issued, indexes):
                continue
            message = f"may still have the value that the revoked node {node} received"
        if requested <= received or (is_next and secret.id in mesh.abandon):
            unrequested.add(secret.id)
            messages[secret.id] = f"{message}; to replace it, {repeat}"
        elif is_next:
            messages[secret.id] = (
                f"has not finished replacing the value that the revoked node {node} received"
            )
            # The command would lock out the surviving copies, which the rotation is moving.
            if secret.applier and not is_shared:
                messages[secret.id] += f"; only if that is stuck, {repeat}"
    requests = history.find_requests(
        {known_as(id_): mesh.rotations[id_] for id_ in messages.keys() - unrequested}
    )
    for id_, message in sorted(messages.items()):
        request = requests.get(known_as(id_))
        if request is None or not _is_replaced(resolution.secrets[id_], request, resolution, indexes):
            since = request.issued if request else 0
            on = _lost_provider(resolution.secrets[id_], resolution)
            yield Condition(id_, Reason.CREDENTIAL_EXPOSED, message, Severity.FAILED, since, on=on)


def _lost_provider(secret: ResolvedSecret, resolution: Resolution) -> str:
    """Return the secret's provider if `node remove --lost` has yet to move it, or else an empty string."""
    provider = secret.applier or ""
    node = resolution.mesh.nodes.get(node_of(provider))
    return provider if node and node.state == "revoked" and node.successor else ""


def _received_by_revoked_nodes(
    history: DeployHistory, resolution: Resolution
) -> Iterator[tuple[str, ResolvedSecret, int]]:
    """Yield node, secret and the last generation received, for the secrets that the vault can rotate."""
    for name, node in sorted(resolution.mesh.nodes.items()):
        # `node replace` also revokes, but deliberately keeps the secrets for the machine that enrols next.
        if node.state != "revoked" or node.retired or node.enrol is not None:
            continue
        received = history.of_node(name).received
        for secret in resolution.secrets.values():
            found = received.get(resolution.record.known_as(secret.id))
            if found and secret.handed is None and secret.rotation != "never":
                yield name, secret, found.generation


def _newest_index(secret: ResolvedSecret, indexes: Sequence[VaultIndex]) -> VaultIndex | None:
    holders = (each for each in indexes if secret.id in each.secrets)
    return max(holders, key=lambda each: each.issued, default=None)


def _is_made_since(secret: ResolvedSecret, time: int, indexes: Sequence[VaultIndex]) -> bool:
    """Return whether the vault gives out no value from before `time`, and awaits the removal of none."""
    index = _newest_index(secret, indexes)
    if index is None:
        return any(each.issued >= time for each in indexes)  # unless the vault has not run since
    entry = index.secrets[secret.id]
    return entry.made is not None and entry.made >= time and entry.phase != Phase.RETIRE


def _is_replaced(
    secret: ResolvedSecret, request: RotationRequest, resolution: Resolution, indexes: Sequence[VaultIndex]
) -> bool:
    """Return whether the vault has completed the requested rotation."""
    index = _newest_index(secret, indexes)
    if index is None:
        return secret.applier is None  # no service in the mesh accepts it
    if index.approval_seq < request.approval_seq:
        return False
    entry = index.secrets[secret.id]
    is_moving = entry.phase == Phase.ENSURE and entry.next is not None and entry.by != secret.applier
    if is_moving and entry.by != request.applier and (entry.made or 0) >= request.issued:
        return True  # the provider's successor has the requested value, and a later move rotates it again
    return entry.phase == Phase.CURRENT or _has_later_cause(secret, request, resolution, entry.since or 0)


def _has_later_cause(
    secret: ResolvedSecret, request: RotationRequest, resolution: Resolution, since: int
) -> bool:
    """Return whether `max-age`, `fresh` or a new provider, not `request`, began the rotation at `since`."""
    if secret.max_age is not None and since - request.issued >= secret.max_age * (1 - MAX_AGE_SPREAD):
        return True
    provider = resolution.mesh.nodes.get(node_of(request.applier or ""))
    if provider is not None and provider.state == "revoked":
        return False  # the requested rotation could not finish there
    begun = resolution.record.of(secret.assignment).begun.get(secret.id.rpartition(".")[2], 0)
    return (secret.applier, begun) != (request.applier, request.begun)
