"""`gitmesh add IMAGE`, with a real registry and directories as nodes."""

import subprocess
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.add.image_mapping import MappedValue
from gitmesh.app.add.image_module import mapping_notes
from gitmesh.app.add.image_request import ImageOptions, ImageRequest
from gitmesh.app.add.run import AddRequest, add_service, select_image_node
from gitmesh.app.edits.assign import AssignOptions, complete_assignment
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.errors import CommandError
from gitmesh.app.images.updates import select_for_tag
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.hosted import NOT_BACKED_UP
from gitmesh.core.model.mesh import ANYBODY
from gitmesh.images.registry import RemoteImage
from gitmesh.repo.yaml.document import read
from gitmesh.report.plans.plan import as_review
from tests.cli.commands.test_add import add, add_json, last_pushed_commit
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import LOGIN, serving
from tests.template import bundled_module
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

SHOP = "ghcr.io/example/storefront:1.4"
WEB = {"ExposedPorts": {"3000/tcp": {}}}
ON_ATHENS = ("--node", "athens", "--yes")
EVERYTHING = (
    *("--name", "shop", "--with", "postgres", "--with", "redis"),
    *("--release-command", "node migrate.js", "--worker", "node worker.js"),
)
MODULE = "modules/shop/module.yaml"


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with serving(folder := tmp_path_factory.mktemp("registry")) as found:
        found.home = folder
        yield found


@pytest.fixture
def mesh(world, registry, monkeypatch):
    """A mesh that finds every image in the local registry, and in which `add` does not wait."""
    monkeypatch.setenv("HOME", str(registry.home))
    monkeypatch.setattr("gitmesh.app.add.run.await_service", Mock(return_value=None))
    mirrors = {host: {"mirror": registry.address} for host in ("docker.io", "ghcr.io")}
    world.edit("mesh.yaml", ["registries"], mirrors)
    world.commit_push("Prepare")
    return world


def succeed(world, *words):
    done = gitmesh(*words, "--repo", world.mesh)
    assert done.exit_code == 0, (done.output, done.exception)


def written(world):
    return read(MODULE, (world.mesh / MODULE).read_bytes())[0]


def runs(world, id_):
    """Return the containers and jobs of a service by name, with its settings and images."""
    resolution, refusals = open_mesh(world.mesh).resolve()
    assert not refusals
    module = configured_module(resolution.mesh, resolution.mesh.assignments[id_])
    return {each.name: each for each in module.runs}


def assert_unchanged(world, title="Prepare"):
    assert (git(world.mesh, "status", "--short"), git(world.bare, "log", "-1", "--format=%s")) == ("", title)


@pytest.mark.system
def test_variables_and_tags_reach_the_application_but_not_its_redis(mesh, registry):
    check = {"Test": ["CMD-SHELL", "curl -f http://localhost:3000/up || exit 1"]}
    image = {**WEB, "User": "node", "Healthcheck": check, "Entrypoint": ["node", "server.js"]}
    digest = registry.push("example/storefront:1.4", **image)
    newer = registry.push("example/storefront:1.5", **image)

    assert add_json(mesh, f"{SHOP}@athens", *EVERYTHING, "--yes")["assignment"] == "shop@athens"
    assert last_pushed_commit(mesh) == ["Add", "shop@athens", "assignments/athens/shop.yaml", MODULE]
    web = written(mesh)["containers"]["web"]
    assert (web["image"], web["user"], web["http"]) == (f"{SHOP}@{digest}", "node", "3000/up")
    assert web["update"] == "start-first"

    add(mesh, SHOP, *EVERYTHING, "--yes")
    add(mesh, SHOP, *EVERYTHING, "--with", "mariadb", "--yes", code=2)
    add(mesh, SHOP.replace("1.4", "1.5"), "--name", "shop", "--yes", code=2)
    assert_unchanged(mesh, "Add shop@athens")

    redis = runs(mesh, "shop@athens")["redis"]
    succeed(mesh, "set", "shop", "env.MODE=fast")
    succeed(mesh, "image", "set", "shop", "1.5")
    after = runs(mesh, "shop@athens")
    assert after.pop("redis") == redis and after.keys() == {"web", "worker", "release"}
    for each in after.values():
        assert each.image.endswith(f":1.5@{newer}")
        assert ({*each.env}, {*each.env_file}) == ({"PORT", "MODE"}, {"DATABASE_URL", "REDIS_URL"})
    assert after["release"].entrypoint == (("node",), ("migrate.js",))


@pytest.mark.parametrize(("health", "warnings"), [("none", 1), ("/up", 0)])
@pytest.mark.system
def test_replicas_without_an_http_check_get_a_warning(mesh, registry, health, warnings):
    registry.push("example/storefront:1.4", **WEB, User="node")
    mesh.edit("mesh.yaml", ["gitmesh"], __version__)
    mesh.commit_push("Prepare")
    notes = add_json(mesh, SHOP, "--replicas", "sparta", "--health", health, *ON_ATHENS)["notes"]
    assert sum(each.startswith("warning:") for each in notes) == warnings


def test_first_command_supplies_plain_and_secret_variables(mesh, registry, tmp_path):
    registry.push("example/storefront:1.4", **WEB, User="node")
    (key := tmp_path / "key").write_text("GMCANARY-$#'\n")
    words = (SHOP, "--name", "shop", "--worker", "work", "--set", "env.MEDIA=/srv/media", *ON_ATHENS)
    for mistake in (f"env.PORT={key}", f"other.env.KEY={key}", f"KEY={key}", "env.KEY=GMCANARY"):
        assert "GMCANARY" not in add(mesh, *words, "--secret", mistake, code=2).output
    assert_unchanged(mesh)

    secrets = ("--secret", f"env.SECRET_KEY={key}", "--secret", f"worker.env.TOKEN_FILE={key}")
    done = add(mesh, *words, *secrets)
    assert "GMCANARY" not in done.output + git(mesh.bare, "show", "main")
    assert_unchanged(mesh, "Add shop@athens")
    web, worker = runs(mesh, "shop@athens").values()
    assert ({*web.env}, {*worker.env} - {*web.env}) == ({"PORT", "MEDIA"}, {"TOKEN_FILE"})
    assert {*web.env_file} == {*worker.env_file} == {"SECRET_KEY"}
    assert worker.reads_as == ANYBODY

    key.write_text("corrected")
    add(mesh, *words, *secrets[:2])
    assert last_pushed_commit(mesh) == ["Configure", "shop@athens", "handed/shop-athens-secret-key.yaml"]
    key.unlink()


@pytest.mark.system
def test_same_image_takes_a_forgotten_database_and_a_file_of_variables(mesh, registry, tmp_path):
    registry.push("example/storefront:1.4", **WEB | {"Env": ["SECRET_KEY=sample"]})
    (file := tmp_path / "variables").write_text("MODE=fast\nSECRET_KEY=GMCANARY-1\n")
    words = (SHOP, "--name", "shop", "--from-file", str(file))
    assert str(file) in add_json(mesh, *words, "--yes", code=2)["error"]["command"]
    done = add(mesh, *words, *ON_ATHENS)
    file.unlink()
    assert "GMCANARY" not in done.output + git(mesh.bare, "show", "main")
    assert any("warning" in each and "SECRET_KEY" in each for each in done.output.splitlines())
    add(mesh, SHOP, "--name", "shop", "--with", "postgres", "--yes")
    web = runs(mesh, "shop@athens")["web"]
    assert ({*web.env}, {*web.env_file}) == ({"PORT", "MODE"}, {"SECRET_KEY", "DATABASE_URL"})


@pytest.mark.system
def test_one_option_connects_an_application_to_a_private_service_in_each_environment(mesh, registry):
    registry.push("example/storefront:1.4", **WEB)
    mesh.edit("mesh.yaml", ["gitmesh"], __version__)
    mesh.commit_push("Prepare")
    shop = (SHOP, "--name", "shop", "--with", "service/web", "--map", "UPSTREAM=${web-service:address}")
    add(mesh, *shop, *ON_ATHENS, code=2)
    assert_unchanged(mesh)

    assert add_json(mesh, SHOP, "--name", "web", "--without", "web", *ON_ATHENS)["address"] is None
    add(mesh, *shop, *ON_ATHENS)
    assert last_pushed_commit(mesh) == ["Add", "shop@athens", "assignments/athens/shop.yaml", MODULE]
    assert {*runs(mesh, "shop@athens")["web"].env} == {"PORT", "WEB_SERVICE_URL", "UPSTREAM"}
    add(mesh, *shop, *ON_ATHENS)
    assert_unchanged(mesh, "Add shop@athens")

    for name in ("web", "shop"):
        add(mesh, name, "--instance", f"{name}-staging", "--environment", "staging", *ON_ATHENS)
    bindings = open_mesh(mesh.mesh).resolve()[0].bindings
    called = [bindings[f"{each}@athens", "web-service"].by for each in ("shop", "shop-staging")]
    assert called == ["web@athens", "web-staging@athens"]
    for mistake, code in ("service/web-staging", 3), ("service/web@athens", 2), ("service", 2):
        add(mesh, SHOP, "--name", "kiosk", "--with", mistake, *ON_ATHENS, code=code)
    assert_unchanged(mesh, "Add shop-staging@athens")

    # `web-staging` means `web`, which the module already calls, only in staging.
    instance = (SHOP, "--name", "shop", "--with", "service/web-staging", *ON_ATHENS, "--instance")
    add(mesh, *instance, "shop-eu", "--environment", "production", code=2)
    add(mesh, *instance, "shop-beta", "--environment", "staging")
    add(mesh, *instance, "shop-beta")


def test_mapped_secret_goes_into_the_env_file_and_a_mistaken_mapping_writes_nothing(mesh, registry):
    registry.push("example/storefront:1.4", **WEB)
    words = (SHOP, "--name", "shop", "--with", "postgres", *ON_ATHENS)
    add(mesh, *words, "--map", "DB_USER=${database:username}", code=2)
    assert_unchanged(mesh)
    add(mesh, *words, "--map", "DB_HOST=${database:host}", "--map", "DB_PASSWORD=${database:password}")
    web = runs(mesh, "shop@athens")["web"]
    assert ({*web.env}, {*web.env_file}) == ({"PORT", "DB_HOST"}, {"DATABASE_URL", "DB_PASSWORD"})


@pytest.mark.parametrize(
    ("text", "is_slip"),
    [
        ("${database:host},DB_PORT=${database:port}", True),
        ("${database:host} DB_PORT=${database:port}", True),
        ("\u2018${database:host}\u2019", True),
        ("\u201e${database:host}\u201c", True),
        ("'${database:host}'", True),
        ('"${database:host}"', True),
        ("${database:host},${web:name}", False),
        ("${database:host}:${database:port},password=${database:password},ssl=true", False),
        ("HOST=${database:host},PORT=${database:port}", False),
        ('"${database:host}","${web:name}"', False),
        ('["${web:url}"]', False),
    ],
)
def test_a_mapping_that_looks_like_a_typing_slip_causes_a_warning(text, is_slip):
    assert len(list(mapping_notes({"DB_HOST": MappedValue(text)}))) == 1 + is_slip


@pytest.mark.system
def test_options_for_another_node_leave_the_first_one_unchanged(mesh, registry):
    registry.push("example/storefront:1.4", **WEB)
    add(mesh, SHOP, "--name", "shop", "--port", "none", *ON_ATHENS)
    add(mesh, SHOP, "--name", "shop", "--worker", "work", "--node", "sparta", "--yes", code=2)
    assert_unchanged(mesh, "Add shop@athens")
    add(mesh, SHOP, "--name", "shop", "--node", "sparta", "--yes")


def test_bare_tag_skips_only_declared_sidecars(mesh):
    image = f"{SHOP}@sha256:{'a' * 64}"
    containers = {"web": {"image": image, "versions": {"from": "1", "to": "1"}}, "worker": {"image": image}}
    files = {MODULE: format_document({"module": "shop", "containers": containers})}
    lines, _ = select_for_tag(open_mesh(mesh.mesh).with_files(files), "shop", "1.5", ())
    assert [each.keys[1] for each in lines] == ["web", "worker"]


@pytest.mark.system
def test_staging_and_preview_run_their_own_tags(mesh, registry):
    tags = {tag: registry.push(f"example/storefront:{tag}", **WEB) for tag in ("1.4", "2", "3")}
    add(mesh, SHOP, *EVERYTHING, *ON_ATHENS)
    staging = ("--name", "shop", "--instance", "shop-staging", "--environment", "staging")
    add(mesh, SHOP.replace("1.4", "2"), *staging, *ON_ATHENS)
    succeed(mesh, "preview", "shop-staging", "7", "3")
    for name, tag in (("shop", "1.4"), ("shop-staging", "2"), ("shop-staging-pr-7", "3")):
        images = {key: each.image for key, each in runs(mesh, f"{name}@athens").items()}
        assert images.pop("redis").startswith("docker.io/library/redis:")
        assert {*images.values()} == {f"ghcr.io/example/storefront:{tag}@{tags[tag]}"}
    bindings = open_mesh(mesh.mesh).resolve()[0].bindings
    assert bindings["shop-staging-pr-7@athens", "database"].by == "postgres-staging@athens"
    succeed(mesh, "image", "set", "shop-staging", "3")
    assert runs(mesh, "shop-staging@athens")["worker"].image.endswith(tags["3"])
    mesh.commit_push()
    mesh.deploy()
    assert "shop-staging-pr-7@athens" in mesh.joined()["nodes/athens/declaration.json"].decode()


def test_mistakes_write_nothing(mesh, registry):
    registry.push("example/arm:1", ["arm64"], **WEB)
    registry.push("example/plain:1", ["amd64"])
    mesh.edit("nodes/athens.yaml", ["machine"], {"arch": "x86_64"})
    mesh.commit_push("Prepare")
    assert "gitmesh add postgres" in add(mesh, "postgres:17", *ON_ATHENS, code=2).stderr
    assert "gitmesh add mariadb" in add(mesh, "mysql:8", *ON_ATHENS, code=2).stderr
    for code, *words in (
        (2, "someone:GMCANARY@example.org/shop"),
        (2, "gitea", "--with", "redis"),
        (2, "example/plain:1"),
        (2, "example/plain:1", "--port", "80", "--name", "gitea"),
        (2, "example/plain:1", "--port", "80", "--name", "sparta"),
        (2, "example/plain:1", "--port", "80", "--name", "Shop"),
        (1, "example/plain:2"),
        (3, "example/arm:1"),
        (3, "example/plain:1", "--port", "80", "--with", "mail"),
    ):
        add(mesh, *words, *ON_ATHENS, code=code)
    assert_unchanged(mesh)


@pytest.mark.system
def test_answers_are_kept_when_a_pull_request_is_resumed(mesh, registry, monkeypatch):
    digest = registry.push(
        "example/shop:1", ExposedPorts={"8000/tcp": {}, "9090/tcp": {}}, Volumes={"/srv": {}}
    )
    registry.push("example/shop:1", ["amd64"])
    words = (f"example/shop:1@{digest}", "--node", "athens", "--user", "7:7")
    with monkeypatch.context() as patch:
        patch.setattr("gitmesh.cli.commands.add.is_interactive", lambda: True)
        arguments = ["add", *words, "--pr", "--repo", str(mesh.mesh)]
        done = CliRunner().invoke(cli, arguments, input="9091\n/ready\ny\n")
    assert done.exit_code == 0, done.output
    branch = add_json(mesh, *words)["pull_request"]["branch"]
    git(mesh.bare, "update-ref", "refs/heads/main", branch)
    assert add_json(mesh, *words)["pull_request"] is None
    assert written(mesh)["containers"]["web"] == {
        "image": f"docker.io/example/shop:1@{digest}",
        "user": "7:7",
        "http": "9091/ready",
        "env": {"PORT": "${http:listens}"},
        "mounts": {"/srv": "data"},
    }


@pytest.mark.system
def test_warns_if_only_the_operator_can_read_the_image(mesh, tmp_path):
    with serving(tmp_path, private=True) as private:
        private.push("shop:1", **WEB)
        image = f"{private.address}/shop:1"
        add(mesh, image, *ON_ATHENS, code=1)
        user, password = LOGIN.split(":")
        auth = tmp_path / ".docker/config.json"
        login = ["skopeo", "login", f"--authfile={auth}", "-u", user, "--password-stdin", private.address]
        subprocess.run(login, input=password.encode(), check=True, capture_output=True)
        assert "gitmesh hand registry-login" in add(mesh, image, "--node", "athens", code=2).stdout

        mesh.edit("mesh.yaml", ["registries", private.address], {"credential": "registry-login"})
        (tmp_path / "login").write_text(LOGIN)
        succeed(mesh, "hand", "registry-login", "--file", tmp_path / "login")
        mesh.commit_push()
        assert "gitmesh hand" not in add(mesh, image, *ON_ATHENS).stdout
        (tmp_path / "login").unlink()
        auth.unlink()


def test_caller_pushes_after_the_confirmation_and_before_the_commit(mesh):
    provisional, pushed = (f"sha256:{each * 64}" for each in "ab")
    push, listener = Mock(side_effect=[CommandError("denied"), pushed]), Mock()
    image = ImageRequest(reference=SHOP, options=ImageOptions(workers=["work"]), push=push)
    request = AddRequest(
        folder=mesh.mesh, name="shop", node=None, wishes=AssignOptions(), wait_minutes=0, vault_host=None,
        read_password=False, image=image,
    )  # fmt: skip
    listener.choose_node.return_value = "sparta"
    node = select_image_node(request, listener, Mock())
    facts = RemoteImage(digest=provisional, ports=(3000,))
    request = replace(request, node=node.name, image=replace(image, facts=facts))
    listener.confirm_commit.side_effect = [False, True, True]
    for pushes in (0, 1):
        with pytest.raises(CommandError):
            add_service(request, listener, None)
        assert push.call_count == pushes
        assert_unchanged(mesh)
    add_service(request, listener, None)
    shown = as_review(listener.confirm_commit.call_args.args[0])
    assert SHOP in shown and f"{SHOP}@" not in shown
    assert runs(mesh, "shop@sparta")["worker"].image == f"{SHOP}@{pushed}"


@pytest.mark.rule("G21")
@pytest.mark.system
def test_hosted_server_serves_only_the_services_that_choose_it(mesh, registry, tmp_path):
    registry.push("example/storefront:1.4", **WEB)
    (password := tmp_path / "password").write_text("of the administrator")
    values = ("--set=host=db.example.org", "--set=login=admin", f"--secret=password={password}")
    before = open_mesh(mesh.mesh).resolve()[0].bindings["gitea@athens", "database"].by

    add(mesh, "postgres-external", *values, "--set=max-connections=22", *ON_ATHENS)
    pin = "--pin=database=postgres-external@athens"
    add(mesh, SHOP, "--name=shop", "--with=postgres", pin, *ON_ATHENS)
    add(mesh, "shop", "--instance=stage", "--environment=staging", *ON_ATHENS)

    bindings = open_mesh(mesh.mesh).resolve()[0].bindings
    providers = [bindings[f"{name}@athens", "database"].by for name in ("gitea", "shop", "stage")]
    assert providers == [before, "postgres-external@athens", "postgres-staging@athens"]
    assert bindings["shop@athens", "database"].consumer.values["database.connections"] == 8


def test_total_of_a_hosted_server_is_asked_for(mesh):
    class Operator:
        def ask_value(self, key, description, rejected):
            return {"host": "db.example.org", "login": "admin", "max-connections": "22"}[key]

    checkout = open_mesh(mesh.mesh).with_files(bundled_module("postgres-external"))
    draft = AssignmentDraft(checkout, "assignments/athens/postgres-external.yaml", b"")
    id_ = "postgres-external@athens"
    complete_assignment(draft, checkout.mesh.modules["postgres-external"], id_, Operator())
    assert draft.after().mesh.assignments[id_].values["max-connections"] == 22


@pytest.mark.rule("G21")
@pytest.mark.system
def test_hosted_server_on_the_node_is_used_only_if_chosen(mesh, registry, tmp_path, monkeypatch):
    registry.push("example/storefront:1.4", **WEB)
    (password := tmp_path / "password").write_text("of the administrator")
    values = ("--set=host=db.example.org", "--set=login=admin", f"--secret=password={password}")
    add(mesh, "postgres-external", *values, *ON_ATHENS)
    options = (SHOP, "--with=postgres", "--health=none", "--node=athens")

    refused = add(mesh, *options, "--name=hosted", "--yes", code=3).stderr
    assert all(
        f"--pin database={each}" in refused for each in ("postgres-external@athens", "postgres@sparta")
    )
    pin = "--pin=database=postgres-external@athens"
    notes = add_json(mesh, *options, "--name=hosted", pin, "--yes")["notes"]
    assert any("postgres-external@athens" in each and NOT_BACKED_UP in each for each in notes)
    monkeypatch.setattr("gitmesh.cli.commands.add.is_interactive", lambda: True)
    words = ["add", *options, "--name=shop", "--repo", str(mesh.mesh)]
    done = CliRunner().invoke(cli, words, input="n\n1\ny\n")
    assert done.exit_code == 0, done.output

    bindings = open_mesh(mesh.mesh).resolve()[0].bindings
    providers = [bindings[f"{name}@athens", "database"].by for name in ("hosted", "shop")]
    assert providers == ["postgres-external@athens", "postgres@sparta"]


def test_a_requested_replica_is_not_tried_as_the_lead(mesh, registry):
    registry.push("example/storefront:1.4", **WEB)
    added = add_json(mesh, SHOP, "--replicas=athens delphi", "--yes")
    assert open_mesh(mesh.mesh).mesh.assignments[added["assignment"]].replicas == ("athens", "delphi")


def test_advice_to_choose_a_node_keeps_the_replicas(mesh, registry):
    registry.push("example/storefront:1.4", **WEB)
    done = gitmesh("add", SHOP, "--replicas=sparta", "--yes", "--repo", mesh.mesh)
    assert done.exit_code == 2 and "--node athens --replicas sparta" in done.output
