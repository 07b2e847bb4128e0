"""What a release does with its name and options. The registry is real, but no engine builds the images."""

import json
import shlex
import socket
from hashlib import sha256
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh import __version__
from gitmesh.app.add.image_revision import _PRIVATE_REDIS_WARNING
from gitmesh.app.errors import CommandError
from gitmesh.app.release.engine import BuildEngine, BuiltImage
from gitmesh.app.release.workflow import WrittenWorkflow
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.bundled import release_files, stamped
from gitmesh.cli.main import cli
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.core.model.mesh import EnvFile
from gitmesh.images.registry import describe_image
from gitmesh.repo.yaml.document import read
from tests.cli.commands.test_add_image import MODULE, WEB, registry, runs, written  # noqa: F401 - a fixture
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit, write_mesh
from tests.forge.mock_forges import TOKEN, running_mock
from tests.recipe_runner import sections
from tests.template import TEMPLATE
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


class Project:
    """An application, and the engine that turns its `config` into an image without layers."""

    name = "podman"

    def __init__(self, world, images, folder):
        self.world, self.images, self.folder, self.config = world, images, folder, dict(WEB)
        self.steps = []

    def build(self, source, _, architecture):
        self.steps.append("build")
        id_ = sha256(json.dumps(self.config).encode()).hexdigest()
        facts = describe_image(f"sha256:{id_}", {"config": self.config}, [architecture])
        return BuiltImage(id_, source.tag(id_), facts)

    def push(self, _, reference, __):
        self.steps.append("push")
        name, tag = reference.partition("/")[2].split(":")
        return self.images._build(name, tag, "amd64", self.config, None)["digest"]

    def edit(self, **config):
        self.config |= config

    def command(self, name, *words):
        where = ("--node=athens", "--arch=amd64", f"--image={self.images.address}/shop")
        return ["release", name, str(self.folder), *words, *where, f"--repo={self.world.mesh}"]

    def release(self, name, *words, code=0):
        self.steps, before = [], self.main()
        done = gitmesh(*self.command(name, *words), "--format=json")
        assert done.exit_code == code, (done.output, done.exception)
        assert not git(self.world.mesh, "status", "--short") and (code == 0 or self.main() == before)
        return json.loads(done.stdout)

    def refuse(self, name, *words, code=2, steps=()):
        error = self.release(name, *words, code=code)["error"]
        assert self.steps == list(steps)
        return error

    def main(self):
        return git(self.world.bare, "rev-parse", "main")


@pytest.fixture
def shop(world, registry, tmp_path, monkeypatch):  # noqa: F811 - a fixture
    folder = write_mesh(tmp_path / "shop", {"Dockerfile": "FROM scratch\n"})
    git(folder, "init", "-q")
    commit(folder)
    project, healthy = Project(world, registry, folder), SyncOutput("", {"result": "healthy"}, 0)
    monkeypatch.setenv("HOME", str(registry.home))
    monkeypatch.setattr("gitmesh.app.release.run.find_engine", lambda _: project)
    monkeypatch.setattr("gitmesh.app.add.run.await_service", Mock())
    monkeypatch.setattr("gitmesh.app.add.run.Site.of", Mock(return_value=None))
    monkeypatch.setattr("gitmesh.cli.output.sync.sync_with_progress", Mock(return_value=healthy))
    world.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": registry.address}})
    world.commit_push("Prepare")
    return project


@pytest.mark.system
def test_later_release_applies_new_options_and_accepts_the_first_ones(shop):
    first = ("--worker=work", "--set=env.MODE=fast", "--health=/up")
    shop.release("shop", *first, "--yes")
    shop.refuse("shop", "--with=postgres")
    shop.refuse("shop", "--worker=beat", "--yes")
    shop.release("shop", "--with=postgres", "--release-command=migrate", "--set=env.TZ=UTC", "--yes")
    after = runs(shop.world, "shop@athens")
    assert after.keys() == {"web", "worker", "release"}
    assert ({*after["web"].env}, {*after["web"].env_file}) == ({"PORT", "MODE", "TZ"}, {"DATABASE_URL"})
    assert not shop.release("shop", *first)["changed"]


@pytest.mark.system
def test_later_release_lets_two_services_call_each_other(shop):
    shop.world.edit("mesh.yaml", ["gitmesh"], __version__)
    shop.world.commit_push()
    shop.release("api", "--without=web", "--yes")
    shop.release("shop", "--with=service/api", "--yes")
    shop.release("api", "--with=service/shop", "--yes")
    assert not shop.release("api", "--without=web", "--with=service/shop", "--yes")["changed"]
    bindings = open_mesh(shop.world.mesh).resolve()[0].bindings
    assert bindings["api@athens", "shop"].by == "shop@athens"
    assert bindings["shop@athens", "api"].by == "api@athens"


@pytest.mark.system
def test_a_proposed_first_release_takes_corrected_options(shop):
    def propose(*words):
        return shop.release("shop", "--yes", "--pr", *words, code=75)["pull_request"]["branch"]

    first = propose("--set=env.COLOUR=one", "--health=/up")
    assert propose("--set=env.COLOUR=one", "--health=/up") == first and not shop.steps
    for correction in ("--set=env.COLOUR=two", "--health=/ready"):
        switch = shop.refuse("shop", "--yes", "--pr", correction, code=1)["command"]
    git(shop.world.mesh, *switch.split()[1:])
    assert propose("--set=env.COLOUR=two") == first
    corrected = open_mesh(shop.world.bare, first).mesh
    assert corrected.assignments["shop@athens"].values["env.COLOUR"] == "two"


def test_a_proposed_image_is_compared_with_its_tag_and_options(shop):
    def add(tag, *words):
        image = f"{shop.images.address}/shop:{tag}"
        return gitmesh("add", image, "--node=athens", "--yes", "--pr", *words, f"--repo={shop.world.mesh}")

    shop.push(None, f"{shop.images.address}/shop:1", None)
    done = [add(1, "--health=/up"), add(1, "--health=/up"), add(1, "--health=/ready"), add(2)]
    assert [each.exit_code for each in done] == [0, 0, 1, 1], [each.output for each in done]
    assert len(git(shop.world.bare, "branch", "--list", "add-*").split()) == 1


def test_a_service_that_is_added_during_the_build_is_not_replaced(shop, monkeypatch):
    def build(*arguments):
        shop.world.write("assignments/athens/shop-test.yaml", "module: shop\nenvironment: test\n")
        shop.world.commit_push()
        return Project.build(shop, *arguments)

    shop.release("shop", "--yes")
    monkeypatch.setattr(shop, "build", build)
    done = gitmesh(*shop.command("shop-test", "--yes"), "--format=json")
    assert (done.exit_code, json.loads(done.stdout)["error"]["command"]) == (1, "gitmesh history shop-test")


@pytest.mark.system
def test_new_options_are_confirmed_in_a_terminal_before_the_push(shop, monkeypatch):
    shop.release("shop", "--yes")
    shop.steps, before, command = [], shop.main(), shop.command("shop", "--with=postgres")
    monkeypatch.setattr("gitmesh.cli.commands.release.is_interactive", lambda: True)
    assert CliRunner().invoke(cli, command, input="n\n").exit_code == 1
    assert (shop.steps, shop.main(), git(shop.world.mesh, "status", "--short")) == (["build"], before, "")
    assert CliRunner().invoke(cli, command, input="y\n").exit_code == 0
    assert "DATABASE_URL" in runs(shop.world, "shop@athens")["web"].env_file
    assert CliRunner().invoke(cli, command, input="").exit_code == 0


def test_stopped_service_takes_an_image_but_no_options(shop):
    shop.release("shop", "--yes")
    shop.world.edit("assignments/athens/shop.yaml", ["stopped"], True)
    shop.world.commit_push()
    shop.edit(Cmd=["two"])
    assert shop.refuse("shop", "--with=postgres", "--yes", code=3)["command"].startswith("gitmesh resume")
    released = shop.release("shop")
    assert released["changed"] and len(released["warnings"]) == 1


def test_workflow_takes_no_options_of_the_service(shop, monkeypatch):
    write = Mock(return_value=WrittenWorkflow(shop.folder, []))
    monkeypatch.setattr("gitmesh.app.release.workflow.write_workflow", write)
    for option in ("--with=postgres", "--set=env.MODE=fast", f"--from-file={shop.folder}/Dockerfile"):
        shop.refuse("shop", "--workflow=github", option)
    shop.release("shop", "--workflow=github", "--environment=production")
    write.assert_called_once()


def test_edited_module_is_refused_with_the_lines_to_add(shop):
    shop.release("shop", "--worker=work", "--yes")
    shop.world.edit(MODULE, ["containers", "web", "limits"], {"memory": "1G"})
    shop.world.commit_push()
    lines = shop.refuse("shop", "--release-command=migrate", "--yes")["message"].splitlines()
    patch = read(MODULE, "\n".join(each[2:] for each in lines if each.startswith("  ")).encode())[0]
    shop.world.edit(MODULE, ["jobs"], patch["jobs"])
    shop.world.commit_push()
    shop.edit(Cmd=["two"])
    assert shop.release("shop", "--worker=work", "--release-command=migrate")["changed"]


@pytest.mark.system
def test_removed_service_returns_with_a_forgotten_database(shop):
    shop.release("shop", "--yes")
    (shop.world.mesh / "assignments/athens/shop.yaml").unlink()
    shop.world.commit_push()
    shop.release("shop", "--with=postgres", "--yes")
    assert "DATABASE_URL" in runs(shop.world, "shop@athens")["web"].env_file


def test_new_volume_needs_one_decision(shop):
    shop.edit(Volumes={"/srv": {}})
    shop.release("shop", "--yes")
    shop.edit(Volumes={"/srv": {}, "/data": {}, "/scratch": {}, "/tmp": {}})
    shop.refuse("shop", "--yes", steps=["build"])
    shop.refuse("shop", "--volume=/data", "--yes", steps=["build"])
    assert not shop.release("shop", "--volume=/data", "--volume=none", "--yes")["warnings"]
    assert written(shop.world)["containers"]["web"]["mounts"] == {"/srv": "data", "/data": "data-2"}
    shop.refuse("shop", "--volume=/data/uploads", "--yes")
    shop.edit(Cmd=["two"])
    assert shop.release("shop")["changed"]


def test_new_volume_of_a_second_container_is_reported(shop):
    image = shop.release("shop", "--volume=/data", "--yes")["image"]
    shop.world.edit(MODULE, ["containers", "worker"], {"image": image})
    shop.world.commit_push()
    shop.edit(Volumes={"/data": {}})
    (warning,) = shop.release("shop")["warnings"]
    assert warning.startswith("shop.worker:")


@pytest.mark.system
def test_name_with_an_environment_adds_an_instance(shop):
    shop.release("shop", "--worker=work", "--yes")
    production = runs(shop.world, "shop@athens")
    shop.edit(Cmd=["two"])
    shop.refuse("shop", "--environment=staging", "--yes")
    shop.refuse("shop-staging")
    shop.refuse("shop-staging", "--with=redis", "--yes")
    image = shop.release("shop-staging", "--worker=work", "--yes")["image"]
    mesh = open_mesh(shop.world.mesh).mesh
    added = mesh.assignments["shop-staging@athens"]
    assert (added.instance_of, added.environment) == ("shop", "staging")
    assert runs(shop.world, added.id)["worker"].image == image != production["worker"].image
    assert runs(shop.world, "shop@athens") == production
    assert not shop.release("shop-staging", "--worker=work", "--yes")["changed"]
    shop.refuse("shop-staging", "--with=redis", "--yes")


def test_variables_are_checked_before_the_build_and_loaded_from_a_file(shop, tmp_path):
    (file := tmp_path / "variables").write_text("MODE=fast\nSECRET_KEY=GMCANARY-1\nPORT=1\n")
    shop.refuse("shop", "--set=DEBUG=1", "--yes")
    shop.refuse("shop", "--container=web", "--yes")
    shop.refuse("shop", "--set=env.DB_PASSWORD=GMCANARY-2", "--yes", code=3)
    shop.refuse("shop", f"--from-file={file}", "--set=env.MODE=slow", "--yes")
    shop.release("shop", f"--from-file={file}", "--yes")
    web = runs(shop.world, "shop@athens")["web"]
    assert ({*web.env}, {*web.env_file}) == ({"PORT", "MODE"}, {"SECRET_KEY"})
    assert len(shop.release("shop", f"--from-file={file}", "--yes")["warnings"]) == 1
    file.write_text("TZ=UTC\nAPI_TOKEN=GMCANARY-3\n")
    assert not shop.release("shop", f"--from-file={file}", "--yes")["warnings"]
    file.unlink()
    assert "TZ" in runs(shop.world, "shop@athens")["web"].env
    assert "GMCANARY" not in git(shop.world.bare, "log", "--patch", "main")


@pytest.mark.system
def test_every_release_warns_about_variables_of_the_image(shop, tmp_path, monkeypatch):
    warn = Mock(return_value=())
    monkeypatch.setattr("gitmesh.app.keys.variable_file.production_warnings", warn)
    (file := tmp_path / "variables").write_text("MODE=slow\n")
    for mode in ("fast", "faster"):
        shop.edit(Env=[f"MODE={mode}"])
        shop.release("shop", f"--from-file={file}", "--yes")
        warn.assert_called_with({"MODE": "slow"}, {"MODE": mode})


def test_several_files_of_variables_are_loaded_in_order(shop, tmp_path):
    write_mesh(tmp_path, {"base": "MODE=slow\nTZ=UTC\n", "production": "MODE=fast\n", "empty": "# none\n"})
    files = (*(f"--from-file={tmp_path / each}" for each in ("empty", "base", "production")), "--yes")
    assert f"{tmp_path}/empty" in shop.refuse("shop", files[0], "--yes")["message"]
    assert f"{tmp_path}/base:2" in shop.refuse("shop", *files, "--set=env.TZ=CET")["message"]
    shop.release("shop", *files)
    values = open_mesh(shop.world.mesh).mesh.assignments["shop@athens"].values
    assert (values["env.MODE"], values["env.TZ"]) == ("fast", "UTC")


def test_file_of_variables_in_the_build_context_is_reported(shop):
    commit(write_mesh(shop.folder, {"Dockerfile": "FROM scratch\nCOPY app /\n", "app/settings": "A=1\n"}))
    (warning,) = shop.release("shop", f"--from-file={shop.folder}/app/settings", "--yes")["warnings"]
    assert "app/settings" in warning


@pytest.mark.system
def test_equal_digest_commits_nothing_and_ports_are_compared_with_the_module(shop):
    first, main = shop.release("shop", "--yes"), shop.main()
    commit(write_mesh(shop.folder, {"README": "unrelated"}))
    again = shop.release("shop")
    assert (again["changed"], again["image"], shop.main()) == (False, first["image"], main)
    shop.edit(ExposedPorts={"9000/tcp": {}})
    assert len(shop.release("shop")["warnings"]) == 1
    shop.edit(**WEB)
    assert not shop.release("shop")["warnings"]


@pytest.mark.parametrize(
    ("output", "fix"),
    [
        ("unauthorized: authentication required", "podman login"),
        ("tls: failed to verify certificate: x509: certificate signed by unknown authority", "certs.d"),
        ("received unexpected HTTP status: 500 Internal Server Error", None),
    ],
)
def test_failed_push_suggests_only_the_fix_for_its_cause(monkeypatch, output, fix):
    monkeypatch.setattr(BuildEngine, "_push_with_podman", Mock(return_value=(None, output)))
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(CommandError) as failed:
        BuildEngine("podman").push(Mock(), f"127.0.0.1:{server.getsockname()[1]}/shop:1", None)
    text = f"{failed.value.message} {failed.value.command}"
    assert {each for each in ("podman login", "certs.d") if each in text} == {fix} - {None}


def test_volume_in_a_tmpfs_is_refused(shop):
    shop.release("shop", "--yes")
    shop.world.edit(MODULE, ["containers", "web", "tmpfs"], {"/scratch": {"size": "16m"}})
    shop.world.commit_push()
    shop.refuse("shop", "--volume=/scratch", "--yes")


def test_options_for_a_stopped_service_are_refused_before_the_build(shop, monkeypatch):
    shop.release("shop", "--yes")
    assert gitmesh("stop", "shop", "--sync", f"--repo={shop.world.mesh}").exit_code == 0
    shop.steps = []
    monkeypatch.setattr("gitmesh.cli.commands.release.is_interactive", lambda: True)
    done = CliRunner().invoke(cli, shop.command("shop", "--set=env.A=1"))
    assert (done.exit_code, shop.steps) == (3, [])


@pytest.mark.system
def test_release_closes_the_earlier_pull_request_unless_it_is_a_rerun_or_has_options(shop, monkeypatch):
    def propose(day, *words):
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"2026-01-0{day}T00:00:00Z")
        git(shop.folder, "-c", "user.name=A", "-c", "user.email=a@b.c", "commit", "--allow-empty", "-qm", "A")
        shop.edit(Env=[f"DAY={day}"])
        return shop.release("shop", "--pr", *words)["pull_request"]["branch"]

    def branches():
        return set(git(shop.world.bare, "branch", "--list", "release-*", "--format=%(refname:short)").split())

    shop.release("shop", "--yes")
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: TOKEN)
    with running_mock("github") as forge:
        forge.add_repository("/repos/acme/mesh", {}, "pulls")
        shop.world.edit("mesh.yaml", ["forge"], {"kind": "github", "url": f"{forge.url}/acme/mesh"})
        shop.world.commit_push()
        with_options = propose(1, "--set=env.A=1", "--yes")
        propose(2)
        newest = propose(4)
        assert branches() == {with_options, newest}
        rerun = propose(3)
        assert branches() == {with_options, newest, rerun}


@pytest.mark.parametrize(
    "option",
    [
        "--worker=celery -b amqp://app:GMCANARY@broker/app worker",
        "--release-command=migrate --password GMCANARY",
    ],
)
def test_password_in_a_command_is_refused_before_the_build(shop, option):
    shop.refuse("shop", option, "--yes", code=3)
    shop.release("shop", "--yes")
    for words in (
        shop.command("shop"),
        ["add", f"{shop.images.address}/shop", "--name=blog", "--node=athens"],
    ):
        shop.steps, before = [], shop.main()
        if words[0] == "add":
            words[1] = open_mesh(shop.world.mesh).mesh.modules["shop"].containers["web"].image
        done = gitmesh(*words, option, "--yes", f"--repo={shop.world.mesh}")
        assert done.exit_code == 3 and "secret-exposed" in done.output and "GMCANARY" not in done.output
        assert not shop.steps and shop.main() == before
    assert "GMCANARY" not in git(shop.world.mesh, "log", "--all", "--patch")


@pytest.mark.system
def test_doubtful_value_in_a_command_is_released_with_a_warning(shop):
    shop.release("shop", "--yes")
    (warning,) = shop.release("shop", "--worker=celery -b amqp://guest:guest@broker", "--yes")["warnings"]
    assert "containers.worker.command" in warning and "guest" not in warning
    assert not shop.release("shop", "--release-command=migrate --password-file /run/key", "--yes")["warnings"]


@pytest.mark.parametrize("option", ["--from-file=", "--secret=env.KEY="])
@pytest.mark.system(except_for=["--from-file="])
def test_image_with_a_file_of_secrets_is_not_built(shop, option):
    files = {"Dockerfile": 'FROM scratch\nCOPY [".","/app"]\n', "values": "DB_PASSWORD=Tulip7x\n"}
    commit(write_mesh(shop.folder, files))
    error = shop.refuse("shop", f"{option}{shop.folder}/values", "--yes", code=3)
    assert ".dockerignore" in error["message"] and "Tulip" not in str(error)
    shop.refuse("shop", f"{option}{shop.folder}/values", "--dry-run", code=3)
    commit(write_mesh(shop.folder, {".dockerignore": "values\n"}))
    shop.release("shop", f"{option}{shop.folder}/values", "--yes")


HOST, PASSWORD = "--map=DB_HOST=${database:host}", "--map=DB_PASSWORD=${database:password}"
SECRET = object()
SITE, SERVER, PROXIES = "shop.example.org", "{database.host}", "{web.proxy},10.89.0.0/16"
FRAMEWORK_VARIABLES = {
    "Rails": {"APP_HOST": SITE, "RAILS_MASTER_KEY": SECRET}
    | {f"{each}_DATABASE_URL": SECRET for each in ("CACHE", "QUEUE", "CABLE")},
    "Laravel": {
        "DB_HOST": SERVER,
        "DB_DATABASE": "{database.database}",
        "DB_PASSWORD": SECRET,
        "APP_URL": f"https://{SITE}",
        "TRUSTED_PROXIES": PROXIES,
    },
    "Spring Boot": {
        "SPRING_DATASOURCE_URL": f"jdbc:postgresql://{SERVER}:{{database.port}}/{{database.database}}"
        "?sslmode={database.tls}",
        "SPRING_DATASOURCE_PASSWORD": SECRET,
    },
    "Django": {"ALLOWED_HOSTS": SITE, "FORWARDED_ALLOW_IPS": PROXIES, "SECRET_KEY": SECRET},
    "FastAPI": {"POSTGRES_SERVER": SERVER, "POSTGRES_PASSWORD": SECRET, "FORWARDED_ALLOW_IPS": PROXIES},
    "Next.js": {"AUTH_URL": f"https://{SITE}", "AUTH_SECRET": SECRET},
}


class Fields:
    """The resolved fields of one of shop's requirements, as attributes."""

    def __init__(self, reader, requirement):
        self.read = lambda name: reader.field("shop@athens", requirement, name)

    def __getattr__(self, name):
        return self.read(name)


FRAMEWORK_RECIPES = sections("how-to/frameworks.md")
del FRAMEWORK_RECIPES["Deploy Django with a hand-written module"]  # tests/lab/test_releases.py runs it


@pytest.mark.parametrize("framework", FRAMEWORK_RECIPES)
@pytest.mark.system(except_for=["Django"])
def test_documented_command_delivers_its_variables(shop, framework, monkeypatch):
    (recipe,) = FRAMEWORK_RECIPES[framework]
    words = shlex.split(recipe.replace("\\\n", ""))[4:]
    monkeypatch.chdir(shop.folder)
    for each in (word for word in words if word.endswith(".key")):
        (shop.folder / each.partition("=")[2]).write_text("not-a-real-key")
    shop.release("shop", *words, "--yes")

    reader = open_mesh(shop.world.mesh).resolve()[0].reader
    fields = {name: Fields(reader, name) for name in ("database", "web")}
    containers = runs(shop.world, "shop@athens").values()
    paths = [each.health["http"]["path"] for each in containers if each.publish]
    assert paths == [words[words.index("--health") + 1]]
    for container in containers:
        for name, expected in {"DATABASE_URL": SECRET, **FRAMEWORK_VARIABLES[framework]}.items():
            if expected is SECRET:
                assert name in container.env_file and name not in container.env
            else:
                assert reader.text(container.env[name], "shop@athens") == expected.format(**fields)
    if framework == "Rails":
        names = ("database", "cache-database", "queue-database", "cable-database")
        assert len({Fields(reader, each).database for each in names}) == len(names)
        assert not shop.release("shop", *words[:6])["changed"]


def test_mistakes_are_refused_before_the_first_build(shop):
    options = ("--with=postgres", "--yes")
    assert "`database`" in shop.refuse("shop", *options, "--map=A=${databse:host}")["message"]
    assert "`user`" in shop.refuse("shop", *options, "--map=A=${database:username}")["message"]
    shop.refuse("shop", *options, "--port=none", "--map=A=${web:url}")
    shop.refuse("shop", *options, HOST, "--set=env.DB_HOST=127.0.0.1")
    shop.refuse("shop", *options, "--map=DATABASE_URL=none")
    shop.refuse("shop", "--with=postgres/17", "--yes")
    exposed = "--map=A=postgres://shop:GMCANARYx81kQ2pZ@${database:host}/shop"
    assert "GMCANARY" not in json.dumps(shop.refuse("shop", *options, exposed, code=3))


@pytest.mark.system
def test_later_release_maps_a_new_database_and_no_sample_file_overrides_it(shop, tmp_path):
    (sample := tmp_path / "sample").write_text("DB_HOST=127.0.0.1\n")
    shop.release("shop", "--worker=work", f"--from-file={sample}", "--map=SITE=${web:name}", "--yes")
    options = ("--with=postgres", HOST, PASSWORD, "--map=KEY_FILE=${database:password}", "--yes")
    shop.refuse("shop", HOST, "--yes")
    shop.refuse("shop", "--with=postgres", "--map=DATABASE_URL=none", "--yes")
    unset = shop.refuse("shop", *options, code=3)["command"].split(" && ")[0]
    assert gitmesh(*unset.split()[1:], f"--repo={shop.world.mesh}").exit_code == 0
    shop.world.commit_push()

    shop.release("shop", *options, f"--from-file={sample}", "--map=SITE=none")
    for each in runs(shop.world, "shop@athens").values():
        assert {*each.env} == {"PORT", "DB_HOST", "KEY_FILE"} and isinstance(each.env["KEY_FILE"], EnvFile)
        assert {*each.env_file} == {"DATABASE_URL", "DB_PASSWORD"}
        assert str(each.env["DB_HOST"][0]) == "${database:host}"
    assert not shop.release("shop", *options)["changed"]


def test_field_that_only_a_newer_contract_has_names_the_update(shop):
    route = "contracts/route.yaml"
    write_mesh(
        shop.world.mesh, {route: stamped({route: release_files("0.5.0")[route]}, "0.5.0")[route].decode()}
    )
    shop.world.commit_push()
    error = shop.refuse("shop", "--map=PROXIES=${web:trusted-proxies}", "--yes")
    assert error["command"] == "gitmesh catalogue update"


@pytest.mark.system
def test_edited_module_gets_the_lines_for_its_own_requirements(shop):
    shop.release("shop", "--yes")
    shop.world.edit(MODULE, ["requires"], {"key": {"module": "secret"}})
    shop.world.commit_push()
    message = shop.refuse("shop", "--map=KEY=${key:value}", "--yes")["message"]
    assert "env-file:" in message and "KEY: '${key:value}'" in message


def test_dry_run_warns_about_a_literal_that_looks_like_a_reference(shop):
    done = gitmesh(*shop.command("shop", "--dry-run", "--set=env.A=${database:host}"))
    assert done.exit_code == 0 and "--map A=" in done.output and not shop.steps


def test_scheduler_is_lead_only_in_the_commit_that_adds_it(shop):
    shop.world.edit("mesh.yaml", ["gitmesh"], __version__)
    shop.world.commit_push()
    shop.release("shop", "--worker=work", "--yes")
    workers = ("--worker=work", "--worker=beat", "--yes")
    shop.refuse("shop", *workers, "--set=lead-only=clock", code=3)
    shop.release("shop", *workers, "--set=lead-only=worker-2")
    assert open_mesh(shop.world.bare, "main").mesh.assignments["shop@athens"].lead_only == ("worker-2",)


@pytest.mark.system
def test_literal_that_looks_like_a_reference_stays_literal_with_a_warning(shop):
    first = gitmesh(*shop.command("shop", "--yes", "--set=env.A=$DATABASE_URL", "--set=env.B=5$"))
    later = gitmesh(*shop.command("shop", "--yes", "--set=env.C=${database:user}"))
    edit = gitmesh("set", "shop", "env.D=${PORT}", f"--repo={shop.world.mesh}")
    for done, name in ((first, "A"), (later, "C"), (edit, "D")):
        assert done.exit_code == 0 and [each for each in "ABCD" if f"--map {each}=" in done.output] == [name]
    assert "${database:user}" in git(shop.world.bare, "show", "main:assignments/athens/shop.yaml")


@pytest.mark.system
def test_later_release_switches_from_the_private_redis_to_the_shared_queue(shop):
    shop.images.push("library/redis:7", ["amd64"])
    shop.world.edit("mesh.yaml", ["gitmesh"], __version__)
    shop.world.commit_push()
    shop.release("shop", "--with=redis", "--worker=work", "--map=KEY=${queue-key:value}", "--yes")
    assert not shop.world.deploy().refusals
    assert "--map KEY" in shop.refuse("shop", "--with=queue", "--yes")["message"]
    options = ("--with=queue", "--map=KEY=${broker:password}")
    shop.refuse("shop", *options)

    done = gitmesh(*shop.command("shop", *options, "--yes"))
    assert done.exit_code == 0 and _PRIVATE_REDIS_WARNING in " ".join(done.output.split())
    after = runs(shop.world, "shop@athens")
    assert after.keys() == {"web", "worker"}
    assert {*after["worker"].env_file} == {"REDIS_URL", "CELERY_BROKER_URL", "KEY"}
    assert open_mesh(shop.world.mesh).resolve()[0].bindings["shop@athens", "broker"].by == "redis@delphi"
    assert not shop.world.deploy().refusals
    shop.refuse("shop", "--with=redis", "--yes")


@pytest.mark.parametrize(
    ("option", "server"),
    [("--with=postgres", "redis@sparta"), ("--environment=staging", "redis-staging@athens")],
)
@pytest.mark.system
def test_new_queue_joins_the_database_only_in_production(shop, option, server):
    shop.images.push("library/redis:7", ["amd64"])
    shop.world.edit("mesh.yaml", ["gitmesh"], __version__)
    shop.world.commit_push()
    shop.release("shop", "--with=queue", option, "--yes")
    bindings = open_mesh(shop.world.mesh).resolve()[0].bindings
    assert [each.by for (_, name), each in bindings.items() if name == "broker"] == [server]


def test_queue_names_the_update_of_an_older_contract(shop):
    older = (TEMPLATE / "contracts/redis.yaml").read_text().replace("  exclusive:", "  other:")
    shop.world.write("contracts/redis.yaml", older)
    shop.world.commit_push()
    assert shop.refuse("shop", "--with=queue", "--yes", code=3)["command"] == "gitmesh catalogue update redis"


def test_first_release_refuses_a_replica_of_another_architecture_before_the_build(shop):
    shop.world.edit("nodes/sparta.yaml", ["machine", "arch"], "aarch64")
    shop.world.commit_push()
    shop.refuse("shop", "--set=replicas=sparta", "--yes")
