"""Values that an operator hands over in git, `handed/<name>.yaml`, encrypted to the vault (C4).

The name is encrypted with the value, so that a file can't be renamed into another's place.
"""

from __future__ import annotations

import base64
import hmac
import json
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.contract.values import check_value
from gitmesh.core.model.mesh import Json, Schema
from gitmesh.trust import canonical
from gitmesh.trust.seal import LARGEST
from gitmesh.trust.secret import Secret
from gitmesh.vault import sops
from gitmesh.vault.sops import SopsReadError


class HandedFiles(Struct, frozen=True):
    """The handed `files` of an approval, by name, each opened once: one may be for hundreds of nodes (S51).
    `taken` are by secret the digests of those that it was ever taken from; `seen` and `again` are those of
    the vault's state."""

    files: Mapping[str, bytes]
    key_file: Path
    taken: dict[str, tuple[str, ...]]
    seen: set[str] = field(default_factory=set)
    again: set[str] = field(default_factory=set)
    _opened: dict[tuple[str, str], Secret] = field(default_factory=dict)

    def open(self, name: str, digest: str) -> Secret:
        """The value of the file that was approved. Raises `SopsReadError`, `SopsEncryptError`."""
        if (name, digest) not in self._opened:
            blob = self.files.get(name)
            if blob is None:
                raise SopsReadError("the file is not on the deploy branch")
            if canonical.digest(blob) != digest:
                raise SopsReadError("the file does not match the approval")
            self._opened[name, digest] = open_handed(name, blob, self.key_file)
        return self._opened[name, digest]

    def note(self, secret: str, digest: str) -> None:
        """The secret was taken from that file."""
        before = self.taken.get(secret, ())
        if digest not in before:
            self.taken[secret] = (*before, digest)

    def compare(self, name: str, digest: str, value: Secret, last: Secret) -> None:
        """Keep whether the file with that digest, which follows the value `last`, brings one of before."""
        # With the vault's key, so that the state lets nobody try a guess.
        key = self.key_file.read_bytes()
        old, new = (
            hmac.digest(key, f"{name}:".encode() + each.reveal(), "sha256").hex() for each in (last, value)
        )
        self.seen.add(old)
        if new in self.seen:
            self.again.add(digest)

    def remarks(self) -> list[str]:
        """A new file ends status's warning that somebody who left knows the value, and only the vault can
        tell that it is the same."""
        return [
            f"handed/{name}.yaml reuses an earlier value, so anyone who knew that value still knows the "
            f"secret; unless existing data needs this value, supply a new one: gitmesh hand {name}"
            for name, blob in sorted(self.files.items())
            if self.again and canonical.digest(blob) in self.again
        ]

    def replayed(self, secret: str, name: str, digest: str, last: str | None) -> str | None:
        """What keeps a file from counting that was taken before the `last` one: a commit taken back brings
        back no old value (G6, S51)."""
        if digest in self.taken.get(secret, ()) and digest != last:
            return f"the file is older than the last accepted one; {hand_again_hint(name)}"
        return None


def hand_again_hint(name: str) -> str:
    """What helps where a handed file does not count."""
    return f"supply the value again: gitmesh hand {name}"


def seal_handed(name: str, value: Secret, recipients: Sequence[str]) -> bytes:
    """The file `handed/<name>.yaml`: text as it is, bytes that are no text as `{b64: …}`.

    Raises `SopsEncryptError`, also for an empty value, which sops leaves in the clear.
    """
    return sops.encrypt(
        Secret(json.dumps({"id": name, "value": sops.value_to_json(value)})), recipients, "yaml"
    )


def open_handed(name: str, blob: bytes, key_file: Path) -> Secret:
    """The value in `handed/<name>.yaml`. The caller has held `blob` against the approval's digest, which is
    what tells an older file or one of a stranger's making (S51, S52). Raises `SopsReadError`,
    `SopsEncryptError`."""
    try:
        return _secret_in(name, sops.decrypt(blob, key_file, "yaml"))
    except SopsReadError as wrong:
        failure = str(wrong)
    # A vault that took another's place has what that one had taken, and opens nothing that was handed to it.
    raise SopsReadError(f"{failure}; {hand_again_hint(name)}")


def _secret_in(name: str, found: Mapping[str, Json]) -> Secret:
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
    """What keeps a value that was handed or issued from counting, in words that never quote it (C4).

    Where a secret may have many lines and its contract says nothing of their characters, it may be any bytes:
    a key store, a certificate in DER. `text_problem` says whether it is text too.
    """
    raw = value.reveal()
    if not raw:
        return "the value is empty"
    if len(raw) > LARGEST:
        return f"the value is longer than {LARGEST} bytes"
    any_bytes = schema.get("lines") == "many" and not schema.keys() & _OF_CHARACTERS
    return None if any_bytes else text_problem(schema, value)


def text_problem(schema: Schema, value: Secret) -> str | None:
    """What keeps a value from standing in a text, beside others or in a structure, in words that never quote
    it: what is no text can only be a file of its own."""
    try:
        text = value.text()
    except ValueError:
        return "the value is binary, but its contract requires text"
    wrong = check_value(schema, text)
    return None if wrong is None else f"the value does not match its contract: {wrong}"


_OF_CHARACTERS = frozenset({"pattern", "format", "enum", "const", "minLength", "maxLength"})
