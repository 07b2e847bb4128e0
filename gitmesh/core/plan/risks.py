"""The effects of a commit that a reviewer must decide on: risks to data, security and availability."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from msgspec import Struct


class Category(StrEnum):
    DATA = "data"
    SECURITY = "security"
    AVAILABILITY = "availability"


class RiskKind(StrEnum):
    """The kinds of risk, with the gravest of each category first."""

    PURGED = "purged"
    VOLUME_DELETED = "volume-deleted"
    RESTORED = "restored"
    STARTS_EMPTY = "starts-empty"
    COPIED = "copied"
    KEY_WITHHELD = "key-withheld"
    KEY_REPLACED = "key-replaced"
    DOWNGRADE = "downgrade"
    MAJOR_VERSION = "major-version"
    DATA_UPGRADED = "data-upgraded"
    DATA_MOVED = "data-moved"
    SERVER_CHANGED = "server-changed"
    RUNS_TWICE = "runs-twice"
    DATA_REUSED = "data-reused"
    TRANSFER_CANCELLED = "transfer-cancelled"
    FINAL_POINT_BLOCKED = "final-point-blocked"
    BACKUPS_OFF = "backups-off"
    CONTINUOUS_OFF = "continuous-off"
    BACKUPS_REDUCED = "backups-reduced"
    BACKUPS_MOVED = "backups-moved"
    DATA_SAFEGUARD = "data-safeguard"

    TRUST_CHANGED = "trust-changed"
    ROOT_SIGNERS = "root-signers"
    APPROVERS = "approvers"
    RECOVERY_KEYS = "recovery-keys"
    NODE_KEYS = "node-keys"
    NODE_JOINS = "node-joins"
    CI_CHANGED = "ci-changed"
    FILE_UNREAD = "file-unread"
    KEY_UNJUDGED = "key-unjudged"
    EXCEPTION_ADDED = "exception-added"
    REVEALED = "revealed"
    SECRET_READ = "secret-read"  # noqa: S105 - not a secret
    CREDENTIAL_SHARED = "credential-shared"
    READERS_ADDED = "readers-added"
    LOGINS_SENT = "logins-sent"
    TLS_WEAKENED = "tls-weakened"
    AUTHORITY_TRUSTED = "authority-trusted"
    REPLICA_ADDED = "replica-added"
    KEY_SHARED = "key-shared"
    SEAT_MOVED = "seat-moved"
    SOURCE_CHANGED = "source-changed"
    TAG_MOVED = "tag-moved"
    CONTRACT_HANDED_OVER = "contract-handed-over"
    CONTRACT_FROM_CATALOGUE = "contract-from-catalogue"
    UNREVIEWED_PUSHES = "unreviewed-pushes"
    PRIVILEGED = "privileged"
    HOST_JOB = "host-job"
    DUMP_TRUSTED = "dump-trusted"
    OTHER_DATA = "other-data"
    HOST_WRITE = "host-write"
    HOST_READ = "host-read"
    HOST_NAMESPACE = "host-namespace"
    DEVICE = "device"
    CAPABILITIES = "capabilities"
    DEFAULT_CAPABILITIES = "default-capabilities"
    ROOT_USER = "root-user"
    GRANTED = "granted"
    IMAGE_SOURCE = "image-source"
    PUBLIC_PORT = "public-port"
    PATH_TAKEN = "path-taken"
    SIGN_IN_OFF = "sign-in-off"
    ACCESS_WIDENED = "access-widened"
    ENVIRONMENT_CHANGED = "environment-changed"
    ENVIRONMENT_CROSSED = "environment-crossed"
    CONNECTS = "connects"
    OVERVIEW_TEXT = "overview-text"
    ISOLATION_OFF = "isolation-off"
    SECURITY_SAFEGUARD = "security-safeguard"

    NODE_REVOKED = "node-revoked"
    NODE_PAUSED = "node-paused"
    NODE_ADDRESS = "node-address"
    REMOVED = "removed"
    REPLICA_REMOVED = "replica-removed"
    SINGLE_QUEUE = "single-queue"
    STOPPED = "stopped"
    URL_GONE = "url-gone"
    ADDRESS_GONE = "address-gone"
    CALLS_ROUTED = "calls-routed"
    PROVIDER_INTERRUPTED = "provider-interrupted"
    ADMINISTRATOR_CHANGED = "administrator-changed"
    PROVISIONING_CHANGED = "provisioning-changed"
    FIELD_CHANGED = "field-changed"
    SECRET_STUCK = "secret-stuck"  # noqa: S105 - not a secret
    ONLY_LOGIN_OUTDATED = "only-login-outdated"
    SECRET_OUTDATED = "secret-outdated"  # noqa: S105 - not a secret
    ANSWER_OUTDATED = "answer-outdated"
    LOGIN_RENAMED = "login-renamed"
    ISOLATION_ON = "isolation-on"
    ROTATION_ABANDONED = "rotation-abandoned"
    ROTATION_FORCED = "rotation-forced"
    MAX_AGE = "max-age"
    AVAILABILITY_SAFEGUARD = "availability-safeguard"

    @property
    def rank(self) -> int:
        return _RANKS[self]

    @property
    def category(self) -> Category:
        if self.rank < RiskKind.TRUST_CHANGED.rank:
            return Category.DATA
        return Category.SECURITY if self.rank < RiskKind.NODE_REVOKED.rank else Category.AVAILABILITY


_RANKS = {kind: rank for rank, kind in enumerate(RiskKind)}
UNJUDGED = frozenset({RiskKind.CI_CHANGED, RiskKind.FILE_UNREAD, RiskKind.KEY_UNJUDGED})
"""The changes whose effects a plan cannot see, so that they may be a risk of any category."""


class PlanRisk(Struct, frozen=True):
    """A risk to `subject`. A `detail` that `is_text` is free text, which may contain a credential.

    `others` are the further services that the risk concerns, such as the current readers of a secret.
    `reason` states the consequence, if the kind is too general to imply it.
    """

    kind: RiskKind
    subject: str
    detail: str = ""
    is_text: bool = False
    others: tuple[str, ...] = ()
    reason: str = ""


def sort_risks(risks: Iterable[PlanRisk]) -> tuple[PlanRisk, ...]:
    return tuple(sorted(set(risks), key=lambda each: (each.kind.rank, each.subject, each.detail)))
