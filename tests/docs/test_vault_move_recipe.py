"""Move the vault as in docs/how-to/recover-vault.md, with and without its old node."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from gitmesh.explain import page
from gitmesh.host.pull.pull_result import PullResult
from tests import recipe_runner as places
from tests.cli.mesh_setup import gitmesh
from tests.docs.test_trust_recipes import CHANGE, SECTIONS, TWO_OF_THREE, VAULT, change_trust, secrets
from tests.recipe_runner import RecipeRunner
from tests.world import NODES, World, git

pytestmark = pytest.mark.system

LEAVE = "gitmesh move gitmesh-vault@athens delphi"


@pytest.fixture(scope="module")
def governed(tmp_path_factory: pytest.TempPathFactory) -> RecipeRunner:
    """A mesh that two of three operators must approve."""
    house = RecipeRunner.begin(tmp_path_factory.mktemp("governed"))
    house.guard()
    change_trust(house, TWO_OF_THREE)
    house.pull(*NODES)
    return house


def pull_messages(pulled: PullResult) -> str:
    return "\n".join([*(each.message for each in pulled.failed), *pulled.remarks, *pulled.new])


def lose_delphi(house: RecipeRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    """Move the controller to another machine, and delete delphi."""
    forge = house.world.root("forge")
    for name in (CONTROLLER_KEY, "etc/gitmesh/node.yaml"):
        (forge / name).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        shutil.copy2(house.world.root("delphi") / name, forge / name)
    monkeypatch.setitem(places.PLACES, "the controller", "forge")
    shutil.rmtree(house.world.root("delphi"))


@pytest.mark.rule("C9", "S49", "B13")
@pytest.mark.parametrize("lost", [False, True])
def test_row_49_vault_moves_with_or_without_its_old_node(
    lost: bool, governed: RecipeRunner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    house = governed.copied(tmp_path / "house")
    for _ in range(3):
        house.pull(*NODES)
    before, had = house.world.trusted_root().roles.vault, secrets(house)
    assert had
    shutil.copy2(house.home("you") / "recovery.age", house.home("athens") / "recovery.age")
    if lost:
        lose_delphi(house, monkeypatch)
    there = [node for node in NODES if not lost or node != "delphi"]
    names_it, takes_it_up = SECTIONS[VAULT]
    house.run(names_it.partition("# on your machine")[0])
    shutil.copy2(house.home("athens") / "vault.json", house.home("you") / "vault.json")
    house.run("# on your machine" + names_it.partition("# on your machine")[2])
    pushed, bob, signed = SECTIONS[CHANGE][0].partition("# on bob's machine")
    house.run(pushed)
    # The new root must reach main to be signed. Changes that need it cannot be approved until then.
    stood = house.world.deployed()
    house.run("""\
# on your machine
gitmesh approve --key ~/.ssh/id_ed25519 2>&1 && exit 1 || test $? = 3
gitmesh check
# on the controller
sudo gitmesh deploy
""")
    awaited = "the trust root that moves the vault to athens is not signed yet"
    assert house.said.count(awaited) == 2 and house.said.count("gitmesh trust sign --key FILE") >= 2
    assert house.world.deployed()["approval.json"] == stood["approval.json"]
    house.run(bob + signed)
    # A timer may pull before an operator has run the recovery.
    told = "\n".join(pull_messages(house.world.pull(node, int(time.time()))) for node in there)
    assert "gitmesh vault recover" in told
    house.run(takes_it_up)
    after = house.world.trusted_root().roles.vault
    assert (after.node, after.epoch) == ("athens", before.epoch + 1)
    for _ in range(3):
        told += "\n".join(pull_messages(house.world.pull(node, int(time.time()))) for node in there)
    assert "rsync" not in told + house.said + house.status(), "its store comes from the backup alone"
    assert (
        "move-data gitmesh-vault@athens.store (from its backup, restore it with gitmesh vault recover"
        in house.said
    )
    assert {path: each for path, each in had.items() if Path(path).exists()} == secrets(house)
    assert house.world.files("refs/gitmesh/sealed/sparta")
    assert not pull_messages(house.world.pull("athens", int(time.time())))


def test_refusal_page_matches_the_recipe() -> None:
    said = " ".join(page("seat-break-glass").split())
    for command in (
        "vault keys --format json > ~/vault.json",
        "gitmesh trust vault --node",
        "vault recover --key",
    ):
        assert command in "".join(SECTIONS[VAULT])
        assert command in said


@pytest.mark.rule("B13", "B10")
def test_refusal_offers_a_command_to_undo_the_move(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    git(world.mesh, "fetch", "-q")
    gitmesh("move", "--repo", world.mesh, "gitmesh-vault@delphi", "athens")
    told = gitmesh("check", "--repo", world.mesh)
    assert (told.exit_code, LEAVE in told.output) == (3, True), told.output
    gitmesh(*LEAVE.split()[1:], "--repo", world.mesh)
    assert gitmesh("check", "--repo", world.mesh).exit_code == 0
    gitmesh("assign", "--repo", world.mesh, "gitmesh-vault", "athens", "--hold", "mesh-vault")
    told = gitmesh("check", "--repo", world.mesh)
    assert "remove `mesh-vault` from `holds` in assignments/athens/gitmesh-vault.yaml" in told.output


def start_vault_move(house: RecipeRunner, more: str = "") -> None:
    """Push a root that moves the vault to athens and still needs bob's signature."""
    keys, you, names_it = SECTIONS[VAULT][0].partition("# on your machine")
    house.run(keys)
    shutil.copy2(house.home("athens") / "vault.json", house.home("you") / "vault.json")
    house.run(you + names_it + more)
    house.run(SECTIONS[CHANGE][0].partition("# on bob's machine")[0])


@pytest.mark.parametrize("ends", ["revoke athens", "replace athens --token-file ~/token"])
def test_revoked_or_replaced_node_does_not_become_the_vault(ends, governed, tmp_path):
    house = governed.copied(tmp_path / "house")
    before = house.world.trusted_root()
    start_vault_move(house, "gitmesh trust join dave ~/keys/dave.pub\n")
    house.run(f"# on your machine\ngitmesh node {ends} 2>&1\n")
    assert LEAVE in house.said
    house.run(f"# on your machine\n{LEAVE}\ngitmesh trust sign --key ~/.ssh/id_ed25519\n")
    house.run(SECTIONS[CHANGE][0])
    after = house.world.trusted_root()
    assert after.roles.vault == before.roles.vault
    assert len(after.roles.root.keys) == len(before.roles.root.keys) + 1
    assert b'"revoked"' in house.world.deployed()["nodes/athens/slice.json"]


def test_move_to_a_manually_revoked_node_cannot_be_signed(governed, tmp_path):
    house = governed.copied(tmp_path / "house")
    start_vault_move(house)
    house.run("""\
# on bob's machine
git pull && echo 'state: revoked' >> nodes/athens.yaml
gitmesh trust sign --key ~/.ssh/id_ed25519 2>&1 && exit 1 || true
gitmesh node revoke athens
test ! -e trust/next.root.json
""")
    assert "try: gitmesh node revoke athens" in house.said
