"""systemd sandbox settings for gitmesh's own services. Pure.

Services that run podman (the pull, containers, networks, volumes and images) have no sandbox: podman mounts
and routes for the whole machine, and containers inherit their service's restrictions. Modules' host jobs have
none because their needs are unknown; operators can add one with `systemctl edit`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.core.model.paths import is_at_or_below
from gitmesh.host.node.home import ETC, HOME
from gitmesh.host.runtimes.unit_text import quote_setting

BASE_SANDBOX = (
    ("NoNewPrivileges", "yes"),
    ("CapabilityBoundingSet", ""),
    ("ProtectSystem", "strict"),
    # Not hidden: gitmesh may be installed in a home directory, and root's SSH key is in /root.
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
    # Through these sockets, root can start any program without capabilities.
    ("InaccessiblePaths", "-/run/systemd/private -/run/dbus -/run/podman -/run/docker.sock -/run/containerd"),
    ("UMask", "0077"),
    ("LimitCORE", "0"),
)
"""The shared settings: run as root, who owns the node's keys, without privileges. Services extend them."""

_BASE_CAPABILITIES = "CAP_DAC_READ_SEARCH CAP_IPC_LOCK"
"""The capabilities to run gitmesh from a private home directory and to keep keys out of swap."""

BOOT_SANDBOX = (
    *BASE_SANDBOX,
    # Secret files must be owned by their containers' users.
    ("CapabilityBoundingSet", f"{_BASE_CAPABILITIES} CAP_CHOWN CAP_DAC_OVERRIDE CAP_FOWNER"),
    ("ReadWritePaths", "-/run/gitmesh"),
    ("PrivateNetwork", "yes"),
)

_NODE_PRIVATE_PATHS = (
    *(f"{ETC}/{each}" for each in ("keys", "vault", "credentials", "root.key", "recovery.age")),
    *(f"{HOME}/{each}" for each in ("boot", "may-start", "job-ended", "job-turn", "jobs-again")),
    *(f"{HOME}/{each}" for each in ("secrets.tar.enc", "applied.json")),
    *(f"{HOME}/{each}" for each in ("accepted", "content", "files", "git", "trust")),
    *(f"{HOME}/{each}" for each in ("recovered", "replaced-store")),
    *("run/gitmesh", "run/containers", "var/lib/containers"),
)
"""Secrets and files that root runs or trusts, listed singly because controller files are among them."""


def controller_sandbox(origin: str, directories: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the sandbox lines for the controller, which reads arbitrary merged content.

    `directories` are the node's service directories, which are hidden from the controller.
    """
    yield from BASE_SANDBOX
    yield "CapabilityBoundingSet", _BASE_CAPABILITIES
    # `deploy.clock` checks whether the clock is synchronised, which ProtectClock= would also forbid.
    yield "SystemCallFilter", "adjtimex clock_adjtime"
    yield "ReadWritePaths", f"/{HOME}"
    folder = origin.removeprefix("file://")
    for each in (*(f"/{path}" for path in _NODE_PRIVATE_PATHS), *directories):
        if not is_at_or_below(folder, each):
            yield "InaccessiblePaths", quote_setting(f"-{each}")
    if folder.startswith("/"):
        # The controller pushes directly into the repository, which the git account may own.
        yield "ReadWritePaths", quote_setting(folder)
        yield "CapabilityBoundingSet", "CAP_DAC_OVERRIDE CAP_FOWNER CAP_FSETID"
