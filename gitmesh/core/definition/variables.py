"""Check that a container's environment variables are unique and can be written (A5, S21)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from msgspec import Struct

from gitmesh.core.definition.checker import ModuleChecker
from gitmesh.core.model.file_formats import UnwritableError, env_line, has_line_break_or_control
from gitmesh.core.model.mesh import ConditionalPart, Container, EnvFile
from gitmesh.core.model.reference import Text, with_placeholders
from gitmesh.core.model.refusal import At, Code, RelatedPlace, drop_fix


class EnvironmentPart(Struct, frozen=True):
    """A container's unconditional settings (`used` is None), or its `when` section for `used`."""

    used: str | None
    of: Container | ConditionalPart
    place: Callable[..., At]


def container_parts(container: Container) -> Iterator[EnvironmentPart]:
    """Yield the container's unconditional part, then each of its `when` sections."""
    yield EnvironmentPart(None, container, container.place)
    for used, when in container.when.items():
        yield EnvironmentPart(used, when, partial(container.place, "when", used))


def secret_files(container: Container) -> Iterator[tuple[str, str, At]]:
    """Yield (variable, file path, source location) for each variable that is passed as a file."""
    for part in container_parts(container):
        for name, value in part.of.env.items():
            if isinstance(value, EnvFile):
                yield name, f"/run/secrets/{name.lower()}", part.place("env", name)


def inline_variables(part: EnvironmentPart) -> Iterator[tuple[str, Text, tuple[str, ...]]]:
    """Yield (variable, value, keys of its section) for each variable that is not passed as a file."""
    for name, value in part.of.env.items():
        if not isinstance(value, EnvFile):
            yield name, value, ("env",)
    for name, text in part.of.env_file.items():
        yield name, text, ("env-file", "env")


def check_variables(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse duplicate variables, values that do not fit an env line, and clashing secret files."""
    _check_duplicates(checker, container, name)
    _check_secret_file_paths(checker, container, name)
    for part in container_parts(container):
        for variable, text, keys in inline_variables(part):
            try:
                env_line(variable, with_placeholders(text), strict="env-file" in keys)
            except UnwritableError as fault:
                fix = "pass the value as a file, under `files` or as `{file: …}` under `env`"
                checker.refuse(Code.SCHEMA, name, str(fault), part.place(*keys, variable).of_value(), fix)
        for variable, value in part.of.env.items():
            if isinstance(value, EnvFile) and has_line_break_or_control(value.prefix):
                message = f"the prefix of `{variable}` contains a control character"
                at = part.place("env", variable, "prefix").of_value()
                checker.refuse(Code.SCHEMA, name, message, at, "remove that character")


def _check_duplicates(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse duplicate variables, unless a `when` section overrides the container under the same key."""
    seen: dict[str, list[tuple[EnvironmentPart, tuple[str, ...]]]] = {}
    for part in container_parts(container):
        for keys, names in ((("env",), part.of.env), (("env-file", "env"), part.of.env_file)):
            for variable in names:
                earlier = seen.setdefault(variable, [])
                for other, other_keys in earlier:
                    replaces = other.used is None and part.used is not None and keys == other_keys
                    if not replaces:
                        at, first = part.place(*keys, variable), other.place(*other_keys, variable)
                        _refuse_duplicate(checker, name, variable, at, first)
                earlier.append((part, keys))


def _refuse_duplicate(checker: ModuleChecker, name: str, variable: str, at: At, first: At) -> None:
    checker.refuse(
        Code.SCHEMA,
        name,
        f"`{variable}` is defined twice: {_describe_section(first)} and {_describe_section(at)}",
        at,
        drop_fix("remove one definition"),
        related=(RelatedPlace(first, "the other definition"),),
    )


def _describe_section(at: At) -> str:
    """Describe the section that defines a variable: `env`, `env-file` or `when: {mail: env}`."""
    keys = [str(each) for each in at.keys]
    key = "env-file" if "env-file" in keys[:-1] else "env"
    return f"in `when: {{{keys[keys.index('when') + 1]}: {key}}}`" if "when" in keys else f"in `{key}`"


def _check_secret_file_paths(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse a variable whose file path, derived from its lowercased name, is already taken."""
    taken = {with_placeholders(path): "" for part in container_parts(container) for path in part.of.files}
    for variable, path, at in secret_files(container):
        if taken.setdefault(path, variable) != variable:
            checker.refuse(
                Code.SCHEMA,
                name,
                f"the file of `{variable}` would have the same path as another file",
                at,
                "change the other file's path or name",
            )
