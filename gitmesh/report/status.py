"""Who runs, who waits on whom, and what failed, from the nodes' own reports (G10)."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct, field

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.frozen_text import split_remark
from gitmesh.core.model.heartbeat import SILENT
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import ASKED, Phase
from gitmesh.report.expiry import DAY, Expiry, expired, expiring_soon
from gitmesh.report.from_here import Ssh, with_ssh
from gitmesh.report.hint import Hint
from gitmesh.report.uses import Use
from gitmesh.report.wording import in_utc

APPLIED = "applied"
STARTING = "starting"
HELD = "held"
WAITING = "waiting"
FAILED = "failed"
ROLLED_BACK = "rolled-back"
PAUSED = "paused"
STALE = "stale"
BEHIND = "behind"
UNKNOWN = "unknown"
STATES = (APPLIED, STARTING, HELD, WAITING, FAILED, ROLLED_BACK, PAUSED, STALE, BEHIND, UNKNOWN)
"""Starting: it does not work yet, and has time left. Held: a rollout has it wait for other nodes.
Rolled-back: the newest does not work, and what did runs in its place. Paused: its node is left as it is.
Stale: newer documents do not count on its node, or that has been silent for too long. Behind: the node runs
an older declaration. Unknown: it has not reported yet."""


REVOKED = "revoked"
"""The note of a node that is: what it had runs nowhere."""


class NodeFailure(Struct, frozen=True):
    """What failed on a node and is none of its assignments. `of_provider`: one of those says it of a
    consumer."""

    subject: str
    message: str
    of_provider: bool = False


class NodeStatus(Struct, frozen=True):
    """What is known of one node. `note` says why there is no report; `alarm` what someone has to look into.

    `assignments` by id: one of `STATES`; `why` and `remarks` beside it. `notes` are the node's other remarks.
    """

    node: str
    seq: int | None = None
    age: int | None = None
    """seconds since the report was made"""
    note: str = ""
    alarm: str = ""
    paused: str = ""
    """until when, why and where, in words"""
    assignments: Mapping[str, str] = field(default_factory=dict)
    why: Mapping[str, Sequence[str]] = field(default_factory=dict)
    remarks: Mapping[str, Sequence[str]] = field(default_factory=dict)
    notes: Sequence[str] = ()
    failures: Sequence[NodeFailure] = ()
    conditions: Sequence[Condition] = ()
    """those that it reports, and those of it that its report does not know"""
    approved: bool = True
    """whether the deploy has anything for it"""
    unchanged: bool = False
    """whether the deploy changes nothing for it, which in a large mesh it reports only within the hour"""
    waits_on: Mapping[str, str] = field(default_factory=dict)
    """the awaited provider for each entry of `why` that describes a wait"""

    @property
    def silent(self) -> bool:
        """Whether its last report is too old to go by."""
        return (self.age or 0) > SILENT or any(each.reason is Reason.NODE_SILENT for each in self.conditions)

    @property
    def all_notes(self) -> list[str]:
        """Its notes, and its failures in words."""
        return [*self.notes, *(f"{each.subject}: failed: {each.message}" for each in self.failures)]

    def has(self, seq: int) -> bool:
        """Whether it has taken what the deploy of that number says."""
        return self.seq == seq or self.unchanged


class RotationProgress(Struct, frozen=True):
    """A rotation of a secret: its phase `since` when in seconds, and the nodes it may wait on, each with why
    that takes time, empty where nothing is known of it; and whether one of them is `silent`. `leaves` is the
    provider that it comes from, where its consumer moves to another: giving up brings nobody back."""

    secret: str
    phase: Phase
    since: int
    waits_on: Mapping[str, str]
    silent: bool = False
    leaves: str = ""
    exposed: bool = False
    """whether the old value is revoked, so that the rotation cannot be abandoned"""

    def __str__(self) -> str:
        nodes = [f"{node} ({why})" if why else node for node, why in self.waits_on.items()]
        return f"{self.phase} phase, waiting for {', '.join(nodes) or 'the vault'} {ASKED[self.phase]}"

    @property
    def ways(self) -> Sequence[Hint]:
        """What a person can do who does not want to wait, each with its command."""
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
    """The mesh as its nodes report it `now`, in seconds; `seq` is the deploy that stands on origin,
    `expiries` what people have to renew, `rotations` those that run, and `unpublished`
    what main has and no deploy. `signed` is when the newest deploy, approval or root was, in seconds.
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
    """when the deploy's approval was made"""
    conditions: Sequence[Condition] = ()
    """those of no node: of main, of rotations, of what has expired"""
    uses: Sequence[Use] = ()
    vault: str = ""
    controller: str = ""
    """the assignments that hold `mesh-vault` and `mesh-controller`"""
    issued: int = 0
    """when the deploy was made"""
    redundant_warnings: Collection[str] = ()
    """the entries of `unpublished` that a condition also reports, and that only the JSON output lists"""

    @property
    def warnings(self) -> list[str]:
        """What operators have to do before something expires, or before main is published."""
        clock = "" if self.stale else self.clock
        return list(
            filter(None, [*map(str, expiring_soon(self.expiries, self.now)), clock, *self.unpublished])
        )

    @property
    def clock(self) -> str:
        """Why this machine's clock may be wrong: it is before what was signed, or long after all that was
        signed by anybody, and something has expired by it."""
        heard = max([self.signed, *(self.now - each.age for each in self.nodes if each.age is not None)])
        says = f"this machine's clock shows {in_utc(self.now)}"
        if self.now < self.signed - DAY:
            ways = (
                "set the clock; if it is correct, the signer's clock was ahead, and the next change clears "
                "this warning"
            )
            return f"{says}, but the mesh has a signature dated {in_utc(self.signed)}: {ways}"
        if self.signed and self.stale and self.now > heard + DAY:
            return (
                f"{says}, but the mesh's latest signature is dated {in_utc(heard)}: set the clock if it is "
                "wrong"
            )
        return ""

    @property
    def stale(self) -> str:
        """What has expired, so that no node takes anything new; empty where nothing has."""
        found = expired(self.expiries, self.now)
        return (
            f"stale: {found.what} has expired; nodes keep running their last accepted deploy" if found else ""
        )

    @property
    def settled(self) -> bool:
        """Whether every node runs this deploy, with nothing waiting and nothing failed. One that is revoked
        is to run nothing."""
        return all(
            node.has(self.seq)
            and not node.note
            and not node.alarm
            and set(node.assignments.values()) <= {APPLIED}
            for node in self.nodes
            if node.note != REVOKED or node.assignments
        )


def by_assignment(
    remarks: Sequence[str], assignments: Collection[str]
) -> tuple[dict[str, list[str]], list[str]]:
    """Remarks under the assignment that each begins with, said once; and those of no assignment."""
    found: dict[str, list[str]] = {}
    rest: list[str] = []
    for remark in dict.fromkeys(remarks):
        subject, text = split_remark(remark)
        if text and subject in assignments:
            found.setdefault(subject, []).append(text)
        else:
            rest.append(remark)
    return {subject: _once(texts) for subject, texts in found.items()}, rest


def _once(texts: Sequence[str]) -> list[str]:
    """Without what another one says at its end: `skipped: a job` and `a job` are one remark."""
    return [
        text
        for text in dict.fromkeys(texts)
        if not any(other != text and other.endswith(f": {text}") for other in texts)
    ]


def lines(status: MeshStatus, ssh: Ssh | None = None) -> Iterator[str]:
    """Each node with all that it says of each assignment."""
    for node in status.nodes:
        yield f"{node.node}: {_heading(status, node)}"
        if node.alarm:
            yield f"  alarm: {node.alarm}"
        yield from (with_ssh(each, node.node, ssh) for each in _assignments(node))
        yield from (f"  {note}" for note in collapse_remarks(node.all_notes))


def _assignments(node: NodeStatus) -> Iterator[str]:
    width = max(map(len, node.assignments), default=0)
    for assignment, state in node.assignments.items():
        first, *more = _together(node.why.get(assignment, ()), node.waits_on) or ("",)
        yield f"  {assignment:<{width}}  {state} {first}".rstrip()
        yield from (f"  {assignment:<{width}}  {state} {why}" for why in more)
        yield from (f"      {remark}" for remark in collapse_remarks(node.remarks.get(assignment, ())))


def _together(why: Sequence[str], waits_on: Mapping[str, str]) -> list[str]:
    """Waits on one provider (`on postgres@sparta for …`) as one line; the JSON has them all."""
    by: dict[str, list[str]] = {}
    for each in why:
        by.setdefault(waits_on.get(each, each), []).append(each)
    return [alike[0] if len(alike) == 1 else f"{alike[0]} and {len(alike) - 1} more" for alike in by.values()]


def collapse_remarks(remarks: Sequence[str]) -> list[str]:
    """Remarks of one kind (`owner not set: …`) as one line from the third on; the JSON has them all."""
    kinds: dict[str, list[str]] = {}
    for remark in remarks:
        kinds.setdefault(split_remark(remark)[0], []).append(remark)
    lines: list[str] = []
    for alike in kinds.values():
        lines += alike if len(alike) < 3 else [f"{alike[0]}, and {len(alike) - 1} more"]
    return lines


def _heading(status: MeshStatus, node: NodeStatus) -> str:
    if node.note:
        return node.note
    behind = "" if node.has(status.seq) else f", still at deploy {node.seq}"
    paused = f"{node.paused}; " if node.paused else ""
    return f"{paused}reported {_ago(node.age or 0)} ago{behind}"


def _ago(seconds: int) -> str:
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def as_json(status: MeshStatus) -> Json:
    """The same for programs: version 1 of schemas/status.json."""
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
                        "why": list(node.why.get(assignment, ())),
                        "remarks": list(node.remarks.get(assignment, ())),
                    }
                    for assignment, state in node.assignments.items()
                },
                "notes": node.all_notes,
            }
            for node in status.nodes
        ],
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
