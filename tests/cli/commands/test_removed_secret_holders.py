"""A removed node or operator receives no new secrets, and exposed secrets are listed (G14)."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.cli.main import cli
from gitmesh.trust.keys import AgeKey
from tests.cli.commands.test_revocation import replace_node_keys, run
from tests.cli.commands.test_secret_exposure import MOVED, deploy, move_gitea, requested_rotations
from tests.cli.mesh_setup import gitmesh
from tests.host.settled_mesh import copy_of
from tests.trust.ssh_operators import operator
from tests.vault.helpers import hand as by_plain_sops
from tests.world import DATABASE, World

pytestmark = [pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G14")]

TOKEN = "gitea@athens.internal"
CAROL = AgeKey.generate().public_text


def hand(world: World, name: str = TOKEN) -> Result:
    return CliRunner().invoke(cli, ["hand", name, "--repo", str(world.mesh)], input="GMCANARYhand0123456789")


def supplied_file(world: World) -> bytes:
    return (world.mesh / f"handed/{TOKEN}.yaml").read_bytes()


def status(world: World) -> str:
    return " ".join(gitmesh("status", "--repo", world.mesh).output.split())


def root_key_option(world: World) -> tuple[str, Path]:
    return "--key", world.root("delphi") / ROOT_KEY


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> World:
    made = World.begin(tmp_path_factory.mktemp("running"))
    deploy(made)
    return made


@pytest.fixture
def world(running: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    made = copy_of(running, tmp_path)
    monkeypatch.setattr("time.time", lambda: float(made.now))
    return made


@pytest.fixture
def handing(world: World) -> World:
    """Return a mesh with one supplied secret and a recovery key for carol."""
    said = {"module": "secret", "source": "operator"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], said)
    run(world, "trust", "join", "carol", CAROL, *root_key_option(world))
    assert hand(world).exit_code == 0
    deploy(world)
    return world


def with_carol(world: World) -> Path:
    """Let either ada or carol approve and sign roots, and return carol's public key file."""
    for name in ("ada", "carol"):
        (world.folder / f"{name}.pub").write_text(operator(world.folder, name).public_text)
        run(world, "trust", "join", name, world.folder / f"{name}.pub")
    run(world, "trust", "approvers", "--threshold", "1", *root_key_option(world))
    return world.folder / "carol.pub"


def approve_and_deploy(world: World) -> str:
    """Commit, approve as ada and deploy. Return the output of `approve`."""
    world.commit_push()
    output = run(world, "approve", "--yes", "--key", world.folder / "ada")
    assert not world.deploy().refusals
    return output


# --- No new secrets for keys that are being removed ---------------------------------------------------


def test_hand_excludes_recovery_key_pending_removal(handing: World) -> None:
    world, before = handing, supplied_file(handing)
    run(world, "trust", "recovery", "--remove", CAROL)
    assert "not encrypted to" in hand(world).output
    assert CAROL.encode() not in supplied_file(world)
    world.commit_push()
    assert world.deploy().held is not None, "the vault would keep it in a store that she opens"
    assert world.deployed()[f"handed/{TOKEN}.yaml"] == before
    run(world, "trust", "sign", *root_key_option(world))
    deploy(world)
    assert "gitmesh hand" not in status(world)


def test_status_reports_secret_encrypted_to_removed_key(handing: World) -> None:
    world = handing
    by_plain_sops(world, TOKEN, "GMCANARYanother0123456789")
    run(world, "trust", "leave", "carol", *root_key_option(world))
    deploy(world)
    assert f"gitmesh hand {TOKEN}" in (said := status(world)) and "carol" in said
    assert hand(world).exit_code == 0
    deploy(world)
    assert "carol" not in status(world)


def test_status_reports_reused_value(handing: World) -> None:
    world = handing

    def says_so() -> bool:
        deploy(world)
        for _ in range(2):
            world.pull("delphi")
        return "reuses an earlier value" in status(world)

    run(world, "trust", "leave", "carol", *root_key_option(world))
    assert not says_so()
    hand(world)
    assert says_so()
    by_plain_sops(world, TOKEN, "GMCANARYanother0123456789")
    assert not says_so()
    hand(world)
    assert says_so(), "also the one before the last"


def test_hand_refuses_revoked_vault(handing: World) -> None:
    world, before = handing, supplied_file(handing)

    def is_refused() -> bool:
        return hand(world).exit_code == 3 and supplied_file(world) == before

    run(world, "node", "revoke", "delphi")
    assert is_refused()
    deploy(world)
    assert f"gitmesh hand {TOKEN}" in status(world)
    replace_node_keys(world, "delphi")
    assert is_refused(), "the root still names the thief's keys"
    public = world.folder / "vault.json"
    public.write_text(gitmesh("vault", "keys", "--root", world.root("athens"), "--format", "json").output)
    run(world, "trust", "vault", "--node", "delphi", "--public", public)
    assert is_refused()
    run(world, "trust", "sign", *root_key_option(world))
    assert hand(world).exit_code == 0
    deploy(world)
    assert hand(world).exit_code == 0


def test_hand_refuses_outdated_trust_root(handing: World) -> None:
    run(handing, "trust", "recovery", "--remove", CAROL, *root_key_option(handing))
    deploy(handing)
    status(handing)
    (handing.mesh / "trust/3.root.json").unlink()
    assert "origin/main" in hand(handing).output


def test_reveal_refuses_operator_pending_removal(world: World) -> None:
    carol = with_carol(world)
    approve_and_deploy(world)
    run(world, "trust", "leave", "carol")
    world.commit_push()
    assert " and 1 of " not in run(world, "approve"), "one signature of those who stay is all that it lacks"
    done = gitmesh("reveal", DATABASE, "--to", carol, "--repo", world.mesh)
    assert done.exit_code == 3 and "carol" in done.output
    world.write("reveals.yaml", f"{DATABASE}: {carol.read_text()}\n")
    assert "(carol, removed by the pending trust root)" in approve_and_deploy(world)
    assert f"gitmesh reveal {DATABASE} --done" in (
        said := run(world, "trust", "sign", *root_key_option(world))
    )
    assert f"gitmesh rotate {DATABASE}" in said
    assert f"gitmesh reveal {DATABASE} --done" in gitmesh("check", "--repo", world.mesh).output


# --- Exposed secrets are listed -----------------------------------------------------------------------


def test_removing_key_lists_revealed_secrets(world: World) -> None:
    carol = with_carol(world)
    run(world, "reveal", DATABASE, "--to", carol)
    approve_and_deploy(world)
    run(world, "reveal", DATABASE, "--done")
    run(world, "trust", "approvers", "--remove", carol)
    output = run(world, "trust", "roots", "--remove", carol, *root_key_option(world))
    rotate = f"gitmesh rotate {DATABASE}"
    assert rotate in output and "git" in output.partition("left to do")[2]
    assert rotate in approve_and_deploy(world)
    assert rotate in status(world)
    run(world, "rotate", DATABASE)
    assert rotate not in approve_and_deploy(world) + status(world)


def test_deleted_node_is_reported_until_revoked(world: World) -> None:
    with_carol(world)
    run(world, "move", "gitea@athens", "delphi")
    run(world, "assign", "gitea", "delphi", "--moved", "data")
    approve_and_deploy(world)
    (world.mesh / "nodes/athens.yaml").unlink()
    assert "gitmesh node revoke athens" in approve_and_deploy(world)
    assert MOVED in (said := status(world)) and "gitmesh node revoke athens" in said
    assert MOVED in run(world, "node", "revoke", "athens")
    assert requested_rotations(world)[MOVED] == 1
    assert "gitmesh node revoke" not in approve_and_deploy(world) + status(world)
    assert gitmesh("node", "revoke", "nowhere", "--repo", world.mesh).exit_code == 2


def test_renamed_node_is_not_treated_as_removed(world: World) -> None:
    move_gitea(world, "athens", "delphi")
    run(world, "node", "rename", "athens", "corinth")
    world.commit_push()
    assert "revoke" not in status(world)
    deploy(world)
    world.write(
        "nodes/corinth.yaml", (world.mesh / "nodes/corinth.yaml").read_text().replace("was: athens\n", "")
    )
    deploy(world)
    assert "revoke" not in status(world)
    (world.mesh / "nodes/corinth.yaml").unlink()
    deploy(world)
    assert MOVED in (said := status(world)) and "gitmesh node revoke corinth" in said


def test_private_key_passed_as_public_key_is_not_echoed(world: World) -> None:
    secret = AgeKey.generate().identity()
    for words in (("join", "carol", secret), ("recovery", "--remove", secret), ("roots", "--remove", secret)):
        done = gitmesh("trust", *words, "--repo", world.mesh)
        assert done.exit_code == 2 and secret not in done.output, words


def test_private_key_passed_as_path_is_not_echoed(world: World) -> None:
    body = "GMCANARY" + "A" * 40
    pem = f"-----BEGIN OPENSSH PRIVATE KEY-----\n{body}\n-----END OPENSSH PRIVATE KEY-----"
    for secret in (
        f"AGE-SECRET-KEY-1{body}",
        f"ed25519-private:a//{body}=",
        pem,
        f"gitmesh-enrol-1:a:{body}",
        f"gitmesh-enrol-2:a:{body}",
    ):
        for words in (
            ("vault", "recover", "--root", world.root("delphi"), "--key", secret),
            ("trust", "renew", "--repo", world.mesh, "--format", "json", "--key", secret),
            ("check", secret),
        ):
            done = gitmesh(*words)
            assert done.exit_code and body not in done.output and "private key" in done.output, words
