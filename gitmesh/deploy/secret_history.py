"""Determine from the deploy branch which secrets a node or person has ever received (G14).

A slice lists the secrets that its node receives. The vault node's slice lists every secret and every reveal.
Each deploy holds its predecessor's digest and the current deploy is signed, so a git host cannot omit a
deploy undetected.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import groupby, pairwise
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.model import size_limits
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.deploy.content import RECORD_PATH
from gitmesh.deploy.irreversible import unverified_slice
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.repo.git.history import blob_ids_at, files_at, first_parents, removed_files
from gitmesh.repo.git.objects import folders_of
from gitmesh.trust import canonical
from gitmesh.trust.anchor import root_chain
from gitmesh.trust.document_bytes import read_slice_index
from gitmesh.trust.documents import NodeState, Root, SecretKind, shard_of
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.parts import SLICE, join_document, part_digests
from gitmesh.trust.people import personal_keys


class ReceivedSecret(Struct, frozen=True):
    """A received secret: its id at the time, the highest generation received, and its source."""

    id: str
    generation: int
    assignment: str
    kind: SecretKind
    applier: str | None
    handed: str | None


class SecretHistory(Struct):
    """The secrets that a node or person `received`, keyed by stable id (`Record.known_as`).

    `whole_store` means access to the vault's store and therefore to every handed file. `handed` holds the
    digests of the handed files received, and `opens` the age recipients whose files the party can decrypt.
    `gap` describes any missing history. `last_deploy` is the number of the last deploy that gave each secret.
    """

    received: dict[str, ReceivedSecret] = field(default_factory=dict)
    whole_store: bool = False
    gap: str = ""
    handed: set[str] = field(default_factory=set)
    opens: set[str] = field(default_factory=set)
    last_deploy: dict[str, int] = field(default_factory=dict)

    def add_secret(self, known_as: str, id_: str, entry: Json) -> None:
        """Record that the secret in a slice `entry` was received, keeping the highest generation."""
        before, generation = self.received.get(known_as), entry["generation"]
        if "handed_sha256" in entry:
            self.handed.add(entry["handed_sha256"])
        if before is None or before.generation < generation:
            kind, applier, handed = SecretKind(entry["kind"]), entry.get("applier"), entry.get("handed")
            self.received[known_as] = ReceivedSecret(
                id=id_,
                generation=generation,
                assignment=entry["assignment"],
                kind=kind,
                applier=applier,
                handed=handed,
            )


class RotationRequest(Struct, frozen=True):
    """The deploy that first requested a generation of a secret, with the secret's provider and its count
    of `fresh` starts at that time."""

    approval_seq: int
    issued: int
    applier: str | None
    begun: int


class _PastDeploy(Struct, frozen=True):
    """A deploy's commit in `cache`, with its number, trust root version and approval digest."""

    cache: Path
    commit: str
    seq: int
    root: int
    approval: str
    approval_seq: int
    issued: int


def received_by_node(origin: Origin, names: Collection[str]) -> SecretHistory:
    """Return the secrets that a machine received while not revoked, under any of its names and keys.

    Raises `VerificationError` and `RepoError`.
    """
    with origin.lock():
        remote, found = origin.fetch_state(readers=False), SecretHistory()
        return _collect_for_node(_trust_roots(remote), _verified_deploys(remote, found), found, names)


def _trust_roots(remote_state: RemoteState) -> list[Root]:
    return [each.root for each in root_chain(remote_state.roots)]


def _collect_for_node(
    roots: Sequence[Root], deploys: Sequence[_PastDeploy], found: SecretHistory, names: Collection[str]
) -> SecretHistory:
    """Add the secrets received under `names` or earlier names of the machine to `found`, and return it."""
    waiting, done = list(names), set[str]()
    while waiting:
        name = waiting.pop()
        if name not in done:
            done.add(name)
            _collect_secrets(deploys, found, name, _secrets_unless_revoked)
            waiting += _previous_names(deploys, name)
    vaults = [each for each in roots if each.roles.vault.node in done]
    found.whole_store = bool(vaults)
    # A later vault with the same node name belongs to another machine.
    under = {each.root for each in deploys}
    found.opens = {each.roles.vault.age for each in vaults if each.version in under}
    return found


def received_by_person(origin: Origin, keys: Collection[str]) -> SecretHistory:
    """Return the secrets revealed to any of the public `keys`, or all secrets for a recovery key.

    Keys are spelled as in the trust root. Raises `VerificationError` and `RepoError`.
    """
    with origin.lock():
        remote, found = origin.fetch_state(readers=False), SecretHistory()
        return _collect_for_person(_trust_roots(remote), _verified_deploys(remote, found), found, keys)


def _collect_for_person(
    roots: Sequence[Root], deploys: Sequence[_PastDeploy], found: SecretHistory, keys: Collection[str]
) -> SecretHistory:
    """Add the secrets revealed to or recoverable by `keys` to `found`, and return it."""
    recovers = {each.version for each in roots if not set(keys).isdisjoint(each.recovery.age)}
    found.whole_store = bool(recovers)
    found.opens = {key for each in roots for key in each.recovery.age if key in keys}
    # Secrets are revealed only to keys in the trust root.
    named = {each.version for each in roots if not personal_keys(each).isdisjoint(keys)}

    def received_secrets(root: int, slice_: Json) -> Collection[str]:
        every = root in recovers
        return [id_ for id_, each in slice_["secrets"].items() if every or each.get("reveal") in keys]

    for node in {each.roles.vault.node for each in roots}:
        _collect_secrets([each for each in deploys if each.root in named], found, node, received_secrets)
    return found


class DeployHistory:
    """All deploys up to the current one, read once to answer queries about several nodes or people.

    Every method may raise `VerificationError` and `RepoError`.
    """

    def __init__(self, remote_state: RemoteState) -> None:
        self._remote_state = remote_state
        self.roots = _trust_roots(remote_state)

    @cached_property
    def _deploys(self) -> Sequence[_PastDeploy]:
        return _verified_deploys(self._remote_state, SecretHistory())

    def of_person(self, keys: Collection[str]) -> SecretHistory:
        """Return the secrets revealed to or recoverable by `keys`."""
        return _collect_for_person(self.roots, self._deploys, SecretHistory(), keys)

    def of_node(self, name: str) -> SecretHistory:
        """Return the secrets that the machine called `name` received while not revoked."""
        return _collect_for_node(self.roots, self._deploys, SecretHistory(), [name])

    def find_requests(self, generations: Mapping[str, int]) -> dict[str, RotationRequest]:
        """Return the deploy that first requested each of `generations`, if any, by stable secret id."""
        found, pending = dict[str, RotationRequest](), generations
        for deploy, (slice_, record) in self._vault_slices() if pending else ():
            requested = {}
            for id_, entry in slice_["secrets"].items():
                known = _known_as(record, id_)
                if pending.get(known) == entry["generation"]:
                    requested[known] = entry["generation"]
                    counts = record["assignments"].get(entry["assignment"], {}).get("begun", {})
                    begun = counts.get(id_.rpartition(".")[2], 0)
                    found[known] = RotationRequest(
                        deploy.approval_seq, deploy.issued, entry.get("applier"), begun
                    )
            if not (pending := requested):
                break
        return found

    def find_later_requests(self, party: SecretHistory) -> dict[str, int]:
        """Return when each secret's last rotation was requested, if that was after `party` received it.

        The keys are stable ids. Requests count even if they were deleted again.
        """
        times = {}
        wanted = {known: each.generation + 1 for known, each in party.received.items()}
        for deploy, (slice_, record) in self._vault_slices():
            for id_, entry in slice_["secrets"].items():
                known = _known_as(record, id_)
                is_later = known in wanted and deploy.seq > party.last_deploy[known]
                if is_later and entry["generation"] >= wanted[known]:
                    wanted[known], times[known] = entry["generation"], deploy.issued
        return times

    def _vault_slices(self) -> Iterator[tuple[_PastDeploy, tuple[Json, Json]]]:
        """Yield each deploy that changed the vault's slice, newest first, with that slice and the record."""
        vaults = {each.version: each.roles.vault.node for each in self.roots}
        for node, deploys in groupby(self._deploys, lambda each: vaults.get(each.root, "")):
            runs = groupby(_with_slice_ids(list(deploys), node), lambda each: each[1])
            changes = [list(run)[-1][0] for blob, run in runs if blob is not None]
            yield from zip(changes, _verified_slices_and_records(changes, node), strict=True)

    def departing_nodes(self, mesh: Mesh) -> list[str]:
        """Return the deployed nodes that were removed from `mesh`, excluding renamed nodes."""
        files = self._remote_state.seen.files
        names = {path.split("/")[1] for path in files if path.startswith("nodes/")}
        names -= {*mesh.nodes, *(each.was for each in mesh.nodes.values())}
        signing_keys = _node_signing_keys(mesh)
        return sorted(
            name
            for name in names
            if (slice_ := unverified_slice(files, name)) and slice_.sign not in signing_keys
        )

    def departed_nodes(self, mesh: Mesh) -> Iterator[tuple[str, SecretHistory]]:
        """Yield (last name, received secrets) for each machine removed by a deploy and not back in `mesh`."""
        remote_state = self._remote_state
        if remote_state.seen.commit is None:
            return
        last = (
            read_slice_index(each)
            for each in removed_files(remote_state.cache, remote_state.seen.commit, "nodes/*/slice.json")
        )
        signing_keys = _node_signing_keys(mesh)
        for name in sorted({each.node for each in last if each.sign not in signing_keys}):
            deploys = self._deploys
            for at, ((after, later_slice_id), (before, was)) in enumerate(
                pairwise(_with_slice_ids(deploys, name))
            ):
                if (
                    later_slice_id is None
                    and was is not None
                    and not _is_still_member(name, before, after, signing_keys)
                ):
                    yield name, _collect_for_node(self.roots, deploys[at + 1 :], SecretHistory(), [name])


def _node_signing_keys(mesh: Mesh) -> set[str]:
    return {each.keys.sign for each in mesh.nodes.values() if each.keys is not None}


def _is_still_member(
    node: str, before: _PastDeploy, after: _PastDeploy, signing_keys: Collection[str]
) -> bool:
    """Return whether `node` was only renamed between two deploys, or its key is in `signing_keys`."""
    cache = before.cache
    new = set(folders_of(cache, after.commit, "nodes")) - set(folders_of(cache, before.commit, "nodes"))
    places = [f"{before.commit}:nodes/{node}", *(f"{after.commit}:nodes/{each}" for each in new)]
    blobs = files_at(cache, [f"{each}/slice.json" for each in places])
    own_key, *others = (read_slice_index(each).sign for each in blobs if each is not None)
    return own_key in others or own_key in signing_keys


def requested_before_revocation(origin: Origin) -> SecretHistory:
    """Return the secrets requested from the deployed vault before its node was first revoked.

    Raises `VerificationError` and `RepoError`.
    """
    with origin.lock():
        remote, found = origin.fetch_state(readers=False), SecretHistory()
        vault = remote.published.trusted.root.roles.vault
        versions = {each.root.version for each in root_chain(remote.roots) if each.root.roles.vault == vault}

        def received_secrets(root: int, slice_: Json) -> Collection[str]:
            if slice_["state"] == NodeState.REVOKED:
                found.received.clear()  # deploys are read newest first, so these followed the revocation
            return _secrets_unless_revoked(root, slice_)

        _collect_secrets(
            [each for each in _verified_deploys(remote, found) if each.root in versions],
            found,
            vault.node,
            received_secrets,
        )
        return found


def _secrets_unless_revoked(_: int, slice_: Json) -> Collection[str]:
    return () if slice_["state"] == NodeState.REVOKED else list(slice_["secrets"])


def _verified_deploys(remote_state: RemoteState, found: SecretHistory) -> Sequence[_PastDeploy]:
    """Return the deploys newest first, following the digest chain. Set `found.gap` if the chain breaks."""
    if remote_state.head is None or remote_state.seen.commit is None:
        return ()
    commits = first_parents(remote_state.cache, remote_state.seen.commit)
    blobs = files_at(remote_state.cache, [f"{each}:deploy.json" for each in commits])
    wanted, last, seq = remote_state.head.deploy_sha256, "", remote_state.head.deploy.seq
    deploys = []
    for commit, blob in zip(commits, blobs, strict=True):
        deploy = read_unverified(blob or b"", DocumentKind.DEPLOY, size_limits.HEAD)
        if deploy.digest == last:
            continue  # a merge of someone else's push, with no new deploy
        if deploy.digest != wanted:
            break
        payload = deploy.payload
        last, wanted, seq = wanted, payload["prev"], payload["seq"]
        deploys.append(
            _PastDeploy(
                cache=remote_state.cache,
                commit=commit,
                seq=seq,
                root=payload["root_version"],
                approval=payload["approval_sha256"],
                approval_seq=payload["approval_seq"],
                issued=payload["issued"],
            )
        )
    if wanted:
        found.gap = f"the deploy branch is missing the deploys before deploy {seq}"
    return deploys


def _collect_secrets(
    deploys: Sequence[_PastDeploy],
    found: SecretHistory,
    node: str,
    received: Callable[[int, Json], Collection[str]],
) -> None:
    """Add to `found` the secrets that `received(root version, slice)` selects from each slice of `node`."""
    # Read a slice only once while it stays unchanged across deploys.
    runs = groupby(_with_slice_ids(deploys, node), lambda each: (each[1], each[0].root))
    last = [next(run)[0] for (name, _), run in runs if name is not None]
    for deployed, (slice_, record) in zip(last, _verified_slices_and_records(last, node), strict=True):
        for id_ in received(deployed.root, slice_):
            of = slice_["secrets"][id_].get("of", id_)
            known = _known_as(record, of)
            found.add_secret(known, of, slice_["secrets"][id_])
            found.last_deploy[known] = max(found.last_deploy.get(known, 0), deployed.seq)


def _known_as(record: Json, secret: str) -> str:
    """Return a secret's stable id like `Record.known_as`. Decoding thousands of records takes minutes."""
    assignment, _, name = secret.partition(".")
    kept = record["assignments"].get(assignment)
    return secret if kept is None else f"{kept['as']}.{kept.get('was', {}).get(name, name)}"


def _with_slice_ids(deploys: Sequence[_PastDeploy], node: str) -> Iterator[tuple[_PastDeploy, str | None]]:
    """Yield each deploy with the blob id of the node's slice, or None if it has no such slice."""
    if deploys:
        path, commits = f"nodes/{node}/slice.json", [each.commit for each in deploys]
        yield from zip(deploys, blob_ids_at(deploys[0].cache, commits, path), strict=True)


def _verified_slices_and_records(deploys: Sequence[_PastDeploy], node: str) -> Iterator[tuple[Json, Json]]:
    """Yield (the node's slice, the record) for each deploy, verified against its approval's digests."""
    if not deploys:
        return
    cache, approvals = deploys[0].cache, []
    for deployed, blob in zip(
        deploys, files_at(cache, [f"{each.commit}:approval.json" for each in deploys]), strict=True
    ):
        opened = read_unverified(blob or b"", DocumentKind.APPROVAL, size_limits.HEAD)
        _check_digest(opened.digest, deployed.approval, deployed)
        approvals.append(opened.payload)
    shards = [shard_of(node, len(each["shards"])) for each in approvals]
    files = files_at(
        cache,
        [
            f"{deployed.commit}:{path}"
            for deployed, shard in zip(deploys, shards, strict=True)
            for path in (f"shards/{shard}.json", f"nodes/{node}/slice.json", RECORD_PATH)
        ],
    )
    for deployed, approval, name in zip(deploys, approvals, shards, strict=True):
        shard, slice_, record = (next(files) or b"" for _ in range(3))
        _check_digest(canonical.digest(shard), approval["shards"][name], deployed)
        _check_digest(canonical.digest(slice_), json.loads(shard)["nodes"].get(node), deployed)
        _check_digest(canonical.digest(record), approval["record_sha256"], deployed)
        paths = [SLICE.part_path(each) for each in part_digests(slice_)]
        blobs = files_at(cache, [f"{deployed.commit}:nodes/{node}/{each}" for each in paths])
        parts = {path: blob or b"" for path, blob in zip(paths, blobs, strict=True)}
        yield join_document(SLICE, json.loads(slice_), parts), json.loads(record)


def _check_digest(digest: str, approved: str, deployed: _PastDeploy) -> None:
    if digest != approved:
        raise VerificationError(
            VerificationReason.DIGEST,
            f"deploy {deployed.seq}: the content of the deploy branch does not match the approval",
        )


def _previous_names(deploys: Sequence[_PastDeploy], node: str) -> Iterator[str]:
    """Yield the names that the machine had just before it became `node`, matched by signing key."""
    for (after, later_slice_id), (before, missing) in pairwise(_with_slice_ids(deploys, node)):
        if later_slice_id is None or missing is not None:
            continue
        names = sorted(folders_of(before.cache, before.commit, "nodes"))
        (own_slice,) = files_at(before.cache, [f"{after.commit}:nodes/{node}/slice.json"])
        others = files_at(before.cache, [f"{before.commit}:nodes/{each}/slice.json" for each in names])
        sign = read_slice_index(own_slice or b"").sign
        yield from (
            name
            for name, blob in zip(names, others, strict=True)
            if blob is not None and read_slice_index(blob).sign == sign
        )
