"""A vault that skips settled nodes leaves nothing for a full run to do."""

from __future__ import annotations

import os
import random
import shutil
from pathlib import Path
from unittest import mock

import pytest

from gitmesh.host.pull.pipeline import pull
from gitmesh.vault import seal_for_nodes, sops
from gitmesh.vault.seal_for_nodes import load_sealed
from gitmesh.vault.store import Store
from tests.vault.helpers import SUPERUSER, Killed, sealed_files, vault_snapshot, versions
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
EVENTS = ("rotate", "confirm", "delete-ref", "damage-value", "lose-copies", "restore-file", "age")


def settle(world: World) -> list[str]:
    """Pull on the vault's node until nothing changes, and return its remarks."""
    for _ in range(8):
        if not (result := world.pull("delphi")).new:
            return world.pull("delphi").remarks
    raise AssertionError(result.new)


def disturb(world: World, event: str, chance: random.Random, first: dict[str, bytes]) -> None:
    node = chance.choice(["athens", "sparta"])
    ref = f"refs/gitmesh/sealed/{node}"
    match event:
        case "rotate":
            world.write("rotations.yaml", f"{chance.choice([SUPERUSER, 'gitea@athens.jwt'])}: 1\n")
            world.commit_push()
            assert not world.deploy().refusals
        case "confirm":
            world.confirm("sparta", {DATABASE: 1}, seq=world.now)
        case "delete-ref":
            world.send(ref, None)
        case "damage-value":
            files = world.files(ref)
            world.send(ref, {**files, chance.choice(sorted(files.keys() - {"index.json"})): b"{}"})
        case "lose-copies":
            shutil.rmtree(world.store() / "sealed" / node)
        case "restore-file":
            (world.store() / f"{node}.json").write_bytes(first[f"{node}.json"])
        case "age":
            world.deploy(world.pass_time(3 * DAY))


@pytest.mark.parametrize("seed", range(int(os.environ.get("GITMESH_VAULT_HISTORIES", "1"))))
def test_incremental_and_full_runs_agree(world: World, seed: int) -> None:
    world.edit("modules/gitea/module.yaml", ["requires", "internal", "max-age"], "2d")
    world.commit_push()
    assert not world.deploy().refusals
    settle(world)
    chance, first = (
        random.Random(seed),
        {each.name: each.read_bytes() for each in world.store().glob("*.json")},
    )
    for event in chance.sample(EVENTS, len(EVENTS)):
        world.pass_time(60)
        disturb(world, event, chance, first)
        remarks, incremental = settle(world), vault_snapshot(world)
        full = pull(world.installed("delphi"), world.now, retry=True)
        assert (full.new, full.remarks, vault_snapshot(world)) == ([], remarks, incremental), event


def test_only_the_changed_node_is_decrypted(world: World) -> None:
    settle(world)
    world.confirm("sparta", {DATABASE: 1})
    with mock.patch.object(sops, "decrypt", wraps=sops.decrypt) as decrypt:
        world.pull("delphi")
    assert decrypt.call_count == 1 and DATABASE in versions(world, "athens")


def test_resent_confirmations_need_no_run_unless_they_are_older(world: World) -> None:
    world.confirm("athens", {}, seq=5)
    remarks = settle(world)
    world.confirm("athens", {}, seq=6)
    with mock.patch.object(Store, "read_state", autospec=True, side_effect=Store.read_state) as read:
        world.pull("delphi")
    assert not read.called
    world.confirm("athens", {}, seq=4)
    assert len(world.pull("delphi").remarks) == len(remarks) + 1


def test_killed_first_run_keeps_the_nodes_that_it_sealed(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def load_until_sparta(location: Path, node: str) -> dict[str, bytes]:
        if node == "sparta":
            raise Killed
        return load_sealed(location, node)

    monkeypatch.setattr(seal_for_nodes, "_CHECKPOINT_SECONDS", 0)
    with mock.patch.object(seal_for_nodes, "load_sealed", load_until_sparta), pytest.raises(Killed):
        world.pull("delphi")
    sealed = load_sealed(world.store(), "athens")
    world.pull("delphi")
    assert sealed_files(world)["athens"] == sealed
