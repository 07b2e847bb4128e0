"""Share one ssh connection to the git host between all pulls within an hour.

Each ssh login adds nine lines to the host's journal. If the shared connection is down, ssh connects directly.
"""

from __future__ import annotations

from contextlib import suppress

from gitmesh.fsops import RootDir
from gitmesh.host.node.installation import SOCKETS, Installation
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.runtimes.sandbox import BASE_SANDBOX
from gitmesh.host.runtimes.units import description_lines
from gitmesh.repo.git.run import SHARED_GIT_LOGIN, is_ssh, ssh_destination

_SINCE = f"{SOCKETS}/since"
_RENEW_SECONDS = 3600
"""The connection's lifetime, after which changes to the account take effect."""
_RETRY_SECONDS = 300
"""The age after which a closed connection is reopened, such as after a reboot of the host."""
_UNIT_PREFIX = "gitmesh-git-"


def keep_connected(root: RootDir, installation: Installation, now: int, *, git_failed: bool) -> None:
    """Open or renew the shared ssh connection to git, or close it if `git_failed`. Ignores errors."""
    with suppress(OSError, ContainerError):
        since = root.stat(_SINCE)
        max_age = _RENEW_SECONDS if len(root.entries(SOCKETS)) > 1 else _RETRY_SECONDS
        if since is not None and (git_failed or not 0 <= now - int(since.st_mtime) < max_age):
            run("systemctl", "stop", f"{_UNIT_PREFIX}*")
            root.remove_tree(SOCKETS)
        if not git_failed and not root.exists(_SINCE):
            root.make_directory(SOCKETS, 0o700)
            root.write(_SINCE, b"")
            hosts = {
                ssh_destination(each) for each in (installation.origin, installation.mailbox) if is_ssh(each)
            }
            for number, host in enumerate(sorted(hosts)):
                _start_ssh_master(f"{_UNIT_PREFIX}{number}", host, installation)


def _start_ssh_master(unit: str, host: str, installation: Installation) -> None:
    properties = (
        *description_lines("the connection to git that pulls share"),
        *BASE_SANDBOX,
        ("ReadWritePaths", f"/{SOCKETS}"),
        ("MemoryDenyWriteExecute", "yes"),
        ("ProtectClock", "yes"),
        # This is ssh's exit code for a lost host, which pulls already report.
        ("SuccessExitStatus", "255"),
    )
    run(
        *("systemd-run", "--quiet", "--collect", f"--unit={unit}"),
        *(f"--property={key}={value}" for key, value in properties),
        *("ssh", "-o", "BatchMode=yes", *SHARED_GIT_LOGIN, *installation.access().ssh),
        *("-M", "-N", "--", host),
    )
