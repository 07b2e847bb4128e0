"""Signed envelopes: signers, thresholds and document kinds."""

from __future__ import annotations

import json

import nacl.exceptions
import nacl.signing
import pytest

from gitmesh.trust import canonical, envelope
from gitmesh.trust.document_bytes import read_shard, read_slice
from gitmesh.trust.envelope import DocumentKind, add_signature, open_envelope, pae, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.verify import Bundle
from tests.real import shared
from tests.trust.ssh_operators import Person
from tests.trust.world import CONTROLLER, STRANGER, World, files_of, pull, signing

PAYLOAD = {"v": 1, "text": "hello"}


def test_signed_bytes_match_dsse_example() -> None:
    # The example of DSSE's protocol.md.
    assert pae("http://example.com/HelloWorld", b"hello world") == (
        b"DSSEv1 29 http://example.com/HelloWorld 11 hello world"
    )


def test_envelope_is_deterministic_and_verifies() -> None:
    blob = sign(DocumentKind.DEPLOY, PAYLOAD, [CONTROLLER, STRANGER])
    assert blob == sign(DocumentKind.DEPLOY, PAYLOAD, [STRANGER, CONTROLLER])
    found = open_envelope(blob, DocumentKind.DEPLOY, [CONTROLLER.public])
    assert found.payload == PAYLOAD
    assert found.digest == canonical.digest(canonical.encode(PAYLOAD))
    assert open_envelope(blob, DocumentKind.DEPLOY, [CONTROLLER.public, STRANGER.public], 2) == found


@pytest.mark.rule("S13")
def test_row_13_a_key_named_twice_counts_once() -> None:
    blob = sign(DocumentKind.APPROVAL, PAYLOAD, [CONTROLLER])
    with pytest.raises(VerificationError) as caught:
        open_envelope(blob, DocumentKind.APPROVAL, [CONTROLLER.public, CONTROLLER.public], 2)
    assert caught.value.why is VerificationReason.THRESHOLD


@pytest.mark.rule("S13")
def test_row_13_raw_and_ssh_signatures_of_one_key_count_once() -> None:
    person = Person(CONTROLLER)
    message = pae(DocumentKind.APPROVAL.type, canonical.encode(PAYLOAD))
    value = canonical.decode(sign(DocumentKind.APPROVAL, PAYLOAD, [CONTROLLER]))
    both = [
        {"keyid": hint, "sig": canonical.to_base64(key.sign(message))}
        for hint, key in (("a", CONTROLLER), ("b", person))
    ]
    blob = canonical.encode({**value, "signatures": both})
    for key in (CONTROLLER.public, person.public):
        assert open_envelope(blob, DocumentKind.APPROVAL, [key]).payload == PAYLOAD
    with pytest.raises(VerificationError) as caught:
        open_envelope(blob, DocumentKind.APPROVAL, [CONTROLLER.public, person.public], 2)
    assert caught.value.why is VerificationReason.THRESHOLD


def test_a_threshold_below_one_is_never_met() -> None:
    blob = sign(DocumentKind.APPROVAL, PAYLOAD, [CONTROLLER])
    with pytest.raises(VerificationError) as caught:
        open_envelope(blob, DocumentKind.APPROVAL, [CONTROLLER.public], 0)
    assert caught.value.why is VerificationReason.THRESHOLD


def test_a_keyid_is_a_hint_and_nothing_more() -> None:
    value = canonical.decode(sign(DocumentKind.DEPLOY, PAYLOAD, [CONTROLLER]))
    value["signatures"][0]["keyid"] = "another"
    assert open_envelope(canonical.encode(value), DocumentKind.DEPLOY, [CONTROLLER.public]).payload == PAYLOAD


def _malformed_envelopes() -> dict[str, bytes]:
    value = canonical.decode(sign(DocumentKind.DEPLOY, PAYLOAD, [CONTROLLER]))
    (entry,) = value["signatures"]
    listed = sign(DocumentKind.DEPLOY, PAYLOAD, [CONTROLLER])
    return {
        "empty": b"",
        "no object": b"[]",
        "an unknown key": canonical.encode({**value, "x": 1}),
        "no payload": canonical.encode({key: each for key, each in value.items() if key != "payload"}),
        "payload not base64": canonical.encode({**value, "payload": "!"}),
        "too many signatures": canonical.encode({**value, "signatures": [entry] * 33}),
        "a signature that is text": canonical.encode({**value, "signatures": ["x"]}),
        "a signature with another key": canonical.encode({**value, "signatures": [{**entry, "x": "y"}]}),
        "not canonical": json.dumps(value).encode(),
        "a byte more": listed + b"\n",
    }


@pytest.mark.parametrize("name", _malformed_envelopes())
def test_malformed_envelope_is_rejected(name: str) -> None:
    with pytest.raises(VerificationError) as caught:
        open_envelope(_malformed_envelopes()[name], DocumentKind.DEPLOY, [CONTROLLER.public])
    assert caught.value.why is VerificationReason.MALFORMED


@pytest.mark.parametrize("body", [b"[]", b"{", b'{"a": 1}', b'{"a":1.5}'])
def test_non_canonical_payload_is_rejected(body: bytes) -> None:
    signature = canonical.to_base64(CONTROLLER.sign(pae(DocumentKind.DEPLOY.type, body)))
    value = {
        "payload": canonical.to_base64(body),
        "payloadType": DocumentKind.DEPLOY.type,
        "signatures": [{"keyid": "", "sig": signature}],
    }
    with pytest.raises(VerificationError) as caught:
        open_envelope(canonical.encode(value), DocumentKind.DEPLOY, [CONTROLLER.public])
    assert caught.value.why is VerificationReason.MALFORMED


@pytest.mark.parametrize("signature", [b"", b"x", bytes(64), bytes(65)])
def test_invalid_signature_of_any_length_is_rejected(signature: bytes) -> None:
    value = canonical.decode(sign(DocumentKind.DEPLOY, PAYLOAD, [CONTROLLER]))
    value["signatures"] = [{"keyid": "", "sig": canonical.to_base64(signature)}]
    with pytest.raises(VerificationError) as caught:
        open_envelope(canonical.encode(value), DocumentKind.DEPLOY, [CONTROLLER.public])
    assert caught.value.why is VerificationReason.SIGNATURE


def test_signature_count_is_limited() -> None:
    keys = [signing(str(number)) for number in range(envelope.MAX_SIGNATURES)]
    full = sign(DocumentKind.APPROVAL, PAYLOAD, keys)
    public = [key.public for key in keys]
    assert open_envelope(full, DocumentKind.APPROVAL, public, envelope.MAX_SIGNATURES).payload == PAYLOAD
    assert add_signature(full, DocumentKind.APPROVAL, keys[0]) == full
    with pytest.raises(VerificationError, match="already has the maximum"):
        add_signature(full, DocumentKind.APPROVAL, STRANGER)
    with pytest.raises(VerificationError) as caught:
        open_envelope(sign(DocumentKind.APPROVAL, PAYLOAD, [*keys, STRANGER]), DocumentKind.APPROVAL, public)
    assert caught.value.why is VerificationReason.MALFORMED


@pytest.mark.rule("S67")
def test_row_67_ed25519_edge_cases_match_cctv_vectors() -> None:
    """43 of the 914 verify, none with a low-order or non-canonical point."""
    vectors = json.loads((shared("vectors/ed25519") / "ed25519vectors.json").read_text())
    accepted = []
    for each in vectors:
        key, signature = bytes.fromhex(each["key"]), bytes.fromhex(each["sig"])
        if envelope._is_valid_signature(key, each["msg"].encode(), signature):
            accepted.append(set(each["flags"] or ()))
    assert (len(vectors), len(accepted)) == (914, 43)
    strict = {"low_order_R", "low_order_A", "non_canonical_R", "non_canonical_A"}
    assert not any(flags & strict for flags in accepted)


@pytest.mark.parametrize("cut", range(0, 700, 53))
def test_truncated_document_is_rejected(cut: int) -> None:
    files = files_of(World().bundle())
    for name in files:
        with pytest.raises(VerificationError):
            pull(Bundle.from_files({**files, name: files[name][:cut][:-1]}))


def test_malformed_unsigned_document_is_rejected() -> None:
    with pytest.raises(VerificationError):
        read_shard(b'{"athens":"x"}')
    with pytest.raises(VerificationError):
        read_shard(b"[]")
    with pytest.raises(VerificationError):
        read_slice(b"{}")


def test_a_verifier_of_our_own_agrees_with_nacl() -> None:
    key = signing("any")
    message, signature = b"message", key.sign(b"message")
    assert envelope._is_valid_signature(key.public, message, signature)
    assert not envelope._is_valid_signature(key.public, b"another", signature)
    with pytest.raises(nacl.exceptions.BadSignatureError):
        nacl.signing.VerifyKey(key.public).verify(b"another", signature)
