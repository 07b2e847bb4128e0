"""How little gitmesh's own services may do, as lines for systemd. Pure.

What runs podman has none of this: the pull, containers, their networks, volumes and images. podman mounts and
routes for the whole machine, and every container inherits what its service may do. A module's own job on the
host has none either, since nobody here knows what it needs: `systemctl edit` gives it one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.core.model.paths import is_at_or_below
from gitmesh.host.node.home import ETC, HOME
from gitmesh.host.runtimes.unit_text import setting

TIGHT = (
    ("NoNewPrivileges", "yes"),
    ("CapabilityBoundingSet", ""),
    ("ProtectSystem", "strict"),
    # Not hidden: gitmesh may be installed in somebody's home, and root's ssh has its key in root's.
    ("ProtectHome", "read-only"),
    ("PrivateTmp", "yes"),
    ("PrivateDevices", "yes"),
    ("PrivateIPC", "yes"),
    ("ProtectControlGroups", "yes"),
    ("ProtectHostname", "yes"),
    ("ProtectKernelLogs", "yes"),
    ("ProtectKernelModules", "yes"),
    ("ProtectKernelTunables", "yes"),
    ("ProtectProc", "invisible"),
    ("RestrictAddressFamilies", "AF_UNIX AF_INET AF_INET6"),
    ("RestrictNamespaces", "yes"),
    ("RestrictRealtime", "yes"),
    ("LockPersonality", "yes"),
    ("SystemCallArchitectures", "native"),
    ("SystemCallFilter", "@system-service"),
    ("SystemCallErrorNumber", "EPERM"),
    # Root needs no capability to have one of these start anything.
    ("InaccessiblePaths", "-/run/systemd/private -/run/dbus -/run/podman -/run/docker.sock -/run/containerd"),
    ("UMask", "0077"),
    ("LimitCORE", "0"),
)
"""They stay root, whose alone the node's keys are, without any of root's rights. Each adds what it needs."""

_KEEPS_PRIVATE = "CAP_DAC_READ_SEARCH CAP_IPC_LOCK"
"""To start a gitmesh in somebody's closed home, and to keep its keys out of swap."""

BOOT = (
    *TIGHT,
    # Secrets get the owners that their containers run as.
    ("CapabilityBoundingSet", f"{_KEEPS_PRIVATE} CAP_CHOWN CAP_DAC_OVERRIDE CAP_FOWNER"),
    ("ReadWritePaths", "-/run/gitmesh"),
    ("PrivateNetwork", "yes"),
)

_OF_THE_NODE = (
    *(f"{ETC}/{each}" for each in ("keys", "vault", "credentials", "root.key", "recovery.age")),
    *(f"{HOME}/{each}" for each in ("boot", "may-start", "job-ended", "job-turn", "jobs-again")),
    *(f"{HOME}/{each}" for each in ("secrets.tar.enc", "applied.json")),
    *(f"{HOME}/{each}" for each in ("accepted", "content", "files", "git", "trust")),
    *(f"{HOME}/{each}" for each in ("recovered", "replaced-store")),
    *("run/gitmesh", "run/containers", "var/lib/containers"),
)
"""Secrets, and what root runs or goes by. The controller's own files lie among them, so each is named."""


def controller_sandbox(origin: str, directories: Sequence[str]) -> Iterator[tuple[str, str]]:
    """It reads whatever was merged. `directories` are those of the node's services."""
    yield from TIGHT
    yield "CapabilityBoundingSet", _KEEPS_PRIVATE
    # It asks whether the clock was set (`deploy.clock`), which ProtectClock= would forbid too.
    yield "SystemCallFilter", "adjtimex clock_adjtime"
    yield "ReadWritePaths", f"/{HOME}"
    folder = origin.removeprefix("file://")
    for each in (*(f"/{path}" for path in _OF_THE_NODE), *directories):
        if not is_at_or_below(folder, each):
            yield "InaccessiblePaths", setting(f"-{each}")
    if folder.startswith("/"):
        # It pushes into the repository itself, which may be the account git's.
        yield "ReadWritePaths", setting(folder)
        yield "CapabilityBoundingSet", "CAP_DAC_OVERRIDE CAP_FOWNER CAP_FSETID"
