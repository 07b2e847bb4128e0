"""Load Compose files with interpolation, `include`, `extends` and overrides, as Compose does.

Only local files are read, never the shell's environment or the network.
"""

from __future__ import annotations

import os
import re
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
from gitmesh.composefile.read.yaml import parse_documents
from gitmesh.text.decoding import EncodingError, decode_text

DEFAULT_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
"""The file names that Compose looks for, in order of preference."""
_OVERRIDE_NAMES = tuple(
    f"{name}.override.{ending}" for name, _, ending in (each.partition(".") for each in DEFAULT_NAMES)
)
_MAX_FILE_BYTES = 4 << 20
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
    services: Mapping[str, ComposeValue] = MappingProxyType({})
    inactive: Mapping[str, ComposeValue] = MappingProxyType({})
    sections: Mapping[str, Mapping[str, ComposeValue]] = MappingProxyType({})
    other_keys: Mapping[str, ComposeValue] = MappingProxyType({})
    variables: Variables = MappingProxyType({})
    problems: tuple[ComposeProblem, ...] = ()
    is_running: bool = False
    env_files: Mapping[str, bool] = MappingProxyType({})
    """Whether each environment file exists, by its path relative to `folder`."""
    implied_env_file: Path | None = None
    """The `env_file` that was also read as if passed with `--env-file`."""

    @property
    def settings(self) -> list[tuple[str, ComposeValue]]:
        """Return the name and value of every service's environment variables."""
        return [each for service in self.services.values() for each in service.under("environment").items()]

    @property
    def own_names(self) -> str:
        """Return the names of the project, its services and their images, as one lower-case string."""
        images = (service.map["image"].text for service in self.services.values() if "image" in service.map)
        return " ".join((self.name, *self.services, *images)).lower()


def default_files(folder: Path) -> tuple[Path, ...]:
    """Return the files that Compose reads in `folder` by default. Those in COMPOSE_FILE may not exist."""
    variables = _read_env_file(folder / ".env", {"PWD": str(folder.resolve())}, [])
    if named := blank_unset(variables.get("COMPOSE_FILE", "")):
        return tuple(folder / each for each in named.split(variables.get("COMPOSE_PATH_SEPARATOR") or ":"))
    found = [
        next((folder / each for each in names if (folder / each).is_file()), None)
        for names in (DEFAULT_NAMES, _OVERRIDE_NAMES)
    ]
    return tuple(each for each in found if each is not None) if found[0] else ()


def shadowed_files(folder: Path) -> list[Path]:
    """Return the files with a default name that Compose ignores in favour of another default name."""
    taken = {each.resolve() for each in default_files(folder)}
    existing = (
        [folder / name for name in names if (folder / name).is_file()]
        for names in (DEFAULT_NAMES, _OVERRIDE_NAMES)
    )
    return [
        each
        for files in existing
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
    project = _load_once(files, profiles, within, None)
    env_file = _find_implied_env_file(project)
    return project if env_file is None else _load_once(files, profiles, within, env_file)


def secret_env_value(project: Project, secret: ComposeValue) -> str:
    """Return the `.env` value of a Compose secret defined by `environment`, or an empty string."""
    variable = secret.get("environment")
    return "" if variable is None else blank_unset(project.variables.get(variable.text, ""))


def missing_variables(project: Project) -> set[str]:
    """Return the interpolated variables that have no value."""
    found = (each for service in project.services.values() for each in unset_variables(service))
    return {name for name, value in found if name in value.variables}


def _find_implied_env_file(project: Project) -> Path | None:
    """Return the `env_file` that defines the most missing variables, or None.

    Such a project is run with `--env-file`. Without it, services would get different secrets for one
    password.
    """
    paths, lacking = _env_files(project.services), missing_variables(project)
    has = {path: len(lacking & _read_env_file(path, {}, []).keys()) for path in paths} if lacking else {}
    return max(has, key=has.__getitem__) if any(has.values()) else None


def _env_files(services: Mapping[str, ComposeValue]) -> list[Path]:
    entries = (each for service in services.values() for each in service.under("env_file").values())
    return [Path(each.map["path"].text) for each in entries]


def _load_once(
    files: Sequence[Path], profiles: Iterable[str], within: Path | None, env_file: Path | None
) -> Project:
    """Load the project, also taking interpolation variables from the optional `env_file`."""
    folder = files[0].parent
    problems: list[ComposeProblem] = []
    variables = {"PWD": str((within or folder).resolve())}
    for each in dict.fromkeys((within or folder, folder)):
        variables = _read_env_file(each / ".env", variables, problems)
    if env_file is not None:
        variables = _read_env_file(
            env_file, variables, []
        )  # Its invalid lines are reported when a service reads it.
    project_name = blank_unset(variables.get("COMPOSE_PROJECT_NAME", ""))
    project_name = project_name or _default_project_name(files, variables)
    variables["COMPOSE_PROJECT_NAME"] = project_name
    layers = (_load_file(path, folder, variables, problems, (path.resolve(),)) for path in files)
    document = without_resets(reduce(merge_values, layers))
    named, services = set(profiles), document.under("services").values()
    unknown = sorted(named - {"*"} - {name for service in services for name in service.under("profiles")})
    problems += [
        ComposeProblem(ComposeLine(str(files[0]), 1), f"no service has the profile `{odd}`")
        for odd in unknown
    ]
    on = {*named, *variables.get("COMPOSE_PROFILES", "").split(",")}
    active: dict[str, ComposeValue] = {}
    inactive: dict[str, ComposeValue] = {}
    for called, service in document.under("services").items():
        wanted = service.under("profiles")
        is_active = not wanted or on & {*wanted, "*"}
        (active if is_active else inactive)[called] = _with_environment(service, variables, problems)
    sought = [(within or folder) / ".env", folder / ".env", *_env_files(active)]
    return Project(
        name=project_name,
        folder=folder,
        services=active,
        inactive=inactive,
        sections={key: document.under(key) for key in _SECTIONS if key in document.map and key != "services"},
        other_keys={key: value for key, value in document.map.items() if key not in _SECTIONS},
        variables=variables,
        problems=tuple(problems),
        env_files={os.path.relpath(each, folder): each.is_file() for each in sought},
        implied_env_file=env_file,
    )


def _default_project_name(files: Sequence[Path], variables: Variables) -> str:
    """Return the last `name` in `files`, or their folder's name. The files may interpolate the result."""
    name = _normalise_project_name(files[0].parent.resolve().name)
    known = {**variables, "COMPOSE_PROJECT_NAME": name}
    for path in files:
        # Problems are reported when the whole file is loaded.
        for document in parse_documents(_read_text(path), str(path), []):
            heading = document.with_content({"name": document.map["name"]} if "name" in document.map else {})
            written = blank_unset(interpolate(heading, known, []).text_at("name"))
            name = _normalise_project_name(written) or name
    return name


def _normalise_project_name(text: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", text.lower()).lstrip("_-")


def _read_env_file(path: Path, known: Variables, problems: list[ComposeProblem]) -> dict[str, str]:
    """Return the variables in `path` merged with `known`, which take precedence."""
    if not path.is_file():
        return dict(known)
    try:
        found = read_variables(_read_text(path), str(path), known, problems)
    except ComposeSyntaxError as error:
        problems.append(replace(error.problem, hides_value=True))
        return dict(known)
    return {**{name: value.text for name, value in found.items()}, **known}


def read_lone_env_file(
    path: Path, problems: list[ComposeProblem], doubts: list[ComposeProblem] | None = None
) -> dict[str, ComposeValue]:
    """Read a `.env` file that belongs to no project. Raises OSError."""
    try:
        text = _read_text(path).replace("\r\n", "\n")  # also inside a quoted key
    except ComposeSyntaxError as error:
        problems.append(error.problem)
        return {}
    return read_variables(text, str(path), {}, problems, portable=True, doubts=doubts)


def _read_text(path: Path) -> str:
    with path.open("rb") as file:
        blob = file.read(_MAX_FILE_BYTES + 1)
    if len(blob) > _MAX_FILE_BYTES:
        raise ComposeSyntaxError(
            ComposeLine(str(path), 1), f"the file is larger than the limit of {_MAX_FILE_BYTES >> 20} MiB"
        )
    try:
        return decode_text(blob, str(path))
    except EncodingError as error:
        raise ComposeSyntaxError(ComposeLine(str(path), error.line), error.cause, error.fix) from None


# --- one file --------------------------------------------------------------------------------------------


def _load_file(
    path: Path, base: Path, variables: Variables, problems: list[ComposeProblem], opened: tuple[Path, ...]
) -> ComposeValue:
    """Load one file and resolve `include` and `extends`.

    Relative paths start at `base`. `opened` is the chain of including files, for detecting cycles.
    """
    layers = []
    for raw in parse_documents(_read_text(path), str(path), problems):
        document = validate_document(interpolate(raw, variables, problems), problems)
        document = _expand_document(document, base, problems)
        includes = document.items_at("include")
        document = document.with_content(
            {key: each for key, each in document.map.items() if key != "include"}
        )
        for each in _load_includes(includes, base, variables, problems, opened):
            document = merge_values(each, document)
        services = document.get("services")
        if services is not None:
            extended = {
                name: _resolve_extends(
                    name,
                    services.map,
                    base,
                    variables=variables,
                    problems=problems,
                    chain=(*opened, Path(name)),
                )
                for name in services.map
            }
            document = document.with_content({**document.map, "services": services.with_content(extended)})
        layers.append(document)
    if not layers:
        raise ComposeSyntaxError(ComposeLine(str(path), 1), "this file is empty")
    return reduce(merge_values, layers)


def _expand_document(document: ComposeValue, base: Path, problems: list[ComposeProblem]) -> ComposeValue:
    """Convert a document's services to long form, and resolve its config and secret paths."""
    entries = dict(document.map)
    if "services" in entries:
        services = entries["services"]
        entries["services"] = services.with_content(
            {n: long_form(each, base, problems) for n, each in services.map.items()}
        )
    for section in ("configs", "secrets"):
        if section in entries:
            value = entries[section]
            entries[section] = value.with_content(
                {name: _resolve_file_key(each, base) for name, each in value.map.items()}
            )
    return document.with_content(entries)


def _resolve_file_key(value: ComposeValue, base: Path) -> ComposeValue:
    file = value.get("file")
    if file is None or file.text.startswith(("/", "~", UNSET)):
        return value
    return value.with_content({**value.map, "file": file.with_content(str(base / file.text))})


def _load_includes(
    includes: Iterable[ComposeValue],
    base: Path,
    variables: Variables,
    problems: list[ComposeProblem],
    opened: tuple[Path, ...],
) -> Iterable[ComposeValue]:
    for each in includes:
        entry = each if each.map else each.with_content({"path": each})
        if "path" not in entry.map:
            problems.append(ComposeProblem(each.at, "`include`: the entry names no file", "set `path: FILE`"))
            continue
        paths = entry.map["path"].items or [entry.map["path"]]
        files = [base / one.text for one in paths]
        problem = next(
            filter(
                None,
                (_why_unreadable(one.text, file, opened) for one, file in zip(paths, files, strict=True)),
            ),
            "",
        )
        if problem:
            problems.append(ComposeProblem(each.at, f"`include`: {problem}"))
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
            known = _read_env_file(file, known, problems)
        layers = (_load_file(file, below, known, problems, (*opened, file.resolve())) for file in files)
        yield reduce(merge_values, layers)


def _why_unreadable(source: str, path: Path, opened: tuple[Path, ...]) -> str:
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


def _resolve_extends(
    name: str,
    services: Mapping[str, ComposeValue],
    base: Path,
    *,
    variables: Variables,
    problems: list[ComposeProblem],
    chain: tuple[Path, ...],
) -> ComposeValue:
    """Return the service `name` merged over the service that it extends. `chain` detects cycles."""
    service = services[name]
    extends = service.get("extends")
    if extends is None or not extends.map:
        return service
    own = service.with_content({key: value for key, value in service.map.items() if key != "extends"})
    of, file = extends.map["service"].text, extends.get("file")
    if file is not None:
        path = base / file.text
        problem = _why_unreadable(file.text, path, ())
        if problem:
            problems.append(ComposeProblem(extends.at, f"`extends`: {problem}", hides_settings=True))
            return own
        document = next(iter(parse_documents(_read_text(path), str(path), problems)), None)
        if document is None:
            return own
        base = path.parent
        document = validate_document(interpolate(document, variables, problems), problems)
        services = _expand_document(document, base, problems).under("services")
        chain = (*chain, path.resolve())
    step = Path(of)
    if of not in services or (step in chain and (file is None or chain.count(step) > 1)):
        why = "is part of a cycle" if of in services else "does not exist"
        problems.append(
            ComposeProblem(extends.at, f"`extends`: the service `{of}` {why}", hides_settings=True)
        )
        return own
    return merge_values(
        _resolve_extends(of, services, base, variables=variables, problems=problems, chain=(*chain, step)),
        own,
    )


def _with_environment(
    service: ComposeValue, variables: Variables, problems: list[ComposeProblem]
) -> ComposeValue:
    """Merge a service's `env_file` variables into `environment`, and resolve names without a value."""
    found: dict[str, ComposeValue] = {}
    for each in service.under("env_file").values():
        path, required = Path(each.map["path"].text), each.get("required")
        if not path.is_file():
            if required is None or required.content is not False:
                why, how = f"`env_file`: {path} does not exist", "create the file or remove the entry"
                problems.append(ComposeProblem(each.at, why, how, hides_settings=True))
            continue
        try:
            raw = each.text_at("format") == "raw"
            read = read_variables(_read_text(path), os.path.normpath(path), variables, problems, raw=raw)
            found |= {name: as_env_file_value(name, value) for name, value in read.items()}
        except ComposeSyntaxError as error:
            problems.append(
                ComposeProblem(each.at, f"`env_file`: {error}", hides_settings=True, hides_value=True)
            )
    for name, value in service.under("environment").items():
        if value.content is None:
            value = as_env_file_value(name, value.with_content(variables.get(name, unset_mark(name))))
        found[name] = value
    if not found:
        return service
    return service.with_content(
        {**service.map, "environment": service.map.get("environment", service).with_content(found)}
    )
