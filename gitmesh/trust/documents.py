"""What each trust document says: the nouns. `document_bytes` reads and writes them, and `verify` decides
whether one counts."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, ClassVar

from msgspec import Struct

from gitmesh.core.model.condition import Condition
from gitmesh.core.model.frozen_text import parse_purged, purged_message
from gitmesh.trust.envelope import DocumentKind
from gitmesh.trust.fields import (
    AgeRecipient,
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
    """Who may sign: `threshold` of these keys, each counted once: machines' or people's."""

    keys: tuple[PersonKey, ...]
    threshold: Count


class DeployerRole(Struct, frozen=True):
    """Who signs deploys: any one of these keys."""

    keys: tuple[SignKey, ...]


class VaultRole(Struct, frozen=True):
    """The vault: what it signs with, what is sealed to it, its epoch and the node it runs on."""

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
        """Whether a merge approves: nobody's key but the controller's does."""
        return set(self.approver.keys) <= set(self.deployer.keys)


class Recovery(Struct, frozen=True):
    """Who can read the vault's store beside the vault."""

    age: tuple[AgeRecipient, ...]


class ValidityLimits(Struct, frozen=True):
    """For how long, in seconds, an approval and a deploy may be valid at most."""

    approval_max_age: Count
    deploy_max_age: Count


class Root(Struct, frozen=True):
    """Who may sign what in a mesh: `trust/<version>.root.json`."""

    KIND: ClassVar[DocumentKind] = DocumentKind.ROOT
    mesh: MeshId
    issued: Time
    version: Count
    expires: Time
    roles: Roles
    recovery: Recovery
    limits: ValidityLimits
    min_client: Release


# --- what the controller publishes ---------------------------------------------------------------------


class SourceCommit(Struct, frozen=True):
    """The commit of main that an approval came from, and its tree."""

    commit: Commit
    tree: Commit


class Approval(Struct, frozen=True):
    """What may run, through the digests of its shards: `approval.json`. `prev` is empty at seq 1."""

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


class Rollout(Struct, frozen=True):
    """A change of `modules`, each since the deploy of that number, is for the nodes `first` alone until it
    has been `healthy` there for so many seconds (G16). Others go on with what they run of these modules."""

    first: tuple[Name, ...]
    healthy: Count
    modules: Mapping[Name, Count]


class Deploy(Struct, frozen=True):
    """Which approval is the newest, that it still is, and for whom first: `deploy.json`.

    `confirmed` is what nodes reported: the requirements, `gitea@athens.database`, that work where they
    moved to (D9), the assignments that stopped where they were, and the orphans, `o3`, that are purged (D5).
    `gitea@athens:not-started` means that the node still lacks the image of an upgrade (G8).
    The next resolution goes by it, so that anybody can make it again.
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


class NodeState(StrEnum):
    """What a node may do: all, nothing new for now, or nothing any more."""

    ACTIVE = "active"
    PAUSED = "paused"
    REVOKED = "revoked"


class SecretKind(StrEnum):
    """Where a secret comes from: the vault makes it, an operator hands it, a provider's backend issues it, or
    the vault hashes another."""

    MADE = "made"
    HANDED = "handed"
    ISSUED = "issued"
    HASHED = "hashed"


class SecretRole(StrEnum):
    """What a recipient does with a secret: presents it, sets it at a backend, or it is the module's own."""

    PRESENT = "present"
    APPLY = "apply"
    OWN = "own"


class Recipient(Struct, frozen=True):
    """A node that a secret is sealed to; its key and epoch stand in its own slice."""

    node: Name
    role: SecretRole


class SliceSecret(Struct, frozen=True):
    """A secret, in the slice of a node that receives it or of the vault's node.

    `schema`, `form`, `length` are what its value must be (the contract's field as narrowed), `takes` and
    `rotation` how it may change, `applier` the provider assignment that sets it. A hash is `of` the secret
    that it hashes, in the way of its `form`. A handed one is what `handed/<handed>.yaml` holds, by its bytes'
    digest. `role` is this node's own; only the vault's slice has `recipients`, and the key of a person that
    its value is to be revealed to, once. A value older than `max_age` seconds is rotated; an emergency waits
    for none of the nodes that it has `cut_off`.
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
    """A consumer that a provider of this node has no more: how its node signs the report that it stopped or,
    where it has `moved` to another provider, works there; no key where that node is gone, and nobody is to be
    waited for. An assignment whose earlier directory is to be purged here has `moved` as well."""

    sign: SignKey | None = None
    epoch: Count | None = None
    moved: bool | None = None


class ReportedPause(Struct, frozen=True):
    """Why a node is left as it is, and until when. `here`: somebody said so on the machine, not in git."""

    reason: str
    until: Time
    here: bool | None = None


class Slice(Struct, frozen=True):
    """What an approval says of one node: `slice.json`, plain, bound by its shard; `pause` of a paused one."""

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
    """The digest of each of some nodes' slices: a shard, plain, bound by the approval."""

    nodes: Mapping[Name, Digest]


# --- what the vault and the nodes write ----------------------------------------------------------------


class SealedHeader(Struct, frozen=True):
    """Where a sealed value belongs; all of it is bound inside the ciphertext too."""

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
    """What providers on `node` answer consumers on the node `for_`: by the consumer's assignment and its
    requirement, the fields."""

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
    """What a node confirms to the vault; `ct` is sealed to it (`seal.open_confirms`)."""

    KIND: ClassVar[DocumentKind] = DocumentKind.CONFIRMS
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    seq: Count
    ct: str


class Confirm(Struct, frozen=True):
    """What a node did with one value: it set it, authenticated with it, stopped using any other. `wrong` is
    what the backend said where that did not work, without a secret.

    `issued`: its backend issued a value that is to be this version, and here it is, sealed to the vault
    (`seal.seal_issued`): in the clear it stands in no document, nor in what the node keeps (C5, C10).
    `made` is when a key was made that the node gives back (`trust.witness`).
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
    """The declaration that a node runs, and how applying it went."""

    sha256: Digest
    result: Word


class ReportedWait(Struct, frozen=True):
    """`assignment` waits on `on` for `requirement`, since the pull that found it first."""

    assignment: str
    on: str
    requirement: str
    since: Time | None = None


class ApplyFailure(Struct, frozen=True):
    """What could not be applied, and why; never with a value in it."""

    subject: str
    message: str


class RunState(StrEnum):
    """How an assignment runs that does not simply run as declared: it was just started, was put back to what
    worked before, is held back by a rollout, or had drifted and was repaired."""

    STARTING = "starting"
    ROLLED_BACK = "rolled-back"
    HELD = "held"
    DRIFTED = "drifted"


class AssignmentNote(Struct, frozen=True):
    """An assignment that does not simply run as declared, since when, and why."""

    assignment: str
    way: RunState
    since: Time | None = None
    why: str | None = None


class Report(Struct, frozen=True):
    """What a node tells people: the deploy it saw, what it runs, what waits, failed, drifted, is orphaned.

    `runs` are the assignments that anything is there of: the login of one that is not may be removed (D5).
    `proven` are the modules of a rollout that have worked here for as long as it asks. `stale` says why
    newer documents do not count. `conditions` say all that is the matter with its reason, in a mesh that
    names a release which reads them. `keys` tells when each key was made that a service had here last (S49).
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

    def works(self, assignment: str) -> bool:
        """Whether it runs as it is declared now, waits for nothing and could sign in everywhere."""
        troubled = {each.assignment for each in self.waiting} | {each.subject for each in self.failed}
        troubled |= {each.assignment for each in self.stands or () if each.way is not RunState.DRIFTED}
        return self.paused is None and assignment in (self.runs or ()) and assignment not in troubled

    def purged(self, orphan: str) -> bool:
        """Whether it says that an orphan is gone."""
        return purged_message(orphan) in (self.remarks or ())


def with_purge_command(remark: str) -> str:
    """A remark for a person: a `purged_message` names the command, since a purge may have its own file."""
    id_ = parse_purged(remark)
    return remark if id_ is None else f"{id_} is purged; remove the purge request: gitmesh purge {id_} --done"


class Backup(Struct, frozen=True):
    """The vault's store as it was saved last: `backup.json`, with the digest of each file beside it, by its
    path. `epoch` is the vault's; `seq` counts up within the store's life, over all epochs."""

    KIND: ClassVar[DocumentKind] = DocumentKind.BACKUP
    mesh: MeshId
    issued: Time
    epoch: Count
    seq: Count
    files: Mapping[FilePath, Digest]


class Enrol(Struct, frozen=True):
    """A node's keys, signed by its new key and its token's.

    `git` is the key of its account, where git is reached over ssh; `wireguard` its key on the mesh's own
    network, where it is on that.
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


# --- bytes ---------------------------------------------------------------------------------------------


def shard_of(node: str, count: int) -> str:
    """The shard of `count` that names a node's slice. An approval without any is for its reader to refuse."""
    return str(int.from_bytes(hashlib.sha256(node.encode()).digest(), "big") % max(count, 1))


FRESH_REF = "refs/gitmesh/fresh"
"""The ref that every node reads: the roots, the approval and the deploy."""
WHOLE_REF = "refs/gitmesh/whole"
"""The deploy branch's commit, under the name that no mesh.yaml changes."""


def node_ref(node: str) -> str:
    """The ref that a node reads its own slice and declaration from."""
    return f"refs/gitmesh/node/{node}"


def shard_ref(shard: str) -> str:
    """The ref of one shard."""
    return f"refs/gitmesh/shard/{shard}"


def sealed_name(secret: str, slot: str) -> str:
    """The path of a sealed value below its node's `sealed` ref."""
    return f"sealed/{secret}.{slot}.json"
