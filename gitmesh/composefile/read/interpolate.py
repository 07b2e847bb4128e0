"""Compose interpolation: `$$`, `$X`, `${X}` and the operators `-`, `?` and `+`, with or without `:`."""

from __future__ import annotations

import re
from itertools import pairwise

from msgspec.structs import replace

from gitmesh.composefile.common.value import (
    ComposeLine,
    ComposeProblem,
    ComposeValue,
    Variables,
    blank_unset,
    unset_mark,
)
from gitmesh.credentials.words import is_secret, is_variable_name

_START = re.compile(r"\$(?:(\$)|([A-Za-z_][A-Za-z0-9_]*)|(\{))")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_REQUIRED = re.compile(r"\$\{\w+:?\?")
_OPERATOR = re.compile(r":?[-?+]")
_BEFORE_DOLLAR = re.compile(
    r"://[^:/@\s]*:(?=[^\s/@]*\$\S*@)|(?<![\w.-])(?=[\w.-]+=|--)([\w.-]+)[= ](?=\S*\$)"
)
"""The URL user, setting name or option that precedes a word containing `$`."""
_MAX_DEPTH = 100
_MAX_SUBSTITUTED = 128 << 10
"""The characters that variables may add to one value. Linux passes no longer variable to a program."""


class InterpolationError(Exception):
    """A malformed `${` expression."""


class ExpansionLimitError(InterpolationError):
    """Variables that are nested too deeply or expand to too much text."""

    answer = "write the value with fewer variables"


def interpolate(value: ComposeValue, variables: Variables, problems: list[ComposeProblem]) -> ComposeValue:
    """Substitute variables throughout `value`. Invalid strings are dropped and added to `problems`."""
    match value.content:
        case dict():
            entries = {
                key: _interpolate_entry(f"{key}={each.text}", each, variables, problems)
                for key, each in value.map.items()
            }
            return value.with_content({key: each for key, each in entries.items() if each is not None})
        case list():
            pairs = pairwise((value, *value.items))
            items = [
                _interpolate_entry(_option_prefix(before) + each.text, each, variables, problems)
                for before, each in pairs
            ]
            return value.with_content([each for each in items if each is not None])
        case _:
            return value


def _option_prefix(word: ComposeValue) -> str:
    """Return `word` and a space if it is a long option, otherwise an empty string."""
    return f"{word.text} " if re.fullmatch(r"--[\w-]+", word.text) else ""


def _interpolate_entry(
    labelled: str, value: ComposeValue, variables: Variables, problems: list[ComposeProblem]
) -> ComposeValue | None:
    """Interpolate one entry, or return None if invalid. `labelled` is `key=text` or `--option text`."""
    if not isinstance(value.content, str) or "$" not in value.content:
        return interpolate(value, variables, problems)
    used: list[str] = []
    text = value.content
    if any(not name or is_secret(name, "$") for name in _BEFORE_DOLLAR.findall(labelled)):
        text = without_stray_dollars(text, variables, value.at, "write `$$`", problems)
    try:
        text = substitute(text, variables, used)
    except ExpansionLimitError as error:
        problems.append(ComposeProblem(value.at, str(error), error.answer))
        return None
    except InterpolationError:
        answer = "write `${NAME}`, or `$$` for a literal dollar sign"
        problems.append(ComposeProblem(value.at, "invalid `${` interpolation", answer))
        return None
    from_env_files = tuple((each, variables[each]) for each in used if each in variables)
    required = _REQUIRED.search(value.content) is not None
    return replace(
        value, content=text, variables=tuple(used), from_env_files=from_env_files, required=required
    )


def without_stray_dollars(
    text: str, variables: Variables, at: ComposeLine, answer: str, problems: list[ComposeProblem]
) -> str:
    """Drop and report the `$word1` of `pa$word1`, as Compose drops it.

    If it were kept as an unset variable, that part of a secret would be displayed and written as a name.
    """

    def drop_stray_reference(found: re.Match[str]) -> str:
        name = found[2]
        return "" if name and name not in variables and not is_variable_name(name) else found[0]

    rest = _START.sub(drop_stray_reference, text)
    if rest != text:
        message = "a `$` here is read as an unset variable, which drops the word after it"
        problems.append(ComposeProblem(at, message, f"for a literal dollar sign, {answer}"))
    return rest


def substitute(text: str, variables: Variables, used: list[str]) -> str:
    """Substitute variables in `text`, and append their names to `used`.

    Unset variables are marked with `unset_mark`. Raises InterpolationError.
    """
    out, position = [], 0
    while found := _START.search(text, position):
        out.append(text[position : found.start()])
        position = found.end()
        if found[1]:
            out.append("$")
        elif found[2]:
            out.append(_look_up_variable(found[2], variables, used))
        else:
            end = _closing_brace(text, position)
            out.append(_expand_braced(text[position:end], variables, used))
            position = end + 1
    if sum(map(len, out)) > position + _MAX_SUBSTITUTED:
        raise ExpansionLimitError(f"the variables in this value expand to over {_MAX_SUBSTITUTED >> 10} KiB")
    return "".join((*out, text[position:]))


def _look_up_variable(name: str, variables: Variables, used: list[str]) -> str:
    """Return a variable's value or its unset marker, and append `name` to `used`."""
    used.append(name)
    return variables.get(name, unset_mark(name))


def _closing_brace(text: str, position: int) -> int:
    """Return the index of the brace that closes the one opened before `position`."""
    depth = 1
    for index in range(position, len(text)):
        if text[index] == "{":
            depth += 1
            if depth > _MAX_DEPTH:
                raise ExpansionLimitError(f"`${{` is nested more than {_MAX_DEPTH} levels deep")
        elif text[index] == "}":
            depth -= 1
            if depth == 0:
                return index
    raise InterpolationError


def _expand_braced(inside: str, variables: Variables, used: list[str]) -> str:
    """Evaluate the expression inside `${...}`."""
    name = _NAME.match(inside)
    if name is None:
        raise InterpolationError
    rest = inside[name.end() :]
    if not rest:
        return _look_up_variable(name[0], variables, used)
    operator = _OPERATOR.match(rest)
    if operator is None:
        raise InterpolationError
    other = rest[operator.end() :]
    value = variables.get(name[0])
    is_set = value is not None and (":" not in operator[0] or blank_unset(value) != "")
    if operator[0].endswith("+"):
        return substitute(other, variables, used) if is_set else value or ""
    if is_set or operator[0].endswith("?"):
        return _look_up_variable(name[0], variables if is_set else {}, used)
    used.append(name[0])
    return substitute(other, variables, used)
