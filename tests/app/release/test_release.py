"""`gitmesh release` with real engines, registries and a vault. Only SSH and the waits are replaced."""

import gzip
import json
import os
import platform
import pty
import re
import shlex
import shutil
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stdout
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import jsonschema
import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.release.engine import BuildEngine, PushDeniedError
from gitmesh.app.release.source import BuildSecret, open_source
from gitmesh.app.remote.access import Route
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expectation import SiteProbe
from gitmesh.assets import asset
from gitmesh.catalogue.bundled_images import bundled_images
from gitmesh.cli.main import cli
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import image_architecture
from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from gitmesh.images import registry
from gitmesh.repo.yaml.document import read
from gitmesh.trust.secret import Secret
from gitmesh.vault.local_reveal import value_in_use
from tests.app.publish.conditions import protect_main, pushed_branches
from tests.app.release.workstation import HOST, docker_28, remote_podman, workstation
from tests.buildx import buildx_as_builder
from tests.ci.changes import runner_environment
from tests.ci.launchers import write_wheel
from tests.ci.test_workflows import run, tool
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit, write_mesh
from tests.forge.mock_forges import running_mock
from tests.real import PROJECT
from tests.recipe_runner import sections
from tests.world import git

pytestmark = [pytest.mark.system, pytest.mark.real]
SCHEMA = json.loads((asset("schemas") / "released.json").read_text())
FOREIGN = {"x86_64": "aarch64", "aarch64": "x86_64"}[platform.machine()]
ARCHITECTURE = image_architecture(platform.machine())
WEB = ("--target=web", "--engine=podman")
MODULE = "modules/shop/module.yaml"
WITHOUT_PORT = "FROM scratch AS web\nCOPY index.html /\n"


@pytest.fixture(scope="module")
def station(tmp_path_factory):
    with workstation(tmp_path_factory.mktemp("station")) as found:
        found.bases.push(f"library/registry:{bundled_images('registry')[0].tag}")
        found.bases.push("library/caddy:2.11.9")
        yield found


@pytest.fixture
def mesh(world, station, tmp_path, monkeypatch):
    """A mesh without a registry, operated from the directory of the application `shop`."""

    def read_secret(_, name):
        with RootDir(root := world.root("delphi")) as files:
            return value_in_use(root, StateStore(files).accepted(), name, 0)

    def deploy(_, id_, *__):
        assert not world.deploy().refusals
        world.pull("delphi")
        if id_ == "registry@delphi":
            station.allow_push(read_secret(None, f"{id_}.admin").reveal())
        return SiteProbe()

    def sync(_, names, __, **___):
        world.awaited = names
        return SyncOutput("", {"result": "healthy"}, 0)

    shutil.rmtree(station.folder / "own/images", ignore_errors=True)
    monkeypatch.setenv("HOME", str(station.folder / "home"))
    monkeypatch.setattr("gitmesh.app.nodes.site.read_secret", read_secret)
    monkeypatch.setattr("gitmesh.app.remote.access.route_to", lambda node, _: Route(node))
    monkeypatch.setattr("gitmesh.app.add.run.await_service", deploy)
    monkeypatch.setattr("gitmesh.cli.output.sync.sync_with_progress", sync)
    monkeypatch.chdir(station.application(tmp_path / "shop"))
    world.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": station.bases.address}})
    world.edit("nodes/athens.yaml", ["machine", "arch"], platform.machine())
    world.commit_push("Prepare")
    return world


@pytest.fixture
def shop(mesh):
    """The mesh after the first release."""
    release("shop@athens", *WEB, "--yes", f"--repo={mesh.mesh}")
    return mesh


@pytest.fixture(params=["podman", "docker", "buildx", "docker-28", "remote-4", "remote-sid"])
def engine(request, station):
    """The value of --engine. Without the plugin buildx, Docker uses its legacy builder."""
    if request.param == "buildx":
        with buildx_as_builder(station.folder / "home"):
            yield "docker"
        assert any((station.folder / "home/.docker/buildx/refs").rglob("*")), "buildx built nothing"
    elif request.param == "docker-28":
        with docker_28(station):
            yield "docker"
    elif request.param.startswith("remote"):
        with remote_podman(station, from_sid=request.param == "remote-sid"):
            yield "podman"
    else:
        yield request.param


def release(*words, code=0):
    done = gitmesh("release", *words, "--format=json")
    assert done.exit_code == code, f"{done.output}{done.exception!r}"
    jsonschema.validate(document := json.loads(done.stdout), SCHEMA)
    return document


def release_in_terminal(*words, typed):
    """Return the exit code of a release on a pseudo-terminal, which must read exactly the `typed` lines."""
    keyboard, terminal = pty.openpty()
    os.write(keyboard, "".join(f"{line}\n" for line in typed).encode() + b"\x04")
    with ThreadPoolExecutor(1) as pool, os.fdopen(keyboard, "rb", buffering=0) as screen:
        pool.submit(screen.readall)  # or a full screen would block the command
        with (
            os.fdopen(terminal) as stdin,
            os.fdopen(terminal, "w", closefd=False) as stdout,
            redirect_stdout(stdout),
        ):
            with pytest.MonkeyPatch.context() as patch, pytest.raises(SystemExit) as ended:
                patch.setattr("sys.stdin", stdin)
                cli.main(["release", *words])
            assert stdin.readline() == ""
    return ended.value.code


def image_on_main(world, id_="shop@athens"):
    mesh = open_mesh(world.bare, "main").mesh
    (image,) = {each.image for each in module_with_images(mesh, mesh.assignments[id_]).runs}
    return image


def state(world):
    return pushed_branches(world), git(world.mesh, "status", "--short")


def edit_application(text):
    Path("index.html").write_text(text)
    commit(Path.cwd())


def test_first_and_later_releases(mesh, station, engine):
    logins, options = (
        station.stored_logins(),
        ("--target=web", f"--engine={engine}", "--build-arg=COLOUR=red"),
    )
    (recipe,) = sections("how-to/own-application.md")["Release the first version"]
    words = shlex.split(recipe.replace("notes", "shop"))[2:]
    first = release(*words, *options, "--node=athens", "--yes", f"--repo={mesh.mesh}")
    assert (first["result"], first["addresses"]) == ("healthy", ["https://shop.example.org"])
    assert first["image"].startswith(f"{HOST}/shop:git-{git(Path(), 'rev-parse', 'HEAD')[:8]}-")
    assert first["image"] == image_on_main(mesh) and not first["warnings"]
    (container,) = read(MODULE, (mesh.mesh / MODULE).read_bytes())[0]["containers"].values()
    assert container["http"] == "8080/alive"

    before = state(mesh)
    printed = gitmesh("release", *words, *options)
    assert printed.exit_code == 0 and first["image"].partition("@")[0] in printed.stdout
    again = release("shop", *options)
    assert (again["image"], again["changed"], state(mesh)) == (first["image"], False, before)

    Path(".env").touch()
    Path("index.html").write_text("edited")
    edited = release("shop", *options)
    assert "-dirty-" in edited["image"] and len(edited["warnings"]) == 2
    assert edited["image"] == image_on_main(mesh) and mesh.awaited == ["shop@athens"]
    for each in (first, edited):
        assert each["image"].endswith(f"@{station.pushed_digest(each['image'])}")
    private = {HOST: registry.RegistryWithLogin(login=lambda: Secret(station.registry.login.encode()))}
    assert "COLOUR=red" in registry.inspect(edited["image"], private).config["Env"]
    assert station.stored_logins() == logins
    assert any("COLOUR" in each for each in release("shop", *options[:2])["warnings"])


@pytest.mark.parametrize("engine", ["podman", "docker-28", "remote-4", "remote-sid"], indirect=True)
def test_build_secret_is_mounted_and_stays_out_of_the_image(station, engine, tmp_path, monkeypatch, request):
    def build(**options):
        return BuildEngine(engine).build(replace(source, **options), "secretive", ARCHITECTURE).id

    monkeypatch.setenv("HOME", str(station.folder / "home"))
    monkeypatch.setenv("TOKEN", secret := "only-for-the-build")
    script = (
        f"/bin/busybox sha256sum /run/secrets/TOKEN | /bin/busybox grep {sha256(secret.encode()).hexdigest()}"
    )
    network = "--network=none" * (engine == "docker")  # its daemon has no bridge
    dockerfile = (
        f"FROM {station.bases.address}/base:1\nCOPY . /srv\n"
        f"RUN {network} --mount=type=secret,id=TOKEN {json.dumps(['/bin/busybox', 'sh', '-c', script])}\n"
    )
    folder = write_mesh(tmp_path / "app", {"Dockerfile": dockerfile, "name": str(tmp_path)})
    source = replace(open_source(folder, None, None, ()), secrets=[BuildSecret("TOKEN")])
    version = re.findall(r"\d+", subprocess.check_output([engine, "--version"], text=True))[:3]
    if "remote" in request.node.callspec.id and [*map(int, version)] < [5, 8, 2]:  # it would copy the secret
        with pytest.raises(RefusedError):
            build()
        return
    subprocess.run([engine, "save", f"--output={tmp_path / 'saved'}", build()[:12]], check=True)
    with tarfile.open(tmp_path / "saved") as saved:
        blobs = [saved.extractfile(each).read() for each in saved if each.isfile()]
    content = b"".join(gzip.decompress(each) if each[:2] == b"\x1f\x8b" else each for each in blobs)
    assert str(tmp_path).encode() in content and secret.encode() not in content

    monkeypatch.setenv("TOKEN", "another")
    build()  # the cache ignores secrets
    with pytest.raises(CommandError):
        build(no_cache=True)


def test_the_gateways_refusal_of_a_reader_is_recognised(station, engine, tmp_path, monkeypatch):
    (refusal,) = re.findall("`(.*)` 403", (PROJECT / "catalogue/modules/registry/Caddyfile").read_text())

    class Gateway(BaseHTTPRequestHandler):
        default_request_version = "HTTP/1.0"  # or its answer to TLS does not tell a client to use HTTP

        def answer(self):
            codes = {"GET": 200 if self.path == "/v2/" else 404, "HEAD": 404}
            self.send_response(code := codes.get(self.command, 403))
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(refusal.encode() * (code == 403))

        do_GET = do_HEAD = do_POST = answer  # noqa: N815 - the server's names

    monkeypatch.setenv("HOME", str(station.folder / "home"))
    folder = write_mesh(tmp_path / "app", {"Dockerfile": "FROM scratch\nCOPY Dockerfile /\n"})
    image = BuildEngine(engine).build(open_source(folder, None, None, ()), "refused", ARCHITECTURE)
    with ThreadingHTTPServer(station.spare_address, Gateway) as server, ThreadPoolExecutor(1) as pool:
        pool.submit(server.serve_forever)
        try:
            with pytest.raises(PushDeniedError):
                BuildEngine(engine).push(image, f"127.0.0.1:{server.server_port}/shop:1", None)
        finally:
            server.shutdown()


def test_failed_first_build_adds_no_registry(mesh):
    before = state(mesh)
    release("shop@athens", *WEB, f"--repo={mesh.mesh}", code=2)  # nobody confirms
    release("shop@athens", "--engine=podman", "--yes", code=1)
    release("postgres", *WEB, f"--repo={mesh.mesh}", code=2)
    Path("Dockerfile").write_text(WITHOUT_PORT)
    release("shop@athens", *WEB, "--yes", code=2)
    assert state(mesh) == before


def test_first_release_asks_in_a_terminal(mesh, station):
    Path("Dockerfile").write_text(WITHOUT_PORT)
    before, words = state(mesh), ("shop", *WEB, f"--repo={mesh.mesh}")
    assert release_in_terminal(*words, typed=["athens", "n"]) == 1 and state(mesh) == before

    with_mistakes = ["athens", "y", "http", "", "up", "", "n"]
    assert release_in_terminal(*words, typed=with_mistakes) == 1 and not station.tags("shop")
    added = {each.module for each in open_mesh(mesh.bare, "main").mesh.assignments.values()}
    assert added & {"registry", "shop"} == {"registry"}

    assert release_in_terminal(*words, typed=["athens", "8000", "/up", ""]) == 0
    assert read(MODULE, (mesh.mesh / MODULE).read_bytes())[0]["containers"]["web"]["http"] == "8000/up"
    assert image_on_main(mesh).endswith(station.pushed_digest(image_on_main(mesh)))
    edit_application("two")
    assert release_in_terminal(*words, typed=[]) == 0


def test_first_release_with_a_secret_continues_after_a_failed_push(mesh, tmp_path, monkeypatch):
    # With --target, podman 4.3 would reuse an earlier test's cached image, together with its label.
    edit_application("with a secret")
    (file := tmp_path / "key").write_text("for-the-shop-only\n")
    words = ("shop@athens", *WEB, "--yes", f"--repo={mesh.mesh}", f"--secret=env.API_KEY={file}")
    monkeypatch.setenv("GITMESH_REGISTRY_PASSWORD", "expired")
    assert "registry@delphi" in release(*words, code=1)["error"]["message"]
    assert not open_mesh(mesh.bare, "main").assignments_of("shop") and not state(mesh)[1]

    monkeypatch.delenv("GITMESH_REGISTRY_PASSWORD")
    assert not release(*words)["warnings"]
    history = git(mesh.bare, "log", "--patch", "main")
    assert "API_KEY" in history and "for-the-shop-only" not in history
    assert len(release(*words)["warnings"]) == 1  # the secret is replaced

    commit(write_mesh(Path.cwd(), {"key": "in-the-context"}))
    before = state(mesh)
    assert ".dockerignore" in release(*words[:-1], "--secret=env.OTHER_KEY=key", code=3)["error"]["message"]
    assert state(mesh) == before


def test_podman_finds_a_short_name_at_docker_hub(shop, station, tmp_path, monkeypatch):
    settings = tmp_path / "registries.conf"
    hub = (
        f'[[registry]]\nprefix = "docker.io/library"\nlocation = "{station.bases.address}"\ninsecure = true\n'
    )
    hub += Path(os.environ["CONTAINERS_REGISTRIES_CONF"]).read_text()
    monkeypatch.setenv("CONTAINERS_REGISTRIES_CONF", str(settings))
    subprocess.run(["podman", "rmi", "--all", "--force"], check=True)
    Path("Dockerfile").write_text("FROM base:1 AS web\nCOPY index.html /\n")
    settings.write_text(f"unqualified-search-registries = []\n{hub}")
    release("shop", *WEB, code=1)
    settings.write_text(hub)
    assert release("shop", *WEB)["image"] == image_on_main(shop)


def test_failed_build_or_push_changes_nothing(shop, station, monkeypatch, engine):
    before, logins = state(shop), station.stored_logins()
    edit_application("two")
    release("shop", f"--engine={engine}", code=1)
    monkeypatch.setenv("GITMESH_REGISTRY_PASSWORD", "expired")
    denied = release("shop", "--target=web", f"--engine={engine}", code=1)["error"]
    assert denied["command"] == "gitmesh reveal registry@delphi.admin --now"
    assert (state(shop), station.stored_logins()) == (before, logins)


def test_image_is_built_for_the_node(shop, station, tmp_path):
    shop.edit("nodes/athens.yaml", ["machine", "arch"], FOREIGN)
    shop.commit_push()
    before = state(shop)
    release("shop", "--target=web", "--engine=docker", code=1)  # its base image has the wrong architecture
    program = bytearray(Path(shutil.which("busybox")).read_bytes())
    program[18] = 0  # no kernel or emulator runs this ELF machine type
    other = write_mesh(tmp_path / "other", {"Run": 'FROM scratch\nCOPY true /\nRUN ["/true"]\n'})
    (other / "true").write_bytes(program)
    (other / "true").chmod(0o755)
    options = ("shop", other, "--engine=podman", f"--repo={shop.mesh}")
    failed = release(*options, "--file=Run", code=1)
    has_emulator = Path(f"/proc/sys/fs/binfmt_misc/qemu-{FOREIGN}").exists()
    assert bool(failed["error"]["command"]) != has_emulator and state(shop) == before

    (other / "Containerfile").write_text("FROM scratch\nCOPY true /\n")
    built = release(*options)  # the lookup refuses any other architecture than the node's
    assert built["image"] == image_on_main(shop) and ":local-" in built["image"] and built["commit"] is None


def test_staging_and_production_are_released_separately(shop):
    first = image_on_main(shop)
    release("shop", *WEB, "--environment=staging", code=2)
    assert release("shop-staging@athens", *WEB, "--yes", f"--repo={shop.mesh}")["image"] == first
    edit_application("two")
    production = release("shop", *WEB)["image"]
    assert (image_on_main(shop), image_on_main(shop, "shop-staging@athens")) == (production, first)
    edit_application("three")
    staging = release("shop-staging", *WEB)["image"]
    assert (image_on_main(shop), image_on_main(shop, "shop-staging@athens")) == (production, staging)


def test_proposed_images_are_marked_until_their_branch_ends(shop, station):
    def marks(kind):
        return {each.partition("-")[2] for each in station.tags("shop") if each.startswith(kind)}

    deployed = image_on_main(shop)
    assert release("shop", *WEB, "--pr")["result"] == "unchanged"
    protect_main(shop)
    edit_application("two")
    first = release("shop", *WEB, code=75)
    assert release("shop", *WEB, code=75)["pull_request"] == first["pull_request"]
    (key,) = marks("proposed")
    assert first["image"].endswith(station.pushed_digest(f"shop:proposed-{key}"))

    edit_application("three")
    release("shop", *WEB, code=75)
    assert (len(marks("proposed")), marks("closed")) == (2, set())
    git(shop.bare, "branch", "-D", first["pull_request"]["branch"])
    edit_application("four")
    release("shop", *WEB, code=75)
    assert (len(marks("proposed")), marks("closed"), image_on_main(shop)) == (3, {key}, deployed)


def test_handwritten_module_is_pinned_and_added_with_the_operators_login(mesh, station):
    repository = f"{station.bases.address}/team/shop"
    mesh.write(MODULE, f"module: shop\ncontainers:\n  web:\n    image: {repository}\n")
    added = gitmesh("release", "shop@athens", *WEB, "--yes", f"--repo={mesh.mesh}")
    image = image_on_main(mesh).partition("@")[0]
    assert added.exit_code == 0 and image in added.stdout and image.startswith(f"{repository}:git-")
    assert not git(mesh.mesh, "status", "--short") and not open_mesh(mesh.mesh).assignments_of("registry")


@contextmanager
def mock_forge(world, tmp_path, monkeypatch):
    """GitHub's API for the mesh, whose git URL leads to its origin."""
    monkeypatch.setattr("tests.forge.mock_forges.TOKEN", "job-token")  # act takes it as an argument
    with running_mock("github") as mock:
        mock.add_repository("/repos/acme/mesh", {}, "pulls")
        mock.objects["/repos/acme/mesh/pulls"] = []
        world.edit("mesh.yaml", ["forge"], {"kind": "github", "url": f"{mock.url}/acme/mesh"})
        world.write(".github/requirements.txt", f"gitmesh @ {write_wheel(tmp_path).as_uri()}\n")
        world.commit_push()
        yield mock


@pytest.fixture
def forge(shop, tmp_path, monkeypatch):
    release("shop", "--workflow=github", code=2)
    with mock_forge(shop, tmp_path, monkeypatch) as mock:
        yield mock


def test_pr_succeeds_only_with_an_open_pull_request(shop, forge, monkeypatch):
    deployed = image_on_main(shop)
    edit_application("two")
    stranded = release("shop", *WEB, "--pr", code=1)["pull_request"]
    assert stranded["problem"]
    monkeypatch.setenv("GITMESH_FORGE_TOKEN", "job-token")
    proposed = release("shop", *WEB, "--pr")["pull_request"]
    assert (proposed["branch"], proposed["problem"], image_on_main(shop)) == (
        stranded["branch"],
        None,
        deployed,
    )


def test_pr_for_the_registry_does_not_count_as_the_release(mesh, tmp_path, monkeypatch):
    with mock_forge(mesh, tmp_path, monkeypatch):
        monkeypatch.setenv("GITMESH_FORGE_TOKEN", "job-token")
        waiting = release("shop@athens", *WEB, "--yes", "--pr", f"--repo={mesh.mesh}", code=75)
    assert (waiting["image"], waiting["pull_request"]["problem"]) == (None, None)


def test_workflow_opens_a_pull_request_without_ssh(shop, forge, station, tmp_path):
    options = ("shop", "--target=web", "--build-arg=COLOUR=dark 'red'")
    files = [release(*options, f"--workflow={kind}")["file"] for kind in ("gitea", "github")]
    # SC2016: git's credential helper expands its own variable.
    for linter in (("actionlint", "-ignore=SC2016", *files), ("zizmor", "--offline", files[1])):
        linted = run(tool(linter[0]), *linter[1:])
        assert linted.returncode == 0, linted.stdout
    release("shop", "--workflow=github", code=2)  # it would replace the file

    revision, deployed = commit(Path.cwd()), image_on_main(shop)
    git(tmp_path, "clone", "-q", "--bare", "shop", "acme/shop.git")
    station.allow_push(b"for-ci")
    (settings := tmp_path / "gitconfig").write_text(
        f'[url "{shop.origin}"]\ninsteadOf = {forge.url}/acme/mesh.git\n'
    )
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/ssh").symlink_to(shutil.which("false"))
    variables = runner_environment() | {"GIT_CONFIG_GLOBAL": str(settings)}
    variables["PATH"] = f"{tmp_path / 'bin'}:{variables['PATH']}"
    command = [
        *(tool("act"), "push", "-W", files[1], "--pull=false", "--no-cache-server"),
        *(
            "-P",
            "ubuntu-latest=-self-hosted",
            "-P",
            "ubuntu-24.04-arm=-self-hosted",
            "--container-daemon-socket=-",
        ),
        *(f"--env=GITHUB_SERVER_URL={tmp_path.as_uri()}", "--env=GITHUB_REPOSITORY=acme/shop"),
        *(
            "--secret=GITHUB_TOKEN=unused",
            "--secret=MESH_TOKEN=job-token",
            "--secret=REGISTRY_PASSWORD=for-ci",
        ),
    ]
    job = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=240)
    assert job.returncode == 0, job.stdout + job.stderr
    (request,) = forge.objects["/repos/acme/mesh/pulls"]
    proposed = git(shop.bare, "show", f"{request['head']['ref']}:{MODULE}")
    assert f"{HOST}/shop:git-{revision[:8]}-" in proposed and "dirty" not in proposed
    assert image_on_main(shop) == deployed


def test_first_release_waits_for_the_merge_of_the_registry_and_then_of_the_service(mesh, station):
    def merge(result):
        git(mesh.bare, "update-ref", "refs/heads/main", f"refs/heads/{result['pull_request']['branch']}")

    protect_main(mesh)
    words = ("shop@athens", *WEB, "--yes", f"--repo={mesh.mesh}")
    waiting = release(*words, code=75)
    assert (waiting["image"], waiting["added"]["assignment"]) == (None, "registry@delphi")
    merge(waiting)
    proposed = release(*words, code=75)
    marks = [each for each in station.tags("shop") if each.startswith("proposed-")]
    assert proposed["image"].partition("@")[2] in {station.pushed_digest(f"shop:{each}") for each in marks}
    again = release(*words, "--target=missing", code=75)  # a build would fail
    assert (again["pull_request"]["branch"], again["image"]) == (proposed["pull_request"]["branch"], None)
    merge(proposed)
    assert release(*words)["result"] == "healthy" and image_on_main(mesh) == proposed["image"]
