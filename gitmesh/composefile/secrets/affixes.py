"""An import cuts a value into what is written out and a secret: `base64:${key:value}=`. A person has the
old one whole, and what the module adds must not reach the container twice. Pure."""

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
_ANSWER = "\0"
_TELLING = 4
"""Fewer characters, as of `${user}:${password}`, are in passwords by chance."""


class AmbiguousAffixError(Exception):
    """A value has what its module adds, and cutting that off would be a guess. It quotes no value."""


class SecretAffixes(Struct, frozen=True):
    """What a line of `file` has before and after the secret `read`; other answers are `_ANSWER` there."""

    file: str
    read: Ref
    before: str
    after: str

    def cut(self, value: str) -> str:
        """The value without a key's prefix and padding, where they stand here. Raises AmbiguousAffixError."""
        if self.before.endswith(_PREFIX):
            value = value.removeprefix(_PREFIX)
        padding = _PADDING.match(self.after)
        if padding and value.endswith("="):
            if not value.endswith(padding[0]):
                raise self.twice()
            value = value.removesuffix(padding[0])
        line = f"{self.before}{_ANSWER}{self.after}".strip()
        is_telling = len("".join(line.replace(_ANSWER, "").split())) >= _TELLING
        if is_telling and fnmatchcase(value.strip(), glob.escape(line).replace(_ANSWER, "*")):
            raise self.twice()
        return value

    def twice(self) -> AmbiguousAffixError:
        """The refusal of a value that repeats this."""
        return AmbiguousAffixError(
            f"the value includes the text that {self.file} puts around `{self.read}`, so that text would "
            "appear twice; supply only the secret part, or remove the surrounding text from the module"
        )


def texts_of(mesh: Mesh, secret: str) -> Iterator[SecretAffixes]:
    """Each place of the secret `module@node.requirement` in its module, be that assigned yet or not."""
    module, read = mesh.modules.get(module_of(secret)), Ref(secret.rpartition(".")[2], "value")
    for spot in module.texts if module is not None else ():
        pieces = [each if isinstance(each, str) else _ANSWER for each in spot.text]
        for index in (index for index, each in enumerate(spot.text) if each == read):
            before, after = "".join(pieces[:index]), "".join(pieces[index + 1 :])
            yield SecretAffixes(spot.at.file, read, before.rpartition("\n")[2], after.partition("\n")[0])


def strip_affixes(value: bytes, places: Sequence[SecretAffixes]) -> bytes:
    """What of the value is the secret itself at all of its `places`. Raises AmbiguousAffixError."""
    text = value.decode("utf-8", "surrogateescape")
    left = {each.cut(text): each for each in places}
    if len(left) > 1:
        raise left[min(left, key=len)].twice()
    return next(iter(left), text).encode("utf-8", "surrogateescape")
