"""Prepare a plan's values for display. No value may reach a reader except through `ValueFilter`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from difflib import SequenceMatcher
from functools import cached_property, lru_cache

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.plan.differences import Difference, Scope
from gitmesh.core.plan.facts import Fact
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.review import ValueChange
from gitmesh.core.plan.risks import PlanRisk

OMITTED = "(text)"
_CONTEXT_LINES = 2
_FILE_HEADER = re.compile(r"\S+ [0-7]+(?: \w+\n|\s)")


class ShownDifference(Struct, frozen=True):
    """A difference with masked values. If a value has several lines, both are None and `lines` is a diff."""

    source: Difference
    old: str | None = None
    new: str | None = None
    lines: tuple[str, ...] = ()
    has_ownership: bool = False
    """Whether the first of the `lines` states a file's changed owner or mode."""


class ValueFilter:
    """Masks credentials in free text or, unless `free_text` is set, omits that text.

    `settings` are the operators' keys and free-text values, which modules may have inserted anywhere.
    `public` has the values that are declared public, which are not masked.
    """

    def __init__(
        self, settings: Collection[tuple[str, str]], *, public: Collection[str] = (), free_text: bool = True
    ) -> None:
        self._settings, self._public, self._free_text = settings, frozenset(public), free_text

    @classmethod
    def of(cls, plan: MeshPlan, *, free_text: bool = True) -> ValueFilter:
        settings = {each for service in plan.services for each in service.texts}
        public = {each for service in plan.services for each in service.public}
        return cls(settings, public=public, free_text=free_text)

    @cached_property
    def _credentials(self) -> frozenset[str]:
        from gitmesh.credentials.masking import looks_secret, spellings_of

        values = (
            value for name, value in self._settings if value not in self._public and looks_secret(name, value)
        )
        return frozenset(each for value in values for each in spellings_of(value))

    def setting(self, fact: Fact) -> str:
        difference = Difference(Scope.SERVICE, "", fact.key, None, fact.value, is_text=fact.is_text)
        return self._mask(difference, fact.value) or ""

    def released(self, change: ValueChange) -> ValueChange:
        """Mask an entry of `values`. It has no free text, but a short number can be a PIN."""
        name = change.subject.partition(" of ")[0].rpartition(".")[2]
        old, new = (
            self.setting(Fact("", "", name, each, is_text=False)) for each in (change.old, change.new)
        )
        return replace(change, old=old, new=new)

    def detail(self, risk: PlanRisk) -> str:
        return self.text(risk.detail) if risk.is_text else risk.detail

    def text(self, text: str) -> str:
        from gitmesh.credentials.masking import mask_credentials  # lazy: the patterns are slow to compile

        return mask_credentials(text, self._credentials, self._public) if self._free_text else OMITTED

    def show(self, difference: Difference) -> ShownDifference:
        old, new = (self._mask(difference, each) for each in (difference.old, difference.new))
        if "\n" not in f"{old}{new}":
            return ShownDifference(difference, old, new)
        old_header, old_content = _split_file_header(difference, difference.old or "")
        new_header, new_content = _split_file_header(difference, difference.new or "")
        headers = [each.strip() for each in (old_header, new_header) if each]
        if headers[1:] and old_content == new_content:
            return ShownDifference(difference, headers[0], headers[1])
        before, shown_before = (each and each.removeprefix(old_header) for each in (difference.old, old))
        after, shown_after = (each and each.removeprefix(new_header) for each in (difference.new, new))
        lines = _diff_lines(before, after, shown_before, shown_after)
        if has_ownership := old_header.strip() != new_header.strip():
            lines = (f"  (owner and mode: {' → '.join(headers)})", *lines)
        return ShownDifference(difference, lines=lines, has_ownership=has_ownership)

    def _mask(self, difference: Difference, value: str | None) -> str | None:
        if not value or not (difference.is_text or value.isdecimal()):
            return value
        if difference.is_text and not self._free_text:
            return OMITTED
        from gitmesh.credentials import masking

        if difference.scope is Scope.MESH and difference.key.startswith("notify."):
            return masking.mask_address(value)
        header, content = _split_file_header(difference, value)
        if content not in self._public and masking.looks_secret(_value_name(difference), content):
            return header + "\n".join(masking.HIDDEN for _ in content.split("\n"))
        return header + masking.mask_credentials(content, self._credentials, self._public)


def _split_file_header(difference: Difference, value: str) -> tuple[str, str]:
    """Separate a file's owner, mode and structured format from its content."""
    found = _FILE_HEADER.match(value) if difference.key.startswith("file ") else None
    return (found[0], value[found.end() :]) if found else ("", value)


def _value_name(difference: Difference) -> str:
    """Return the name of the variable, value or file, which may say that all of it is a credential."""
    kind, _, name = difference.key.rpartition(" ")
    if kind == "file":
        return name.rpartition("/")[2].removesuffix("_file")
    if difference.key.startswith("exceptions."):  # the value is a reason
        return ""
    if difference.scope in (Scope.MODULE, Scope.CONTRACT):  # other keys of a secret only describe it
        return name.removesuffix(".default").rpartition(".")[2]
    return name


@lru_cache(maxsize=256)  # every assignment of a module has the same files
def _diff_lines(
    old: str | None, new: str | None, old_shown: str | None, new_shown: str | None
) -> tuple[str, ...]:
    """Compare the real lines but return the masked ones, so that a changed credential is still a change."""
    before, after, shown_before, shown_after = (
        [] if each is None else each.removesuffix("\n").split("\n")
        for each in (old, new, old_shown, new_shown)
    )
    lines: list[str] = []
    for hunk in SequenceMatcher(None, before, after).get_grouped_opcodes(_CONTEXT_LINES):
        lines += ["  …"] if lines else []
        for tag, old_start, old_end, new_start, new_end in hunk:
            removed, added = shown_before[old_start:old_end], shown_after[new_start:new_end]
            lines += (
                _prefixed(" ", added)
                if tag == "equal"
                else (*_prefixed("-", removed), *_prefixed("+", added))
            )
    return tuple(lines) or ("  only the final newline changes",)


def _prefixed(sign: str, lines: list[str]) -> Iterator[str]:
    return (f"{sign} {each.expandtabs(4)}" for each in lines)
