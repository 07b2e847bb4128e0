"""Meshes created by earlier releases keep their secrets, logins and data."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.recover.backups import BackupReader
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.notices import NOTICE_TIMING, TEST_KEY
from gitmesh.core.model.format_versions import FORMAT, PREVIOUS_FORMAT
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.revision import altered_revisions, read_revisions
from gitmesh.core.model.wal import LogSnapshot
from gitmesh.deploy.audit import audit
from gitmesh.deploy.remote_state import Origin
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.backup.wal.state import load_target
from gitmesh.host.backup.wal.store import list_logs
from gitmesh.host.pull.transfers import drivers
from gitmesh.repo.git.objects import read_files
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.vault.mailbox import BACKUP
from gitmesh.vault.mesh_archive import BUNDLE
from tests.host.backup.cheap_keys import cheapen_existing_keys
from tests.host.backup.replay_containers import replay_containers
from tests.host.backup.storage_servers import rest_storage
from tests.host.settled_mesh import origin_offline, reboot
from tests.world import NODES, World, git
from tests.years.released import (
    BACKUP_RELEASES,
    BACKUPS,
    CALLER_RELEASES,
    CONTINUOUS,
    CONTINUOUS_RELEASES,
    KEPT,
    LEAD,
    LOGGED_ITEMS,
    PREVIEW,
    RELEASES,
    REPLICA,
    REPLICA_RELEASES,
    SECONDS,
    STAGING,
    STAGING_RELEASES,
    STOPPED,
    STORAGE,
    STORAGE_PORT,
    shop,
    shop_registry,
    unpack,
)
from tests.years.released_alerts import MINUTES_AHEAD, SPARTA, SPARTA_DOWN, alerts_job
from tests.years.released_mesh import ReleasedMesh, run_upgrade, running
from tests.years.replica_operations import MAX_DEPLOYS
from tests.years.simulated_containers import NODE_PROGRAMS, Addresses

pytestmark = pytest.mark.integration

PASSWORD = "GITEA__database__PASSWD__FILE"


def lasting_contents(world: World) -> dict[str, object]:
    """Return each node's host names, consumers, approved secrets and delivered secret files."""
    files, found = world.joined(), dict[str, object]()
    for node in NODES:
        declaration = read_declaration(files[f"nodes/{node}/declaration.json"])
        provisions = [each for spec in declaration.assignments.values() for each in spec.provides.values()]
        found[node] = (
            declaration.hosts,
            [(each.to, each.as_) for provision in provisions for each in provision.consumers],
            read_slice(files[f"nodes/{node}/slice.json"]).secrets,
            {
                path: path.read_bytes()
                for path in world.root(node).glob("run/gitmesh/secrets/*@*/**/*")
                if path.is_file()
            },
        )
    return found


def approval_number(files: Mapping[str, bytes]) -> int:
    return read_unverified(files["approval.json"], DocumentKind.APPROVAL).payload["seq"]


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def house(release: str, tmp_path: Path) -> Iterator[ReleasedMesh]:
    with running(unpack(release, tmp_path)) as mesh:
        yield mesh


@pytest.mark.smoke
def test_deploy_is_in_the_formats_of_its_release_and_its_signatures_pass_an_audit(
    release: str, tmp_path: Path
) -> None:
    world = unpack(release, tmp_path)
    assert json.loads(world.deployed()["record.json"]).get("formats", RELEASES[0]) == release
    report = read_unverified(world.files("refs/gitmesh/report/athens")["report.json"], DocumentKind.REPORT)
    assert report.payload["client"] == release
    house = ReleasedMesh(world, Addresses(), tmp_path)
    result = json.loads(house.run("audit", "--format=json", expect=(0, 1)))
    is_current = release == PREVIOUS_FORMAT
    assert (result["rebuilt"], result["matches"], house.exit_code == 0) == (is_current,) * 3
    assert result["signed"] and not result["differs"]


@pytest.mark.smoke
@pytest.mark.real
@pytest.mark.rule("I13")
def test_upgrading_gitmesh_changes_nothing(house: ReleasedMesh, release: str) -> None:
    refs, secrets = house.world.refs("refs/heads"), house.gitea().secrets()
    containers = house.containers()
    house.settle()
    house.see_through()
    with origin_offline(house.world):
        for node in NODES if release not in STAGING_RELEASES else ():
            reboot(house.world.root(node))
            house.world.pull(node)
    if release in STAGING_RELEASES:
        assert house.containers() == containers
        plan = json.loads(house.run("plan", "--format=json"))
        assert not any(plan[key] for key in ("nodes", "everywhere", "secrets", "data", "differences"))
    assert house.world.refs("refs/heads") == refs
    assert house.gitea().secrets() == secrets
    assert house.gitea().kept() == {KEPT}


@pytest.mark.real
@pytest.mark.in_process_git
def test_one_deployment_migrates_the_mesh_and_restarts_nothing(house: ReleasedMesh) -> None:
    world, containers, contents = house.world, house.containers(), lasting_contents(house.world)
    before = world.deployed()
    assert run_upgrade(house)["result"] == "upgraded"
    after = world.deployed()
    assert json.loads(after["record.json"])["formats"] == FORMAT
    assert approval_number(after) == approval_number(before) + 1
    assert altered_revisions(read_revisions(before), read_revisions(after)) == {}
    assert containers and house.containers() == containers
    assert lasting_contents(world) == contents
    assert house.gitea().kept() == {KEPT}
    assert audit(Origin(world.folder / "auditor.git", world.origin, world.now)).differs == ()


@pytest.mark.real
@pytest.mark.in_process_git
@pytest.mark.parametrize("release", STAGING_RELEASES)
@pytest.mark.system(except_for=[STAGING_RELEASES[-1]])
def test_upgrade_restarts_nothing_and_the_shop_is_then_operated(
    house: ReleasedMesh, release: str, tmp_path: Path
) -> None:
    world, containers = house.world, house.containers()
    result = run_upgrade(house)
    converted = (
        ["assignments/delphi/front.yaml", "modules/front/module.yaml"] if release in CALLER_RELEASES else []
    )
    assert (result["result"], result["files"]) == ("upgraded", sorted(["mesh.yaml", *converted]))
    assert json.loads(world.deployed()["record.json"])["gitmesh"] == __version__
    assert containers and house.containers() == containers
    house.see_through()
    assert not house.runs(STOPPED)
    for each in (STAGING, PREVIEW):
        assert shop(world, each).kept() == {each}

    house.run("resume", STOPPED)
    with shop_registry(tmp_path / "registry"):
        house.run("image", "set", STAGING, "pr-7")
    with shop(world, PREVIEW).session() as session:
        ((database,),) = session.run("SELECT current_database()")
    directory = shop(world, PREVIEW).directory()
    house.run("preview", "shop-staging", "7", "--close")
    house.merge("Resume the shop, release to staging and close the preview")
    house.settle()  # a preview is purged after its node has stopped it
    for each in (STAGING, STOPPED):
        assert shop(world, each).kept() == {each}
    assert b"shop:pr-7@" in world.joined()["nodes/athens/declaration.json"]
    assert not house.runs(PREVIEW) and not directory.exists()
    with shop(world, STAGING).session() as session:
        assert not session.run("SELECT 1 FROM pg_database WHERE datname = :name", name=database)


@pytest.mark.real
@pytest.mark.in_process_git
@pytest.mark.parametrize("release", REPLICA_RELEASES)
@pytest.mark.system(except_for=[REPLICA_RELEASES[-1]])
def test_replica_serves_and_becomes_the_lead(house: ReleasedMesh) -> None:
    def assert_leads(lead: str) -> None:
        house.see_through()
        for each in (LEAD, REPLICA):
            assert shop(house.world, each).kept() == {LEAD, REPLICA}
            assert house.has_jobs(each) is (each == lead)

    house.settle()
    assert_leads(LEAD)
    run_upgrade(house)
    house.run("move", LEAD, node_of(REPLICA))
    house.publish("Swap the copies of the feed")
    for _ in range(MAX_DEPLOYS):  # each confirmation of a node lets the controller publish the next step
        house.settle()
    assert_leads(REPLICA)


@pytest.mark.real
@pytest.mark.in_process_git
@pytest.mark.parametrize("release", REPLICA_RELEASES)
@pytest.mark.system(except_for=[REPLICA_RELEASES[-1]])
def test_alerts_job_continues_its_open_incident(house: ReleasedMesh) -> None:
    """A job that lost its saved state would repeat its test message, or never resolve the alert."""
    house.world.pass_time(60 * (MINUTES_AHEAD - 1))
    with alerts_job(house.world) as job:
        job.network.dead.add(SPARTA)
        assert job.run(1) == {"new": [], "again": [], "over": []}
    run_upgrade(house)
    with alerts_job(house.world) as job:
        job.network.dead.add(SPARTA)
        for pause in (0, NOTICE_TIMING.over):
            house.world.pass_time(pause)
            notices = job.run(1)
            assert not {TEST_KEY, SPARTA_DOWN} & {*notices["new"], *notices["over"]}
        job.network.dead.clear()
        job.run(1)
        house.world.pass_time(NOTICE_TIMING.over)
        assert SPARTA_DOWN in job.run(1)["over"]


@pytest.mark.real
@pytest.mark.rule("G8")
@pytest.mark.system
def test_gitea_moves_and_comes_back(house: ReleasedMesh) -> None:
    secrets = house.gitea().secrets()
    run_upgrade(house)
    for here, there in (("athens", "delphi"), ("delphi", "athens")):
        house.run("move", f"gitea@{here}", there)
        house.merge(f"gitea moves to {there}")
        after = house.gitea(there).secrets()
        assert {name for name in after if after[name] != secrets[name]} <= {PASSWORD}
        assert house.gitea(there).kept() == {KEPT}


@pytest.mark.real
@pytest.mark.rule("G8")
@pytest.mark.system(except_for=[RELEASES[0]])
def test_gitea_moves_to_directories_copied_in_advance(house: ReleasedMesh) -> None:
    secrets, there = house.gitea().secrets(), house.world.root("delphi") / "var/lib/mesh/gitea"
    run_upgrade(house)
    shutil.copytree(house.gitea().directory().parent, there, dirs_exist_ok=True)
    house.run("move", "gitea@athens", "delphi")
    house.run("assign", "gitea", "delphi", "--moved", "data")
    house.merge("gitea moves")
    assert house.gitea("delphi").secrets() == secrets
    assert house.gitea("delphi").kept() == {KEPT}


@pytest.mark.real
@pytest.mark.system(except_for=[RELEASES[0]])
def test_mesh_adopts_new_formats_and_rotates_a_login(house: ReleasedMesh) -> None:
    world, secrets, contents = house.world, house.gitea().secrets(), lasting_contents(house.world)
    run_upgrade(house)
    house.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    house.merge("the first change in its formats")
    assert json.loads(house.world.deployed()["record.json"])["formats"] == FORMAT
    parts = {"network.json", "nodes/sparta/declaration/athens.json", "nodes/delphi/slice/athens.json"}
    assert parts <= world.deployed().keys()
    assert lasting_contents(world) == contents
    assert audit(Origin(world.folder / "auditor.git", world.origin, world.now)).differs == ()
    with origin_offline(world):
        for node in NODES:
            reboot(world.root(node))
            world.pull(node)
    assert lasting_contents(world) == contents
    assert house.gitea().secrets() == secrets
    assert house.gitea().kept() == {KEPT}

    house.run("rotate", "gitea@athens.database")
    house.merge("another password")
    after = house.gitea().secrets()
    assert {name for name in after if after[name] != secrets[name]} == {PASSWORD}
    assert house.gitea().kept() == {KEPT}
    with pytest.raises(RejectedError):
        house.gitea().session("gitea_athens_a", secrets[PASSWORD])


@pytest.mark.real
@pytest.mark.in_process_git
@pytest.mark.parametrize("release", BACKUP_RELEASES)
def test_restore_point_of_a_release_is_restored(release: str, tmp_path: Path, monkeypatch) -> None:
    world = unpack(release, tmp_path, BACKUPS)
    cheapen_existing_keys(monkeypatch, tmp_path / STORAGE)  # the next test opens the original keys
    with running(world) as house, rest_storage(tmp_path / STORAGE, port=STORAGE_PORT):
        shutil.rmtree(house.gitea().directory() / "kept")
        with house.gitea().session() as session:
            session.run("DROP TABLE kept")
        house.gitea().keep("after the backup")
        shops = [STAGING] if release in STAGING_RELEASES else []
        feeds = [LEAD] if release in REPLICA_RELEASES else []
        for each in (*shops, *feeds):
            shop(world, each).keep("after the backup")

        run_upgrade(house)
        for each in ("gitea", *shops, *feeds):
            house.run("restore", each, "--at=latest", "--yes", "--wait=0")
        for _ in range(MAX_DEPLOYS if feeds else 1):  # a replica follows its lead in a later deployment
            house.settle()
        house.see_through()
        assert house.gitea().kept() == {KEPT}
        for each in shops:
            assert shop(world, each).kept() == {each}
        for each in (LEAD, REPLICA) if feeds else ():
            assert shop(world, each).kept() == {LEAD, REPLICA}


@pytest.mark.real
@pytest.mark.in_process_git
@pytest.mark.parametrize("release", CONTINUOUS_RELEASES)
def test_continuous_backup_of_a_release_is_continued_and_restored_to_a_second(
    release: str, tmp_path: Path, monkeypatch
) -> None:
    """The log of 0.6.0 names its base, its earlier batch and its newest snapshot by their short IDs."""
    world = unpack(release, tmp_path, CONTINUOUS)
    seconds = json.loads((tmp_path / SECONDS).read_text())
    cheapen_existing_keys(monkeypatch, tmp_path / STORAGE)
    monkeypatch.setenv("PATH", str(NODE_PROGRAMS), prepend=":")
    monkeypatch.setattr(drivers, "await_image", lambda *_: None)
    with (
        running(world) as house,
        rest_storage(tmp_path / STORAGE, port=STORAGE_PORT),
        replay_containers(monkeypatch, find_postgres()) as replays,
    ):
        # This podman runs the replay, and passes the live server's commands on to the usual one.
        monkeypatch.setattr("tests.years.operated_mesh.NODE_PROGRAMS", replays.parent)
        before = saved_histories(world)
        house.settle()
        after = saved_histories(world)
        assert len(after) > len(before) and len({(each.base.start, each.base.time) for each in after}) == 1

        *wanted, _ = LOGGED_ITEMS
        run_upgrade(house)
        house.run(
            "restore",
            LEAD,
            f"--at={datetime.fromtimestamp(seconds[wanted[-1]], UTC):%FT%TZ}",
            "--yes",
            "--wait=0",
        )
        for _ in range(MAX_DEPLOYS):  # a replica follows its lead in a later deployment
            house.settle()
        house.see_through()
        for each in (LEAD, REPLICA):
            assert shop(world, each).kept() == {LEAD, REPLICA, *wanted}


def saved_histories(world: World) -> list[LogSnapshot]:
    with RootDir(world.root("sparta")) as root:
        return list_logs(load_target(root, "postgres_sparta").repository(root))


@pytest.mark.real
@pytest.mark.parametrize("release", BACKUP_RELEASES)
@pytest.mark.system(except_for=[BACKUP_RELEASES[0], BACKUP_RELEASES[-1]])
def test_recovery_key_opens_the_mesh_backup_of_a_release(release: str, tmp_path: Path) -> None:
    world, clone = unpack(release, tmp_path, BACKUPS), tmp_path / "recovered.git"
    git(world.mesh, "fetch", "-q")
    with rest_storage(tmp_path / STORAGE) as storage:
        reader = BackupReader(storage, world.root("delphi") / "etc/gitmesh/recovery.age")
        reader.fetch_mesh(tmp_path / BUNDLE, "", world.trusted_root().roles.root.keys)
        git(tmp_path, "clone", "-q", "--mirror", BUNDLE, clone.name)
        assert git(clone, "rev-parse", "main") == git(world.bare, "rev-parse", "main")
        secrets = read_files(clone, git(clone, "rev-parse", BACKUP))
        for each in ("gitea@athens", *((STAGING, STOPPED) if release in STAGING_RELEASES else ())):
            assert any(reader.points(secrets, open_mesh(world.mesh).record, each)), each
