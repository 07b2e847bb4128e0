"""`gitmesh node adopt` drafts a module for containers that match no module (E6, G13)."""

import json
import re
import shutil

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import drop, put
from tests.cli.commands.test_node_adopt import PASSWORD, adopt, written_assignments
from tests.cli.mesh_setup import file_contents
from tests.images.local_registry import serving
from tests.template import TEMPLATE

pytestmark = [pytest.mark.real, pytest.mark.rule("E6", "G13")]
MATCH = ("--match", "wiki-app-1=wiki", "--match", "wiki-db-1=wiki")
VOLUME = f"/var/lib/docker/volumes/{'e' * 64}/_data"


def container(part, image, env, mounts, ports=None, command=None, **host):
    labels = {"com.docker.compose.project": "wiki", "com.docker.compose.service": part}
    return {
        "Name": f"/wiki-{part}-1",
        "State": {"Running": True},
        "Config": {"Image": image, "Env": env, "Cmd": command, "Labels": labels},
        "HostConfig": host,
        "Mounts": mounts,
        "NetworkSettings": {"Ports": ports},
    }


RUNNING = [
    container(
        "app",
        "example/wiki:2",
        ["WIKI_VERSION=2.1", "TITLE=${ours}", f"DATABASE_URL=postgres://wiki:{PASSWORD}@wiki-db-1:5432/wiki"],
        [
            {"Type": "bind", "Source": "/srv/wiki/pages", "Destination": "/pages", "RW": True},
            {"Type": "bind", "Source": "/srv/wiki/wiki.ini", "Destination": "/etc/wiki.ini", "RW": False},
        ],
        {"3000/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}]},
        ["serve"],
        Dns=["10.0.0.1"],
    ),
    container(
        "db",
        "postgres:16",
        ["PG_MAJOR=16", f"POSTGRES_PASSWORD={PASSWORD}"],
        [
            {
                "Type": "volume",
                "Name": "e" * 64,
                "Source": VOLUME,
                "Destination": "/var/lib/postgresql/data",
                "RW": True,
            }
        ],
        command=["postgres", "-c", "max_connections=200"],
    ),
]


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("registry")) as found:
        found.push("example/wiki:2", Env=["WIKI_VERSION=2.1"], Cmd=["serve"])
        found.push("library/postgres:16", Env=["PG_MAJOR=16"], Cmd=["postgres"])
        yield found


@pytest.fixture
def mesh(tmp_path, registry):
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    shutil.rmtree(folder / "assignments/athens")
    file = folder / "mesh.yaml"
    file.write_bytes(put(file.read_bytes(), ["registries", "docker.io", "mirror"], registry.address))
    return folder


@pytest.fixture
def source(tmp_path):
    (tmp_path / "running.json").write_text(json.dumps(RUNNING))
    return tmp_path / "running.json"


def test_suggested_options_draft_module_with_data_in_place(mesh, source):
    (options,) = re.findall("to draft a new module: (.*)", adopt(mesh, source=source).output)
    done = adopt(mesh, *options.split(), source=source)
    assert done.exit_code == 0, done.output
    assert "left out: app.dns" in done.output
    assert "before you commit, review module.yaml in modules/wiki" in done.output
    assert re.search(r"inspect .*POSTGRES_PASSWORD=.* wiki-db-1' \| gitmesh hand wiki@athens", done.output)
    places = {"wiki-ini": "/srv/wiki/wiki.ini", "pages": "/srv/wiki/pages", "data": VOLUME}
    assert written_assignments(mesh) == {"wiki": {"place": places}}
    module = read("", (mesh / "modules/wiki/module.yaml").read_bytes())[0]
    app, db = module["containers"].values()
    assert app["env"] == {"TITLE": "$${ours}"} and "command" not in app, "the rest is the image's"
    assert app["env-file"]["env"]["DATABASE_URL"].endswith(":value}@db:5432/wiki")
    assert db["command"] == ["postgres", "-c", "max_connections=200"]
    (password,) = (each for each in module["requires"].values() if each.get("module") == "secret")
    assert password == {"module": "secret", "source": "operator", "takes": "first-start"}
    assert module["requires"]["data"] == module["requires"]["pages"] == {"host": "directory"}
    assert module["requires"][app["publish"][0]].items() >= {"number": 8080, "reach": "public"}.items()
    assert [each.code.value for each in open_mesh(mesh).resolve()[1]] == ["handed-missing"]
    before = file_contents(mesh)
    assert not any(PASSWORD.encode() in each for each in before.values())
    assert adopt(mesh, source=source).exit_code == 0
    assert file_contents(mesh) == before


def test_warns_of_generated_password_for_existing_database(mesh, source):
    adopt(mesh, *MATCH, source=source)
    file = mesh / "modules/wiki/module.yaml"
    file.write_bytes(drop(file.read_bytes(), ["requires", "database-password", "source"]))
    assert (
        "first: existing data may depend on the secret `database-password`"
        in adopt(mesh, source=source).output
    )


def test_warns_of_first_start_secret_for_unknown_server(mesh, source):
    adopt(mesh, *MATCH, source=source)
    source.write_text(source.read_text().replace("PG_MAJOR", "MAJOR"))
    file, secret = mesh / "modules/wiki/module.yaml", {"module": "secret", "takes": "first-start"}
    file.write_bytes(put(file.read_bytes(), ["requires", "database-password"], secret))
    assert (
        "first: existing data may depend on the secret `database-password`"
        in adopt(mesh, source=source).output
    )


def test_keeps_hostname_and_warns_of_lost_name(mesh, source):
    app, db = json.loads(source.read_text())
    app["Config"]["Hostname"], db["Config"]["Hostname"], db["Name"] = "rabbit", "0123456789ab", "/WikiSql"
    source.write_text(json.dumps([app, db]))
    done = adopt(mesh, "--match", "wiki-app-1=wiki", "--match", "WikiSql=wiki", source=source)
    assert re.findall("first: .* may still use (.*?);", done.output) == ["`WikiSql`"]
    containers = read("", (mesh / "modules/wiki/module.yaml").read_bytes())[0]["containers"]
    assert {name: each.get("hostname") for name, each in containers.items()} == {"app": "rabbit", "db": None}


@pytest.mark.parametrize(
    ("aliases", "links", "old_links"),
    [
        (["sql"], None, None),
        ([], ["wiki-db-1:db-1", "wiki-db-1:sql", "wiki-db-1:wiki-db-1"], None),
        ([], None, ["/wiki-db-1:/wiki-app-1/sql"]),
    ],
    ids=["alias", "links of compose", "docker run --link"],
)
def test_keeps_network_alias(mesh, source, aliases, links, old_links):
    app, db = json.loads(source.read_text())
    db["NetworkSettings"]["Networks"] = {"wiki": {"Aliases": ["wiki-db-1", "db", "0123456789ab", *aliases]}}
    app["NetworkSettings"]["Networks"], app["HostConfig"]["Links"] = {"wiki": {"Links": links}}, old_links
    source.write_text(json.dumps([app, db]))
    assert "may still use" not in adopt(mesh, *MATCH, source=source).output
    module = read("", (mesh / "modules/wiki/module.yaml").read_bytes())[0]
    assert module["containers"]["db"]["hostname"] == "sql"


def test_new_name_is_drafted_despite_matching_image(mesh, source):
    assert "drafted module `gps`" in adopt(mesh, "--match", "wiki-db-1=gps", source=source).output


def test_misspelt_name_or_missing_image_drafts_nothing(mesh, source):
    before = file_contents(mesh)
    assert "did you mean `postgres`" in adopt(mesh, "--match", "wiki-db-1=postgers", source=source).output
    assert "not a valid module name" in adopt(mesh, "--match", "wiki-app-1=../wiki", source=source).output
    source.write_text(source.read_text().replace("example/wiki", "built/here"))
    assert "built/here:2 does not exist" in adopt(mesh, *MATCH, source=source).output
    assert file_contents(mesh) == before


def test_warns_if_draft_needs_a_shell(mesh, source):
    app = container("app", "example/wiki:2", [], [], command=["serve", "--password", PASSWORD])
    source.write_text(json.dumps([app]))
    assert re.search(
        "first: app.command: .*image include `sh`", adopt(mesh, *MATCH[:2], source=source).output
    )


def test_database_in_container_layer_is_not_adopted(mesh, source):
    before = file_contents(mesh)
    source.write_text(json.dumps(RUNNING).replace('"PG_MAJOR=16"', '"PG_MAJOR=16", "PGDATA=/database"'))
    assert "docker cp wiki-db-1:/database" in adopt(mesh, *MATCH, source=source).output
    assert file_contents(mesh) == before


def test_database_in_undeclared_volume_is_not_adopted(mesh, source):
    outer = {"Type": "bind", "Source": "/srv/db", "Destination": "/var/lib/postgresql", "RW": True}
    source.write_text(json.dumps([RUNNING[0], {**RUNNING[1], "Mounts": [outer]}]))
    adopt(mesh, *MATCH, source=source)
    source.write_text(json.dumps([RUNNING[0], {**RUNNING[1], "Mounts": [outer, *RUNNING[1]["Mounts"]]}]))
    assert f"stores its database in {VOLUME}" in adopt(mesh, *MATCH, source=source).output


def test_warns_that_unmounted_directory_starts_empty(mesh, source):
    adopt(mesh, *MATCH, source=source)
    source.write_text(json.dumps([{**RUNNING[0], "Mounts": []}, RUNNING[1]]))
    assert "`pages` starts empty" in adopt(mesh, *MATCH, source=source).output


def test_warns_of_data_path_outside_mounts(mesh, source):
    source.write_text(json.dumps(RUNNING).replace('"WIKI_VERSION=2.1"', '"A=/app/a.db", "B=/pages/b.db"'))
    output = adopt(mesh, *MATCH, source=source).output
    assert "`A` names" in output
    assert "`B` names" not in output


def test_warns_of_directory_of_stopped_container(mesh, source):
    adopt(mesh, *MATCH, source=source)
    source.write_text(json.dumps(RUNNING[:1]))
    assert "if that container is stopped" not in adopt(mesh, *MATCH[:2], source=source).output
    (mesh / "assignments/athens/wiki.yaml").unlink()
    assert "if that container is stopped" in adopt(mesh, *MATCH[:2], source=source).output
