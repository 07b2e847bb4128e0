"""Verifying enrolments and rejecting forged ones (C7)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.mesh import Keys
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import Enrol
from gitmesh.trust.enrolment import (
    Token,
    enrolment_from_line,
    enrolment_to_line,
    fingerprint,
    make_enrolment,
    open_enrolment,
)
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import InvalidKeyError, SigningKey
from gitmesh.trust.secret import Secret
from tests.trust import world
from tests.trust.world import MESH, NOW

TOKEN = Token("athens", world.signing("the token"))
KNOWN = TOKEN.key.public_text
KEYS = Keys(world.SIGN["athens"].public_text, world.SEAL["athens"].public_text, 1)
GIT = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI" + "B" * 43


def signed_enrolment(
    keys: Keys = KEYS, sign: SigningKey = world.SIGN["athens"], known: SigningKey = TOKEN.key
) -> bytes:
    return make_enrolment(MESH, "athens", keys, sign=sign, known=known, issued=NOW)


@pytest.mark.rule("C7")
def test_enrolment_signed_by_node_and_token_is_accepted() -> None:
    assert open_enrolment(signed_enrolment(), MESH, "athens", KNOWN, 1) == KEYS
    assert open_enrolment(signed_enrolment(replace(KEYS, git=GIT)), MESH, "athens", KNOWN, 1).git == GIT


STOLEN = {
    "the controller's": world.CONTROLLER,
    "the vault's": world.VAULT,
    "another node's": world.SIGN["sparta"],
    "the node's own alone": world.SIGN["athens"],
    "a stranger's": world.STRANGER,
}


@pytest.mark.rule("C7")
@pytest.mark.parametrize("whose", STOLEN)
def test_no_other_key_of_the_mesh_vouches_for_an_enrolment(whose: str) -> None:
    theirs = world.signing("keys that the attacker made")
    keys = replace(KEYS, sign=theirs.public_text)
    with pytest.raises(VerificationError) as raised:
        open_enrolment(signed_enrolment(keys, theirs, STOLEN[whose]), MESH, "athens", KNOWN, 1)
    assert raised.value.why is VerificationReason.THRESHOLD


@pytest.mark.rule("C7")
def test_token_signature_alone_is_rejected() -> None:
    blob = sign_document(Enrol(MESH, NOW, "athens", 1, KEYS.sign, KEYS.seal), [TOKEN.key])
    with pytest.raises(VerificationError) as raised:
        open_enrolment(blob, MESH, "athens", KNOWN, 1)
    assert raised.value.why is VerificationReason.THRESHOLD


@pytest.mark.rule("C7")
def test_token_key_cannot_be_node_key() -> None:
    blob = sign_document(Enrol(MESH, NOW, "athens", 1, KNOWN, KEYS.seal), [TOKEN.key])
    with pytest.raises(VerificationError) as raised:
        open_enrolment(blob, MESH, "athens", KNOWN, 1)
    assert raised.value.why is VerificationReason.SIGNATURE


WRONG = {
    VerificationReason.MESH: lambda: open_enrolment(signed_enrolment(), "00" * 16, "athens", KNOWN, 1),
    VerificationReason.NOT_IN_MESH: lambda: open_enrolment(signed_enrolment(), MESH, "sparta", KNOWN, 1),
    VerificationReason.EPOCH: lambda: open_enrolment(signed_enrolment(), MESH, "athens", KNOWN, 2),
    VerificationReason.MALFORMED: lambda: open_enrolment(b"GMCANARY", MESH, "athens", KNOWN, 1),
    VerificationReason.KIND: lambda: open_enrolment(world.report(), MESH, "athens", KNOWN, 1),
}


@pytest.mark.rule("C7", "F4")
@pytest.mark.parametrize("why", WRONG)
def test_mismatched_enrolment_is_rejected(why: VerificationReason) -> None:
    with pytest.raises(VerificationError) as raised:
        WRONG[why]()
    assert raised.value.why is why
    assert "GMCANARY" not in str(raised.value)


def test_enrolment_is_read_from_line_or_file() -> None:
    assert enrolment_from_line(f"  {enrolment_to_line(signed_enrolment())}\n".encode()) == signed_enrolment()
    assert enrolment_from_line(signed_enrolment() + b"\n") == signed_enrolment()
    assert "\n" not in enrolment_to_line(signed_enrolment())
    for noise in (b"", b"?", b"\xff\x00"):
        with pytest.raises(VerificationError):
            open_enrolment(enrolment_from_line(noise), MESH, "athens", KNOWN, 1)


def test_token_round_trips_as_text() -> None:
    again = Token.parse(Secret(b" " + TOKEN.text.reveal() + b"\r\n"))
    assert (again.node, again.key.public_text) == ("athens", KNOWN)
    assert TOKEN.text.text().startswith("gitmesh-enrol-2:athens:")


@pytest.mark.rule("C10")
@pytest.mark.parametrize(
    "text",
    [b"", b"GMCANARY", b"gitmesh-enrol-2:athens:GMCANARY", b"gitmesh-enrol-1:athens:" + b"A" * 43 + b"=",
     b"gitmesh-enrol-2:../x:" + b"A" * 43 + b"=", b"\xff", b"a:b:c:d"],
)  # fmt: skip
def test_invalid_token_is_rejected_without_echo(text: bytes) -> None:
    with pytest.raises(InvalidKeyError) as raised:
        Token.parse(Secret(text))
    assert "GMCANARY" not in str(raised.value)
    assert raised.value.__cause__ is None


def test_fingerprint_is_stable_and_covers_all_inputs() -> None:
    said = fingerprint(MESH, "athens", KEYS)
    assert [len(each) for each in said.split("-")] == [5] * 5
    assert said == fingerprint(MESH, "athens", open_enrolment(signed_enrolment(), MESH, "athens", KNOWN, 1))
    others = {
        fingerprint("00" * 16, "athens", KEYS),
        fingerprint(MESH, "sparta", KEYS),
        *(
            fingerprint(MESH, "athens", replace(KEYS, **change))
            for change in (
                {"epoch": 2},
                {"git": GIT},
                {"sign": KNOWN},
                {"seal": world.SEAL["sparta"].public_text},
            )
        ),
    }
    assert len(others) == 6 and said not in others
