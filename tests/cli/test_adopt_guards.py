"""`node adopt` does not break running services inside or outside the mesh."""

import re
import shlex
import shutil

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.composefile.read.from_containers import project_of
from gitmesh.core.adopt.inspect_output import parse_inspect_output
from gitmesh.images.registry import RemoteImage
from tests.cli import test_adopt_imported, test_import_asks
from tests.cli.begun import gitmesh
from tests.cli.test_adopt_draft import RUNNING, container
from tests.cli.test_adopt_imported import WEB, adopted, imported, volume
from tests.cli.test_earlier_names import deploy, run
from tests.cli.test_node_adopt import written
from tests.world import World, git

pytestmark = pytest.mark.integration

mesh = test_adopt_imported.mesh
DATA = {**volume("db"), "Destination": "/var/lib/postgresql/data"}
SERVER = container("db", "postgres:17", ["PG_MAJOR=17"], [DATA])


@pytest.fixture
def world(tmp_path, mesh):
    (tmp_path / "wiki").mkdir()
    world = World.begin(tmp_path)
    imported(world.mesh, WEB)
    deploy(world)
    return world


def test_another_project_of_a_deployed_image_is_left_alone(world):
    other = container("web", "a/b:1", [], [volume("data")])
    other["Config"]["Labels"]["com.docker.compose.project"] = "staging"
    assert "not adopted: wiki-web-1 (docker): wiki@athens uses the same image" in adopted(world.mesh, other)
    assert not git(world.mesh, "status", "--short")


def test_a_person_says_that_deployed_data_is_left_behind(world):
    web = container("web", "a/b:1", [], [volume("data")])
    said = adopted(world.mesh, web)
    run(world, *shlex.split(re.search(r"first: .*: gitmesh (assign .*);", said)[1]))
    deploy(world)
    kept = open_mesh(world.mesh).record.of("wiki@athens")
    assert kept.places == {"data": "/v/data"} and not kept.moving
    assert "has its own data" not in adopted(world.mesh, web)


def test_a_server_is_not_taken_from_under_its_application(mesh):
    said = adopted(mesh, RUNNING[0], SERVER)
    assert "wiki-app-1 is not adopted and would no longer reach wiki-db-1" in said and not written(mesh)
    said = adopted(mesh, RUNNING[0], SERVER, options=("--match", "wiki-db-1=postgres"))
    assert "first: wiki-app-1 is not adopted" in said and "postgres" in written(mesh)


def test_the_edge_keeps_its_port(mesh):
    gitmesh("move", "caddy@delphi", "athens", "--repo", mesh)
    imported(mesh, "web: {image: a/b:1, ports: ['80:80']}")
    web = container("web", "a/b:1", [], [], {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]})
    assert (
        "port 80 is reserved by caddy@athens" in adopted(mesh, web) and "place" not in written(mesh)["wiki"]
    )


def test_the_name_that_is_proposed_for_a_draft_is_no_slip(mesh, monkeypatch):
    imported(mesh, WEB)
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._images", lambda *_: image)
    said = adopted(mesh, container("web", "a/b:1", [], []), options=("--match", "wiki-web-1=our-wiki"))
    assert "drafted module `our-wiki`" in said


@pytest.mark.parametrize(
    ("variables", "is_client"),
    [
        ("DB_TYPE=postgres PGUSER=postgres POSTGRES_DB=postgres URL=pg://postgres:x@db/postgres", False),
        ("DATABASE_HOST=postgres", True),
        ("URLS=redis://r:1/0,pg://postgres/x", True),
        ("URL=pg://shop:x@postgres:5432/shop", True),
    ],
)
def test_another_project_uses_a_server_only_where_that_is_its_host(mesh, variables, is_client):
    other = container("shop", "a/shop:1", variables.split(), [])
    other["Config"]["Labels"]["com.docker.compose.project"] = "shop"
    assert ("would no longer reach" in adopted(mesh, other, {**SERVER, "Name": "/postgres"})) == is_client


def test_half_of_an_imported_project_is_not_taken_up(mesh):
    imported(mesh, test_import_asks.APP, test_import_asks.SERVER)
    web = container("web", "a/b:1", ["DATABASE_URL=postgres://wiki:tulip@db:5432/wiki"], [])
    said = adopted(mesh, web)
    assert "is not among the running containers" in said and "--take-over" not in said
    assert "no running container uses it" in adopted(mesh, SERVER) and "postgres" not in written(mesh)
    assert "a copy of the database `wiki` in wiki-db-1" in adopted(mesh, web, SERVER)


def test_a_user_of_the_database_that_is_stopped_would_be_missed_by_the_copy(mesh):
    worker = test_import_asks.APP.replace("web: {image: a/b:1, ports: ['80:80']", "worker: {image: a/w:1")
    imported(mesh, test_import_asks.APP, worker, test_import_asks.SERVER)
    login = ["DATABASE_URL=postgres://wiki:tulip@db:5432/wiki"]
    web, worker = container("web", "a/b:1", login, []), container("worker", "a/w:1", login, [])
    said = adopted(mesh, worker, SERVER)
    assert (
        "no container is running for `web`, which uses `database`" in said and "will be a copy of" not in said
    )
    assert "will be a copy of" in adopted(mesh, worker, SERVER, options=("--match", "wiki-worker-1=wiki"))
    adopted(mesh, web, worker, SERVER)
    assert "wiki-web-1" in (mesh / "assignments/athens/wiki.yaml").read_text()


def test_the_server_of_a_stopped_application_is_not_taken_up_beside_its_cache(mesh):
    imported(mesh, test_import_asks.APP, "cache: {image: a/c:1}", test_import_asks.SERVER)
    said = adopted(mesh, container("cache", "a/c:1", [], []), SERVER)
    assert "no container is running for `web`" in said and "--match wiki-cache-1=wiki" not in said
    assert "postgres" not in written(mesh)


def test_a_slip_in_what_adopt_is_given_is_named(mesh):
    assert "lists no containers" in adopted(mesh)
    assert "did you mean `wiki-db-1`" in adopted(mesh, SERVER, options=("--match", "db=wiki"))


def test_a_draft_leaves_the_edge_its_port_and_is_told_of_a_route(mesh, monkeypatch):
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._images", lambda *_: image)
    gitmesh("move", "caddy@delphi", "athens", "--repo", mesh)
    web = container("web", "a/b:1", [], [], {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]})
    route = re.search(
        "add the requirement `(.*)`", adopted(mesh, web, options=("--match", "wiki-web-1=blog"))
    )[1]
    file = mesh / "modules/blog/module.yaml"
    file.write_text(file.read_text().replace("requires:\n", f"requires:\n  {route}\n"))
    gitmesh("set", "blog@athens", "web.name", "blog.example.org", "--repo", mesh)
    assert gitmesh("check", "--repo", mesh).exit_code == 0


def test_an_edge_that_comes_later_is_not_the_first_to_give_way(mesh, monkeypatch):
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._images", lambda *_: image)
    web = container("web", "a/b:1", [], [], {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]})
    adopted(mesh, web, options=("--match", "wiki-web-1=blog"))
    said = gitmesh("move", "caddy@delphi", "athens", "--repo", mesh).output
    assert re.search(r"gitmesh place (\S+)", said)[1] == "blog@athens"


def test_an_import_takes_its_own_project_alone_whatever_the_module_is_called(mesh):
    (mesh.parent / "wiki/compose.yaml").write_text("services: {web: {image: a/b:1, ports: ['80:80']}}")
    gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--node", "athens", "--name", "pages")
    other = container("web", "a/b:1", [], [])
    other["Config"]["Labels"]["com.docker.compose.project"] = "staging"
    assert "was imported from another project, `wiki`" in adopted(mesh, other)
    said = adopted(mesh, container("web", "a/b:1", [], []))
    assert "pages@athens takes over" in said and "reachable at pages.example.org" in said


def test_an_import_under_another_name_comes_before_the_module_of_that_name(mesh):
    file = mesh.parent / "wiki/compose.yaml"
    file.write_text("name: redis\nservices: {redis: {image: 'redis:7'}}")
    gitmesh("import", "compose", "--repo", mesh, file, "--node", "athens", "--name", "queue")
    server = container("redis", "redis:7", [], [])
    server["Config"]["Labels"]["com.docker.compose.project"] = "redis"
    assert "queue@athens takes over" in adopted(mesh, server)


def test_an_older_image_than_what_runs_is_said_at_once(mesh):
    imported(mesh, "web: {image: a/b:1.2, environment: [SECRET_KEY=tulip]}")
    assert "the module's 1.2 is OLDER" in adopted(
        mesh, container("web", "a/b:1.10", ["SECRET_KEY=tulip"], [])
    )


def test_a_project_is_not_cut_in_two_where_no_variable_names_its_server(mesh, monkeypatch):
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._images", lambda *_: image)
    web, alone = container("web", "a/b:1", [], []), ("--match", "wiki-web-1=wiki")
    assert "would no longer reach wiki-db-1" in adopted(mesh, web, SERVER)
    assert "add `--match wiki-db-1=wiki`" in adopted(mesh, web, SERVER, options=alone) and not written(mesh)
    said = adopted(mesh, web, SERVER, options=(*alone, "--match", "wiki-db-1=postgres"))
    assert "first: the service will not reach wiki-db-1" in said

    for each in ("modules/wiki", "assignments/athens"):
        shutil.rmtree(mesh / each)
    assert "start wiki-db-1, add" in adopted(
        mesh, web, {**SERVER, "State": {"Running": False}}, options=alone
    )
    web["Config"]["Labels"]["com.docker.compose.depends_on"] = "db:service_started:false"
    job = {**container("db", "a/job:1", [], []), "State": {"Running": False}}
    assert "depends on `db`, which the draft lacks" in adopted(mesh, web, job, options=alone)


@pytest.mark.parametrize(("network", "stays"), [("wiki", True), ("bridge", False)])
def test_a_network_of_their_own_joins_what_was_started_by_hand(mesh, network, stays):
    both = [container("web", "a/b:1", [], []), container("db", "postgres:17", ["PG_MAJOR=17"], [DATA])]
    for each in both:
        each["Config"]["Labels"], each["NetworkSettings"] = {}, {"Networks": {network: {}}}
    said = adopted(mesh, *both)
    assert ("would no longer reach wiki-db-1" in said) == ("--match wiki-db-1=wiki-web-1" in said) == stays


def test_a_move_before_the_first_deploy_promises_no_wait(world, mesh):
    imported(mesh, WEB)
    assert (
        "starts without waiting for data" in gitmesh("move", "wiki@athens", "sparta", "--repo", mesh).output
    )
    assert "waits on the new node" in gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh).output


def test_what_compose_run_started_is_no_service(mesh):
    shell = container("web", "a/b:1", [], [], command=["bash"]) | {"Name": "/wiki-web-run-1"}
    shell["Config"]["Labels"]["com.docker.compose.oneoff"] = "True"
    said = adopted(mesh, shell, container("web", "a/b:1", [], []))
    assert "to draft a new module: --match wiki-web-1=wiki\n" in said
    assert "wiki-web-run-1 (docker): the container was started by `compose run`" in said


def test_of_replicas_the_first_is_the_service():
    web = container("web", "a/b:1", [], [])
    both = parse_inspect_output([web | {"Name": "/wiki-web-2"}, web])
    assert list(project_of("wiki", [(each, {}) for each in both]).parts) == ["wiki-web-2", "web"]


def test_a_refused_import_does_not_count_as_absent(mesh):
    imported(mesh, WEB)
    (mesh / "modules/wiki/module.yaml").write_text("module: wiki\ncontainers: 3\n")
    assert "module `wiki` is invalid" in adopted(mesh, container("web", "a/b:1", [], []))


def test_a_key_that_was_handed_over_is_used_or_said_not_to_be(tmp_path, mesh):
    (tmp_path / "wiki").mkdir()
    world = World.begin(tmp_path)
    web, file = (
        "web: {image: a/b:1, environment: {SECRET_KEY: tulip4242}}",
        world.mesh / "modules/wiki/module.yaml",
    )
    imported(world.mesh, web)
    plain = file.read_text()
    adopted(world.mesh, container("web", "a/b:1", ["SECRET_KEY=tulip4242"], []))
    CliRunner().invoke(cli, ["hand", "wiki@athens.secret-key", "--repo", str(world.mesh)], input="tulip4242")
    assert "supplied secret is not used" not in gitmesh("check", "--repo", world.mesh).output
    file.write_text(plain)
    assert "supplied secret is not used" in gitmesh("check", "--repo", world.mesh).output
    assert "supplied secret is not used" in imported(world.mesh, web).output
    shutil.rmtree(file.parent)
    imported(world.mesh, web)
    assert "source: operator" in file.read_text()


def test_a_stopped_container_is_named(mesh):
    imported(mesh, WEB)
    web = container("web", "a/b:1", [], []) | {"State": {"Running": False}}
    assert "not adopted: wiki-web-1 (docker): the container is stopped" in adopted(mesh, web)
    assert "wiki-web-1: the container is stopped" in adopted(
        mesh, web, options=["--match", "wiki-web-1=wiki"]
    )
