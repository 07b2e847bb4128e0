"""An imported project is read from the right files, and adopted container by container."""

import json
import re
import shutil

import pytest
from msgspec.structs import replace

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.composefile.read.from_containers import project_of
from gitmesh.core.adopt.assignment import adopt as adoption
from gitmesh.core.adopt.inspect_output import parse_inspect_output
from gitmesh.images.registry import RemoteImage
from gitmesh.repo.yaml.edit import drop
from tests.cli.begun import gitmesh
from tests.cli.test_adopt_draft import container
from tests.cli.test_node_adopt import adopt, written

pytestmark = pytest.mark.integration

WEB = "web: {image: a/b:1, volumes: ['data:/data']}"


@pytest.fixture
def mesh(tmp_path_factory, monkeypatch):
    tmp_path = tmp_path_factory.mktemp("composefile")

    def ask(names, _mirrors):
        return dict.fromkeys(names, RemoteImage(f"sha256:{'0' * 64}", "")), {}

    monkeypatch.setattr("gitmesh.app.compose_import.drafting.inspect_images", ask)
    folder = shutil.copytree(asset("mesh-repo-template"), tmp_path / "mesh")
    shutil.rmtree(folder / "assignments/athens")
    (tmp_path / "wiki").mkdir()
    return folder


def imported(mesh, *parts, file=""):
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{', '.join(parts)}}}\nvolumes: {{data: }}\n")
    return gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki" / file, "--node", "athens")


def adopted(mesh, *running, options=()):
    (mesh.parent / "running.json").write_text(json.dumps(running))
    return adopt(mesh, *options, source=mesh.parent / "running.json").output


def volume(name):
    return {"Type": "volume", "Name": name, "Source": f"/v/{name}", "Destination": f"/{name}", "RW": True}


def bind(name):
    return {**volume(name), "Type": "bind", "Name": ""}


@pytest.mark.parametrize("side", ["side", "sideCar", "side.car", "2side", "a_side"])
def test_containers_of_one_image_are_paired_by_their_service(mesh, side):
    imported(mesh, WEB, f"{side}: {{image: a/b:1}}")
    other = container(side, "a/b:1", [], [{**bind("data"), "Source": "/other"}])
    said = adopted(mesh, other, container("web", "a/b:1", [], [volume("data")]))
    assert written(mesh)["wiki"]["place"] == {"data": "/v/data"}
    assert "changes: `web`: " in said


def test_two_that_share_a_folder_are_adopted_on_it(mesh):
    (mesh.parent / "wiki/www").mkdir()
    (mesh.parent / "wiki/www/i.html").write_text("x")
    web = "web: {image: a/b:1, volumes: ['data:/data', './www:/www']}"
    imported(mesh, web, "side: {image: a/b:1, volumes: ['./www:/www:ro']}")
    side = container("side", "a/b:1", [], [{**bind("www"), "RW": False}])
    adopted(mesh, side, container("web", "a/b:1", [], [volume("data"), bind("www")]))
    assert written(mesh)["wiki"]["place"] == {"data": "/v/data", "www": "/v/www"}


def test_a_secret_that_was_handed_over_is_not_asked_for_again(mesh):
    imported(mesh, "web: {image: a/b:1, environment: {SMTP_PASSWORD: GMCANARY1}}")
    opened = open_mesh(mesh).mesh
    running = {"web": parse_inspect_output([container("web", "a/b:1", [], [])])[0]}
    for handed in ({}, {"wiki@athens.smtp-password": "0" * 64}):
        done = adoption(
            replace(opened, handed=handed), opened.nodes["athens"], opened.modules["wiki"], running
        )
        assert bool(done.first) != bool(handed)


def test_a_container_of_another_project_fills_no_gap(mesh):
    imported(mesh, WEB, "side: {image: a/b:1}")
    other = container("x", "a/b:1", [], [])
    other["Config"]["Labels"]["com.docker.compose.project"] = "staging"
    assert "not adopted: wiki-x-1" in adopted(mesh, other, container("web", "a/b:1", [], [volume("data")]))


def test_a_pairing_that_no_name_tells_is_said(mesh):
    imported(mesh, WEB, "side: {image: a/b:1}")
    said = adopted(mesh, container("a", "a/b:1", [], []), container("web", "a/b:1", [], [volume("data")]))
    assert "wiki-a-1 is matched to `side`" in said


def test_a_volume_that_would_stay_behind_takes_a_word(mesh):
    imported(mesh, WEB)
    web = container("web", "a/b:1", [], [volume("data"), volume("more")])
    said = adopted(mesh, web)
    assert "not adopted as" in said and "/v/more" in said and "--take-over" not in said
    assert "--take-over" in adopted(mesh, web, options=("--match", "wiki-web-1=wiki"))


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
def test_rabbitmq_is_adopted_only_under_the_name_by_which_it_finds_its_data(mesh, more, env, is_found):
    imported(mesh, f"mq: {{image: 'rabbitmq:4.2', volumes: ['data:/var/lib/rabbitmq']{more}}}")
    broker = container("mq", "rabbitmq:4.2", env, [{**volume("data"), "Destination": "/var/lib/rabbitmq"}])
    broker["Config"]["Hostname"] = "012345678901"
    said = adopted(mesh, broker)
    assert ("--take-over" in said) == is_found != ("`hostname: '012345678901'`" in said)


def test_rabbitmq_is_known_under_another_name_of_its_image(mesh):
    imported(mesh, "mq: {image: 'example.org/mq:4.2', volumes: ['data:/var/lib/rabbitmq']}")
    data = {**volume("data"), "Destination": "/var/lib/rabbitmq"}
    broker = container("mq", "example.org/mq:4.2", ["RABBITMQ_DATA_DIR=/var/lib/rabbitmq"], [data])
    broker["Config"]["Hostname"] = "0123456789ab"
    assert "`hostname: '0123456789ab'`" in adopted(mesh, broker)


@pytest.mark.parametrize(("more", "is_warned"), [("", True), (", hostname: queue", False)])
def test_a_rabbitmq_that_a_rename_would_empty_is_warned_of(mesh, more, is_warned):
    imported(mesh, f"mq: {{image: 'rabbitmq:4.2', volumes: ['data:/var/lib/rabbitmq']{more}}}")
    assert ("`hostname: mq`" in gitmesh("catalogue", "lint", mesh).output) == is_warned


def test_a_draft_of_rabbitmq_keeps_the_name_that_its_engine_gave_it():
    broker = container("mq", "rabbitmq:4.2", [], [])
    broker["Config"]["Hostname"] = "0123456789ab"
    project = project_of("wiki", [(parse_inspect_output([broker])[0], {})])
    assert project.parts["mq"].get("hostname").text == "0123456789ab"


def test_every_mount_is_named_before_the_mesh_resolves(mesh):
    imported(mesh, "web: {image: a/b:1, volumes: ['data:/cache'], environment: {SMTP_PASSWORD: GMCANARY1}}")
    said = adopted(mesh, container("web", "a/b:1", [], [volume("cache"), bind("more")]))
    assert "until the mesh resolves" in said and "/v/more" in said and "/v/cache" in said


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
def test_a_password_that_the_data_knows_is_handed_over(mesh, client, variable):
    parts = [f"db: {{image: a/db:1, environment: {{{variable}: GMCANARY1}}, volumes: ['data:/data']}}"]
    running = [container("db", "a/db:1", [f"{variable}=GMCANARY1"], [volume("data")])]
    if client:
        parts += [f"backup: {{image: {client}, environment: {{URL: 'x://a:GMCANARY1@db/a'}}}}"]
        running += [container("backup", client, ["URL=x://a:GMCANARY1@db/a"], [])]
    imported(mesh, *parts)
    assert re.search(rf"""inspect .*"{variable}=.* wiki-db-1' \| gitmesh hand""", adopted(mesh, *running))
    assert [each.code.value for each in open_mesh(mesh).resolve()[1]] == ["handed-missing"]


def test_adopting_other_containers_says_how_they_come_to_count(mesh):
    web = "web: {image: a/b:1, environment: {URL: 'postgres://a:GMCANARY1@db/a'}, volumes: ['data:/data']}"
    imported(mesh, web, "db: {image: postgres:17, environment: {POSTGRES_USER: a}}")
    web = container("web", "a/b:1", ["URL=postgres://a:b@db/a"], [volume("data")])
    right = [web, container("db", "postgres:17", [], [])]
    adopted(mesh, *json.loads(json.dumps(right).replace("wiki-", "test-").replace("/v/", "/test/")))
    file = mesh / "assignments/athens/wiki.yaml"
    keys = re.findall(r"first: .* remove `(\S+)` from assignments/athens/wiki.yaml", adopted(mesh, *right))
    assert keys == ["place.data", "from.database"]
    for key in keys:
        file.write_bytes(drop(file.read_bytes(), key.split(".")))
    assert "the assignment sets" not in adopted(mesh, *right) and "test" not in file.read_text()


def test_a_secret_is_asked_for_again_with_other_data(mesh, monkeypatch):
    imported(mesh, "web: {image: a/b:1, environment: {SMTP_PASSWORD: GMCANARY1}, volumes: ['data:/data']}")

    def with_handed(opened, *more, **named):
        return adoption(replace(opened, handed={"wiki@athens.smtp-password": "0" * 64}), *more, **named)

    monkeypatch.setattr("gitmesh.app.adopt.matching.adopt", with_handed)
    web = container("web", "a/b:1", [], [volume("data")])
    assert "first: the secret `smtp-password` was supplied earlier" in adopted(mesh, web)
    assert "first:" not in adopted(mesh, web)


def test_a_match_that_finds_no_free_container_is_not_offered_again(mesh):
    imported(mesh, WEB)
    running = container("web", "a/b:1", [], [volume("data")]), container("more", "a/c:1", [], [])
    said = adopted(mesh, *running, options=("--match", "wiki-web-1=wiki", "--match", "wiki-more-1=wiki"))
    assert (
        "add this container to" in said and "to use an existing module: --match wiki-more-1=wiki" not in said
    )


def test_a_second_import_that_gets_none_of_the_data_is_named(mesh):
    imported(mesh, WEB)
    web = container("web", "a/b:1", [], [volume("data")])
    assert "would start without data" not in adopted(mesh, web)
    gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--node", "athens", "--name", "two")
    assert "first: two@athens uses the same images and would start without data" in adopted(mesh, web)


def test_an_assignment_to_the_wrong_node_is_named(mesh):
    imported(mesh, WEB)
    (mesh / "assignments/athens/wiki.yaml").rename(mesh / "assignments/sparta/wiki.yaml")
    assert "gitmesh unassign wiki sparta" in adopted(mesh, container("web", "a/b:1", [], [volume("data")]))


def test_a_server_that_a_command_names_is_not_stopped(mesh):
    web = "web: {image: a/b:1, environment: {URL: 'postgres://a:GMCANARY1@db/a'}}"
    imported(mesh, web, "db: {image: postgres:17, environment: {POSTGRES_USER: a}}")
    dump = {**container("dump", "a/c:1", [], []), "Path": "pg_dump", "Args": ["-h", "db"]}
    web = container("web", "a/b:1", ["URL=postgres://a:b@db/a"], [])
    adopted(mesh, web, dump, container("db", "postgres:17", [], []))
    assert written(mesh)["wiki"]["from"]["database"]["stop"] == ["wiki-web-1"]


@pytest.mark.parametrize("has_database", [False, True])
def test_a_redis_that_became_a_requirement_is_not_taken_up_as_the_meshs(mesh, has_database):
    told = ["REDIS_URL=redis://cache", "REDIS_PREFIX=a", *["URL=postgres://a:GMCANARY1@db/a"] * has_database]
    parts = [f"web: {{image: a/b:1, environment: {told}}}", "cache: {image: redis:8}"]
    running = [container("web", "a/b:1", told, []), container("cache", "redis:8", [], [volume("data")])]
    if has_database:
        parts += ["db: {image: postgres:17, environment: {POSTGRES_USER: a}}"]
        running += [container("db", "postgres:17", [], [])]
    imported(mesh, *parts)
    said = adopted(mesh, *running)
    assert list(written(mesh)) == ["wiki"] and "not adopted" not in said
    if has_database:
        assert "wiki-cache-1" in written(mesh)["wiki"]["from"]["database"]["stop"]
    assert ("docker rm -f wiki-cache-1" in said) is not has_database


def test_a_server_that_was_taken_up_alone_is_named_before_its_project_is_drafted(mesh):
    data = {**volume("db"), "Destination": "/var/lib/postgresql/data"}
    said = adopted(
        mesh,
        container("web", "a/b:1", [], []),
        container("db", "postgres:17", [], [data]),
        options=("--match", "wiki-db-1=postgres"),
    )
    assert "gitmesh unassign postgres athens" in said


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
def test_a_folder_has_the_files_that_its_env_names(mesh, said):
    (mesh.parent / "wiki/sub").mkdir()
    (mesh.parent / "wiki/sub/prod.yaml").write_text(OVER)
    (mesh.parent / "wiki/.env").write_text(f"{said}\nLOG_LEVEL=debug\n")
    assert imported(mesh, WEB).exit_code == 0
    assert "MODE: debug" in (mesh / "modules/wiki/module.yaml").read_text()


def test_a_folder_without_a_usual_file_names_those_that_it_has(mesh):
    (mesh.parent / "wiki/docker-compose.postgres.yml").write_text("")
    said = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki").output
    assert "pass the files" in said and "found: docker-compose.postgres.yml" in said


def test_one_of_them_that_is_not_there_is_named(mesh):
    (mesh.parent / "wiki/.env").write_text("COMPOSE_FILE=compose.yaml:prod.yaml\n")
    assert "prod.yaml does not exist" in imported(mesh, WEB).output
    assert not (mesh / "modules/wiki").exists()


@pytest.mark.parametrize("name", ["compose.override.yaml", "prod.yaml"])
def test_a_file_that_compose_would_read_besides_is_asked_about(mesh, name):
    (mesh.parent / "wiki" / name).write_text(OVER)
    (mesh.parent / "wiki/.env").write_text("COMPOSE_FILE=compose.yaml:prod.yaml" * (name == "prod.yaml"))
    assert f"{name}:1  this file was not read" in imported(mesh, WEB, file="compose.yaml").output


def test_a_mirror_without_its_key_is_shown_the_form(mesh):
    with (mesh / "mesh.yaml").open("a") as file:
        file.write("registries: {docker.io: mirror.lan}\n")
    assert "{mirror: HOST}" in gitmesh("check", "--repo", mesh).output


def test_a_stage_in_env_is_a_setting(mesh):
    (mesh.parent / "wiki/.env").write_text("M=prod\n")
    assert "gitmesh hand" not in imported(mesh, "web: {image: a/b:1, env_file: .env}").output


@pytest.mark.parametrize("line", ["timezon: UTC", "<<<<<<< HEAD", "domain: a.net", "rollout: 3", "\ta: b"])
def test_a_mesh_yaml_that_is_refused_is_not_taken_for_its_defaults(mesh, line):
    imported(mesh, WEB)
    with (mesh / "mesh.yaml").open("a") as file:
        file.write(f"{line}\n")
    assert gitmesh("check", "--repo", mesh).output.count("refused[") == 1
    before = open_mesh(mesh).files
    assert "mesh.yaml is invalid" in imported(mesh, WEB).output
    assert "mesh.yaml is invalid" in adopted(mesh, container("web", "a/b:1", [], [volume("data")]))
    assert "mesh.yaml is invalid" in gitmesh("image", "pin", "--repo", mesh).output
    assert open_mesh(mesh).files == before


def test_a_route_that_moves_is_asked_for_its_name(mesh):
    app = "app: {image: a/b:1, ports: ['80:80'], environment: {APP_URL: 'https://a.meier.net'}}"
    imported(mesh, app, "side: {image: a/c:1, ports: ['81:80']}")
    said = imported(mesh, app, "side: {image: a/c:1, ports: ['81:80'], labels: {caddy: b.meier.net}}").output
    assert "gitmesh set wiki@athens web.name b.meier.net" in said


def test_what_was_placed_elsewhere_is_not_said_to_stay(mesh):
    imported(mesh, "web: {image: a/b:1, volumes: ['data:/data'], ports: ['80:80']}")
    gitmesh("assign", "--repo", mesh, "wiki", "athens", "--place", "http=8088", "--place", "data=/srv/new")
    ports = {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}]}
    said = adopted(mesh, container("web", "a/b:1", [], [volume("data")], ports))
    assert (
        "running service uses 80" in said and "running service uses /v/data" in said and " stays " not in said
    )


def test_what_the_assignment_and_the_module_have_is_not_said_to_be_otherwise(mesh):
    (mesh.parent / "wiki/conf").mkdir()
    for name in ("a.conf", "conf/b.conf"):
        (mesh.parent / "wiki" / name).write_text("a = 1")
    mounts = "volumes: ['./a.conf:/a.conf:ro', './conf:/conf:ro']"
    imported(
        mesh,
        f"web: {{image: a/b:1, ports: ['80:80'], environment: {{URL: 'https://a.meier.net'}}, {mounts}}}",
    )
    running = container("web", "a/b:1", ["URL=http://localhost"], [bind("a.conf"), bind("conf")])
    said = adopted(mesh, running)
    assert "stays localhost" not in said and "does not mount" not in said and ", is not adopted" not in said
    (mesh / "assignments/athens/other.yaml").write_text("")
    assert ", is not adopted" not in adopted(mesh, running)


def test_a_secret_of_a_mounted_file_is_asked_for_with_that_file(mesh):
    (mesh.parent / "wiki/a.conf").write_text("password = GMCANARY1\n")
    imported(mesh, "web: {image: a/b:1, volumes: ['./a.conf:/a.conf:ro']}")
    said = adopted(mesh, container("web", "a/b:1", [], [bind("a.conf")]))
    assert "`password`, which is stored in /a.conf: gitmesh hand" in said


def test_localhost_is_not_offered_as_the_public_name(mesh):
    imported(mesh, "web: {image: a/b:1, ports: ['80:80'], environment: {SITE_URL: 'http://localhost'}}")
    said = adopted(mesh, container("web", "a/b:1", ["SITE_URL=http://localhost"], []))
    assert "running service uses localhost" not in said and "reachable at wiki." in said


def test_a_volume_and_a_folder_of_one_name_stay_apart_at_the_next_import(mesh):
    web = "web: {image: a/b:1, volumes: ['data:/volume', './data:/folder']}"
    imported(mesh, web)
    imported(mesh, web, "side: {image: a/b:1, volumes: ['data:/volume', './data:/folder']}")
    gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--yes")
    containers = open_mesh(mesh).mesh.modules["wiki"].containers
    first, second = (
        {path: m.requirement for path, m in containers[e].mounts.items()} for e in ("web", "side")
    )
    assert first == second and len({*first.values()}) == 2
