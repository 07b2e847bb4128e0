"""Sign through `ssh-keygen -Y sign`, with a key in a file, an agent or a FIDO token.

gitmesh never loads the private key. ssh-keygen prompts for the passphrase or touch itself.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from msgspec import Struct

from gitmesh.trust.keys import InvalidKeyError, Signer, SigningKey, read_key
from gitmesh.trust.sshsig import NAMESPACE, SshKey, parse_armoured

_UNLOCK_TIMEOUT = 120
"""Seconds allowed for entering a passphrase or touching a token."""


class SshSigner(Struct, frozen=True):
    """An operator's SSH key. `file` is the private key, or the `.pub` of a key in an agent."""

    public: SshKey
    file: Path

    @property
    def public_text(self) -> str:
        """Return the public key as listed in the trust root."""
        return str(self.public)

    def sign(self, message: bytes) -> bytes:
        """Sign `message` with ssh-keygen and verify the result. Raises `InvalidKeyError` on failure."""
        command = ["ssh-keygen", "-Y", "sign", "-q", "-n", NAMESPACE, "-f", str(self.file)]
        try:
            # Leave stderr on the terminal, so the user sees touch prompts and passphrase errors.
            done = subprocess.run(command, input=message, stdout=subprocess.PIPE, timeout=_UNLOCK_TIMEOUT)
        except FileNotFoundError:
            raise InvalidKeyError("ssh-keygen is not installed", "apt-get install openssh-client") from None
        except subprocess.TimeoutExpired:
            raise InvalidKeyError(
                f"{self.file}: the key was not unlocked within {_UNLOCK_TIMEOUT} seconds"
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


def load_ssh_signer(path: Path) -> SshSigner:
    """Return the signer for a private key with its `.pub` beside it, or for the `.pub` of an agent's key.

    Raises `InvalidKeyError`, and `OSError` if `path` is missing.
    """
    public = path if path.suffix == ".pub" else path.with_name(f"{path.name}.pub")
    path.stat()  # gives a clearer error for a missing file than ssh-keygen does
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
    except InvalidKeyError as error:
        raise InvalidKeyError(f"{public}: {error.message}", error.fix) from None


def load_any_signer(path: Path) -> Signer:
    """Return the signer for a gitmesh or SSH key file. Raises `InvalidKeyError` and `OSError`."""
    with path.open("rb") as file:
        ours = file.read(len(SigningKey.PREFIX)) == SigningKey.PREFIX.encode()
    return read_key(path, SigningKey) if ours else load_ssh_signer(path)
