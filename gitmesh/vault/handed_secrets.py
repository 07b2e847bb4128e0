"""Secrets that operators supply in `handed/<name>.yaml`, encrypted to the vault (C4).

The name is encrypted with the value, so a file cannot be renamed to replace another secret.
"""

from __future__ import annotations

import base64
import hmac
import json
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.contract.values import check_value
from gitmesh.core.model.backup import hand_command
from gitmesh.core.model.mesh import Json, Schema
from gitmesh.trust import canonical
from gitmesh.trust.seal import MAX_VALUE_BYTES
from gitmesh.trust.secret import Secret
from gitmesh.vault import sops
from gitmesh.vault.sops import SopsReadError

_SAME_VALUE = "    # same value as "


class HandedFiles(Struct, frozen=True):
    """An approval's handed `files` by name. Each is decrypted once, as it may serve hundreds of nodes (S51).

    See `VaultState` for `taken`, `seen` and `again`.
    """

    files: Mapping[str, bytes]
    key_file: Path
    taken: dict[str, tuple[str, ...]]
    seen: set[str] = field(default_factory=set)
    again: set[str] = field(default_factory=set)
    _opened: dict[tuple[str, str], Secret] = field(default_factory=dict)

    def open(self, name: str, digest: str) -> Secret:
        """Decrypt a file after checking its approved `digest`. Raises `SopsReadError`, `SopsEncryptError`."""
        if (name, digest) not in self._opened:
            blob = self.files.get(name)
            if blob is None:
                raise SopsReadError("the file is not on the deploy branch")
            if canonical.digest(blob) != digest:
                raise SopsReadError("the file does not match the approval")
            self._opened[name, digest] = open_handed(name, blob, self.key_file)
        return self._opened[name, digest]

    def record_source(self, secret: str, digest: str) -> None:
        """Record that a value of `secret` came from the file with `digest`."""
        before = self.taken.get(secret, ())
        if digest not in before:
            self.taken[secret] = (*before, digest)

    def detect_reuse(self, name: str, digest: str, value: Secret, last: Secret) -> None:
        """Remember the replaced value `last`, and flag the file `digest` if its `value` was used before."""
        # Use an HMAC with the vault's key, so that nobody can test guesses against the state.
        key = self.key_file.read_bytes()
        old, new = (
            hmac.digest(key, f"{name}:".encode() + each.reveal(), "sha256").hex() for each in (last, value)
        )
        self.seen.add(old)
        if new in self.seen:
            self.again.add(digest)

    def reuse_warnings(self) -> list[str]:
        """Return a warning for each handed file that repeats an earlier value.

        A new file clears the status warning that a departed person knows the value, and only the vault can
        see that the value is unchanged.
        """
        return [
            f"handed/{name}.yaml reuses an earlier value, so anyone who knew that value still knows the "
            f"secret; unless existing data needs this value, supply a new one: {hand_command(name)}"
            for name, blob in sorted(self.files.items())
            if self.again and canonical.digest(blob) in self.again
        ]

    def replay_problem(self, secret: str, name: str, digest: str, last: str | None) -> str | None:
        """Return a message if the file was already accepted before the `last` one, otherwise None.

        Reverting a commit must not restore an old value (G6, S51).
        """
        if digest in self.taken.get(secret, ()) and digest != last:
            return f"the file is older than the last accepted one; {hand_again_hint(name)}"
        return None


def hand_again_hint(name: str) -> str:
    """Return the fix for a rejected handed file."""
    return f"supply the value again: gitmesh hand {name}"


def seal_handed(name: str, value: Secret, recipients: Sequence[str]) -> bytes:
    """Return the encrypted `handed/<name>.yaml`, with a binary value stored as `{b64: …}`.

    Raises `SopsEncryptError`, including for an empty value, which SOPS would leave unencrypted.
    """
    return sops.encrypt(
        Secret(json.dumps({"id": name, "value": sops.value_to_json(value)})), recipients, "yaml"
    )


def with_predecessors(blob: bytes, previous: bytes) -> bytes:
    """Return a re-encrypted file with the digests of the earlier files that had its value.

    They are comments in the metadata, which SOPS and earlier releases ignore.
    """
    digests = (*predecessors(previous), canonical.digest(previous))
    return blob + "".join(f"{_SAME_VALUE}{each}\n" for each in digests).encode()


def predecessors(blob: bytes) -> list[str]:
    lines = blob.decode(errors="replace").splitlines()
    return [each.removeprefix(_SAME_VALUE) for each in lines if each.startswith(_SAME_VALUE)]


def open_handed(name: str, blob: bytes, key_file: Path) -> Secret:
    """Decrypt the value in `handed/<name>.yaml`. Raises `SopsReadError` and `SopsEncryptError`.

    The caller must check `blob` against the approved digest, which exposes old or forged files (S51, S52).
    """
    try:
        return _extract_secret(name, sops.decrypt(blob, key_file, "yaml"))
    except SopsReadError as error:
        failure = str(error)
    # A replacement vault inherits accepted values, but cannot decrypt files encrypted to its predecessor.
    raise SopsReadError(f"{failure}; {hand_again_hint(name)}")


def _extract_secret(name: str, found: Mapping[str, Json]) -> Secret:
    """Return the value in a decrypted handed file. Raise `SopsReadError` unless its id is `name`."""
    match found:
        case {"id": str(id_), "value": str(value), **rest} if not rest and id_ == name:
            return Secret(value)
        case {"id": str(id_), "value": {"b64": str(value), **more}, **rest} if (
            not (rest or more) and id_ == name
        ):
            try:
                return Secret(base64.b64decode(value, validate=True))
            except ValueError:
                failure = "`b64` is not valid base64"
        case {"id": str(id_), "value": _, **rest} if not rest and id_ != name:
            failure = "the secret was supplied under a different name"
        case _:
            failure = "the file must contain exactly `id` and `value`, both strings"
    raise SopsReadError(failure)


def value_problem(schema: Schema, value: Secret) -> str | None:
    """Return why a handed or issued value is invalid, without quoting it, or None if it is valid (C4).

    A multi-line secret without character constraints may be binary, such as a key store or a DER certificate.
    Use `text_problem` to require text.
    """
    raw = value.reveal()
    if not raw:
        return "the value is empty"
    if len(raw) > MAX_VALUE_BYTES:
        return f"the value is longer than {MAX_VALUE_BYTES} bytes"
    any_bytes = schema.get("lines") == "many" and not schema.keys() & _TEXT_KEYWORDS
    return None if any_bytes else text_problem(schema, value)


def text_problem(schema: Schema, value: Secret) -> str | None:
    """Return why a value is not valid text under `schema`, without quoting it, or None if it is.

    Only text can be embedded in other text or structured data. A binary value needs its own file.
    """
    try:
        text = value.text()
    except ValueError:
        return "the value is binary, but its contract requires text"
    problem = check_value(schema, text)
    return None if problem is None else f"the value does not match its contract: {problem}"


_TEXT_KEYWORDS = frozenset({"pattern", "format", "enum", "const", "minLength", "maxLength"})
