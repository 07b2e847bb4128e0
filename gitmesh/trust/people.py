"""Key owners. `trust/NAME.pub` lists a person's OpenSSH and age public keys, one per line.

The trust root has only keys and these files are unsigned, so a name is shown next to a fingerprint, never
instead of it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Self

from msgspec import Struct, field

from gitmesh.core.model.ids import NAME
from gitmesh.text.decoding import EncodingError, decode_text
from gitmesh.trust.documents import Root
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.sshsig import SshKey, verifying_key

_PEOPLE_FILE = re.compile(rf"trust/({NAME})\.pub", re.ASCII)
_AGE_PREFIX = "age1"
CONTROLLER = "the controller"
"""The display name of the controller key's owner."""


class People(Struct, frozen=True):
    """Each person's current and former keys, by name, in the trust root's notation."""

    keys: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    @classmethod
    def read(cls, files: Mapping[str, bytes]) -> Self:
        """Load key owners from a mesh repository's files, ignoring lines that are not public keys."""
        found = {
            name[1]: blob for path, blob in sorted(files.items()) if (name := _PEOPLE_FILE.fullmatch(path))
        }
        return cls(
            {
                name: tuple(filter(None, map(canonical_key, _stripped_lines(blob))))
                for name, blob in found.items()
            }
        )

    def owner_of(self, key: str) -> str:
        """Return the name of the key's owner, or "". Several names are joined with "and"."""
        return " and ".join(name for name, keys in self.keys.items() if key in keys)

    def unowned_keys(self, root: Root) -> tuple[str, ...]:
        """Return the personal signing keys in `root` that have no recorded owner."""
        keys = dict.fromkeys([*root.roles.root.keys, *root.roles.approver.keys])
        return tuple(key for key in keys if is_person_key(key) and not self.owner_of(key))

    def describe(self, key: str) -> str:
        """Return the key's display form and its owner's name. Raises `InvalidKeyError`."""
        return self._with_owner(key, display_key(key))

    def describe_full(self, key: str) -> str:
        """Return the full key, as commands accept it, and its owner's name."""
        return self._with_owner(key, key)

    def _with_owner(self, key: str, shown: str) -> str:
        name = self.owner_of(key)
        return f"{shown} ({name})" if name else shown


NOBODY = People()


def people_file(name: str) -> str:
    """Return the path of a person's key file, or "" if `name` is invalid."""
    path = f"trust/{name}.pub"
    return path if _PEOPLE_FILE.fullmatch(path) else ""


def new_people_files(files: Mapping[str, bytes], paths: Sequence[Path]) -> dict[str, bytes]:
    """Return a new `trust/NAME.pub` file for each personal key in `paths` that has no owner in `files`.

    The name comes from the key's file name or, failing that, its comment. A name in use is skipped, because
    two people would become indistinguishable. Such a key stays unnamed until someone records its owner.
    """
    people, new = People.read(files), dict[str, bytes]()
    for path in paths:
        try:
            line = decode_text(path.read_bytes(), str(path)).strip()
        except EncodingError:
            continue  # the command that uses the key reports this
        key = canonical_key(line)
        if key is None or not is_person_key(key) or people.owner_of(key) or People.read(new).owner_of(key):
            continue
        names = (file for name in _candidate_names(path, line) if (file := people_file(name)))
        free = next((file for file in names if file not in files and file not in new), None)
        if free is not None:
            new[free] = f"{key} {free[6:-4]}\n".encode()
    return new


def _candidate_names(path: Path, line: str) -> Iterator[str]:
    """Yield owner names from a key's file name and comment, except the generic `id_*` and `root`."""
    names = [] if path.name.startswith("id_") else [path.stem]
    names += [each.partition("@")[0] for each in line.split()[2:3]]
    for each in names:
        name = re.sub(r"[^a-z0-9]+", "-", each.lower()).strip("-")
        if name != "root":
            yield name


def is_person_key(key: str) -> bool:
    """Return whether a trust root key is a person's SSH key, as opposed to a gitmesh or age key."""
    return not key.startswith(("ed25519:", _AGE_PREFIX))


def canonical_key(line: str) -> str | None:
    """Return the public key in `line` in the trust root's notation (no comment), or None."""
    first = line.split()[:1]
    if first and first[0].startswith(_AGE_PREFIX):
        return first[0]
    try:
        key = verifying_key(line if line.startswith(("ssh-", "sk-")) else "".join(first))
    except InvalidKeyError:
        return None
    return str(key) if isinstance(key, SshKey) else first[0]


def display_key(key: str) -> str:
    """Return an SSH key's fingerprint, or any other key unchanged. Raises `InvalidKeyError`."""
    if key.startswith((_AGE_PREFIX, "x25519:")):
        return key
    found = verifying_key(key)
    return found.fingerprint if isinstance(found, SshKey) else key


def _stripped_lines(blob: bytes) -> list[str]:
    return [each.strip() for each in blob.decode("utf-8", "replace").splitlines()]


def personal_keys(root: Root) -> set[str]:
    """Return the keys in `root` that people hold: their signing keys and the recovery keys."""
    return {*filter(is_person_key, (*root.roles.root.keys, *root.roles.approver.keys)), *root.recovery.age}


def removed_person_keys(roots: list[Root]) -> set[str]:
    """Return the operator and recovery keys that appear in `roots` but not in the last of them."""
    return {key for each in roots for key in personal_keys(each)} - personal_keys(roots[-1])
