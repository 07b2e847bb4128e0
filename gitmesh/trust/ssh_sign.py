"""Signatures of people, made by their own `ssh-keygen -Y sign`: of a key in a file, an agent or a token.

The private key is never read here: ssh-keygen asks for a passphrase or a touch on the terminal itself.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from msgspec import Struct

from gitmesh.trust.keys import InvalidKeyError, Signer, SigningKey, read_key
from gitmesh.trust.sshsig import NAMESPACE, SshKey, parse_armoured

_PATIENCE = 120
"""Seconds that a person has for a passphrase or a touch."""


class SshSigner(Struct, frozen=True):
    """An operator's key: `file` is the private key, or the public one whose private half an agent holds."""

    public: SshKey
    file: Path

    @property
    def public_text(self) -> str:
        """The key as a role spells it."""
        return str(self.public)

    def sign(self, message: bytes) -> bytes:
        """The signature of `message`. Raises `InvalidKeyError` where ssh-keygen makes none."""
        command = ["ssh-keygen", "-Y", "sign", "-q", "-n", NAMESPACE, "-f", str(self.file)]
        try:
            # Its words are the person's to read: the token that wants a touch, the passphrase that was wrong.
            done = subprocess.run(command, input=message, stdout=subprocess.PIPE, timeout=_PATIENCE)
        except FileNotFoundError:
            raise InvalidKeyError("ssh-keygen is not installed", "apt-get install openssh-client") from None
        except subprocess.TimeoutExpired:
            raise InvalidKeyError(
                f"{self.file}: the key was not unlocked within {_PATIENCE} seconds"
            ) from None
        if done.returncode:
            raise InvalidKeyError(
                f"{self.file}: ssh-keygen could not sign with this key (see its error above)"
            )
        signature = parse_armoured(done.stdout)
        if not self.public.verifies(message, signature):
            raise InvalidKeyError(
                f"{self.file}: the signature does not match the public key {self.public.fingerprint}"
            )
        return signature


def ssh_signer(path: Path) -> SshSigner:
    """The operator's key in the file `path`: a private key with its `.pub` beside it, or a `.pub` whose
    private half an agent holds. Raises `InvalidKeyError`, and OSError where a file is not there."""
    public = path if path.suffix == ".pub" else path.with_name(f"{path.name}.pub")
    path.stat()  # ssh-keygen's own words for a file that is not there tell less
    try:
        return SshSigner(SshKey.parse(public.read_text("utf-8")), path)
    except FileNotFoundError:
        if not path.read_bytes().startswith(b"-----BEGIN "):
            raise InvalidKeyError(
                f"{path}: not a signing key, such as root.key or an operator's SSH key; "
                "a recovery key only decrypts"
            ) from None
        raise InvalidKeyError(
            f"{public}: the public key file is missing", f"ssh-keygen -y -f {path} > {public}"
        ) from None
    except UnicodeDecodeError:
        raise InvalidKeyError(f"{public}: not an OpenSSH public key") from None
    except InvalidKeyError as wrong:
        raise InvalidKeyError(f"{public}: {wrong.message}", wrong.fix) from None


def any_signer(path: Path) -> Signer:
    """Whoever signs with the key in `path`: a machine's, or a person's. Raises `InvalidKeyError`, OSError."""
    with path.open("rb") as file:
        ours = file.read(len(SigningKey.PREFIX)) == SigningKey.PREFIX.encode()
    return read_key(path, SigningKey) if ours else ssh_signer(path)
