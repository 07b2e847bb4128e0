"""Run the key and recovery recipes of the how-to guides as written, and check their effects."""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, ROOT_KEY
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import Role
from gitmesh.trust.errors import RESTORE_GUIDE
from gitmesh.trust.keys import AgeKey, SigningKey, read_key
from gitmesh.trust.sshsig import SshKey
from tests.recipe_runner import RecipeRunner, recipes
from tests.world import DATABASE, NODES

pytestmark = pytest.mark.system

SECTIONS = recipes()
CHANGE = "Publish a trust change"
TWO_OF_THREE = "Require multiple approvals"
VAULT = "Move the vault"
"""Run by test_vault_move_recipe.py."""
ALL_RESTORED = "Recover newer secrets"
"""Run by tests/years/test_full_restore.py."""
APPROVE_AND_DEPLOY = """\
# on your machine
gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on bob's machine
git pull -q && gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on the controller
sudo gitmesh deploy
"""


def secrets(house: RecipeRunner) -> dict[str, bytes]:
    """Return the secret files of all nodes, by path."""
    found = (each for node in NODES for each in (house.world.root(node) / "run/gitmesh/secrets").rglob("*"))
    return {str(each): each.read_bytes() for each in found if each.is_file()}


@pytest.fixture(scope="module")
def merged(tmp_path_factory: pytest.TempPathFactory) -> RecipeRunner:
    house = RecipeRunner.begin(tmp_path_factory.mktemp("merged"))
    house.guard()
    return house


@pytest.fixture(scope="module")
def governed(merged: RecipeRunner, tmp_path_factory: pytest.TempPathFactory) -> RecipeRunner:
    house = merged.copied(tmp_path_factory.mktemp("governed"))
    change_trust(house, TWO_OF_THREE)
    house.pull(*NODES)
    return house


@pytest.fixture
def house(merged: RecipeRunner, tmp_path: Path) -> RecipeRunner:
    """A mesh with approval by merge."""
    return merged.copied(tmp_path / "house")


@pytest.fixture
def team(governed: RecipeRunner, tmp_path: Path) -> RecipeRunner:
    """A mesh that two of alice (on "your machine"), bob and carol must approve."""
    return governed.copied(tmp_path / "team")


def run_recipe(house: RecipeRunner, title: str) -> None:
    for block in SECTIONS[title]:
        house.run(block)


def change_trust(house: RecipeRunner, title: str) -> None:
    """Run a recipe that changes the root, then sign it, publish it and pull on every node."""
    run_recipe(house, title)
    run_recipe(house, CHANGE)
    house.pull(*NODES)


def role_of(house: RecipeRunner, *names: str) -> Role:
    """Return a role with these operators' keys and a threshold of two."""
    keys = [(house.home("you") / f"keys/{name}.pub").read_text() for name in names]
    return Role(tuple(str(SshKey.parse(each)) for each in keys), 2)


RECIPE_TESTS: dict[str, Callable[[RecipeRunner], None]] = {}
"""The test of each recipe, by heading."""


def covers_recipe(title: str) -> Callable[[Callable[[RecipeRunner], None]], Callable[[RecipeRunner], None]]:
    def keep(test: Callable[[RecipeRunner], None]) -> Callable[[RecipeRunner], None]:
        RECIPE_TESTS[title] = test
        return test

    return keep


@pytest.mark.rule("F3")
@covers_recipe(TWO_OF_THREE)
def test_switch_to_two_of_three_approval(team: RecipeRunner) -> None:
    house = team
    roles = house.world.trusted_root().roles
    assert roles.approver == roles.root == role_of(house, "alice", "bob", "carol")
    # Neither a merge nor a single signature changes the deploy.
    before = house.world.deployed()["approval.json"]
    house.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "other.example.org")
    house.world.commit_push("another name")
    house.run("""\
# on your machine
gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on the controller
sudo gitmesh deploy
""")
    assert house.world.deployed()["approval.json"] == before
    house.run("""\
# on bob's machine
git pull -q && gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on the controller
sudo gitmesh deploy
""")
    assert b"other.example.org" in house.world.deployed()["nodes/athens/declaration.json"]
    house.run("# on your machine\ngitmesh audit\n")
    assert re.search(
        r"^signed by SHA256:\S+ \(alice\), SHA256:\S+ \(bob\) \(trust root 2\)$", house.said, re.M
    )


@pytest.mark.rule("G14")
@covers_recipe("Replace a node without SSH access")
def test_lost_node_is_replaced(house: RecipeRunner) -> None:
    house.approve_alone()
    run_recipe(house, "Replace a node without SSH access")
    for _ in range(3):
        house.pull("delphi", "sparta")
    old, new = house.world.root("athens"), house.world.root("new-athens")
    assert "athens" in house.world.pull("athens", int(time.time())).stale
    old.rename(old.with_name("stolen"))
    new.rename(old)
    house.pull("athens")
    assert (
        read_key(old / "etc/gitmesh/keys/sign", SigningKey).public_text
        in (house.world.mesh / "nodes/athens.yaml").read_text()
    )


@pytest.mark.rule("G14")
@covers_recipe("Revoke a stolen node")
def test_stolen_node_is_revoked(house: RecipeRunner) -> None:
    house.approve_alone()
    run_recipe(house, "Revoke a stolen node")
    assert DATABASE in house.said
    assert DATABASE in (house.world.mesh / f"rotations.d/{DATABASE}.yaml").read_text()
    house.pull("delphi", "sparta")
    assert "athens" in house.world.pull("athens", int(time.time())).stale
    assert not house.world.refs("refs/gitmesh/sealed/athens")


@pytest.mark.rule("G14")
@covers_recipe("Remove a node")
def test_a_machine_is_retired(house: RecipeRunner) -> None:
    house.approve_alone()
    house.run("""\
# on your machine
gitmesh move gitea@athens delphi
gitmesh assign gitea delphi --moved data
git add -A && git commit -m 'gitea moves' && git push
gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on the controller
sudo gitmesh deploy
""")
    run_recipe(house, "Remove a node")
    deployed = house.world.deployed()
    assert "nodes/athens/slice.json" not in deployed
    assert (
        read_slice(house.world.joined()["nodes/delphi/slice.json"])
        .secrets["gitea@delphi.database"]
        .generation
        == 1
    )


@pytest.mark.rule("F1", "S8")
@covers_recipe("Replace the controller key")
def test_row_08_stolen_controller_key_is_replaced(team: RecipeRunner) -> None:
    key = team.world.root("delphi") / CONTROLLER_KEY
    shutil.copy2(key, stolen := team.home("delphi") / "stolen.key")
    change_trust(team, "Replace the controller key")
    roles = team.world.trusted_root().roles
    assert roles.deployer.keys == (read_key(key, SigningKey).public_text,)
    team.run(f"# on the controller\ngitmesh deploy\n! gitmesh deploy --key {stolen}\n")


@pytest.mark.rule("F1")
@covers_recipe("Resolve a conflict in the trust directory")
def test_concurrent_trust_changes_are_merged(team: RecipeRunner) -> None:
    team.run("""\
# on your machine
gitmesh trust join dave ~/keys/dave.pub --key ~/.ssh/id_ed25519
git add -A && git commit -qm 'dave joins'
# on bob's machine
git pull -q
gitmesh trust leave carol --key ~/.ssh/id_ed25519
git add -A && git commit -qm 'carol leaves' && git push -q
# on your machine
git pull -q --no-rebase && exit 1
gitmesh check && exit 1 || test $? = 3
gitmesh trust show 2>&1 && exit 1 || test $? = 1
git merge --abort
""")
    assert team.said.count("git restore --source=origin/main --staged --worktree trust") == 2, team.said
    run_recipe(team, "Resolve a conflict in the trust directory")
    _, bob, signed = SECTIONS[CHANGE][0].partition("# on bob's machine")
    team.run(bob + signed)
    assert team.world.trusted_root().roles.root == role_of(team, "alice", "bob", "dave")


@covers_recipe("Add an operator")
def test_an_operator_joins(team: RecipeRunner) -> None:
    change_trust(team, "Add an operator")
    roles = team.world.trusted_root().roles
    assert roles.approver == roles.root == role_of(team, "alice", "bob", "carol", "dave")


@pytest.mark.rule("S15")
@covers_recipe("Remove an operator")
def test_row_15_an_operator_leaves(team: RecipeRunner) -> None:
    change_trust(team, "Remove an operator")
    roles = team.world.trusted_root().roles
    assert roles.approver == roles.root == role_of(team, "alice", "bob")
    assert "if one key is lost, the trust root can never be updated" in team.said


@pytest.mark.rule("S15")
@covers_recipe("Replace an operator key")
def test_row_15_an_operators_laptop_is_stolen(team: RecipeRunner) -> None:
    change_trust(team, "Replace an operator key")
    roles = team.world.trusted_root().roles
    assert roles.approver == roles.root == role_of(team, "alice", "bob", "new")


@pytest.mark.rule("C9", "G14")
@covers_recipe("Replace the genesis node")
def test_lost_genesis_node_is_replaced(team: RecipeRunner) -> None:
    for _ in range(3):
        team.pull(*NODES)
    had = secrets(team)
    assert had
    shutil.rmtree(team.world.root("delphi"))
    shutil.rmtree(team.home("delphi"))
    run_recipe(team, "Replace the genesis node")
    for new in (team.world.root("new-delphi"), team.home("new-delphi")):
        new.rename(new.with_name("delphi"))
    run_recipe(team, CHANGE)
    for _ in range(3):
        team.pull(*NODES)
    assert secrets(team) == had
    assert {team.world.pull(each).stale for each in NODES} == {""}


RESET_WITHOUT_VAULT = "Reset without the vault"


@pytest.mark.rule("C9", "S14")
@pytest.mark.parametrize("left", ["nothing", "the recovery key"])
@covers_recipe(RESET_WITHOUT_VAULT)
def test_trust_is_reset_after_losing_the_vault_and_root_keys(house: RecipeRunner, left: str) -> None:
    for _ in range(3):
        house.pull(*NODES)
    had = secrets(house)
    (password,) = [each for each in had if "postgres@sparta" in each]
    shutil.rmtree(house.world.root("delphi"))
    for lost in (house.home("delphi"), house.home("you") / "keys"):
        shutil.rmtree(lost)
    recovers, block = SECTIONS[RESET_WITHOUT_VAULT]
    if left == "the recovery key":
        house.run(recovers + block)
    else:
        (house.home("you") / "recovery.age").unlink()
        begins, push, rest = block.partition("git add -A")
        house.run(f"""\
{begins}sed -i 's/takes: apply}}/takes: apply, source: operator}}/' modules/postgres/module.yaml
gitmesh hand postgres@sparta.superuser --file {password}
{push}{rest}""")
    for new in (house.world.root("new-delphi"), house.home("new-delphi")):
        new.rename(new.with_name("delphi"))
    house.pull("delphi")
    tells = SECTIONS["Reset with a working vault"][0].partition("# on each node\n")[2]
    house.run(f"# on sparta\n{tells}# on athens\n{tells.rstrip()}{' || true' * (left == 'nothing')}\n")
    if left == "nothing":  # gitea's keys were not supplied
        ways_out = "".join(f"{each}\n" for each in re.findall("gitmesh assign .* --fresh .*", house.said))
        assert "--fresh key" in ways_out
        house.run(f"# on your machine\ngit pull -q\n{ways_out}git commit -am 'Other keys' && git push\n")
        house.run("# on the controller\nsudo gitmesh deploy\n")
    for _ in range(3):
        house.pull(*NODES)
    assert {house.world.pull(each, int(time.time())).stale for each in NODES} == {""}
    assert not house.world.pull("athens", int(time.time())).failed
    assert secrets(house)[password] == had[password], "the server runs on, and knows no other"
    assert house.world.trusted_root().version == 1
    assert house.world.refs("refs/gitmesh/backup"), "what the new vault makes is saved"


@pytest.mark.rule("F3", "G1", "S1")
@pytest.mark.parametrize("copy", ["the controller's copy", "no copy"])
@covers_recipe("Resume deployments")
def test_row_01_the_git_host_is_restored(team: RecipeRunner, copy: str) -> None:
    house, bare = team, team.world.bare
    backup = house.world.folder / "backup.git"
    shutil.copytree(bare, backup, symlinks=True)
    for name in ("code", "forge"):
        house.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
        house.world.commit_push(name)
        house.run(APPROVE_AND_DEPLOY)
    for _ in range(3):
        house.pull(*NODES)
    had, newest = secrets(house), house.world.deployed()
    assert had
    shutil.rmtree(bare)
    shutil.copytree(backup, bare, symlinks=True)
    if copy == "no copy":
        for each in (house.world.root("delphi") / "var/lib/gitmesh").glob("controller.*"):
            shutil.rmtree(each) if each.is_dir() else each.unlink()
    house.pull(*NODES)
    assert RESTORE_GUIDE in house.status() and "the same on 2 more nodes" in house.said
    main, signed = SECTIONS["Resume deployments"]
    house.run(main)
    if copy == "no copy":
        house.pull(*NODES)
        assert RESTORE_GUIDE in house.status()
        house.run(signed)
    else:
        assert house.world.deployed() == newest
    for _ in range(2):
        assert {house.world.pull(each, int(time.time())).stale for each in NODES} == {""}
    assert secrets(house) == had
    assert b"forge.example.org" in house.world.deployed()["nodes/athens/declaration.json"]
    house.run("# on your machine\ngit pull && gitmesh approve\n# on the controller\nsudo gitmesh deploy\n")
    assert house.said.endswith("is current; no changes\n")


@pytest.mark.rule("C9")
@covers_recipe("Replace a recovery key")
def test_a_recovery_key_is_lost(team: RecipeRunner) -> None:
    team.names["RECIPIENT"] = AgeKey.generate().public_text
    change_trust(team, "Replace a recovery key")
    assert team.world.trusted_root().recovery.age == (team.names["RECIPIENT"],)


@pytest.mark.rule("S14")
@covers_recipe("Replace the root key")
def test_row_14_a_root_key_is_lost(house: RecipeRunner) -> None:
    house.run("""\
# on your machine
gitmesh trust join alice ~/keys/alice.pub --key ~/keys/root.key
rm ~/keys/root.key
""")
    run_recipe(house, "Replace the root key")
    house.run("""\
# on your machine
git add -A && git commit -m 'Who is trusted' && git push
# on the controller
sudo gitmesh deploy
""")
    house.pull(*NODES)
    assert house.world.trusted_root().roles.root.keys == role_of(house, "alice").keys


@pytest.mark.rule("S14", "G1")
@covers_recipe("Reset with a working vault")
def test_row_14_trust_is_reset_after_losing_the_root_keys(team: RecipeRunner) -> None:
    for _ in range(3):
        team.pull(*NODES)
    had, record = secrets(team), team.world.deployed()["record.json"]
    assert had
    for lost in ("you/keys", "you/.ssh", "bob/.ssh"):
        shutil.rmtree(team.home("you").parent / lost)
    run_recipe(team, "Reset with a working vault")
    for _ in range(2):
        assert {team.world.pull(each, int(time.time())).stale for each in NODES} == {""}
    team.run("# on the controller\nsudo gitmesh deploy\n")
    assert secrets(team) == had and team.world.deployed()["record.json"] == record
    root = team.world.trusted_root()
    assert root.version == 1 and root.roles.merges


@pytest.mark.parametrize("removal", ["true", "git commit -qm 'No roots'"], ids=["staged", "committed"])
def test_trust_reset_rejects_a_removed_key(team: RecipeRunner, removal: str) -> None:
    left = team.world.root("delphi") / ROOT_KEY
    shutil.copy2(team.home("you") / "keys/root.key", left)
    team.run(f"""\
# on the vault's node
git clone -q "$ORIGIN" hellas && cd hellas && git rm -q 'trust/*.root.json' && {removal}
sudo gitmesh genesis 2>&1 || true
test ! -e trust/1.root.json
""")
    assert f"{left} contains a key that trust root 2 removed" in team.said
    team.run(f"# on the vault's node\ncd hellas\n{team.said.rpartition('try: ')[2]}sudo gitmesh genesis\n")
    assert left.read_bytes() != (team.home("you") / "keys/root.key").read_bytes()


def test_node_reports_a_wrong_root_digest(house: RecipeRunner) -> None:
    house.pull("sparta")
    tells = SECTIONS["Reset with a working vault"][0].partition("# on each node\n")[2]
    house.run(f"# on sparta\nROOT={'a' * 64}\n{tells.rstrip()} 2>&1 || test $? = 75\n")
    assert "does not match the sha256 given to this node" in house.said


def test_trust_reset_warns_if_the_store_is_absent(house: RecipeRunner) -> None:
    begins = "git clone -q \"$ORIGIN\" {0} && cd {0} && git rm -q 'trust/*.root.json'\nsudo gitmesh genesis\n"
    warning = "the vault's store is not on this machine"
    house.run(f"# on the vault's node\n{begins.format('hellas')}")
    assert warning not in house.said
    house.run(f"# on the new delphi\n{begins.format('hellas')}")
    assert house.said.count(warning) == 1
    house.run(SECTIONS[RESET_WITHOUT_VAULT][0] + begins.format("recovered"))
    assert house.said.count(warning) == 1


def test_node_that_missed_a_trust_reset_is_reported(house: RecipeRunner) -> None:
    house.pull(*NODES)
    (house.world.root("delphi") / ROOT_KEY).unlink(missing_ok=True)
    begins, _, tells = SECTIONS["Reset with a working vault"][0].partition("# on each node\n")
    house.run(begins)
    other = "trust root 1 on origin is not the one that this node trusts"
    house.world.pull("sparta", int(time.time()))
    assert other in house.status()
    house.run(f"# on sparta\n{tells}")
    assert other not in house.status()
