"""The edits that put a service on a node of another CPU architecture."""

from collections import defaultdict
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.edits.assignment_edits import set_assignment_value
from gitmesh.app.edits.lost_data import LostService
from gitmesh.app.images.architectures import image_set_command
from gitmesh.app.images.updates import assignment_images
from gitmesh.app.recover import plan as planning
from gitmesh.app.remove_node import lost_preview
from gitmesh.app.remove_node.lost_plan import plan_loss
from gitmesh.app.remove_node.plan import preview_removal
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.status.published import fetch_published
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.backup import Point
from gitmesh.images import registry
from gitmesh.images.update import pin_image
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
IMAGE = f"containers: {{app: {{image: 'docker.io/a/app:1@sha256:{'0' * 64}'}}}}\n"
OWN_IMAGE = f"images: {{app: '2@sha256:{'1' * 64}'}}\n"
MACHINES = {"athens": "x86_64", "delphi": "x86_64", "sparta": "aarch64"}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    world = World.begin(tmp_path_factory.mktemp("architectures"))
    git(world.mesh, "rm", "-rq", "assignments/athens")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    for name, arch in MACHINES.items():
        world.edit(f"nodes/{name}.yaml", ["machine", "arch"], arch)
    world.write("modules/shop/module.yaml", f"module: shop\n{IMAGE}")
    world.write("assignments/athens/shop.yaml", "{}\n")
    world.commit_push()
    assert not world.deploy().refusals
    return world


@pytest.fixture
def main(world):
    return open_mesh(world.mesh).fetched()


def built_for(*architectures):
    return registry.describe_image(f"sha256:{'0' * 64}", {}, architectures)


@pytest.fixture(autouse=True)
def lookup(monkeypatch):
    monkeypatch.setattr(registry, "SKOPEO", "true")
    monkeypatch.setattr(registry, "_inspect", found := Mock(return_value=built_for("amd64")))
    return found


@pytest.mark.parametrize("line", ["move shop {}", "set shop replicas={}", "assign shop@athens --replicas {}"])
def test_image_must_exist_for_a_node_of_another_architecture(world, lookup, line):
    def edit(node):
        code = gitmesh(*line.format(node).split(), "--repo", world.mesh, "--no-sync").exit_code
        is_written = bool(git(world.mesh, "status", "--porcelain"))
        git(world.mesh, "stash", "-qu")
        return code, is_written

    assert edit("delphi") == (0, True) and not lookup.called
    assert edit("sparta") == (3, False)
    lookup.return_value = built_for("amd64", "arm64")
    assert edit("sparta") == (0, True)
    lookup.side_effect = registry.RegistryError("unreachable")
    assert edit("sparta") == (0, True)


def test_replica_needs_its_architecture_in_later_images_and_can_be_removed(main):
    mixed = main.with_files({"assignments/athens/shop.yaml": b"replicas: [delphi, sparta]\n"})
    (line,) = assignment_images(mixed, mixed.mesh.assignments["shop@athens"])
    with pytest.raises(registry.RegistryError):
        pin_image(line, mixed.mesh)
    after = mixed.with_files(set_assignment_value(mixed, "shop@athens", "replicas-", "sparta").changes)
    assert after.mesh.assignments["shop@athens"].replicas == ("delphi",)


def test_planned_removal_is_refused_but_a_lost_node_only_warns(world, main, lookup, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setattr("gitmesh.app.remove_node.plan._query", lambda *_: defaultdict(str))
    monkeypatch.setattr(lost_preview, "check_nodes", lambda *_: ([], []))
    monkeypatch.setattr(lost_preview, "_new_machine_warnings", lambda *_: [])
    (conflict,) = preview_removal(Removal.of(main, "athens", "sparta")).conflicts
    lost = Removal.of(main, "athens", "sparta", is_lost=True)
    preview = lost_preview.preview_loss(
        lost, plan_loss(lost, lambda _: None), fetch_published(world.mesh, None)
    )
    assert not preview.conflicts and conflict in preview.warnings
    lookup.return_value = built_for("amd64", "arm64")
    assert not preview_removal(Removal.of(main, "athens", "sparta")).conflicts


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("machine", "generation", "is_skipped"),
    [("x86_64", 2, True), ("aarch64", 2, False), ("", 2, False), ("x86_64", 1, False), ("aarch64", 1, True)],
)
def test_recovery_skips_only_postgresql_files_of_another_architecture(
    main, monkeypatch, machine, generation, is_skipped
):
    keys = ("former", main.mesh.nodes["sparta"].keys.sign)
    backups = dict.fromkeys(("postgres_sparta", "shop_athens"), keys)
    main = replace(main, record=replace(main.record, backups=backups, architectures={"former": "x86_64"}))
    point = Point(generation=generation, time=1, id="a")
    restore = {"target": "any@delphi", "point": point, "parts": ("data",)}
    services = [LostService(id=each, **restore) for each in ("postgres@sparta", "shop@athens")]
    monkeypatch.setattr(planning, "plan_lost_services", lambda *_, **__: services)
    feasible = Mock(side_effect=lambda _, plan: plan.services)
    monkeypatch.setattr(planning, "feasible_services", feasible)
    monkeypatch.setattr(planning, "old_copy_notes", lambda *_: ())
    monkeypatch.setattr(planning, "is_gone", lambda *_: True)
    fields = {"keys": [], "recovery_key": main.folder, "lost": [], "folder": None, "root_sha256": None}
    options = planning.RecoverOptions(
        url="rest:https://backup.invalid", host="root@new.invalid", address="10.0.0.9", **fields
    )
    plan = planning._plan(options, main, None, 0, ("new.invalid", "22"), machine=machine)
    assert [each.id for each in plan.services if each.refused] == ["postgres@sparta"] * is_skipped
    assert feasible.call_args.args[0].mesh.nodes["delphi"].machine["arch"] == (machine or "x86_64")


@pytest.mark.parametrize(("settings", "name"), [("{}", "shop"), (OWN_IMAGE, "shop@athens")])
def test_refusal_names_the_place_of_the_image(main, settings, name):
    before = main.with_files({"assignments/athens/shop.yaml": settings.encode()})
    moved = f"{settings.removeprefix('{}')}as: shop_athens\n".encode()
    after = before.with_files({"assignments/athens/shop.yaml": None, "assignments/sparta/shop.yaml": moved})
    assert image_set_command(before, after, "shop@sparta").split()[3] == name
