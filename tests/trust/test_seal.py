"""Sealed values and confirmations are bound to their header and signed by their sender."""

from __future__ import annotations

import itertools
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from nacl.bindings import sodium_pad
from nacl.public import PublicKey, SealedBox

from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion
from gitmesh.trust import canonical, seal
from gitmesh.trust.documents import NodeState, SealedHeader, sealed_name
from gitmesh.trust.envelope import DocumentKind, sign
from gitmesh.trust.errors import VerificationReason
from gitmesh.trust.keys import InvalidKeyError, SealingKey
from gitmesh.trust.seal import open_confirms, open_sealed
from gitmesh.trust.secret import Secret
from gitmesh.trust.vault_index import IndexSecret, build_index_entry, rotation_state_of
from gitmesh.trust.verify import expected_header, verify_index
from tests.real import shared
from tests.trust import world
from tests.trust.world import (
    CONTROLLER,
    COOKIE,
    FRESH,
    MESH,
    PASSWORD,
    STRANGER,
    VAULT,
    World,
    header,
    pull,
    refused,
)

ATHENS = world.SEAL["athens"]


def opened(blob: bytes, expected: SealedHeader | None = None, key: SealingKey = ATHENS) -> Secret:
    return open_sealed(blob, expected or header(), key, VAULT.public)


@given(st.binary(max_size=600) | st.text(max_size=300))
def test_sealed_value_round_trips(value: bytes | str) -> None:
    secret = Secret(value)
    assert opened(seal.seal(header(), secret, ATHENS.public, VAULT)) == secret


@pytest.mark.parametrize(
    "value", [b"", b"\0" * 1000, b"\xff" * seal.MAX_VALUE_BYTES, b"\n" * seal.MAX_VALUE_BYTES]
)
def test_boundary_values_round_trip(value: bytes) -> None:
    secret = Secret(value)
    assert opened(seal.seal(header(), secret, ATHENS.public, VAULT)) == secret


def test_a_value_too_long_is_not_sealed() -> None:
    with pytest.raises(ValueError, match="longer"):
        seal.seal(header(), Secret(b"x" * (seal.MAX_VALUE_BYTES + 1)), ATHENS.public, VAULT)


def test_nothing_is_sealed_to_a_key_of_low_order() -> None:
    with pytest.raises(ValueError, match="cannot seal"):
        seal.seal(header(), Secret("GMCANARY"), bytes(32), VAULT)


def test_padding_hides_value_length() -> None:
    def size(value: str) -> int:
        return len(world.sealed(header(), value))

    assert size("GMCANARY") == size("GMCANARY" * 8)


_PLACES: list[SealedHeader] = [
    header(),
    header(COOKIE),
    header(mesh="0" * 32),
    header(node="sparta"),
    header(node_epoch=2),
    header(vault_epoch=2),
    header(secret="other@athens.database"),
    header(assignment="other@athens"),
    header(field="url"),
    header(slot="b"),
    header(version=2),
]


@pytest.mark.rule("S16")
@pytest.mark.rule("F2")
def test_row_16_value_opens_only_with_matching_header() -> None:
    blobs = {place: world.sealed(place) for place in _PLACES}
    for sealed_for, wanted in itertools.product(_PLACES, _PLACES):
        if sealed_for == wanted:
            assert opened(blobs[sealed_for], wanted).text() == world.VALUES[PASSWORD]
        else:
            refused(VerificationReason.SEALED_HEADER, partial(opened, blobs[sealed_for], wanted))


@pytest.mark.rule("S16")
def test_row_16_the_refusal_names_what_differs() -> None:
    error = refused(
        VerificationReason.SEALED_HEADER, lambda: opened(world.sealed(header(slot="b", version=2)))
    )
    assert error.message == f"{PASSWORD} for athens: sealed with a different slot, version"


@pytest.mark.rule("S17")
@pytest.mark.rule("F2")
def test_row_17_transplanted_ciphertext_is_rejected() -> None:
    other = canonical.decode(world.sealed(header(COOKIE), world.VALUES[COOKIE]))
    ct = canonical.decode(canonical.from_base64(other["payload"]))["ct"]
    transplanted = sign(DocumentKind.SEALED, {**seal._header_fields(header()), "ct": ct}, [VAULT])
    refused(VerificationReason.BINDING, lambda: opened(transplanted))


@pytest.mark.rule("S18")
def test_row_18_anyone_can_seal_and_only_the_vault_signs() -> None:
    for signer in (STRANGER, CONTROLLER, world.SIGN["athens"]):
        blob = world.sealed(header(), "GMCANARYforged", signer=signer)
        refused(VerificationReason.SIGNATURE, partial(opened, blob))


def test_wrong_key_cannot_unseal() -> None:
    refused(VerificationReason.UNSEAL, lambda: opened(world.sealed(header(), to="sparta")))
    refused(VerificationReason.UNSEAL, lambda: opened(world.sealed(header()), key=world.SEAL["sparta"]))


def test_unknown_header_algorithm_or_key_is_rejected() -> None:
    bound = {**seal._header_fields(header()), "ct": "QQ=="}
    refused(
        VerificationReason.SEALED_HEADER,
        lambda: opened(sign(DocumentKind.SEALED, {**bound, "alg": "rot13"}, [VAULT])),
    )
    error = refused(
        VerificationReason.SEALED_HEADER,
        lambda: opened(sign(DocumentKind.SEALED, {**bound, "more": 1}, [VAULT])),
    )
    assert "header" in error.message
    refused(VerificationReason.VERSION, lambda: opened(sign(DocumentKind.SEALED, {**bound, "v": 2}, [VAULT])))
    refused(VerificationReason.UNSEAL, lambda: opened(sign(DocumentKind.SEALED, bound, [VAULT])))
    del bound["ct"]
    refused(VerificationReason.UNSEAL, lambda: opened(sign(DocumentKind.SEALED, bound, [VAULT])))


def _with_plaintext(padded: bytes) -> bytes:
    ct = SealedBox(PublicKey(ATHENS.public)).encrypt(padded)
    return sign(
        DocumentKind.SEALED, {**seal._header_fields(header()), "ct": canonical.to_base64(ct)}, [VAULT]
    )


def _inner(**changes: object) -> bytes:
    return canonical.encode({"ctx": seal.binding_of(seal._header_fields(header())), "value": "x", **changes})


def test_well_formed_plaintext_opens() -> None:
    assert opened(_with_plaintext(sodium_pad(_inner(), 256))) == Secret("x")
    assert opened(_with_plaintext(sodium_pad(_inner(value={"b64": "eA=="}), 256))) == Secret("x")


@pytest.mark.rule("S68")
@pytest.mark.parametrize(
    "padded",
    [
        b"",
        b"\0" * 256,
        _inner(),
        sodium_pad(_inner(), 16),
        sodium_pad(_inner(value="x" * 300), 16),
        sodium_pad(_inner(), 256)[:-1],
        sodium_pad(_inner(), 256)[:-1] + b"x",
        sodium_pad(_inner() + b" ", 256),
        sodium_pad(b" " + _inner(), 256),
        sodium_pad(b"[]", 256),
        sodium_pad(_inner(more=1), 256),
        sodium_pad(_inner(value=5), 256),
        sodium_pad(_inner(value={"b64": "!"}), 256),
        sodium_pad(_inner(value={"b64": "eA==", "more": 1}), 256),
        sodium_pad(_inner(value="x" * (seal.MAX_VALUE_BYTES + 1)), 256),
        sodium_pad(b"[" * 100_000, 256),
    ],
)
def test_row_68_malformed_plaintext_is_rejected(padded: bytes) -> None:
    refused(VerificationReason.UNSEAL, lambda: opened(_with_plaintext(padded)))


@pytest.mark.rule("S68")
@given(st.binary(max_size=600))
def test_row_68_any_other_plaintext_is_refused(padded: bytes) -> None:
    refused(VerificationReason.UNSEAL, lambda: opened(_with_plaintext(padded)))


@pytest.mark.rule("S68")
def test_row_68_a_file_too_large_is_refused_unread() -> None:
    refused(VerificationReason.MALFORMED, lambda: opened(b"[" * (8 * seal.MAX_VALUE_BYTES + 1)))


def test_vectors_of_pynacl() -> None:
    lines = (shared("vectors/sealedbox") / "tests/data/sealed_box_ref.txt").read_text().splitlines()
    rows = [line.split("\t") for line in lines if line and not line.startswith("#")]
    assert rows
    for private, public, plain, sealed in (row[:4] for row in rows):
        key = SealingKey(bytes.fromhex(private))
        assert key.public == bytes.fromhex(public)
        ciphertext = bytes.fromhex(sealed.partition(":")[2])
        assert key.open(ciphertext) == bytes.fromhex(plain.partition(":")[2])
        with pytest.raises(InvalidKeyError):
            key.open(ciphertext[:-1])


# --- the header that a node computes itself ------------------------------------------------------------


@pytest.mark.rule("F2")
def test_node_derives_expected_header() -> None:
    verified = pull(World().bundle())
    assert expected_header(verified, PASSWORD, SecretVersion("a", 1)) == header()
    assert expected_header(verified, COOKIE, SecretVersion("a", 1)) == header(COOKIE)
    assert opened(world.sealed(header()), expected_header(verified, PASSWORD, SecretVersion("a", 1)))
    assert expected_header(verified, PASSWORD, SecretVersion("b", 2)) == header(slot="b", version=2)
    assert sealed_name(PASSWORD, "a") == "sealed/app@athens.database.a.json"


def test_rotation_state_round_trips_through_index() -> None:
    old, new = SecretVersion("a", 1), SecretVersion("b", 2)
    for stands in (
        RotationState(Phase.ENSURE, None, old),
        RotationState(Phase.ENSURE, old, new),
        RotationState(Phase.MOVE, old, new),
        RotationState(Phase.CURRENT, new),
    ):
        entry = build_index_entry(stands, "postgres@sparta", 1)
        blob = world.index(secrets={PASSWORD: entry})
        index, counters = verify_index(blob, pull(World().bundle()), FRESH)
        assert rotation_state_of(PASSWORD, index.secrets[PASSWORD]) == stands
        assert counters.secrets == {PASSWORD: entry.version}
    refused(VerificationReason.VERSION, lambda: rotation_state_of(PASSWORD, IndexSecret("a", 1, "later")))


@pytest.mark.rule("S11")
def test_row_11_unapproved_recipient_is_rejected() -> None:
    changed = World()
    changed.slices["athens"] = world.slice_of("athens", secrets={COOKIE: world.slice_secret(COOKIE)})
    verified = pull(changed.bundle())
    refused(VerificationReason.RECIPIENT, lambda: expected_header(verified, PASSWORD, SecretVersion("a", 1)))
    assert expected_header(verified, COOKIE, SecretVersion("a", 1)) == header(COOKIE)


def test_vault_node_reads_only_secrets_it_receives() -> None:
    verified = pull(World().bundle("sparta"), node="sparta")
    assert expected_header(verified, PASSWORD, SecretVersion("a", 1)).node == "sparta"
    refused(VerificationReason.RECIPIENT, lambda: expected_header(verified, COOKIE, SecretVersion("a", 1)))


# --- confirms ------------------------------------------------------------------------------------------


def test_confirms_reach_the_vault() -> None:
    found = open_confirms(world.confirms(), world.slice_of("athens"), MESH, world.VAULT_SEAL)
    assert (found.document.node, found.document.seq) == ("athens", 1)
    assert found.confirms[PASSWORD].authenticated is True
    assert found.confirms[PASSWORD].applied is None
    assert PASSWORD.encode() not in canonical.from_base64(canonical.decode(world.confirms())["payload"])


def test_confirms_with_wrong_node_key_or_epoch_are_rejected() -> None:
    mine = world.slice_of("athens", state=NodeState.PAUSED)

    def opens(blob: bytes, key: SealingKey = world.VAULT_SEAL, mesh: str = MESH) -> object:
        return open_confirms(blob, mine, mesh, key)

    assert opens(world.confirms())
    refused(VerificationReason.SIGNATURE, lambda: opens(world.confirms(STRANGER)))
    refused(VerificationReason.EPOCH, lambda: opens(world.confirms(world.SIGN["athens"], node="sparta")))
    refused(VerificationReason.EPOCH, lambda: opens(world.confirms(epoch=2)))
    refused(VerificationReason.UNSEAL, lambda: opens(world.confirms(), key=ATHENS))
    refused(VerificationReason.MESH, lambda: opens(world.confirms(), mesh="0" * 32))


@pytest.mark.rule("S17")
def test_row_17_renumbered_confirms_are_rejected() -> None:
    value = canonical.decode(canonical.from_base64(canonical.decode(world.confirms())["payload"]))
    moved = sign(DocumentKind.CONFIRMS, {**value, "seq": 2}, [world.SIGN["athens"]])
    refused(
        VerificationReason.BINDING,
        lambda: open_confirms(moved, world.slice_of("athens"), MESH, world.VAULT_SEAL),
    )


@pytest.mark.parametrize(
    "confirms", [5, {"x": {}}, {PASSWORD: {"slot": "a"}}, {PASSWORD: {"slot": "a", "version": 0}}]
)
def test_malformed_confirms_are_rejected(confirms: object) -> None:
    key = world.SIGN["athens"]
    value = canonical.decode(canonical.from_base64(canonical.decode(world.confirms())["payload"]))
    del value["ct"]
    inner = {"ctx": seal.binding_of(value), "confirms": confirms}
    blob = sign(DocumentKind.CONFIRMS, {**value, "ct": seal._encrypt(inner, world.VAULT_SEAL.public)}, [key])
    refused(
        VerificationReason.UNSEAL,
        lambda: open_confirms(blob, world.slice_of("athens"), MESH, world.VAULT_SEAL),
    )


def test_headers_compare_by_value() -> None:
    assert replace(header(), slot="b") == header(slot="b") != header()
