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
from gitmesh.trust.errors import RESTORED
from gitmesh.trust.keys import AgeKey, SigningKey, read_key
from gitmesh.trust.sshsig import SshKey
from tests.house import House, recipes
from tests.world import DATABASE, NODES

pytestmark = pytest.mark.system

SECTIONS = recipes()
CHANGE = "Publish a trust change"
TWO_OF_THREE = "Require multiple approvals"
VAULT = "Move the vault"
"""Run by test_vault_move_recipe.py."""
ALL_RESTORED = "Recover newer secrets"
"""Run by tests/years/test_all_restored.py."""
SIGNED = """\
# on your machine
gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on bob's machine
git pull -q && gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on the controller
sudo gitmesh deploy
"""


def secrets(house: House) -> dict[str, bytes]:
    """Return the secret files of all nodes, by path."""
    found = (each for node in NODES for each in (house.world.root(node) / "run/gitmesh/secrets").rglob("*"))
    return {str(each): each.read_bytes() for each in found if each.is_file()}


@pytest.fixture(scope="module")
def merged(tmp_path_factory: pytest.TempPathFactory) -> House:
    house = House.begin(tmp_path_factory.mktemp("merged"))
    house.guard()
    return house


@pytest.fixture(scope="module")
def governed(merged: House, tmp_path_factory: pytest.TempPathFactory) -> House:
    house = merged.copied(tmp_path_factory.mktemp("governed"))
    change(house, TWO_OF_THREE)
    house.pull(*NODES)
    return house


@pytest.fixture
def house(merged: House, tmp_path: Path) -> House:
    """A mesh with approval by merge."""
    return merged.copied(tmp_path / "house")


@pytest.fixture
def team(governed: House, tmp_path: Path) -> House:
    """A mesh that two of alice (on "your machine"), bob and carol must approve."""
    return governed.copied(tmp_path / "team")


def procedure(house: House, title: str) -> None:
    for block in SECTIONS[title]:
        house.run(block)


def change(house: House, title: str) -> None:
    """Run a recipe that changes the root, then sign it, publish it and pull on every node."""
    procedure(house, title)
    procedure(house, CHANGE)
    house.pull(*NODES)


def of(house: House, *names: str) -> Role:
    """Return a role with these operators' keys and a threshold of two."""
    keys = [(house.home("you") / f"keys/{name}.pub").read_text() for name in names]
    return Role(tuple(str(SshKey.parse(each)) for each in keys), 2)


RUN: dict[str, Callable[[House], None]] = {}
"""The test of each recipe, by heading."""


def runs(title: str) -> Callable[[Callable[[House], None]], Callable[[House], None]]:
    def keep(test: Callable[[House], None]) -> Callable[[House], None]:
        RUN[title] = test
        return test

    return keep


@pytest.mark.rule("F3")
@runs(TWO_OF_THREE)
def test_from_a_merge_to_two_of_three(team: House) -> None:
    house = team
    roles = house.world.trusted_root().roles
    assert roles.approver == roles.root == of(house, "alice", "bob", "carol")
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
@runs("Replace a node without SSH access")
def test_a_node_is_lost(house: House) -> None:
    house.approve_alone()
    procedure(house, "Replace a node without SSH access")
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
@runs("Revoke a stolen node")
def test_a_node_is_stolen(house: House) -> None:
    house.approve_alone()
    procedure(house, "Revoke a stolen node")
    assert DATABASE in house.said
    assert DATABASE in (house.world.mesh / f"rotations.d/{DATABASE}.yaml").read_text()
    house.pull("delphi", "sparta")
    assert "athens" in house.world.pull("athens", int(time.time())).stale
    assert not house.world.refs("refs/gitmesh/sealed/athens")


@pytest.mark.rule("G14")
@runs("Remove a node")
def test_a_machine_is_retired(house: House) -> None:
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
    procedure(house, "Remove a node")
    deployed = house.world.deployed()
    assert "nodes/athens/slice.json" not in deployed
    assert read_slice(deployed["nodes/delphi/slice.json"]).secrets["gitea@delphi.database"].generation == 1


@pytest.mark.rule("F1", "S8")
@runs("Replace the controller key")
def test_row_08_the_controllers_key_is_stolen(team: House) -> None:
    key = team.world.root("delphi") / CONTROLLER_KEY
    shutil.copy2(key, stolen := team.home("delphi") / "stolen.key")
    change(team, "Replace the controller key")
    roles = team.world.trusted_root().roles
    assert roles.deployer.keys == (read_key(key, SigningKey).public_text,)
    team.run(f"# on the controller\ngitmesh deploy\n! gitmesh deploy --key {stolen}\n")


@pytest.mark.rule("F1")
@runs("Resolve a conflict in the trust directory")
def test_two_change_who_is_trusted_at_once(team: House) -> None:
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
    procedure(team, "Resolve a conflict in the trust directory")
    _, bob, signed = SECTIONS[CHANGE][0].partition("# on bob's machine")
    team.run(bob + signed)
    assert team.world.trusted_root().roles.root == of(team, "alice", "bob", "dave")


@runs("Add an operator")
def test_an_operator_joins(team: House) -> None:
    change(team, "Add an operator")
    roles = team.world.trusted_root().roles
    assert roles.approver == roles.root == of(team, "alice", "bob", "carol", "dave")


@pytest.mark.rule("S15")
@runs("Remove an operator")
def test_row_15_an_operator_leaves(team: House) -> None:
    change(team, "Remove an operator")
    roles = team.world.trusted_root().roles
    assert roles.approver == roles.root == of(team, "alice", "bob")
    assert "if one key is lost, the trust root can never be updated" in team.said


@pytest.mark.rule("S15")
@runs("Replace an operator key")
def test_row_15_an_operators_laptop_is_stolen(team: House) -> None:
    change(team, "Replace an operator key")
    roles = team.world.trusted_root().roles
    assert roles.approver == roles.root == of(team, "alice", "bob", "new")


@pytest.mark.rule("C9", "G14")
@runs("Replace the genesis node")
def test_the_machine_of_genesis_burns(team: House) -> None:
    for _ in range(3):
        team.pull(*NODES)
    had = secrets(team)
    assert had
    shutil.rmtree(team.world.root("delphi"))
    shutil.rmtree(team.home("delphi"))
    procedure(team, "Replace the genesis node")
    for new in (team.world.root("new-delphi"), team.home("new-delphi")):
        new.rename(new.with_name("delphi"))
    procedure(team, CHANGE)
    for _ in range(3):
        team.pull(*NODES)
    assert secrets(team) == had
    assert {team.world.pull(each).stale for each in NODES} == {""}


BURNT = "Reset without the vault"


@pytest.mark.rule("C9", "S14")
@pytest.mark.parametrize("left", ["nothing", "the recovery key"])
@runs(BURNT)
def test_the_machine_of_genesis_burns_with_every_key(house: House, left: str) -> None:
    for _ in range(3):
        house.pull(*NODES)
    had = secrets(house)
    (password,) = [each for each in had if "postgres@sparta" in each]
    shutil.rmtree(house.world.root("delphi"))
    for lost in (house.home("delphi"), house.home("you") / "keys"):
        shutil.rmtree(lost)
    recovers, block = SECTIONS[BURNT]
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
@runs("Resume deployments")
def test_row_01_the_git_host_is_restored(team: House, copy: str) -> None:
    house, bare = team, team.world.bare
    backup = house.world.folder / "backup.git"
    shutil.copytree(bare, backup, symlinks=True)
    for name in ("code", "forge"):
        house.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
        house.world.commit_push(name)
        house.run(SIGNED)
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
    assert RESTORED in house.status() and "the same on 2 more nodes" in house.said
    main, signed = SECTIONS["Resume deployments"]
    house.run(main)
    if copy == "no copy":
        house.pull(*NODES)
        assert RESTORED in house.status()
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
@runs("Replace a recovery key")
def test_a_recovery_key_is_lost(team: House) -> None:
    team.names["RECIPIENT"] = AgeKey.generate().public_text
    change(team, "Replace a recovery key")
    assert team.world.trusted_root().recovery.age == (team.names["RECIPIENT"],)


@pytest.mark.rule("S14")
@runs("Replace the root key")
def test_row_14_a_root_key_is_lost(house: House) -> None:
    house.run("""\
# on your machine
gitmesh trust join alice ~/keys/alice.pub --key ~/keys/root.key
rm ~/keys/root.key
""")
    procedure(house, "Replace the root key")
    house.run("""\
# on your machine
git add -A && git commit -m 'Who is trusted' && git push
# on the controller
sudo gitmesh deploy
""")
    house.pull(*NODES)
    assert house.world.trusted_root().roles.root.keys == of(house, "alice").keys


@pytest.mark.rule("S14", "G1")
@runs("Reset with a working vault")
def test_row_14_too_few_root_keys_are_left(team: House) -> None:
    for _ in range(3):
        team.pull(*NODES)
    had, record = secrets(team), team.world.deployed()["record.json"]
    assert had
    for lost in ("you/keys", "you/.ssh", "bob/.ssh"):
        shutil.rmtree(team.home("you").parent / lost)
    procedure(team, "Reset with a working vault")
    for _ in range(2):
        assert {team.world.pull(each, int(time.time())).stale for each in NODES} == {""}
    team.run("# on the controller\nsudo gitmesh deploy\n")
    assert secrets(team) == had and team.world.deployed()["record.json"] == record
    root = team.world.trusted_root()
    assert root.version == 1 and root.roles.merges


@pytest.mark.parametrize("removal", ["true", "git commit -qm 'No roots'"], ids=["staged", "committed"])
def test_a_new_beginning_takes_up_no_key_that_was_taken_out(team: House, removal: str) -> None:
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


def test_a_node_that_is_told_the_wrong_root_says_so(house: House) -> None:
    house.pull("sparta")
    tells = SECTIONS["Reset with a working vault"][0].partition("# on each node\n")[2]
    house.run(f"# on sparta\nROOT={'a' * 64}\n{tells.rstrip()} 2>&1 || test $? = 75\n")
    assert "does not match the sha256 given to this node" in house.said


def test_a_new_beginning_warns_where_the_store_is_not(house: House) -> None:
    begins = "git clone -q \"$ORIGIN\" {0} && cd {0} && git rm -q 'trust/*.root.json'\nsudo gitmesh genesis\n"
    warning = "the vault's store is not on this machine"
    house.run(f"# on the vault's node\n{begins.format('hellas')}")
    assert warning not in house.said
    house.run(f"# on the new delphi\n{begins.format('hellas')}")
    assert house.said.count(warning) == 1
    house.run(SECTIONS[BURNT][0] + begins.format("recovered"))
    assert house.said.count(warning) == 1


def test_a_node_that_is_left_out_of_a_new_beginning_says_so(house: House) -> None:
    house.pull(*NODES)
    (house.world.root("delphi") / ROOT_KEY).unlink(missing_ok=True)
    begins, _, tells = SECTIONS["Reset with a working vault"][0].partition("# on each node\n")
    house.run(begins)
    other = "trust root 1 on origin is not the one that this node trusts"
    house.world.pull("sparta", int(time.time()))
    assert other in house.status()
    house.run(f"# on sparta\n{tells}")
    assert other not in house.status()
