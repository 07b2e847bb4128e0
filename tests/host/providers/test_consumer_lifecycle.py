"""The consumer lifecycle on a small real mesh: logins, answers, removal and purge."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from gitmesh.assets import asset
from gitmesh.host.runtimes.container_exec import enter_container
from gitmesh.host.runtimes.files import FilesRuntime
from gitmesh.trust.secret import Secret
from tests.cli.mesh_setup import gitmesh
from tests.host.containers import Podman
from tests.host.fake_store import Store, store
from tests.host.settled_mesh import GITEA, UMAMI
from tests.real import PROJECT, require
from tests.world import DATABASE, World, git

__all__ = ["store"]
pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

HEADER = "var/lib/gitmesh/files/gitea@athens/gitea/opt/gitea/custom/templates/custom/header.tmpl"


def rounds(world: World, count: int) -> None:
    for _ in range(count):
        world.round()
        world.pass_time(60)


def test_login_is_reported_set_only_after_server_accepts_it(store: Store, tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rounds(world, 2)
    store.server.refuse.add("gitea_athens_b")
    assert gitmesh("rotate", DATABASE, "--yes", "--repo", world.mesh).exit_code == 0
    world.commit_push()
    world.deploy()
    refused, is_set = world.round()["sparta"], f"set the login of {DATABASE}"
    assert "refused the login" in refused.failed[0].message and is_set not in refused.new
    store.server.refuse.clear()
    assert is_set in world.pull("sparta").new
    later = [line for _ in range(5) for line in world.round()["sparta"].new if "login of" in line]
    assert later == [f"retired the old login of {DATABASE}"] and "gitea_athens_a" not in store.server.logins


@pytest.mark.rule("D5")
def test_removed_consumer_loses_login_and_purge_deletes_data(store: Store, tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rounds(world, 3)
    assert "gitea_athens_a" in store.server.logins
    store.server.resources["gitea_athens"].append("a row")
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    world.commit_push()
    world.deploy()
    kept = f"postgres@sparta: keeps the login of {DATABASE} until athens reports that it has stopped"
    assert kept in world.pull("sparta").remarks
    assert "gitea_athens_a" in store.server.logins
    world.pull("athens")
    assert f"postgres@sparta: removed the login of {DATABASE} (the data is kept)" in world.pull("sparta").new
    assert store.server.logins == {}
    assert store.server.resources == {"gitea_athens": ["a row"]}
    world.edit("mesh.yaml", ["allow"], {})
    record = json.loads(world.deployed()["record.json"])
    orphans = [id_ for id_, each in record["orphans"].items() if each["kind"] == "resource"]
    world.write("purges.yaml", f"[{', '.join(orphans)}]\n")
    world.commit_push()
    world.deploy()
    world.pull("sparta")
    assert store.server.resources == {}


@pytest.mark.rule("D5", "G8")
def test_only_copy_is_not_purged_during_a_move(store: Store, tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rounds(world, 1)
    old, new = (world.root(node) / "var/lib/mesh/postgres/data" for node in ("sparta", "athens"))
    (old / "precious").write_text("data")
    world.pull("sparta")  # writes the marker
    world.edit(f"assignments/{moved(world)}/postgres.yaml", ["moved"], ["data"])
    world.commit_push("said too early")
    assert world.deploy().refusals == ()
    world.write("purges.yaml", "[o1]\n")
    world.commit_push()
    assert world.deploy().refusals == ()
    rounds(world, 1)
    (held,) = world.pull("sparta").failed
    assert held.subject == "o1" and "kept until postgres@athens is healthy" in held.message
    shutil.copytree(old, new, dirs_exist_ok=True)
    rounds(world, 2)
    assert not old.exists() and (new / "precious").exists()


def replaced(world: World) -> str:
    """Replace sparta with an empty machine and return the node that runs PostgreSQL."""
    shutil.rmtree(world.root("sparta"))
    world.enrol("sparta")
    world.edit("nodes/sparta.yaml", ["keys", "epoch"], 2)
    return "sparta"


def moved(world: World) -> str:
    """Move PostgreSQL to athens and return that node's name."""
    (world.mesh / "assignments/sparta/postgres.yaml").unlink()
    world.write("assignments/athens/postgres.yaml", "as: postgres_sparta\nholds: [mesh-store]\n")
    world.write("assignments/athens/gitea.yaml", "values: {web.name: git.example.org}\n")
    return "athens"


@pytest.mark.rule("D5", "G8")
@pytest.mark.parametrize("change", [replaced, moved])
def test_fresh_server_does_not_recreate_lost_databases(
    store: Store, tmp_path: Path, change: Callable[[World], str]
) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rounds(world, 3)
    assert "gitea_athens" in store.server.resources
    node = change(world)
    store.server.resources.clear()
    store.server.logins.clear()
    at = f"assignments/{node}/postgres.yaml"
    if change is replaced:
        world.commit_push("another machine")
        assert world.deploy().refusals == ()
        rounds(world, 1)
        assert any("--fresh data" in each.message for each in world.pull(node).failed), (
            "its directory is missed"
        )
    world.edit(at, ["fresh"], ["data"])
    world.commit_push("PostgreSQL begins with nothing")
    assert world.deploy().refusals == ()
    rounds(world, 2)
    for _ in range(3):
        (missed,) = [each for each in world.pull(node).failed if each.subject == DATABASE]
        assert "has lost the resource gitea_athens (missing since" in missed.message
        assert missed.message.endswith(": gitmesh assign gitea athens --fresh database")
        rounds(world, 1)
    assert store.server.resources == {}

    world.edit("assignments/athens/gitea.yaml", ["fresh"], ["database"])
    world.commit_push("there is no backup")
    assert world.deploy().refusals == ()
    rounds(world, 1)
    assert not [each for each in world.pull(node).failed if each.subject == DATABASE]
    assert "gitea_athens" in store.server.resources


@pytest.mark.rule("D5")
def test_restored_server_removes_logins_of_former_consumers(store: Store, tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rounds(world, 3)
    logins = dict(store.server.logins)
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    world.commit_push("gitea leaves")
    world.deploy()
    rounds(world, 2)
    assert store.server.logins == {} and logins
    files, backup = world.root("sparta") / "var/lib/mesh", tmp_path / "backup"
    shutil.copytree(files, backup)
    replaced(world)
    shutil.copytree(backup, files)
    world.edit("mesh.yaml", ["allow"], {})
    world.commit_push("another machine, with the data of the backup")
    store.server.logins.update(logins)
    assert world.deploy().refusals == ()
    rounds(world, 3)
    assert store.server.logins == {}
    assert not [each for each in world.pull("sparta").remarks if "gitea" in each]


@pytest.mark.rule("D5")
def test_purged_database_that_reappears_is_reported(store: Store, tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rounds(world, 2)
    logins, resources = dict(store.server.logins), dict(store.server.resources)
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    world.commit_push("gitea leaves")
    world.deploy()
    world.edit("mesh.yaml", ["allow"], {})
    world.write("purges.yaml", f"[{', '.join(json.loads(world.deployed()['record.json'])['orphans'])}]\n")
    world.commit_push("for good")
    world.deploy()
    world.pull("athens")
    world.pull("sparta")
    assert logins and (store.server.logins, store.server.resources) == ({}, {})
    world.write("purges.yaml", "[]\n")
    files, backup = world.root("sparta") / "var/lib/mesh", tmp_path / "backup"
    world.commit_push("it is gone")
    world.deploy()
    shutil.copytree(files, backup)
    replaced(world)
    shutil.copytree(backup, files)
    world.commit_push("another machine, with the data of the backup")
    store.server.logins |= {**logins, "shop_a": ("shop", Secret("GMCANARYshop"))}
    store.server.resources |= resources
    assert world.deploy().refusals == ()
    rounds(world, 2)
    git(world.mesh, "fetch", "-q")
    listed = gitmesh("purge", "--repo", world.mesh).output
    assert "nothing is orphaned" not in listed and "DROP DATABASE gitea_athens" in listed
    assert store.server.resources == resources
    assert set(store.server.logins) == {"shop_a"}, "what the mesh never had stays"
    assert f"gitea_athens of {DATABASE} was purged and is there again" in listed


@pytest.mark.real
@pytest.mark.rule("B12")
@pytest.mark.rule("F4")
@pytest.mark.system
def test_umami_answer_reaches_gitea(
    store: Store,
    tmp_path: Path,
    podman: Podman,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    require(Path("/usr/bin/node").exists(), "no Node.js is installed here (Debian: nodejs)")
    program = asset("mesh-repo-template") / "modules/umami/provision.mjs"
    mounts = {program: "/opt/mesh/provision.mjs", PROJECT / "tests/host/umami.mjs": "/opt/umami.mjs"}
    podman.start("umami", "node", "/opt/umami.mjs", mounts=mounts)

    def enter(self: FilesRuntime, assignment: str, container: str) -> object:
        assert assignment == "umami@sparta"
        return enter_container(container, podman.command)

    monkeypatch.setattr(FilesRuntime, "enter", enter)
    world = World.begin(tmp_path)
    world.write("assignments/sparta/umami.yaml", UMAMI)
    world.write("assignments/athens/gitea.yaml", GITEA)
    world.commit_push()
    world.deploy()
    header = world.root("athens") / HEADER
    for _ in range(8):
        rounds(world, 1)
        if header.exists():
            break
    site = header.read_text().partition('data-website-id="')[2].partition('"')[0]
    assert len(site) == 36
    assert not world.pull("sparta").failed
