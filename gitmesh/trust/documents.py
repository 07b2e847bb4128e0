"""The trust document types. `document_bytes` encodes and decodes them, and `verify` checks them."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, ClassVar

from msgspec import Struct

from gitmesh.core.model.backup import BackupReport
from gitmesh.core.model.condition import Condition
from gitmesh.core.model.confirmation import Confirmations
from gitmesh.core.model.front_page import CallResult
from gitmesh.core.model.frozen_text import NODE_LEFT, has_verification_code, parse_purged, purged_message
from gitmesh.core.model.image_check import ImageFinding
from gitmesh.core.model.isolation import BlockedConnection
from gitmesh.core.model.node_warning import NodeWarning
from gitmesh.core.model.restarts import RestartTally
from gitmesh.core.model.rollout import ModuleRollout
from gitmesh.core.model.service_outcomes import ConfigOutcome
from gitmesh.core.model.transfer import TransferProgress
from gitmesh.trust.envelope import DocumentKind
from gitmesh.trust.fields import (
    AgeRecipient,
    Architecture,
    AssignmentId,
    Commit,
    Confirmed,
    Count,
    Digest,
    FilePath,
    GitKey,
    HandedName,
    Identity,
    MeshId,
    Name,
    Number,
    PersonKey,
    Previous,
    Release,
    RevealKey,
    SealKey,
    SecretId,
    Shard,
    SignKey,
    Slot,
    Time,
    WireGuardKey,
    Word,
)

# --- root ----------------------------------------------------------------------------------------------


class Role(Struct, frozen=True):
    """The machine or personal keys of a role, of which `threshold` distinct keys must sign."""

    keys: tuple[PersonKey, ...]
    threshold: Count


class DeployerRole(Struct, frozen=True):
    """The keys that may sign deploys. One signature is enough."""

    keys: tuple[SignKey, ...]


class VaultRole(Struct, frozen=True):
    """The vault's public signing and encryption keys, its epoch and its node."""

    sign: SignKey
    seal: SealKey
    age: AgeRecipient
    epoch: Count
    node: Name


class Roles(Struct, frozen=True):
    """The roles of a mesh."""

    root: Role
    approver: Role
    deployer: DeployerRole
    vault: VaultRole

    @property
    def merges(self) -> bool:
        """Return whether the mesh approves by merging: every approver key is a controller key."""
        return set(self.approver.keys) <= set(self.deployer.keys)


class Recovery(Struct, frozen=True):
    """The age recipients, other than the vault, that can decrypt the vault's store."""

    age: tuple[AgeRecipient, ...]


class ValidityLimits(Struct, frozen=True):
    """The maximum lifetimes of approvals and deploys, in seconds."""

    approval_max_age: Count
    deploy_max_age: Count


class Root(Struct, frozen=True):
    """The trust root (`trust/<version>.root.json`), which assigns keys to roles."""

    KIND: ClassVar[DocumentKind] = DocumentKind.ROOT
    mesh: MeshId
    issued: Time
    version: Count
    expires: Time
    roles: Roles
    recovery: Recovery
    limits: ValidityLimits
    min_client: Release


# --- documents published by the controller -------------------------------------------------------------


class SourceCommit(Struct, frozen=True):
    """The commit of main that an approval came from, and its tree."""

    commit: Commit
    tree: Commit


class Approval(Struct, frozen=True):
    """The authorisation of declarations through shard digests (`approval.json`). `prev` is empty at seq 1."""

    KIND: ClassVar[DocumentKind] = DocumentKind.APPROVAL
    mesh: MeshId
    issued: Time
    seq: Count
    prev: Previous
    expires: Time
    source: SourceCommit
    resolver_spec: Word
    record_sha256: Digest
    shards: Mapping[Shard, Digest]


class ModuleStages(Struct, frozen=True):
    """A module's stages: their `labels`, the indexes of `samples`, and the index of the last released one.

    `members` has a letter for each of the rollout's nodes, with `a` for the first stage. A number skips that
    many unaffected nodes. Lists of names would exceed the size limit in a large mesh.
    """

    labels: tuple[str, ...]
    samples: tuple[Number, ...]
    members: str
    current: Number


class Rollout(Struct, frozen=True):
    """Module changes limited to the `first` nodes until they are healthy for `healthy` seconds (G16).

    `modules` maps each module to the deploy that changed it. Other nodes keep their running version. Since
    0.3.0, `stages` divides the nodes in `first` and `others` separately for each module.
    """

    first: tuple[Name, ...]
    healthy: Count
    modules: Mapping[Name, Count]
    others: tuple[Name, ...] | None = None
    stages: Mapping[Name, ModuleStages] | None = None


class Deploy(Struct, frozen=True):
    """The controller's statement of which approval is current, with any rollout (`deploy.json`).

    `confirmed` lists facts that nodes reported: requirements (`gitea@athens.database`) that work after a move
    (D9), assignments that stopped on their old node, and purged orphans (`o3`, D5).
    `gitea@athens:not-started` means that the node still lacks the image for an upgrade (G8). The next
    resolution uses these published facts, so anyone can reproduce it.

    Since 0.4.0, `formats` names the oldest release that can read the deployment. Every reader verifies this
    document first, so an older one stops here instead of misreading the others.
    """

    KIND: ClassVar[DocumentKind] = DocumentKind.DEPLOY
    mesh: MeshId
    issued: Time
    seq: Count
    prev: Previous
    root_version: Count
    approval_seq: Count
    approval_sha256: Digest
    expires: Time
    rollout: Rollout | None = None
    confirmed: tuple[Confirmed, ...] | None = None
    formats: Release | None = None


class NodeState(StrEnum):
    """A node's state. A paused node applies no changes, and a revoked node is no longer trusted."""

    ACTIVE = "active"
    PAUSED = "paused"
    REVOKED = "revoked"


class SecretKind(StrEnum):
    """A secret's source: generated, supplied by an operator, issued by a backend, or hashed from another."""

    MADE = "made"
    HANDED = "handed"
    ISSUED = "issued"
    HASHED = "hashed"


class SecretRole(StrEnum):
    """A recipient's use of a secret: to authenticate, to set it at a backend, or as a module's own secret."""

    PRESENT = "present"
    APPLY = "apply"
    OWN = "own"


class Recipient(Struct, frozen=True):
    """A node that a secret is sealed to. The node's key and epoch are in its own slice."""

    node: Name
    role: SecretRole


class SliceSecret(Struct, frozen=True):
    """A secret's entry in the slice of a recipient or of the vault's node.

    - `schema`, `form`, `length`: constraints on the value, from the narrowed contract field.
    - `takes`, `rotation`: how the value may change. It is rotated once older than `max_age` seconds.
    - `applier`: the provider assignment that sets the value.
    - `of`: for a hash, the source secret. `form` is then the algorithm.
    - `handed`, `handed_sha256`: the name and digest of `handed/<handed>.yaml`.
    - `role`: this node's use of the secret.
    - `recipients`, `reveal`: only in the vault's slice. The value is revealed once to the key `reveal`.
    - `cut_off`: the nodes that an emergency rotation does not wait for.
    """

    kind: SecretKind
    generation: Number
    contract_sha256: Digest
    assignment: AssignmentId
    field: Word
    schema: Mapping[str, Any]
    form: Word
    takes: Word
    rotation: Word
    length: Count | None = None
    applier: AssignmentId | None = None
    of: SecretId | None = None
    logins: tuple[Word, Word] | None = None
    handed: HandedName | None = None
    handed_sha256: Digest | None = None
    role: SecretRole | None = None
    recipients: tuple[Recipient, ...] | None = None
    reveal: RevealKey | None = None
    abandon: bool | None = None
    max_age: Count | None = None
    cut_off: tuple[Name, ...] | None = None


class AnswersFrom(Struct, frozen=True):
    """The key and epoch that a provider's node signs its answers with."""

    sign: SignKey
    epoch: Count


class FormerConsumer(Struct, frozen=True):
    """A consumer that left a provider on this node, with the key that verifies its node's reports.

    The report must show that the consumer stopped or, if it `moved`, works with its new provider. Without a
    key, the node is gone and is not awaited. `moved` is also set if the old directory is to be purged here.
    """

    sign: SignKey | None = None
    epoch: Count | None = None
    moved: bool | None = None


class ReportedPause(Struct, frozen=True):
    """A pause's reason and end time. `here` means that it was set on the machine instead of in git."""

    reason: str
    until: Time
    here: bool | None = None


class Slice(Struct, frozen=True):
    """One node's part of an approval (`slice.json`), unsigned and bound by the digest in its shard."""

    node: Name
    sign: SignKey
    seal: SealKey
    epoch: Count
    state: NodeState
    declaration_sha256: Digest
    grants: Mapping[AssignmentId, tuple[str, ...]]
    answers_from: Mapping[Name, AnswersFrom]
    secrets: Mapping[SecretId, SliceSecret]
    left: Mapping[AssignmentId, FormerConsumer] | None = None
    pause: ReportedPause | None = None


class Slices(Struct, frozen=True):
    """A shard: the slice digests of a group of nodes, unsigned and bound by the approval."""

    nodes: Mapping[Name, Digest]
    network_sha256: Digest | None = None


# --- documents written by the vault and the nodes ------------------------------------------------------


class SealedHeader(Struct, frozen=True):
    """A sealed value's identity and recipient. Every field is also bound inside the ciphertext."""

    mesh: MeshId
    node: Name
    node_epoch: Count
    vault_epoch: Count
    secret: SecretId
    assignment: AssignmentId
    field: Word
    slot: Slot
    version: Count


class Answers(Struct, frozen=True):
    """The answers of providers on `node` to consumers on `for_`, by assignment and requirement."""

    KIND: ClassVar[DocumentKind] = DocumentKind.ANSWERS
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    seq: Count
    approval_seq: Number
    for_: Name
    assignments: Mapping[AssignmentId, Mapping[Name, Mapping[str, Any]]]


class Confirms(Struct, frozen=True):
    """A node's confirmations, sealed to the vault in `ct` (see `seal.open_confirms`).

    A provider with many consumers seals those for each other node separately, in `served`.
    """

    KIND: ClassVar[DocumentKind] = DocumentKind.CONFIRMS
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    seq: Count
    ct: str
    served: Mapping[Name, str] | None = None


class Confirm(Struct, frozen=True):
    """A node's confirmation that it applied a value, authenticated with it, or stopped using any other.

    `wrong` is the backend's error, without secrets. `issued` is a value that the backend issued for this
    version, sealed to the vault (`seal.seal_issued`); its plaintext is in no document and not in the node's
    state (C5, C10). `made` is the creation time of a key that the node returns (`trust.witness`).
    """

    slot: Slot
    version: Count
    applied: bool | None = None
    authenticated: bool | None = None
    stopped: bool | None = None
    issued: str | None = None
    wrong: str | None = None
    made: Time | None = None


class ApplyReport(Struct, frozen=True):
    """The digest of the declaration that a node runs, and the result of applying it.

    Only WireGuard nodes add the digest of their `network`, which decides who can connect to them.
    """

    sha256: Digest
    result: Word
    network: Digest | None = None


class ReportedWait(Struct, frozen=True):
    """A `requirement` for which `assignment` awaits `on`, `since` the first pull that noticed."""

    assignment: str
    on: str
    requirement: str
    since: Time | None = None


class ApplyFailure(Struct, frozen=True):
    """A failure to apply `subject`. The message never contains a secret value."""

    subject: str
    message: str

    @property
    def provider(self) -> str:
        """Return the provider that reports this for its consumer. Other failures yield an arbitrary word."""
        return self.message.partition(" ")[0]


class RunState(StrEnum):
    """An assignment's unusual state: starting, rolled back, held, repaired after drift, or stopped."""

    STARTING = "starting"
    ROLLED_BACK = "rolled-back"
    HELD = "held"
    DRIFTED = "drifted"
    STOPPED = "stopped"


class AssignmentNote(Struct, frozen=True):
    """An assignment's `RunState`, with its start time and reason."""

    assignment: str
    way: RunState
    since: Time | None = None
    why: str | None = None


class ReportedRemotes(Struct, frozen=True):
    """A node's public deploy `keys` by role, and the `problem` that keeps it from the declared `origin`."""

    origin: str
    keys: Mapping[Name, GitKey]
    problem: str | None = None

    @property
    def lacks_deployment(self) -> bool:
        """Return whether the node has read the new origin, and found no deployment."""
        return (self.problem or "").endswith(" (missing)")  # the reason code of a verification error


class SpaceUsage(Struct, frozen=True):
    """The use of a disk or of memory. In bytes, some network file systems would exceed JSON's integers."""

    used_mib: Number
    total_mib: Number

    @property
    def percent(self) -> int:
        return round(100 * self.used_mib / self.total_mib) if self.total_mib else 0


class Capacity(Struct, frozen=True):
    """A node's fullest `disk` and its `mount` point, its memory, and its 15-minute load average."""

    mount: str
    disk: SpaceUsage
    memory: SpaceUsage
    load_hundredths: Number
    cpus: Count


class Report(Struct, frozen=True):
    """A node's signed status: its latest deploy, services, waits, failures, drift and orphans.

    - `runs`: the assignments with anything left on the node. The logins of others may be removed (D5).
    - `proven`: the rollout's modules that have been healthy here for the required time.
    - `stale`: why newer documents were rejected.
    - `conditions`: all problems with reason codes, if the mesh specifies a release that reads them.
    - `keys`: the creation time of each key last given to a service here (S49).
    - `transfers`: the node's progress in each declared data transfer, by ID.
    - `outcomes`: the results of each assignment's latest configurations, oldest first.
    - `restarts`: the recent restarts that nobody requested, by assignment and container.
    - `replicas`: the replicas that have no job installed or running.
    - `serving`: the assignments with healthy containers behind their ports, if the pull checked them.
    - `confirmed`: the revisions that the node runs and routes.
    - `calls`: what each caller's front page has shown about the copies that it calls.
    - `uncertified`: the approvals in which the node's edge lacked a certificate, by service.
    """

    KIND: ClassVar[DocumentKind] = DocumentKind.REPORT
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    seq: Count
    deploy_seq: Number
    deploy_sha256: Previous
    waiting: tuple[ReportedWait, ...]
    failed: tuple[ApplyFailure, ...]
    drift: tuple[str, ...]
    orphans: tuple[str, ...]
    client: Word
    applied: ApplyReport | None = None
    remarks: tuple[str, ...] | None = None
    runs: tuple[AssignmentId, ...] | None = None
    stands: tuple[AssignmentNote, ...] | None = None
    proven: tuple[Name, ...] | None = None
    paused: ReportedPause | None = None
    stale: str | None = None
    conditions: tuple[Condition, ...] | None = None
    keys: Mapping[Identity, Time] | None = None
    remotes: ReportedRemotes | None = None
    transfers: Mapping[str, TransferProgress] | None = None
    backups: BackupReport | None = None
    capacity: Capacity | None = None
    warnings: tuple[NodeWarning, ...] | None = None
    images: tuple[ImageFinding, ...] | None = None
    blocked: tuple[BlockedConnection, ...] | None = None
    outcomes: Mapping[AssignmentId, tuple[ConfigOutcome, ...]] | None = None
    restarts: Mapping[AssignmentId, Mapping[Name, RestartTally]] | None = None
    replicas: tuple[AssignmentId, ...] | None = None
    serving: tuple[AssignmentId, ...] | None = None
    confirmed: Confirmations | None = None
    calls: Mapping[AssignmentId, Mapping[AssignmentId, CallResult]] | None = None
    uncertified: Mapping[AssignmentId, tuple[ConfigOutcome, ...]] | None = None

    @property
    def has_left(self) -> bool:
        return self.stale == NODE_LEFT

    def is_stale_for(self, *reasons: str) -> bool:
        """Return whether the node rejects newer documents for one of these `VerificationReason` codes."""
        return has_verification_code(self.stale or "", *reasons)

    def works(self, assignment: str) -> bool:
        """Return whether `assignment` runs as declared, with nothing awaited and no failed login."""
        troubled = {each.assignment for each in self.waiting} | {each.subject for each in self.failed}
        troubled |= {each.assignment for each in self.stands or () if each.way is not RunState.DRIFTED}
        return self.paused is None and assignment in (self.runs or ()) and assignment not in troubled

    def proves(self, module: str, rollout: ModuleRollout) -> bool:
        """Return whether the module's change in `rollout` has worked here for long enough."""
        is_proven = self.deploy_seq >= rollout.since and module in (self.proven or ())
        # Nothing can skip a lead's stage, so a failing nightly job or a route's problem must not block it.
        return is_proven and (rollout.is_replicated or self.works(f"{module}@{self.node}"))

    def purged(self, orphan: str) -> bool:
        """Return whether the report confirms that `orphan` was purged."""
        return purged_message(orphan) in (self.remarks or ())


def with_purge_command(remark: str) -> str:
    """Add the `purge --done` command to a remark about a completed purge; leave others unchanged.

    The text names no file, since a purge may have its own.
    """
    id_ = parse_purged(remark)
    return remark if id_ is None else f"{id_} is purged; remove the purge request: gitmesh purge {id_} --done"


class Backup(Struct, frozen=True):
    """The manifest of a vault backup (`backup.json`), with each file's digest by path.

    `epoch` is the vault's epoch. `seq` increases over the store's whole life, across epochs.
    """

    KIND: ClassVar[DocumentKind] = DocumentKind.BACKUP
    mesh: MeshId
    issued: Time
    epoch: Count
    seq: Count
    files: Mapping[FilePath, Digest]


class Enrol(Struct, frozen=True):
    """An enrolment request: a node's public keys, signed by its new key and its token's key.

    `git` is set if the node reaches git over SSH, and `wireguard` if it joins the mesh's network.
    `arch` is the output of `uname -m`. A renewal omits it.
    """

    KIND: ClassVar[DocumentKind] = DocumentKind.ENROL
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    sign: SignKey
    seal: SealKey
    git: GitKey | None = None
    wireguard: WireGuardKey | None = None
    forge: Mapping[Name, GitKey] | None = None
    arch: Architecture | None = None


# --- refs and paths ------------------------------------------------------------------------------------


def shard_of(node: str, count: int) -> str:
    """Return which of `count` shards lists `node`. The caller must reject an approval with no shards."""
    return str(int.from_bytes(hashlib.sha256(node.encode()).digest(), "big") % max(count, 1))


FRESH_REF = "refs/gitmesh/fresh"
"""The ref that every node reads: the roots, the approval and the deploy."""
WHOLE_REF = "refs/gitmesh/whole"
"""The deploy branch's commit, under a name that does not depend on mesh.yaml."""
MOVED_REF = "refs/gitmesh/moved"
"""Marks a repository that the mesh has left. Its commit message is the new origin."""


def node_ref(node: str) -> str:
    """Return the ref that holds a node's slice and declaration."""
    return f"refs/gitmesh/node/{node}"


def shard_ref(shard: str) -> str:
    """Return the ref that holds a shard."""
    return f"refs/gitmesh/shard/{shard}"


def sealed_name(secret: str, slot: str) -> str:
    """Return the path of a sealed value within its node's `sealed` ref."""
    return f"sealed/{secret}.{slot}.json"
