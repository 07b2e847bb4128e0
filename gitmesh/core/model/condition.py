"""Conditions: the closed set of reasons why a service, node or branch is not healthy (G10).

Nodes report the conditions of their services, and `gitmesh status` adds mesh-wide ones. The journal, metrics
and notifications use the same set.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.failed_run import FailedRun, RunOutput
from gitmesh.core.model.frozen_text import VAULT_ERROR_PREFIX, parse_failed_job
from gitmesh.core.model.trait import Trait

MAIN = "main"
"""The subject of conditions about the main branch."""


class Severity(StrEnum):
    """How much attention a condition needs. `overdue` is a wait that has taken unusually long."""

    FAILED = "failed"
    OVERDUE = "overdue"
    WAITING = "waiting"
    PAUSED = "paused"

    @property
    def needs_attention(self) -> bool:
        """Return whether the condition is unlikely to clear by waiting."""
        return self in (Severity.FAILED, Severity.OVERDUE)


class Reason(StrEnum):
    """The cause of a condition. Each member has a section in `explain/reasons.md`.

    Order matters: if an assignment has several reasons, the earliest member explains the others.
    """

    NODE_REVOKED = "node-revoked"
    CREDENTIAL_EXPOSED = "credential-exposed"
    NODE_LEFT = "node-left"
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
    IPV6_UNAVAILABLE = "ipv6-unavailable"
    NAMES_UNRESOLVED = "names-unresolved"
    TUNNEL_SILENT = "tunnel-silent"
    ADDRESS_MISSING = "address-missing"
    TRANSFER_FAILED = "transfer-failed"
    DATA_MISSING = "data-missing"
    IMAGE_UNAVAILABLE = "image-unavailable"
    PORT_TAKEN = "port-taken"
    VALUE_WITHHELD = "value-withheld"
    SECRET_REJECTED = "secret-rejected"  # noqa: S105 - the name of a reason
    RELEASE_FAILED = "release-job-failed"
    ROLLED_BACK = "rolled-back"
    APPLY_FAILED = "apply-failed"
    START_FAILED = "start-failed"
    CONTAINER_ENDED = "container-ended"
    UNHEALTHY = "unhealthy"
    PROVIDER_REFUSED = "provider-refused"
    JOB_FAILED = "job-failed"
    STARTING = "starting"
    UPDATING = "updating"
    PORT_BLOCKED = "port-blocked"
    BACKEND_DOWN = "backend-down"
    NODE_UNREACHABLE = "node-unreachable"
    PORT_UNREACHABLE = "port-unreachable"
    BREAKS_CALLER = "breaks-caller"
    SITE_FAILING = "site-failing"
    TRANSFERRING = "transferring"
    AWAITS_TAKE_OVER = "awaits-take-over"
    AWAITS_IMAGE = "awaits-image"
    AWAITS_BACKUP = "awaits-backup"
    AWAITS_RELEASE = "awaits-release-job"
    AWAITS_JOB = "awaits-job"
    AWAITS_BACKEND = "awaits-backend"
    AWAITS_CERTIFICATE = "awaits-certificate"
    AWAITS_CALLER = "awaits-caller"
    AWAITS_PROVIDER = "awaits-provider"
    AWAITS_VAULT = "awaits-vault"
    ROLLOUT_STOPPED = "rollout-stopped"
    AWAITS_ROLLOUT = "awaits-rollout"
    AWAITS_PULL = "awaits-pull"
    AWAITS_DEPLOY = "awaits-deploy"
    AWAITS_APPROVAL = "awaits-approval"
    ROTATING = "rotating"
    BACKUP_FAILED = "backup-failed"
    BACKUP_UNVERIFIED = "backup-unverified"
    BACKUP_GAP = "backup-gap"
    BACKUP_OVERDUE = "backup-overdue"
    BACKUP_EXPOSED = "backup-exposed"

    def has(self, traits: Trait) -> bool:
        """Return whether the reason has any of `traits`."""
        return bool(TRAITS[self] & traits)


# fmt: off
TRAITS: Mapping[Reason, Trait] = {
    Reason.NODE_REVOKED: Trait.NODE_LOST | Trait.NODE_INACTIVE | Trait.OF_REVOKED_NODE,
    Reason.CREDENTIAL_EXPOSED: Trait.OLD_SECRET | Trait.OF_REVOKED_NODE,
    Reason.NODE_LEFT: Trait.NODE_LOST | Trait.NODE_INACTIVE | Trait.DELAYS_DELIVERY,
    Reason.NODE_SILENT: Trait.NODE_LOST | Trait.NODE_INACTIVE | Trait.NODE_ABSENT | Trait.DELAYS_DELIVERY,
    Reason.NODE_PAUSED: Trait.NODE_INACTIVE | Trait.DELAYS_DELIVERY,
    Reason.NODE_UNREPORTED: (
        Trait.NODE_INACTIVE | Trait.NODE_ABSENT | Trait.NOT_PULLED | Trait.DELAYS_DELIVERY
    ),
    Reason.DISK_FULL: Trait.OF_MACHINE,
    Reason.DEPLOY_REFUSED: Trait.DISK_SYMPTOM | Trait.DELAYS_DELIVERY,
    Reason.MAIN_REFUSED: Trait.NONE,
    Reason.EXPIRED: Trait.DELAYS_DELIVERY,
    Reason.VAULT_FAILED: Trait.DISK_SYMPTOM | Trait.FAILS_CONSUMERS,
    Reason.PULL_FAILED: Trait.DISK_SYMPTOM,
    Reason.ASSIGNMENT_PAUSED: Trait.FAILS_CONSUMERS,
    Reason.FIREWALL_DROPS: Trait.OF_MACHINE,
    Reason.IPV6_UNAVAILABLE: Trait.OF_MACHINE,
    Reason.NAMES_UNRESOLVED: Trait.OF_MACHINE,
    Reason.TUNNEL_SILENT: Trait.DISCONNECTED | Trait.ONLY_DELAYS | Trait.OF_REVOKED_NODE,
    Reason.ADDRESS_MISSING: Trait.NONE_SERVES | Trait.FAILS_CONSUMERS,
    Reason.TRANSFER_FAILED: Trait.FAILS_CONSUMERS | Trait.TRANSFER,
    Reason.DATA_MISSING: Trait.FAILS_CONSUMERS,
    Reason.IMAGE_UNAVAILABLE: (
        Trait.NOT_STARTED | Trait.FAILS_CONSUMERS | Trait.CHANGE_FAILED
        | Trait.UPDATE_FAILED | Trait.OF_OWN_VERSION
    ),
    Reason.PORT_TAKEN: Trait.NONE_SERVES | Trait.FAILS_CONSUMERS,
    Reason.VALUE_WITHHELD: Trait.NOT_STARTED | Trait.FAILS_CONSUMERS | Trait.UPDATE_FAILED,
    Reason.SECRET_REJECTED: Trait.STILL_RUNS | Trait.UPDATE_FAILED | Trait.OF_OWN_VERSION,
    Reason.RELEASE_FAILED: (
        Trait.STILL_RUNS | Trait.REJECTED | Trait.CHANGE_FAILED | Trait.UPDATE_FAILED
        | Trait.OF_OWN_VERSION
    ),
    Reason.ROLLED_BACK: (
        Trait.STILL_RUNS | Trait.REJECTED | Trait.CHANGE_FAILED | Trait.UPDATE_FAILED
        | Trait.OF_OWN_VERSION
    ),
    Reason.APPLY_FAILED: Trait.DISK_SYMPTOM | Trait.FAILS_CONSUMERS | Trait.UPDATE_FAILED,
    Reason.START_FAILED: (
        Trait.CRASH | Trait.BROKEN | Trait.NOT_READY | Trait.NONE_SERVES | Trait.FAILS_CONSUMERS
        | Trait.OF_OWN_VERSION
    ),
    Reason.CONTAINER_ENDED: (
        Trait.DISK_SYMPTOM | Trait.CRASH | Trait.BROKEN | Trait.NOT_READY | Trait.OUTAGE_SYMPTOM
        | Trait.NONE_SERVES | Trait.FAILS_CONSUMERS | Trait.OF_OWN_VERSION
    ),
    Reason.UNHEALTHY: (
        Trait.DISK_SYMPTOM | Trait.BROKEN | Trait.NOT_READY | Trait.OUTAGE_SYMPTOM | Trait.NONE_SERVES
        | Trait.FAILS_CONSUMERS | Trait.OF_OWN_VERSION
    ),
    Reason.PROVIDER_REFUSED: Trait.NONE,
    Reason.JOB_FAILED: Trait.STILL_RUNS | Trait.SPARES_SITES,
    Reason.STARTING: (
        Trait.NOT_READY | Trait.OUTAGE_SYMPTOM | Trait.NONE_SERVES | Trait.FAILS_CONSUMERS | Trait.DEPLOYING
        | Trait.BEFORE_START
    ),
    Reason.UPDATING: Trait.DEPLOYING,
    Reason.PORT_BLOCKED: Trait.NONE_SERVES | Trait.FAILS_CONSUMERS,
    Reason.BACKEND_DOWN: (
        Trait.DISK_SYMPTOM | Trait.SILENT_BACKEND | Trait.SEEN_FROM_OUTSIDE | Trait.NONE_SERVES
    ),
    Reason.NODE_UNREACHABLE: (
        Trait.NODE_ABSENT | Trait.UNREACHABLE | Trait.DISCONNECTED | Trait.STILL_RUNS | Trait.OF_REVOKED_NODE
    ),
    Reason.PORT_UNREACHABLE: Trait.UNREACHABLE | Trait.SEEN_FROM_OUTSIDE | Trait.STILL_RUNS,
    Reason.BREAKS_CALLER: Trait.STILL_RUNS | Trait.OF_OWN_VERSION | Trait.UNANSWERED,
    Reason.SITE_FAILING: Trait.STILL_RUNS | Trait.OF_OWN_VERSION | Trait.UNANSWERED,
    Reason.TRANSFERRING: Trait.FAILS_CONSUMERS | Trait.DEPLOYING | Trait.NEEDS_NO_PULL | Trait.TRANSFER,
    Reason.AWAITS_TAKE_OVER: Trait.FAILS_CONSUMERS | Trait.BACKGROUND | Trait.DEPLOYING | Trait.NEEDS_NO_PULL,
    Reason.AWAITS_IMAGE: (
        Trait.NOT_STARTED | Trait.FAILS_CONSUMERS | Trait.BACKGROUND | Trait.DEPLOYING | Trait.BEFORE_START
    ),
    Reason.AWAITS_BACKUP: (
        Trait.NOT_STARTED | Trait.FAILS_CONSUMERS | Trait.UPDATE_FAILED | Trait.BACKGROUND | Trait.DEPLOYING
    ),
    Reason.AWAITS_RELEASE: Trait.NOT_STARTED | Trait.DEPLOYING | Trait.BEFORE_START,
    Reason.AWAITS_JOB: Trait.NONE_SERVES | Trait.FAILS_CONSUMERS | Trait.BACKGROUND | Trait.DEPLOYING,
    Reason.AWAITS_BACKEND: Trait.SILENT_BACKEND | Trait.DEPLOYING,
    Reason.AWAITS_CERTIFICATE: (
        Trait.SEEN_FROM_OUTSIDE | Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.DEPLOYING | Trait.UNANSWERED
    ),
    Reason.AWAITS_CALLER: Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.UNANSWERED,
    Reason.AWAITS_PROVIDER: (
        Trait.FAILS_CONSUMERS | Trait.DEPLOYING | Trait.BEFORE_START | Trait.ONLY_DELAYS | Trait.AWAITS_MAIL
        | Trait.NEEDS_VAULT
    ),
    Reason.AWAITS_VAULT: (
        Trait.FAILS_CONSUMERS | Trait.DEPLOYING | Trait.BEFORE_START | Trait.ONLY_DELAYS | Trait.AWAITS_MAIL
        | Trait.NEEDS_VAULT
    ),
    Reason.ROLLOUT_STOPPED: Trait.ONLY_DELAYS | Trait.ROLLOUT,
    Reason.AWAITS_ROLLOUT: (
        Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.BEFORE_START | Trait.DELAYS_DELIVERY
        | Trait.NEEDS_NO_PULL | Trait.ROLLOUT
    ),
    Reason.AWAITS_PULL: (
        Trait.NODE_ABSENT | Trait.NOT_PULLED | Trait.DISK_SYMPTOM | Trait.DEPLOYING | Trait.BEFORE_START
        | Trait.DELAYS_DELIVERY
    ),
    Reason.AWAITS_DEPLOY: Trait.NONE,
    Reason.AWAITS_APPROVAL: Trait.NONE,
    Reason.ROTATING: Trait.NEEDS_VAULT | Trait.OLD_SECRET,
    Reason.BACKUP_FAILED: Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.BACKUP,
    Reason.BACKUP_UNVERIFIED: Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.BACKUP,
    Reason.BACKUP_GAP: Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.BACKUP,
    Reason.BACKUP_OVERDUE: Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.BACKUP,
    Reason.BACKUP_EXPOSED: Trait.STILL_RUNS | Trait.SPARES_SITES | Trait.BACKUP,
}
"""What each reason means to the code that judges it. A test requires a row for every reason."""
# fmt: on

SITE_GRACE_SECONDS = 60
"""How long a front page may fail. A service without a health check is reported before it is ready."""
_NUMBER = re.compile(r"0x[0-9a-f]+|[0-9]+")
_ONE_PULL_SECONDS = 30
"""Longer than a restart but shorter than the pull interval, so failure takes two bad pulls."""
_SEVERAL_PULLS_SECONDS = 600
"""A first login takes four pulls: the vault, the provider, the vault again and the consumer."""

_GRACE_PERIODS: Mapping[Reason, tuple[int | None, Severity]] = {
    Reason.NODE_PAUSED: (0, Severity.PAUSED),
    Reason.ASSIGNMENT_PAUSED: (0, Severity.PAUSED),
    Reason.NAMES_UNRESOLVED: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.IPV6_UNAVAILABLE: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.ADDRESS_MISSING: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.TUNNEL_SILENT: (180, Severity.FAILED),  # a new peer must pull and then connect
    Reason.TRANSFER_FAILED: (90, Severity.FAILED),  # a new provider may need a pull or two
    Reason.TRANSFERRING: (None, Severity.WAITING),  # the duration depends on the data
    Reason.AWAITS_JOB: (_SEVERAL_PULLS_SECONDS, Severity.OVERDUE),
    Reason.NODE_UNREPORTED: (_SEVERAL_PULLS_SECONDS, Severity.OVERDUE),
    Reason.START_FAILED: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.CONTAINER_ENDED: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.UNHEALTHY: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.PORT_BLOCKED: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.BACKEND_DOWN: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.NODE_UNREACHABLE: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.PORT_UNREACHABLE: (_ONE_PULL_SECONDS, Severity.FAILED),
    Reason.SITE_FAILING: (None, Severity.WAITING),  # only another request can make it a failure
    Reason.AWAITS_CERTIFICATE: (50, Severity.OVERDUE),  # issuing normally takes seconds
    Reason.AWAITS_BACKEND: (_SEVERAL_PULLS_SECONDS, Severity.OVERDUE),
    Reason.AWAITS_CALLER: (_SEVERAL_PULLS_SECONDS, Severity.OVERDUE),
    Reason.AWAITS_PROVIDER: (_SEVERAL_PULLS_SECONDS, Severity.OVERDUE),
    Reason.AWAITS_VAULT: (_SEVERAL_PULLS_SECONDS, Severity.OVERDUE),
    Reason.AWAITS_PULL: (240, Severity.OVERDUE),  # a minute each for the timer, images and starts
    Reason.AWAITS_DEPLOY: (8 * 60, Severity.OVERDUE),  # a timer or workflow may take five minutes
    Reason.AWAITS_IMAGE: (3600, Severity.OVERDUE),
    Reason.AWAITS_BACKUP: (3600, Severity.OVERDUE),
    Reason.ROTATING: (3600, Severity.OVERDUE),
    Reason.AWAITS_APPROVAL: (3 * 86400, Severity.OVERDUE),  # a weekend
    Reason.AWAITS_TAKE_OVER: (3 * 86400, Severity.OVERDUE),
    # The mesh's configuration sets the deadlines of these reasons.
    Reason.AWAITS_RELEASE: (None, Severity.WAITING),
    Reason.UPDATING: (None, Severity.WAITING),
    Reason.STARTING: (None, Severity.WAITING),
    Reason.AWAITS_ROLLOUT: (None, Severity.WAITING),
}
"""Each reason's grace period in seconds and its severity afterwards. Others fail immediately."""


class ConditionFacts(Struct, frozen=True):
    """What a reported condition says beyond its reason. Verdicts read these, and never the message."""

    needs_vault_recovery: bool = False
    is_vault_error: bool = False
    """Whether a failed pull is about the vault's documents."""
    is_admin_rejected: bool = False
    """Whether a server responded, but rejected its administrator's password."""
    is_rate_limited: bool = False
    is_data_lost: bool = False
    restore_command: str = ""
    """The command that restores the lost data, if the server's type has one."""
    job: str | None = None
    blocked: tuple[str, ...] = ()
    """The assignments that a firewall blocks."""
    hosts: frozenset[str] = frozenset()
    """Contains each host name that lacks a certificate, among other words."""
    detail: str = ""
    """Describes a pause, or the failure to reach a target."""


NO_FACTS = ConditionFacts()


class Condition(Struct, frozen=True):
    """A problem or wait that affects `subject`: an assignment, a node or `main`.

    `message` follows the subject in a sentence. `since` is a Unix time, or 0 if unknown. `on` is the awaited
    or unreachable assignment, a tunnel's peer, a broken caller, or the service that lacks a certificate.
    `lines` is a container's last output before it exited. `run` is the failed run, if the report names it.
    """

    subject: str
    reason: Reason
    message: str
    severity: Severity = Severity.WAITING
    since: int = 0
    on: str = ""
    lines: tuple[str, ...] = ()
    run: FailedRun | None = None

    @property
    def facts(self) -> ConditionFacts:
        """Return the facts, which only the conditions of `assess.reported_facts` have."""
        return NO_FACTS

    @property
    def excerpt(self) -> tuple[str, ...]:
        """Return the excerpt of the failed run, which only the repository's readers may see."""
        return self.run.excerpt if self.run else ()

    @property
    def log_source(self) -> str:
        """Return the service whose logs show the problem, and to which `run` belongs."""
        return self.on if self.reason is Reason.BREAKS_CALLER else self.subject

    def quoting(self, output: RunOutput | Condition) -> Condition:
        """Return the condition with the lines and the run of `output`."""
        return replace(self, lines=output.lines, run=output.run)

    @property
    def key(self) -> tuple[str, Reason, str]:
        """Return the condition's identity, which is stable even if its message changes."""
        return self.subject, self.reason, self.on


def reasons_with(traits: Trait) -> list[Reason]:
    """Return the reasons that have any of `traits`."""
    return [each for each in Reason if each.has(traits)]


def may_end_with_restart(condition: Condition, id_: str, needs: Container[str]) -> bool:
    """Return whether the condition is about a service, or is a refusal by a provider that it `needs`."""
    is_refusal = condition.reason is Reason.PROVIDER_REFUSED and condition.subject in needs
    return is_refusal or condition.subject == id_


def escalate_overdue(condition: Condition, now: int) -> Condition:
    """Return the condition with its severity at time `now`. A failed condition stays failed."""
    grace, escalated = _GRACE_PERIODS.get(condition.reason, (0, Severity.FAILED))
    waited = now - condition.since if condition.since else 0
    if grace is None or waited < grace or condition.severity is Severity.FAILED:
        return condition
    return replace(condition, severity=escalated)


def with_start_times(
    found: Iterable[Condition], before: Iterable[Condition], now: int
) -> tuple[Condition, ...]:
    """Return the `found` conditions with start times carried over from `before`, escalated if due."""
    before = list(before)
    known = {_deadline_key(each): each for each in before}
    found = (_with_failed_output(e, before) if e.reason is Reason.ROLLED_BACK else e for e in found)
    return tuple(
        dict.fromkeys(
            escalate_overdue(_carry_over(each, known.get(_deadline_key(each), each), now), now)
            for each in found
        )
    )


def _with_failed_output(rollback: Condition, before: Iterable[Condition]) -> Condition:
    """Return a rollback with the output of the container that it removed, never of the one that serves."""
    if rollback.lines:
        return rollback
    own = [each for each in before if each.subject == rollback.subject]
    for each in own:
        if each.reason is Reason.ROLLED_BACK:
            is_older_failure = 0 < rollback.since < each.since  # a return to a version that failed earlier
            return rollback if is_older_failure else rollback.quoting(each)
    return rollback.quoting(next((each for each in reversed(own) if each.lines), rollback))


def _deadline_key(condition: Condition) -> tuple[str, ...]:
    """Return what identifies a wait across pulls. Only the message tells certificates or jobs apart."""
    if condition.reason is Reason.JOB_FAILED:
        return (*condition.key, parse_failed_job(condition.message) or "")
    is_certificate = condition.reason is Reason.AWAITS_CERTIFICATE
    return (*condition.key, condition.message) if is_certificate else condition.key


def _carry_over(condition: Condition, before: Condition, now: int) -> Condition:
    """Return `condition` with the start time of `before`, and with its output unless there is news."""
    # A clock that ran fast may have left a start time in the future.
    condition = replace(condition, since=min(before.since or now, now))
    return condition if _has_new_output(condition, before) else condition.quoting(before)


def _has_new_output(condition: Condition, before: Condition) -> bool:
    """Return whether the output is worth a push. A crash loop repeats it with new times and numbers."""
    run, earlier = condition.run, before.run
    if (bool(run), bool(condition.excerpt)) != (bool(earlier), bool(before.excerpt)):
        return True
    if condition.reason is Reason.UNHEALTHY and run and earlier:
        return run.container != earlier.container  # it is still running, and keeps logging
    if run and earlier and run.ended == earlier.ended:
        return False  # the earlier text was masked with secrets that may have been rotated since
    if condition.reason.has(Trait.REJECTED):
        return True  # new lines belong to another version
    return _without_numbers(condition) != _without_numbers(before)


def _without_numbers(condition: Condition) -> list[str]:
    return [_NUMBER.sub("", each) for each in (*condition.lines, *condition.excerpt)]


def retry_advice(node: str) -> str:
    """Return the end of a failed release job's message."""
    return f"; to retry, run on {node}: gitmesh pull --retry"


def pull_failure(node: str, subject: str, detail: str) -> Condition:
    """Return the condition for an error that belongs to no assignment."""
    prefix = VAULT_ERROR_PREFIX if subject == "vault" else f"has trouble with {subject}: "
    return Condition(node, Reason.PULL_FAILED, prefix + detail)


def waiting_condition(assignment: str, on: str, requirement: str) -> Condition:
    """Return the condition for a secret or answer awaited from `on`, a provider or `mesh-vault`."""
    what = requirement.removeprefix(f"{assignment}.")
    if on == "mesh-vault":
        return Condition(assignment, Reason.AWAITS_VAULT, f"is waiting for {what} from the vault")
    return Condition(assignment, Reason.AWAITS_PROVIDER, f"is waiting for {what} from {on}", on=on)
