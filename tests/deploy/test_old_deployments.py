"""Plans, approvals and builds start from a deployment that an earlier release published."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.app.checks.plan import plan_revisions
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.converted_files import upgrade_changes
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.service_changes import Snapshot, has_new_settings
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.changes import sensitive_changes
from gitmesh.deploy.content import build_deploy_files, unsigned_files
from gitmesh.deploy.incremental import update_deploy_files
from gitmesh.deploy.snapshots import read_fetched
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_slice
from tests.formats import CURRENT_RELEASE
from tests.world import NODES, World, git
from tests.years.released import RELEASES, unpack

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def archived(release: str, folder: Path) -> World:
    world = unpack(release, folder)
    git(world.mesh, "fetch", "-q")
    return world


def resolve_clone(world: World) -> Resolution:
    resolution, refusals = open_mesh(world.mesh).resolve()
    assert not refusals
    return resolution


def refusals_after_upgrade(world: World) -> list[tuple[Code, str]]:
    world.edit("mesh.yaml", ["gitmesh"], CURRENT_RELEASE)
    return [(each.code, each.subject) for each in open_mesh(world.mesh).resolve()[1]]


@pytest.fixture(params=RELEASES)
def world(request: pytest.FixtureRequest, tmp_path: Path) -> World:
    return archived(request.param, tmp_path)


@pytest.mark.rule("G16")
def test_change_of_format_edits_no_service(world: World) -> None:
    resolution = resolve_clone(world)
    declarations, deployed = build_declarations(resolution), read_fetched(world.mesh, "deploy")
    new = Snapshot(lambda node: declarations[node].assignments, lambda: resolution.record)
    ids = [id_ for each in declarations.values() for id_ in each.assignments]
    assert all(map(deployed.current.spec, ids))
    assert not [id_ for id_ in ids if has_new_settings(id_, deployed.current, new)]


def test_plan_of_the_upgrade_changes_no_service(world: World) -> None:
    assert not plan_revisions(world.mesh, None, None, print).plan.nodes
    for path, blob in upgrade_changes(open_mesh(world.mesh)).items():
        world.write(path, blob.decode())
    plan = plan_revisions(world.mesh, None, None, print).plan
    assert plan.changed == {f"mesh@{node}" for node in NODES}
    assert not plan.risks and not plan.rollout.rollouts


def test_approvers_see_no_new_privilege(world: World) -> None:
    after = build_deploy_files(resolve_clone(world), open_mesh(world.mesh).files)
    changes = sensitive_changes(unsigned_files(world.deployed()), after)
    assert {each.title for each in changes} <= {"settings"}, changes


def test_incremental_build_keeps_no_file_of_an_earlier_release(world: World) -> None:
    resolution, files = resolve_clone(world), open_mesh(world.mesh).files
    for _ in range(2):  # the second build has a memo, as after a deployment that was held
        built = update_deploy_files(resolution, files, world.deployed(), world.folder / "memo", print)
        assert dict(built) == build_deploy_files(resolution, files)


@pytest.mark.rule("I13")
@pytest.mark.parametrize("release", ["0.1.0", "0.2.0"])
def test_unsplit_documents_are_read_without_other_files(release: str, tmp_path: Path) -> None:
    files = archived(release, tmp_path).deployed()
    assert "network.json" not in files
    declaration = read_declaration(files["nodes/sparta/declaration.json"])
    (consumer,) = declaration.assignments["postgres@sparta"].provides["postgres-database"].consumers
    assert consumer.to == "gitea@athens.database"
    assert declaration.hosts.keys() == {f"{node}.hellas.internal" for node in NODES}
    assert consumer.to in read_slice(files["nodes/sparta/slice.json"]).secrets


@pytest.mark.rule("G8")
def test_major_version_is_known_although_the_record_lacks_it(tmp_path: Path) -> None:
    world, path = archived("0.1.0", tmp_path), "modules/postgres/module.yaml"
    assert b'"versions"' not in world.deployed()["record.json"]
    assert not refusals_after_upgrade(world)
    module = (world.mesh / path).read_text()
    world.write(path, module.replace("/postgres:17.", "/postgres:16."))
    assert {code for code, _ in refusals_after_upgrade(world)} == {Code.UPGRADE_UNSAID}
    world.write(path, module.replace("/postgres:17.", "/postgres:18."))
    assert resolve_clone(world).record.transfers, "the nodes migrate the data"


@pytest.mark.rule("G8", "D7")
def test_data_key_is_known_although_the_record_lacks_it(tmp_path: Path) -> None:
    world, path = archived("0.1.0", tmp_path), "modules/gitea/module.yaml"
    assert b'"secrets"' not in world.deployed()["record.json"]
    module = (world.mesh / path).read_text()
    renamed = module.replace("  key:      {", "  signing:  {").replace("${key:value}", "${signing:value}")
    world.write(path, renamed)
    assert refusals_after_upgrade(world) == [(Code.MOVE_UNSAID, "gitea@athens.signing")]
    world.write(path, renamed.replace("takes: never}", "takes: never, was: key}"))
    assert not refusals_after_upgrade(world)
