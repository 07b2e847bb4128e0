"""What a node warns about before anything fails, and the thresholds, which Prometheus's rules repeat."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

DISK_WARN_PERCENT, DISK_CLEAR_PERCENT = 85, 80
MEMORY_WARN_PERCENT, MEMORY_CLEAR_PERCENT = 90, 85
"""A warning starts above the first share in use and lasts until the second, so that it does not flap."""
MEMORY_WARN_SECONDS = 300
"""How long memory must stay low. Starts and other short peaks cause no warning."""
CERTIFICATE_WARN_SECONDS = 30 * 86400
"""The earliest warning. A certificate with a short lifetime gets one in its last quarter."""
BACKUP_LATE_SECONDS = 12 * 3600


class WarningKind(StrEnum):
    DISK = "disk"
    MEMORY = "memory"
    SUPPLIED_CERTIFICATE = "supplied-certificate"
    PROVIDED_CERTIFICATE = "provided-certificate"
    """The certificate that another assignment, such as lego, should have renewed."""
    AUTOMATIC_CERTIFICATE = "automatic-certificate"


class NodeWarning(Struct, frozen=True):
    """A warning in a node's report. It has no changing figure, because each change is pushed.

    `subject` is a mount point, a host name or a certificate's provider. A certificate also has the `edge`
    that serves it, the Unix time at which it `expires` and, unless it is provided, its `route` requirement.
    """

    kind: WarningKind
    subject: str | None = None
    edge: str | None = None
    route: str | None = None
    expires: int | None = None
