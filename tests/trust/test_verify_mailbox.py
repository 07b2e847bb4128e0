"""Verifying vault indexes, and the answers and reports of nodes."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.trust.document_bytes import unsigned_bytes
from gitmesh.trust.errors import VerificationReason
from gitmesh.trust.verify import accept_answers, open_slice, verify_answers, verify_index, verify_report
from tests.trust import world
from tests.trust.world import CONTROLLER, DECLARED, FRESH, STRANGER, World, pull, refused


@pytest.mark.rule("S3")
def test_row_03_vault_index_rollback_is_rejected() -> None:
    verified = pull(World().bundle())
    _, seen = verify_index(world.index(seq=5), verified, FRESH)
    refused(VerificationReason.ROLLBACK, lambda: verify_index(world.index(seq=4), verified, seen))
    other = world.index(seq=5, versions={world.PASSWORD: 9})
    refused(VerificationReason.EQUIVOCATION, lambda: verify_index(other, verified, seen))
    _, again = verify_index(world.index(seq=5), verified, seen)
    assert again == seen


@pytest.mark.rule("S3")
def test_row_03_secret_version_rollback_is_rejected() -> None:
    verified = pull(World().bundle())
    _, seen = verify_index(world.index(seq=5, versions={world.PASSWORD: 4}), verified, FRESH)
    error = refused(VerificationReason.ROLLBACK, lambda: verify_index(world.index(seq=6), verified, seen))
    assert world.PASSWORD in error.message


def test_version_counter_survives_secret_removal() -> None:
    verified = pull(World().bundle())
    _, seen = verify_index(world.index(seq=1, versions={world.PASSWORD: 4}), verified, FRESH)
    _, seen = verify_index(world.index(seq=2, secrets={}), verified, seen)
    refused(VerificationReason.ROLLBACK, lambda: verify_index(world.index(seq=3), verified, seen))


@pytest.mark.rule("S3")
def test_row_03_answers_rollback_is_rejected() -> None:
    verified = pull(World().bundle())
    _, seen = verify_answers(world.answers(seq=9), verified, "sparta", FRESH)
    assert seen.answers["sparta"].seq == 9
    error = refused(
        VerificationReason.ROLLBACK, lambda: verify_answers(world.answers(seq=8), verified, "sparta", seen)
    )
    assert "sparta" in error.message
    other = world.answers(seq=9, fields={})
    refused(VerificationReason.EQUIVOCATION, lambda: verify_answers(other, verified, "sparta", seen))


@pytest.mark.rule("S19")
@pytest.mark.rule("F4")
def test_row_19_forged_answers_are_rejected() -> None:
    verified = pull(World().bundle())
    refused(
        VerificationReason.SIGNATURE,
        lambda: verify_answers(world.answers(STRANGER), verified, "sparta", FRESH),
    )
    stray = world.answers(world.SIGN["athens"])
    refused(VerificationReason.SIGNATURE, lambda: verify_answers(stray, verified, "sparta", FRESH))
    refused(
        VerificationReason.EPOCH, lambda: verify_answers(world.answers(epoch=2), verified, "sparta", FRESH)
    )
    other = world.answers(node="delphi")
    refused(VerificationReason.NOT_IN_MESH, lambda: verify_answers(other, verified, "sparta", FRESH))
    refused(
        VerificationReason.NOT_IN_MESH, lambda: verify_answers(world.answers(), verified, "delphi", FRESH)
    )
    turned = world.answers(for_="delphi")
    refused(VerificationReason.NOT_IN_MESH, lambda: verify_answers(turned, verified, "sparta", FRESH))
    refused(
        VerificationReason.MESH,
        lambda: verify_answers(world.answers(mesh="0" * 32), verified, "sparta", FRESH),
    )


@pytest.mark.rule("S19")
def test_row_19_answers_from_unapproved_node_are_rejected() -> None:
    revoked = World()
    revoked.slices["athens"] = world.slice_of("athens", answers_from={})
    verified = pull(revoked.bundle())
    refused(
        VerificationReason.NOT_IN_MESH, lambda: verify_answers(world.answers(), verified, "sparta", FRESH)
    )


@pytest.mark.rule("S20", "B12")
@pytest.mark.parametrize(
    ("fields", "told"),
    [
        ({"site": "abc", "GMCANARYextra": "x"}, "a field that the contract does not define"),
        ({}, "no site"),
        ({"site": 5}, "a value for site that the contract does not allow"),
        ({"site": "ABC"}, "a value for site that the contract does not allow"),
        ({"site": "abc\n"}, "a value for site that the contract does not allow"),
    ],
)
def test_row_20_invalid_answer_does_not_block_valid_answers(fields: object, told: str) -> None:
    verified = pull(World().bundle())
    blob = world.answers(fields={"stats": fields, "search": {"site": "good"}})
    found, _ = verify_answers(blob, verified, "sparta", FRESH)
    taken, refusals = accept_answers(found, DECLARED)
    assert taken == {"app@athens.search": {"site": "good"}}
    (refusal,) = refusals
    assert refusal.why is VerificationReason.FIELDS
    assert refusal.message == f"app@athens.stats: the answer from umami@sparta has {told}"


@pytest.mark.rule("S20", "B12")
def test_row_20_all_wrong_answers_are_named_at_once() -> None:
    found, _ = verify_answers(
        world.answers(fields={"stats": {}, "search": {}}), pull(World().bundle()), "sparta", FRESH
    )
    taken, refusals = accept_answers(found, DECLARED)
    assert taken == {}
    assert [each.message.split(":")[0] for each in refusals] == ["app@athens.search", "app@athens.stats"]


@pytest.mark.rule("F4")
def test_answer_from_wrong_provider_is_ignored() -> None:
    found, _ = verify_answers(world.answers(), pull(World().bundle()), "sparta", FRESH)
    elsewhere = {"app@athens.stats": replace(world.SITE, node="delphi")}
    assert accept_answers(found, elsewhere) == ({}, ())
    assert accept_answers(found, DECLARED)[0] == {"app@athens.stats": {"site": "abc"}}


def test_index_for_another_node_is_rejected() -> None:
    verified = pull(World().bundle())
    swapped = world.index(node="sparta")
    refused(VerificationReason.NOT_IN_MESH, lambda: verify_index(swapped, verified, FRESH))
    refused(VerificationReason.SIGNATURE, lambda: verify_index(world.index(CONTROLLER), verified, FRESH))


def test_report_must_be_signed_by_its_node() -> None:
    mine = world.slice_of("athens")
    found, digest = verify_report(world.report(), mine, world.MESH)
    assert (found.node, len(digest)) == ("athens", 64)
    refused(VerificationReason.SIGNATURE, lambda: verify_report(world.report(STRANGER), mine, world.MESH))
    refused(VerificationReason.EPOCH, lambda: verify_report(world.report(node="sparta"), mine, world.MESH))
    refused(VerificationReason.EPOCH, lambda: verify_report(world.report(epoch=2), mine, world.MESH))
    refused(VerificationReason.MESH, lambda: verify_report(world.report(), mine, "0" * 32))


@pytest.mark.rule("F3")
def test_a_recipients_keys_come_from_its_approved_slice_alone() -> None:
    bundle = World().bundle("sparta")
    vault = pull(bundle, node="sparta")
    theirs = open_slice(vault.approval, "athens", bundle.shard, unsigned_bytes(world.slice_of("athens")))
    assert theirs.seal == world.SEAL["athens"].public_text
    forged = unsigned_bytes(world.slice_of("athens", seal=world.sealing("stranger").public_text))
    refused(VerificationReason.DIGEST, lambda: open_slice(vault.approval, "athens", bundle.shard, forged))
    refused(
        VerificationReason.DIGEST, lambda: open_slice(vault.approval, "athens", bundle.shard, bundle.slice)
    )
    refused(
        VerificationReason.NOT_IN_MESH, lambda: open_slice(vault.approval, "delphi", bundle.shard, forged)
    )
