"""Verifying enrolments and rejecting forged ones (C7)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.mesh import Keys
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import Enrol
from gitmesh.trust.enrolment import (
    Token,
    fingerprint,
    from_line,
    make_enrolment,
    one_line,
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


def made(keys: Keys = KEYS, sign: SigningKey = world.SIGN["athens"], known: SigningKey = TOKEN.key) -> bytes:
    return make_enrolment(MESH, "athens", keys, sign, known, NOW)


@pytest.mark.rule("C7")
def test_the_new_key_and_the_tokens_bring_the_keys_in() -> None:
    assert open_enrolment(made(), MESH, "athens", KNOWN, 1) == KEYS
    assert open_enrolment(made(replace(KEYS, git=GIT)), MESH, "athens", KNOWN, 1).git == GIT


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
        open_enrolment(made(keys, theirs, STOLEN[whose]), MESH, "athens", KNOWN, 1)
    assert raised.value.why is VerificationReason.THRESHOLD


@pytest.mark.rule("C7")
def test_the_token_alone_does_not_stand_for_keys_that_its_bearer_lacks() -> None:
    blob = sign_document(Enrol(MESH, NOW, "athens", 1, KEYS.sign, KEYS.seal), [TOKEN.key])
    with pytest.raises(VerificationError) as raised:
        open_enrolment(blob, MESH, "athens", KNOWN, 1)
    assert raised.value.why is VerificationReason.THRESHOLD


@pytest.mark.rule("C7")
def test_the_tokens_key_is_not_a_nodes_key_as_well() -> None:
    blob = sign_document(Enrol(MESH, NOW, "athens", 1, KNOWN, KEYS.seal), [TOKEN.key])
    with pytest.raises(VerificationError) as raised:
        open_enrolment(blob, MESH, "athens", KNOWN, 1)
    assert raised.value.why is VerificationReason.SIGNATURE


WRONG = {
    VerificationReason.MESH: lambda: open_enrolment(made(), "00" * 16, "athens", KNOWN, 1),
    VerificationReason.NOT_IN_MESH: lambda: open_enrolment(made(), MESH, "sparta", KNOWN, 1),
    VerificationReason.EPOCH: lambda: open_enrolment(made(), MESH, "athens", KNOWN, 2),
    VerificationReason.MALFORMED: lambda: open_enrolment(b"GMCANARY", MESH, "athens", KNOWN, 1),
    VerificationReason.KIND: lambda: open_enrolment(world.report(), MESH, "athens", KNOWN, 1),
}


@pytest.mark.rule("C7", "F4")
@pytest.mark.parametrize("why", WRONG)
def test_one_that_was_made_for_something_else_does_not_count(why: VerificationReason) -> None:
    with pytest.raises(VerificationError) as raised:
        WRONG[why]()
    assert raised.value.why is why
    assert "GMCANARY" not in str(raised.value)


def test_it_is_handed_over_as_one_line_or_as_the_file() -> None:
    assert from_line(f"  {one_line(made())}\n".encode()) == made()
    assert from_line(made() + b"\n") == made()
    assert "\n" not in one_line(made())
    for noise in (b"", b"?", b"\xff\x00"):
        with pytest.raises(VerificationError):
            open_enrolment(from_line(noise), MESH, "athens", KNOWN, 1)


def test_a_token_is_carried_as_text() -> None:
    again = Token.parse(Secret(b" " + TOKEN.text.reveal() + b"\r\n"))
    assert (again.node, again.key.public_text) == ("athens", KNOWN)
    assert TOKEN.text.text().startswith("gitmesh-enrol-1:athens:")


@pytest.mark.rule("C10")
@pytest.mark.parametrize(
    "text",
    [b"", b"GMCANARY", b"gitmesh-enrol-1:athens:GMCANARY", b"gitmesh-enrol-2:athens:" + b"A" * 43 + b"=",
     b"gitmesh-enrol-1:../x:" + b"A" * 43 + b"=", b"\xff", b"a:b:c:d"],
)  # fmt: skip
def test_what_is_no_token_is_refused_and_not_repeated(text: bytes) -> None:
    with pytest.raises(InvalidKeyError) as raised:
        Token.parse(Secret(text))
    assert "GMCANARY" not in str(raised.value)
    assert raised.value.__cause__ is None


def test_a_fingerprint_is_said_alike_on_both_sides_and_differs_with_anything() -> None:
    said = fingerprint(MESH, "athens", KEYS)
    assert [len(each) for each in said.split("-")] == [5] * 5
    assert said == fingerprint(MESH, "athens", open_enrolment(made(), MESH, "athens", KNOWN, 1))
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
