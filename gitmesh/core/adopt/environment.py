"""Infer the values of a module's requirements from a running container's environment.

For example, if the module sets `ROOT_URL: '${web:url}'`, the running value of `ROOT_URL` reveals the route's
URL. Secrets are never inferred.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TypeVar
from urllib.parse import urlsplit

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.mesh import Container, EnvFile, FieldName, Mesh, Module, ProviderKind, Requirement
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.reference import Ref, Text

Hole = TypeVar("Hole", Ref, FieldName)
InferredValues = dict[tuple[str, str], set[str]]
"""The values found for each (requirement, field); several if the variables disagree."""

_FILE_AFFIX = re.compile("_+FILE$|^FILE_+")
_PATH = re.compile(r"/[\w./-]+")
_FIRST_PLACEHOLDER = 0xE000
"""The first private-use code point. Such characters represent holes during matching."""


def infer_values(mesh: Mesh, module: Module, containers: Mapping[str, RunningContainer]) -> InferredValues:
    """Infer non-secret values, by (requirement, field), from the running containers' variables."""
    inferred: InferredValues = {}
    for name, running in containers.items():
        for text, variable in _env_texts(module.containers[name], running):
            for ref, found in match_holes(text, running.env[variable]):
                for key, each in _infer_fields(mesh, module.requires.get(ref.requirement), ref.field, found):
                    inferred.setdefault(key, set()).add(each)
    return inferred


def print_secret_command(container: Container, running: RunningContainer, secret: str) -> str | None:
    """Return a command for ssh that prints a running container's secret, or None if not found.

    The command strips the `base64:` prefix and padding that the module adds itself. It runs nothing in the
    container: the image may lack the program, and Docker prints that error as output.
    """
    ref = Ref(secret, "value")
    for text, variable in _env_texts(container, running):
        match = re.fullmatch(rf"(base64:)?{re.escape(str(ref))}(=*)", "".join(map(str, text)))
        if match is None:
            continue
        cut = " | sed 's/^base64://'" * bool(match[1]) + " | sed 's/=*$//'" * bool(match[2])
        if not isinstance(container.env.get(variable), EnvFile):
            return _print_variable_command(running, variable) + cut
        # The variable should name a file, but only a mounted path is certain not to be a secret.
        path = running.env[variable]
        if _PATH.fullmatch(path) and any(is_at_or_below(path, each) for each in running.mounts):
            return f"{running.engine} cp {running.name}:{path} - | tar -xOf -{cut}"
        if not _FILE_AFFIX.search(variable) and not path.startswith(("/", "file:")):
            return _print_variable_command(running, variable) + cut
    return None


def _print_variable_command(running: RunningContainer, variable: str) -> str:
    """Return an `inspect` command, quoted for ssh, that prints one environment variable's value."""
    length = len(variable) + 1
    condition = rf"if eq (printf \"%.{length}s\" .) \"{variable}=\""
    actions = ("range .Config.Env", condition, f"slice . {length}", "end", "end")
    template = "".join("{{" + each + "}}" for each in actions)
    return f"""'{running.engine} inspect -f "{template}" {running.name}'"""


def reads_secret(container: Container, running: RunningContainer, secret: str) -> bool:
    """Return whether the running container sets a variable that the module fills with `secret`."""
    return any(Ref(secret, "value") in text for text, _ in _env_texts(container, running))


def _env_texts(container: Container, running: RunningContainer) -> Iterator[tuple[Text, str]]:
    """Yield each environment value of the module with the name of the matching running variable."""
    for name, value in {**container.env, **container.env_file}.items():
        text = value.text if isinstance(value, EnvFile) else value
        # Most Compose files set the value directly, under the name without `_FILE`.
        for each in dict.fromkeys((name, _FILE_AFFIX.sub("", name))):
            if each in running.env:
                yield text, each


def _infer_fields(
    mesh: Mesh, requirement: Requirement | None, name: str, found: str
) -> Iterator[tuple[tuple[str, str], str]]:
    """Yield ((requirement, field), value) for the non-secret fields that make up field `name`."""
    if requirement is None:
        return
    contract = mesh.contracts.get(requirement.contract)
    if requirement.kind is ProviderKind.OPERATOR or (contract is not None and name in contract.asks):
        yield (requirement.name, name), found
    elif requirement.kind is ProviderKind.MODULE and contract is not None and name in contract.fields:
        field = contract.fields[name]
        if field.derived is not None:
            # No separator precedes an optional path, so it would match part of the host name.
            paths = [key for key, ask in contract.asks.items() if ask.schema.get("format") == "url-path"]
            pattern = [each for each in field.derived if isinstance(each, str) or each.name not in paths]
            for inner, each in match_holes(pattern, found):
                yield from _infer_fields(mesh, requirement, inner.name, each)
        elif not field.secret:
            yield (requirement.name, name), found


def match_holes(pattern: Sequence[str | Hole], value: str) -> Iterator[tuple[Hole, str]]:
    """Yield each hole of `pattern` with the matching part of `value`; nothing if they differ.

    A URL's host and path are matched separately, because the rest is often spelled differently.
    """
    holes = {chr(_FIRST_PLACEHOLDER + n): each for n, each in enumerate(pattern) if not isinstance(each, str)}
    text = "".join(
        each if isinstance(each, str) else chr(_FIRST_PLACEHOLDER + n) for n, each in enumerate(pattern)
    )
    parts = [(text, value)]
    if "://" in text:
        parts = list(zip(_host_and_path(text), _host_and_path(value), strict=False))
    for wanted, actual in parts:
        groups = "".join("(.+?)" if each in holes else re.escape(each) for each in wanted)
        match = re.fullmatch(groups, actual)
        if match is not None:
            yield from zip((holes[each] for each in wanted if each in holes), match.groups(), strict=True)


def _host_and_path(url: str) -> tuple[str, ...]:
    """Return a URL's (host with port, path), or an empty tuple if it is malformed."""
    try:
        split = urlsplit(url)
    except ValueError:
        return ()
    # An improperly encoded password spills into the path.
    return () if "@" in split.path else (split.netloc.rpartition("@")[2], split.path.strip("/"))
