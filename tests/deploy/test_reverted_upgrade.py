"""An upgrade can be reverted until its image has started (G8)."""

from __future__ import annotations

import re

import pytest

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.refusal import Code
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.files import FilesRuntime
from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]
MODULE, APP = "modules/notes/module.yaml", "notes@athens"
NOTES = f"""\
module: notes
requires:
  data: {{host: directory, owner: '1000:1000', mode: '0750'}}
containers:
  notes:
    image: registry.example.org/notes:1.25.0@sha256:{"0" * 64}
    upgrade: {{minor: automatic}}
    mounts: {{/data: data}}
"""


def push_version(world: World, version: str) -> set[Code]:
    """Push and deploy an image version, and return the refusal codes."""
    digest = version.replace(".", "").ljust(64, "0")
    world.write(MODULE, re.sub(r"1\.25\.0\S+", f"{version}@sha256:{digest}", NOTES))
    world.commit_push(version)
    return {each.code for each in world.deploy().refusals}


def pull(world: World) -> set[Reason]:
    return {each.reason for each in world.pull("athens").conditions if each.subject == APP}


def pull_without_registry(world: World) -> None:
    def fetch(_self: FilesRuntime, _filled: FilledAssignment, _container: str) -> None:
        raise ContainerError("manifest unknown", Reason.IMAGE_UNAVAILABLE)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FilesRuntime, "fetch", fetch)
        assert pull(world) == {Reason.IMAGE_UNAVAILABLE}


@pytest.fixture
def upgrading(world: World) -> World:
    """Version 1.25 runs, and 1.26 is deployed but not pulled."""
    world.write("assignments/athens/notes.yaml", "")
    assert not push_version(world, "1.25.0") and not pull(world)
    assert not push_version(world, "1.26.0")
    return world


def test_revert_is_accepted_once_the_node_reports_the_missing_image(upgrading: World) -> None:
    assert push_version(upgrading, "1.25.0") == {Code.UPGRADE_UNSAID}
    pull_without_registry(upgrading)
    assert not upgrading.deploy().refusals
    assert not pull(upgrading)
    assert not upgrading.deploy().pushed
    audit = gitmesh("audit", "--repo", upgrading.mesh)
    assert audit.exit_code == 0, audit.output


def test_revert_is_refused_again_after_the_image_arrives(upgrading: World) -> None:
    pull_without_registry(upgrading)
    assert upgrading.deploy().pushed and not upgrading.deploy().pushed
    assert not pull(upgrading)
    assert push_version(upgrading, "1.25.0") == {Code.UPGRADE_UNSAID}


def test_node_blocks_a_revert_that_relied_on_an_outdated_report(upgrading: World) -> None:
    ref = "refs/gitmesh/report/athens"
    pull_without_registry(upgrading)
    upgrading.deploy()
    outdated = upgrading.files(ref)
    assert not pull(upgrading)
    upgrading.send(ref, outdated)
    assert not push_version(upgrading, "1.25.0")
    (outcome,) = (each for each in upgrading.pull("athens").outcomes if each.assignment == APP)
    assert outcome.failed and not (outcome.stopped or outcome.started or outcome.changed)

    upgrading.write("assignments/athens/notes.yaml", "moved: [data]\n")
    assert not push_version(upgrading, "1.25.0") and not pull(upgrading), "a backup was restored"
