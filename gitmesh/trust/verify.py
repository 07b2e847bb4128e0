"""Verify the documents that a pull fetches, in the order that a TUF client uses.

The functions are pure: they take bytes, previously trusted state and the time, and return a result with new
counters. Every pull checks everything against the newest trust root, regardless of earlier results.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from gitmesh import __version__
from gitmesh.core.contract.values import check_value
from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import DecodeError
from gitmesh.core.model.declaration import AnswersSpec, Declaration
from gitmesh.core.model.front_page import RUNNING_VERSION
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.network import NETWORK_PATH
from gitmesh.core.model.record import Record, from_json
from gitmesh.core.model.rotation import SecretVersion
from gitmesh.trust import canonical
from gitmesh.trust.counters import IMPLAUSIBLE_SEQ, NEVER_SEEN, Counters, HighWaterMark
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_shard, read_signed, read_slice
from gitmesh.trust.documents import (
    Answers,
    Approval,
    Deploy,
    NodeState,
    Report,
    Role,
    Root,
    SealedHeader,
    Slice,
    shard_of,
)
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import raw_signing_key
from gitmesh.trust.parts import DECLARATION, EMPTY, SLICE, require_digest, require_file, verified_parts
from gitmesh.trust.root import TrustedRoot, check_root, next_root, root_version_of
from gitmesh.trust.sshsig import raw_key, verifying_keys
from gitmesh.trust.vault_index import INDEX_PARTS, VaultIndex

_MAX_CLOCK_SKEW = 86_400
"""Seconds by which two clocks may differ and still be considered in agreement."""
MAX_MAILBOX_DOCUMENT = 4 << 20
"""The maximum size in bytes of a document from the vault or another node."""


class Bundle(Struct, frozen=True):
    """The unverified deploy files that a node fetched (None if missing), with `roots` by version."""

    approval: bytes | None
    deploy: bytes | None
    shard: bytes | None
    slice: bytes | None
    declaration: bytes | None
    roots: Mapping[int, bytes] = field(default_factory=dict)
    files: Mapping[str, bytes] = field(default_factory=dict)
    """All files by path, including the parts and the network."""

    @classmethod
    def from_files(cls, files: Mapping[str, bytes]) -> Bundle:
        """Build a bundle from the combined files of the `fresh`, shard and node refs."""
        return cls(
            approval=files.get("approval.json"),
            deploy=files.get("deploy.json"),
            shard=files.get("shard.json"),
            slice=files.get("slice.json"),
            declaration=files.get("declaration.json"),
            roots={version: files[path] for path in files if (version := root_version_of(path))},
            files=files,
        )


class OwnKeys(Struct, frozen=True):
    """A node's public keys (`ed25519:…`, `x25519:…`). `epoch` is None if the node does not store one."""

    sign: str
    seal: str
    epoch: int | None = None


class Head(Struct, frozen=True):
    """The verified trust root, deploy and approval, independent of any node's slice."""

    trusted: TrustedRoot
    approval: Approval
    approval_sha256: str
    deploy: Deploy
    deploy_sha256: str
    counters: Counters


class VerifiedBundle(Head, frozen=True):
    """A verified head with one node's slice and approved declaration bytes, and the counters to store."""

    slice: Slice
    declaration: bytes
    parts: Mapping[str, bytes] = field(default_factory=dict)
    """The parts of the slice and declaration, and the network, by path."""

    @property
    def mesh(self) -> str:
        return self.trusted.root.mesh


def verify(
    bundle: Bundle,
    trusted: TrustedRoot,
    counters: Counters,
    *,
    node: str,
    keys: OwnKeys,
    now: int,
    client: str = __version__,
) -> VerifiedBundle:
    """Verify the root, deploy, approval, slice, keys and declaration for `node` at `now` (seconds).

    Raises `VerificationError` with any reason except those for sealed values and answers. The caller then
    leaves its services running (exit code 75) and still stores the roots that `walk_roots` accepts.
    """
    head = verify_head(bundle, trusted, counters, now, client)
    own_slice = open_slice(head.approval, node, bundle.shard, bundle.slice, bundle.files)
    _check_own_slice(own_slice, node, keys)
    declaration = _verify_declaration(bundle.declaration, own_slice)
    parts = {
        **verified_network(bundle.shard or b"", bundle.files),
        **verified_parts(SLICE, bundle.slice or b"", bundle.files),
        **verified_parts(DECLARATION, declaration, bundle.files),
    }
    return VerifiedBundle(**asdict(head), slice=own_slice, declaration=declaration, parts=parts)


def verify_earlier(bundle: Bundle, trusted: TrustedRoot, node: str) -> bytes:
    """Return a previously accepted declaration if the newest root's approvers signed it (S15).

    Sequence number and expiry are ignored, because the node only continues to run this declaration. Raises
    `VerificationError`.
    """
    approval, _ = _read_signed_approval(bundle.approval, trusted.root)
    own_slice = open_slice(approval, node, bundle.shard, bundle.slice, bundle.files)
    verified_network(bundle.shard or b"", bundle.files)
    return _verify_declaration(bundle.declaration, own_slice)


def verified_network(shard: bytes, files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the network by path, if the verified `shard` names one. Raises like `require_digest`."""
    digest = read_shard(shard, size_limits.HEAD).network_sha256
    return {} if digest is None else dict(_verify_network(files.get(NETWORK_PATH), digest))


@lru_cache(maxsize=2)
def _verify_network(blob: bytes | None, digest: str) -> Mapping[str, bytes]:
    """Hash the network once, instead of once for each node."""
    return {NETWORK_PATH: require_digest(blob, NETWORK_PATH, digest)}


def _verify_declaration(blob: bytes | None, own_slice: Slice) -> bytes:
    """Return the declaration's bytes. Raise `VerificationError` unless they match the slice's digest."""
    declaration = require_file(blob, "the declaration", size_limits.DECLARATION)
    if canonical.digest(declaration) != own_slice.declaration_sha256:
        raise VerificationError(
            VerificationReason.DIGEST, "the declaration does not match the approved digest"
        )
    return declaration


def verify_head(
    bundle: Bundle, trusted: TrustedRoot, counters: Counters, now: int, client: str = __version__
) -> Head:
    """Verify the trust roots, deploy and approval, which all nodes share. Raises `VerificationError`."""
    trusted, counters, _ = walk_roots(trusted, bundle.roots, counters)
    counters = discard_future_times(bundle.deploy, trusted, counters, now)
    now = max(now, counters.newest)
    root = trusted.root
    check_root(root, now, client)
    deploy, deploy_sha256 = _verify_deploy(bundle.deploy, trusted, counters, now)
    approval, approval_sha256 = _verify_approval(bundle.approval, trusted, deploy, counters, now)
    kept = replace(
        counters,
        approval=HighWaterMark(approval.seq, approval_sha256),
        deploy=HighWaterMark(deploy.seq, deploy_sha256),
        # Exclude the vault's and nodes' issue times, so that their clocks cannot halt the mesh.
        newest=max(counters.newest, root.issued, approval.issued, deploy.issued),
    )
    return Head(
        trusted=trusted,
        approval=approval,
        approval_sha256=approval_sha256,
        deploy=deploy,
        deploy_sha256=deploy_sha256,
        counters=kept,
    )


def discard_future_times(blob: bytes | None, trusted: TrustedRoot, counters: Counters, now: int) -> Counters:
    """Reset `counters.newest` if the controller signed that time while its clock was wrong.

    The time must be ahead of `now` by more than a deploy's lifetime, and `blob` must be a newer deploy that
    agrees with the local clock. That requires the controller key. Without it, setting a clock back revives
    nothing, because every other newer deploy has a later issue time (S6).
    """
    root = trusted.root
    if blob is None or counters.newest <= now + root.limits.deploy_max_age:
        return counters
    try:
        deploy, _ = _read_signed_deploy(blob, root)
    except VerificationError:
        return counters
    agrees = deploy.issued - _MAX_CLOCK_SKEW <= now < deploy.expires
    return replace(counters, newest=0) if agrees and deploy.seq > counters.deploy.seq else counters


def walk_roots(
    trusted: TrustedRoot, roots: Mapping[int, bytes], counters: Counters
) -> tuple[TrustedRoot, Counters, tuple[TrustedRoot, ...]]:
    """Verify each successor of `trusted`. Return the newest root, new counters, and the accepted roots.

    A node that lost its root restarts from the first, and resets no counter until it passes the version that
    it last trusted (S42). The caller must store the result before verifying anything else. Raises
    `VerificationError`.
    """
    accepted: list[TrustedRoot] = []
    while (blob := roots.get(trusted.root.version + 1)) is not None:
        new = next_root(trusted, blob)
        if new.root.version > counters.root_version:
            counters = _reset_for_new_root(counters, trusted, new)
        trusted = new
        accepted.append(new)
    if trusted.root.version < counters.root_version:
        raise VerificationError(
            VerificationReason.ROLLBACK, "the trust root is older than the one this node trusted before"
        )
    return trusted, replace(counters, root_version=trusted.root.version), tuple(accepted)


def _reset_for_new_root(counters: Counters, old: TrustedRoot, new: TrustedRoot) -> Counters:
    """Reset the numbers and time that a stolen key, replaced by `new`, could have inflated (S8)."""
    before, after = old.root.roles, new.root.roles
    newest = max(counters.newest, new.root.issued)
    if set(verifying_keys(before.deployer.keys)) != set(verifying_keys(after.deployer.keys)):
        counters, newest = replace(counters, deploy=NEVER_SEEN), new.root.issued
    if counters.approval.seq >= IMPLAUSIBLE_SEQ and _voids_old_approvals(before.approver, after.approver):
        counters = replace(counters, approval=NEVER_SEEN)
    if before.vault.sign != after.vault.sign:
        counters = replace(counters, vault=NEVER_SEEN)
    return replace(counters, newest=newest)


def _voids_old_approvals(old: Role, new: Role) -> bool:
    """Return whether too few `old` keys remain to meet the `new` threshold, ruling out replays."""
    stay = set(map(raw_key, old.keys)) & set(map(raw_key, new.keys))
    return len(stay) < new.threshold


def _verify_deploy(
    blob: bytes | None, trusted: TrustedRoot, counters: Counters, now: int
) -> tuple[Deploy, str]:
    """Check a deploy's signature, number, validity and root version. Return it with its digest."""
    root = trusted.root
    deploy, digest = _read_signed_deploy(blob, root)
    counters.deploy.advance(HighWaterMark(deploy.seq, digest), "deploy")
    _check_validity_period("deploy", deploy.issued, deploy.expires, root.limits.deploy_max_age, now)
    if deploy.root_version != root.version:
        message = (
            f"deploy: signed under trust root {deploy.root_version}, "
            f"but the latest known trust root is {root.version}"
        )
        if deploy.root_version < root.version:
            message += (
                "; if the git host was restored or the mesh was recreated, "
                "see `gitmesh help disaster-recovery`"
            )
        raise VerificationError(VerificationReason.ROOT, message)
    return deploy, digest


def _verify_approval(
    blob: bytes | None, trusted: TrustedRoot, deploy: Deploy, counters: Counters, now: int
) -> tuple[Approval, str]:
    """Check an approval's signatures, number, validity and match with `deploy`. Return it and its digest."""
    root = trusted.root
    approval, digest = _read_signed_approval(blob, root)
    if (approval.seq, digest) != (deploy.approval_seq, deploy.approval_sha256):
        raise VerificationError(
            VerificationReason.DIGEST, "the approval does not match the one that the deploy refers to"
        )
    counters.approval.advance(HighWaterMark(approval.seq, digest), "approval")
    _check_validity_period("approval", approval.issued, approval.expires, root.limits.approval_max_age, now)
    return approval, digest


def _read_signed_deploy(blob: bytes | None, root: Root) -> tuple[Deploy, str]:
    keys = verifying_keys(root.roles.deployer.keys)
    return read_signed(
        Deploy,
        require_file(blob, "deploy.json", size_limits.HEAD),
        root.mesh,
        keys=keys,
        limit=size_limits.HEAD,
    )


def _read_signed_approval(blob: bytes | None, root: Root) -> tuple[Approval, str]:
    role, blob = root.roles.approver, require_file(blob, "approval.json", size_limits.HEAD)
    return read_signed(
        Approval,
        blob,
        root.mesh,
        keys=verifying_keys(role.keys),
        threshold=role.threshold,
        limit=size_limits.HEAD,
    )


def _check_validity_period(name: str, issued: int, expires: int, max_age: int, now: int) -> None:
    """Raise `VerificationError` if document `name` has expired or lasts over `max_age` seconds."""
    if expires <= now:
        raise VerificationError(
            VerificationReason.EXPIRED, f"{name}: expired; running services are not affected"
        )
    if not issued <= expires <= issued + max_age:
        raise VerificationError(
            VerificationReason.LIFETIME,
            f"{name}: valid for longer than the {max_age} seconds that the trust root allows",
        )


def open_slice(
    approval: Approval,
    node: str,
    shard: bytes | None,
    slice_: bytes | None,
    files: Mapping[str, bytes] = EMPTY,
    *,
    folder: str = "",
) -> Slice:
    """Verify a node's slice against `approval` through its shard, regardless of the node's state.

    Raises `VerificationError`: missing, malformed, digest, not-in-mesh.
    """
    count = len(approval.shards)
    if count.bit_count() != 1 or approval.shards.keys() != {str(each) for each in range(count)}:
        raise VerificationError(
            VerificationReason.MALFORMED, "approval: its shards are not numbered from 0 up to a power of two"
        )
    shard = require_file(shard, "the shard", size_limits.HEAD)
    if canonical.digest(shard) != approval.shards[shard_of(node, count)]:
        raise VerificationError(VerificationReason.DIGEST, "the shard does not match the approved digest")
    approved = read_shard(shard, size_limits.HEAD).nodes.get(node)
    if approved is None:
        raise VerificationError(
            VerificationReason.NOT_IN_MESH, f"{node}: the approval does not include this node"
        )
    slice_ = require_file(slice_, "the slice", size_limits.SLICE)
    if canonical.digest(slice_) != approved:
        raise VerificationError(VerificationReason.DIGEST, "the slice does not match the approved digest")
    found = read_slice(slice_, files, folder)
    if found.node != node:
        raise VerificationError(VerificationReason.NOT_IN_MESH, f"{node}: the slice belongs to another node")
    return found


def open_slice_among(files: Mapping[str, bytes], approval: Approval, node: str) -> Slice:
    """Return the node's verified slice from the deploy branch's files. Raises like `open_slice`."""
    shard = files.get(f"shards/{shard_of(node, len(approval.shards))}.json")
    return open_slice(
        approval, node, shard, files.get(f"nodes/{node}/slice.json"), files, folder=f"nodes/{node}/"
    )


def open_declaration_among(files: Mapping[str, bytes], approval: Approval, slice_: Slice) -> Declaration:
    """Return the verified declaration of a slice from `open_slice_among`. Raises `VerificationError`."""
    folder = f"nodes/{slice_.node}/"
    verified_network(files[f"shards/{shard_of(slice_.node, len(approval.shards))}.json"], files)
    return read_declaration(
        _verify_declaration(files.get(f"{folder}declaration.json"), slice_), files, folder
    )


def open_slices(files: Mapping[str, bytes], approval: Approval) -> dict[str, Slice]:
    """Return all verified slices from the deploy branch's files, by node, in file order."""
    found = (re.fullmatch(r"nodes/([^/]*)/slice\.json", path) for path in files)
    return {each[1]: open_slice_among(files, approval, each[1]) for each in found if each}


def open_record(approval: Approval, blob: bytes | None) -> Record:
    """Decode the record. Raise `VerificationError` if it is not approved or has an unsupported format.

    Without the digest check, anyone with push access could change ports, identities and providers.
    """
    if blob is None or canonical.digest(blob) != approval.record_sha256:
        raise VerificationError(VerificationReason.DIGEST, "record.json does not match the approved digest")
    return _decode_record(blob)


@lru_cache(maxsize=1)  # most steps of a deploy read the record
def _decode_record(blob: bytes) -> Record:
    try:
        return from_json(canonical.decode(blob, size_limits.RECORD))
    except (canonical.NotCanonicalError, DecodeError) as error:
        raise VerificationError(VerificationReason.MALFORMED, f"record.json: {error}") from None


def _check_own_slice(own_slice: Slice, node: str, keys: OwnKeys) -> None:
    """Raise `VerificationError` if the node is revoked or its keys differ from the approved ones.

    A paused node passes: its vault keeps running, and the host code checks the slice's state.
    """
    if own_slice.state is NodeState.REVOKED:
        raise VerificationError(VerificationReason.NOT_IN_MESH, f"{node}: revoked")
    if (own_slice.sign, own_slice.seal) != (keys.sign, keys.seal) or keys.epoch not in (
        None,
        own_slice.epoch,
    ):
        raise VerificationError(
            VerificationReason.NOT_MY_KEY,
            f"{node}: the approved keys or epoch do not match this node's",
        )


# --- documents from the vault and other nodes ----------------------------------------------------------


def verify_index(
    blob: bytes, verified: VerifiedBundle, counters: Counters, files: Mapping[str, bytes] = EMPTY
) -> tuple[VaultIndex, Counters]:
    """Verify the vault's index for this node. Return the index and the updated counters (S3).

    Raises `VerificationError`: malformed, kind, signature, version, mesh, epoch, not-in-mesh, rollback,
    equivocation.
    """
    vault = verified.trusted.root.roles.vault
    index, digest = read_signed(
        VaultIndex,
        blob,
        verified.mesh,
        keys=[raw_signing_key(vault.sign)],
        limit=MAX_MAILBOX_DOCUMENT,
        layout=INDEX_PARTS,
        files=files,
    )
    if index.node != verified.slice.node:
        raise VerificationError(VerificationReason.NOT_IN_MESH, "vault-index: belongs to another node")
    if index.epoch != vault.epoch:
        raise VerificationError(
            VerificationReason.EPOCH,
            f"vault-index: has epoch {index.epoch}, but the trust root specifies {vault.epoch}",
        )
    mark = counters.vault.advance(HighWaterMark(index.seq, digest, index.epoch), "vault-index")
    for secret, entry in index.secrets.items():
        if entry.version < counters.secrets.get(secret, 0):
            raise VerificationError(
                VerificationReason.ROLLBACK,
                f"vault-index: lists an older version of {secret} than was seen before",
            )
    versions = {secret: entry.version for secret, entry in index.secrets.items()}
    return index, replace(counters, vault=mark, secrets={**counters.secrets, **versions})


def expected_header(verified: VerifiedBundle, secret: str, value: SecretVersion) -> SealedHeader:
    """Return the header that this `value` of `secret` must be sealed with.

    Raises `VerificationError` (recipient) if the approval does not give the secret to this node.
    """
    own_slice = verified.slice
    approved = own_slice.secrets.get(secret)
    if approved is None or approved.role is None:
        raise VerificationError(VerificationReason.RECIPIENT, f"{secret}: not approved for {own_slice.node}")
    return SealedHeader(
        mesh=verified.mesh,
        node=own_slice.node,
        node_epoch=own_slice.epoch,
        vault_epoch=verified.trusted.root.roles.vault.epoch,
        secret=secret,
        assignment=approved.assignment,
        field=approved.field,
        slot=value.slot,
        version=value.version,
    )


def verify_answers(
    blob: bytes, verified: VerifiedBundle, from_node: str, counters: Counters
) -> tuple[Answers, Counters]:
    """Verify the answers from `from_node` to this node. Return them and the updated counters (F4, S19).

    Raises `VerificationError`: malformed, kind, signature, version, mesh, epoch, not-in-mesh, rollback,
    equivocation.
    """
    own_slice = verified.slice
    source = own_slice.answers_from.get(from_node)
    if source is None:
        raise VerificationError(
            VerificationReason.NOT_IN_MESH,
            f"answers of {from_node}: this node expects no answers from providers on that node",
        )
    answers, digest = read_signed(
        Answers, blob, verified.mesh, keys=[raw_signing_key(source.sign)], limit=MAX_MAILBOX_DOCUMENT
    )
    if answers.node != from_node or answers.for_ != own_slice.node:
        raise VerificationError(
            VerificationReason.NOT_IN_MESH, f"answers of {from_node}: the sender or recipient is another node"
        )
    if answers.epoch != source.epoch:
        raise VerificationError(
            VerificationReason.EPOCH, f"answers of {from_node}: the epoch does not match the approved epoch"
        )
    return answers, counters.with_answers_mark(from_node, HighWaterMark(answers.seq, digest, answers.epoch))


def accept_answers(
    answers: Answers, declared: Mapping[str, AnswersSpec]
) -> tuple[dict[str, dict[str, Json]], tuple[VerificationError, ...]]:
    """Return the valid answers by requirement, and an error (fields) for each that breaks its contract.

    Only requirements, such as `gitea@athens.stats`, that `declared` expects from the sender are read (S20).
    """
    accepted: dict[str, dict[str, Json]] = {}
    refusals: list[VerificationError] = []
    for to, spec in sorted(declared.items()):
        assignment, _, requirement = to.rpartition(".")
        fields = answers.assignments.get(assignment, {}).get(requirement)
        if spec.node != answers.node or fields is None:
            continue
        violations = list(_contract_violations(spec, fields))
        if violations:
            refusals.append(
                VerificationError(
                    VerificationReason.FIELDS, f"{to}: the answer from {spec.by} has {'; '.join(violations)}"
                )
            )
        else:
            accepted[to] = dict(fields)
    return accepted, tuple(refusals)


def running_versions(answers: Answers) -> dict[str, int]:
    """Return the versions that the sender states for its own copies."""
    stated = {id_: each.get(RUNNING_VERSION, {}).get("approval") for id_, each in answers.assignments.items()}
    return {id_: each for id_, each in stated.items() if type(each) is int and node_of(id_) == answers.node}


def _contract_violations(spec: AnswersSpec, fields: Mapping[str, Json]) -> Iterator[str]:
    """Yield each contract violation without quoting the provider, whose field names are untrusted too."""
    if fields.keys() - spec.fields.keys():
        yield "a field that the contract does not define"
    for name, schema in sorted(spec.fields.items()):
        if name not in fields:
            yield f"no {name}"
        elif check_value(schema, fields[name]) is not None:
            yield f"a value for {name} that the contract does not allow"


def verify_report(blob: bytes, slice_: Slice, mesh: str) -> tuple[Report, str]:
    """Verify a node's report against its approved slice. Return the report and its digest.

    Raises `VerificationError`: malformed, kind, signature, version, mesh, epoch.
    """
    report, digest = read_signed(
        Report, blob, mesh, keys=[raw_signing_key(slice_.sign)], limit=MAX_MAILBOX_DOCUMENT
    )
    if (report.node, report.epoch) != (slice_.node, slice_.epoch):
        raise VerificationError(
            VerificationReason.EPOCH, f"report of {slice_.node}: signed for another node or epoch"
        )
    return report, digest
