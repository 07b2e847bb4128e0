"""Build each node's part of an approval: its keys, its declaration's digest and its secrets.

The vault works only from approvals, so its node's slice lists every secret in the mesh, with how to generate
it and who receives it. Other slices list only the secrets that their node receives.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gitmesh.core.data.orphans import moved_to
from gitmesh.core.model.codec import VERSION
from gitmesh.core.model.declaration import Declaration, SecretSpec
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json, Mesh, Node
from gitmesh.core.model.replicas import assignment_nodes, copy_ids
from gitmesh.core.resolve.bindings import ResolvedSecret, generation_of
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.trust import canonical
from gitmesh.trust.documents import Slices, shard_of


def build_slices(
    resolution: Resolution, declarations: Mapping[str, Declaration], blobs: Mapping[str, bytes]
) -> dict[str, Json]:
    """Return the slice of each enrolled node. `blobs` are the declarations' published bytes."""
    mesh = resolution.mesh
    holder = resolution.holders.get("mesh-vault")
    vault = None if holder is None else node_of(holder)
    recipients, left = _recipients_by_secret(declarations), _departures_by_node(resolution)
    grants: dict[str, dict[str, Json]] = {}
    for _, each in sorted(mesh.assignments.items()):
        for id_ in copy_ids(each) if each.grants else ():
            grants.setdefault(node_of(id_), {})[id_] = sorted(each.grants)
    found = {}
    for name, node in sorted(mesh.nodes.items()):
        if node.keys is not None:
            readers = recipients if name == vault else {}
            fields = _slice_fields(resolution, node, declarations[name], readers, left.get(name, {}))
            found[name] = {
                **fields,
                "declaration_sha256": canonical.digest(blobs[name]),
                "grants": grants.get(name, {}),
            }
    return found


def shard_count(nodes: int) -> int:
    """Return the smallest power of two that gives an average of at most 128 nodes per shard."""
    count = 1
    while count * 128 < nodes:
        count *= 2
    return count


def build_shards(slice_blobs: Mapping[str, bytes], network: bytes) -> dict[str, Slices]:
    """Distribute the slices' digests over shards that also bind `network`. Return them by number."""
    count = shard_count(len(slice_blobs))
    found: dict[str, dict[str, str]] = {str(number): {} for number in range(count)}
    for node, blob in sorted(slice_blobs.items()):
        found[shard_of(node, count)][node] = canonical.digest(blob)
    digest = canonical.digest(network)
    return {number: Slices(nodes, digest) for number, nodes in found.items()}


def _slice_fields(
    resolution: Resolution,
    node: Node,
    declaration: Declaration,
    recipients: Mapping[str, Mapping[str, SecretSpec]],
    left: Mapping[str, Json],
) -> dict[str, Json]:
    """Return a node's slice without its grants and declaration digest. Only the vault has `recipients`."""
    assert node.keys is not None
    mesh = resolution.mesh
    secrets = {
        each: _secret_entry(mesh, resolution.secrets[each], recipients.get(each, {}))
        for each in sorted({*recipients, *declaration.secrets})
    }
    for each, spec in declaration.secrets.items():
        secrets[each]["role"] = _slice_role(spec)
        if "apply" in spec.role and (cut := _cut_off_nodes(mesh, resolution.secrets[each])) is not None:
            secrets[each]["cut_off"] = cut
    for each in _hash_sources(resolution, recipients):
        secrets.setdefault(each, _secret_entry(mesh, resolution.secrets[each], {}))
    fields: dict[str, Json] = {
        "v": VERSION,
        "node": node.name,
        "sign": node.keys.sign,
        "seal": node.keys.seal,
        "epoch": node.keys.epoch,
        "state": node.state,
        "answers_from": _answer_signers(mesh, declaration),
        "secrets": secrets,
        **({"left": left} if left else {}),
    }
    if node.pause is not None:
        fields["pause"] = {"reason": node.pause.reason, "until": node.pause.ends}
    return fields


def _departures_by_node(resolution: Resolution) -> dict[str, dict[str, Json]]:
    """Return, by node, the assignments that left it, each with its own node's key if available.

    An assignment has left if its resource is orphaned, or it `moved` to another provider or from a directory
    being purged (D5, D9). Assignments that must stop elsewhere before their data arrives are included (G8).
    """
    mesh, record = resolution.mesh, resolution.record
    found: dict[str, dict[str, Json]] = {}

    def leaves(assignment: str) -> dict[str, Json]:
        """Return the signing key and epoch of the assignment's node, or {} if it has no trusted key."""
        node = mesh.nodes.get(node_of(assignment))
        keys = None if node is None or node.state == "revoked" else node.keys
        return {} if keys is None else {"sign": keys.sign, "epoch": keys.epoch}

    for each in (*record.orphans.values(), *record.purging.values()):
        if each.kind == "resource":
            # An existing assignment changed or dropped its provider, so do not wait for it to stop.
            moved = {"moved": True} if each.assignment in record.assignments else {}
            found.setdefault(each.node, {})[each.assignment] = {**leaves(each.assignment), **moved}
    for each in record.purging.values():
        if id_ := moved_to(record, each):
            found.setdefault(each.node, {})[id_] = {**leaves(id_), "moved": True}
    for id_, entry in record.assignments.items():
        for provider in entry.leaving.values():
            found.setdefault(node_of(provider), {})[id_] = {**leaves(id_), "moved": True}
        writers = (each.spec.writer for each in record.transfers_of(entry.as_))
        for old in (*entry.ran_as, *(each for each in writers if each and node_of(each) != node_of(id_))):
            found.setdefault(node_of(id_), {}).setdefault(old, leaves(old))
    return found


def _secret_entry(
    mesh: Mesh, secret: ResolvedSecret, recipients: Mapping[str, SecretSpec]
) -> dict[str, Json]:
    """Return a secret's slice entry. Only the vault's slice passes `recipients`."""
    entry: dict[str, Json] = {
        "kind": secret.kind,
        "generation": generation_of(mesh, secret),
        "contract_sha256": canonical.digest(canonical.encode(dict(secret.schema))),
        "assignment": secret.assignment,
        "field": secret.field,
        "schema": secret.schema,
        "form": secret.form,
        "takes": secret.takes,
        "rotation": secret.rotation,
    }
    optional = {
        "length": secret.length,
        "applier": secret.applier,
        "of": secret.of,
        "logins": None if secret.logins is None else list(secret.logins),
    }
    entry |= {key: value for key, value in optional.items() if value is not None}
    if secret.handed is not None:
        entry["handed"] = secret.handed
        entry["handed_sha256"] = mesh.handed[secret.handed]
    if recipients:
        entry["recipients"] = [
            {"node": node, "role": _slice_role(spec)} for node, spec in sorted(recipients.items())
        ]
        if secret.id in mesh.abandon:
            entry["abandon"] = True
        if secret.id in mesh.cut_off:
            entry["cut_off"] = list(mesh.cut_off[secret.id])
        if secret.max_age is not None:
            entry["max_age"] = secret.max_age
        if secret.id in mesh.reveals:  # strip the key's comment
            entry["reveal"] = " ".join(mesh.reveals[secret.id].split()[:2])
    return entry


def _cut_off_nodes(mesh: Mesh, secret: ResolvedSecret) -> list[str] | None:
    """Return the nodes that immediately lose the login and its sessions, or None if nothing is urgent.

    A revoked consumer node is always included, unless a copy on another node still needs the login. An
    emergency rotation may have an empty list.
    """
    running = assignment_nodes(mesh, secret.assignment)
    stolen = running if all(mesh.nodes[each].state == "revoked" for each in running) else []
    nodes = mesh.cut_off.get(secret.id)
    return None if nodes is None and not stolen else sorted({*(nodes or ()), *stolen})


def _hash_sources(resolution: Resolution, secrets: Iterable[str]) -> set[str]:
    """Return the secrets that `secrets` are hashes of. The vault generates them even without recipients."""
    found = (resolution.secrets[each].of for each in secrets)
    return {each for each in found if each is not None}


def _slice_role(spec: SecretSpec) -> str:
    """Return a node's role for a secret, reducing `apply+present` to `apply`.

    If provider and consumer share a node, one file serves both; the rotation phase limits the consumer.
    """
    return "apply" if spec.role == "apply+present" else spec.role


def _recipients_by_secret(declarations: Mapping[str, Declaration]) -> dict[str, dict[str, SecretSpec]]:
    """Return, by secret, the nodes that use or apply it, with their specs."""
    found: dict[str, dict[str, SecretSpec]] = {}
    for node, declaration in sorted(declarations.items()):
        for secret, spec in declaration.secrets.items():
            found.setdefault(secret, {})[node] = spec
    return found


def _answer_signers(mesh: Mesh, declaration: Declaration) -> dict[str, Json]:
    """Return the key and epoch of each node whose answers are accepted, excluding revoked nodes (F4)."""
    found: dict[str, Json] = {}
    called = (node_of(id_) for spec in declaration.assignments.values() for id_ in spec.called)
    for name in (*(spec.node for spec in declaration.answers.values()), *called):
        node = mesh.nodes[name]
        if node.keys is not None and node.state != "revoked":
            found[name] = {"sign": node.keys.sign, "epoch": node.keys.epoch}
    return found
