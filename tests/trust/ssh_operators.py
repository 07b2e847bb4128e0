"""Test operators with real SSH keys or a simulated FIDO token."""

from __future__ import annotations

import base64
import hashlib
import shutil
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path

from gitmesh.trust.keys import SigningKey
from gitmesh.trust.ssh_sign import SshSigner, load_ssh_signer
from gitmesh.trust.sshsig import NAMESPACE, PLAIN, TOKEN, SshKey
from tests.real import require


def operator(folder: Path, name: str, passphrase: str = "") -> SshSigner:
    """Generate an operator's key in `folder` with ssh-keygen."""
    require(shutil.which("ssh-keygen"), "ssh-keygen is not installed")
    path = folder / name
    command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", passphrase, "-C", name, "-f", str(path)]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
    return load_ssh_signer(path)


def string(value: bytes) -> bytes:
    """Encode a string in the SSH wire format."""
    return struct.pack(">I", len(value)) + value


def blob(key: SshKey, inner: bytes, **changes: bytes) -> bytes:
    """Wrap `inner` in an SSHSIG blob. `changes` replaces fields by name."""
    parts = {"public": key.blob, "namespace": NAMESPACE.encode(), "reserved": b"", "algorithm": b"sha512"}
    parts |= {name: each for name, each in changes.items() if name in parts}
    version = changes.get("version", struct.pack(">I", 1))
    head = changes.get("magic", b"SSHSIG") + version
    return head + b"".join(string(each) for each in parts.values()) + string(inner)


def to_sign(message: bytes, namespace: bytes = NAMESPACE.encode(), algorithm: bytes = b"sha512") -> bytes:
    """Return the bytes that SSHSIG signs for `message`."""
    digest = hashlib.new(algorithm.decode(), message).digest()
    return b"SSHSIG" + b"".join(string(each) for each in (namespace, b"", algorithm, digest))


def armour(signature: bytes) -> bytes:
    """Armour a signature as ssh-keygen does."""
    body = base64.encodebytes(signature).decode()
    return f"-----BEGIN SSH SIGNATURE-----\n{body}-----END SSH SIGNATURE-----\n".encode()


@dataclass(frozen=True, slots=True)
class Token:
    """A simulated FIDO token.

    `flags` is 1 if the user touched it. A different `counter` gives a different signature of the same
    message.
    """

    key: SigningKey
    flags: int = 1
    application: str = "ssh:"
    counter: int = 7

    @property
    def public(self) -> SshKey:
        return SshKey(TOKEN, self.key.public, self.application)

    @property
    def public_text(self) -> str:
        """Return the public key as a role lists it."""
        return str(self.public)

    def sign(self, message: bytes) -> bytes:
        """Sign `message`, including the flags and counter."""
        counted = struct.pack(">BI", self.flags, self.counter)
        application = hashlib.sha256(self.application.encode()).digest()
        made = self.key.sign(application + counted + hashlib.sha256(to_sign(message)).digest())
        return blob(self.public, string(TOKEN.encode()) + string(made) + counted)


@dataclass(frozen=True, slots=True)
class Person:
    """An operator who creates SSH signatures in process, without ssh-keygen."""

    key: SigningKey

    @property
    def public(self) -> SshKey:
        return SshKey(PLAIN, self.key.public)

    @property
    def public_text(self) -> str:
        """Return the public key as a role lists it."""
        return str(self.public)

    def sign(self, message: bytes) -> bytes:
        return blob(self.public, string(PLAIN.encode()) + string(self.key.sign(to_sign(message))))
