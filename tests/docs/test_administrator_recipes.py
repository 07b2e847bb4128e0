"""Run the documented recipes that reset the administrator of a restored Redis or MariaDB.

The servers are real. systemd and podman are simulated, using the template's names.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import Adapter, Backend, RejectedError
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.redis import Redis
from gitmesh.host.adapters.redis_session import RedisSession
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import consumer, credential
from tests.host.adapters.test_mariadb_upgrade import MODULE as MARIADB
from tests.host.adapters.test_redis_snapshot import MODULE as REDIS
from tests.host.servers import (
    ADDRESS,
    ADMIN,
    Server,
    mariadb_backend,
    mariadb_in,
    redis_backend,
    redis_in,
    temporary_server,
)
from tests.recipe_runner import recipes

pytestmark = [pytest.mark.real, pytest.mark.rule("E6")]

CURRENT_PASSWORD = "GMCANARYtoday'\\ $HOME"
INTERCEPTED_COMMANDS = """\
systemctl() { echo systemctl "$@"; read -r; }
gitmesh() { echo gitmesh "$@"; read -r; }
"""
"""Shell functions that pass a command to the test and wait until it has been handled."""
PODMAN = """\
podman() {{
  case "$*" in
    "inspect --format {{{{.Image}}}} hellas.mariadb.mariadb") echo its-image ;;
    "exec hellas.mariadb.mariadb sha1sum /run/secrets/"*) sha1sum "{secrets}/${{4##*/}}" ;;
    "run --rm -i --network none --user {user} -v {data}:{mount} --entrypoint mariadbd its-image "*)
      mariadbd --no-defaults --user=mysql --datadir={data} "${{@:13}}" ;;
    *) return 125 ;;
  esac
}}
"""


def run_recipe(module: str, server: Server, data: Path, start: Callable[[], None], podman: str = "") -> None:
    """Run the module's recipe on the directory `data`, up to the final pull."""
    unit = f"hellas.{module}.{module}"
    (block,) = (each for each in recipes()["Restore a database"] if unit in each)
    script = INTERCEPTED_COMMANDS + podman + block.replace(f"/var/lib/mesh/{module}/data", str(data))
    steps = {f"systemctl stop {unit}": server.stop, f"systemctl start {unit}": start, "gitmesh pull": str}
    pipe, path, done = subprocess.PIPE, {"PATH": "/usr/sbin:/usr/bin:/bin"}, []
    with subprocess.Popen(["bash", "-c", script], env=path, stdin=pipe, stdout=pipe, text=True) as shell:
        assert shell.stdin and shell.stdout
        for line in shell.stdout:
            done.append(line.strip())
            steps[done[-1]]()
            print(file=shell.stdin, flush=True)
    assert done == list(steps)


def assert_recovers(adapter: Adapter, older: Backend, recipe: Callable[[], None]) -> None:
    """Assert that the recipe replaces the old password with the current one and keeps consumer data."""
    app, today = consumer(), replace(older, admin=Secret(CURRENT_PASSWORD))
    adapter.ensure(older, app, credential(app))
    with pytest.raises(RejectedError):
        adapter.inventory(today)
    recipe()
    assert not adapter.ensure(today, replace(app, begins=False), credential(app)).made
    adapter.confirm(today, app, credential(app))
    with pytest.raises(RejectedError):
        adapter.inventory(older)


def write_secret(root: Path, name: str) -> Path:
    """Write the current password to the file `name` and return the simulated /run/secrets."""
    folder = root / "run/gitmesh/secrets/server@sparta"
    folder.mkdir(parents=True)
    (folder / name).write_text(CURRENT_PASSWORD)
    (folder / name).chmod(0o400)
    return folder


def test_recipe_resets_restored_redis_admin_password(tmp_path: Path) -> None:
    secrets = write_secret(tmp_path, "admin")
    with temporary_server(redis_in) as server:

        def start() -> None:
            shell, flag, job = REDIS["jobs"]["first-user"]["command"]
            job = job.replace("/data", str(server.folder)).replace("/run/secrets", str(secrets))
            subprocess.run([shell, flag, job], check=True)
            server.start()

        with RedisSession(ADDRESS, server.port, "default", Secret(ADMIN), 0) as session:
            session.run("ACL", "SETUSER", "mine")
            session.run("ACL", "SAVE")
        server.stop()
        start()  # the job keeps existing users
        assert_recovers(
            Redis(), redis_backend(server), lambda: run_recipe("redis", server, server.folder, start)
        )
        assert "user mine" in (server.folder / "users.acl.before").read_text()


def test_recipe_resets_restored_mariadb_admin_password(tmp_path: Path) -> None:
    container = MARIADB["containers"]["mariadb"]
    (variable,) = (name for name, value in container["env"].items() if value == {"file": "${root:value}"})
    secrets = write_secret(tmp_path, variable.lower())
    (mount,) = container["mounts"]
    with temporary_server(mariadb_in) as server:

        def start() -> None:
            (server.folder / "init.sql").write_text("")  # it would set the older password again
            server.start()

        data = server.folder / "data"
        podman = PODMAN.format(secrets=secrets, user=container["user"], data=data, mount=mount)
        assert_recovers(
            MariaDB(), mariadb_backend(server), lambda: run_recipe("mariadb", server, data, start, podman)
        )
