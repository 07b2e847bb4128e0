"""Flipping any bit of a document invalidates it, unless the bit is in a key id hint (S28)."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.mesh import Keys
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import Backup, Role
from gitmesh.trust.enrolment import make_enrolment, open_enrolment
from gitmesh.trust.envelope import DocumentKind
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey
from gitmesh.trust.reveals import read_revealed, seal_revealed
from gitmesh.trust.root import next_root, open_root
from gitmesh.trust.seal import open_confirms, open_sealed
from gitmesh.trust.secret import Secret
from gitmesh.trust.verify import Bundle, verify_answers, verify_index, verify_report
from gitmesh.vault.backup import open_backup
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.ssh_operators import Person, Token
from tests.trust.world import CONTROLLER, FRESH, MESH, NOW, World, files_of, pull, signing

Opens = Callable[[bytes], object]

# --- a sample and a reader for each kind of document ---------------------------------------------------

_VERIFIED = pull(World().bundle())
_PEOPLE = (Person(signing("alice")), Token(signing("bob's token")))
"""Two required signers, one with a key file and one with a token."""
_ROLE = Role(tuple(each.public_text for each in _PEOPLE), 2)
_BY_PEOPLE = replace(world.root(version=1), roles=replace(world.root().roles, root=_ROLE, approver=_ROLE))
_OPERATORS = open_root(sign_root(_BY_PEOPLE, _PEOPLE))


def _enrolment() -> tuple[bytes, Opens]:
    new, token = signing("new node"), signing("one-time token")
    keys = Keys(new.public_text, world.SEAL["athens"].public_text, 1)
    made = make_enrolment(MESH, "athens", keys, sign=new, known=token, issued=NOW)
    return made, lambda blob: open_enrolment(blob, MESH, "athens", token.public_text, 1)


def _backup() -> tuple[bytes, Opens]:
    saved = {"store/athens.json": b"ciphertext"}
    listed = {name: canonical.digest(blob) for name, blob in saved.items()}
    made = sign_document(Backup(MESH, NOW, 1, 1, listed), [world.VAULT])
    return made, lambda blob: open_backup({**saved, "backup.json": blob}, MESH, [world.VAULT.public])


def _revealed() -> tuple[bytes, Opens]:
    to = AgeKey.generate().public_text
    made = seal_revealed(
        Secret("GMCANARY"),
        MESH,
        NOW,
        epoch=1,
        secret="app@athens.cookie",
        version=1,
        to=to,
        vault=world.VAULT,
    )
    return made, lambda blob: read_revealed(blob, MESH, world.VAULT.public)


def _pulled(files: Mapping[str, bytes], name: str, **more: Any) -> tuple[bytes, Opens]:
    return files[name], lambda blob: pull(Bundle.from_files({**files, name: blob}), **more)


def _documents() -> dict[str, tuple[bytes, Opens]]:
    by_people = World()
    by_people.approvers = _PEOPLE
    following = replace(_BY_PEOPLE, version=2)
    athens = world.slice_of("athens")
    fetched = files_of(World().bundle())
    return {
        DocumentKind.ROOT: (
            sign_root(world.root(version=2), [CONTROLLER]),
            lambda blob: next_root(world.trusted(), blob),
        ),
        "the first root": (world.trusted().blob, open_root),
        "a root of people": (sign_root(following, _PEOPLE), lambda blob: next_root(_OPERATORS, blob)),
        "an approval of people": _pulled(files_of(by_people.bundle()), "approval.json", start=_OPERATORS),
        **{name.removesuffix(".json"): _pulled(fetched, name) for name in fetched},
        DocumentKind.VAULT_INDEX: (world.index(), lambda blob: verify_index(blob, _VERIFIED, FRESH)),
        DocumentKind.ANSWERS: (
            world.answers(),
            lambda blob: verify_answers(blob, _VERIFIED, "sparta", FRESH),
        ),
        DocumentKind.REPORT: (world.report(), lambda blob: verify_report(blob, athens, MESH)),
        DocumentKind.CONFIRMS: (
            world.confirms(),
            lambda blob: open_confirms(blob, athens, MESH, world.VAULT_SEAL),
        ),
        DocumentKind.SEALED: (
            world.sealed(world.header()),
            lambda blob: open_sealed(blob, world.header(), world.SEAL["athens"], world.VAULT.public),
        ),
        DocumentKind.ENROL: _enrolment(),
        DocumentKind.BACKUP: _backup(),
        DocumentKind.REVEAL: _revealed(),
    }


DOCUMENTS = _documents()


def without_hints(blob: bytes) -> object:
    """Return the envelope without its key id hints, which are not authenticated."""
    value = json.loads(blob)
    for each in value["signatures"]:
        del each["keyid"]
    return value


def _flipped(blob: bytes, at: int, bits: int) -> bytes:
    return blob[:at] + bytes([blob[at] ^ bits]) + blob[at + 1 :]


def test_every_kind_is_flipped() -> None:
    assert {str(each) for each in DocumentKind} <= DOCUMENTS.keys()


@pytest.mark.integration
@pytest.mark.rule("S28")
@pytest.mark.parametrize("name", DOCUMENTS)
def test_row_28_a_flipped_bit_is_refused_or_in_the_keyid_hint(name: str) -> None:
    """Flip one bit of every byte, rotating through the bit positions."""
    blob, opens = DOCUMENTS[name]
    assert opens(blob)
    for at in range(len(blob)):
        flipped = _flipped(blob, at, 1 << at % 8)
        try:
            opens(flipped)
        except VerificationError:
            continue
        assert without_hints(flipped) == without_hints(blob), at


@pytest.mark.integration
@pytest.mark.rule("S28")
@pytest.mark.parametrize("name", ["deploy", DocumentKind.ROOT, "a root of people"])
def test_row_28_every_bit_of_a_signature_counts(name: str) -> None:
    """Even the unused bits of the last base64 character must be zero."""
    blob, opens = DOCUMENTS[name]
    for entry in json.loads(blob)["signatures"]:
        at = blob.index(entry["sig"].encode())
        for place in range(at, at + len(entry["sig"])):
            for bit in range(8):
                with pytest.raises(VerificationError):
                    opens(_flipped(blob, place, 1 << bit))
