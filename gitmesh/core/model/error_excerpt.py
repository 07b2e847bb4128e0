"""Select the lines of a program's output that explain its failure, in any language. Pure.

The last lines alone often show only stack frames or a clean-up. Lines are therefore ranked by their shape:
one that names an error is worth the most, and one that only names a place in the source the least.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby, zip_longest

MAX_LINES = 5
"""The length of a summary."""
MAX_EXCERPT_LINES = 60
"""The length of an excerpt, not counting the marks of its gaps."""
OMITTED = "[... omitted ...]"
_LAST_LINES = 2
"""The lines at the end that are always quoted, because a stack trace may belong to a handled error."""
_SEARCHED_LINES = 30
"""How far from the end an error message is still relevant, not counting stack traces."""
_SEARCHED_LENGTH = 1000
_OUTER_FRAMES = 3
"""The frames that are kept at each end of a stack trace, because languages differ in their order."""

_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_GROUP_MARGIN = re.compile(r"^ +[|+] ")
"""The margin of a Python exception group."""
_BARE_LOCATION = re.compile(r"\t\S+[a-z>?]:\d+(?: (?=\S+0x\S)\S+)*$")
"""The second line of a frame whose first line names the function, as in Go."""
_FRAME = re.compile(
    rf"\s+(?:at|from) \S|#\d+ \S|\s+\S.*[,n] line \d+(?:$|, in )|\S+:\d+:in (?!.*: )|{_BARE_LOCATION.pattern}"
)
_DECORATION = re.compile(
    r"\s*(?:"
    r"\.\.\. ?(?:\d+ (?:more|common frames|lines matching|frames elided)|additional frames).*"
    r"|[\^~]+|[\]}],?|\+[-+ \d]+|Caused by:|(?:PHP )?Stack trace:"
    r"|(?:Exception Group )?Traceback \(most recent call last\):"
    r"|During handling of the above exception, .*|The above exception was the direct cause .*"
    r"|goroutine \d+ [^[]*\[.*\]:|runtime stack:|exit status \d+|[a-z][a-z0-9]{1,6} +0x[0-9a-f]+"
    r"|Node\.js v[\d.]+|npm (?:notice|error|ERR!).*"
    r")$"
)
_ERROR = re.compile(r"(?i:error|exception|fatal|panic)(?: \[\w+\])?(?:: |\)$)|^\s*Caused by: ")
"""A labelled error, such as `KeyError: ...`, `FATAL: ...` or `... (KeyError)`."""
_COMPLAINT = re.compile(
    r"(?i)\b(?:error|exception|fatal|abort|fail(?:ed|ure)|cannot|unable|denied|refused|not found|no such)\b"
)


def error_summary(output: Iterable[str]) -> tuple[str, ...]:
    """Return the last few lines of `output` in order, with error messages in place of other lines."""
    lines = [_GROUP_MARGIN.sub("", without_colours(each)).rstrip() for each in output]
    lines = [each for each in lines if each and each != OMITTED]
    if has_stack_trace(lines):
        lines = list(_without_traces(lines))
    lines = [each.strip() for each in lines[-_SEARCHED_LINES:]]
    newest_first = list(reversed(range(len(lines))))
    ranked = dict.fromkeys([*newest_first[:_LAST_LINES], *_error_positions(lines), *newest_first])
    return tuple(lines[index] for index in sorted(list(ranked)[:MAX_LINES]))


def output_excerpt(lines: Sequence[str], max_bytes: int | None = None) -> tuple[str, ...]:
    """Return the errors, the end and the beginning of an output, with `OMITTED` in place of the rest."""
    positions = [index for index, each in enumerate(lines) if each != OMITTED]
    if len(positions) > MAX_EXCERPT_LINES:
        positions = [index for index in positions if not _is_deep_frame(lines, index)]
    # The end gets two lines for each line of the beginning.
    in_turns = chain.from_iterable(zip_longest(positions[::-2], positions[-2::-2], positions))
    ranked = dict.fromkeys([*_error_positions(lines)[:MAX_LINES], *(e for e in in_turns if e is not None)])
    kept, size = set(), len(OMITTED)
    for index in list(ranked)[:MAX_EXCERPT_LINES]:
        size += len(lines[index].encode()) + len(OMITTED)  # each line may add a gap
        if max_bytes is not None and size > max_bytes:
            break
        kept.add(index)
    stretches = groupby(range(len(lines)), kept.__contains__)
    parts = ([lines[index] for index in indexes] if is_kept else [OMITTED] for is_kept, indexes in stretches)
    return tuple(chain.from_iterable(parts))


def without_colours(line: str) -> str:
    return _COLOUR.sub("", line)


def error_line(summary: Sequence[str]) -> str:
    """Return a summary's last error message, or else its last line, or ""."""
    return summary[(_error_positions(summary) or [-1])[0]] if summary else ""


def has_stack_trace(lines: Iterable[str]) -> bool:
    return any(map(_FRAME.match, lines))


def _error_positions(lines: Sequence[str]) -> list[int]:
    """Return where each distinct error is last stated, the most telling first."""
    lines = [each[:_SEARCHED_LENGTH] for each in lines]
    last_positions = {each: index for index, each in enumerate(lines) if not _FRAME.match(each)}
    newest_first = sorted(last_positions.values(), reverse=True)
    errors = [index for index in newest_first if _ERROR.search(lines[index])]
    complaints = [index for index in newest_first if _COMPLAINT.search(lines[index])]
    # A chain of causes has the outermost error at one end and the original cause at the other.
    return list(dict.fromkeys([*errors[:1], *errors[-1:], *errors, *complaints]))


def _is_deep_frame(lines: Sequence[str], index: int) -> bool:
    if not _OUTER_FRAMES <= index < len(lines) - _OUTER_FRAMES:
        return False
    return all(map(_FRAME.match, lines[index - _OUTER_FRAMES : index + _OUTER_FRAMES + 1]))


def _without_traces(lines: Sequence[str]) -> Iterator[str]:
    """Yield the lines outside stack traces. What is indented below a frame is its source or detail."""
    in_trace = False
    for line, following in zip(lines, [*lines[1:], ""], strict=True):
        is_frame = bool(_FRAME.match(line) or _BARE_LOCATION.match(following))
        in_trace = is_frame or (in_trace and line[0].isspace())
        if not (is_frame or _DECORATION.match(line) or (in_trace and not _ERROR.search(line))):
            yield line
