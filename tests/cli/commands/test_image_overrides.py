"""An image version per assignment, and its promotion, with a real registry and controller."""

import re
import shlex
import time
from unittest.mock import Mock

import pytest

from gitmesh.app.backup.restored_images import image_resets
from gitmesh.app.edits import catalogues
from gitmesh.app.edits.restore_request import copy_images
from gitmesh.app.images import promotion
from gitmesh.app.images.updates import running_images
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.status import NodeStatus
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import tag_of
from tests.cli.commands.test_rollback import changed_since, deploy, replace_text, roll_back
from tests.cli.healthy_history import assume_healthy
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import serving
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.in_process_git]
SHOP, STAGING = "assignments/athens/shop.yaml", "assignments/athens/staging.yaml"
MODULE = "modules/shop/module.yaml"
DEFINITION = """\
module: shop
containers:
  web: {image: 'IMAGE', versions: {from: '1.0', to: '1.2'}}
  worker: {image: 'IMAGE', versions: {from: '1.0', to: '1.2'}}
jobs:
  migrate: {at: release, like: web, command: [migrate]}
"""


@pytest.fixture
def registry(tmp_path):
    with serving(tmp_path) as found:
        yield found


@pytest.fixture
def world(registry, tmp_path, monkeypatch):
    assume_healthy(monkeypatch)
    digests = [registry.push(f"example/shop:1.{minor}", ["amd64"]) for minor in range(4)]
    made = World.begin(tmp_path, int(time.time()) - 600)
    made.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": registry.address}})
    made.write(MODULE, DEFINITION.replace("IMAGE", f"docker.io/example/shop:1.0@{digests[0]}"))
    made.write(SHOP, "")
    made.write(STAGING, "module: shop\n")
    deploy(made)
    return made


def image(world, arguments, code=0):
    done = gitmesh("image", *arguments.split(), "--format=json", "--repo", world.mesh)
    assert done.exit_code == code, (done.output, done.exception)
    return validated_json("edited", done)


def tags(world, name):
    """Return the tags of web, worker and migrate."""
    mesh = open_mesh(world.mesh).mesh
    return [tag_of(each.image) for each in module_with_images(mesh, mesh.assignments[f"{name}@athens"]).runs]


@pytest.mark.system
def test_set_edits_a_module_or_one_assignment(world):
    image(world, "set staging missing", 1)
    image(world, "set staging other/shop:1.1", 2)
    image(world, "set staging 1.1 --unset", 2)
    assert not changed_since(world, "HEAD")
    image(world, "set staging 1.1 --container web")
    assert (tags(world, "staging"), changed_since(world, "HEAD")) == (["1.1", "1.0", "1.1"], [STAGING])
    result = image(world, "set shop 1.2")
    assert (result["following"], result["overriding"]) == (["shop@athens"], ["staging@athens"])
    image(world, "set shop@athens 1.2")
    assert image(world, "set shop 1.0 --container web", 1)["following"] == []
    image(world, "set staging --unset")
    assert (world.mesh / STAGING).read_text() == "module: shop\n"


def test_pin_reports_an_instances_image_that_a_new_repository_lacks(world, registry):
    image(world, "set staging 1.1")
    registry.push("example/shop:1.1", User="moved")
    pinned = (world.mesh / STAGING).read_text()
    image(world, "pin shop")
    assert (world.mesh / STAGING).read_text() == pinned

    registry.push("other/shop:1.0")
    refused = gitmesh("image", "set", "staging", "other/shop:1.0", "--repo", world.mesh)
    assert MODULE in refused.output
    replace_text(world.mesh / MODULE, "example/shop", "other/shop")
    found = image(world, "pin shop", 1)["images"]
    assert {each["assignment"] for each in found if "error" in each} == {"staging@athens"}
    digest = registry.push("other/shop:1.1", User="rebuilt")
    image(world, "pin shop staging")
    assert digest in (world.mesh / STAGING).read_text()


@pytest.mark.system
def test_pin_update_and_the_weekly_check_start_from_the_override(world):
    world.edit(STAGING, ["images", "web"], "1.1")
    assert image(world, "pin")["result"] == "resolved"
    checked = {(each.module, each.tag) for each in running_images(open_mesh(world.mesh))}
    assert {("shop", "1.0"), ("staging", "1.1")} == {
        each for each in checked if each[0] in ("shop", "staging")
    }
    assert {each["major"] for each in image(world, "update staging")["images"]} == {"1.3"}
    assert (tags(world, "staging"), changed_since(world, "HEAD")) == (["1.2"] * 3, [STAGING])


@pytest.mark.system
def test_promotion_copies_only_a_digest_that_is_reported_healthy(world, registry, monkeypatch):
    image(world, "set shop --from staging", 3)
    tested = image(world, "set staging 1.1")["images"][0]["digest"]
    deploy(world)
    world.round()
    registry.push("example/shop:1.1", User="moved")
    image(world, "set staging 1.2")
    image(world, "set gitea --from staging", 3)

    for state, reason in [
        ("starting", Reason.STARTING),
        ("failed", Reason.UNHEALTHY),
        ("failed", Reason.RELEASE_FAILED),
        ("rolled-back", Reason.ROLLED_BACK),
        ("stopped", None),
        ("stale", None),
    ]:
        conditions = [Condition("staging@athens", reason, "")] if reason else []
        unwell = NodeStatus("athens", assignments={"staging@athens": state}, conditions=conditions)
        with monkeypatch.context() as patch:
            patch.setattr(promotion, "read_report", Mock(return_value=unwell))
            image(world, "set shop --from staging", 3)
    assert changed_since(world, "HEAD") == [STAGING]

    image(world, "set shop --from staging")
    promoted = open_mesh(world.mesh).mesh.assignments["shop@athens"].images
    assert promoted == dict.fromkeys(("web", "worker"), f"1.1@{tested}")


@pytest.mark.system
@pytest.mark.parametrize(("name", "file"), [("shop", SHOP), ("staging", STAGING)])
def test_rollback_and_restore_change_one_assignment(world, name, file):
    first, id_ = open_mesh(world.mesh).mesh, f"{name}@athens"
    deploy(world, "image set shop 1.1")
    current = open_mesh(world.mesh)
    restored = copy_images(current, current.mesh.assignments[id_], first, first.assignments[id_])
    assert roll_back(world, f"{name} --yes")["rollback"]["others"] == []
    assert (tags(world, name), changed_since(world, "HEAD")) == (["1.0"] * 3, [file])
    assert restored == {file: (world.mesh / file).read_bytes()}

    deploy(world)
    deploy(world, f"image set {id_} 1.2")
    roll_back(world, name)
    assert (tags(world, name), changed_since(world, "HEAD")) == (["1.0"] * 3, [file])


@pytest.mark.system
def test_rollback_names_the_command_that_returns_the_whole_module(world):
    def suggestions():
        done = gitmesh("rollback", "shop", "--yes", "--repo", world.mesh)
        assert done.exit_code == 0, done.output
        return re.findall(r"gitmesh image (set .*) --sync$", done.stderr, re.MULTILINE)

    deploy(world, "image set shop 1.1")
    (command,) = suggestions()
    image(world, command)
    assert tags(world, "shop") == tags(world, "staging") == ["1.0"] * 3

    deploy(world)
    deploy(world, "image set shop@athens 1.2")
    assert not suggestions()


def test_restore_names_its_images_and_leaves_no_idle_override(world):
    def restore(earlier):
        before = open_mesh(world.mesh)
        changes = copy_images(before, before.mesh.assignments[id_], earlier, earlier.assignments[id_])
        world.write(SHOP, changes[SHOP].decode())
        after = open_mesh(world.mesh).mesh
        (reset,) = image_resets(before.mesh, after, id_)
        return reset, after.assignments[id_].images

    old, id_ = open_mesh(world.mesh).mesh, "shop@athens"
    image(world, "set shop 1.1")
    new = open_mesh(world.mesh).mesh
    reset, overrides = restore(old)
    assert (tag_of(reset.current), tag_of(reset.restored)) == ("1.1", "1.0") and overrides
    image(world, " ".join(shlex.split(reset.upgrade)[2:-1]))
    assert tags(world, "shop") == ["1.1"] * 3

    restore(old)
    reset, overrides = restore(new)
    assert reset.upgrade is None and not overrides


@pytest.mark.system
def test_a_version_goes_from_a_preview_to_production(world):
    world.edit(STAGING, ["environment"], "staging")
    deploy(world, "image set staging 1.1", "preview staging 12 1.2")
    for target, source in [("staging", "staging-pr-12"), ("shop", "staging")]:
        world.round()
        deploy(world, f"image set {target} --from {source}")
        assert tags(world, target) == ["1.2"] * 3
    roll_back(world, "shop")
    assert (tags(world, "shop"), changed_since(world, "HEAD")) == (["1.0"] * 3, [SHOP])


@pytest.mark.system
def test_promotion_awaits_only_deployments_that_change_the_source(world):
    world.edit(STAGING, ["environment"], "staging")
    deploy(world, "image set staging 1.1")
    world.round()
    for number in (12, 13):
        deploy(world, f"preview staging {number} 1.2")
        image(world, "set shop --from staging")
    image(world, "set shop --from staging-pr-12", 3)
    deploy(world, "image set staging 1.2")
    image(world, "set shop --from staging", 3)
    assert tags(world, "shop") == ["1.1"] * 3


@pytest.mark.system
def test_a_release_that_reaches_no_service_fails(world):
    deploy(world, "image set shop@athens 1.1", "image set staging 1.2")
    for option in ("--sync", "--pr"):
        assert image(world, f"set shop 1.2 {option}", 1)["overriding"] == ["shop@athens"]
        assert not changed_since(world, "origin/main")


@pytest.mark.system
def test_rolling_back_staging_never_changes_production(world):
    world.edit(STAGING, ["environment"], "staging")
    good = deploy(world)
    world.write("values/shop.yaml", "mesh: {env.LEVEL: debug}\n")
    deploy(world, "image set staging 1.1")
    for number in (12, 13):
        deploy(world, f"preview staging {number} 1.2")
    result = roll_back(world, "staging --yes")["rollback"]
    assert (result["others"], len(result["warnings"])) == ([], 1)
    assert (tags(world, "staging"), changed_since(world, "HEAD")) == (["1.0"] * 3, [STAGING])

    replace_text(world.mesh / MODULE, "example/shop", "example/store")
    deploy(world)
    roll_back(world, f"staging --yes --to {good}", 3)


@pytest.mark.system
def test_a_catalogue_update_names_the_overrides_that_it_misses(world, monkeypatch):
    image(world, "set staging 1.1")
    before, warnings = open_mesh(world.mesh), []
    monkeypatch.setattr(catalogues, "warn", warnings.append)
    catalogues.evaluate_change(before, before, ())
    image(world, "set shop 1.2")
    catalogues.evaluate_change(before, open_mesh(world.mesh), ())
    assert ["staging@athens" in each for each in warnings] == [True]


@pytest.mark.system
def test_subjects_name_the_service_and_its_version(world, monkeypatch):
    monkeypatch.setattr("gitmesh.cli.output.sync.sync_with_progress", lambda *_, **__: SyncOutput("", {}, 0))

    def subject():
        done = gitmesh("sync", "--commit", "--repo", world.mesh)
        assert done.exit_code == 0, done.output
        world.deploy(world.pass_time(60))
        return git(world.bare, "log", "-1", "--format=%s", "main")

    image(world, "set staging 1.1")
    assert subject() == "Release staging 1.1"
    image(world, "set shop 1.2")
    assert subject() == "Release shop 1.2"
    roll_back(world, "shop --yes")
    assert subject() == "Roll back to shop 1.0"
    image(world, "set staging 1.2")
    world.edit("mesh.yaml", ["timezone"], "Europe/Athens")
    assert "staging 1.2" in subject()


def test_a_published_image_plans_no_uncommitted_service(world):
    world.write("assignments/athens/unfinished.yaml", "module: shop\n")
    done = gitmesh("image", "set", "shop", "1.1", "--pr", "--repo", world.mesh)
    assert done.exit_code == 0, (done.output, done.exception)
    assert "staging@athens: changed" in done.output and "unfinished@athens: changed" not in done.output
