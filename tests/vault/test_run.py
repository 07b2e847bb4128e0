"""The vault's run within a pull: recipients, delivery order and crashes."""

from __future__ import annotations

import base64
import json
import shutil
from typing import Any

import pytest

from gitmesh.host.pull.pipeline import pull
from gitmesh.trust.documents import SealedHeader
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, SealingKey, SigningKey, raw_signing_key, write_key
from gitmesh.trust.seal import open_sealed
from gitmesh.vault import mailbox
from tests.vault.helpers import (
    OWN,
    PLACE,
    SUPERUSER,
    WHOLE,
    Killed,
    killed_after,
    read_with_sops,
    reset_world,
    sealed_files,
    sealed_secret_ids,
    store_files,
    stored_values,
    unseal,
    usable_secret_ids,
    versions,
)
from tests.world import DATABASE, DAY, World, encoded_forms, git_object_bytes

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

# --- Recipients and delivery order ---


@pytest.mark.smoke
@pytest.mark.rule("C2", "F3")
def test_c55_value_is_sealed_to_exactly_its_declared_nodes(world: World) -> None:
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    parties: dict[str, set[str]] = {}
    for node in ("athens", "sparta", "delphi"):
        declared = json.loads(world.joined()[f"nodes/{node}/declaration.json"])
        for secret in declared.get("secrets", {}):
            parties.setdefault(secret, set()).add(node)
    assert parties[DATABASE] == {"athens", "sparta"} and parties[SUPERUSER] == {"sparta"}
    sealed_to = {
        secret: {node for node in sealed_files(world) if secret in sealed_secret_ids(world, node)}
        for secret in parties
    }
    assert sealed_to == parties
    slice_ = json.loads(world.joined()["nodes/delphi/slice.json"])["secrets"]
    assert {secret: {each["node"] for each in slice_[secret]["recipients"]} for secret in slice_} == parties


@pytest.mark.rule("S56")
@pytest.mark.parametrize("wrong", ["open to others", "gone", "another"])
def test_row_56_invalid_age_key_stops_the_vault_with_a_reason(world: World, wrong: str) -> None:
    key = world.root("delphi") / "etc/gitmesh/vault/age"
    match wrong:
        case "open to others":
            key.chmod(0o644)
            told = "chmod 600"
        case "gone":
            key.unlink()
            told = "gitmesh vault recover"
        case _:
            write_key(key, AgeKey.generate())
            told = "do not match the trust root"
    (failed,) = [each for each in world.pull("delphi").failed if each.subject == "vault"]
    assert told in failed.message and "SECRET-KEY" not in failed.message
    assert sealed_files(world) == {} and not [*world.root("delphi").rglob("_state.json")]


@pytest.mark.smoke
@pytest.mark.rule("D2", "C2")
def test_first_login_reaches_both_parties_but_counts_only_once_it_is_set(world: World) -> None:
    world.pull("delphi")
    assert (sealed_secret_ids(world, "athens"), usable_secret_ids(world, "athens")) == ({*OWN, DATABASE}, OWN)
    assert sealed_secret_ids(world, "sparta") == {DATABASE, SUPERUSER}
    assert sealed_secret_ids(world, "delphi") == set()
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert usable_secret_ids(world, "athens") == {*OWN, DATABASE}
    assert (
        unseal(world, "athens", DATABASE)
        == unseal(world, "sparta", DATABASE)
        == stored_values(world)[DATABASE]
    )


@pytest.mark.rule("C2")
def test_only_the_recipient_can_open_a_sealed_value(world: World) -> None:
    world.pull("delphi")
    blob = sealed_files(world)["sparta"][PLACE]
    said = read_unverified(blob, DocumentKind.SEALED).payload
    header = SealedHeader(**{key: each for key, each in said.items() if key not in ("v", "alg", "ct")})
    vault = raw_signing_key(world.trusted_root().roles.vault.sign)
    for key in (world.installed("athens").seal(), world.installed("delphi").seal(), SealingKey.generate()):
        with pytest.raises(VerificationError):
            open_sealed(blob, header, key, vault)


@pytest.mark.rule("D2")
def test_deleted_confirmation_does_not_undo_delivery(world: World) -> None:
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    before = sealed_files(world)
    world.send("refs/gitmesh/confirms/sparta", None)
    world.pull("delphi")
    assert sealed_files(world) == before


@pytest.mark.smoke
@pytest.mark.rule("S45")
def test_c58_unchanged_mesh_keeps_identical_ciphertext(world: World) -> None:
    world.pull("delphi")
    before, refs, files = sealed_files(world), world.refs("refs/gitmesh/sealed"), store_files(world)
    world.pull("delphi", world.now + 600)
    assert world.deploy(world.pass_time(DAY)).seq == 2
    world.pull("delphi")
    assert (sealed_files(world), world.refs("refs/gitmesh/sealed"), store_files(world)) == (
        before,
        refs,
        files,
    )


def test_deleted_mailbox_files_are_restored(world: World) -> None:
    world.pull("delphi")
    before = sealed_files(world)
    world.send("refs/gitmesh/sealed/athens", None)
    world.send("refs/gitmesh/sealed/sparta", {**before["sparta"], "index.json": b"{}"})
    world.pull("delphi")
    assert sealed_files(world) == before


@pytest.mark.smoke
@pytest.mark.rule("G14")
@pytest.mark.parametrize("epoch", [1, 2])
def test_new_node_keys_reseal_only_that_nodes_secrets(world: World, epoch: int) -> None:
    world.pull("delphi")
    before, values = sealed_files(world), stored_values(world)
    keys = world.root("athens") / "etc/gitmesh/keys"
    for path, key in ((keys / "sign", SigningKey.generate()), (keys / "seal", SealingKey.generate())):
        path.unlink()
        write_key(path, key)
    new = world.installed("athens")
    said = {"sign": new.sign().public_text, "seal": new.seal().public_text, "epoch": epoch}
    world.edit("nodes/athens.yaml", ["keys"], said)
    world.commit_push("athens is replaced")
    world.deploy()
    world.pull("delphi")
    after = sealed_files(world)
    assert after["sparta"] == before["sparta"]
    assert after["athens"].keys() == before["athens"].keys()
    assert all(
        after["athens"][name] != before["athens"][name] for name in before["athens"] if "sealed/" in name
    )
    assert {secret: unseal(world, "athens", secret) for secret in OWN} == {each: values[each] for each in OWN}
    assert stored_values(world) == values


@pytest.mark.smoke
@pytest.mark.rule("G14")
def test_a_revoked_node_gets_nothing(world: World) -> None:
    world.edit("nodes/athens.yaml", ["state"], "revoked")
    world.commit_push("athens was stolen")
    world.deploy()
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert set(sealed_files(world)) == {"sparta"}


@pytest.mark.rule("G14", "C2")
def test_c100_node_that_reuses_a_name_inherits_no_secrets(world: World) -> None:
    world.pull("delphi")
    node, gitea = (world.mesh / each for each in ("nodes/athens.yaml", "assignments/athens/gitea.yaml"))
    said, before = node.read_text(), sealed_files(world)["athens"]
    node.unlink()
    gitea.unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    world.commit_push("athens is given up")
    world.deploy()
    world.pull("delphi")
    assert "athens" not in sealed_files(world)

    shutil.rmtree(world.root("athens"))
    node.write_text(said)
    world.edit("mesh.yaml", ["allow"], {})
    world.enrol("athens")
    world.write("assignments/athens/redis.yaml", "")
    world.commit_push("another machine is called athens")
    assert world.deploy().refusals == ()
    world.pull("delphi")
    after = sealed_files(world)["athens"]
    assert sealed_secret_ids(world, "athens") == {"redis@athens.admin"}
    assert not before.keys() & after.keys() - {"index.json"}
    assert not world.pull("athens").failed


# --- Store and mailbox contents ---


@pytest.mark.rule("C9")
def test_plain_sops_and_the_recovery_key_read_the_store(world: World) -> None:
    world.pull("delphi")
    found: dict[str, str] = {}
    for node in ("athens", "sparta"):
        found |= read_with_sops(world, world.store() / f"{node}.json")
    assert found == stored_values(world)
    assert found.keys() == {*OWN, DATABASE, SUPERUSER}


@pytest.mark.rule("S53", "C10")
def test_row_53_no_git_object_contains_a_secret(world: World) -> None:
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    for pulled in world.round().values():
        assert not [each for each in pulled.failed if "sign in" not in each.message]
    repos = [world.bare, world.mesh / ".git", world.folder / "controller.git"]
    repos += [world.root(node) / "var/lib/gitmesh/git" for node in ("delphi", "sparta", "athens")]
    values = stored_values(world)
    assert len(values) == 6
    for repo in repos:
        held = git_object_bytes(repo)
        assert held.count(b"tree ") >= 1, f"{repo} holds nothing to look at"
        for secret, value in values.items():
            for encoded in encoded_forms(value):
                assert encoded not in held, f"{secret} stands in {repo}"


@pytest.mark.parametrize("before", ["", "x", "xy"])
def test_secret_is_found_in_every_encoding(before: str) -> None:
    value = "GMCANARY/+:value"
    for said in (
        f"{before}{value}",
        base64.b64encode(f"{before}{value}, and more".encode()).decode(),
        f"{before}{value}".encode().hex(),
        f"{before}GMCANARY%2F%2B%3Avalue",
    ):
        assert any(encoded in said.encode() for encoded in encoded_forms(value)), said


# --- Crashes ---


@pytest.mark.rule("S45")
def test_row_45_a_crash_before_publishing_publishes_the_same_bytes_later(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def killed(*_: object, **__: object) -> None:
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(mailbox, "push", killed)
        with pytest.raises(Killed):
            world.pull("delphi")
    assert sealed_files(world) == {}
    values = stored_values(world)
    ready = {
        node: {
            name: blob
            for path, blob in store_files(world).items()
            if (name := path_in_sealed_ref(path, node))
        }
        for node in ("athens", "sparta")
    }
    world.pull("delphi")
    assert sealed_files(world) == ready
    assert stored_values(world) == values
    assert set(versions(world, "sparta").values()) == {1}


def path_in_sealed_ref(path: str, node: str) -> str:
    """Convert a store path to its path in the node's sealed ref, or "" if it has none."""
    head = f"sealed/{node}/"
    return path.removeprefix(head) if path.startswith(head) else ""


@pytest.mark.rule("S41", "S45")
def test_row_41_pull_converges_after_a_crash_at_any_write(
    begun: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    crashed, killed_at = 0, 0
    while True:
        world = reset_world(begun)
        with killed_after(killed_at, monkeypatch):
            try:
                world.pull("delphi")
            except Killed:
                crashed += 1
            else:
                break
        published = sealed_files(world)
        world.pull("delphi")
        values = stored_values(world)
        assert values.keys() == {*OWN, DATABASE, SUPERUSER}
        for node, secrets in (("athens", {*OWN, DATABASE}), ("sparta", {DATABASE, SUPERUSER})):
            assert sealed_secret_ids(world, node) == secrets
            assert set(versions(world, node).values()) == {1}
            assert {each: unseal(world, node, each) for each in secrets} == {
                each: values[each] for each in secrets
            }
        assert all(sealed_files(world)[node] == held for node, held in published.items())
        killed_at += 1
    assert crashed == killed_at >= 9, "two files of the store, its state, five values and two indexes"


@pytest.mark.parametrize("signed", [True, False])
def test_a_deploy_that_lands_during_the_pull_is_no_failure(
    world: World, monkeypatch: pytest.MonkeyPatch, signed: bool
) -> None:
    world.pull("delphi")
    look, before = mailbox.Mailbox.connect, versions(world, "athens")
    world.write("rotations.yaml", "gitea@athens.jwt: 1\n")
    world.commit_push("a rotation")

    def overtaken(*arguments: Any) -> mailbox.Mailbox:
        assert world.deploy(world.pass_time(5)).refusals == ()
        if not signed:
            world.send(WHOLE, {**world.deployed(), "deploy.json": b"{}"})
        return look(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(mailbox.Mailbox, "connect", overtaken)
        failed = [each.message for each in pull(world.installed("delphi"), world.now).failed]
    if signed:
        assert not failed
        assert not world.pull("delphi").failed and versions(world, "athens") != before
    else:
        assert any("does not match the approved digest" in each for each in failed)
