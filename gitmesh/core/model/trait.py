"""What a status reason can mean. The table in `condition.py` gives each reason its traits. Pure."""

from __future__ import annotations

from enum import Flag, auto


class Trait(Flag):
    """A meaning that several reasons share. Code asks for a trait, instead of listing reasons."""

    NONE = 0

    # Nodes
    NODE_LOST = auto()
    """The node is silent, has left or is revoked, so its services do not count as serving."""
    NODE_INACTIVE = auto()
    """The node cannot be expected to act, which explains why others wait for it."""
    NODE_ABSENT = auto()
    """Nothing is heard from the node, although it may return by itself."""
    NOT_PULLED = auto()
    """The node has not reported the deployment."""
    OF_MACHINE = auto()
    """The machine's disk or network is at fault, whatever is deployed."""
    DISK_SYMPTOM = auto()
    """A full disk explains it."""

    # Connections
    UNREACHABLE = auto()
    """The subject cannot reach the assignment `on`, or is that target."""
    DISCONNECTED = auto()
    """Two nodes have no connection."""
    SILENT_BACKEND = auto()
    """A provider's server does not respond to its own node."""
    SEEN_FROM_OUTSIDE = auto()
    """A reboot elsewhere can cause it, so an alert waits."""

    # Containers
    CRASH = auto()
    """A container exited or could not be started, which a later pull may roll back."""
    BROKEN = auto()
    """A container has crashed or fails its health check."""
    NOT_READY = auto()
    """A container is broken or still starting."""
    OUTAGE_SYMPTOM = auto()
    """The outage of a provider, or of name resolution, explains it."""

    # What serves
    NONE_SERVES = auto()
    """No healthy version of the service is serving."""
    NOT_STARTED = auto()
    """The new version has not started, and whatever ran before is untouched."""
    STILL_RUNS = auto()
    """It casts no doubt on the service's own containers."""
    UNANSWERED = auto()
    """The service runs, but is not known to serve its visitors and callers."""
    FAILS_CONSUMERS = auto()
    """The assignment may be unable to serve its consumers."""
    SPARES_SITES = auto()
    """It never takes a site down."""

    # Failures of a version
    REJECTED = auto()
    """The node has given up the new version, and keeps the previous one."""
    CHANGE_FAILED = auto()
    """Only a change causes it. A service that has worked for months can have any other failure."""
    UPDATE_FAILED = auto()
    """The previous version normally serves, so an outage needs its own alert."""
    OF_OWN_VERSION = auto()
    """The service's own version is at fault, rather than its node or providers."""

    # Waits
    BACKGROUND = auto()
    """Background work or a pending operator action, which is no failure."""
    DEPLOYING = auto()
    """An ordinary step, during which a site may be down. The reports tell if it takes too long."""
    BEFORE_START = auto()
    """The service is not expected to be reachable yet."""
    DELAYS_DELIVERY = auto()
    """It keeps a deployment from a service without naming that service."""
    ONLY_DELAYS = auto()
    """However long it lasts, the change may still work. Whatever stops a rollout has its own condition."""
    AWAITS_MAIL = auto()
    """The service waits for a secret or an answer in the mailbox."""
    NEEDS_VAULT = auto()
    """It ends only after a pull of the vault's node."""
    NEEDS_NO_PULL = auto()
    """It waits for an operator, for other nodes' trial period, or for a worker that starts its own pulls."""

    # Features
    BACKUP = auto()
    """A problem with a service's backups. The service itself still works."""
    ROLLOUT = auto()
    """A rollout holds the change back."""
    TRANSFER = auto()
    """A move, upgrade or restore of the service's data is unfinished."""
    OLD_SECRET = auto()
    """A secret that is being replaced is still valid."""
    OF_REVOKED_NODE = auto()
    """Revoking a node causes it."""
