"""Hostile mailbox entries block no other node, and the vault restores its own refs (S60)."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable

import pytest

from gitmesh.repo.git.transport import RepoError, ResourceLimits
from gitmesh.trust.documents import Confirm
from gitmesh.trust.keys import raw_sealing_key
from gitmesh.vault import mailbox
from tests.repo.git.test_objects import raw_commit, raw_tree
from tests.trust.confirms import seal_confirms
from tests.vault.helpers import (
    OWN,
    SUPERUSER,
    sealed_files,
    stored_values,
    unseal,
    usable_secret_ids,
    versions,
)
from tests.world import DATABASE, DAY, World, git

pytestmark = pytest.mark.integration  # libgit2 1.9.8 cannot copy a malformed tree, so these need real git

THEIRS = "refs/gitmesh/confirms/athens"


def write_raw_ref(world: World, ref: str, *entries: tuple[str, bytes, str]) -> None:
    """Point `ref` at a commit with these tree entries, without validation."""
    git(world.bare, "update-ref", ref, raw_commit(world.bare, raw_tree(world.bare, *entries)))


def blob(world: World, content: bytes) -> str:
    path = world.folder / "blob"
    path.write_bytes(content)
    return git(world.bare, "hash-object", "-w", "--no-filters", str(path))


def twice_in_a_tree(world: World, ref: str) -> None:
    name = blob(world, b"{}")
    write_raw_ref(world, ref, ("100644", b"confirms.json", name), ("100644", b"confirms.json", name))


def a_link(world: World, ref: str) -> None:
    write_raw_ref(world, ref, ("120000", b"confirms.json", blob(world, b"/etc/shadow")))


def out_of_its_folder(world: World, ref: str) -> None:
    write_raw_ref(world, ref, ("40000", b"..", git(world.bare, "mktree", "--missing")))


def too_large(world: World, ref: str) -> None:
    write_raw_ref(world, ref, ("100644", b"confirms.json", blob(world, os.urandom(3 << 20))))


def no_document(world: World, ref: str) -> None:
    world.send(ref, {"confirms.json": b"\xff" * 1000})


def another_file(world: World, ref: str) -> None:
    world.send(ref, {"index.json": b"{}"})


HOSTILE = (twice_in_a_tree, a_link, out_of_its_folder, too_large, no_document, another_file)


@pytest.mark.rule("S60", "G9")
@pytest.mark.parametrize("hostile", HOSTILE, ids=[each.__name__ for each in HOSTILE])
def test_row_60_invalid_confirmations_block_no_other_node(
    world: World, hostile: Callable[[World, str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mailbox, "_FETCH_LIMITS", ResourceLimits(seconds=60, file=1 << 20))
    world.pull("delphi")
    hostile(world, THEIRS)
    world.confirm("sparta", {DATABASE: 1})
    pulled = world.pull("delphi")
    assert usable_secret_ids(world, "athens") == {*OWN, DATABASE}, "sparta's confirm was heard"
    assert [each for each in pulled.remarks if "athens" in each and "confirms" in each]
    assert [each for each in pulled.failed if each.subject == "vault"] == []


@pytest.mark.rule("S60")
@pytest.mark.parametrize("hostile", HOSTILE, ids=[each.__name__ for each in HOSTILE])
def test_row_60_overwritten_sealed_ref_is_restored(
    world: World, hostile: Callable[[World, str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mailbox, "_FETCH_LIMITS", ResourceLimits(seconds=60, file=1 << 20))
    world.pull("delphi")
    before = sealed_files(world)
    hostile(world, "refs/gitmesh/sealed/athens")
    world.pull("delphi")
    assert sealed_files(world) == before


def test_a_mailbox_that_fails_is_not_asked_once_for_each_node(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[int] = []

    def fetch(*arguments: object, **_: object) -> dict[str, str]:
        refs = arguments[2]
        assert isinstance(refs, list)
        asked.append(len(refs))
        raise RepoError("the network is gone")

    there = {f"{mailbox.CONFIRMS}n{number}": "0" * 40 for number in range(400)}
    monkeypatch.setattr(mailbox, "fetch", fetch)
    monkeypatch.setattr(mailbox, "_MAX_FAILED_REFS", 8)
    with pytest.raises(RepoError):
        mailbox.Mailbox(world.folder / "cache.git", world.origin, None, there).fetch(sorted(there))
    assert asked[0] == 400 and len(asked) < 40


@pytest.mark.rule("S49", "G9")
def test_row_49_confirming_unissued_versions_blocks_nothing(world: World) -> None:
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    installed, root = world.installed("athens"), world.trusted_root()
    lie = {each: Confirm("a", (1 << 53) - 1, authenticated=True) for each in (DATABASE, "gitea@athens.key")}
    said = seal_confirms(
        lie,
        root.mesh,
        world.now,
        node="athens",
        epoch=1,
        seq=1,
        key=installed.sign(),
        vault=raw_sealing_key(root.roles.vault.seal),
    )
    world.send(THEIRS, {"confirms.json": said})
    pulled = world.pull("delphi")
    assert len([each for each in pulled.remarks if "never issued" in each]) == 2
    assert usable_secret_ids(world, "athens") == {*OWN, DATABASE}
    assert set(versions(world, "athens").values()) == {1}


@pytest.mark.rule("G14", "F4")
def test_sealed_refs_of_revoked_and_removed_nodes_are_deleted(world: World) -> None:
    world.pull("delphi")
    world.send("refs/gitmesh/sealed/corinth", sealed_files(world)["athens"])
    number = sealed_files(world)["athens"]
    world.edit("nodes/athens.yaml", ["state"], "revoked")
    world.commit_push("athens was stolen")
    world.deploy()
    world.pull("delphi")
    assert set(sealed_files(world)) == {"sparta"}
    assert not [each for each in (world.store() / "sealed/athens").rglob("*") if each.is_file()]
    # When the node returns, its sequence numbers continue.
    world.edit("nodes/athens.yaml", ["state"], "active")
    world.edit("nodes/athens.yaml", ["keys", "epoch"], 2)
    world.commit_push("athens was found")
    world.deploy(world.pass_time(DAY))
    world.pull("delphi")
    assert usable_secret_ids(world, "athens") == OWN
    assert sealed_files(world)["athens"] != number and world.pull("athens").failed == []


@pytest.mark.rule("S45", "S3")
def test_row_45_losing_sealed_files_keeps_values_and_versions(world: World) -> None:
    world.pull("delphi")
    before, refs = sealed_files(world), world.refs("refs/gitmesh/sealed")
    shutil.rmtree(world.store() / "sealed")
    world.pull("delphi")
    assert (sealed_files(world), world.refs("refs/gitmesh/sealed")) == (before, refs)
    # If the mailbox is lost too, the same values are sealed again and numbering continues.
    world.pull("sparta")
    shutil.rmtree(world.store() / "sealed")
    for node in before:
        world.send(f"refs/gitmesh/sealed/{node}", None)
    world.pull("delphi")
    values = stored_values(world)
    for node, secrets in (("athens", OWN), ("sparta", {DATABASE, SUPERUSER})):
        assert all(unseal(world, node, each) == values[each] for each in secrets)
        assert set(versions(world, node).values()) == {1}
    pulled = world.pull("sparta")
    assert [each for each in pulled.failed if "vault" in each.subject] == []
