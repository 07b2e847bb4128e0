r"""Restrict contract patterns to regular expressions that match in bounded time.

Patterns match whole values, in ASCII mode. They may use literals, `.`, classes, groups, `|`, `* + ? {n,m}`,
`\d \w \s` and their negations.

Python's `re` backtracks: `(a+)+` takes seconds to reject thirty characters. This module therefore refuses
nested repeats, repeated alternatives that can start alike, many adjacent repeats of the same characters,
backreferences and look-arounds.
"""

from __future__ import annotations

import re
from functools import lru_cache
from math import prod

from msgspec import Struct

MAX_PATTERN_LENGTH = 500
"""Longer patterns are refused before parsing."""
MAX_MATCHED_LENGTH = 1024
"""The maximum length of a string that is matched against a pattern."""
_UNBOUNDED_RANGE = 64
"""A repeat whose bounds differ by more than this counts as unbounded."""
_MAX_AMBIGUITY = 4096
"""The maximum number of ways in which adjacent repeats may divide a run of one character.

An unbounded repeat counts as 32, so two unbounded and two optional repeats are allowed. Matching is then at
worst quadratic.
"""
_QUANTIFIER = re.compile(r"[*+?]|\{(\d{1,4})(?:(,)(\d{1,4})?)?\}")
_CLASS = re.compile(r"\[\^?\]?(?:\\.|[^\]\\])*\]")
_MEMBER = re.compile(r"(\\.|.)(?:-(\\.|.))?")
_ESCAPE = re.compile(r"\\(?:[dDwWsSntr]|[^A-Za-z0-9])")
_LINE = re.compile("[^\x00-\x1f\x7f\x85\u2028\u2029]+")
_ASCII = frozenset(chr(number) for number in range(128))
"""Each character is tried against an atom to find the set that the atom matches."""


class PatternError(Exception):
    """A pattern is invalid or could match too slowly."""


class _Subpattern(Struct, frozen=True):
    """A subpattern's possible first characters, and whether it can be empty or vary in length."""

    first: frozenset[str] = frozenset()
    empty: bool = True
    varies: bool = False


class _PatternParser:
    """A recursive-descent parser that raises `PatternError` for unsafe patterns."""

    def __init__(self, pattern: str) -> None:
        self.pattern = pattern
        self.position = 0
        self.run: list[tuple[frozenset[str], int]] = []
        """The current run of adjacent repeats, as (characters matched, number of possible lengths)."""

    def parse_alternatives(self, depth: int) -> tuple[_Subpattern, bool]:
        """Parse up to `)` or the end. Return the part and whether two alternatives can start alike."""
        if depth > 8:
            raise PatternError("has groups nested more than 8 deep")
        branches = [self.parse_sequence(depth)]
        while self._consume_if_next("|"):
            branches.append(self.parse_sequence(depth))
        seen: set[str] = set()
        alike = False
        for branch in branches:
            alike = alike or bool(seen & branch.first) or (branch.empty and len(branches) > 1)
            seen |= branch.first
        empty = any(branch.empty for branch in branches)
        varies = any(branch.varies for branch in branches)
        return _Subpattern(frozenset(seen), empty, varies), alike

    def parse_sequence(self, depth: int) -> _Subpattern:
        first: frozenset[str] = frozenset()
        empty, varies = True, False
        while self.position < len(self.pattern) and self.pattern[self.position] not in "|)":
            part = self.parse_repeat(depth)
            first = first | part.first if empty else first
            empty = empty and part.empty
            varies = varies or part.varies
        return _Subpattern(first, empty, varies)

    def parse_repeat(self, depth: int) -> _Subpattern:
        """Parse one atom and its optional quantifier."""
        single = self.pattern[self.position] != "("
        part, alike = self.parse_atom(depth)
        match = _QUANTIFIER.match(self.pattern, self.position)
        if match is None:
            if depth == 0 and single and not any(part.first & each for each, _ in self.run):
                self.run.clear()
            return part
        self.position = match.end()
        if _QUANTIFIER.match(self.pattern, self.position):
            raise PatternError("has a quantifier after a quantifier")
        low, high = _quantifier_bounds(match)
        if high is None or high > 1:
            if part.varies or part.empty:
                raise PatternError(
                    "repeats a group that itself repeats or can be empty, which can make matching "
                    "extremely slow"
                )
            if alike:
                raise PatternError(
                    "repeats alternatives that can start with the same character, which can make matching "
                    "extremely slow"
                )
        if low != high:
            ways = 32 if high is None or high - low > _UNBOUNDED_RANGE else high - low + 1
            self._add_repeat(part.first, ways)
        return _Subpattern(part.first, part.empty or low == 0, part.varies or low != high)

    def _add_repeat(self, characters: frozenset[str], ways: int) -> None:
        """Add a repeat to the current run, and raise `PatternError` if the run is too ambiguous."""
        self.run.append((characters, ways))
        for each in characters:
            if prod(many for chars, many in self.run if each in chars) > _MAX_AMBIGUITY:
                raise PatternError(
                    "has too many consecutive repeats of the same characters, which can make matching slow"
                )

    def parse_atom(self, depth: int) -> tuple[_Subpattern, bool]:
        """Parse a group, anchor or character. Return it and whether two alternatives can start alike."""
        character = self.pattern[self.position]
        if character == "(":
            return self._parse_group(depth)
        if character in "^$":
            return self._parse_anchor(character)
        if character in "*+?{":
            raise PatternError("has a quantifier with nothing before it")
        text = self._peek_token(character)
        self.position += len(text)
        one = re.compile(_escape_set_operators(text), re.ASCII | re.DOTALL)
        return _Subpattern(frozenset(each for each in _ASCII if one.fullmatch(each)), False), False

    def _peek_token(self, character: str) -> str:
        """Return the class, escape or literal character at the current position."""
        if character == "[":
            return self._expect(_CLASS, "has an unmatched `[`")
        if character == "\\":
            return self._expect(_ESCAPE, "uses an escape or a backreference that contracts do not allow")
        return character

    def _expect(self, form: re.Pattern[str], message: str) -> str:
        """Return the match of `form` at the current position, or raise `PatternError(message)`."""
        match = form.match(self.pattern, self.position)
        if match is None:
            raise PatternError(message)
        return match.group()

    def _parse_anchor(self, character: str) -> tuple[_Subpattern, bool]:
        at_end = self.position == len(self.pattern) - 1
        if (character == "^" and self.position > 0) or (character == "$" and not at_end):
            raise PatternError(
                f"has a `{character}` in the middle, but patterns always match the whole value"
            )
        self.position += 1
        return _Subpattern(), False

    def _parse_group(self, depth: int) -> tuple[_Subpattern, bool]:
        self.position += 1
        if self._consume_if_next("?") and not self._consume_if_next(":"):
            raise PatternError("uses a look-around, a flag or a named group")
        part, alike = self.parse_alternatives(depth + 1)
        if not self._consume_if_next(")"):
            raise PatternError("has an unmatched `(`")
        return part, alike

    def _consume_if_next(self, character: str) -> bool:
        if self.pattern.startswith(character, self.position):
            self.position += 1
            return True
        return False


def _quantifier_bounds(match: re.Match[str]) -> tuple[int, int | None]:
    low, comma, high = match.groups()
    if low is None:
        return {"*": (0, None), "+": (1, None), "?": (0, 1)}[match.group()]
    return int(low), (int(high) if high else None) if comma else int(low)


@lru_cache(maxsize=1024)
def pattern_problem(pattern: str) -> str | None:
    """Return the pattern's problem as text that follows "the pattern", or None if it is allowed."""
    if len(pattern) > MAX_PATTERN_LENGTH:
        return f"has more than {MAX_PATTERN_LENGTH} characters"
    if not _LINE.fullmatch(pattern):
        return "is empty or is not a single line of text"
    parser = _PatternParser(pattern)
    try:
        compile_pattern(pattern)
        parser.parse_alternatives(0)
    except (re.error, OverflowError):
        return "is not a valid regular expression"
    except PatternError as bad:
        return str(bad)
    return "has an unmatched `)`" if parser.position < len(pattern) else None


@lru_cache(maxsize=1024)
def compile_pattern(pattern: str) -> re.Pattern[str]:
    """Compile a contract pattern for use with `fullmatch`."""
    return re.compile(_escape_set_operators(pattern), re.ASCII)


def _escape_set_operators(pattern: str) -> str:
    """Escape `[[`, `--`, `&&`, `||` and `~~` in classes, which Python reserves for set operations."""

    def member(found: re.Match[str]) -> str:
        return "-".join(f"\\{end}" if end in "[-&|~" else end for end in found.groups() if end)

    def translate_token(found: re.Match[str]) -> str:
        text = found.group()
        start = 2 if text.startswith("[^") else 1
        return text[:start] + _MEMBER.sub(member, text[start:-1]) + text[-1]

    return re.sub(rf"\\.|{_CLASS.pattern}", translate_token, pattern)


def intersect_patterns(first: str, second: str) -> str:
    """Return a pattern that matches only the values that both patterns match."""
    return first if first == second else rf"(?=(?:{first})\Z)(?:{second})"
