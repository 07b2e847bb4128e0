"""Load Compose files with interpolation, `include`, `extends` and overrides, as Compose does.

Only local files are read, never the shell's environment or the network.
"""

from __future__ import annotations

import os
import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from pathlib import Path
from types import MappingProxyType

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.composefile.common.value import (
    UNSET,
    ComposeLine,
    ComposeProblem,
    ComposeSyntaxError,
    ComposeValue,
    Variables,
    as_env_file_value,
    blank_unset,
    unset_mark,
    unset_variables,
)
from gitmesh.composefile.read.dotenv import read_variables
from gitmesh.composefile.read.interpolate import interpolate
from gitmesh.composefile.read.long_forms import long_form
from gitmesh.composefile.read.merge import merge_values, without_resets
from gitmesh.composefile.read.schema import validate_document
from gitmesh.composefile.read.yaml import documents

USUAL = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
"""The file names that Compose looks for, in order of preference."""
_OVER = tuple(f"{name}.override.{ending}" for name, _, ending in (each.partition(".") for each in USUAL))
_LARGEST = 4 << 20
_SECTIONS = ("services", "volumes", "networks", "configs", "secrets")
_REMOTE = re.compile(r"(?:[a-z][a-z0-9+.-]*://|git@|oci:)")


class Project(Struct, frozen=True):
    """The merged Compose files, with each service in its long form.

    `inactive` has the services of disabled profiles, `variables` the contents of `.env`, and `problems` the
    entries that Compose would also reject. `is_running` marks a project read from containers, which have
    data.
    """

    name: str
    folder: Path
    parts: Mapping[str, ComposeValue] = MappingProxyType({})
    asleep: Mapping[str, ComposeValue] = MappingProxyType({})
    sections: Mapping[str, Mapping[str, ComposeValue]] = MappingProxyType({})
    rest: Mapping[str, ComposeValue] = MappingProxyType({})
    variables: Variables = MappingProxyType({})
    problems: tuple[ComposeProblem, ...] = ()
    runs: bool = False
    env_files: Mapping[str, bool] = MappingProxyType({})
    """Whether each environment file exists, by its path relative to `folder`."""
    stand_in: Path | None = None
    """The `env_file` that was also read as if passed with `--env-file`."""

    @property
    def settings(self) -> list[tuple[str, ComposeValue]]:
        """The name and value of every service's environment variables."""
        return [each for part in self.parts.values() for each in part.under("environment").items()]

    @property
    def own_names(self) -> str:
        """The names of the project, its services and their images, as one lower-case string."""
        images = (part.map["image"].text for part in self.parts.values() if "image" in part.map)
        return " ".join((self.name, *self.parts, *images)).lower()


def usual_files(folder: Path) -> tuple[Path, ...]:
    """Return the files that Compose reads in `folder` by default. Those in COMPOSE_FILE may not exist."""
    variables = _variables(folder / ".env", {"PWD": str(folder.resolve())}, [])
    if named := blank_unset(variables.get("COMPOSE_FILE", "")):
        return tuple(folder / each for each in named.split(variables.get("COMPOSE_PATH_SEPARATOR") or ":"))
    found = [
        next((folder / each for each in names if (folder / each).is_file()), None) for names in (USUAL, _OVER)
    ]
    return tuple(each for each in found if each is not None) if found[0] else ()


def passed_over(folder: Path) -> list[Path]:
    """Return the files with a default name that Compose ignores in favour of another default name."""
    taken = {each.resolve() for each in usual_files(folder)}
    there = ([folder / name for name in names if (folder / name).is_file()] for names in (USUAL, _OVER))
    return [
        each
        for files in there
        if files and files[0].resolve() in taken
        for each in files
        if each.resolve() not in taken
    ]


def load(files: Sequence[Path], profiles: Iterable[str] = (), within: Path | None = None) -> Project:
    """Load and merge `files`, with later files overriding earlier ones.

    The `.env` in the working directory `within` overrides the one next to the files. Raises
    ComposeSyntaxError or OSError.
    """
    profiles = tuple(profiles)
    project = _load(files, profiles, within, None)
    stand_in = _stand_in(project)
    return project if stand_in is None else _load(files, profiles, within, stand_in)


def given_value(project: Project, secret: ComposeValue) -> str:
    """Return the `.env` value of a Compose secret defined by `environment`, or an empty string."""
    variable = secret.get("environment")
    return "" if variable is None else blank_unset(project.variables.get(variable.text, ""))


def lacking_variables(project: Project) -> set[str]:
    """Return the interpolated variables that have no value."""
    found = (each for part in project.parts.values() for each in unset_variables(part))
    return {name for name, value in found if name in value.variables}


def _stand_in(project: Project) -> Path | None:
    """Return the `env_file` that defines the most missing variables, or None.

    Such a project is run with `--env-file`. Without it, services would get different secrets for one
    password.
    """
    paths, lacking = _env_files(project.parts), lacking_variables(project)
    has = {path: len(lacking & _variables(path, {}, []).keys()) for path in paths} if lacking else {}
    return max(has, key=has.__getitem__) if any(has.values()) else None


def _env_files(parts: Mapping[str, ComposeValue]) -> list[Path]:
    entries = (each for part in parts.values() for each in part.under("env_file").values())
    return [Path(each.map["path"].text) for each in entries]


def _load(files: Sequence[Path], profiles: Iterable[str], within: Path | None, more: Path | None) -> Project:
    """Load the project, also taking interpolation variables from the optional `env_file`."""
    folder = files[0].parent
    problems: list[ComposeProblem] = []
    variables = {"PWD": str((within or folder).resolve())}
    for each in dict.fromkeys((within or folder, folder)):
        variables = _variables(each / ".env", variables, problems)
    if more is not None:
        variables = _variables(more, variables, [])  # Its invalid lines are reported when a service reads it.
    variables.setdefault("COMPOSE_PROJECT_NAME", _name(folder.resolve().name))
    layers = (_file(path, folder, variables, problems, (path.resolve(),)) for path in files)
    document = without_resets(reduce(merge_values, layers))
    name = document.get("name")
    project_name = _name(name.text) if name else variables["COMPOSE_PROJECT_NAME"]
    named, services = set(profiles), document.under("services").values()
    unknown = sorted(named - {"*"} - {name for part in services for name in part.under("profiles")})
    problems += [
        ComposeProblem(ComposeLine(str(files[0]), 1), f"no service has the profile `{odd}`")
        for odd in unknown
    ]
    on = {*named, *variables.get("COMPOSE_PROFILES", "").split(",")}
    active: dict[str, ComposeValue] = {}
    inactive: dict[str, ComposeValue] = {}
    for called, part in document.under("services").items():
        wanted = part.under("profiles")
        is_active = not wanted or on & {*wanted, "*"}
        (active if is_active else inactive)[called] = _with_environment(part, variables, problems)
    sought = [(within or folder) / ".env", folder / ".env", *_env_files(active)]
    return Project(
        name=project_name,
        folder=folder,
        parts=active,
        asleep=inactive,
        sections={key: document.under(key) for key in _SECTIONS if key in document.map and key != "services"},
        rest={key: value for key, value in document.map.items() if key not in _SECTIONS},
        variables=variables,
        problems=tuple(problems),
        env_files={os.path.relpath(each, folder): each.is_file() for each in sought},
        stand_in=more,
    )


def _name(text: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", text.lower()).lstrip("_-")


def _variables(path: Path, known: Variables, problems: list[ComposeProblem]) -> dict[str, str]:
    """Return the variables in `path` merged with `known`, which take precedence."""
    if not path.is_file():
        return dict(known)
    try:
        found = read_variables(_text(path), str(path), known, problems)
    except ComposeSyntaxError as wrong:
        problems.append(replace(wrong.problem, hides_value=True))
        return dict(known)
    return {**{name: value.text for name, value in found.items()}, **known}


def _text(path: Path) -> str:
    with path.open("rb") as file:
        blob = file.read(_LARGEST + 1)
    if len(blob) > _LARGEST:
        raise ComposeSyntaxError(
            ComposeLine(str(path), 1), f"the file is larger than the limit of {_LARGEST >> 20} MiB"
        )
    try:
        # Windows PowerShell writes UTF-16 for `>`.
        return blob.decode("utf-16" if blob.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else "utf-8")
    except UnicodeDecodeError as wrong:
        at = ComposeLine(str(path), blob.count(b"\n", 0, wrong.start) + 1)
        raise ComposeSyntaxError(at, "the file is not valid UTF-8", "save the file as UTF-8") from None


# --- one file --------------------------------------------------------------------------------------------


def _file(
    path: Path, base: Path, variables: Variables, problems: list[ComposeProblem], opened: tuple[Path, ...]
) -> ComposeValue:
    """Load one file and resolve `include` and `extends`.

    Relative paths start at `base`. `opened` is the chain of including files, for detecting cycles.
    """
    layers = []
    for raw in documents(_text(path), str(path), problems):
        document = validate_document(interpolate(raw, variables, problems), problems)
        document = _long(document, base, problems)
        includes = document.items_at("include")
        document = document.of({key: each for key, each in document.map.items() if key != "include"})
        for each in _included(includes, base, variables, problems, opened):
            document = merge_values(each, document)
        parts = document.get("services")
        if parts is not None:
            extended = {
                name: _extended(name, parts.map, base, variables, problems, (*opened, Path(name)))
                for name in parts.map
            }
            document = document.of({**document.map, "services": parts.of(extended)})
        layers.append(document)
    if not layers:
        raise ComposeSyntaxError(ComposeLine(str(path), 1), "this file is empty")
    return reduce(merge_values, layers)


def _long(document: ComposeValue, base: Path, problems: list[ComposeProblem]) -> ComposeValue:
    """Convert a document's services to long form, and resolve its config and secret paths."""
    entries = dict(document.map)
    if "services" in entries:
        parts = entries["services"]
        entries["services"] = parts.of({n: long_form(each, base, problems) for n, each in parts.map.items()})
    for section in ("configs", "secrets"):
        if section in entries:
            value = entries[section]
            entries[section] = value.of({name: _located(each, base) for name, each in value.map.items()})
    return document.of(entries)


def _located(value: ComposeValue, base: Path) -> ComposeValue:
    file = value.get("file")
    if file is None or file.text.startswith(("/", "~", UNSET)):
        return value
    return value.of({**value.map, "file": file.of(str(base / file.text))})


def _included(
    includes: Iterable[ComposeValue],
    base: Path,
    variables: Variables,
    problems: list[ComposeProblem],
    opened: tuple[Path, ...],
) -> Iterable[ComposeValue]:
    for each in includes:
        entry = each if each.map else each.of({"path": each})
        if "path" not in entry.map:
            problems.append(ComposeProblem(each.at, "`include`: the entry names no file", "set `path: FILE`"))
            continue
        paths = entry.map["path"].items or [entry.map["path"]]
        files = [base / one.text for one in paths]
        wrong = next(
            filter(None, (_unopened(one.text, file, opened) for one, file in zip(paths, files, strict=True))),
            "",
        )
        if wrong:
            problems.append(ComposeProblem(each.at, f"`include`: {wrong}"))
            continue
        folder = entry.get("project_directory")
        below = files[0].parent if folder is None else base / folder.text
        known = variables
        named = entry.get("env_file")
        for file in (
            [below / ".env"] if named is None else [base / one.text for one in named.items or [named]]
        ):
            if named is not None and not file.is_file():
                problems.append(ComposeProblem(named.at, f"`include`: {file} does not exist"))
            known = _variables(file, known, problems)
        layers = (_file(file, below, known, problems, (*opened, file.resolve())) for file in files)
        yield reduce(merge_values, layers)


def _unopened(source: str, path: Path, opened: tuple[Path, ...]) -> str:
    """Return why an included or extended file cannot be read, or an empty string."""
    if _REMOTE.match(source):
        return (
            f"{source.partition('://')[0]} sources are not fetched; download the file and use its local path"
        )
    if not path.is_file():
        return f"{path} does not exist"
    if path.resolve() in opened:
        return f"{path} is part of a cycle"
    return ""


# --- one service -----------------------------------------------------------------------------------------


def _extended(
    name: str,
    parts: Mapping[str, ComposeValue],
    base: Path,
    variables: Variables,
    problems: list[ComposeProblem],
    way: tuple[Path, ...],
) -> ComposeValue:
    """Return the service `name` merged over the service that it extends. `chain` detects cycles."""
    part = parts[name]
    extends = part.get("extends")
    if extends is None or not extends.map:
        return part
    own = part.of({key: value for key, value in part.map.items() if key != "extends"})
    of, file = extends.map["service"].text, extends.get("file")
    if file is not None:
        path = base / file.text
        wrong = _unopened(file.text, path, ())
        if wrong:
            problems.append(ComposeProblem(extends.at, f"`extends`: {wrong}", hides_settings=True))
            return own
        document = next(iter(documents(_text(path), str(path), problems)), None)
        if document is None:
            return own
        base = path.parent
        document = validate_document(interpolate(document, variables, problems), problems)
        parts = _long(document, base, problems).under("services")
        way = (*way, path.resolve())
    step = Path(of)
    if of not in parts or (step in way and (file is None or way.count(step) > 1)):
        why = "is part of a cycle" if of in parts else "does not exist"
        problems.append(
            ComposeProblem(extends.at, f"`extends`: the service `{of}` {why}", hides_settings=True)
        )
        return own
    return merge_values(_extended(of, parts, base, variables, problems, (*way, step)), own)


def _with_environment(
    part: ComposeValue, variables: Variables, problems: list[ComposeProblem]
) -> ComposeValue:
    """Merge a service's `env_file` variables into `environment`, and resolve names without a value."""
    found: dict[str, ComposeValue] = {}
    for each in part.under("env_file").values():
        path, required = Path(each.map["path"].text), each.get("required")
        if not path.is_file():
            if required is None or required.content is not False:
                why, how = f"`env_file`: {path} does not exist", "create the file or remove the entry"
                problems.append(ComposeProblem(each.at, why, how, hides_settings=True))
            continue
        try:
            raw = each.text_at("format") == "raw"
            read = read_variables(_text(path), os.path.normpath(path), variables, problems, raw=raw)
            found |= {name: as_env_file_value(name, value) for name, value in read.items()}
        except ComposeSyntaxError as wrong:
            problems.append(
                ComposeProblem(each.at, f"`env_file`: {wrong}", hides_settings=True, hides_value=True)
            )
    for name, value in part.under("environment").items():
        if value.content is None:
            value = as_env_file_value(name, value.of(variables.get(name, unset_mark(name))))
        found[name] = value
    if not found:
        return part
    return part.of({**part.map, "environment": part.map.get("environment", part).of(found)})
