"""Show literal text unchanged, unless a reviewer would mistake it for a placeholder or a reference.

The label goes inside the braces, where no text around a real placeholder can imitate it. Text that already
has the label gets a second one, so different values are never shown alike.
"""

from __future__ import annotations

import re

from gitmesh.core.model.ids import NAME

_LABEL = "LITERAL:"
"""It has no space or bracket, at which masking would take a password to end."""
_LIKE_HOLE = re.compile(rf"\$\{{(?=(?:{_LABEL})*[\w-]+@[\w.-])")
_LIKE_REFERENCE = re.compile(rf"\$\{{(?=(?:{_LABEL})*{NAME}:{NAME}(?::{NAME})?\}})")
_LABELLED = re.compile(rf"\$\{{{_LABEL}[\w@.: -]*\}}")


def label_false_holes(literal: str) -> str:
    """Label each part of a declaration's literal that looks like `${gitea@athens.database}`."""
    return _LIKE_HOLE.sub("${" + _LABEL, literal)


def label_false_references(literal: str) -> str:
    """Label each part of a module's literal that looks like `${database:host}`."""
    return _LIKE_REFERENCE.sub("${" + _LABEL, literal)


def without_label_ends(shown: str) -> str:
    """Overwrite the closing brace of each labelled part, so that a password around it reads as one word."""
    return _LABELLED.sub(lambda found: found[0][:-1] + "_", shown)
