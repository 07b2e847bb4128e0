"""Read and write the SOPS format: AES-GCM for each value, with the file key encrypted by age.

Files are compatible with upstream `sops` in both directions, so a recovery key holder does not need gitmesh.
Only age keys are supported, and every value must be encrypted (`core.model.sops_file`).
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
import secrets
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from io import StringIO
from pathlib import Path
from typing import Literal, NoReturn

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.sops_file import find_sops_fault, is_comment
from gitmesh.repo.yaml.document import read as read_yaml
from gitmesh.trust.secret import Secret

Form = Literal["json", "yaml"]

VERSION = "3.10.0"
"""The sops release whose format is written. Later releases read it too."""

_RECIPIENT = re.compile(r"age1[0-9a-z]+", re.ASCII)
_VALUE = re.compile(r"ENC\[AES256_GCM,data:(.+),iv:(.+),tag:(.+),type:(.+)\]")
_ARMOUR = ("-----BEGIN AGE ENCRYPTED FILE-----\n", "-----END AGE ENCRYPTED FILE-----\n")
_CHANGED = "the file was modified after it was encrypted"
_NONCE_BYTES = 32
"""The nonce size that sops uses, which is larger than AES-GCM requires."""


class SopsReadError(Exception):
    """A rejected SOPS file. The message gives the reason and never quotes the file (S52)."""


class SopsEncryptError(Exception):
    """A value or recipient list that cannot be used for encryption."""


def value_to_json(value: Secret) -> Json:
    """Return a value for a store or handed file: a string if it is UTF-8, otherwise `{"b64": …}`."""
    try:
        return value.text()
    except ValueError:
        return {"b64": base64.b64encode(value.reveal()).decode()}


def encrypt(plain: Secret, recipients: Sequence[str], form: Form = "json") -> bytes:
    """Return a SOPS file with every value of the JSON object `plain` encrypted to the age `recipients`.

    Raises `SopsEncryptError`, including for nulls and empty strings, which the format leaves unencrypted.
    """
    import pyrage  # crypto libraries are imported lazily: only the vault and `gitmesh hand` need them

    if not recipients or not all(map(_RECIPIENT.fullmatch, recipients)):
        raise SopsEncryptError("a SOPS file needs age recipients, `age1…`")
    try:
        readers = {each: pyrage.x25519.Recipient.from_str(each) for each in recipients}
    except pyrage.RecipientError:
        raise SopsEncryptError(
            "a SOPS file needs age recipients, `age1…`, but one recipient is invalid"
        ) from None
    file_key = Secret(secrets.token_bytes(32))
    document = _encrypt_document(plain, file_key)
    document["sops"] |= {
        "age": [
            {"recipient": each, "enc": _add_armour(pyrage.encrypt(file_key.reveal(), [reader]))}
            for each, reader in readers.items()
        ]
    }
    fault = find_sops_fault(document)
    if fault is not None:
        raise SopsEncryptError(f"the SOPS file would contain an unencrypted value: {fault.message}")
    return _as_yaml(document) if form == "yaml" else f"{json.dumps(document, indent=1)}\n".encode()


def decrypt(blob: bytes, key_file: Path, form: Form = "json") -> dict[str, Json]:
    """Decrypt a SOPS file with an age key from `key_file`.

    Anyone can encrypt to a public key, so the caller must validate the structure and any known digest (S52).
    Raises `SopsReadError`, and `OSError` for the key file.
    """
    document = _parse_encrypted(blob, form)
    file_key = _decrypt_file_key(document["sops"], _read_age_identities(key_file))
    if file_key is None:
        raise SopsReadError("the file is not encrypted to this key")
    found, problem = _decrypt_document(document, file_key)
    if problem:
        raise SopsReadError(problem)  # raised here to exclude frames that hold a value (S53)
    return found


def recipients_of(blob: bytes) -> frozenset[str]:
    """Return the age recipients of a JSON SOPS file. Raises `SopsReadError`."""
    match _parse_encrypted(blob, "json"):
        case {"sops": {"age": [*entries]}}:
            return frozenset(str(each.get("recipient")) for each in entries if isinstance(each, dict))
        case _:
            raise SopsReadError("the file lists no age recipients")


# --- the file key --------------------------------------------------------------------------------------


def _read_age_identities(key_file: Path) -> tuple[Secret, ...]:
    lines = Secret(key_file.read_bytes()).reveal().split()
    return tuple(Secret(each) for each in lines if each.startswith(b"AGE-SECRET-KEY-1"))


def _decrypt_file_key(metadata: Json, identities: Sequence[Secret]) -> Secret | None:
    """Return the key that encrypts the file's values, or None if no identity can decrypt it."""
    import pyrage

    try:
        keys = [pyrage.x25519.Identity.from_str(each.text()) for each in identities]
    except (ValueError, pyrage.IdentityError):
        return None
    entries = metadata.get("age") if isinstance(metadata, dict) else None
    for entry in entries if isinstance(entries, list) else ():
        sealed = _without_armour(entry.get("enc")) if isinstance(entry, dict) else None
        if sealed is not None:
            try:
                return Secret(pyrage.decrypt(sealed, keys))
            except pyrage.DecryptError:
                continue
    return None


def _add_armour(sealed: bytes) -> str:
    text = base64.b64encode(sealed).decode()
    lines = "".join(f"{text[at : at + 64]}\n" for at in range(0, len(text), 64))
    return lines.join(_ARMOUR)


def _without_armour(text: Json) -> bytes | None:
    begin, end = (each.strip() for each in _ARMOUR)
    lines = text.split() if isinstance(text, str) else []
    joined = " ".join(lines)
    if not (joined.startswith(begin) and joined.endswith(end)):
        return None
    try:
        return base64.b64decode(joined.removeprefix(begin).removesuffix(end).replace(" ", ""), validate=True)
    except ValueError:
        return None


# --- values --------------------------------------------------------------------------------------------


class _Cipher:
    """The cipher for one file's values, with a running checksum of their plaintexts."""

    def __init__(self, key: Secret) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._aes = AESGCM(key.reveal())
        self._sum = hashlib.sha512()

    @property
    def checksum(self) -> str:
        """Return the SHA-512 of all values processed so far, in upper-case hex."""
        return self._sum.hexdigest().upper()

    def seal(self, plain: bytes, kind: str, bound: str) -> str:
        """Encrypt a value as `ENC[…]`, with its location `bound` as associated data."""
        self._sum.update(plain)
        nonce = secrets.token_bytes(_NONCE_BYTES)
        sealed = self._aes.encrypt(nonce, plain, bound.encode())
        data, iv, tag = (base64.b64encode(each).decode() for each in (sealed[:-16], nonce, sealed[-16:]))
        return f"ENC[AES256_GCM,data:{data},iv:{iv},tag:{tag},type:{kind}]"

    def open(self, text: str, bound: str) -> tuple[bytes, str]:
        """Decrypt `ENC[…]` to (plaintext, type). Raise `ValueError`, without any data, if it is invalid."""
        from cryptography.exceptions import InvalidTag

        found = _VALUE.fullmatch(text)
        if found is None:
            raise ValueError("not encrypted")
        data, iv, tag = (base64.b64decode(each, validate=True) for each in found.group(1, 2, 3))
        try:
            plain = self._aes.decrypt(iv, data + tag, bound.encode())
        except InvalidTag:
            raise ValueError("changed") from None
        self._sum.update(plain)
        return plain, found[4]


def _encrypt_document(plain: Secret, key: Secret) -> dict[str, Json]:
    """Return the document with encrypted values and a MAC. Empty values stay unencrypted."""
    cipher = _Cipher(key)

    def seal(value: Json, bound: str) -> Json:
        if isinstance(value, dict):
            return {name: seal(each, f"{bound}{name}:") for name, each in value.items()}
        if isinstance(value, list):
            return [seal(each, bound) for each in value]
        if value is None or value == "":
            return value
        kind = {str: "str", bool: "bool", int: "int"}[type(value)]
        return cipher.seal(str(value).encode(), kind, bound)

    found: dict[str, Json] = seal(_parse_json(plain), "")
    modified = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    checksum = cipher.checksum
    found["sops"] = {
        "lastmodified": modified,
        "mac": cipher.seal(checksum.encode(), "str", modified),
        # Without a match-all pattern, sops decides by a key's suffix whether to encrypt its value.
        "encrypted_regex": ".*",
        "version": VERSION,
    }
    return found


def _decrypt_document(document: Mapping[str, Json], key: Secret) -> tuple[dict[str, Json], str]:
    """Decrypt all values and check the MAC. Return (values, "") or, on failure, ({}, reason)."""
    cipher = _Cipher(key)

    def decrypt_value(value: Json, bound: str) -> Json:
        if isinstance(value, dict):
            return {name: decrypt_value(each, f"{bound}{name}:") for name, each in value.items()}
        if isinstance(value, list):
            return [decrypt_value(each, bound) for each in value if not is_comment(each)]
        return _parse_typed_value(*cipher.open(value, bound))

    try:
        found = {name: decrypt_value(each, f"{name}:") for name, each in document.items() if name != "sops"}
        checksum = cipher.checksum.encode()
        metadata = document["sops"]
        mac, _ = cipher.open(metadata["mac"], str(metadata.get("lastmodified", "")))
    except _UnsupportedTypeError:
        return {}, "the file contains a value that is not a string, integer or boolean"
    except ValueError:
        return {}, _CHANGED
    return (found, "") if secrets.compare_digest(mac, checksum) else ({}, _CHANGED)


class _UnsupportedTypeError(Exception):
    """A SOPS value is not a string, integer or boolean."""


def _parse_typed_value(plain: bytes, kind: str) -> Json:
    text = plain.decode()
    match kind, text:
        case "str", _:
            return text
        case "bool", "True" | "False" | "true" | "false":
            return text.lower() == "true"
        # sops labels every number that it reads from JSON as a float.
        case "int" | "float", _ if re.fullmatch(r"-?[0-9]{1,30}", text, re.ASCII):
            return int(text)
        case _:
            raise _UnsupportedTypeError


# --- parsing and formatting ----------------------------------------------------------------------------


def _as_yaml(document: Mapping[str, Json]) -> bytes:
    """Format a document as readable YAML, in the layout that `sops edit` writes."""
    from ruamel.yaml import YAML
    from ruamel.yaml.scalarstring import LiteralScalarString

    for entry in document["sops"]["age"]:
        entry["enc"] = LiteralScalarString(entry["enc"])
    writer, text = YAML(), StringIO()
    writer.indent(mapping=4, sequence=6, offset=4)
    writer.width = 1 << 20
    writer.dump(dict(document), text)
    return text.getvalue().encode()


def _parse_encrypted(blob: bytes, form: Form) -> dict[str, Json]:
    """Parse a SOPS file. Raise `SopsReadError` unless every value outside `sops` is encrypted."""
    document = _parse_json(Secret(blob)) if form == "json" else _parse_yaml(blob)
    fault = find_sops_fault(document)
    if fault is not None:
        raise SopsReadError(fault.message)
    return document


def _parse_yaml(blob: bytes) -> dict[str, Json]:
    value, refusals = read_yaml("", blob)
    if refusals or not isinstance(value, dict):
        raise SopsReadError(
            "the file contains invalid or unsupported YAML"
            if refusals
            else "the file does not contain a mapping"
        )
    return value


def _parse_json(blob: Secret) -> dict[str, Json]:
    failure = "the file is not valid JSON"
    try:
        value = json.loads(
            blob.reveal(),
            object_pairs_hook=_reject_duplicate_keys,
            parse_float=_reject_float,
            parse_constant=_reject_float,
        )
    except _DuplicateKeyError:
        failure = "the file contains a duplicate key"
    except (ValueError, RecursionError):
        pass
    else:
        if isinstance(value, dict):
            return value
        failure = "the file does not contain a mapping"
    raise SopsReadError(failure)


class _DuplicateKeyError(ValueError):
    """A JSON object has a duplicate key."""


def _reject_duplicate_keys(pairs: list[tuple[str, Json]]) -> dict[str, Json]:
    names = dict(pairs)
    if len(names) != len(pairs):
        raise _DuplicateKeyError
    return names


def _reject_float(text: str) -> NoReturn:
    raise ValueError
