"""Share one ssh connection to the git host between all pulls within an hour.

Each ssh login adds nine lines to the host's journal. If the shared connection is down, ssh connects directly.
"""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import urlsplit

from gitmesh.fsops import RootDir
from gitmesh.host.node.enrolment import is_ssh
from gitmesh.host.node.installation import SOCKETS, Installation
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.runtimes.sandbox import TIGHT
from gitmesh.host.runtimes.units import description_lines
from gitmesh.repo.git.run import ALIVE

_SINCE = f"{SOCKETS}/since"
_RENEWED = 3600
"""The connection's lifetime, after which changes to the account take effect."""
_RETRIED = 300
"""The age after which a closed connection is reopened, such as after a reboot of the host."""
_UNITS = "gitmesh-git-"


def keep_connected(root: RootDir, installation: Installation, now: int, *, troubled: bool) -> None:
    """Open or renew the shared connection, or close it if `git_failed`. Errors are ignored."""
    with suppress(OSError, ContainerError):
        since = root.stat(_SINCE)
        lasts = _RENEWED if len(root.entries(SOCKETS)) > 1 else _RETRIED
        if since is not None and (troubled or not 0 <= now - int(since.st_mtime) < lasts):
            run("systemctl", "stop", f"{_UNITS}*")
            root.remove_tree(SOCKETS)
        if not troubled and not root.exists(_SINCE):
            root.make_directory(SOCKETS, 0o700)
            root.write(_SINCE, b"")
            hosts = {_host(each) for each in (installation.origin, installation.mailbox) if is_ssh(each)}
            for number, host in enumerate(sorted(hosts)):
                _connect(f"{_UNITS}{number}", host, installation)


def _host(url: str) -> str:
    """Return the ssh destination for a git URL."""
    return f"ssh://{urlsplit(url).netloc}" if "://" in url else url.partition(":")[0]


def _connect(unit: str, host: str, installation: Installation) -> None:
    properties = (
        *description_lines("the connection to git that pulls share"),
        *TIGHT,
        ("ReadWritePaths", f"/{SOCKETS}"),
        ("MemoryDenyWriteExecute", "yes"),
        ("ProtectClock", "yes"),
        # This is ssh's exit code for a lost host, which pulls already report.
        ("SuccessExitStatus", "255"),
    )
    run(
        *("systemd-run", "--quiet", "--collect", f"--unit={unit}"),
        *(f"--property={key}={value}" for key, value in properties),
        *("ssh", "-o", "BatchMode=yes", *ALIVE, *installation.access().ssh, "-M", "-N", "--", host),
    )
