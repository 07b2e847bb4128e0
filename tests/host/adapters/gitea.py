"""A real Gitea with SQLite, run in containers the way the template module runs it."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from gitmesh.assets import asset
from gitmesh.host.adapters.base import Backend
from gitmesh.host.runtimes.container_exec import enter_container
from tests.host.containers import Podman
from tests.real import require

_SETTINGS = """\
RUN_USER = git
[database]
DB_TYPE = sqlite3
PATH = /var/lib/gitea/gitea.db
[server]
HTTP_ADDR = 127.0.0.1
DISABLE_SSH = true
[security]
INSTALL_LOCK = true
[service]
DISABLE_REGISTRATION = true
"""
_GITEA = '#!/bin/sh\nexec /opt/gitea --config /etc/gitea/app.ini "$@"\n'
"""A wrapper script like the one on the PATH of the Gitea image."""
_ENVIRONMENT = {"PATH": "/opt/bin:/usr/bin", "HOME": "/var/lib/gitea", "USER": "git"} | dict.fromkeys(
    ("GITEA_WORK_DIR", "GITEA_CUSTOM"), "/var/lib/gitea"
)


class Gitea:
    """A Gitea whose data and configuration outlive its containers. `admin` is the vault's password."""

    def __init__(self, podman: Podman, folder: Path, admin: str) -> None:
        program = shutil.which("gitea")
        require(program, "no Gitea is installed here (conda-forge: gitea)")
        assert program is not None
        self.podman = podman
        module = asset("mesh-repo-template") / "modules/gitea"
        self._mounts = {Path(program): "/opt/gitea"}
        for path, text in {
            "/opt/bin/gitea": _GITEA,
            "/opt/mesh/first-start": (module / "first-start.sh").read_text(),
            "/opt/mesh/provision": (module / "provision.sh").read_text(),
            "/opt/mesh/sign-on": (module / "sign-on.sh").read_text(),
        }.items():
            written = folder / Path(path).name
            written.write_text(text)
            written.chmod(0o755)
            self._mounts[written] = path
        self._secrets = folder / "run/gitmesh/secrets/gitea@athens"
        self.mount_secret("admin", admin)
        self._kept = {folder / "data": "/var/lib/gitea", folder / "config": "/etc/gitea"}
        for each in self._kept:
            each.mkdir()
        (folder / "config/app.ini").write_text(_SETTINGS)
        for path in (*self._kept, folder / "config/app.ini"):
            os.chown(path, 1001, 1001)
        self._started = 0

    def mount_secret(self, name: str, value: str) -> None:
        """Give the containers that start from now on the file /run/secrets/NAME."""
        secret = self._secrets / name
        secret.parent.mkdir(parents=True, exist_ok=True)
        secret.write_text(value)
        secret.chmod(0o400)
        os.chown(secret, 1001, 1001)
        self._mounts[secret] = f"/run/secrets/{name}"

    def start(self, *program: str) -> str:
        """Start a container that runs `program` and return its name."""
        self._started += 1
        name = f"gitea{self._started}"
        self.podman.start(name, *program, mounts=self._mounts, kept=self._kept, environment=_ENVIRONMENT)
        return name

    def serve(self) -> str:
        """Start the server, wait until it is healthy and return the container name."""
        name = self.start("gitea", "web")
        patiently = "retry = 300\nretry-delay = 1\nretry-all-errors\nfail"
        assert self.asked(name, "/api/healthz", patiently).endswith("200")
        return name

    def end(self, name: str) -> None:
        """Stop a container gracefully, as systemd would."""
        self.podman.run("stop", name)

    def first_start(self) -> None:
        """Run the module's init job, which precedes each start."""
        name = self.start("sh", "-c", "exec /opt/mesh/first-start 2>&1")
        ended, output = self.podman.run("wait", name), self.podman.run("logs", name)
        assert ended == "0", output

    def users(self, name: str) -> str:
        """Return Gitea's user list from the running container `name`."""
        return self.podman.run("exec", name, "sh", "-c", "gitea admin user list 2>&1; true")

    def backend(self, name: str) -> Backend:
        """Return the exec adapter's backend for the container `name`."""
        options = {"in": "gitea", "command": ["/opt/mesh/provision"]}
        return Backend(
            options=options, reads_as=(1001, 1001), enter=lambda _: enter_container(name, self.podman.command)
        )

    def asked(self, name: str, path: str, options: str = "") -> str:
        """Request `path` and return the HTTP status. `options` has one curl option per line."""
        shown = (
            f'url = "http://127.0.0.1:3000{path}"\nsilent\noutput = /dev/null\nwrite-out = "%{{http_code}}"'
        )
        command = ("exec", "--interactive", name, "curl", "--config", "-")
        return self.podman.run(*command, given=f"{shown}\n{options}\n")
