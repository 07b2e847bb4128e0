"""Run the service and node recipes of the how-to guides as written, and check their effects."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from jsonschema import validate

from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.trust.secret import Secret
from tests.docs.test_trust_recipes import ALL_RESTORED, CHANGE, RECIPE_TESTS, VAULT
from tests.images.local_registry import serving
from tests.real import PROJECT, require
from tests.recipe_runner import RecipeRunner, recipes
from tests.world import NODES, git

SECTIONS = recipes()
AS_THE_HOOK = "# on the controller\ngitmesh deploy\n"
"""The deploy that a hook would run after each push."""
REDIS = {
    "Name": "/cache",
    "State": {"Running": True},
    "Config": {"Image": "redis:8"},
    "Mounts": [{"Type": "bind", "Source": "/srv/redis", "Destination": "/data", "RW": True}],
}
"""The relevant part of a container's `docker inspect` output."""


@pytest.fixture
def house(tmp_path: Path) -> RecipeRunner:
    """A mesh in which everything runs that can without a backend."""
    # Some of these recipes run PostgreSQL, where the nodes of other test files must not sign in.
    found = RecipeRunner.begin(tmp_path, first_port=1200, postgres="17.12")
    found.pull(*NODES)
    return found


def check_node_added(house: RecipeRunner) -> None:
    house.pull("thebes")
    assert "thebes" in house.status()


def check_value_changed(house: RecipeRunner) -> None:
    assert b"code.example.org" in house.world.joined()["nodes/delphi/declaration.json"]


def check_rotated(house: RecipeRunner) -> None:
    assert "rotations.d/gitea@athens.database.yaml" in house.world.files("refs/heads/main")
    assert git(house.world.mesh, "rev-parse", "HEAD")[:12] in house.status(), "it is deployed"


@contextmanager
def registry_with_newer_gitea(house: RecipeRunner) -> Iterator[None]:
    with serving(house.home("you")) as registry:
        house.world.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": registry.address}})
        for tag in ("29.0.0-rootless", "29.1.0-rootless"):
            registry.push(f"gitea/gitea:{tag}")
        yield


def check_image_updated(house: RecipeRunner) -> None:
    assert b"gitea:29.1.0-rootless@" in house.world.deployed()["nodes/athens/declaration.json"]


def lose_disk(house: RecipeRunner) -> None:
    """Empty PostgreSQL's previously used directory on sparta."""
    data = house.world.root("sparta") / "var/lib/mesh/postgres/data"
    (data / "pgdata").mkdir()
    house.pull("sparta")
    shutil.rmtree(data)
    data.mkdir()
    house.pull("sparta")
    assert "gitmesh assign postgres sparta --fresh data" in house.status()


def check_fresh_start(house: RecipeRunner) -> None:
    house.pull("sparta")
    assert "--fresh" not in house.status()


def check_adopted(house: RecipeRunner) -> None:
    assert "data stays /srv/redis" in house.said
    declared = json.loads(house.world.deployed()["nodes/athens/declaration.json"])
    assert declared["assignments"]["redis@athens"]["directories"]["data"]["location"] == "/srv/redis"


def check_paused(house: RecipeRunner) -> None:
    house.pull("athens")
    assert re.search(r"^paused +athens is paused.*repair", house.status(), re.MULTILINE)


def check_reverted(house: RecipeRunner) -> None:
    assert b"git.example.org" in house.world.deployed()["nodes/athens/declaration.json"]


def check_history_listed(house: RecipeRunner) -> None:
    assert git(house.world.mesh, "rev-parse", "HEAD")[:10] in house.said


def check_moved(house: RecipeRunner) -> None:
    declared = house.world.deployed()
    assert b"gitea@delphi" in declared["nodes/delphi/declaration.json"]
    assert b'"gitea_athens"' in declared["nodes/delphi/declaration.json"], "it keeps its identity"
    assert transfer_targets(house) == {"data": "delphi", "config": "delphi"}


def transfer_targets(house: RecipeRunner) -> dict[str, str]:
    """Return the target node of each part of the transfer that athens takes part in."""
    (transfer,) = json.loads(house.world.deployed()["nodes/athens/declaration.json"])["transfers"].values()
    return {part["name"]: part["target"]["node"] for part in transfer["parts"]}


def check_upgraded(house: RecipeRunner) -> None:
    declared = json.loads(house.world.joined()["nodes/sparta/declaration.json"])
    data = declared["assignments"]["postgres@sparta"]["directories"]["data"]
    assert data["location"] == "/var/lib/mesh/postgres/data-18" and "moving" not in data
    house.run("# on your machine\ngit fetch -q && gitmesh purge\n")
    assert re.search(r"\bo\d+\b.*/var/lib/mesh/postgres/data on sparta", house.said)


def change_collation_version(house: RecipeRunner) -> None:
    """Simulate a PostgreSQL image whose base system differs from the one that created the data."""
    changed = "UPDATE pg_database SET datcollversion = 'older' WHERE datallowconn"
    house.run(f'# on sparta\nsudo podman exec -i hellas.postgres.postgres psql -U postgres -c "{changed}"\n')
    house.pull("sparta")
    assert "sorts text differently" in house.status()


def check_reindexed(house: RecipeRunner) -> None:
    house.pull("sparta")
    assert "sorts text differently" not in house.status()


def check_provider_changed(house: RecipeRunner) -> None:
    assert transfer_targets(house) == {"database": "delphi"}


def check_renamed(house: RecipeRunner) -> None:
    house.pull("delphi", "sparta")
    pulled = house.world.pull("athens", int(time.time()))
    assert (pulled.node, pulled.stale, pulled.failed) == ("corinth", "", [])
    assert {each.assignment for each in pulled.waiting} == {"forge@corinth"}
    declared = json.loads(house.world.deployed()["nodes/corinth/declaration.json"])["assignments"]
    assert declared["forge@corinth"]["as"] == "gitea_athens"
    assert declared["forge@corinth"]["directories"]["data"] == {
        "location": "/var/lib/mesh/gitea/data", "owner": "1000:1000", "mode": "0750"
    }  # fmt: skip


def set_outdated_password(house: RecipeRunner) -> None:
    """Change the superuser's password, as restoring an old backup would."""
    changed = "ALTER USER postgres PASSWORD 'older'"
    house.run(f'# on sparta\nsudo podman exec -i hellas.postgres.postgres psql -U postgres -c "{changed}"\n')
    house.pull("sparta")
    assert "rejected the administrator login" in house.status()


def check_database_restored(house: RecipeRunner) -> None:
    """Check the data as the application, then repeat the restore from a clone and check again."""
    with gitea_session(house) as session:
        assert session.run("SELECT name FROM members") == [["Ada"]]
        session.run("ALTER TABLE members ADD COLUMN more text")
        assert session.run("SHOW search_path") == [["public, kept"]]
    ssh = house.world.folder / "bin/ssh"
    ssh.write_text(SSH.format(root=house.world.root("sparta")))
    ssh.chmod(0o755)
    house.run(f"# on your machine\ngitmesh restore gitea {house.home('sparta')}/gitea.sql --format json\n")
    schema = json.loads((PROJECT / "schemas/shown.json").read_text())
    validate(json.loads(house.said.splitlines()[-1]), schema)
    with gitea_session(house) as session:
        assert session.run("SELECT * FROM members") == [["Ada"]]
    assert {each.assignment for each in house.world.pull("sparta", int(time.time())).waiting} == set()
    assert "failed" not in house.status()


def check_removed(house: RecipeRunner) -> None:
    assert b"gitea@athens" not in house.world.deployed()["nodes/athens/declaration.json"]
    house.run("# on your machine\ngit fetch -q && gitmesh purge\n")
    assert re.search(r"\bo\d+\b.*gitea@athens", house.said)


RECIPE_CHECKS: dict[str, Callable[[RecipeRunner], None]] = {
    "Add a node without SSH access": check_node_added,
    "Change a setting": check_value_changed,
    "Rotate a password": check_rotated,
    "Update an image": check_image_updated,
    "Restore a directory": check_fresh_start,
    "Adopt running containers": check_adopted,
    "Reboot a server or pause it for maintenance": check_paused,
    "Roll back a service": check_reverted,
    "Return to an earlier deployment": check_history_listed,
    "Move a service to another node": check_moved,
    "Upgrade PostgreSQL manually": check_upgraded,
    "Reindex PostgreSQL after a base image change": check_reindexed,
    "Move a database to another server": check_provider_changed,
    "Rename a node or module": check_renamed,
    "Restore a database": check_database_restored,
    "Remove a service": check_removed,
}


def test_each_section_is_run() -> None:
    """The recipes listed here run in tests/lab and tests/years/test_key_checks.py."""
    assert SECTIONS.keys() - RECIPE_CHECKS.keys() - {CHANGE, VAULT, ALL_RESTORED, *RECIPE_TESTS} == {
        "Recover a key that was replaced by mistake",
        "Add an application",
        "Upgrade manually",
        "Restore a tar archive of the first node",
        "Recover with plain restic",
        "Restore the first node",
        "Recover git or the controller",
        "Replace a node",
    }


WITH_SERVER = ("Restore a database", "Reindex PostgreSQL")


@pytest.mark.system
@pytest.mark.rule("E5", "G6", "G7", "G8", "G10")
@pytest.mark.parametrize(
    "title",
    [
        pytest.param(each, marks=pytest.mark.real)
        if each.startswith((*WITH_SERVER, "Update an image"))
        else each
        for each in RECIPE_CHECKS
    ],
)
def test_recipe_has_its_documented_effect(house: RecipeRunner, title: str) -> None:
    if title in ("Roll back a service", "Return to an earlier deployment"):
        house.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "other.example.org")
        house.world.commit_push("another name")
        house.run(AS_THE_HOOK)
        assert b"other.example.org" in house.world.deployed()["nodes/athens/declaration.json"]
    if title.startswith("Restore a directory"):
        lose_disk(house)
    if title == "Remove a service":
        house.world.write("assignments/athens/redis.yaml", "")
        house.world.commit_push("athens keeps something")
        house.run(AS_THE_HOOK)
    if title.startswith("Adopt"):
        (house.home("you") / "running.json").write_text(json.dumps([REDIS]))
    if title.startswith("Upgrade PostgreSQL"):
        unrecognised = f"registry.example.org/database:18.1@sha256:{'1' * 64}"
        house.world.edit("modules/postgres/module.yaml", ["containers", "postgres", "image"], unrecognised)
    around = (
        postgres_with_lost_database
        if title.startswith(WITH_SERVER)
        else registry_with_newer_gitea
        if title == "Update an image"
        else nullcontext
    )
    with around(house):
        if title.startswith("Reindex PostgreSQL"):
            change_collation_version(house)
        for block in SECTIONS[title]:
            if title.startswith("Restore a database") and "hellas.postgres" in block:
                set_outdated_password(house)
            # tests/lab/test_postgres_upgrade.py and tests/docs/test_administrator_recipes.py run these.
            if not re.search("pull --upgrade|hellas.redis|hellas.mariadb", block):
                house.run(re.sub("(?m)(git push|--sync|^gitmesh deploy)\n", rf"\g<0>{AS_THE_HOOK}", block))
        RECIPE_CHECKS[title](house)


# --- Real PostgreSQL ---

PODMAN = """\
#!/bin/sh
# podman exec -i CONTAINER [sh -c …] psql …: the container trusts local connections.
shift 3
sed 's#/run/secrets/#{secrets}/#' | PATH={binaries}:$PATH "$@" -h {sockets} -p {port}
"""
SSH = """\
#!/bin/bash
# ssh OPTIONS -- HOST COMMAND, where the host is sparta
[ "$1" = -G ] && exit
[[ ${{*: -2:1}} =~ sparta|10.7.0.12|127. ]] && exec sh -c "$(sed 's,--on=.,--root {root},' <<<"${{*: -1}}")"
"""


@contextmanager
def postgres_with_lost_database(house: RecipeRunner) -> Iterator[None]:
    """Run sparta's PostgreSQL, with gitea's database dumped to a file on sparta and then dropped."""
    binaries = find_postgres()
    require(binaries, "no PostgreSQL server is installed here (Debian: postgresql)")
    assert binaries is not None
    sparta, address, port = house.world.root("sparta"), *postgres_address(house)
    (password,) = sparta.glob("run/gitmesh/secrets/postgres@sparta/**/postgres_password_file")
    with TemporaryDirectory(prefix="gitmesh-server-") as folder:
        Path(folder).chmod(0o755)
        data, log = Path(folder) / "data", Path(folder) / "log"
        administrator, settings = Secret(password.read_text()), (f"unix_socket_directories={data}",)
        with PostgresServer(binaries, data, password, address, port, log=log, settings=settings):
            # Match the image's authentication settings.
            (data / "pg_hba.conf").write_text("local all all trust\nhost all all all scram-sha-256\n")
            with PostgresSession(address, port, "postgres", administrator, "postgres") as session:
                session.run("SELECT pg_reload_conf()")
            program = PODMAN.format(secrets=password.parent, binaries=binaries, sockets=data, port=port)
            podman = house.world.folder / "bin/podman"
            podman.write_text(program)
            podman.chmod(0o755)
            for _ in range(3):
                house.pull("sparta", "delphi", "athens")
            with gitea_session(house) as session:
                session.run("CREATE TABLE members (name text)")
                session.run("INSERT INTO members VALUES ('Ada')")
                session.run("ALTER DATABASE gitea_athens SET search_path = public, kept")
                dump = [f"{binaries}/pg_dump", f"--host={data}", f"--port={port}", "--username=postgres"]
                written = subprocess.check_output([*dump, "--create", "gitea_athens"])
                (house.home("sparta") / "gitea.sql").write_bytes(written)
            with PostgresSession(address, port, "postgres", administrator, "postgres") as session:
                session.run("DROP DATABASE gitea_athens WITH (FORCE)")
            house.pull("sparta", "athens")
            gone = r"postgres@sparta has lost the database gitea_athens \(missing since"
            assert re.search(f"failed +gitea@athens .*{gone}", house.status())
            yield


def postgres_address(house: RecipeRunner) -> tuple[str, int]:
    declared = json.loads(house.world.joined()["nodes/sparta/declaration.json"])
    (publish,) = declared["assignments"]["postgres@sparta"]["containers"]["postgres"]["publish"]
    return publish["address"], publish["port"]


def gitea_session(house: RecipeRunner) -> PostgresSession:
    """Connect with the credentials of gitea's container."""
    root = house.world.root("athens")
    password = next(root.glob("run/gitmesh/secrets/gitea@athens/**/gitea__database__passwd__file"))
    return PostgresSession(
        *postgres_address(house), "gitea_athens_a", Secret(password.read_text()), "gitea_athens"
    )
