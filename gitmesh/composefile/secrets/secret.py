"""One secret of a project, and the requirement that stands for it in the module."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from gitmesh.composefile.common.value import MARKED, UNSET, ComposeLine
from gitmesh.composefile.common.words import SecretOrigin, is_secret, rotation_mode_of
from gitmesh.core.contract.values import MADE_LENGTH
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.reference import Ref, Text

_HEX = re.compile(r"(?=.*[a-f])(?=.*[0-9])[0-9a-f]{16,512}")
_BASE64 = re.compile(
    r"(?=.*[0-9])(?=.*[A-Z])(?=.*[a-z])([A-Za-z0-9+/]{16,512}|[A-Za-z0-9_-]{16,512})(={1,2})"
)
_LENGTHS = (16, 24, 32)
"""Lengths that a key has because its cipher wants them."""
_LONGEST = 4096
"""The vault makes no longer value."""


@dataclass(slots=True)
class ComposeSecret:
    """One value. `name` is its requirement's, `at` where it is said first; `optional` where nobody gave one
    and nothing but single variables would hold it."""

    name: str
    variable: str
    value: str
    kind: SecretOrigin
    at: ComposeLine
    optional: bool = False
    aliases: set[str] = field(default_factory=set)
    """All variables that hold it."""
    images: set[str] = field(default_factory=set)
    """Those of the services that are each told it."""
    in_file: bool = False
    """Whether a file of the project has the value, for which `value` is only a mark."""
    content: str = ""
    """What such a file holds."""
    in_doubt: bool = False
    """Whether it may as well be a setting."""
    has_two_forms: bool = False
    """Whether the project has its value both as it is and percent-encoded."""
    is_login: bool = False
    """Whether it stands where a password does, as in an address, whatever its variable is called."""
    why_handed: str = ""
    """Why the vault does not make it, where its name does not tell."""
    is_own: bool = False
    """Whether the project itself goes by it, so that its data may need this very value, also where a person
    hands it over. One that others issued is replaced whenever they say so."""

    @property
    def takes(self) -> str | None:
        """How a new value would be taken: the strictest that any of its names tells. One that is known by
        its form alone may be anything, so also a key."""
        names = {self.variable, unset_variable(self.value), *self.aliases}
        if not self.is_login and not any(is_secret(each, "x") for each in names):
            return "never"
        found = {*map(rotation_mode_of, names), "first-start" if self.is_login else None}
        return next((each for each in ("never", "first-start") if each in found), None)

    @property
    def is_unset(self) -> bool:
        """Whether no file of the project gives it a value."""
        return bool(unset_variable(self.value)) and not self.in_file

    @property
    def requirement(self) -> dict[str, Json]:
        """What the module says of it. Of its value only the form is told: a cipher may want that."""
        more: dict[str, Json] = {"optional": True} if self.optional else {}
        takes: dict[str, Json] = {"takes": self.takes} if self.takes else {}
        if self.kind is SecretOrigin.HANDED:
            more |= {"lines": "many"} if "\n" in (self.content or self.value) else {}
            more |= takes if self.is_own else {}
            return {"module": "secret", "source": "operator", **more}
        entry: dict[str, Json] = {"module": "secret", **more}
        old = self.content or self.value
        if _HEX.fullmatch(old):
            entry |= {"form": "hex", "length": len(old)}
        elif padded := _BASE64.fullmatch(self._bare):
            entry |= {
                "form": "base64url" if re.search("[-_]", padded[1]) else "base64",
                "length": len(padded[1]),
            }
        elif UNSET not in old and (
            # An application may refuse a shorter one than it had, and use any but a password as a key.
            len(old) > MADE_LENGTH or (len(old) in _LENGTHS and self.takes != "first-start")
        ):
            entry["length"] = min(len(old), _LONGEST)
        return entry | takes

    @property
    def _bare(self) -> str:
        return (self.content or self.value).removeprefix("base64:")

    @property
    def text(self) -> Text:
        """What stands where the value stood."""
        if self.kind is SecretOrigin.MADE and (padded := _BASE64.fullmatch(self._bare)):
            head = ("base64:",) if self._bare != (self.content or self.value) else ()
            return (*head, Ref(self.name, "value"), padded[2])
        return (Ref(self.name, "value"),)


def unset_variable(value: str) -> str:
    """The variable that nobody set, where that is the whole value."""
    found = MARKED.fullmatch(value)
    return found[1] if found else ""
