"""One spelling of each public name: what is compared, and what is told to both ends (B9)."""

from __future__ import annotations

import re
import unicodedata

_DOTS = str.maketrans({"\u3002": ".", "\uff0e": ".", "\uff61": "."})
"""The full stops that IDNA counts as one."""
_OF_NAMES = frozenset(("Ll", "Lo", "Lm", "Mn", "Mc", "Nd", "So"))
"""Unicode's letters, marks and digits (RFC 5892), and the emoji that browsers and some registries take."""
_IN_CONTEXT = r"(?<=l)\u00b7(?=l)|(?<=[^\0-\u036f])[\u200c\u200d]|[\u0375\u05f3\u05f4\u0f0b\u3007\u30fb]"
"""What some scripts need besides."""
_INVISIBLE_MARKS = r"[\u034f\u180b-\u180d\ufe00-\ufe0f]"

STRAY = "the name contains an invalid character, such as a typographic quote or dash or an invisible space"


def canonical(name: str) -> str:
    """`name` in lower case, without the last dot, each label in the ASCII form that DNS holds.

    The labels are made as browsers make them (IDNA 2008). Python's own codec is of 2003, and would take
    `straße.example` to `strasse.example`, which may be somebody else's.
    """
    if name.isascii():
        return name.lower().removesuffix(".")
    return ".".join(_label(each) for each in _mapped(name).removesuffix(".").split("."))


def has_invalid_character(name: str) -> bool:
    """Whether `name` has a character beyond ASCII that no host name has. Copied text brings them along, and
    each would make it another name, `xn--…`, that looks the same."""
    if name.isascii():
        return False
    rest = "".join(each for each in re.sub(_IN_CONTEXT, "", _mapped(name)) if not each.isascii())
    has_strangers = not _OF_NAMES.issuperset(map(unicodedata.category, rest))
    return has_strangers or bool(re.search(_INVISIBLE_MARKS, rest))


def _mapped(name: str) -> str:
    return unicodedata.normalize("NFC", unicodedata.normalize("NFKC", name.translate(_DOTS)).lower())


def _label(label: str) -> str:
    return label if label.isascii() else f"xn--{label.encode('punycode').decode('ascii')}"
