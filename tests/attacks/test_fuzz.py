"""Every parser accepts or cleanly rejects arbitrary bytes.

`GITMESH_FUZZ=20000 ./dev test tests/attacks/test_fuzz.py` sets the number of examples, as
`.github/workflows/fuzz.yml` does nightly.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gitmesh.core.model.codec import DecodeError, decode_document
from gitmesh.core.model.record import from_json as record_from_json
from gitmesh.deploy.pending import open_pending
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME, DamagedStateError
from gitmesh.host.node.installation import NODE_FILE, NotEnrolledError, read_installation
from gitmesh.host.node.outbox import load_outbox
from gitmesh.host.node.policy import POLICY_FILE, read_policy
from gitmesh.host.node.state import StateStore
from gitmesh.repo.git.path_grammar import Shape, classify_path
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml import document
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.counters import Counters
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import from_payload, read_shard, read_signed, read_slice
from gitmesh.trust.documents import Answers, Approval, Backup, Confirms, Deploy, Enrol, Report, Root
from gitmesh.trust.enrolment import Token, enrolment_from_line, open_enrolment
from gitmesh.trust.envelope import (
    DocumentKind,
    add_signature,
    open_envelope,
    read_unverified,
    sign,
    signed_by,
)
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import Algorithm, InvalidKeyError, PublicKey, SealingKey, SigningKey
from gitmesh.trust.root import open_root
from gitmesh.trust.root_chain import check_chain
from gitmesh.trust.seal import open_confirms, open_issued, open_sealed
from gitmesh.trust.secret import Secret
from gitmesh.trust.sshsig import SshKey, parse_armoured, verifying_key
from gitmesh.trust.succession import read_pending_root
from gitmesh.trust.vault_index import VaultIndex
from gitmesh.vault.backup import open_backup
from gitmesh.vault.handed_secrets import open_handed
from gitmesh.vault.sops import SopsReadError, recipients_of
from gitmesh.vault.state import VaultState
from tests.formats import CURRENT_RELEASE
from tests.trust import world
from tests.trust.test_bit_flips import DOCUMENTS

pytestmark = pytest.mark.integration

LONG = os.environ.get("GITMESH_FUZZ")
MANY = settings(max_examples=int(LONG or 25), deadline=None, suppress_health_check=list(HealthCheck))
if LONG:
    # Hypothesis repeats its examples in CI, but long runs should explore new ones.
    MANY = settings(MANY, derandomize=False)
KEY = world.CONTROLLER
KINDS = (Root, Approval, Deploy, VaultIndex, Answers, Confirms, Report, Enrol, Backup)
REFUSALS = (VerificationError, InvalidKeyError, NotCanonicalError, DecodeError, SopsReadError)

ROOT = world.trusted().blob
VALID_DOCUMENTS: tuple[bytes, ...] = tuple(blob for blob, _ in DOCUMENTS.values())
"""One document of each kind, as input for mutation."""

READERS: dict[str, Callable[[bytes], object]] = {
    "canonical": canonical.decode,
    "base64": lambda blob: canonical.from_base64(blob.decode("latin-1")),
    "root": open_root,
    "root that waits": lambda blob: read_pending_root(None, blob),
    "committed roots": lambda blob: check_chain({"trust/1.root.json": ROOT, "trust/2.root.json": blob}, ""),
    "slice": read_slice,
    "shard": read_shard,
    "sealed": lambda blob: open_sealed(blob, world.header(), world.SEAL["athens"], world.VAULT.public),
    "confirms": lambda blob: open_confirms(blob, world.slice_of("athens"), world.MESH, world.VAULT_SEAL),
    "issued": lambda blob: open_issued(
        blob.decode("latin-1"), world.MESH, "athens", epoch=1, secret=world.PASSWORD, key=world.VAULT_SEAL
    ),
    "enrolment": lambda blob: open_enrolment(
        enrolment_from_line(blob), world.MESH, "athens", world.STRANGER.public_text, 1
    ),
    "token": lambda blob: Token.parse(Secret(blob)),
    "approval that waits": lambda blob: open_pending(blob, world.trusted().root.roles.approver),
    "backup": lambda blob: open_backup({"backup.json": blob}, world.MESH, [world.VAULT.public]),
    "handed file": lambda blob: open_handed("hub", blob, Path("/nowhere")),
    "store": recipients_of,
    "vault's state": lambda blob: VaultState.from_json(canonical.decode(blob)),
    "counters": lambda blob: decode_document(Counters, canonical.decode(blob), "counters", strict=True),
    "record": lambda blob: record_from_json(canonical.decode(blob)),
    "declaration": read_declaration,
    "public key": lambda blob: PublicKey.parse(blob.decode("latin-1"), Algorithm.ED25519),
    "role key": lambda blob: verifying_key(blob.decode("latin-1")),
    "ssh key": lambda blob: SshKey.parse(blob.decode("latin-1")),
    "ssh armour": parse_armoured,
    "signing key": lambda blob: SigningKey.from_file(blob.decode("latin-1")),
    "sealing key": lambda blob: SealingKey.from_file(blob.decode("latin-1")),
    **{f"envelope of {kind}": partial(open_envelope, kind=kind, keys=[KEY.public]) for kind in DocumentKind},
}


@st.composite
def mutated(draw: st.DrawFn, of: tuple[bytes, ...] = VALID_DOCUMENTS) -> bytes:
    """Draw a document with a range of bytes replaced, duplicated or removed."""
    blob = draw(st.sampled_from(of))
    start = draw(st.integers(0, len(blob)))
    end = draw(st.integers(start, min(len(blob), start + 60)))
    return blob[:start] + draw(st.binary(max_size=40) | st.just(blob[start:end] * 2)) + blob[end:]


JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=12), inner, max_size=5),
    max_leaves=12,
)


def json_bytes(value: object) -> bytes:
    return json.dumps(value).encode()


@pytest.mark.rule("S27", "S28")
@pytest.mark.parametrize("name", READERS)
def test_row_27_any_bytes_are_read_or_refused(name: str) -> None:
    reader = READERS[name]

    @MANY
    @given(st.binary(max_size=400) | mutated() | st.text(max_size=200).map(lambda text: text.encode("utf-8")))
    def run(blob: bytes) -> None:
        try:
            reader(blob)
        except REFUSALS as error:
            assert "GMCANARY" not in str(error)

    run()


@pytest.mark.rule("S27", "S28")
@pytest.mark.parametrize("name", DOCUMENTS)
def test_row_28_mutated_document_is_rejected_or_equivalent(name: str) -> None:
    blob, opens = DOCUMENTS[name]

    @MANY
    @given(mutated((blob,)))
    def run(other: bytes) -> None:
        try:
            opens(other)
        except VerificationError:
            return
        assert other == blob or _is_equivalent(json.loads(other), json.loads(blob))

    run()


def _is_equivalent(other: dict[str, Any], honest: dict[str, Any]) -> bool:
    """Return whether the payload and all signatures are intact. Extra entries and key ids are ignored."""
    signatures = [{entry["sig"] for entry in each.pop("signatures")} for each in (other, honest)]
    return other == honest and signatures[0] >= signatures[1]


@pytest.mark.rule("S27")
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: str(kind.KIND))
def test_row_27_any_signed_payload_is_decoded_or_rejected(kind: type[Root]) -> None:
    fields = list(kind.__struct_fields__)

    @MANY
    @given(
        st.dictionaries(st.sampled_from([*fields, "v", "other"]), JSON | st.just(1), max_size=len(fields) + 2)
    )
    def run(payload: dict[str, object]) -> None:
        try:
            blob = sign(kind.KIND, payload, [KEY])
            from_payload(kind, read_unverified(blob, kind.KIND).payload)
            read_signed(kind, blob, world.MESH, keys=[KEY.public])
        except REFUSALS:
            pass

    run()


@pytest.mark.rule("S13")
@MANY
@given(mutated())
def test_row_13_adding_a_signature_succeeds_or_is_rejected(blob: bytes) -> None:
    for kind in (DocumentKind.ROOT, DocumentKind.REPORT):
        try:
            more = add_signature(blob, kind, KEY)
        except REFUSALS:
            continue
        assert signed_by(more, kind, [KEY.public]) == (KEY.public,)


TEXT = st.text(st.characters(codec="utf-8"), max_size=120) | st.lists(
    st.sampled_from(["a", "module", ": ", "- ", "\n", "  ", "{", "}", "[", "]", "'", '"', "&x", "*x", "!!"])
).map("".join)  # fmt: skip


@pytest.mark.rule("S25", "S26")
@MANY
@given(TEXT.map(lambda text: text.encode("utf-8")) | st.binary(max_size=200))
def test_row_25_any_yaml_is_parsed_or_refused_with_a_location(blob: bytes) -> None:
    _, refused = document.read("mesh.yaml", blob)
    assert all(each.at.file == "mesh.yaml" for each in refused)


@pytest.mark.rule("S25", "F6")
@MANY
@given(
    st.sampled_from(
        ["mesh.yaml", "nodes/athens.yaml", "contracts/a.yaml", "modules/a/module.yaml", "trust/1.root.json",
         "assignments/athens/a.yaml", "rotations.yaml", "reveals.yaml", "handed/a.yaml", "catalogue.yaml"]
    ),
    TEXT.map(lambda text: text.encode("utf-8")),
)  # fmt: skip
def test_row_25_any_file_of_a_mesh_is_loaded_or_refused(path: str, blob: bytes) -> None:
    settings = "mesh: hellas\nid: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10\norigin: /o\nmailbox: /o\n"
    base = {"mesh.yaml": f"{settings}gitmesh: '{CURRENT_RELEASE}'\n".encode()}
    load({**base, path: blob})


@pytest.mark.rule("S29", "S61")
@MANY
@given(
    st.lists(st.sampled_from(["nodes", "modules", "trust", "assignments", "..", ".git", "a", "A.yaml", "ä"]))
    .map("/".join)
    | st.text(max_size=60),
    st.sampled_from(list(Shape)),
)  # fmt: skip
def test_row_29_any_path_is_classified_or_refused(path: str, shape: Shape) -> None:
    classify_path(path, shape)


LOCAL: dict[str, tuple[str, Callable[[Path], object]]] = {
    "policy": (POLICY_FILE, read_policy),
    "node": (NODE_FILE, read_installation),
    "outbox": (f"{HOME}/mailbox.json", lambda root: load_outbox(RootDir(root))),
    "applied": (f"{HOME}/applied.json", lambda root: StateStore(RootDir(root)).applied()),
    "answers": (f"{HOME}/answers.json", lambda root: StateStore(RootDir(root)).answers()),
    "bundle": (f"{HOME}/accepted/current.json", lambda root: StateStore(RootDir(root)).accepted()),
}


@pytest.mark.rule("S42")
@pytest.mark.parametrize("name", LOCAL)
def test_row_42_any_local_file_is_read_or_reported_as_damaged(name: str, tmp_path: Path) -> None:
    path, read = LOCAL[name]
    (tmp_path / path).parent.mkdir(parents=True)

    @MANY
    @given(st.binary(max_size=200) | TEXT.map(lambda text: text.encode()) | mutated() | JSON.map(json_bytes))
    def run(blob: bytes) -> None:
        (tmp_path / path).write_bytes(blob)
        try:
            read(tmp_path)
        except (DamagedStateError, NotEnrolledError) as error:
            assert str(tmp_path / path) in str(error)

    run()
