"""Compose values with their source locations."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.mesh import Json

Scalar = str | int | float | bool | None
UNSET, END = "\ue000", "\ue001"
"""The delimiters that mark an unset variable's name in a text. Compose never produces them."""
UNSET_PATTERN = re.compile(f"{UNSET}([^{END}]*){END}")


class ComposeLine(Struct, frozen=True):
    """A line in a file, whose path is spelled as the user gave it."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


class ComposeProblem(Struct, frozen=True):
    """An entry that Compose would also reject, and its fix.

    `is_syntax`: the surrounding lines are unreadable too. `hides_settings`: labels or variables were not
    read, possibly including proxy settings. `hides_value`: a variable was lost, so its default would apply.
    """

    at: ComposeLine
    message: str
    fix: str = ""
    is_syntax: bool = False
    hides_settings: bool = False
    hides_value: bool = False


class ComposeSyntaxError(Exception):
    """A file or line that cannot be read at all."""

    def __init__(self, at: ComposeLine, message: str, fix: str = "") -> None:
        super().__init__(f"{at}: {message}" + (f"; {fix}" if fix else ""))
        self.problem = ComposeProblem(at, message, fix)


class ComposeValue(Struct, frozen=True):
    """A scalar, mapping or list, with its `!reset` or `!override` tag if any.

    `variables` names the interpolated variables, and `from_env_files` has the name and value of those that an
    environment file set. `required` marks `${X:?}`, without which Compose does not start.
    """

    content: Scalar | dict[str, ComposeValue] | list[ComposeValue]
    at: ComposeLine
    tag: str = ""
    variables: tuple[str, ...] = ()
    from_env_files: tuple[tuple[str, str], ...] = ()
    required: bool = False

    @property
    def map(self) -> Mapping[str, ComposeValue]:
        """Return the entries; empty unless this is a mapping."""
        return self.content if isinstance(self.content, dict) else {}

    @property
    def items(self) -> Sequence[ComposeValue]:
        """Return the items; empty unless this is a list."""
        return self.content if isinstance(self.content, list) else []

    @property
    def text(self) -> str:
        """Return the scalar as Compose formats it; empty for other values."""
        return scalar_text(self.content)

    def under(self, key: str) -> Mapping[str, ComposeValue]:
        """Return the entries of the mapping at `key`, or an empty mapping."""
        return self.map[key].map if key in self.map else {}

    def get(self, *keys: str) -> ComposeValue | None:
        """Return the value at the key path, or None."""
        found: ComposeValue | None = self
        for key in keys:
            found = None if found is None else found.map.get(key)
        return found

    def text_at(self, *keys: str, default: str = "") -> str:
        """Return the text at the key path, or `default` if the path is missing."""
        found = self.get(*keys)
        return default if found is None else found.text

    def items_at(self, *keys: str) -> Sequence[ComposeValue]:
        """Return the items of the list at the key path, or an empty list."""
        found = self.get(*keys)
        return [] if found is None else found.items

    def with_content(self, content: Scalar | dict[str, ComposeValue] | list[ComposeValue]) -> ComposeValue:
        return replace(self, content=content)


def as_env_file_value(name: str, value: ComposeValue) -> ComposeValue:
    """Mark `value` as coming from the variable `name` in an environment file."""
    return replace(value, from_env_files=((name, value.text),))


def scalar_text(value: object) -> str:
    """Format a scalar as Compose does in a variable or label."""
    match value:
        case None | dict() | list():
            return ""
        case bool():
            return "true" if value else "false"
        case float():
            return _format_float(value)
        case _:
            return str(value)


def _format_float(number: float) -> str:
    """Format a float as Go does: `1.10` becomes 1.1, and a million or more gets an exponent."""
    if abs(number) >= 1e6:
        return re.sub(r"e\+(\d)$", r"e+0\1", f"{Decimal(repr(number)).normalize():e}")
    return repr(number).removesuffix(".0")


def to_json(value: ComposeValue) -> Json:
    """Convert `value` to plain data, with unset variables empty as in Compose."""
    match value.content:
        case dict():
            return {key: to_json(each) for key, each in value.content.items()}
        case list():
            return [to_json(each) for each in value.content]
        case str():
            return blank_unset(value.content)
        case _:
            return value.content


def unset_mark(name: str) -> str:
    """Return the marker for the unset variable `name`."""
    return f"{UNSET}{name}{END}"


def blank_unset(text: str) -> str:
    """Remove the unset-variable markers from `text`."""
    return "".join(each for each, name in split_unset(text) if name is None)


def split_unset(text: str) -> Iterator[tuple[str, str | None]]:
    """Yield (literal, None) for plain parts of `text` and ("", name) for unset variables."""
    first, *rest = text.split(UNSET)
    if first:
        yield first, None
    for each in rest:
        name, _, after = each.partition(END)
        yield "", name
        if after:
            yield after, None


def unset_variables(value: ComposeValue) -> Iterator[tuple[str, ComposeValue]]:
    """Yield each unset variable in `value` with the scalar that contains it."""
    return ((name, each) for each in scalars(value) for _, name in split_unset(each.text) if name is not None)


def scalars(value: ComposeValue) -> Iterator[ComposeValue]:
    """Yield all non-empty scalars in `value`, recursively."""
    if value.text:
        yield value
    for each in (*value.map.values(), *value.items):
        yield from scalars(each)


def command_words(service: ComposeValue, *more: str) -> list[ComposeValue]:
    """Return the words of a service's entrypoint and command, and the scalars under `more` keys."""
    keys = (key for key in ("entrypoint", "command", *more) if key in service.map)
    return [each for key in keys for each in scalars(service.map[key])]


def command_line(service: ComposeValue) -> str:
    """Return a service's entrypoint and command as one string."""
    return " ".join(each.text for each in command_words(service))


def deepest_at(value: ComposeValue, keys: tuple[str | int, ...]) -> ComposeValue:
    """Return the value at `keys`, or its deepest existing ancestor."""
    for key in keys:
        if isinstance(key, int) and key < len(value.items):
            value = value.items[key]
        elif isinstance(key, str) and key in value.map:
            value = value.map[key]
        else:
            break
    return value


Variables = Mapping[str, str]
