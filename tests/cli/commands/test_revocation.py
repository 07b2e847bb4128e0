"""A revoked node or operator learns no new secrets, in any order of deployment (G14)."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.deploy.agenda import UnsignableError
from gitmesh.trust.keys import AgeKey, SealingKey, SigningKey
from tests.cli.commands.test_secret_exposure import deploy, requested_rotations
from tests.cli.mesh_setup import gitmesh
from tests.deploy.operators import ADA, appoint_approvers, approve, push_web_name
from tests.host.settled_mesh import copy_of
from tests.trust.ssh_operators import operator
from tests.world import DATABASE, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G14")]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> World:
    made = World.begin(tmp_path_factory.mktemp("running"))
    deploy(made)
    made.round()
    return made


@pytest.fixture
def world(running: World, tmp_path: Path) -> World:
    return copy_of(running, tmp_path)


def run(world: World, *arguments: str | Path) -> str:
    done = gitmesh(*arguments, "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    return done.output


def generation(world: World) -> int:
    """Return the deployed generation of Gitea's database password."""
    return int(json.loads(world.joined()["nodes/delphi/slice.json"])["secrets"][DATABASE]["generation"])


def replace_node_keys(world: World, node: str) -> None:
    keys = {"sign": SigningKey.generate().public_text, "seal": SealingKey.generate().public_text, "epoch": 2}
    world.edit(f"nodes/{node}.yaml", ["keys"], keys)
    world.edit(f"nodes/{node}.yaml", ["state"], "active")


@pytest.mark.parametrize("replaced", [False, True])
def test_secrets_are_rotated_again_by_replacement_vault(world: World, replaced: bool) -> None:
    saved = world.refs("refs/gitmesh/backup")
    run(world, "node", "revoke", "delphi")
    deploy(world)
    if replaced:
        replace_node_keys(world, "delphi")
    else:
        run(world, "node", "replace", "delphi", "--token-file", world.folder / "token")
    deploy(world)
    assert not world.pull("delphi").new
    assert world.refs("refs/gitmesh/backup") == saved
    # A thief could have generated the new values with modified software.
    public = world.folder / "vault.json"
    public.write_text(gitmesh("vault", "keys", "--root", world.root("athens"), "--format", "json").output)
    assert DATABASE in run(world, "trust", "vault", "--node", "delphi", "--public", public)
    assert requested_rotations(world)[DATABASE] == 2
    deploy(world)
    assert generation(world) == 1, "the root still names the thief's vault"
    run(world, "trust", "sign", "--key", world.root("delphi") / ROOT_KEY)
    deploy(world)
    assert generation(world) == 2


def test_a_vault_that_only_moves_rotates_nothing(world: World) -> None:
    run(world, "rotate", DATABASE)
    deploy(world)
    public = world.folder / "vault.json"
    public.write_text(gitmesh("vault", "keys", "--root", world.root("athens"), "--format", "json").output)
    run(world, "trust", "vault", "--node", "athens", "--public", public)
    assert requested_rotations(world)[DATABASE] == 1


def test_repeated_leave_reports_a_cancelled_reveal_as_removed(world: World) -> None:
    key, path = AgeKey.generate().public_text, f"reveals.d/{DATABASE}.yaml"
    run(world, "trust", "join", "carol", key, "--key", world.root("delphi") / ROOT_KEY)
    deploy(world)
    run(world, "trust", "leave", "carol")

    def leave_with_request(*options: str) -> str:
        request = world.mesh / path
        request.parent.mkdir(exist_ok=True)
        request.write_text(f"{DATABASE}: {key}\n")
        output = run(world, "trust", "leave", "carol", *options)
        assert not request.exists()
        return output

    assert f"removed {path}" in leave_with_request()
    assert json.loads(leave_with_request("--format", "json"))["wrote"] != path


def test_rotation_waits_for_recovery_key_removal(world: World) -> None:
    key = world.root("delphi") / ROOT_KEY
    run(world, "trust", "join", "carol", AgeKey.generate().public_text, "--key", key)
    deploy(world)
    run(world, "rotate", DATABASE)
    run(world, "trust", "leave", "carol")
    world.commit_push()
    held = world.deploy().held
    assert held is not None and "trust sign" in held.command
    assert generation(world) == 0
    run(world, "trust", "sign", "--key", key)
    deploy(world)
    assert generation(world) == 2, "the first one might have been approved while she could read"


def test_pending_key_removal_blocks_only_rotations(world: World) -> None:
    run(world, "rotate", DATABASE)
    deploy(world)
    appoint_approvers(world, [ADA], 1)
    (old,) = world.trusted_root().recovery.age
    run(world, "trust", "recovery", "--add", AgeKey.generate().public_text, "--remove", old)
    push_web_name(world)
    assert approve(world, ADA).complete
    world.deploy()
    run(world, "rotate", DATABASE)
    world.commit_push()
    with pytest.raises(UnsignableError, match="requests new secrets"):
        approve(world, ADA)


@pytest.mark.parametrize("replaced", [False, True])
def test_revert_does_not_readmit_revoked_node(world: World, replaced: bool) -> None:
    before = git(world.mesh, "rev-parse", "HEAD")
    run(world, "node", "revoke", "athens")
    if replaced:
        replace_node_keys(world, "athens")
    deploy(world)
    world.round()
    git(world.mesh, "checkout", before, "--", "nodes")
    world.commit_push()
    held, epoch = world.deploy().held, 3 if replaced else 2
    assert world.round()["athens"].stale
    assert held is not None and held.refused and f"`epoch: {epoch}`" in held.message
    world.edit("nodes/athens.yaml", ["keys", "epoch"], epoch)
    deploy(world, "it was in the cupboard")
    pulled = world.round()["athens"]
    assert not pulled.stale and not pulled.failed


def test_revoked_keys_are_detected_after_rename(world: World) -> None:
    run(world, "node", "revoke", "athens")
    deploy(world)
    git(world.mesh, "revert", "--no-edit", "HEAD")
    run(world, "node", "rename", "athens", "corinth")
    world.commit_push()
    held = world.deploy().held
    assert "nodes/corinth/slice.json" not in world.deployed()
    assert held is not None and "nodes/corinth.yaml restores keys" in held.message


@pytest.mark.parametrize(("state", "same"), [("revoked", True), ("revoked", False), ("active", True)])
def test_a_node_that_was_removed_comes_back_unless_its_keys_were_revoked(
    world: World, state: str, same: bool
) -> None:
    file = world.mesh / "nodes/thebes.yaml"
    file.write_text("address: 127.0.0.99\nports: {from: 31000, to: 31999}\n")
    replace_node_keys(world, "thebes")
    before = file.read_text()
    world.edit("nodes/thebes.yaml", ["state"], state)
    deploy(world)
    file.unlink()
    deploy(world)
    file.write_text(before)
    if not same:
        replace_node_keys(world, "thebes")
    deploy(world)
    assert ("nodes/thebes/slice.json" in world.deployed()) == (state == "active" or not same)


def test_replaced_machine_cannot_overwrite_mailbox(world: World) -> None:
    replace_node_keys(world, "sparta")
    deploy(world)
    before = world.refs("refs/gitmesh")
    assert world.pull("sparta").stale
    assert world.refs("refs/gitmesh") == before


def test_leave_suggests_replacing_genesis_keys(world: World) -> None:
    root = world.trusted_root()
    run(world, "trust", "join", "carol", AgeKey.generate().public_text)
    run(world, "trust", "join", "bob", bobs := AgeKey.generate().public_text)
    left = run(world, "trust", "leave", "carol").partition("left to do")[2]
    assert f"gitmesh trust recovery --add age1… --remove {root.recovery.age[0]}" in left
    assert f"gitmesh trust roots --remove {root.roles.root.keys[0]}" in left
    assert bobs not in left


def test_repeated_genesis_must_run_on_vault_node(world: World) -> None:
    (world.mesh / "trust/1.root.json").unlink()
    done = gitmesh("genesis", "--repo", world.mesh, "--root", world.root("athens"))
    assert done.exit_code == 1 and "run genesis on delphi" in done.output, done.output
    assert not (world.root("athens") / "etc/gitmesh/vault").exists()


def status_warning(world: World) -> str:
    return str(json.loads(gitmesh("status", "--repo", world.mesh, "--format", "json").stdout)["warning"])


def test_status_warns_of_partial_or_reverted_revocation(world: World) -> None:
    run(world, "node", "revoke", "athens")
    git(world.mesh, "commit", "-m", "stolen", "nodes")
    git(world.mesh, "push", "origin", "main")
    world.deploy()
    assert DATABASE in (said := status_warning(world)) and "gitmesh node revoke athens" in said
    deploy(world)
    assert "athens" not in status_warning(world)
    git(world.mesh, "revert", "--no-edit", "HEAD~")
    git(world.mesh, "push", "origin", "main")
    assert "nodes/athens.yaml restores keys" in status_warning(world)


def test_reverted_join_is_reported_as_missing_root(world: World) -> None:
    key = world.root("delphi") / ROOT_KEY
    git(world.mesh, "fetch", "origin")
    assert "deployed" not in run(world, "trust", "show")
    run(world, "trust", "join", "carol", AgeKey.generate().public_text, "--key", key)
    assert "root 2 is not deployed" in run(world, "trust", "show")
    deploy(world)
    git(world.mesh, "revert", "--no-edit", "HEAD")
    git(world.mesh, "push", "origin", "main")
    assert "this clone is missing trust root 2" in run(world, "trust", "show")
    assert "this clone is missing trust root 2" in run(world, "trust", "show", "--format", "json")
    assert "root 2 was removed" in status_warning(world)


def test_revoked_machine_needs_new_keys_to_enrol(world: World) -> None:
    token, root = world.folder / "token", world.root("athens")
    for each in ("origin", "mailbox"):
        world.edit("mesh.yaml", [each], world.origin)
    run(world, "node", "revoke", "athens")
    given = run(world, "node", "replace", "athens", "--token-file", token)
    (line,) = re.findall(r"gitmesh (enrol .*) --token -$", given, re.MULTILINE)

    def accepted() -> str:
        shown = gitmesh(*line.split(), "--token-file", token, "--no-pull", "--root", root).output
        (fingerprint,) = re.findall(r"[a-z]{5}(?:-[a-z]{5}){4}", shown)
        return gitmesh("node", "accept", "athens", "--fingerprint", fingerprint, "--repo", world.mesh).output

    assert "rm -r /etc/gitmesh/keys" in accepted()
    assert "revoked" in (world.mesh / "nodes/athens.yaml").read_text()
    shutil.rmtree(root / "etc/gitmesh/keys")
    assert "epoch 2" in accepted()
    deploy(world)
    pulled = world.round()["athens"]
    assert not pulled.stale and not pulled.failed


def test_signers_are_warned_of_readded_key(world: World) -> None:
    key, old = world.root("delphi") / ROOT_KEY, AgeKey.generate().public_text
    for each in (old, AgeKey.generate().public_text):
        assert "is added again" not in run(world, "trust", "join", "carol", each, "--key", key)
    run(world, "trust", "join", "carol", old)
    assert f"{old} (carol) is added again after trust root 3" in run(world, "trust", "sign", "--key", key)


@pytest.mark.parametrize("node", ["delphi", "athens"])
def test_warns_of_reused_vault_keys(world: World, node: str) -> None:
    public = world.folder / "vault.json"
    public.write_text(gitmesh("vault", "keys", "--root", world.root(node), "--format", "json").output)
    output = run(world, "trust", "vault", "--node", node, "--public", public)
    assert ("reuses a key of the old vault" in output) == (node == "delphi")


def test_replaced_operator_key_leaves_root_role_too(world: World) -> None:
    alice, old, new = (operator(world.folder, each) for each in ("alice", "old", "new"))
    run(world, "trust", "join", "alice", alice.public_text)
    run(world, "trust", "join", "carol", old.public_text)
    key = world.root("delphi") / ROOT_KEY
    run(world, "trust", "approvers", "--threshold", "2", "--roots-stay", "--key", key)
    run(world, "trust", "join", "carol", new.public_text, "--key", key)
    shown = run(world, "trust", "show").partition("deployer")[0]
    assert old.public.fingerprint not in shown and shown.count(new.public.fingerprint) == 2


def test_status_warns_of_uncommitted_rotations(world: World) -> None:
    run(
        world,
        "trust",
        "join",
        "carol",
        AgeKey.generate().public_text,
        "--key",
        world.root("delphi") / ROOT_KEY,
    )
    deploy(world)
    run(world, "trust", "leave", "carol")
    git(world.mesh, "add", "trust")
    git(world.mesh, "commit", "-m", "carol leaves", "--only", "trust")
    assert "not committed" in status_warning(world)
    world.commit_push()
    assert "not committed" not in status_warning(world)


@pytest.mark.parametrize("command", ["node revoke athens", "trust leave carol"])
@pytest.mark.parametrize("how", ["-m", "-am"])
def test_rotations_are_staged_with_revocation(world, command, how):
    key = world.root("delphi") / ROOT_KEY
    run(world, "trust", "join", "carol", AgeKey.generate().public_text, "--key", key)
    deploy(world)
    assert "git diff --staged" in run(world, *command.split())
    git(world.mesh, "commit", how, "out")
    assert DATABASE in git(world.mesh, "show", "--", "rotations*")
    assert not git(world.mesh, "status", "--porcelain")


def test_a_staged_root_stays_staged_when_it_is_signed(world):
    key = world.root("delphi") / ROOT_KEY
    run(world, "trust", "join", "carol", AgeKey.generate().public_text, "--key", key)
    deploy(world)
    run(world, "trust", "leave", "carol")
    run(world, "trust", "sign", "--key", key)
    git(world.mesh, "commit", "-am", "out")
    assert not git(world.mesh, "status", "--porcelain")


@pytest.mark.parametrize("rewrite", ["commit --amend -m otherwise", "reset --hard HEAD~"])
def test_rewritten_main_requires_anew_option(world, monkeypatch, rewrite):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    alice, bob = (operator(world.folder, name) for name in ("alice", "bob"))
    appoint_approvers(world, [alice, bob], 2)
    run(world, "set", "gitea@athens", "web.name", "wrong.example.org")
    world.commit_push()
    approve(world, alice, bob)
    world.deploy()
    run(world, "approve")  # so that this clone knows the commit that main is about to lose
    git(world.mesh, *rewrite.split())
    git(world.mesh, "push", "--force", "origin", "main")
    refused = gitmesh("approve", "--key", alice.file, "--yes", "--repo", world.mesh)
    assert refused.exit_code == 3 and "main was rewritten" in refused.output
    assert "main was rewritten" in status_warning(world)
    run(world, "approve", "--anew", "--key", alice.file, "--yes")
    assert "warning: main was rewritten" in run(world, "approve", "--key", bob.file, "--yes")
    assert world.deploy().held is None
    assert (b"wrong.example.org" in b"".join(world.deployed().values())) == ("amend" in rewrite)


def test_status_warns_of_uncommitted_pending_root(world):
    run(world, "trust", "join", "carol", AgeKey.generate().public_text)
    assert "next.root.json is not committed" in status_warning(world)
    world.commit_push()
    assert "not committed" not in status_warning(world)
