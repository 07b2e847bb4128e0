"""SSH signatures: OpenSSH test vectors, real keys and agents, and invalid input."""

from __future__ import annotations

import base64
import os
import re
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gitmesh.trust.envelope import DocumentKind, add_signature, open_envelope, sign, signed_by
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import InvalidKeyError, SigningKey, write_key
from gitmesh.trust.ssh_sign import any_signer, ssh_signer
from gitmesh.trust.sshsig import PLAIN, TOKEN, SshKey, VerifyingKey, parse_armoured, raw_of, verifying_key
from tests.real import require, shared
from tests.trust.people import Token, armour, blob, operator, string, to_sign
from tests.trust.world import signing

TESTDATA = "vectors/sshsig/regress/unittests/sshsig/testdata"
ALICE = signing("alice")
KEY = SshKey(PLAIN, ALICE.public)
MESSAGE = b"what is approved"
PAYLOAD = {"v": 1, "text": "hello"}


def inner(made: bytes, type_: str = PLAIN) -> bytes:
    return string(type_.encode()) + string(made)


def good() -> bytes:
    return blob(KEY, inner(ALICE.sign(to_sign(MESSAGE))))


@pytest.mark.rule("S66")
@pytest.mark.parametrize("name", ["ed25519", "ed25519_sk"])
def test_row_66_the_signatures_of_openssh_itself(name: str) -> None:
    folder = shared(TESTDATA)
    key = SshKey.parse((folder / f"{name}.pub").read_text())
    made = parse_armoured((folder / f"{name}.sig").read_bytes())
    message, namespace = (folder / "signed-data").read_bytes(), (folder / "namespace").read_text().strip()
    assert key.verifies(message, made, namespace)
    assert not key.verifies(message, made)  # signed for a different namespace
    assert not key.verifies(message + b"\n", made, namespace)


@pytest.mark.rule("S66")
@pytest.mark.parametrize("name", ["rsa", "ecdsa", "ecdsa_sk", "ecdsa_sk_webauthn", "mldsa44-ed25519"])
def test_row_66_a_key_of_another_type_is_none(name: str) -> None:
    folder = shared(TESTDATA)
    with pytest.raises(InvalidKeyError, match="not an OpenSSH Ed25519 key"):
        SshKey.parse((folder / f"{name}.pub").read_text())
    made = parse_armoured((folder / f"{name}.sig").read_bytes())
    assert not KEY.verifies((folder / "signed-data").read_bytes(), made, "unittest")


@pytest.mark.rule("S66")
def test_row_66_what_is_not_exactly_such_a_signature_counts_for_nothing() -> None:
    assert KEY.verifies(MESSAGE, good())
    made = ALICE.sign(to_sign(MESSAGE))
    stranger = SshKey(PLAIN, signing("stranger").public)
    wrong = {
        "another namespace": blob(KEY, inner(ALICE.sign(to_sign(MESSAGE, b"git"))), namespace=b"git"),
        "a namespace put in": blob(KEY, inner(ALICE.sign(to_sign(MESSAGE, b"git")))),
        "sha1": blob(KEY, inner(ALICE.sign(to_sign(MESSAGE, algorithm=b"sha1"))), algorithm=b"sha1"),
        "rsa": blob(KEY, inner(made, "ssh-rsa")),
        "another's key": blob(stranger, inner(made)),
        "another magic": blob(KEY, inner(made), magic=b"SSHSIH"),
        "no magic": blob(KEY, inner(made), magic=b""),
        "another version": blob(KEY, inner(made), version=struct.pack(">I", 2)),
        "something reserved": blob(KEY, inner(made), reserved=b"x"),
        "bytes at the end": good() + b"\0",
        "bytes at the end of the inner": blob(KEY, inner(made) + b"\0"),
        "a short signature": blob(KEY, inner(made[:-1])),
        "an algorithm that is no text": blob(KEY, inner(made), algorithm=b"\xff"),
        "the armour": armour(good()),
        "nothing": b"",
    }
    assert {name for name, each in wrong.items() if KEY.verifies(MESSAGE, each)} == set()
    assert not KEY.verifies(MESSAGE + b".", good())


@pytest.mark.rule("S66")
def test_row_66_a_token_counts_only_where_somebody_touched_it() -> None:
    touched, alone = Token(ALICE), Token(ALICE, flags=0)
    assert touched.public.verifies(MESSAGE, touched.sign(MESSAGE))
    assert not touched.public.verifies(MESSAGE, alone.sign(MESSAGE))
    assert not Token(ALICE, application="ssh:other").public.verifies(MESSAGE, touched.sign(MESSAGE))
    unnamed = Token(ALICE, application="")
    assert unnamed.public.verifies(MESSAGE, unnamed.sign(MESSAGE))
    assert SshKey.parse(str(unnamed.public)) == unnamed.public
    # A plain key and a token key are distinct even if their raw bytes match.
    assert not KEY.verifies(MESSAGE, touched.sign(MESSAGE))
    assert not touched.public.verifies(MESSAGE, good())


@pytest.mark.rule("S66", "S28")
def test_row_66_any_bit_flipped_is_no_signature() -> None:
    whole = good()
    for at in range(len(whole) * 8):
        flipped = bytearray(whole)
        flipped[at // 8] ^= 1 << at % 8
        assert not KEY.verifies(MESSAGE, bytes(flipped)), at


@pytest.mark.rule("S66")
@given(st.binary(max_size=300) | st.binary(max_size=200).map(lambda tail: good()[:40] + tail))
def test_row_66_any_bytes_are_no_signature_and_no_other_error(made: bytes) -> None:
    assert not KEY.verifies(MESSAGE, made)


@given(
    st.text(max_size=200) | st.binary(max_size=90).map(lambda b: f"{PLAIN} {base64.b64encode(b).decode()}")
)
def test_any_line_is_a_key_or_refused(line: str) -> None:
    try:
        key = SshKey.parse(line)
    except InvalidKeyError:
        return
    assert SshKey.parse(str(key)) == key


@pytest.mark.parametrize(
    "line",
    [
        "",
        "ssh-ed25519",
        "ssh-ed25519 AAAA",
        f"ssh-rsa {str(KEY).split()[1]}",
        f"{TOKEN} {str(KEY).split()[1]}",
        f"{PLAIN} {base64.b64encode(KEY.blob + b'x').decode()}",
        f'from="*" {KEY}',
    ],
)
def test_a_line_that_is_no_such_key(line: str) -> None:
    with pytest.raises(InvalidKeyError):
        SshKey.parse(line)


def test_a_private_key_in_its_place_is_named_as_that() -> None:
    with pytest.raises(InvalidKeyError, match="is a private key"):
        SshKey.parse("-----BEGIN OPENSSH PRIVATE KEY-----\nGMCANARY")


@pytest.mark.rule("S67")
def test_row_67_a_key_of_low_order_verifies_nothing() -> None:
    # With the neutral element as key, one signature would match every message.
    low = SshKey(PLAIN, bytes([1]) + bytes(31))
    assert not low.verifies(MESSAGE, blob(low, inner(bytes([1]) + bytes(63))))


# --- real keys -----------------------------------------------------------------------------------------


@pytest.mark.rule("C3")
def test_an_operator_signs_with_their_own_ssh_keygen(tmp_path: Path) -> None:
    alice = operator(tmp_path, "alice")
    envelope = sign(DocumentKind.APPROVAL, PAYLOAD, [alice])
    assert open_envelope(envelope, DocumentKind.APPROVAL, [alice.public]).payload == PAYLOAD
    with pytest.raises(VerificationError):
        open_envelope(envelope, DocumentKind.APPROVAL, [alice.public.raw])  # SSH and raw signatures differ
    listed = subprocess.run(
        ["ssh-keygen", "-l", "-f", f"{alice.file}.pub"], check=True, capture_output=True, text=True
    )
    assert alice.public.fingerprint in listed.stdout
    assert str(alice.public) in Path(f"{alice.file}.pub").read_text()


@pytest.mark.rule("S13")
def test_row_13_a_key_counts_once_however_it_is_spelled_and_added(tmp_path: Path) -> None:
    alice, bob = operator(tmp_path, "alice"), operator(tmp_path, "bob")
    envelope = add_signature(sign(DocumentKind.APPROVAL, PAYLOAD, [alice]), DocumentKind.APPROVAL, alice)
    keys: list[VerifyingKey] = [alice.public, bob.public, alice.public.raw]
    with pytest.raises(VerificationError) as caught:
        open_envelope(envelope, DocumentKind.APPROVAL, keys, 2)
    assert caught.value.why is VerificationReason.THRESHOLD
    both = add_signature(envelope, DocumentKind.APPROVAL, bob)
    assert open_envelope(both, DocumentKind.APPROVAL, [alice.public, bob.public], 2).payload == PAYLOAD
    assert {raw_of(each) for each in signed_by(both, DocumentKind.APPROVAL, keys)} == {
        alice.public.raw,
        bob.public.raw,
    }


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run a real ssh-agent during the test."""
    require(shutil.which("ssh-agent"), "ssh-agent is not installed")
    started = subprocess.run(["ssh-agent", "-s"], check=True, capture_output=True, text=True)
    said = dict(re.findall(r"^(SSH_[A-Z_]+)=([^;]+);", started.stdout, re.MULTILINE))
    for name, value in said.items():
        monkeypatch.setenv(name, value)
    yield
    subprocess.run(["ssh-agent", "-k"], check=True, capture_output=True, env={**os.environ, **said})


@pytest.mark.usefixtures("agent")
def test_a_key_that_only_an_agent_holds_signs(tmp_path: Path) -> None:
    alice = operator(tmp_path, "alice")
    subprocess.run(["ssh-add", "-q", str(alice.file)], check=True, stdin=subprocess.DEVNULL)
    alice.file.unlink()
    held = any_signer(tmp_path / "alice.pub")
    assert (
        open_envelope(sign(DocumentKind.ROOT, PAYLOAD, [held]), DocumentKind.ROOT, [alice.public]).payload
        == PAYLOAD
    )


def test_a_key_that_does_not_sign_is_named_and_no_traceback(tmp_path: Path) -> None:
    operator(tmp_path, "alice").file.unlink()
    bob = operator(tmp_path, "bob")
    with pytest.raises(InvalidKeyError, match="could not sign"):
        sign(DocumentKind.ROOT, PAYLOAD, [ssh_signer(tmp_path / "alice.pub")])
    shutil.copy(tmp_path / "alice.pub", tmp_path / "bob.pub")
    with pytest.raises(InvalidKeyError):
        sign(DocumentKind.ROOT, PAYLOAD, [ssh_signer(tmp_path / "bob")])
    (tmp_path / "bob.pub").unlink()
    with pytest.raises(InvalidKeyError) as caught:
        ssh_signer(tmp_path / "bob")
    assert caught.value.fix is not None and caught.value.fix.startswith("ssh-keygen -y")
    assert bob.public_text


def test_a_signer_is_what_its_file_holds(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    alice = operator(tmp_path, "alice")
    machine = SigningKey.generate()
    write_key(tmp_path / "machine", machine)
    assert any_signer(tmp_path / "alice").public_text == alice.public_text
    assert any_signer(tmp_path / "machine").public_text == machine.public_text
    assert verifying_key(alice.public_text) == alice.public
    assert verifying_key(machine.public_text) == machine.public
    with pytest.raises(OSError):
        any_signer(tmp_path / "nothing")


def test_only_armour_of_ssh_keygen_is_read() -> None:
    assert parse_armoured(armour(good())) == good()
    for text in (b"", b"-----BEGIN SSH SIGNATURE-----\n!\n-----END SSH SIGNATURE-----", armour(b"other")):
        with pytest.raises(InvalidKeyError):
            parse_armoured(text)
