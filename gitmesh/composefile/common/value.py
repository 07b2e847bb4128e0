"""What a compose file says, each value with the place that it came from."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.mesh import Json

Scalar = str | int | float | bool | None
UNSET, END = "\ue000", "\ue001"
"""Around the name of a variable that nobody set, in the text that it stood in; compose writes none."""
MARKED = re.compile(f"{UNSET}([^{END}]*){END}")


class ComposeLine(Struct, frozen=True):
    """A line of a file, which is called as the user called it."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


class ComposeProblem(Struct, frozen=True):
    """Something that compose would not take either, and what would be right. `is_syntax`: it hides what the
    lines around it say. `hides_settings`: labels or variables are unread, also those for a proxy.
    `hides_value`: a file of variables lacks one, so that a default would count in its place."""

    at: ComposeLine
    message: str
    answer: str = ""
    is_syntax: bool = False
    hides_settings: bool = False
    hides_value: bool = False


class ComposeSyntaxError(Exception):
    """A file or a line that can't be read at all; nothing of it is taken."""

    def __init__(self, at: ComposeLine, message: str, answer: str = "") -> None:
        super().__init__(f"{at}: {message}" + (f"; {answer}" if answer else ""))
        self.problem = ComposeProblem(at, message, answer)


class ComposeValue(Struct, frozen=True):
    """A scalar, map or list. `tag` is `reset` or `override`, where the file says so of another one's.

    `variables` are those that its text was made with; `apart` has the name and the value of each
    that a file of variables gave. `insists`: compose does not start while one of them has none, `${X:?}`.
    """

    content: Scalar | dict[str, ComposeValue] | list[ComposeValue]
    at: ComposeLine
    tag: str = ""
    variables: tuple[str, ...] = ()
    apart: tuple[tuple[str, str], ...] = ()
    insists: bool = False

    @property
    def map(self) -> Mapping[str, ComposeValue]:
        """Its entries; none where it is no map."""
        return self.content if isinstance(self.content, dict) else {}

    @property
    def items(self) -> Sequence[ComposeValue]:
        """Its items; none where it is no list."""
        return self.content if isinstance(self.content, list) else []

    @property
    def text(self) -> str:
        """A scalar as compose writes it; empty for anything else."""
        return scalar_text(self.content)

    def under(self, key: str) -> Mapping[str, ComposeValue]:
        """The entries of the map at `key`; none where there is none."""
        return self.map[key].map if key in self.map else {}

    def get(self, *keys: str) -> ComposeValue | None:
        """What stands below these keys."""
        found: ComposeValue | None = self
        for key in keys:
            found = None if found is None else found.map.get(key)
        return found

    def text_at(self, *keys: str, default: str = "") -> str:
        """The text of what stands below these keys; `default` where nothing does."""
        found = self.get(*keys)
        return default if found is None else found.text

    def items_at(self, *keys: str) -> Sequence[ComposeValue]:
        """The items of the list below these keys; none where there is none."""
        found = self.get(*keys)
        return [] if found is None else found.items

    def of(self, content: Scalar | dict[str, ComposeValue] | list[ComposeValue]) -> ComposeValue:
        """Another value at the same place."""
        return replace(self, content=content)


def as_env_file_value(name: str, value: ComposeValue) -> ComposeValue:
    """The value as one that a file of variables has under `name`."""
    return replace(value, apart=((name, value.text),))


def scalar_text(value: object) -> str:
    """A scalar as compose writes it into a variable or a label."""
    match value:
        case None | dict() | list():
            return ""
        case bool():
            return "true" if value else "false"
        case float():
            return _float(value)
        case _:
            return str(value)


def _float(number: float) -> str:
    """As Go prints it: `1.10` is 1.1, and from a million on there is an exponent."""
    if abs(number) >= 1e6:
        return re.sub(r"e\+(\d)$", r"e+0\1", f"{Decimal(repr(number)).normalize():e}")
    return repr(number).removesuffix(".0")


def plain(value: ComposeValue) -> Json:
    """The value alone, where a variable that nobody set is empty as for compose."""
    match value.content:
        case dict():
            return {key: plain(each) for key, each in value.content.items()}
        case list():
            return [plain(each) for each in value.content]
        case str():
            return blank_unset(value.content)
        case _:
            return value.content


def unset_mark(name: str) -> str:
    """What stands in a text for a variable that nobody set."""
    return f"{UNSET}{name}{END}"


def blank_unset(text: str) -> str:
    """The text with nothing where a variable is that nobody set."""
    return "".join(each for each, name in pieces(text) if name is None)


def pieces(text: str) -> Iterator[tuple[str, str | None]]:
    """The text in pieces: what stands there, or empty with the name of a variable that nobody set."""
    first, *rest = text.split(UNSET)
    if first:
        yield first, None
    for each in rest:
        name, _, after = each.partition(END)
        yield "", name
        if after:
            yield after, None


def unset_variables(value: ComposeValue) -> Iterator[tuple[str, ComposeValue]]:
    """Every variable in it that nobody set, with the scalar that it stands in."""
    return ((name, each) for each in scalars(value) for _, name in pieces(each.text) if name is not None)


def scalars(value: ComposeValue) -> Iterator[ComposeValue]:
    """The texts in a value, however deep."""
    if value.text:
        yield value
    for each in (*value.map.values(), *value.items):
        yield from scalars(each)


def commands(part: ComposeValue, *more: str) -> list[ComposeValue]:
    """The words of a service's entrypoint and command, and the texts of `more` of its keys."""
    keys = (key for key in ("entrypoint", "command", *more) if key in part.map)
    return [each for key in keys for each in scalars(part.map[key])]


def command_line(part: ComposeValue) -> str:
    """A service's entrypoint and command as one text."""
    return " ".join(each.text for each in commands(part))


def at_keys(value: ComposeValue, keys: tuple[str | int, ...]) -> ComposeValue:
    """What stands at `keys`, or the last thing on the way there."""
    for key in keys:
        if isinstance(key, int) and key < len(value.items):
            value = value.items[key]
        elif isinstance(key, str) and key in value.map:
            value = value.map[key]
        else:
            break
    return value


Variables = Mapping[str, str]
