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
from gitmesh.trust.ssh_sign import load_any_signer, load_ssh_signer
from gitmesh.trust.sshsig import PLAIN, TOKEN, SshKey, VerifyingKey, parse_armoured, raw_of, verifying_key
from tests.real import require, shared
from tests.trust.ssh_operators import Token, armour, blob, operator, string, to_sign
from tests.trust.world import signing

TESTDATA = "vectors/sshsig/regress/unittests/sshsig/testdata"
ALICE = signing("alice")
KEY = SshKey(PLAIN, ALICE.public)
MESSAGE = b"what is approved"
PAYLOAD = {"v": 1, "text": "hello"}


def inner(made: bytes, type_: str = PLAIN) -> bytes:
    return string(type_.encode()) + string(made)


def valid_signature() -> bytes:
    return blob(KEY, inner(ALICE.sign(to_sign(MESSAGE))))


@pytest.mark.rule("S66")
@pytest.mark.parametrize("name", ["ed25519", "ed25519_sk"])
def test_row_66_openssh_vectors_verify(name: str) -> None:
    folder = shared(TESTDATA)
    key = SshKey.parse((folder / f"{name}.pub").read_text())
    made = parse_armoured((folder / f"{name}.sig").read_bytes())
    message, namespace = (folder / "signed-data").read_bytes(), (folder / "namespace").read_text().strip()
    assert key.verifies(message, made, namespace)
    assert not key.verifies(message, made)  # signed for a different namespace
    assert not key.verifies(message + b"\n", made, namespace)


@pytest.mark.rule("S66")
@pytest.mark.parametrize("name", ["rsa", "ecdsa", "ecdsa_sk", "ecdsa_sk_webauthn", "mldsa44-ed25519"])
def test_row_66_other_key_types_are_rejected(name: str) -> None:
    folder = shared(TESTDATA)
    with pytest.raises(InvalidKeyError, match="not an OpenSSH Ed25519 key"):
        SshKey.parse((folder / f"{name}.pub").read_text())
    made = parse_armoured((folder / f"{name}.sig").read_bytes())
    assert not KEY.verifies((folder / "signed-data").read_bytes(), made, "unittest")


@pytest.mark.rule("S66")
def test_row_66_altered_signature_is_rejected() -> None:
    assert KEY.verifies(MESSAGE, valid_signature())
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
        "bytes at the end": valid_signature() + b"\0",
        "bytes at the end of the inner": blob(KEY, inner(made) + b"\0"),
        "a short signature": blob(KEY, inner(made[:-1])),
        "an algorithm that is no text": blob(KEY, inner(made), algorithm=b"\xff"),
        "the armour": armour(valid_signature()),
        "nothing": b"",
    }
    assert {name for name, each in wrong.items() if KEY.verifies(MESSAGE, each)} == set()
    assert not KEY.verifies(MESSAGE + b".", valid_signature())


@pytest.mark.rule("S66")
def test_row_66_token_signature_requires_touch() -> None:
    touched, alone = Token(ALICE), Token(ALICE, flags=0)
    assert touched.public.verifies(MESSAGE, touched.sign(MESSAGE))
    assert not touched.public.verifies(MESSAGE, alone.sign(MESSAGE))
    assert not Token(ALICE, application="ssh:other").public.verifies(MESSAGE, touched.sign(MESSAGE))
    unnamed = Token(ALICE, application="")
    assert unnamed.public.verifies(MESSAGE, unnamed.sign(MESSAGE))
    assert SshKey.parse(str(unnamed.public)) == unnamed.public
    # A plain key and a token key are distinct even if their raw bytes match.
    assert not KEY.verifies(MESSAGE, touched.sign(MESSAGE))
    assert not touched.public.verifies(MESSAGE, valid_signature())


@pytest.mark.rule("S66", "S28")
def test_row_66_any_bit_flip_invalidates_signature() -> None:
    whole = valid_signature()
    for at in range(len(whole) * 8):
        flipped = bytearray(whole)
        flipped[at // 8] ^= 1 << at % 8
        assert not KEY.verifies(MESSAGE, bytes(flipped)), at


@pytest.mark.rule("S66")
@given(st.binary(max_size=300) | st.binary(max_size=200).map(lambda tail: valid_signature()[:40] + tail))
def test_row_66_random_bytes_fail_without_exception(made: bytes) -> None:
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
def test_invalid_public_key_is_rejected(line: str) -> None:
    with pytest.raises(InvalidKeyError):
        SshKey.parse(line)


def test_private_key_given_as_public_key_is_reported() -> None:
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
def test_row_13_repeated_key_counts_once(tmp_path: Path) -> None:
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
    output = dict(re.findall(r"^(SSH_[A-Z_]+)=([^;]+);", started.stdout, re.MULTILINE))
    for name, value in output.items():
        monkeypatch.setenv(name, value)
    yield
    subprocess.run(["ssh-agent", "-k"], check=True, capture_output=True, env={**os.environ, **output})


@pytest.mark.usefixtures("agent")
def test_a_key_that_only_an_agent_holds_signs(tmp_path: Path) -> None:
    alice = operator(tmp_path, "alice")
    subprocess.run(["ssh-add", "-q", str(alice.file)], check=True, stdin=subprocess.DEVNULL)
    alice.file.unlink()
    held = load_any_signer(tmp_path / "alice.pub")
    assert (
        open_envelope(sign(DocumentKind.ROOT, PAYLOAD, [held]), DocumentKind.ROOT, [alice.public]).payload
        == PAYLOAD
    )


def test_signing_failure_raises_invalid_key_error(tmp_path: Path) -> None:
    operator(tmp_path, "alice").file.unlink()
    bob = operator(tmp_path, "bob")
    with pytest.raises(InvalidKeyError, match="could not sign"):
        sign(DocumentKind.ROOT, PAYLOAD, [load_ssh_signer(tmp_path / "alice.pub")])
    shutil.copy(tmp_path / "alice.pub", tmp_path / "bob.pub")
    with pytest.raises(InvalidKeyError):
        sign(DocumentKind.ROOT, PAYLOAD, [load_ssh_signer(tmp_path / "bob")])
    (tmp_path / "bob.pub").unlink()
    with pytest.raises(InvalidKeyError) as caught:
        load_ssh_signer(tmp_path / "bob")
    assert caught.value.fix is not None and caught.value.fix.startswith("ssh-keygen -y")
    assert bob.public_text


def test_signer_type_is_detected_from_file(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    alice = operator(tmp_path, "alice")
    machine = SigningKey.generate()
    write_key(tmp_path / "machine", machine)
    assert load_any_signer(tmp_path / "alice").public_text == alice.public_text
    assert load_any_signer(tmp_path / "machine").public_text == machine.public_text
    assert verifying_key(alice.public_text) == alice.public
    assert verifying_key(machine.public_text) == machine.public
    with pytest.raises(OSError):
        load_any_signer(tmp_path / "nothing")


def test_only_armour_of_ssh_keygen_is_read() -> None:
    assert parse_armoured(armour(valid_signature())) == valid_signature()
    for text in (b"", b"-----BEGIN SSH SIGNATURE-----\n!\n-----END SSH SIGNATURE-----", armour(b"other")):
        with pytest.raises(InvalidKeyError):
            parse_armoured(text)
