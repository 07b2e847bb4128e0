"""The status of a mesh, its nodes and their assignments, based on node reports (G10)."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct, field

from gitmesh.assess.expiry import DAY, Expiry, expiring_soon, first_expired
from gitmesh.assess.hint import Hint
from gitmesh.assess.message_layout import is_already_shown
from gitmesh.assess.rollouts import RolloutProgress
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.uses import Use
from gitmesh.core.model.backup import BackupReport
from gitmesh.core.model.codec import encode
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.confirmation import Confirmations
from gitmesh.core.model.declaration_outline import BackupOutline
from gitmesh.core.model.front_page import CallResult
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_check import ImageFinding
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.node_warning import NodeWarning
from gitmesh.core.model.restarts import Ending, RestartTally
from gitmesh.core.model.rotation import AWAITED_ACTIONS, Phase
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.core.model.trait import Trait
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.core.model.wal import LogStatus
from gitmesh.text.wording import in_utc
from gitmesh.trust.documents import Capacity

APPLIED = "applied"
STARTING = "starting"
HELD = "held"
WAITING = "waiting"
FAILED = "failed"
ROLLED_BACK = "rolled-back"
PAUSED = "paused"
STOPPED = "stopped"
STALE = "stale"
BEHIND = "behind"
UNKNOWN = "unknown"
STATES = (APPLIED, STARTING, HELD, WAITING, FAILED, ROLLED_BACK, PAUSED, STOPPED, STALE, BEHIND, UNKNOWN)
"""The states of an assignment.

- starting: not healthy yet, but within its timeout.
- held: waiting for other nodes in a rollout.
- rolled-back: the newest version failed, and the previous version is running.
- paused: gitmesh makes no changes on its node.
- stopped: its node has stopped it because of `stopped: true`.
- stale: newer documents fail verification on its node, or the node has stopped reporting.
- behind: its node runs an older declaration.
- unknown: its node has not reported yet.
"""


_UPGRADE = "gitmesh upgrade"
ALERTS = "alerts"
"""The bundled module whose job sends alerts."""
RETIRED = "retired"
"""The `note` of a node that was revoked as planned, and has no assignments."""
REVOKED = "revoked"
"""The `note` of a revoked node, whose assignments count as not running."""


class NodeFailure(Struct, frozen=True):
    """A failure outside a node's assignments. `of_provider` marks a provider's report on a consumer."""

    subject: str
    message: str
    of_provider: bool = False


class NodeStatus(Struct, frozen=True):
    """The status of a node. `note` explains a missing report, and `alarm` a problem that needs attention.

    `assignments` maps IDs to `STATES`, with details in `why` and `remarks`. `notes` are the other remarks.
    """

    node: str
    seq: int | None = None
    age: int | None = None
    """The age of the report in seconds."""
    note: str = ""
    alarm: str = ""
    paused: str = ""
    """A description of the active pause, or empty."""
    assignments: Mapping[str, str] = field(default_factory=dict)
    why: Mapping[str, Sequence[str]] = field(default_factory=dict)
    remarks: Mapping[str, Sequence[str]] = field(default_factory=dict)
    notes: Sequence[str] = ()
    failures: Sequence[NodeFailure] = ()
    conditions: Sequence[Condition] = ()
    """The conditions that the node reported, and those derived about it."""
    approved: bool = True
    """Whether the deployment includes this node."""
    unchanged: bool = False
    """Whether the deployment changes nothing here. In a large mesh, such a node may report an hour later."""
    waits_on: Mapping[str, str] = field(default_factory=dict)
    """The awaited provider for each entry of `why` that describes a wait."""
    backups: BackupReport = field(default_factory=BackupReport)
    leaving: Sequence[str] = ()
    """The assignments that the node still has, although the deployment removed or moved them."""
    capacity: Capacity | None = None
    warnings: Sequence[NodeWarning] = ()
    images: Sequence[ImageFinding] = ()
    transfers: Mapping[str, TransferPhase] = field(default_factory=dict)
    outcomes: Mapping[str, Sequence[ConfigOutcome]] = field(default_factory=dict)
    restarts: Mapping[str, Mapping[str, RestartTally]] = field(default_factory=dict)
    """The recent restarts that nobody requested, by assignment and container."""
    serving: Collection[str] | None = None
    """The assignments with healthy containers behind their ports, or None if the report does not tell."""
    not_installed: Collection[str] = ()
    """The assignments of which the node reports that it has no part."""
    confirmed: Confirmations | None = None
    """What the node confirms about the deployed revisions, or None if it or the deployment is old."""
    calls: Mapping[str, Mapping[str, CallResult]] = field(default_factory=dict)
    """What each caller's front page has shown about the copies that it calls."""
    uncertified: Mapping[str, Sequence[ConfigOutcome]] = field(default_factory=dict)
    """The approvals in which the node's edge lacked a certificate, by service."""
    outdated: Collection[str] = ()
    """The copies on which it reported with an earlier revision or earlier secrets."""
    lists_copies: bool = True
    """Whether the report tells which copies the node has, so that `leaving` is complete."""
    removal_command: str = ""
    """The command that continues the unfinished removal of this lost node, or empty."""

    @property
    def has_left(self) -> bool:
        """Return whether gitmesh was uninstalled from the node."""
        return any(each.reason is Reason.NODE_LEFT for each in self.conditions)

    @property
    def silent(self) -> bool:
        """Return whether the node's last report is final or too old to rely on."""
        return (self.age or 0) > SILENT_AFTER_SECONDS or any(
            each.reason in (Reason.NODE_SILENT, Reason.NODE_LEFT) for each in self.conditions
        )

    @property
    def is_incomplete(self) -> bool:
        """Return whether a full disk ended the node's pull before it had looked at its services."""
        return self.serving is None and any(each.reason is Reason.DISK_FULL for each in self.conditions)

    @property
    def is_overdue(self) -> bool:
        """Return whether the node should have accepted the deployment by now."""
        waits = (
            each for each in self.conditions if (each.subject, each.reason) == (self.node, Reason.AWAITS_PULL)
        )
        return any(each.severity.needs_attention for each in waits)

    @property
    def all_notes(self) -> list[str]:
        """Return the node's notes, followed by its failures as text."""
        return [*self.notes, *(f"{each.subject}: failed: {each.message}" for each in self.failures)]

    def lacks_containers(self, id_: str) -> bool:
        """Return whether the node has looked for healthy containers of the assignment, and found none."""
        return self.serving is not None and id_ not in self.serving

    def confirms_serving(self, id_: str) -> bool:
        """Return whether the node found healthy containers of the assignment when it last looked.

        A paused node does not look, but still reports how each configuration fared before the pause.
        """
        if self.serving is not None:
            return id_ in self.serving
        if self.is_incomplete:
            return False
        # The outcomes of a removed copy stay in the report.
        newest = () if id_ in self.not_installed else self.outcomes.get(id_, ())[-1:]
        return any(each.result is ConfigResult.HEALTHY or each.serving for each in newest)

    def has_accepted(self, seq: int) -> bool:
        """Return whether the node has accepted deployment `seq` or is unaffected by it."""
        return self.seq == seq or self.unchanged


class RotationProgress(Struct, frozen=True):
    """A secret's rotation, in `phase` since the Unix time `since`.

    `waits_on` maps awaited nodes to the reason for the delay, or "". `silent` is whether any of them is not
    reporting. `leaves` is the old provider if the consumer is moving, which abandoning does not undo.
    """

    secret: str
    phase: Phase
    since: int
    waits_on: Mapping[str, str]
    silent: bool = False
    leaves: str = ""
    exposed: bool = False
    """Whether the old value is revoked, so that the rotation cannot be abandoned."""

    def __str__(self) -> str:
        nodes = [f"{node} ({why})" if why else node for node, why in self.waits_on.items()]
        return (
            f"{self.phase} phase, waiting for {', '.join(nodes) or 'the vault'} {AWAITED_ACTIONS[self.phase]}"
        )

    @property
    def hints(self) -> Sequence[Hint]:
        """Return the commands with which an operator can force or cancel the rotation."""
        if self.exposed and not self.leaves:
            return []
        without = Hint(
            f"gitmesh rotate {self.secret} --emergency",
            remark="continue without the nodes that are not reporting",
        )
        abandoned = Hint(f"gitmesh rotate {self.secret} --abandon", remark="cancel the rotation")
        if self.leaves:
            abandoned = Hint(
                f"gitmesh pin {self.secret.replace('.', ' ')} {self.leaves}",
                remark=f"keep using {self.leaves}",
            )
        return [
            *([without] if self.silent and not self.leaves else []),
            *([abandoned] if self.phase in (Phase.ENSURE, Phase.MOVE) else []),
        ]


class MeshStatus(Struct, frozen=True):
    """The mesh's status at the Unix time `now`. `seq` is the current deployment on the origin.

    `unpublished` describes changes on main that are not deployed. `signed` is the time of the newest
    deployment, approval or trust root.
    """

    mesh: str
    seq: int
    commit: str
    nodes: Sequence[NodeStatus]
    expiries: Sequence[Expiry] = ()
    rotations: Sequence[RotationProgress] = ()
    now: int = 0
    unpublished: Sequence[str] = ()
    signed: int = 0
    approved: int = 0
    """The time of the deployment's approval."""
    conditions: Sequence[Condition] = ()
    """Mesh-wide conditions, about main, rotations and expiry."""
    uses: Sequence[Use] = ()
    vault: str = ""
    controller: str = ""
    """The assignments that hold `mesh-vault` and `mesh-controller`."""
    issued: int = 0
    """The time of the deployment."""
    services: Mapping[str, ServiceFacts] = field(default_factory=dict)
    redundant_warnings: Collection[str] = ()
    """The entries of `unpublished` that a condition also reports. Only the JSON output lists them."""
    rollouts: Sequence[RolloutProgress] = ()
    lacks_backup_settings: bool = False
    """Whether the clone's mesh.yaml has no `backup` section."""
    lacks_webhooks: bool = False
    """Whether the clone's mesh.yaml has no `notify` section."""
    lacks_request_log: bool = False
    """Whether the clone's mesh.yaml leaves `request-log` off."""
    lacks_error_excerpts: bool = False
    """Whether the clone's mesh.yaml leaves `error-excerpts` off."""
    watcher_command: str = ""
    """The command that lets another node watch the alerting node, if one could but none does."""
    is_demo: bool = False
    """Whether the nodes are the demo's folders, which cannot have backups or alerts."""
    previews: Collection[str] = ()
    """The disposable assignments."""
    restores: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The commands that restore each assignment whose data is missing, if backups have it."""
    inboxes: Mapping[str, int] = field(default_factory=dict)
    """For each node, a number that changes with its mail. Only a wait reads it."""
    copies: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The IDs of each replicated service's copies, lead first, by that lead."""
    repairs: Mapping[str, str] = field(default_factory=dict)
    """The command that repairs the loss of each silent node, or for alerts of every node."""
    open_transfers: Collection[str] = ()
    """The IDs of the transfers that the controller does not know to have ended."""
    declared_backups: Sequence[BackupOutline] = ()
    logs: Mapping[str, LogStatus] = field(default_factory=dict)
    """The continuous backup of every database server in the mesh, even in a status of selected services."""
    is_old: bool = False
    """Whether the mesh or its deployment needs `gitmesh upgrade`."""

    def copies_of(self, name: str) -> tuple[str, ...]:
        """Return the copies of a lead, or else only `name`."""
        return self.copies.get(name, (name,))

    def lead_of(self, name: str) -> str:
        """Return the lead of a replica, or else `name`."""
        return next((lead for lead, copies in self.copies.items() if name in copies), name)

    @property
    def alerters(self) -> list[str]:
        """Return the alerts services that are not stopped."""
        states = {id_: state for node in self.nodes for id_, state in node.assignments.items()}
        modules = {id_: facts.instance_of or module_of(id_) for id_, facts in self.services.items()}
        return [id_ for id_, module in modules.items() if module == ALERTS and states.get(id_) != STOPPED]

    @property
    def warnings(self) -> list[str]:
        """Return warnings about upcoming expiries, the local clock, undeployed changes and an old mesh."""
        clock = "" if self.stale else self.clock_warning
        expiries = map(str, expiring_soon(self.expiries, self.now))
        found = list(filter(None, [*expiries, clock, *self.unpublished]))
        if self.is_old and not is_already_shown(_UPGRADE, self.conditions):
            found.append(
                f"this mesh is from an old release, and accepts few changes until you run: {_UPGRADE}"
            )
        return found

    @property
    def clock_warning(self) -> str:
        """Return a warning if the local clock seems wrong, or "".

        It seems wrong if it precedes a signature, or is long after all signatures and makes something expire.
        """
        latest_signature = max(
            [self.signed, *(self.now - each.age for each in self.nodes if each.age is not None)]
        )
        local_time = f"this machine's clock shows {in_utc(self.now)}"
        if self.now < self.signed - DAY:
            ways = (
                "set the clock; if it is correct, the signer's clock was ahead, and the next change clears "
                "this warning"
            )
            return f"{local_time}, but the mesh has a signature dated {in_utc(self.signed)}: {ways}"
        if self.signed and self.stale and self.now > latest_signature + DAY:
            return (
                f"{local_time}, but the mesh's latest signature is dated {in_utc(latest_signature)}: "
                "set the clock if it is wrong"
            )
        return ""

    @property
    def stale(self) -> str:
        """Return a message if an expiry keeps nodes from accepting deployments, or ""."""
        found = first_expired(self.expiries, self.now)
        return (
            f"stale: {found.what} has expired; nodes keep running their last accepted deploy" if found else ""
        )

    @property
    def settled(self) -> bool:
        """Return whether all nodes fully run this deployment, and revoked nodes have no assignments."""
        return all(
            node.has_accepted(self.seq)
            and not node.note
            and not node.alarm
            and set(node.assignments.values()) <= {APPLIED}
            and not any(each.reason.has(Trait.UNANSWERED) for each in node.conditions)
            for node in self.nodes
            if node.note not in (REVOKED, RETIRED) or node.assignments
        )


def format_age(seconds: int, *, round_up: bool = False) -> str:
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"{(seconds + (size - 1) * round_up) // size} {unit}"
    return f"{seconds} s"


def _newer_images_json(facts: ServiceFacts) -> dict[str, Json]:
    found = {"newer-images": encode(facts.newer), "image-notes": list(facts.superseded)}
    return {key: value for key, value in found.items() if value}


def _restarts_json(tallies: Mapping[str, RestartTally]) -> dict[str, Json]:
    found = {
        container: {
            "count": each.count,
            "last": each.last,
            "exit-code": each.status,
            "signal": Ending(each.status).signal_name,
            "oom-kills": each.oom_kills,
        }
        for container, each in tallies.items()
    }
    return {"restarts": found} if found else {}


def as_json(status: MeshStatus) -> Json:
    """Return the per-node part of version 1 of schemas/status.json."""
    return {
        "v": 1,
        "mesh": status.mesh,
        "deploy": status.seq,
        "commit": status.commit,
        "settled": status.settled,
        "warning": "; ".join(status.warnings),
        "nodes": [
            {
                "node": node.node,
                "deploy": node.seq,
                "age": node.age,
                "note": node.note,
                "alarm": node.alarm,
                "paused": node.paused,
                "assignments": {
                    assignment: {
                        "state": state,
                        "urls": list(status.services.get(assignment, ServiceFacts()).urls),
                        **_newer_images_json(status.services.get(assignment, ServiceFacts())),
                        **_restarts_json(node.restarts.get(assignment, {})),
                        "why": list(node.why.get(assignment, ())),
                        "remarks": list(node.remarks.get(assignment, ())),
                    }
                    for assignment, state in node.assignments.items()
                },
                "notes": node.all_notes,
                **({} if node.backups == BackupReport() else {"backups": encode(node.backups, strict=True)}),
            }
            for node in status.nodes
        ],
        "rollouts": [each.as_json() for each in status.rollouts],
        "rotations": [
            {
                "secret": each.secret,
                "phase": each.phase.value,
                "since": each.since,
                "waits-on": dict(each.waits_on),
            }
            for each in status.rotations
        ],
    }
