"""An imported project is read from the right files, and adopted container by container."""

import json
import re
import shutil

import pytest
from msgspec.structs import replace

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.composefile.read.from_containers import project_from_containers
from gitmesh.core.adopt.assignment import adopt as adoption
from gitmesh.core.adopt.inspect_output import parse_inspect_output
from gitmesh.images.registry import RemoteImage
from gitmesh.repo.yaml.edit import drop
from tests.cli.commands.test_adopt_draft import container
from tests.cli.commands.test_node_adopt import adopt, written_assignments
from tests.cli.mesh_setup import gitmesh
from tests.template import TEMPLATE

pytestmark = pytest.mark.integration

WEB = "web: {image: a/b:1, volumes: ['data:/data']}"


@pytest.fixture
def mesh(tmp_path_factory, monkeypatch):
    tmp_path = tmp_path_factory.mktemp("composefile")

    def ask(names, *_):
        return dict.fromkeys(names, RemoteImage(f"sha256:{'0' * 64}", "")), {}

    monkeypatch.setattr("gitmesh.app.compose_import.drafting.inspect_images", ask)
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    shutil.rmtree(folder / "assignments/athens")
    (tmp_path / "wiki").mkdir()
    return folder


def import_services(mesh, *parts, file=""):
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{', '.join(parts)}}}\nvolumes: {{data: }}\n")
    return gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki" / file, "--node", "athens")


def adopt_containers(mesh, *running, options=()):
    (mesh.parent / "running.json").write_text(json.dumps(running))
    return adopt(mesh, *options, source=mesh.parent / "running.json").output


def volume(name):
    return {"Type": "volume", "Name": name, "Source": f"/v/{name}", "Destination": f"/{name}", "RW": True}


def bind(name):
    return {**volume(name), "Type": "bind", "Name": ""}


@pytest.mark.parametrize("side", ["side", "sideCar", "side.car", "2side", "a_side"])
def test_containers_of_one_image_are_paired_by_their_service(mesh, side):
    import_services(mesh, WEB, f"{side}: {{image: a/b:1}}")
    other = container(side, "a/b:1", [], [{**bind("data"), "Source": "/other"}])
    output = adopt_containers(mesh, other, container("web", "a/b:1", [], [volume("data")]))
    assert written_assignments(mesh)["wiki"]["place"] == {"data": "/v/data"}
    assert "changes: `web`: " in output


def test_containers_can_share_an_adopted_directory(mesh):
    (mesh.parent / "wiki/www").mkdir()
    (mesh.parent / "wiki/www/i.html").write_text("x")
    web = "web: {image: a/b:1, volumes: ['data:/data', './www:/www']}"
    import_services(mesh, web, "side: {image: a/b:1, volumes: ['./www:/www:ro']}")
    side = container("side", "a/b:1", [], [{**bind("www"), "RW": False}])
    adopt_containers(mesh, side, container("web", "a/b:1", [], [volume("data"), bind("www")]))
    assert written_assignments(mesh)["wiki"]["place"] == {"data": "/v/data", "www": "/v/www"}


def test_supplied_secret_is_not_requested_again(mesh):
    import_services(mesh, "web: {image: a/b:1, environment: {SMTP_PASSWORD: GMCANARY1}}")
    opened = open_mesh(mesh).mesh
    running = {"web": parse_inspect_output([container("web", "a/b:1", [], [])])[0]}
    for handed in ({}, {"wiki@athens.smtp-password": "0" * 64}):
        done = adoption(
            replace(opened, handed=handed), opened.nodes["athens"], opened.modules["wiki"], running
        )
        assert bool(done.required_steps) != bool(handed)


def test_container_of_other_project_is_not_matched(mesh):
    import_services(mesh, WEB, "side: {image: a/b:1}")
    other = container("x", "a/b:1", [], [])
    other["Config"]["Labels"]["com.docker.compose.project"] = "staging"
    assert "not adopted: wiki-x-1" in adopt_containers(
        mesh, other, container("web", "a/b:1", [], [volume("data")])
    )


def test_guessed_match_is_reported(mesh):
    import_services(mesh, WEB, "side: {image: a/b:1}")
    output = adopt_containers(
        mesh, container("a", "a/b:1", [], []), container("web", "a/b:1", [], [volume("data")])
    )
    assert "wiki-a-1 is matched to `side`" in output


def test_leaving_a_volume_behind_requires_match_option(mesh):
    import_services(mesh, WEB)
    web = container("web", "a/b:1", [], [volume("data"), volume("more")])
    output = adopt_containers(mesh, web)
    assert "not adopted as" in output and "/v/more" in output and "--take-over" not in output
    assert "--take-over" in adopt_containers(mesh, web, options=("--match", "wiki-web-1=wiki"))


@pytest.mark.parametrize(
    ("more", "env", "is_found"),
    [
        ("", [], False),
        (", hostname: other", [], False),
        (", hostname: '012345678901'", [], True),
        ("", ["RABBITMQ_NODENAME=mine"], False),
        (", environment: {RABBITMQ_NODENAME: mine@localhost}", ["RABBITMQ_NODENAME=mine@localhost"], True),
    ],
)
def test_rabbitmq_adoption_requires_same_node_name(mesh, more, env, is_found):
    import_services(mesh, f"mq: {{image: 'rabbitmq:4.2', volumes: ['data:/var/lib/rabbitmq']{more}}}")
    broker = container("mq", "rabbitmq:4.2", env, [{**volume("data"), "Destination": "/var/lib/rabbitmq"}])
    broker["Config"]["Hostname"] = "012345678901"
    output = adopt_containers(mesh, broker)
    assert ("--take-over" in output) == is_found != ("`hostname: '012345678901'`" in output)


def test_rabbitmq_is_detected_under_other_image_name(mesh):
    import_services(mesh, "mq: {image: 'example.org/mq:4.2', volumes: ['data:/var/lib/rabbitmq']}")
    data = {**volume("data"), "Destination": "/var/lib/rabbitmq"}
    broker = container("mq", "example.org/mq:4.2", ["RABBITMQ_DATA_DIR=/var/lib/rabbitmq"], [data])
    broker["Config"]["Hostname"] = "0123456789ab"
    assert "`hostname: '0123456789ab'`" in adopt_containers(mesh, broker)


@pytest.mark.parametrize(("more", "is_warned"), [("", True), (", hostname: queue", False)])
def test_lint_warns_of_rabbitmq_without_hostname(mesh, more, is_warned):
    import_services(mesh, f"mq: {{image: 'rabbitmq:4.2', volumes: ['data:/var/lib/rabbitmq']{more}}}")
    assert ("`hostname: mq`" in gitmesh("catalogue", "lint", mesh).output) == is_warned


def test_rabbitmq_draft_keeps_generated_hostname():
    broker = container("mq", "rabbitmq:4.2", [], [])
    broker["Config"]["Hostname"] = "0123456789ab"
    project = project_from_containers("wiki", [(parse_inspect_output([broker])[0], {})])
    assert project.services["mq"].get("hostname").text == "0123456789ab"


def test_every_mount_is_named_before_the_mesh_resolves(mesh):
    import_services(
        mesh, "web: {image: a/b:1, volumes: ['data:/cache'], environment: {SMTP_PASSWORD: GMCANARY1}}"
    )
    output = adopt_containers(mesh, container("web", "a/b:1", [], [volume("cache"), bind("more")]))
    assert "until the mesh resolves" in output and "/v/more" in output and "/v/cache" in output


@pytest.mark.parametrize(
    ("client", "variable"),
    [
        ("a/db:1", "POSTGRES_PASSWORD"),
        ("a/db:1", "MYSQL_ROOT_PASSWORD"),
        ("a/db:1", "CLICKHOUSE_PASSWORD"),
        ("a/b:1", "RABBITMQ_DEFAULT_PASS"),
        (None, "POSTGRES_PASSWORD"),
        (None, "ADMIN_PASSWORD"),
    ],
)
def test_password_stored_in_data_must_be_supplied(mesh, client, variable):
    parts = [f"db: {{image: a/db:1, environment: {{{variable}: GMCANARY1}}, volumes: ['data:/data']}}"]
    running = [container("db", "a/db:1", [f"{variable}=GMCANARY1"], [volume("data")])]
    if client:
        parts += [f"backup: {{image: {client}, environment: {{URL: 'x://a:GMCANARY1@db/a'}}}}"]
        running += [container("backup", client, ["URL=x://a:GMCANARY1@db/a"], [])]
    import_services(mesh, *parts)
    assert re.search(
        rf"""inspect .*"{variable}=.* wiki-db-1' \| gitmesh hand""", adopt_containers(mesh, *running)
    )
    assert [each.code.value for each in open_mesh(mesh).resolve()[1]] == ["handed-missing"]


def test_adopting_other_containers_lists_keys_to_remove(mesh):
    web = "web: {image: a/b:1, environment: {URL: 'postgres://a:GMCANARY1@db/a'}, volumes: ['data:/data']}"
    import_services(mesh, web, "db: {image: postgres:17, environment: {POSTGRES_USER: a}}")
    web = container("web", "a/b:1", ["URL=postgres://a:b@db/a"], [volume("data")])
    right = [web, container("db", "postgres:17", [], [])]
    adopt_containers(mesh, *json.loads(json.dumps(right).replace("wiki-", "test-").replace("/v/", "/test/")))
    file = mesh / "assignments/athens/wiki.yaml"
    keys = re.findall(
        r"first: .* remove `(\S+)` from assignments/athens/wiki.yaml", adopt_containers(mesh, *right)
    )
    assert keys == ["place.data", "from.database"]
    for key in keys:
        file.write_bytes(drop(file.read_bytes(), key.split(".")))
    assert "the assignment sets" not in adopt_containers(mesh, *right) and "test" not in file.read_text()


def test_a_secret_is_asked_for_again_with_other_data(mesh, monkeypatch):
    import_services(
        mesh, "web: {image: a/b:1, environment: {SMTP_PASSWORD: GMCANARY1}, volumes: ['data:/data']}"
    )

    def with_handed(opened, *more, **named):
        return adoption(replace(opened, handed={"wiki@athens.smtp-password": "0" * 64}), *more, **named)

    monkeypatch.setattr("gitmesh.app.adopt.matching.adopt", with_handed)
    web = container("web", "a/b:1", [], [volume("data")])
    assert "first: the secret `smtp-password` was supplied earlier" in adopt_containers(mesh, web)
    assert "first:" not in adopt_containers(mesh, web)


def test_failed_match_is_not_suggested_again(mesh):
    import_services(mesh, WEB)
    running = container("web", "a/b:1", [], [volume("data")]), container("more", "a/c:1", [], [])
    output = adopt_containers(
        mesh, *running, options=("--match", "wiki-web-1=wiki", "--match", "wiki-more-1=wiki")
    )
    assert (
        "add this container to" in output
        and "to use an existing module: --match wiki-more-1=wiki" not in output
    )


def test_warns_of_second_import_without_data(mesh):
    import_services(mesh, WEB)
    web = container("web", "a/b:1", [], [volume("data")])
    assert "would start without data" not in adopt_containers(mesh, web)
    gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--node", "athens", "--name", "two")
    assert "first: two@athens uses the same images and would start without data" in adopt_containers(
        mesh, web
    )


def test_an_assignment_to_the_wrong_node_is_named(mesh):
    import_services(mesh, WEB)
    (mesh / "assignments/athens/wiki.yaml").rename(mesh / "assignments/sparta/wiki.yaml")
    assert "gitmesh remove wiki@sparta" in adopt_containers(
        mesh, container("web", "a/b:1", [], [volume("data")])
    )


def test_server_referenced_in_a_command_is_not_stopped(mesh):
    web = "web: {image: a/b:1, environment: {URL: 'postgres://a:GMCANARY1@db/a'}}"
    import_services(mesh, web, "db: {image: postgres:17, environment: {POSTGRES_USER: a}}")
    dump = {**container("dump", "a/c:1", [], []), "Path": "pg_dump", "Args": ["-h", "db"]}
    web = container("web", "a/b:1", ["URL=postgres://a:b@db/a"], [])
    adopt_containers(mesh, web, dump, container("db", "postgres:17", [], []))
    assert written_assignments(mesh)["wiki"]["from"]["database"]["stop"] == ["wiki-web-1"]


@pytest.mark.parametrize("has_database", [False, True])
def test_redis_replaced_by_requirement_is_not_adopted(mesh, has_database):
    told = ["REDIS_URL=redis://cache", "REDIS_PREFIX=a", *["URL=postgres://a:GMCANARY1@db/a"] * has_database]
    parts = [f"web: {{image: a/b:1, environment: {told}}}", "cache: {image: redis:8}"]
    running = [container("web", "a/b:1", told, []), container("cache", "redis:8", [], [volume("data")])]
    if has_database:
        parts += ["db: {image: postgres:17, environment: {POSTGRES_USER: a}}"]
        running += [container("db", "postgres:17", [], [])]
    import_services(mesh, *parts)
    output = adopt_containers(mesh, *running)
    assert list(written_assignments(mesh)) == ["wiki"] and "not adopted" not in output
    if has_database:
        assert "wiki-cache-1" in written_assignments(mesh)["wiki"]["from"]["database"]["stop"]
    assert ("docker rm -f wiki-cache-1" in output) is not has_database


def test_suggests_unassigning_server_adopted_alone(mesh):
    data = {**volume("db"), "Destination": "/var/lib/postgresql/data"}
    output = adopt_containers(
        mesh,
        container("web", "a/b:1", [], []),
        container("db", "postgres:18", [], [data]),
        options=("--match", "wiki-db-1=postgres"),
    )
    assert "gitmesh remove postgres@athens" in output


# --- which files are read --------------------------------------------------------------------------------

OVER = "services: {web: {image: a/b:1, environment: {MODE: '${LOG_LEVEL}'}}}"


@pytest.mark.parametrize(
    "said",
    [
        "COMPOSE_FILE=compose.yaml:sub/prod.yaml",
        "export COMPOSE_FILE='./compose.yaml;sub/prod.yaml'\nCOMPOSE_PATH_SEPARATOR=;",
        "STAGE=prod\nCOMPOSE_FILE=compose.yaml:sub/${STAGE}.yaml",
        "COMPOSE_FILE=sub/prod.yaml\nCOMPOSE_PROJECT_NAME=wiki",
    ],
)
def test_compose_file_variable_selects_files(mesh, said):
    (mesh.parent / "wiki/sub").mkdir()
    (mesh.parent / "wiki/sub/prod.yaml").write_text(OVER)
    (mesh.parent / "wiki/.env").write_text(f"{said}\nLOG_LEVEL=debug\n")
    assert import_services(mesh, WEB).exit_code == 0
    assert "MODE: debug" in (mesh / "modules/wiki/module.yaml").read_text()


def test_lists_candidates_if_default_file_is_missing(mesh):
    (mesh.parent / "wiki/docker-compose.postgres.yml").write_text("")
    output = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki").output
    assert "pass the files" in output and "found: docker-compose.postgres.yml" in output


def test_missing_listed_compose_file_is_reported(mesh):
    (mesh.parent / "wiki/.env").write_text("COMPOSE_FILE=compose.yaml:prod.yaml\n")
    assert "prod.yaml does not exist" in import_services(mesh, WEB).output
    assert not (mesh / "modules/wiki").exists()


@pytest.mark.parametrize("name", ["compose.override.yaml", "prod.yaml"])
def test_unread_override_file_is_reported(mesh, name):
    (mesh.parent / "wiki" / name).write_text(OVER)
    (mesh.parent / "wiki/.env").write_text("COMPOSE_FILE=compose.yaml:prod.yaml" * (name == "prod.yaml"))
    assert f"{name}:1  this file was not read" in import_services(mesh, WEB, file="compose.yaml").output


def test_malformed_mirror_shows_expected_syntax(mesh):
    with (mesh / "mesh.yaml").open("a") as file:
        file.write("registries: {docker.io: mirror.lan}\n")
    assert "{mirror: HOST}" in gitmesh("check", "--repo", mesh).output


def test_stage_name_in_env_file_is_not_a_secret(mesh):
    (mesh.parent / "wiki/.env").write_text("M=prod\n")
    assert "gitmesh hand" not in import_services(mesh, "web: {image: a/b:1, env_file: .env}").output


@pytest.mark.parametrize("line", ["timezon: UTC", "<<<<<<< HEAD", "domain: a.net", "rollout: 3", "\ta: b"])
def test_invalid_mesh_yaml_does_not_fall_back_to_defaults(mesh, line):
    import_services(mesh, WEB)
    with (mesh / "mesh.yaml").open("a") as file:
        file.write(f"{line}\n")
    assert gitmesh("check", "--repo", mesh).output.count("refused[") == 1
    before = open_mesh(mesh).files
    assert "mesh.yaml is invalid" in import_services(mesh, WEB).output
    assert "mesh.yaml is invalid" in adopt_containers(mesh, container("web", "a/b:1", [], [volume("data")]))
    assert "mesh.yaml is invalid" in gitmesh("image", "pin", "--repo", mesh).output
    assert open_mesh(mesh).files == before


def test_moved_route_suggests_its_new_name(mesh):
    app = "app: {image: a/b:1, ports: ['80:80'], environment: {APP_URL: 'https://a.meier.net'}}"
    import_services(mesh, app, "side: {image: a/c:1, ports: ['81:80']}")
    output = import_services(
        mesh, app, "side: {image: a/c:1, ports: ['81:80'], labels: {caddy: b.meier.net}}"
    ).output
    assert "gitmesh set wiki@athens web.name=b.meier.net" in output


def test_different_placement_is_reported_as_change(mesh):
    import_services(mesh, "web: {image: a/b:1, volumes: ['data:/data'], ports: ['80:80']}")
    gitmesh("assign", "--repo", mesh, "wiki", "athens", "--place", "http=8088", "--place", "data=/srv/new")
    ports = {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]}
    output = adopt_containers(mesh, container("web", "a/b:1", [], [volume("data")], ports))
    assert (
        "running service uses 80" in output
        and "running service uses /v/data" in output
        and " stays " not in output
    )


def test_no_false_differences_are_reported(mesh):
    (mesh.parent / "wiki/conf").mkdir()
    for name in ("a.conf", "conf/b.conf"):
        (mesh.parent / "wiki" / name).write_text("a = 1")
    mounts = "volumes: ['./a.conf:/a.conf:ro', './conf:/conf:ro']"
    import_services(
        mesh,
        f"web: {{image: a/b:1, ports: ['80:80'], environment: {{URL: 'https://a.meier.net'}}, {mounts}}}",
    )
    running = container("web", "a/b:1", ["URL=http://localhost"], [bind("a.conf"), bind("conf")])
    output = adopt_containers(mesh, running)
    assert (
        "stays localhost" not in output
        and "does not mount" not in output
        and ", is not adopted" not in output
    )
    (mesh / "assignments/athens/other.yaml").write_text("")
    assert ", is not adopted" not in adopt_containers(mesh, running)


def test_secret_request_names_its_mounted_file(mesh):
    (mesh.parent / "wiki/a.conf").write_text("password = GMCANARY1\n")
    import_services(mesh, "web: {image: a/b:1, volumes: ['./a.conf:/a.conf:ro']}")
    output = adopt_containers(mesh, container("web", "a/b:1", [], [bind("a.conf")]))
    assert "`password`, which is stored in /a.conf: gitmesh hand" in output


def test_localhost_is_not_offered_as_the_public_name(mesh):
    import_services(
        mesh, "web: {image: a/b:1, ports: ['80:80'], environment: {SITE_URL: 'http://localhost'}}"
    )
    output = adopt_containers(mesh, container("web", "a/b:1", ["SITE_URL=http://localhost"], []))
    assert "running service uses localhost" not in output and "reachable at wiki." in output


def test_reimport_separates_volume_and_folder_of_same_name(mesh):
    web = "web: {image: a/b:1, volumes: ['data:/volume', './data:/folder']}"
    import_services(mesh, web)
    import_services(mesh, web, "side: {image: a/b:1, volumes: ['data:/volume', './data:/folder']}")
    gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--yes")
    containers = open_mesh(mesh).mesh.modules["wiki"].containers
    first, second = (
        {path: m.requirement for path, m in containers[e].mounts.items()} for e in ("web", "side")
    )
    assert first == second and len({*first.values()}) == 2
