"""Strip the text that a module adds around a secret from a supplied value. Pure.

An import can write `base64:${key:value}=`. The user has the whole old value, and the prefix and padding must
not reach the container twice.
"""

from __future__ import annotations

import glob
import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from msgspec import Struct

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.reference import Ref

_PREFIX = "base64:"
_PADDING = re.compile(r"={1,2}(?![\w=\0])")
_PLACEHOLDER = "\0"
_MIN_AFFIX_LENGTH = 4
"""Shorter affixes, as in `${user}:${password}`, occur in passwords by chance."""


class AmbiguousAffixError(Exception):
    """A value repeats the module's affixes but cannot be stripped safely. The message omits the value."""


class SecretAffixes(Struct, frozen=True):
    """The text around the reference `read` on a line of `file`, with `_PLACEHOLDER` for other references."""

    file: str
    read: Ref
    before: str
    after: str

    def strip_from(self, value: str) -> str:
        """Remove the prefix and padding that the module adds from `value`. Raises AmbiguousAffixError."""
        if self.before.endswith(_PREFIX):
            value = value.removeprefix(_PREFIX)
        padding = _PADDING.match(self.after)
        if padding and value.endswith("="):
            if not value.endswith(padding[0]):
                raise self.duplicate_error()
            value = value.removesuffix(padding[0])
        line = f"{self.before}{_PLACEHOLDER}{self.after}".strip()
        is_distinctive = len("".join(line.replace(_PLACEHOLDER, "").split())) >= _MIN_AFFIX_LENGTH
        if is_distinctive and fnmatchcase(value.strip(), glob.escape(line).replace(_PLACEHOLDER, "*")):
            raise self.duplicate_error()
        return value

    def duplicate_error(self) -> AmbiguousAffixError:
        return AmbiguousAffixError(
            f"the value includes the text that {self.file} puts around `{self.read}`, so that text would "
            "appear twice; supply only the secret part, or remove the surrounding text from the module"
        )


def find_affixes(mesh: Mesh, secret: str) -> Iterator[SecretAffixes]:
    """Yield the affixes at each use of `module@node.requirement`, even if the module is not assigned yet."""
    module, read = mesh.modules.get(module_of(secret)), Ref(secret.rpartition(".")[2], "value")
    for spot in module.texts if module is not None else ():
        pieces = [each if isinstance(each, str) else _PLACEHOLDER for each in spot.text]
        for index in (index for index, each in enumerate(spot.text) if each == read):
            before, after = "".join(pieces[:index]), "".join(pieces[index + 1 :])
            yield SecretAffixes(spot.at.file, read, before.rpartition("\n")[2], after.partition("\n")[0])


def strip_affixes(value: bytes, places: Sequence[SecretAffixes]) -> bytes:
    """Return `value` without the affixes. Raises AmbiguousAffixError if the `places` disagree."""
    text = value.decode("utf-8", "surrogateescape")
    left = {each.strip_from(text): each for each in places}
    if len(left) > 1:
        raise left[min(left, key=len)].duplicate_error()
    return next(iter(left), text).encode("utf-8", "surrogateescape")
