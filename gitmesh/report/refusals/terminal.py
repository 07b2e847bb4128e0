"""Renders refusals for a terminal or a log."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals.locations import LocatedRefusal, SourceLocation, locate_refusals
from gitmesh.text.safe import safe
from gitmesh.text.wording import MANY_NODES, join_with_and, pluralize

_ANSI_COLOURS = {"red": 31, "green": 32, "yellow": 33, "blue": 34}
_EXAMPLES = 5
DEFAULT_EFFECT = "nothing is deployed"
"""The consequence of a refused commit, shown in the summary line."""


def render(
    refusals: Iterable[Refusal],
    files: Mapping[str, bytes],
    *,
    colour: bool,
    effect: str = DEFAULT_EFFECT,
    verbose: bool = False,
) -> str:
    """Render each refusal with its locations and fixes, then a summary. Return "" if there are none.

    `files` is the checked content, and `effect` states what the refusals block. The output is deterministic
    (B10, B22).
    """
    found = list(refusals)
    if not found:
        return ""
    blocks = _blocks(found, files, "refused", colour=colour, verbose=verbose)
    return "\n\n".join([*blocks, summary(found, effect)]) + "\n"


def render_warnings(
    warnings: Iterable[Refusal], files: Mapping[str, bytes], *, colour: bool, verbose: bool = False
) -> str:
    """Render warnings like refusals, each after a blank line and without a summary."""
    blocks = _blocks(list(warnings), files, "warning", colour=colour, verbose=verbose)
    return "".join(f"\n{each}\n" for each in blocks)


def _blocks(
    refusals: Sequence[Refusal], files: Mapping[str, bytes], word: str, *, colour: bool, verbose: bool
) -> Iterator[str]:
    """Yield a paragraph per refusal. If many share a code, show a few that differ and count the rest."""
    counts, shown = Counter(each.code for each in refusals), []
    messages, omitted = defaultdict[str, set[str]](set), defaultdict[str, list[str]](list)
    for each in refusals:
        seen = messages[each.code]
        if verbose or counts[each.code] <= MANY_NODES or (each.message not in seen and len(seen) < _EXAMPLES):
            seen.add(each.message)
            shown.append(each)
        else:
            omitted[each.code].append(each.subject)
    yield from ("\n".join(_refusal_lines(each, colour, word)) for each in locate_refusals(shown, files))
    for code, subjects in omitted.items():
        names = safe(join_with_and(subjects))
        yield f"{word}[{code}]: {len(subjects)} more, for {names}\n  = to list them: gitmesh check --verbose"


def summary(found: Sequence[Refusal], effect: str = DEFAULT_EFFECT) -> str:
    """Return the line that counts the refusals and their files, and states their `effect`."""
    files = {each.at.file for each in found if each.at.file}
    where = f" in {pluralize(len(files), 'file')}" if files else ""
    answered = "it is fixed" if len(found) == 1 else "they are fixed"
    return f"{pluralize(len(found), 'refusal')}{where}; {effect} until {answered}"


def _refusal_lines(found: LocatedRefusal, colour: bool, word: str) -> Iterator[str]:
    refusal, tone = found.refusal, "yellow" if word == "warning" else "red"
    head = _colourise(f"{word}[{refusal.code.value}]", colour, fg=tone, bold=True)
    yield f"{head}: {_colourise(f'{safe(refusal.subject)}: {safe(refusal.message)}', colour, bold=True)}"
    places = [each for each in (found.place, *found.related) if each is not None]
    numbers = [each.line.number for each in places if each.line is not None]
    gutter = len(str(max(numbers, default=1)))
    if found.place is not None:
        yield from _location_lines(found.place, "-->", "^", gutter, colour)
    for each in found.related:
        yield from _location_lines(each, ":::", "-", gutter, colour)
    for answer in refusal.answers:
        fix_text = (
            safe(answer.text) if answer.command is None else f"{safe(answer.text)}: {safe(answer.command)}"
        )
        yield f"{' ' * gutter} = {_colourise('fix', colour, fg='green')}: {fix_text}"


def _location_lines(place: SourceLocation, arrow: str, mark: str, gutter: int, colour: bool) -> Iterator[str]:
    pad = " " * gutter
    head = f"{pad} {_colourise(arrow, colour, fg='blue')} {place}"
    if place.line is None:
        yield f"{head} ({place.label})" if place.label else head
        return
    yield head
    bar = _colourise("|", colour, fg="blue")
    number = _colourise(f"{place.line.number:>{gutter}}", colour, fg="blue")
    yield f"{number} {bar} {place.line.text}".rstrip()
    tone = "red" if mark == "^" else "blue"
    marked = _colourise(f"{mark * place.line.width} {place.label}".rstrip(), colour, fg=tone)
    yield f"{pad} {bar} {' ' * place.line.before}{marked}"


def _colourise(text: str, colour: bool, fg: str | None = None, bold: bool = False) -> str:
    """Wrap `text` in ANSI codes if `colour`. The Python API loads this module, so it cannot use Click."""
    start = (f"\x1b[{_ANSI_COLOURS[fg]}m" if fg else "") + ("\x1b[1m" if bold else "")
    return f"{start}{text}\x1b[0m" if colour else text
