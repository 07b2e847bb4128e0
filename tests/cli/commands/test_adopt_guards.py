"""`node adopt` does not break running services inside or outside the mesh."""

import re
import shutil

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.composefile.read.from_containers import project_from_containers
from gitmesh.core.adopt.inspect_output import parse_inspect_output
from gitmesh.images.registry import RemoteImage
from tests.cli.commands import test_adopt_imported, test_import_review
from tests.cli.commands.test_adopt_draft import RUNNING, container
from tests.cli.commands.test_adopt_imported import WEB, adopt_containers, import_services, volume
from tests.cli.commands.test_edits_after_rename import deploy
from tests.cli.commands.test_node_adopt import written_assignments
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = pytest.mark.integration

mesh = test_adopt_imported.mesh
DATA = {**volume("db"), "Destination": "/var/lib/postgresql/data"}
SERVER = container("db", "postgres:18", ["PG_MAJOR=18"], [DATA])


@pytest.fixture
def world(tmp_path, mesh):
    (tmp_path / "wiki").mkdir()
    world = World.begin(tmp_path)
    import_services(world.mesh, WEB)
    deploy(world)
    return world


def test_another_project_of_a_deployed_image_is_left_alone(world):
    other = container("web", "a/b:1", [], [volume("data")])
    other["Config"]["Labels"]["com.docker.compose.project"] = "staging"
    assert "not adopted: wiki-web-1 (docker): wiki@athens uses the same image" in adopt_containers(
        world.mesh, other
    )
    assert not git(world.mesh, "status", "--short")


def test_adopting_for_a_deployed_service_warns_and_starts_no_transfer(world):
    web = container("web", "a/b:1", [], [volume("data")])
    assert "/var/lib/mesh/wiki/data" in adopt_containers(world.mesh, web)
    deploy(world)
    kept = open_mesh(world.mesh).record.of("wiki@athens")
    assert kept.places == {"data": "/v/data"} and not kept.moving and not kept.transferring
    assert [each.where for each in open_mesh(world.mesh).record.orphans.values()] == [
        "/var/lib/mesh/wiki/data"
    ]
    assert "has its own data" not in adopt_containers(world.mesh, web)


def test_server_is_not_adopted_without_its_application(mesh):
    output = adopt_containers(mesh, RUNNING[0], SERVER)
    assert (
        "wiki-app-1 is not adopted and would no longer reach wiki-db-1" in output
        and not written_assignments(mesh)
    )
    output = adopt_containers(mesh, RUNNING[0], SERVER, options=("--match", "wiki-db-1=postgres"))
    assert "first: wiki-app-1 is not adopted" in output and "postgres" in written_assignments(mesh)


def test_the_edge_keeps_its_port(mesh):
    gitmesh("move", "caddy@delphi", "athens", "--repo", mesh)
    import_services(mesh, "web: {image: a/b:1, ports: ['80:80']}")
    web = container("web", "a/b:1", [], [], {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]})
    assert (
        "port 80 is reserved by caddy@athens" in adopt_containers(mesh, web)
        and "place" not in written_assignments(mesh)["wiki"]
    )


def test_suggested_draft_name_is_not_treated_as_typo(mesh, monkeypatch):
    import_services(mesh, WEB)
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._inspect_images", lambda *_: image)
    output = adopt_containers(
        mesh, container("web", "a/b:1", [], []), options=("--match", "wiki-web-1=our-wiki")
    )
    assert "drafted module `our-wiki`" in output


@pytest.mark.parametrize(
    ("variables", "is_client"),
    [
        ("DB_TYPE=postgres PGUSER=postgres POSTGRES_DB=postgres URL=pg://postgres:x@db/postgres", False),
        ("DATABASE_HOST=postgres", True),
        ("URLS=redis://r:1/0,pg://postgres/x", True),
        ("URL=pg://shop:x@postgres:5432/shop", True),
    ],
)
def test_clients_are_detected_by_host_name_only(mesh, variables, is_client):
    other = container("shop", "a/shop:1", variables.split(), [])
    other["Config"]["Labels"]["com.docker.compose.project"] = "shop"
    assert (
        "would no longer reach" in adopt_containers(mesh, other, {**SERVER, "Name": "/postgres"})
    ) == is_client


def test_partial_project_is_not_adopted(mesh):
    import_services(mesh, test_import_review.APP, test_import_review.SERVER)
    web = container("web", "a/b:1", ["DATABASE_URL=postgres://wiki:tulip@db:5432/wiki"], [])
    output = adopt_containers(mesh, web)
    assert "is not among the running containers" in output and "--take-over" not in output
    assert "no running container uses it" in adopt_containers(
        mesh, SERVER
    ) and "postgres" not in written_assignments(mesh)
    assert "a copy of the database `wiki` in wiki-db-1" in adopt_containers(mesh, web, SERVER)


def test_stopped_database_client_blocks_the_copy(mesh):
    worker = test_import_review.APP.replace("web: {image: a/b:1, ports: ['80:80']", "worker: {image: a/w:1")
    import_services(mesh, test_import_review.APP, worker, test_import_review.SERVER)
    login = ["DATABASE_URL=postgres://wiki:tulip@db:5432/wiki"]
    web, worker = container("web", "a/b:1", login, []), container("worker", "a/w:1", login, [])
    output = adopt_containers(mesh, worker, SERVER)
    assert (
        "no container is running for `web`, which uses `database`" in output
        and "will be a copy of" not in output
    )
    assert "will be a copy of" in adopt_containers(
        mesh, worker, SERVER, options=("--match", "wiki-worker-1=wiki")
    )
    adopt_containers(mesh, web, worker, SERVER)
    assert "wiki-web-1" in (mesh / "assignments/athens/wiki.yaml").read_text()


def test_server_of_stopped_application_is_not_adopted(mesh):
    import_services(mesh, test_import_review.APP, "cache: {image: a/c:1}", test_import_review.SERVER)
    output = adopt_containers(mesh, container("cache", "a/c:1", [], []), SERVER)
    assert "no container is running for `web`" in output and "--match wiki-cache-1=wiki" not in output
    assert "postgres" not in written_assignments(mesh)


def test_invalid_input_is_reported(mesh):
    assert "lists no containers" in adopt_containers(mesh)
    assert "did you mean `wiki-db-1`" in adopt_containers(mesh, SERVER, options=("--match", "db=wiki"))


def test_draft_suggests_route_instead_of_edge_port(mesh, monkeypatch):
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._inspect_images", lambda *_: image)
    gitmesh("move", "caddy@delphi", "athens", "--repo", mesh)
    web = container("web", "a/b:1", [], [], {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]})
    route = re.search(
        "add the requirement `(.*)`", adopt_containers(mesh, web, options=("--match", "wiki-web-1=blog"))
    )[1]
    file = mesh / "modules/blog/module.yaml"
    file.write_text(file.read_text().replace("requires:\n", f"requires:\n  {route}\n"))
    gitmesh("set", "blog@athens", "web.name", "blog.example.org", "--repo", mesh)
    assert gitmesh("check", "--repo", mesh).exit_code == 0


def test_port_conflict_suggests_moving_service_before_edge(mesh, monkeypatch):
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._inspect_images", lambda *_: image)
    web = container("web", "a/b:1", [], [], {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]})
    adopt_containers(mesh, web, options=("--match", "wiki-web-1=blog"))
    output = gitmesh("move", "caddy@delphi", "athens", "--repo", mesh).output
    assert re.search(r"gitmesh place (\S+)", output)[1] == "blog@athens"


def test_import_matches_only_its_own_project(mesh):
    (mesh.parent / "wiki/compose.yaml").write_text("services: {web: {image: a/b:1, ports: ['80:80']}}")
    gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--node", "athens", "--name", "pages")
    other = container("web", "a/b:1", [], [])
    other["Config"]["Labels"]["com.docker.compose.project"] = "staging"
    assert "was imported from another project, `wiki`" in adopt_containers(mesh, other)
    output = adopt_containers(mesh, container("web", "a/b:1", [], []))
    assert "pages@athens takes over" in output and "reachable at pages.example.org" in output


def test_renamed_import_takes_precedence_over_shipped_module(mesh):
    file = mesh.parent / "wiki/compose.yaml"
    file.write_text("name: redis\nservices: {redis: {image: 'redis:7'}}")
    gitmesh("import", "compose", "--repo", mesh, file, "--node", "athens", "--name", "queue")
    server = container("redis", "redis:7", [], [])
    server["Config"]["Labels"]["com.docker.compose.project"] = "redis"
    assert "queue@athens takes over" in adopt_containers(mesh, server)


def test_warns_of_image_downgrade(mesh):
    import_services(mesh, "web: {image: a/b:1.2, environment: [SECRET_KEY=tulip]}")
    assert "the module's 1.2 is OLDER" in adopt_containers(
        mesh, container("web", "a/b:1.10", ["SECRET_KEY=tulip"], [])
    )


def test_project_is_not_split_from_unreferenced_server(mesh, monkeypatch):
    image = {"docker.io/a/b:1": RemoteImage(f"sha256:{'0' * 64}")}
    monkeypatch.setattr("gitmesh.app.adopt.draft._inspect_images", lambda *_: image)
    web, alone = container("web", "a/b:1", [], []), ("--match", "wiki-web-1=wiki")
    assert "would no longer reach wiki-db-1" in adopt_containers(mesh, web, SERVER)
    assert "add `--match wiki-db-1=wiki`" in adopt_containers(
        mesh, web, SERVER, options=alone
    ) and not written_assignments(mesh)
    output = adopt_containers(mesh, web, SERVER, options=(*alone, "--match", "wiki-db-1=postgres"))
    assert "first: the service will not reach wiki-db-1" in output

    for each in ("modules/wiki", "assignments/athens"):
        shutil.rmtree(mesh / each)
    assert "start wiki-db-1, add" in adopt_containers(
        mesh, web, {**SERVER, "State": {"Running": False}}, options=alone
    )
    web["Config"]["Labels"]["com.docker.compose.depends_on"] = "db:service_started:false"
    job = {**container("db", "a/job:1", [], []), "State": {"Running": False}}
    assert "depends on `db`, which the draft lacks" in adopt_containers(mesh, web, job, options=alone)


@pytest.mark.parametrize(("network", "stays"), [("wiki", True), ("bridge", False)])
def test_custom_network_groups_standalone_containers(mesh, network, stays):
    both = [container("web", "a/b:1", [], []), container("db", "postgres:17", ["PG_MAJOR=17"], [DATA])]
    for each in both:
        each["Config"]["Labels"], each["NetworkSettings"] = {}, {"Networks": {network: {}}}
    output = adopt_containers(mesh, *both)
    assert (
        ("would no longer reach wiki-db-1" in output) == ("--match wiki-db-1=wiki-web-1" in output) == stays
    )


def test_move_before_first_deploy_does_not_wait_for_data(world, mesh):
    import_services(mesh, WEB)
    assert (
        "starts without waiting for data" in gitmesh("move", "wiki@athens", "sparta", "--repo", mesh).output
    )
    world.use_manual_moves("wiki")
    assert "waits on the new node" in gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh).output


def test_compose_run_container_is_not_adopted(mesh):
    shell = container("web", "a/b:1", [], [], command=["bash"]) | {"Name": "/wiki-web-run-1"}
    shell["Config"]["Labels"]["com.docker.compose.oneoff"] = "True"
    output = adopt_containers(mesh, shell, container("web", "a/b:1", [], []))
    assert "to draft a new module: --match wiki-web-1=wiki\n" in output
    assert "wiki-web-run-1 (docker): the container was started by `compose run`" in output


def test_first_replica_represents_the_service():
    web = container("web", "a/b:1", [], [])
    both = parse_inspect_output([web | {"Name": "/wiki-web-2"}, web])
    assert list(project_from_containers("wiki", [(each, {}) for each in both]).services) == [
        "wiki-web-2",
        "web",
    ]


def test_invalid_imported_module_is_reported(mesh):
    import_services(mesh, WEB)
    (mesh / "modules/wiki/module.yaml").write_text("module: wiki\ncontainers: 3\n")
    assert "module `wiki` is invalid" in adopt_containers(mesh, container("web", "a/b:1", [], []))


def test_unused_supplied_secret_is_reported(tmp_path, mesh):
    (tmp_path / "wiki").mkdir()
    world = World.begin(tmp_path)
    web, file = (
        "web: {image: a/b:1, environment: {SECRET_KEY: tulip4242}}",
        world.mesh / "modules/wiki/module.yaml",
    )
    import_services(world.mesh, web)
    plain = file.read_text()
    adopt_containers(world.mesh, container("web", "a/b:1", ["SECRET_KEY=tulip4242"], []))
    CliRunner().invoke(cli, ["hand", "wiki@athens.secret-key", "--repo", str(world.mesh)], input="tulip4242")
    assert "supplied secret is not used" not in gitmesh("check", "--repo", world.mesh).output
    file.write_text(plain)
    assert "supplied secret is not used" in gitmesh("check", "--repo", world.mesh).output
    assert "supplied secret is not used" in import_services(world.mesh, web).output
    shutil.rmtree(file.parent)
    import_services(world.mesh, web)
    assert "source: operator" in file.read_text()


def test_stopped_container_is_reported(mesh):
    import_services(mesh, WEB)
    web = container("web", "a/b:1", [], []) | {"State": {"Running": False}}
    assert "not adopted: wiki-web-1 (docker): the container is stopped" in adopt_containers(mesh, web)
    assert "wiki-web-1: the container is stopped" in adopt_containers(
        mesh, web, options=["--match", "wiki-web-1=wiki"]
    )
