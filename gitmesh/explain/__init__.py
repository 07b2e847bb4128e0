"""The help pages for refusal codes and status reasons."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

from gitmesh.core.model.refusal import Code

_FOLDER = Path(__file__).resolve().parent
_RULE = re.compile(r"^Rule: ([A-Z][0-9]+)$", re.MULTILINE)


@cache
def page(code: str) -> str:
    """Return the Markdown page of a refusal code. Raises `KeyError` for an unknown code."""
    if code not in [each.value for each in Code]:
        raise KeyError(code)
    return (_FOLDER / f"{code}.md").read_text("utf-8")


@cache
def reasons() -> dict[str, str]:
    """Return the page of each status reason: its section of reasons.md, with headings raised one level."""
    _, *sections = re.split(r"^## ", (_FOLDER / "reasons.md").read_text("utf-8"), flags=re.MULTILINE)
    return {each.partition("\n")[0]: f"# {each.rstrip()}\n".replace("\n### ", "\n## ") for each in sections}


def rule(code: str) -> str:
    """Return the id of the rule that `code` enforces, from the last line of its page."""
    found = _RULE.search(page(code))
    if found is None:
        raise ValueError(f"the page of {code} names no rule")
    return found[1]


def summary(code: str) -> str:
    """Return the first sentence of a refusal's page, on one line."""
    paragraph = page(code).split("\n\n")[1].replace("\n", " ")
    return re.split(r"(?<=[.!?]) ", paragraph)[0]
