"""A rename or a mesh-wide change reaches what was derived from the old value, or the plan names it."""

import json
import shlex
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.app.add.image_module import module_document, module_files, written_settings
from gitmesh.app.add.image_request import ImageOptions
from gitmesh.app.add.image_revision import ExistingModule
from gitmesh.app.checks.mesh_warnings import mesh_warnings
from gitmesh.app.checks.plan import plan_revisions
from gitmesh.app.edits.earlier_config import with_earlier_config
from gitmesh.core.model.refusal import Code
from gitmesh.repo.yaml.document import read
from tests.cli.deployed_mesh import all_pins, deploy, edit, provider_of, run, valid_mesh, write
from tests.cli.small_mesh import commit, write_mesh
from tests.core.called_services import API, FILES, FRONT, FRONT_MODULE, ROUTED, caller, staging


@pytest.fixture(autouse=True)
def _mesh(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(FILES | {API: ROUTED, "nodes/delphi.yaml": {"address": "10.7.0.13", "public": "203.0.113.7"}})


def enable_backups(settings):
    edit("mesh.yaml", ["backup"], {"url": "s3:https://s3.example.com/backups", **settings})
    write({"handed/backup-storage.yaml": "id: ENC[a]\nvalue: ENC[b]\nsops: {mac: 'ENC[c]'}\n"})


def rename_api():
    Path("modules/api").rename("modules/backend")
    return run("move", "api", "backend")


def outdated():
    warnings = plan_revisions(Path.cwd(), "HEAD", None, lambda _: None).warnings
    return [each for each in warnings if each.code is Code.NAME_WRITTEN_OUT]


def follow_plan():
    """Run each warning's command, and return the values of `front`. No command edits mesh.yaml."""
    commands = [each.answers[0].command for each in outdated() if each.at.file != "mesh.yaml"]
    assert commands
    for command in commands:
        run(*shlex.split(command)[1:])
    assert {each.at.file for each in outdated()} <= {"mesh.yaml"}
    return valid_mesh().mesh.assignments["front@athens"].values


@pytest.mark.rule("G8", "B27")
def test_callers_follow_a_renamed_service_into_every_environment():
    write({"modules/shop/module.yaml": caller(name="shop", calls="stock", service="api")})
    write({"assignments/delphi/shop.yaml": {"pins": {"stock": "api@sparta"}}})
    deploy()
    rename_api()
    assert all_pins() == {"shop@delphi": {"stock": "backend@sparta"}}
    write(staging("backend") | staging("front") | staging("shop"))
    assert provider_of("front@athens", "api") == "backend@sparta"
    assert provider_of("front-staging@athens", "api") == "backend-staging@athens"
    assert provider_of("shop-staging@athens", "stock") == "backend-staging@athens"


def test_service_that_is_called_by_default_keeps_its_staging_instance_through_a_rename():
    write(staging("api") | staging("front"))
    deploy()
    rename_api()
    assert (provider_of("front-staging@athens", "api"), all_pins()) == ("api-staging@athens", {})


def test_settings_in_mesh_yaml_follow_a_module_a_move_and_a_node():
    backup = {
        "exclude": ["api", "api.data/cache", "api@sparta.data/api@sparta", "wiki"],
        "schedules": {"api": "hourly", "api@sparta": "daily"},
        "before-release": ["api"],
    }
    edit("modules/api/module.yaml", ["requires", "data"], {"host": "directory"})
    enable_backups(backup)
    edit("nodes/athens.yaml", ["labels"], ["canary"])
    edit("mesh.yaml", ["rollout"], {"first": "canary", "skip": ["api"]})
    deploy()
    rename_api()
    run("move", "backend", "delphi")
    run("node", "rename", "delphi", "thebes")
    mesh = valid_mesh().mesh
    assert mesh.backup.exclude == ("backend", "backend.data/cache", "backend@thebes.data/api@sparta", "wiki")
    assert mesh.backup.schedules == {"backend": "hourly", "backend@thebes": "daily"}
    assert mesh.backup.before_release == mesh.rollout.skip == ("backend",)


def test_preview_requests_follow_a_renamed_instance():
    write(staging("wiki"))
    edit("mesh.yaml", ["previews"], {"ci": {"account": "bot", "services": ["wiki-staging"]}})
    deploy()
    Path("assignments/athens/wiki-staging.yaml").rename("assignments/athens/wiki-test.yaml")
    assert "gitmesh forge setup" in run("move", "wiki-staging", "wiki-test")
    assert list(valid_mesh().mesh.previews.ci.services) == ["wiki-test"]


def test_exclusion_on_another_node_is_reported():
    enable_backups({"exclude": ["api", "api@sparta", "api@delphi"]})
    checkout = valid_mesh()
    warnings = mesh_warnings(checkout, checkout.resolve()[0])
    assert [each.at.keys[2] for each in warnings if each.at.keys[:2] == ("backup", "exclude")] == [2]


@pytest.mark.parametrize("domain", ["example.net", "mesh.example.org"])
def test_plan_names_the_values_under_the_former_domain(domain):
    edit(
        FRONT,
        ["values"],
        {"env.URL": "https://api.example.org/v1", "env.OTHER": "notexample.org example.org.uk"},
    )
    deploy()
    edit("mesh.yaml", ["domain"], domain)
    assert follow_plan() == {
        "env.URL": f"https://api.{domain}/v1",
        "env.OTHER": "notexample.org example.org.uk",
    }
    assert valid_mesh().mesh.assignments["api@sparta"].values["web.name"] == f"api.{domain}"


@pytest.mark.parametrize(
    ("path", "key", "value", "before", "after"),
    [
        ("mesh.yaml", "mesh", "greece", "db.x sparta.hellas.internal:5", "db.x sparta.greece.internal:5"),
        ("mesh.yaml", "timezone", "Europe/Athens", "UTC", "Europe/Athens"),
        ("nodes/sparta.yaml", "address", "10.7.0.2", "10.7.0.12,10.7.0.120", "10.7.0.2,10.7.0.120"),
        ("nodes/delphi.yaml", "public", "203.0.113.8", "turn:203.0.113.7:3478", "turn:203.0.113.8:3478"),
    ],
)
def test_plan_names_the_copies_of_a_changed_value(path, key, value, before, after):
    edit(FRONT, ["values"], {"env.COPY": before})
    deploy()
    edit(path, [key], value)
    assert follow_plan() == {"env.COPY": after}


def test_commands_name_the_copies_in_shared_values_and_lists():
    write({"values/front.yaml": {"mesh": {"env.A": "api.example.org", "env.B": "sparta.hellas.internal"}}})
    edit(FRONT, ["outbound"], ["192.0.2.1", "203.0.113.7/32"])
    deploy()
    output = run("set", "api", "web.name=v2.example.org", "web.redirects=api.example.org")
    assert "gitmesh set front --mesh env.A=v2.example.org" in output
    assert "env.B=thebes.hellas.internal" in run("node", "rename", "sparta", "thebes")
    edit("nodes/delphi.yaml", ["public"], "203.0.113.8")
    follow_plan()
    mesh = valid_mesh().mesh
    assert mesh.assignments["front@athens"].outbound == ("192.0.2.1", "203.0.113.8/32")
    assert mesh.assignments["api@thebes"].values["web.redirects"] == ["api.example.org"]


def test_plan_names_images_and_mesh_settings_with_the_former_value():
    edit(API, ["values", "web.name"], "ghcr.io")
    edit("mesh.yaml", ["mailbox"], valid_mesh().mesh.origin)
    deploy()
    edit(API, ["values", "web.name"], "images.example.org")
    edit("mesh.yaml", ["origin"], "ssh://git@git.example.net/hellas.git")
    places = {(each.at.file, each.at.keys) for each in outdated()}
    assert {
        ("modules/blog/module.yaml", ("containers", "web", "image")),
        ("mesh.yaml", ("mailbox",)),
    } <= places


@pytest.mark.rule("C10")
@pytest.mark.parametrize("form", ["text", "json", "markdown"])
def test_password_beside_the_former_value_is_not_shown(form):
    edit(FRONT, ["values"], {"env.DB": "postgres://app:Zx81kQp0vLm2@10.7.0.12/app"})
    deploy()
    edit("nodes/sparta.yaml", ["address"], "10.7.0.2")
    output = run("plan", "HEAD", "--format", form)
    assert "env.DB" in output and "Zx81kQp0vLm2" not in output


def test_plan_names_the_volumes_that_a_new_mesh_name_abandons():
    edit("modules/wiki/module.yaml", ["requires", "cache"], {"host": "volume"})
    deploy()
    edit("mesh.yaml", ["mesh"], "greece")
    assert any("wiki@sparta.cache" in each.message for each in outdated())


def test_vendored_caller_follows_through_an_override(tmp_path):
    source = tmp_path.with_name(f"{tmp_path.name}-shop")
    write_mesh(source, {"modules/shop/module.yaml": json.dumps(caller(name="shop"))})
    commit(source)
    run("catalogue", "vendor", "shop", str(source), "--yes")
    write({"assignments/delphi/shop.yaml": ""})
    deploy()
    rename_api()
    assert (provider_of("shop@delphi", "api"), all_pins()) == ("backend@sparta", {})


def test_image_options_still_revise_a_caller_after_the_rename():
    checkout, image = valid_mesh(), f"ghcr.io/example/shop:1@sha256:{'1' * 64}"
    settings = written_settings(caller(name="shop"), "web")
    document = module_document("shop", image, replace(settings, mapped={}))
    write({path: blob.decode() for path, blob in module_files(checkout, document).items()})
    deploy()
    rename_api()
    (container,) = document["containers"]
    shop = ExistingModule(
        checkout=valid_mesh(),
        name="shop",
        container=container,
        service="shop",
        node=None,
        environment="production",
    )
    for called in ("api", "backend"):
        assert not shop.revise(ImageOptions(services=[called]), None).files
    revised = shop.revise(ImageOptions(services=["wiki"]), None).files
    requires = read("", revised["modules/shop/module.yaml"])[0]["requires"]
    assert (requires["api"]["service"], "wiki" in requires) == ("backend", True)


def test_rollback_of_a_caller_keeps_the_new_name():
    deploy()
    earlier = valid_mesh()
    rename_api()
    edit(FRONT_MODULE, ["containers", "web", "env", "NEW"], "yes")
    deploy()
    current = valid_mesh()
    restored = with_earlier_config(current, earlier, current.mesh.assignments["front@athens"])
    resolution, refusals = restored.resolve()
    assert not refusals and "NEW" not in restored.mesh.modules["front"].containers["web"].env
    assert resolution.bindings["front@athens", "api"].by == "backend@sparta"


@pytest.mark.rule("C10")
@pytest.mark.parametrize("form", ["text", "json", "markdown"])
def test_webhook_under_the_former_domain_is_not_shown(form):
    edit("mesh.yaml", ["notify"], {"url": "https://ntfy.example.org/tulip"})
    deploy()
    edit("mesh.yaml", ["domain"], "example.net")
    assert ("notify", "url") in [each.at.keys for each in outdated()]
    assert "tulip" not in run("plan", "HEAD", "--format", form)
