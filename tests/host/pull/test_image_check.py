"""The weekly image check, from its schedule to `status`, with skopeo and local registries."""

import json
import time
from unittest.mock import Mock

import pytest

from gitmesh import __version__
from gitmesh.app.images.check import check_images
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull import image_check
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import serving
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.real]
HOUR, DAY = 3600, 86400


def deploy(world):
    world.commit_push()
    world.deploy()


def output(world, *arguments):
    return gitmesh(*arguments, "--repo", world.mesh).stdout


def updates(world):
    services = json.loads(output(world, "list", "--format", "json"))["services"]
    return {each["module"]: each["update"] for each in services if "update" in each}


@pytest.mark.system
def test_findings_are_shown_until_the_image_changes(tmp_path):
    world = World.begin(tmp_path, int(time.time()))

    def check():
        assert gitmesh("pull", "--check-images", "--root", world.root("delphi")).exit_code == 0
        return world.pull("delphi", world.pass_time(1))

    with serving(tmp_path) as registry:
        registry.push("library/postgres:18.90")
        registry.push("library/postgres:19.1")
        world.edit(
            "modules/postgres/module.yaml", ["containers", "postgres", "maintained", "18"], "2020-01-01"
        )
        world.edit("mesh.yaml", ["gitmesh"], __version__)
        world.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": registry.address}})
        world.edit("mesh.yaml", ["check-images"], True)
        deploy(world)
        before = world.pull("delphi")
        check()
    assert updates(world) == {"postgres": "18.90"}
    status = output(world, "status")
    assert "gitmesh image update" in status and "gitmesh image outdated" in status
    output(world, "overview", tmp_path / "site")
    assert "18.90" in (tmp_path / "site/index.html").read_text()

    offline = check()
    assert all(each.problem for each in offline.images) and offline.failed == before.failed
    assert updates(world) == {"postgres": "18.90"}

    image = f"docker.io/library/postgres:18.90@sha256:{'a' * 64}"
    world.edit("modules/postgres/module.yaml", ["containers", "postgres", "image"], image)
    deploy(world)
    assert not updates(world)

    world.edit("mesh.yaml", ["check-images"], False)
    deploy(world)
    assert not world.pull("delphi").images


def test_verdicts_reach_status(tmp_path):
    world = World.begin(tmp_path, int(time.time()))
    with serving(tmp_path) as registry:
        for module, tags in {"postgres": ["17.90", "18.1"], "caddy": ["latest"]}.items():
            image = f"docker.io/library/{module}:{tags[0]}@{registry.push_tags(f'library/{module}', tags)}"
            world.edit(f"modules/{module}/module.yaml", ["containers", module, "image"], image)
        world.edit(
            "modules/postgres/module.yaml", ["containers", "postgres", "maintained", "17"], "2999-01-01"
        )
        world.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": registry.address}})
        world.edit("mesh.yaml", ["check-images"], True)
        deploy(world)
        world.pull("delphi")
        check_images(world.root("delphi"), world.now)
    world.pull("delphi", world.pass_time(1))
    nodes = json.loads(output(world, "status", "--format", "json"))["nodes"]
    found = {
        finding["module"]: (finding.get("verdict"), finding.get("major"))
        for node in nodes
        for service in node["assignments"].values()
        for finding in service.get("newer-images", {}).values()
        if "problem" not in finding
    }
    notes = [line for line in output(world, "status").splitlines() if "gitmesh image outdated" in line]
    assert found == {"postgres": ("current", "18.1"), "caddy": ("unknown", None)}
    assert ["caddy" in each for each in notes] == [True]


@pytest.mark.system
def test_only_the_vault_node_starts_checks(world, monkeypatch):
    systemd_run = Mock(side_effect=ContainerError("systemd-run timed out"))
    monkeypatch.setattr(image_check, "has_systemd", lambda _: True)
    monkeypatch.setattr(image_check, "run", systemd_run)
    world.edit("mesh.yaml", ["check-images"], True)
    deploy(world)

    def starts_after(seconds):
        systemd_run.reset_mock()
        world.pass_time(seconds)
        for node in ("delphi", "athens"):
            world.pull(node)
        return systemd_run.call_count

    assert [starts_after(each) for each in (0, HOUR, HOUR, DAY)] == [0, 1, 0, 1]
    check_images(world.root("delphi"), world.now)  # tests cannot reach the registries
    assert [starts_after(each) for each in (HOUR, DAY)] == [0, 1]
    monkeypatch.setattr("gitmesh.app.images.check.find_newer_images", lambda *_: ())
    check_images(world.root("delphi"), world.now)
    assert [starts_after(each) for each in (6 * DAY, DAY)] == [0, 1]
