"""A node that was offline or restored catches up through every trust root (S42, S43)."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.codec import decode_document
from gitmesh.host.node.home import HOME
from gitmesh.trust.counters import Counters
from gitmesh.trust.documents import Role
from gitmesh.trust.keys import SigningKey, read_key
from gitmesh.trust.root import open_root
from tests.host.settled_mesh import FRESH, deployed_files, update_ref_files
from tests.trust.roots import sign_root
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

STATE = f"{HOME}/trust/state.json"
ROOT = f"{HOME}/trust/root.json"


def counters(root: Path) -> Counters:
    return decode_document(Counters, json.loads((root / STATE).read_bytes()), "counters", strict=True)


def renew_root(world: World, old: SigningKey) -> SigningKey:
    """Rotate the root key, deploy a change to athens and return the new key."""
    new, root = SigningKey.generate(), world.trusted_root()
    roles = replace(root.roles, root=Role((new.public_text,), 1))
    version = root.version + 1
    blob = sign_root(replace(root, version=version, issued=world.now, roles=roles), [old, new])
    (world.mesh / f"trust/{version}.root.json").write_bytes(blob)
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"git{version}.example.org")
    world.commit_push()
    world.pass_time(DAY)
    assert world.deploy().refusals == ()
    return new


def three_roots(world: World) -> None:
    key = read_key(world.root("delphi") / "etc/gitmesh/root.key", SigningKey)
    for _ in range(3):
        key = renew_root(world, key)
        world.pull("delphi")


# --- row 43: offline during three root rotations -------------------------------------------------------


@pytest.mark.rule("S43", "F4")
def test_row_43_offline_node_catches_up_through_each_root(world: World, athens: Path) -> None:
    before = counters(athens)
    three_roots(world)
    pulled = world.pull("athens")
    assert (pulled.stale, pulled.failed, pulled.seq) == ("", [], 4)
    after = counters(athens)
    assert (before.root_version, after.root_version) == (1, 4) and after.newest > before.newest
    assert open_root((athens / ROOT).read_bytes()).root.version == 4
    assert "git4.example.org" in (athens / f"{HOME}/files/gitea@athens/gitea.environment").read_text()
    assert world.pull("athens").new == []


@pytest.mark.rule("S43", "F4")
@pytest.mark.parametrize("gone", [2, 3])
def test_row_43_missing_intermediate_root_keeps_current_deploy(world: World, athens: Path, gone: int) -> None:
    three_roots(world)
    before = deployed_files(athens)
    fresh = world.files(FRESH)
    world.send(FRESH, {path: blob for path, blob in fresh.items() if path != f"trust/{gone}.root.json"})
    pulled = world.pull("athens")
    assert pulled.stale and pulled.seq == 1
    assert counters(athens).root_version == gone - 1 and deployed_files(athens) == before
    world.send(FRESH, fresh)
    assert (world.pull("athens").stale, counters(athens).root_version) == ("", 4)


@pytest.mark.rule("S43")
def test_row_43_a_new_node_reaches_the_newest_root_from_the_first(world: World, athens: Path) -> None:
    three_roots(world)
    shutil.rmtree(athens / HOME)
    assert world.pull("athens").stale == ""
    assert counters(athens).root_version == 4


# --- row 42: lost, truncated or outdated state ---------------------------------------------------------


def restore_state(athens: Path, kept: Path) -> None:
    """Replace the node's state with the backup in `kept`."""
    shutil.rmtree(athens / HOME)
    shutil.copytree(kept, athens / HOME, symlinks=True)


@pytest.mark.rule("S42")
def test_row_42_year_old_state_catches_up_and_rejects_old_deploy(
    world: World, athens: Path, tmp_path: Path
) -> None:
    shutil.copytree(athens / HOME, tmp_path / "kept", symlinks=True)
    old = {ref: world.files(ref) for ref in world.refs("refs/gitmesh") if "athens" in ref or ref == FRESH}
    world.pass_time(362 * DAY)
    three_roots(world)
    new = world.files(FRESH)
    assert world.pull("athens").stale == ""
    now, runs = counters(athens), deployed_files(athens)
    restore_state(athens, tmp_path / "kept")
    world.send(FRESH, old[FRESH])
    pulled = world.pull("athens")
    assert "expired" in pulled.stale and counters(athens).deploy.seq == 1
    world.send(FRESH, new)
    assert world.pull("athens").stale == ""
    assert counters(athens) == now and deployed_files(athens) == runs


@pytest.mark.rule("S42")
def test_row_42_lost_root_is_rebuilt_and_lost_counters_reported(world: World, athens: Path) -> None:
    three_roots(world)
    world.pull("athens")
    now, runs = counters(athens), deployed_files(athens)
    (athens / ROOT).unlink()
    assert world.pull("athens").stale == ""
    assert (counters(athens), deployed_files(athens)) == (now, runs)
    shutil.rmtree(athens / f"{HOME}/trust")
    pulled = world.pull("athens")
    assert any("were lost" in each for each in pulled.remarks), pulled.remarks
    assert counters(athens).root_version == 4 and deployed_files(athens) == runs


@pytest.mark.rule("S42")
@pytest.mark.parametrize("blob", [b"", b"{", b'{"payload": "e30="}', b"\xff\x00"])
def test_row_42_corrupt_root_is_reported(world: World, athens: Path, blob: bytes) -> None:
    before = deployed_files(athens)
    (athens / ROOT).write_bytes(blob)
    pulled = world.pull("athens")
    assert pulled.stale or pulled.remarks
    assert deployed_files(athens) == before


@pytest.mark.rule("S42", "S1")
def test_row_42_lost_counters_let_no_expired_deploy_back(world: World, athens: Path) -> None:
    old = dict(world.files(FRESH))
    world.pass_time(15 * DAY)
    world.deploy()
    world.pull("athens")
    runs = deployed_files(athens)
    (athens / STATE).unlink()
    update_ref_files(world, FRESH, deploy_json=old["deploy.json"])
    pulled = world.pull("athens")
    assert "expired" in pulled.stale and deployed_files(athens) == runs
