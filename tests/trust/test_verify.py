"""The order of checks on a node, against the attacks of docs/concepts/threat-model.md."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import unsigned_bytes
from gitmesh.trust.documents import NodeState, Slices
from gitmesh.trust.envelope import DocumentKind, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.verify import Bundle, open_slice_among
from tests.trust import world
from tests.trust.world import CONTROLLER, NOW, STRANGER, World, files_of, pull, refused, signing


def test_valid_bundle_yields_approved_declaration() -> None:
    found = pull(World().bundle())
    assert found.declaration == world.DECLARATION
    assert found.slice == world.slice_of("athens")
    assert (found.counters.deploy.seq, found.counters.approval.seq) == (1, 1)
    assert found.counters.deploy.digest == found.deploy_sha256
    assert found.counters.newest == NOW


def test_bundle_round_trips_through_files() -> None:
    bundle = replace(World().bundle(), roots={2: b"two", 13: b"thirteen"})
    assert Bundle.from_files(files_of(bundle)) == replace(bundle, files=files_of(bundle))
    strange = {f"trust/{name}.root.json": b"" for name in ("0", "01", "x", "", "-1", "²", "1" * 12)}
    assert Bundle.from_files(strange).roots == {}


@pytest.mark.rule("S9")
def test_row_09_mismatched_deploy_and_approval_are_rejected() -> None:
    old, new = World(1, 1).bundle(), World(2, 2).bundle()
    refused(VerificationReason.DIGEST, lambda: pull(replace(new, deploy=old.deploy)))
    refused(VerificationReason.DIGEST, lambda: pull(replace(new, approval=old.approval)))


@pytest.mark.rule("S9")
@pytest.mark.parametrize("part", ["shard", "slice", "declaration"])
def test_row_09_stale_file_in_new_bundle_is_rejected(part: str) -> None:
    other = World()
    other.slices["athens"] = world.slice_of("athens", declaration_sha256="0" * 64, epoch=2)
    old = replace(other.bundle(), declaration=b"{}")
    mixed = replace(World().bundle(), **{part: getattr(old, part)})
    refused(VerificationReason.DIGEST, lambda: pull(mixed))


@pytest.mark.rule("S11")
def test_row_11_change_after_approval_is_rejected() -> None:
    honest = World().bundle()
    evil = canonical.encode({"v": 1, "node": "athens", "text": "something else"})
    refused(VerificationReason.DIGEST, lambda: pull(replace(honest, declaration=evil)))
    mine = world.slice_of("athens", declaration_sha256=canonical.digest(evil))
    refused(
        VerificationReason.DIGEST, lambda: pull(replace(honest, declaration=evil, slice=unsigned_bytes(mine)))
    )
    shard = unsigned_bytes(Slices({"athens": canonical.digest(unsigned_bytes(mine))}))
    forged = replace(honest, declaration=evil, slice=unsigned_bytes(mine), shard=shard)
    refused(VerificationReason.DIGEST, lambda: pull(forged))


@pytest.mark.rule("S11")
@pytest.mark.rule("F1")
@pytest.mark.rule("F3")
def test_row_11_deployer_cannot_approve() -> None:
    operators = [signing("operator 1"), signing("operator 2")]
    start = world.trusted(approvers=operators, threshold=2)
    forged = World()
    forged.slices["athens"] = world.slice_of("athens", grants={"app@athens": ("privileged",)})
    refused(VerificationReason.SIGNATURE, lambda: pull(forged.bundle(), start=start))
    forged.approvers = operators
    assert pull(forged.bundle(), start=start).slice.grants == {"app@athens": ("privileged",)}


@pytest.mark.rule("S13")
def test_row_13_approval_below_threshold_is_rejected() -> None:
    operators = [signing(f"operator {number}") for number in range(3)]
    start = world.trusted(approvers=operators, threshold=2)
    attempt = World()
    for signers in ([operators[0]], [operators[0], operators[0]], [operators[1], CONTROLLER]):
        attempt.approvers = signers
        refused(VerificationReason.THRESHOLD, lambda: pull(attempt.bundle(), start=start))
    attempt.approvers = [CONTROLLER, STRANGER]
    refused(VerificationReason.SIGNATURE, lambda: pull(attempt.bundle(), start=start))
    attempt.approvers = [operators[2], operators[0]]
    assert pull(attempt.bundle(), start=start).approval.seq == 1


@pytest.mark.rule("S13")
def test_row_13_one_signature_under_two_keyids_counts_once() -> None:
    operators = [signing("operator 1"), signing("operator 2")]
    start = world.trusted(approvers=operators, threshold=2)
    attempt = World()
    attempt.approvers = operators[:1]
    bundle = attempt.bundle()
    assert bundle.approval is not None
    envelope = canonical.decode(bundle.approval)
    (signature,) = envelope["signatures"]
    envelope["signatures"] = [signature, {**signature, "keyid": "ffffffffffffffff"}]
    doubled = replace(bundle, approval=canonical.encode(envelope))
    refused(VerificationReason.THRESHOLD, lambda: pull(doubled, start=start))


@pytest.mark.rule("S13")
def test_row_13_signature_for_another_kind_is_rejected() -> None:
    bundle = World().bundle()
    assert bundle.approval is not None
    envelope = canonical.decode(bundle.approval)
    payload = canonical.decode(canonical.from_base64(envelope["payload"]))
    as_index = sign(DocumentKind.VAULT_INDEX, payload, [CONTROLLER])
    refused(VerificationReason.KIND, lambda: pull(replace(bundle, approval=as_index)))
    renamed = canonical.decode(as_index) | {"payloadType": DocumentKind.APPROVAL.type}
    refused(VerificationReason.SIGNATURE, lambda: pull(replace(bundle, approval=canonical.encode(renamed))))


@pytest.mark.rule("S65")
def test_row_65_newer_payload_format_is_rejected() -> None:
    bundle = World().bundle()
    assert bundle.deploy is not None
    payload = canonical.decode(canonical.from_base64(canonical.decode(bundle.deploy)["payload"]))
    later = sign(DocumentKind.DEPLOY, payload | {"v": 2}, [CONTROLLER])
    error = refused(VerificationReason.VERSION, lambda: pull(replace(bundle, deploy=later)))
    assert "upgrade" in error.message
    never = sign(DocumentKind.DEPLOY, payload | {"v": True}, [CONTROLLER])
    refused(VerificationReason.MALFORMED, lambda: pull(replace(bundle, deploy=never)))


PARTS = ["approval.json", "deploy.json", "shard.json", "slice.json", "declaration.json"]


@pytest.mark.parametrize("part", PARTS)
def test_incomplete_bundle_is_rejected(part: str) -> None:
    files = files_of(World().bundle())
    del files[part]
    refused(VerificationReason.MISSING, lambda: pull(Bundle.from_files(files)))


@pytest.mark.parametrize("part", PARTS)
def test_a_file_too_large_is_refused_by_its_size(part: str) -> None:
    most = {"slice.json": 16 << 20, "declaration.json": 4 << 20}.get(part, 64 << 10)
    files = {**files_of(World().bundle()), part: b" " * (most + 1)}
    error = refused(VerificationReason.MALFORMED, lambda: pull(Bundle.from_files(files)))
    assert f"the limit of {most}" in error.message


@pytest.mark.rule("F1")
def test_documents_of_another_mesh_are_rejected() -> None:
    foreign = World()
    foreign.deploy["mesh"] = "0" * 32
    refused(VerificationReason.MESH, lambda: pull(foreign.bundle()))
    foreign = World()
    foreign.approval["mesh"] = "0" * 32
    refused(VerificationReason.MESH, lambda: pull(foreign.bundle()))


def test_deploy_by_unknown_key_is_rejected() -> None:
    forged = World()
    forged.deployer = STRANGER
    refused(VerificationReason.SIGNATURE, lambda: pull(forged.bundle()))


def test_revoked_or_mismatched_node_is_rejected() -> None:
    def approved(**changes: object) -> Bundle:
        changed = World()
        changed.slices["athens"] = world.slice_of("athens", **changes)
        return changed.bundle()

    refused(VerificationReason.NOT_IN_MESH, lambda: pull(approved(state=NodeState.REVOKED)))
    assert pull(approved(state=NodeState.PAUSED)).slice.state is NodeState.PAUSED
    refused(VerificationReason.NOT_MY_KEY, lambda: pull(approved(sign=STRANGER.public_text)))
    refused(VerificationReason.NOT_MY_KEY, lambda: pull(approved(seal=world.sealing("other").public_text)))
    refused(VerificationReason.NOT_MY_KEY, lambda: pull(approved(epoch=2)))
    refused(VerificationReason.NOT_IN_MESH, lambda: pull(approved(node="delphi")))
    without = World()
    del without.slices["sparta"]
    refused(
        VerificationReason.NOT_IN_MESH, lambda: pull(replace(without.bundle(), slice=None), node="sparta")
    )


@pytest.mark.parametrize("shards", [{}, {"1": "0" * 64}, {"0": "0" * 64, "1": "0" * 64, "2": "0" * 64}])
def test_misnumbered_shards_are_rejected(shards: dict[str, str]) -> None:
    odd = World()
    odd.approval["shards"] = shards
    refused(VerificationReason.MALFORMED, lambda: pull(odd.bundle()))
    with pytest.raises(VerificationError, match="not numbered"):
        open_slice_among({"shards/0.json": b"", "shards/1.json": b""}, odd.approval_document(), "athens")
