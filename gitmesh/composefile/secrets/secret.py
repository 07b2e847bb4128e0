"""One secret of a project and its requirement in the module."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from gitmesh.composefile.common.value import UNSET, UNSET_PATTERN, ComposeLine
from gitmesh.core.contract.values import DEFAULT_SECRET_LENGTH
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.reference import Ref, Text
from gitmesh.credentials.words import SecretOrigin, is_secret, rotation_mode_of

_HEX = re.compile(r"(?=.*[a-f])(?=.*[0-9])[0-9a-f]{16,512}")
_BASE64 = re.compile(
    r"(?=.*[0-9])(?=.*[A-Z])(?=.*[a-z])([A-Za-z0-9+/]{16,512}|[A-Za-z0-9_-]{16,512})(={1,2})"
)
_LENGTHS = (16, 24, 32)
"""Key lengths that ciphers require."""
_MAX_LENGTH = 4096
"""The maximum length that the vault generates."""


@dataclass(slots=True)
class ComposeSecret:
    """A secret value, with its requirement's `name` and its first location `at`.

    It is `optional` if it is unset and only used as the whole value of environment variables.
    """

    name: str
    variable: str
    value: str
    kind: SecretOrigin
    at: ComposeLine
    optional: bool = False
    aliases: set[str] = field(default_factory=set)
    """All variables that hold the secret."""
    images: set[str] = field(default_factory=set)
    """The images of the services that each receive the secret separately."""
    in_file: bool = False
    """Whether the value is in a secret file, in which case `value` is only a marker."""
    content: str = ""
    """The contents of that secret file."""
    is_suspected: bool = False
    """Whether the value could also be a plain setting."""
    has_two_forms: bool = False
    """Whether the value occurs both plain and percent-encoded."""
    is_login: bool = False
    """Whether the value is in a password position, such as in a URL, regardless of its variable's name."""
    why_supplied: str = ""
    """The reason why the vault does not generate the secret, unless its name explains that."""
    is_own: bool = False
    """Whether the project's data may depend on this exact value, even if an operator supplies it. An external
    issuer's secret can be replaced at any time."""

    @property
    def takes(self) -> str | None:
        """Return the strictest rotation mode that the secret's names imply.

        A secret recognised only by its format could be an encryption key, so it is never rotated.
        """
        names = {self.variable, unset_variable(self.value), *self.aliases}
        if not self.is_login and not any(is_secret(each, "x") for each in names):
            return "never"
        found = {*map(rotation_mode_of, names), "first-start" if self.is_login else None}
        return next((each for each in ("never", "first-start") if each in found), None)

    @property
    def is_unset(self) -> bool:
        """Return whether no project file sets the value."""
        return bool(unset_variable(self.value)) and not self.in_file

    @property
    def requirement(self) -> dict[str, Json]:
        """Return the entry under `requires`.

        It reveals only the value's format, which a cipher may depend on.
        """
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
        elif padded := _BASE64.fullmatch(self._without_prefix):
            entry |= {
                "form": "base64url" if re.search("[-_]", padded[1]) else "base64",
                "length": len(padded[1]),
            }
        elif UNSET not in old and (
            # An application may reject a shorter value, and may use anything but a password as a key.
            len(old) > DEFAULT_SECRET_LENGTH or (len(old) in _LENGTHS and self.takes != "first-start")
        ):
            entry["length"] = min(len(old), _MAX_LENGTH)
        return entry | takes

    @property
    def _without_prefix(self) -> str:
        return (self.content or self.value).removeprefix("base64:")

    @property
    def text(self) -> Text:
        """Return the text that replaces the value: a reference, with any base64 prefix and padding."""
        if self.kind is SecretOrigin.MADE and (padded := _BASE64.fullmatch(self._without_prefix)):
            head = ("base64:",) if self._without_prefix != (self.content or self.value) else ()
            return (*head, Ref(self.name, "value"), padded[2])
        return (Ref(self.name, "value"),)


def unset_variable(value: str) -> str:
    """Return the variable's name if `value` is exactly one unset variable, otherwise an empty string."""
    found = UNSET_PATTERN.fullmatch(value)
    return found[1] if found else ""
