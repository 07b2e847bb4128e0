"""Why something does not simply run: one closed list of reasons, for every face that tells of it (G10). Pure.

A node makes the conditions of what it runs and reports them. `gitmesh status` adds those that only the whole
mesh shows. The journal, the metrics and the notices tell the same ones.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.frozen_text import VAULT_ERROR_PREFIX

MAIN = "main"
"""The subject of what is the matter with that branch."""


class Severity(StrEnum):
    """Whether somebody has to look into it. What is `overdue` has waited for longer than is usual."""

    FAILED = "failed"
    OVERDUE = "overdue"
    WAITING = "waiting"
    PAUSED = "paused"

    @property
    def wrong(self) -> bool:
        """Whether it will not go away by waiting."""
        return self in (Severity.FAILED, Severity.OVERDUE)


class Reason(StrEnum):
    """Each has a section in `explain/reasons.md`. Of several reasons of one assignment the first in this
    order explains the others, so that the most telling come first."""

    NODE_REVOKED = "node-revoked"
    CREDENTIAL_EXPOSED = "credential-exposed"
    NODE_SILENT = "node-silent"
    NODE_PAUSED = "node-paused"
    NODE_UNREPORTED = "node-unreported"
    DISK_FULL = "disk-full"
    DEPLOY_REFUSED = "deploy-refused"
    MAIN_REFUSED = "main-refused"
    EXPIRED = "expired"
    VAULT_FAILED = "vault-failed"
    PULL_FAILED = "pull-failed"
    ASSIGNMENT_PAUSED = "assignment-paused"
    FIREWALL_DROPS = "firewall-drops"
    NAMES_UNRESOLVED = "names-unresolved"
    TUNNEL_SILENT = "tunnel-silent"
    ADDRESS_MISSING = "address-missing"
    DATA_MISSING = "data-missing"
    IMAGE_UNAVAILABLE = "image-unavailable"
    PORT_TAKEN = "port-taken"
    VALUE_WITHHELD = "value-withheld"
    ROLLED_BACK = "rolled-back"
    APPLY_FAILED = "apply-failed"
    START_FAILED = "start-failed"
    CONTAINER_ENDED = "container-ended"
    UNHEALTHY = "unhealthy"
    PROVIDER_REFUSED = "provider-refused"
    JOB_FAILED = "job-failed"
    STARTING = "starting"
    PORT_BLOCKED = "port-blocked"
    BACKEND_DOWN = "backend-down"
    NODE_UNREACHABLE = "node-unreachable"
    PORT_UNREACHABLE = "port-unreachable"
    AWAITS_TAKE_OVER = "awaits-take-over"
    AWAITS_IMAGE = "awaits-image"
    AWAITS_JOB = "awaits-job"
    AWAITS_BACKEND = "awaits-backend"
    AWAITS_CERTIFICATE = "awaits-certificate"
    AWAITS_PROVIDER = "awaits-provider"
    AWAITS_VAULT = "awaits-vault"
    AWAITS_ROLLOUT = "awaits-rollout"
    AWAITS_PULL = "awaits-pull"
    AWAITS_DEPLOY = "awaits-deploy"
    AWAITS_APPROVAL = "awaits-approval"
    ROTATING = "rotating"


UNDER_WAY = (Reason.AWAITS_IMAGE, Reason.AWAITS_JOB, Reason.AWAITS_TAKE_OVER)
"""What goes on beside the pull or waits for a person's word, and has not failed."""
_DIGITS = re.compile(r"[0-9]+")
_NEXT_PULL = 30
"""Less than the minute between two pulls, and more than a restart takes: the second pull that finds the same
says that it has failed, and one slow answer does not."""
_SOME_PULLS = 600
"""A first login passes through the vault, its provider, the vault and its consumer, a pull each."""

_PATIENCE: Mapping[Reason, tuple[int | None, Severity]] = {
    Reason.NODE_PAUSED: (0, Severity.PAUSED),
    Reason.ASSIGNMENT_PAUSED: (0, Severity.PAUSED),
    Reason.NAMES_UNRESOLVED: (_NEXT_PULL, Severity.FAILED),
    Reason.ADDRESS_MISSING: (_NEXT_PULL, Severity.FAILED),
    Reason.TUNNEL_SILENT: (180, Severity.FAILED),  # a new peer has to pull too, and then be seen
    Reason.AWAITS_JOB: (_SOME_PULLS, Severity.OVERDUE),
    Reason.NODE_UNREPORTED: (_SOME_PULLS, Severity.OVERDUE),
    Reason.START_FAILED: (_NEXT_PULL, Severity.FAILED),
    Reason.CONTAINER_ENDED: (_NEXT_PULL, Severity.FAILED),
    Reason.UNHEALTHY: (_NEXT_PULL, Severity.FAILED),
    Reason.PORT_BLOCKED: (_NEXT_PULL, Severity.FAILED),
    Reason.BACKEND_DOWN: (_NEXT_PULL, Severity.FAILED),
    Reason.NODE_UNREACHABLE: (_NEXT_PULL, Severity.FAILED),
    Reason.PORT_UNREACHABLE: (_NEXT_PULL, Severity.FAILED),
    Reason.AWAITS_CERTIFICATE: (50, Severity.OVERDUE),  # an authority that issues one does so in seconds
    Reason.AWAITS_BACKEND: (_SOME_PULLS, Severity.OVERDUE),
    Reason.AWAITS_PROVIDER: (_SOME_PULLS, Severity.OVERDUE),
    Reason.AWAITS_VAULT: (_SOME_PULLS, Severity.OVERDUE),
    Reason.AWAITS_PULL: (240, Severity.OVERDUE),  # a minute each for its turn, its images and its starts
    Reason.AWAITS_DEPLOY: (8 * 60, Severity.OVERDUE),  # a controller's timer may take five, a workflow too
    Reason.AWAITS_IMAGE: (3600, Severity.OVERDUE),
    Reason.ROTATING: (3600, Severity.OVERDUE),
    Reason.AWAITS_APPROVAL: (3 * 86400, Severity.OVERDUE),  # a weekend
    Reason.AWAITS_TAKE_OVER: (3 * 86400, Severity.OVERDUE),
    # These end by a time that the mesh itself names.
    Reason.STARTING: (None, Severity.WAITING),
    Reason.AWAITS_ROLLOUT: (None, Severity.WAITING),
}
"""For how many seconds a reason is only a wait, and what it is after that. Any other has failed at once."""


class Condition(Struct, frozen=True):
    """What is the matter with `subject`: an assignment, a node, or `main`. `message` is what follows its name
    in a sentence, `since` is in seconds, and 0 where that is not known. `on` is the assignment that it waits
    on or can't reach, or a tunnel's other node; `lines` are the last that a container wrote before it
    ended."""

    subject: str
    reason: Reason
    message: str
    severity: Severity = Severity.WAITING
    since: int = 0
    on: str = ""
    lines: tuple[str, ...] = ()

    @property
    def key(self) -> tuple[str, Reason, str]:
        """What stays the same while it lasts; its words may change."""
        return self.subject, self.reason, self.on


def escalate_overdue(condition: Condition, now: int) -> Condition:
    """The same with the severity that it has at `now`. What was known to have failed stays so."""
    patience, then = _PATIENCE.get(condition.reason, (0, Severity.FAILED))
    waited = now - condition.since if condition.since else 0
    if patience is None or waited < patience or condition.severity is Severity.FAILED:
        return condition
    return replace(condition, severity=then)


def with_start_times(
    found: Iterable[Condition], before: Iterable[Condition], now: int
) -> tuple[Condition, ...]:
    """What was `found` at `now`, each since when it has stood without a break, and so with its severity."""
    before = list(before)
    known = {each.key: each for each in before}
    wrote = {each.subject: each.lines for each in before if each.lines}
    # What ended is gone once it was put back, and its last lines are still why.
    found = (
        replace(e, lines=wrote.get(e.subject, ())) if e.reason is Reason.ROLLED_BACK else e for e in found
    )
    return tuple(
        dict.fromkeys(
            escalate_overdue(_going_on(each, known.get(each.key, each), now), now) for each in found
        )
    )


def _going_on(condition: Condition, before: Condition, now: int) -> Condition:
    # A container that keeps ending writes the same with other times and numbers, which is not worth a push.
    same = [_DIGITS.sub("", each) for each in condition.lines] == [
        _DIGITS.sub("", each) for each in before.lines
    ]
    # A clock that ran ahead may have dated it in what is now the future.
    since = min(before.since or now, now)
    return replace(condition, since=since, lines=before.lines if same else condition.lines)


def pull_failure(node: str, subject: str, detail: str) -> Condition:
    """Return the condition for an error that belongs to no assignment."""
    prefix = VAULT_ERROR_PREFIX if subject == "vault" else f"has trouble with {subject}: "
    return Condition(node, Reason.PULL_FAILED, prefix + detail)


def waiting_condition(assignment: str, on: str, requirement: str) -> Condition:
    """That a secret or an answer has not come, from a provider or from whoever holds `mesh-vault`."""
    what = requirement.removeprefix(f"{assignment}.")
    if on == "mesh-vault":
        return Condition(assignment, Reason.AWAITS_VAULT, f"is waiting for {what} from the vault")
    return Condition(assignment, Reason.AWAITS_PROVIDER, f"is waiting for {what} from {on}", on=on)
