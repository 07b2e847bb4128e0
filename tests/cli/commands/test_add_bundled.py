"""Listing, adding and updating bundled modules, with a real registry and the meshes of earlier releases."""

import json
import re
import shutil

import pytest
from click.shell_completion import ShellComplete

from gitmesh import __version__
from gitmesh.app.images.bundled import copy_module
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.catalogue.bundled import release_files, stamped, unstamped
from gitmesh.catalogue.bundled_images import bundled_images
from gitmesh.catalogue.vendor import MAX_DIFF_LINES
from gitmesh.cli.main import cli
from gitmesh.trust.secret import Secret
from tests.catalogue.test_vendor import SCHEMA
from tests.cli.commands.test_add import add, add_json
from tests.cli.mesh_setup import gitmesh
from tests.host.servers import free_port
from tests.images.local_registry import serving
from tests.template import bundled_module
from tests.world import git
from tests.years.released import RELEASES, unpack

pytestmark = pytest.mark.system

BLOG = """\
module: blog
about: A blog.
requires:
  web:      {module: route, upstream: '${http:address}'}
  database: {module: mariadb-database}
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  scraped:  {module: scrape, optional: true, address: '${http:address}'}
  http:     {host: port, listens: 80}
containers:
  blog:
    image: docker.io/example/blog:1.0
    versions: {from: '1.0', to: '1.2'}
    env: {DATABASE_FILE: {file: '${database:url}'}}
    publish: [http]
    when:
      smtp:
        files:
          /mail: '${smtp:host} ${smtp:port} ${smtp:from} ${smtp:user} ${smtp:password} ${smtp:certificate}'
"""
MONITOR = """\
module: monitor
about: A monitoring server.
requires:
  licence: {module: secret, source: operator, takes: start}
containers:
  monitor:
    image: docker.io/example/monitor:1.0@sha256:DIGEST
    env: {LICENCE_FILE: {file: '${licence:value}'}}
provides:
  scrape: {}
""".replace("DIGEST", "a" * 64)
PLAIN_MONITOR = re.sub(r"(?m)^(requires|.*licence):.*\n", "", MONITOR)
ON_ATHENS = ("--node", "athens", "--yes")


@pytest.fixture(autouse=True)
def bundle(tmp_path, monkeypatch):
    """Bundle two more modules, which have no grades."""
    copy = shutil.copytree(asset("catalogue"), tmp_path / "catalogue")
    for name, text in (("blog", BLOG), ("monitor", MONITOR)):
        (copy / "modules" / name).mkdir()
        (copy / "modules" / name / "module.yaml").write_text(text)
    monkeypatch.setattr(
        "gitmesh.catalogue.bundled.asset", lambda name: copy if name == "catalogue" else asset(name)
    )
    release_files.cache_clear()
    yield
    release_files.cache_clear()


@pytest.fixture
def registry(tmp_path):
    with serving(tmp_path) as found:
        yield found


def prepare(world, registry=None):
    """Use a local mirror, which is down by default, and commit on a branch so that `add` does not wait."""
    mirror = registry.address if registry else f"127.0.0.1:{free_port()}"
    world.edit(
        "mesh.yaml",
        ["registries"],
        {host: {"mirror": mirror} for host in ("docker.io", "ghcr.io", "quay.io")},
    )
    git(world.mesh, "switch", "-qC", "work")
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-qm", "Prepare")


def assert_unchanged(world):
    assert (git(world.mesh, "status", "--short"), git(world.mesh, "log", "-1", "--format=%s")) == (
        "",
        "Prepare",
    )


def committed(world):
    resolution, refusals = open_mesh(world.mesh, "HEAD").resolve()
    assert not refusals and not git(world.mesh, "status", "--short")
    return resolution


def update(world, *words, code=0):
    done = gitmesh("catalogue", "update", *words, "--format", "json", "--repo", world.mesh)
    assert done.exit_code == code, (done.output, done.exception)
    SCHEMA.validate(parsed := json.loads(done.stdout))
    return parsed


def upgrade(world):
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.commit_push()
    world.deploy()
    git(world.mesh, "fetch", "-q")


def test_lists_and_completes_outside_a_mesh(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    listed = {each["name"]: each for each in json.loads(gitmesh("add", "--format", "json").stdout)["modules"]}
    assert [listed[name]["kind"] for name in ("gitea", "postgres")] == ["application", "provider"]
    assert "gitmesh-vault" not in listed and listed["blog"]["grades"] == {}
    assert re.search(r"(?m)^blog .* A blog\.$", gitmesh("add").stdout)
    assert gitmesh("add", "--yes").exit_code == 2
    assert [each.value for each in ShellComplete(cli, {}, "gitmesh", "").get_completions(["add"], "blo")] == [
        "blog"
    ]


@pytest.mark.real
def test_pins_the_index_and_adds_the_missing_database(world, registry):
    digest = registry.push("example/blog:1.0")
    prepare(world, registry)
    added = add_json(world, "blog", *ON_ATHENS)
    assert f"blog:1.0@{digest}" in (world.mesh / "modules/blog/module.yaml").read_text()
    assert committed(world).bindings["blog@athens", "database"].by == "mariadb@athens"
    assert "never been run" in added["notes"][0]
    assert "gitmesh add monitor" in [each["command"] for each in added["connections"]]


@pytest.mark.real
def test_pins_the_newest_supported_release(world, registry):
    digests = {tag: registry.push(f"example/blog:{tag}") for tag in ("1.0", "1.2", "1.3", "2.0")}
    prepare(world, registry)
    warnings = add(world, "blog", *ON_ATHENS).stderr
    assert "2.0" in warnings and "gitmesh image outdated blog" in warnings
    module = (world.mesh / "modules/blog/module.yaml").read_text()
    assert f"blog:1.2@{digests['1.2']}" in module
    assert "versions:" in module


@pytest.mark.real
@pytest.mark.parametrize("is_reachable", [True, False])
def test_a_starter_module_is_updated_only_before_its_first_use(world, registry, is_reachable):
    main = "modules/miniflux/module.yaml"
    world.write(main, stamped(release_files())[main].decode())
    shipped = re.search(r"sha256:\w+", release_files()[main].decode())[0]
    newest = registry.push("miniflux/miniflux:2.90.0")
    prepare(world, registry if is_reachable else None)
    output = add(world, "miniflux", *ON_ATHENS).stderr
    assert ("gitmesh image update miniflux" in output) is not is_reachable
    registry.push("miniflux/miniflux:2.91.0")
    world.write("README.md", "The registry is reachable.")
    prepare(world, registry)
    add(world, "miniflux", "--node", "delphi", "--yes")
    assert (newest if is_reachable else shipped) in (world.mesh / main).read_text()


@pytest.mark.real
def test_nextcloud_stays_one_major_version_from_the_deployed_one(world, registry):
    (bundled,) = bundled_images("nextcloud")
    major = int(bundled.tag.partition(".")[0])
    registry.push(f"library/nextcloud:{bundled.tag}")
    following, _ = (registry.push(f"library/nextcloud:{major + step}.0.1-apache") for step in (1, 2))
    prepare(world, registry)
    add(world, "nextcloud", *ON_ATHENS)
    git(world.mesh, "push", "origin", "HEAD:main")
    world.deploy()
    git(world.mesh, "fetch")
    for _ in range(2):
        assert gitmesh("image", "update", "nextcloud", "--major", "--repo", world.mesh).exit_code == 0
        assert following in (world.mesh / bundled.file).read_text()


@pytest.mark.real
def test_a_partly_published_release_is_not_pinned(world, registry):
    for each in bundled_images("immich"):
        registry.push(each.image.partition("/")[2])
    server = bundled_images("immich")[0]
    registry.push(f"{server.image.partition('/')[2]}9")
    prepare(world, registry)
    assert server.image in copy_module(open_mesh(world.mesh), "immich", print).images


@pytest.mark.real
def test_failed_lookup_or_wrong_architecture_writes_nothing(world, registry):
    world.edit("nodes/athens.yaml", ["machine", "arch"], "aarch64")
    prepare(world)
    offline = add(world, "blog", *ON_ATHENS, code=1).stderr
    assert "cannot query 127.0.0.1" in offline and "gitmesh image update" not in offline
    assert_unchanged(world)
    prepare(world, registry)
    assert "does not exist" in add(world, "blog", *ON_ATHENS, code=1).stderr
    registry.push("example/blog:1.0", ["amd64"])
    assert "aarch64" in add(world, "blog", *ON_ATHENS, code=3).stderr
    assert re.search(r"athens +unsuitable.*\n +delphi +suitable", add(world, "blog", code=2).stderr)
    assert_unchanged(world)


def test_provider_takes_a_supplied_secret_and_is_used_automatically(world, tmp_path):
    world.edit("assignments/delphi/caddy.yaml", ["auto-use"], True)
    prepare(world)
    secret = re.search(r"--secret (\S+)=FILE", add(world, "monitor", *ON_ATHENS, code=3).stderr)[1]
    assert_unchanged(world)
    (tmp_path / "licence").write_text("a licence\n")
    supplied = ("--secret", f"{secret}={tmp_path / 'licence'}")
    wired = {
        "requirement": "caddy@delphi.scraped",
        "provider": "monitor@athens",
        "automatic": True,
        "command": None,
    }
    assert wired in add_json(world, "monitor", *ON_ATHENS, *supplied)["connections"]
    assert committed(world).mesh.assignments["monitor@athens"].auto_use


@pytest.mark.real
def test_prometheus_brings_its_spread(world, registry):
    for name in ("prometheus", "node-exporter"):
        for image in re.findall(
            r"image: [^/]+/(\S+)", release_files()[f"modules/{name}/module.yaml"].decode()
        ):
            registry.push(image)
    prepare(world, registry)
    add(world, "prometheus", *ON_ATHENS)
    assert "node-exporter@sparta" in committed(world).mesh.assignments
    remove = ("remove", "prometheus@athens", "--repo", world.mesh)
    git(world.mesh, *re.search("git (rm .*)", gitmesh(*remove).stderr)[1].split())
    assert gitmesh(*remove).exit_code == 0


def test_prompts_for_a_secret(world, monkeypatch):
    prepare(world)
    monkeypatch.setattr("gitmesh.cli.commands.add.is_interactive", lambda: True)
    monkeypatch.setattr("gitmesh.cli.add_output.read_secret_input", lambda *_: Secret("GMCANARY-licence"))
    add(world, "monitor", *ON_ATHENS)
    assert "monitor@athens.licence" in committed(world).mesh.handed


@pytest.mark.real
def test_lego_is_added_and_corrected_with_the_same_commands(world, registry, tmp_path):
    registry.push(f"goacme/lego:{bundled_images('lego')[0].tag}")
    prepare(world, registry)
    name, versions = "lego@delphi.credentials", set()
    for provider in ("cloudfare", "cloudflare"):
        (tmp_path / "dns.env").write_text(f"CF_DNS_API_TOKEN=token-for-{provider}\n")
        handed = gitmesh("hand", "--new", name, "--file", tmp_path / "dns.env", "--repo", world.mesh)
        assert handed.exit_code == 0 and "warning" not in handed.output
        add(world, "lego", "--node", "delphi", "--set", f"provider={provider}", "--yes")
        mesh = committed(world).mesh
        assert mesh.assignments["lego@delphi"].values["provider"] == provider
        versions.add(mesh.handed[name])
    assert len(versions) == 2


def test_missing_edge_is_named_and_then_holds_its_seat(world):
    git(world.mesh, "rm", "-q", "assignments/delphi/caddy.yaml")
    prepare(world)
    assert add_json(world, "miniflux", *ON_ATHENS, code=3)["error"]["command"] == "gitmesh add caddy"
    add(world, "caddy", "--node", "delphi", "--yes", "--set", "acme=ops@example.org")
    assert committed(world).holders["mesh-edge"] == "caddy@delphi"


def test_assign_copies_a_module_with_digests_offline(world):
    git(world.mesh, "rm", "-qr", "modules/miniflux")
    prepare(world)
    assert gitmesh("assign", "miniflux", "athens", "--repo", world.mesh).exit_code == 0
    add(world, "miniflux", "--yes")
    assert "miniflux@athens" in committed(world).mesh.assignments


@pytest.mark.real
@pytest.mark.parametrize("release", ["0.1.0", "0.2.0"])
def test_add_updates_the_contracts_of_a_released_mesh(release, registry, tmp_path):
    world = unpack(release, tmp_path / "released")
    assert add_json(world, "blog", *ON_ATHENS, code=3)["error"]["command"] == "gitmesh upgrade"
    upgrade(world)
    registry.push("example/blog:1.0")
    prepare(world, registry)
    smtp = world.mesh / "contracts/smtp.yaml"
    smtp.write_text(f"# ours\n{smtp.read_text()}")
    assert "contracts/smtp.yaml" in add(world, "blog", *ON_ATHENS, code=1).stderr
    git(world.mesh, "commit", "-qam", "Edit the contract")
    notes = add_json(world, "blog", *ON_ATHENS)["notes"]
    assert "trusts-certificate" in committed(world).mesh.contracts["smtp"].asks
    assert smtp.read_text().startswith("# ours\n")
    assert any(each.endswith("gitmesh catalogue update caddy") for each in notes)


def has_outdated_files(release):
    """Consider only the modules that the saved meshes contain."""
    outdated = release_files(release).items() - release_files().items()
    return any(path.startswith(("modules/caddy/", "modules/gitea/")) for path, _ in outdated)


@pytest.mark.parametrize("release", list(filter(has_outdated_files, RELEASES)))
def test_update_keeps_the_edits_of_a_released_mesh(release, tmp_path):
    world, caddy = unpack(release, tmp_path / "released"), "modules/caddy/module.yaml"
    upgrade(world)
    image = f"docker.io/library/caddy:2.99.0@sha256:{'b' * 64}"
    world.edit(caddy, ["containers", "caddy", "image"], image)
    world.edit(caddy, ["requires", "data", "mode"], "0750")
    prepare(world)
    update(world, code=2)
    assert_unchanged(world)
    result = update(world, "--yes")
    assert result["refusals"] == [] and result["plan"] and "+++ b/" in str(result["diff"])
    for path in ("contracts/route.yaml", "modules/gitea/first-start.sh"):
        assert unstamped((world.mesh / path).read_bytes()) == release_files()[path]
    assert all(each in (world.mesh / caddy).read_text() for each in (image, "0750", "admin.sock"))
    assert update(world)["changes"] == []


@pytest.mark.real
@pytest.mark.parametrize("is_reachable", [True, False])
def test_update_selects_the_tags_of_replaced_images_as_add_does(registry, tmp_path, is_reachable):
    world, (bundled,) = unpack("0.2.0", tmp_path / "released"), bundled_images("postgres", "0.7.0")
    upgrade(world)
    newest, _ = (registry.push(f"library/postgres:{tag}") for tag in ("17.90", "18.1"))
    prepare(world, registry if is_reachable else None)
    assert update(world, "postgres", "--yes")["refusals"] == []
    expected = f":17.90@{newest}" if is_reachable else bundled.image
    assert expected in (world.mesh / bundled.file).read_text()
    registry.push("library/postgres:17.91")
    assert update(world, "postgres")["changes"] == []


def test_mesh_on_postgresql_17_stays_on_it(tmp_path):
    world, (shipped,) = unpack("0.7.0", tmp_path / "released"), bundled_images("postgres", "0.7.0")
    upgrade(world)
    prepare(world)
    updated = update(world, "--bundled", "--yes")
    assert updated["refusals"] == [] and not any("postgres" in each for each in updated["notes"])
    checkout = open_mesh(world.mesh)
    assert checkout.mesh.modules["postgres"].containers["postgres"].image == shipped.image
    assert checkout.record.of("postgres@sparta").versions == {"postgres": "17"}


def test_conflict_blocks_the_mesh_until_it_is_resolved(tmp_path):
    world, path = unpack("0.2.0", tmp_path / "released"), "contracts/smtp.yaml"
    upgrade(world)
    world.edit(path, ["about"], "Our mail.")
    result = update(world, "smtp", "--yes", code=3)
    assert result["conflicts"] == [path] and [each["code"] for each in result["refusals"]] == [
        "file-conflict"
    ]
    update(world, "smtp", "--yes", code=1)
    world.write(path, re.sub(r"(?m)^([<=>]{7}|about: An ).*\n", "", (world.mesh / path).read_text()))
    assert update(world, "smtp")["changes"] == [] and not open_mesh(world.mesh).refused
    assert "Our mail." in (world.mesh / path).read_text()


def test_unassign_disconnects_automatic_consumers_of_the_last_provider(world):
    def remove():
        return gitmesh("remove", "monitor@athens", "--repo", world.mesh)

    world.write("modules/monitor/module.yaml", PLAIN_MONITOR)
    world.write("assignments/athens/monitor.yaml", "{}\n")
    world.edit("assignments/delphi/caddy.yaml", ["auto-use"], True)
    world.commit_push()
    world.deploy()
    git(world.mesh, "fetch", "-q")
    world.write("assignments/sparta/monitor.yaml", "{}\n")
    assert remove().exit_code == 3
    git(world.mesh, "clean", "-fdq")
    done = remove()
    assert done.exit_code == 0 and "caddy@delphi" in done.stdout
    assert not open_mesh(world.mesh).resolve()[1]


def test_outdated_consumer_is_named_with_its_update(tmp_path):
    world = unpack("0.2.0", tmp_path / "released")
    upgrade(world)
    world.write("modules/monitor/module.yaml", PLAIN_MONITOR)
    prepare(world)
    assert "gitmesh catalogue update caddy" in str(add_json(world, "monitor", *ON_ATHENS)["notes"])
    used = gitmesh("assign", "caddy", "delphi", "--use", "scraped", "--repo", world.mesh)
    assert "gitmesh catalogue update caddy" in used.stdout
    assert "git add" in gitmesh("catalogue", "update", "caddy", "--yes", "--repo", world.mesh).stdout


def test_contract_name_suggests_its_provider(world):
    assert add_json(world, "smtp", code=2)["error"]["command"] == "gitmesh add postfix"


def test_missing_and_invalid_values_are_described(world):
    for path, blob in bundled_module("postfix").items():
        world.write(path, blob.decode())
    prepare(world)
    assert "before the @" in add(world, "postfix", *ON_ATHENS, code=3).stderr
    assert "before the @" in add(world, "postfix", *ON_ATHENS, "--set=sender=a@example.org", code=2).stderr


def test_purpose_suggests_the_modules_that_describe_it(world):
    for word, module in (("mail", "postfix"), ("S3", "seaweedfs")):
        assert f"`{module}`" in add_json(world, word, code=2)["error"]["message"]


def test_update_of_a_module_that_the_mesh_lacks_suggests_add(world):
    assert update(world, "blog", code=2)["error"]["command"] == "gitmesh add blog"


def test_update_shows_the_whole_diff_and_replaces_a_digest_of_the_same_tag(world):
    git(world.mesh, "rm", "-rq", "modules/gitea")  # its later scripts would make it resemble this release
    for path, blob in release_files("0.2.0").items():
        world.write(path, blob.decode())
    prepare(world)
    result = update(world, "--yes")
    assert result["left"] == 0 and len(result["diff"]) > MAX_DIFF_LINES
    assert [each[0] for each in result["diff"] if "image: docker.io/miniflux/" in each] == ["-", "+"]
