"""`gitmesh node adopt` turns running containers into assignments without moving data (E6, G13)."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest
from click.testing import Result

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from tests.canary import CANARY
from tests.cli.json_output import JSON, validated_json
from tests.cli.mesh_setup import gitmesh
from tests.real import PROJECT
from tests.template import TEMPLATE, template_image

pytestmark = pytest.mark.integration

COMPOSE = PROJECT / "tests/cli/adopted" / "docker.json"
"""`docker inspect` output for a Compose project with Gitea, its database and a mail catcher."""
POSTGRES = "modules/postgres/module.yaml"
PASSWORD = "hunter2"
DB = "/var/lib/docker/volumes/forge_db/_data"


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    """The template's mesh, with nothing on athens, and with the PostgreSQL version of the Compose project."""
    folder = tmp_path / "mesh"
    shutil.copytree(TEMPLATE, folder)
    module = folder / POSTGRES
    module.write_text(module.read_text().replace(template_image("postgres"), "library/postgres:17.12"))
    shutil.rmtree(folder / "assignments/athens")
    return folder


def adopt(mesh: Path, *arguments: str | Path, source: Path = COMPOSE) -> Result:
    done = gitmesh("node", "adopt", "athens", "--repo", mesh, "--from", source, *arguments)
    assert CANARY not in done.output and PASSWORD not in done.output, "the environment holds passwords"
    return done


def modified_inspect_file(mesh: Path, change: Callable[[Any], None]) -> Path:
    """Write a copy of the inspect output, modified by `change`, and return its path."""
    parsed = json.loads(COMPOSE.read_text())
    change({each["Name"].split("-")[1]: each for each in parsed})
    file = mesh.parent / "inspected.json"
    file.write_text(json.dumps(parsed).replace(CANARY, PASSWORD))
    return file


def written_assignments(mesh: Path) -> dict[str, object]:
    """Return the assignments on athens by module, without empty sections."""
    files = sorted(mesh.glob("assignments/athens/*.yaml"))
    said = {each.stem: read(each.name, each.read_bytes())[0] for each in files}
    return {name: {k: v for k, v in (each or {}).items() if v is not None} for name, each in said.items()}


@pytest.mark.rule("E6", "G13", "B14", "B15")
def test_compose_project_is_adopted_in_place(mesh: Path) -> None:
    done = adopt(mesh)
    assert done.exit_code == 0, done.output
    assert written_assignments(mesh) == {
        "gitea": {
            "place": {"data": "/srv/forge/gitea", "config": "/srv/forge/config", "http": 3000, "ssh": 222},
            "values": {"web.name": "git.example.org"},
            "as": "gitea",
        },
        "postgres": {"place": {"data": DB}, "values": {"cluster": "/var/lib/postgresql/data"}},
    }
    assert "  # data (directory)\n  data: " in (mesh / "assignments/athens/gitea.yaml").read_text()
    resolution, refused = open_mesh(mesh).resolve()
    assert refused == ()
    assert resolution.bindings["gitea@athens", "database"].by == "postgres@athens", "the server that has it"
    assert not any(CANARY in each.read_text() for each in mesh.rglob("*.yaml"))


@pytest.mark.rule("G13")
def test_reports_results_omissions_and_next_steps(mesh: Path) -> None:
    output = adopt(mesh).output
    assert "gitea@athens takes over forge-server-1 (docker)" in output
    hand = r"""\"GITEA__security__SECRET_KEY=\"}}{{slice . 28}}{{end}}{{end}}" forge-server-1' |"""
    assert "docker exec" not in output, (
        "where an image lacks the program, Docker's error would become the key"
    )
    assert f"{hand} gitmesh hand gitea@athens.key" in output, "what it encrypted is lost without that key"
    assert "the module does not set GITEA__ui__DEFAULT_THEME" in output
    assert "not adopted: forge-mail-1 (docker): no module runs docker.io/axllent/mailpit" in output
    end = "gitmesh pull --take-over forge-server-1 --take-over forge-db-1"
    assert end in output, "the database is ended last"


@pytest.mark.rule("G13")
def test_warns_of_committable_plaintext_secrets(mesh):
    subprocess.run(["git", "init", "-q", mesh], check=True)
    inside = modified_inspect_file(mesh, lambda _: None).rename(mesh / "athens.json")
    assert f"{inside} may contain plaintext secrets: " in adopt(mesh, source=inside).output


def test_adopting_again_writes_nothing(mesh: Path) -> None:
    adopt(mesh)
    before = written_assignments(mesh)
    done = adopt(mesh)
    assert done.output.count("already up to date; nothing was written") == 2
    assert written_assignments(mesh) == before


@pytest.mark.rule("E6")
def test_existing_assignment_values_are_kept(mesh: Path) -> None:
    (mesh / "assignments/athens").mkdir()
    (mesh / "assignments/athens/gitea.yaml").write_text("place: {data: /mnt/gitea}  # the new disk\n")
    done = adopt(mesh)
    assert "`place.data: /mnt/gitea`, but the running service uses /srv/forge/gitea" in done.output
    assert "/mnt/gitea" in (mesh / "assignments/athens/gitea.yaml").read_text()


@pytest.mark.rule("E6")
def test_adoption_that_would_lose_data_is_refused(mesh: Path) -> None:
    def change(there: Any) -> None:
        there["server"]["Mounts"][0]["Destination"] = "/data"
        there["db"]["Mounts"][0]["Name"] = "e" * 64
        there["db"]["HostConfig"]["AutoRemove"] = True
        there["mail"]["Config"]["Image"] = "redis:8"
        there["mail"]["ResolvConfPath"] = (
            "/run/user/1000/containers/overlay-containers/x/userdata/resolv.conf"
        )

    done = adopt(mesh, source=modified_inspect_file(mesh, change))
    assert done.exit_code == 1
    assert "running container mounts /srv/forge/gitea at /data" in done.output
    assert "is a volume that is deleted with forge-db-1" in done.output
    assert "forge-mail-1 runs under rootless docker" in done.output
    assert written_assignments(mesh) == {}


@pytest.mark.rule("E6")
def test_module_with_other_data_path_is_not_adopted(mesh: Path) -> None:
    module = mesh / POSTGRES
    unedited = module.read_text()
    module.write_text(unedited.replace("${cluster:value}", "/var/lib/postgresql/data/pgdata"))
    done = adopt(mesh)
    assert "does not store its data in /var/lib/postgresql/data/pgdata" in done.output
    assert written_assignments(mesh).keys() == {"gitea"}
    assert "`database` will be a copy of the database `gitea` in forge-db-1; the service waits" in done.output

    module.write_text(unedited)
    adopt(mesh)
    assert not open_mesh(mesh).mesh.assignments["gitea@athens"].awaited, "its server is taken up after all"


@pytest.mark.rule("E6", "G13")
@pytest.mark.parametrize("tag", ["15", "latest"])
def test_other_postgresql_major_version_is_not_adopted(mesh: Path, tag: str) -> None:
    def change(there: Any) -> None:
        there["db"]["Config"]["Image"] = f"postgres:{tag}"
        environment = there["db"]["Config"]["Env"]
        environment[environment.index("PG_MAJOR=17")] = "PG_MAJOR=15"

    source = modified_inspect_file(mesh, change)
    said = "the data is from version 15, and the module's image (version 17) cannot read it; "
    said += "use an image of version 15 in modules/postgres/module.yaml and upgrade after adoption, or"
    assert said in adopt(mesh, source=source).output
    assert "postgres" not in written_assignments(mesh)

    (mesh / "assignments/athens/postgres.yaml").write_text("place: {data: /srv/postgres-17}\n")
    assert "postgres@athens takes over forge-db-1" in adopt(mesh, source=source).output, "it was brought over"


@pytest.mark.rule("E6", "G13")
def test_postgresql_18_is_adopted_once_the_module_mounts_its_volume(mesh: Path) -> None:
    def change(there: Any) -> None:
        environment = ["POSTGRES_USER=gitea", "PG_MAJOR=18", f"PGDATA={cluster}"]
        there["db"]["Config"] |= {"Image": "postgres:18.6", "Env": environment}
        there["db"]["Mounts"][0]["Destination"] = "/var/lib/postgresql"

    cluster, shipped = "/var/lib/postgresql/18/docker", (TEMPLATE / POSTGRES).read_text()
    source = modified_inspect_file(mesh, change)
    (mesh / POSTGRES).write_text(shipped)
    adopt(mesh, source=source)
    assert "postgres" not in written_assignments(mesh)

    (mesh / POSTGRES).write_text(
        shipped.replace("/var/lib/postgresql/data: data", "/var/lib/postgresql: data")
    )
    adopt(mesh, source=source)
    assert written_assignments(mesh)["postgres"] == {"place": {"data": DB}, "values": {"cluster": cluster}}


@pytest.mark.rule("E6", "G13")
def test_collation_change_is_reported(mesh: Path) -> None:
    def change(there: Any) -> None:
        there["db"]["Config"]["Image"] = "postgres:17-alpine"

    rebuilt = "the new base system sorts text differently, so the indexes must be rebuilt"
    output = adopt(mesh, source=modified_inspect_file(mesh, change)).output
    assert f"note: the image changes from 17-alpine to 17.12: {rebuilt}" in output
    assert rebuilt not in adopt(mesh).output


@pytest.mark.rule("E6", "G13")
def test_irreversible_upgrade_and_downgrade_are_reported(mesh: Path) -> None:
    def change(there: Any) -> None:
        there["server"]["Config"]["Image"] = f"gitea/gitea:{version}-rootless"

    version = "1.24.6"
    done = adopt(mesh, source=modified_inspect_file(mesh, change))
    assert "note: the data is upgraded from version 1.24 to 29.0, which cannot be undone" in done.output
    shutil.rmtree(mesh / "assignments/athens")
    version = "29.1.0"
    done = adopt(mesh, source=modified_inspect_file(mesh, change))
    assert "version 29.1 or later in modules/gitea/module.yaml" in done.output
    assert "gitea" not in written_assignments(mesh)


@pytest.mark.rule("E6", "G13")
def test_sqlite_application_is_not_given_empty_database(mesh: Path) -> None:
    def switched(there: Any) -> None:
        others = [each for each in there["server"]["Config"]["Env"] if "DB_TYPE" not in each]
        there["server"]["Config"]["Env"] = [*others, "GITEA__database__DB_TYPE=sqlite3"]

    assert "as with SQLite" in adopt(mesh, source=modified_inspect_file(mesh, switched)).output, (
        "though it names a server"
    )
    assert "gitea" not in written_assignments(mesh)
    shutil.rmtree(mesh / "assignments/athens")

    def change(there: Any) -> None:
        there["server"]["Config"]["Env"] = ["GITEA__database__DB_TYPE=sqlite3"]

    source = modified_inspect_file(mesh, change)
    done = adopt(mesh, source=source)
    assert "`postgres-database`, but the running containers name none" in done.output
    assert "gitea" not in written_assignments(mesh)

    (mesh / "assignments/athens").mkdir(exist_ok=True)
    (mesh / "assignments/athens/gitea.yaml").write_text("as: gitea\n")
    done = adopt(mesh, source=source)
    assert "gitea@athens takes over forge-server-1" in done.output, "a person knows what it is called"
    shutil.rmtree(mesh / "assignments/athens")
    (mesh / "assignments/athens").mkdir()
    (mesh / "assignments/athens/gitea.yaml").write_text("as: gitea\npins: {database: postgres@sparta}\n")
    assert "provided by postgres@sparta; copy `gitea` there" in adopt(mesh, source=source).output


@pytest.mark.rule("E6", "G13")
def test_redis_adoption_requires_loading_snapshot(mesh: Path) -> None:
    def change(there: Any) -> None:
        there["mail"]["Config"]["Image"] = "redis:8"
        there["mail"]["Mounts"] = [
            {"Type": "bind", "Source": "/srv/redis", "Destination": "/data", "RW": True}
        ]

    source = modified_inspect_file(mesh, change)
    assert "note: Redis loads the existing snapshot first" in adopt(mesh, source=source).output
    shutil.rmtree(mesh / "assignments/athens")

    module = mesh / "modules/redis/module.yaml"
    module.write_text(module.read_text().replace("dump.rdb", "dump.aof"))
    done = adopt(mesh, source=source)
    assert "would ignore and overwrite the snapshot of forge-mail-1" in done.output
    assert "redis" not in written_assignments(mesh)


@pytest.mark.rule("G13")
def test_match_option_selects_container(mesh: Path) -> None:
    def change(there: Any) -> None:
        there["mail"]["Config"]["Image"] = "postgres:17.6"
        there["mail"]["Mounts"] = there["db"]["Mounts"]

    source = modified_inspect_file(mesh, change)
    done = adopt(mesh, source=source)
    assert (
        "forge-mail-1 (docker): `postgres` can run only once per node and is already matched to forge-db-1"
        in done.output
    )
    done = adopt(mesh, "--match", "forge-mail-1=postgres", source=source)
    assert "postgres@athens takes over forge-mail-1" in done.output


MAIL = """\
module: mail
requires:
  http: {host: port, listens: 8025, reach: public}
containers:
  mail:
    image: axllent/mailpit:v1.27@sha256:68362381faad5f237edda9cf2d81a72acb42ec52968ace3da80a1b112ddbd815
    env: {MP_UI_AUTH: 'ada:x'}
    publish: [http]
"""


@pytest.mark.rule("G13", "E6", "C10")
def test_differences_from_running_container_are_listed(mesh: Path) -> None:
    (mesh / "modules/mail").mkdir()
    module = mesh / "modules/mail/module.yaml"

    def change(there: Any) -> None:
        there["mail"]["Config"]["Env"][0] = f"MP_UI_AUTH={auth}"

    auth = "ada:x"
    module.write_text(MAIL)
    assert module_report(adopt(mesh, source=modified_inspect_file(mesh, change)), "mail") == [
        "http stays 8025",
        "nothing changes",
    ]

    auth = f"ada:{PASSWORD}"
    others = {
        "v1.27": "v1.28",
        "publish: [http]": "command: [serve]",
        "    env:": "    user: '1:1'\n    env:",
    }
    for old, new in others.items():
        module.write_text(module.read_text().replace(old, new))
    assert module_report(adopt(mesh, source=modified_inspect_file(mesh, change)), "mail") == [
        "changes: the image changes from docker.io/axllent/mailpit:v1.27 to docker.io/axllent/mailpit:v1.28",
        "changes: the container runs as 1:1 instead of as the image's default user; "
        "the new user must own the data",
        "changes: the module's command replaces the current command",
        "changes: container port 8025/tcp is no longer published",
        "changes: MP_UI_AUTH changes to ada:x",
    ]


@pytest.mark.rule("G13", "C10")
def test_lost_settings_are_listed(mesh: Path) -> None:
    """This covers mounted configuration files and command-line options."""

    def change(there: Any) -> None:
        config = {"Type": "bind", "RW": False}
        there["server"]["Config"]["Image"] = "caddy:2"
        there["server"]["Mounts"] = [
            {**config, "Source": "/srv/Caddyfile", "Destination": "/etc/caddy/Caddyfile"}
        ]
        there["mail"]["Args"] = ["-c", f"a.key={PASSWORD}", f"--pass={PASSWORD}", f"-p{PASSWORD}"]
        there["mail"]["Mounts"] = [{**config, "Source": "/srv/my.conf", "Destination": "/etc/my.conf"}]

    (mesh / "modules/mail").mkdir()
    (mesh / "modules/mail/module.yaml").write_text(MAIL)
    adopt(mesh, source=modified_inspect_file(mesh, change))
    gitmesh("set", "caddy@athens", "acme", "ada@example.org", "--repo", mesh)
    done = adopt(mesh, source=modified_inspect_file(mesh, change))
    own = "/etc/caddy/Caddyfile now comes from the module, so /srv/Caddyfile is no longer used"
    assert f"changes: {own}" in module_report(done, "caddy")
    assert module_report(done, "mail")[1:3] == [
        "changes: the options -c a.key, --pass, -p are dropped unless they are the image's defaults",
        "changes: the module does not mount /srv/my.conf at /etc/my.conf",
    ]


def module_report(done: Result, module: str) -> list[str]:
    lines = done.output.partition(f"{module}@athens takes over")[2].splitlines()[1:]
    return [line.strip() for line in takewhile(lambda line: line.startswith("  "), lines)]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (f"PASSWORD={PASSWORD}", "not valid JSON"),
        ('{"a": 1}', "expected a list"),
        ('[{"Id": "x"}]', "expected containers"),
    ],
)
def test_invalid_input_is_refused_without_echo(mesh: Path, text: str, why: str) -> None:
    file = mesh.parent / "other"
    file.write_text(text)
    done = adopt(mesh, source=file)
    assert done.exit_code == 2
    assert why in done.output


@pytest.mark.rule("G13")
def test_json_output(mesh: Path) -> None:
    parsed = validated_json("edited", adopt(mesh, *JSON))
    assert parsed["result"] == "resolved" and {each["action"] for each in parsed["changes"]} == {"added"}
    stays = {each["assignment"]: each["stays"] for each in parsed["adoptions"]}
    assert stays["gitea@athens"]["ssh"] == 222 and stays["postgres@athens"]["data"] == DB
    assert parsed["take_over"] == "gitmesh pull --take-over forge-server-1 --take-over forge-db-1"
    assert [each["name"] for each in parsed["left_alone"]] == ["forge-mail-1"]


@pytest.mark.rule("G13")
def test_json_explains_failed_adoption(mesh: Path) -> None:
    def others(by_name: Any) -> None:
        for each in by_name.values():
            each["Config"]["Image"] = "example.org/other:1"

    done = adopt(mesh, *JSON, source=modified_inspect_file(mesh, others))
    parsed = validated_json("edited", done)
    assert (done.exit_code, parsed["result"], len(parsed["left_alone"])) == (1, "failed", 3)
    done = adopt(mesh, *JSON, source=mesh / "nothing.json")
    assert done.exit_code == 2 and "does not exist" in validated_json("edited", done)["error"]["message"]


def test_only_the_adopted_starter_application_is_copied(mesh: Path) -> None:
    for name in ("gitea", "miniflux"):
        shutil.rmtree(mesh / "modules" / name)
    assert adopt(mesh).exit_code == 0
    assert "gitea" in written_assignments(mesh)
    assert open_mesh(mesh).mesh.modules.keys() & {"gitea", "miniflux"} == {"gitea"}
