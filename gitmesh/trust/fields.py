"""Validated string and number types for the fields of trust documents."""

from __future__ import annotations

import re
from functools import cached_property
from typing import Annotated

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.wireguard import KEY
from gitmesh.trust.canonical import MAX_INTEGER
from gitmesh.trust.keys import Algorithm, InvalidKeyError, PublicKey
from gitmesh.trust.sshsig import SshKey, verifying_key


class Matches(Struct, frozen=True, dict=True):
    """A constraint that a whole string matches `pattern`, in ASCII mode."""

    pattern: str
    what: str

    @cached_property
    def _compiled(self) -> re.Pattern[str]:
        return re.compile(self.pattern, re.ASCII)

    def check(self, value: Json) -> str | None:
        """Return None if all of `value` matches the pattern, otherwise a description of valid values."""
        return None if self._compiled.fullmatch(value) else self.what


class AtLeast(Struct, frozen=True):
    """A constraint that a number is `least` or greater."""

    least: int

    def check(self, value: Json) -> str | None:
        """Return None if `value` is from `least` to `MAX_INTEGER`, otherwise the expected range."""
        return None if self.least <= value <= MAX_INTEGER else f"a number of {self.least} or more"


class KeyOf(Struct, frozen=True):
    """A constraint that a string is a public key of `algorithm`."""

    algorithm: Algorithm

    def check(self, value: Json) -> str | None:
        """Return None if `value` is a public key of `algorithm`, otherwise the expected form."""
        try:
            PublicKey.parse(value, self.algorithm)
        except InvalidKeyError:
            return f"{self.algorithm}:<base64>"
        return None


class RoleKey(Struct, frozen=True):
    """A constraint that a string is an `ed25519:` key, or an OpenSSH key without a comment."""

    def check(self, value: Json) -> str | None:
        """Return None for an `ed25519:` key or an OpenSSH key without a comment, else the expected form."""
        expected = "ed25519:<base64>, or an OpenSSH key as `ssh-ed25519 <base64>` without a comment"
        try:
            key = verifying_key(value)
        except InvalidKeyError:
            return expected
        return expected if isinstance(key, SshKey) and str(key) != value else None


Digest = Annotated[str, Matches(r"[0-9a-f]{64}", "a sha256 in lower-case hex")]
Previous = Annotated[str, Matches(r"([0-9a-f]{64})?", "a sha256 in lower-case hex, or an empty string")]
Commit = Annotated[str, Matches(r"[0-9a-f]{40}([0-9a-f]{24})?", "a git object id")]
MeshId = Annotated[str, Matches(r"[0-9a-f]{32}", "a mesh id, 32 hex digits")]
Name = Annotated[str, Matches(r"[a-z]([a-z0-9-]{0,61}[a-z0-9])?", "a name")]
AssignmentId = Annotated[str, Matches(r"[a-z0-9-]{1,63}@[a-z0-9-]{1,63}", "module@node")]
SecretId = Annotated[
    str,
    Matches(
        r"[a-z0-9-]{1,63}@[a-z0-9-]{1,63}\.[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63})?",
        "module@node.requirement, followed by .field for a hash",
    ),
]
Identity = Annotated[
    str,
    Matches(r"[a-z0-9_@-]{1,127}(\.[a-z0-9-]{1,63}){1,2}", "an application's identity and a requirement"),
]
"""A secret's stable identifier, which survives moves and renames (`vault.secret_renames`)."""
Confirmed = Annotated[
    str,
    Matches(
        r"o[1-9][0-9]{0,15}(:saved)?"
        r"|[a-z0-9-]{1,63}@[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63}(:kept=[01]?)?|:not-started|:removed|:no-jobs)?"
        r"|[a-z0-9_-]{1,40}:(cancelled|done(,[a-z0-9-]{1,63}=[0-9]{1,16})*)|backups\.[a-z0-9-]{1,63}",
        "module@node, module@node.requirement, module@node:FACT, an orphan's id or a receipt",
    ),
]
HandedName = Annotated[
    str,
    Matches(
        r"[a-z0-9-]{1,63}(@[a-z0-9-]{1,63}\.[a-z0-9-]{1,63})?",
        "a handed secret's name, or module@node.requirement",
    ),
]
SignKey = Annotated[str, KeyOf(Algorithm.ED25519)]
PersonKey = Annotated[str, RoleKey()]
SealKey = Annotated[str, KeyOf(Algorithm.X25519)]
GitKey = Annotated[str, Matches(r"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI[A-Za-z0-9+/]{43}", "an OpenSSH key")]
WireGuardKey = Annotated[str, Matches(KEY, "a WireGuard key")]
AgeRecipient = Annotated[str, Matches(r"age1[a-z0-9]{10,4000}", "an age recipient")]
RevealKey = Annotated[str, Matches(r"(age1|ssh-)[A-Za-z0-9+/=@. -]{10,4000}", "a person's public key")]
Release = Annotated[str, Matches(r"[0-9]{1,6}(\.[0-9]{1,6}){0,3}", "a version such as 1.2.0")]
Word = Annotated[str, Matches(r"[A-Za-z0-9][A-Za-z0-9_.+-]{0,63}", "a word")]
Architecture = Annotated[str, Matches(r"[a-z0-9_]{1,32}", "a CPU architecture")]
Slot = Annotated[str, Matches(r"[ab]", "a slot, a or b")]
Shard = Annotated[str, Matches(r"0|[1-9][0-9]{0,5}", "a shard's number")]
FilePath = Annotated[str, Matches(r"[a-z0-9_][a-z0-9_./-]{0,199}", "a path")]
Count = Annotated[int, AtLeast(1)]
Number = Annotated[int, AtLeast(0)]
Time = Annotated[int, AtLeast(0)]
"""Seconds since 1970, UTC."""
