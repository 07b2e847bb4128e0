"""Expand a service's short syntax, and convert its lists to mappings keyed by their unique part.

Override files and `extends` can then be merged by key alone.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from gitmesh.composefile.common.value import (
    UNSET,
    ComposeProblem,
    ComposeSyntaxError,
    ComposeValue,
    blank_unset,
    scalars,
)
from gitmesh.credentials.words import is_port

Problems = list[ComposeProblem]
_PORT = re.compile(
    r"(?:(?:(?P<ip>\[[0-9a-fA-F:.]+\]|[0-9.]+|[^:\[\]]*):)?(?P<published>[^:]*):)?(?P<target>[^:/]+)(?:/(?P<protocol>\w+))?"
)
_RANGE = re.compile(r"([0-9]+)-([0-9]+)")
_MODE = re.compile(r"(?:ro|rw|nocopy|z|Z|r?private|r?shared|r?slave|cached|delegated|consistent)")
_VARIABLE = re.compile(r"[A-Za-z_][\w.-]*=")
_TYPESET = re.compile("^[\u2018-\u201f]|[\u2018-\u201f]$|^[\u2013\u2014]\\w")
_RUN_ON = re.compile(r"[,;#]|\s(?:[.~]?/|r[ow]$)|\s$")
"""A separator that was meant to end a mount path. A space alone is valid: `/media/TV Shows`."""
_COMMANDS = frozenset(("command", "entrypoint", "healthcheck"))
_NO_PAIRS = frozenset((
    "volumes", "env_file", "cap_add", "cap_drop", "ports", "expose", "tmpfs", "devices", "dns", "dns_search",
    "depends_on", "networks", "links", "external_links", "group_add", "profiles", "configs", "secrets",
    "volumes_from",
))  # fmt: skip
"""The lists in which no item begins with `NAME=`."""
_QUOTED = r"""\\[\s\S]|'[^']*'|"(?:\\[\s\S]|[^"\\])*"|`[^`]*`|\$\([^)]*\)"""
_WORD = re.compile(rf"""\s*(?![0-9]+>)((?:{_QUOTED}|[^\s'"\\;&|<>])+)""")
_ESCAPED = {"n": "\n", "t": "\t"}
_MAX_PORT_RANGE = 1000
_VOLUME_HINT = "write `name:/path` or `./folder:/path`"
RELATIVE_KEY = "x-near"
"""The key that records whether a bind mount's path was relative."""


def long_form(service: ComposeValue, base: Path, problems: Problems) -> ComposeValue:
    """Return a service in long syntax, with lists as mappings and paths resolved against `base`."""
    entries = {}
    for key, value in service.map.items():
        form = _EXPANDERS.get(key)
        value = _without_stray_items(key, value, problems) if key in _NO_PAIRS else value
        if value.tag == "reset" or form is None:
            entries[key] = value
        elif value.content is not None:
            entries[key] = form(value, base, problems)
        if key in _COMMANDS and key in entries and _report_typography(entries[key], f"`{key}`", problems):
            del entries[key]
    return service.with_content(entries)


def _without_stray_items(key: str, value: ComposeValue, problems: Problems) -> ComposeValue:
    """Drop and report misplaced `NAME=value` items, which may be secret, and items in curly quotes."""
    rest = []
    for each in value.items:
        if found := _VARIABLE.match(each.text):
            message = f"`{found[0]}…` under `{key}` looks like an environment variable"
            problems.append(ComposeProblem(each.at, message, "put it under `environment`"))
        elif not _report_typography(each, f"an entry under `{key}`", problems):
            rest.append(each)
    return value if len(rest) == len(value.items) else value.with_content(rest)


def _report_typography(value: ComposeValue, what: str, problems: Problems) -> bool:
    """Report curly quotes or long dashes in `value`, and return whether there are any."""
    found = next((each for each in scalars(value) if _TYPESET.search(each.text)), None)
    if found is not None:
        why = f"{what} contains curly quotes or a long dash"
        problems.append(ComposeProblem(found.at, why, "use straight quotes, and `-` or `--`"))
    return found is not None


# --- lists and maps --------------------------------------------------------------------------------------


def _expand_pairs(value: ComposeValue, _base: Path, _problems: Problems) -> ComposeValue:
    """Convert `NAME=value` items to a mapping. A bare name maps to None."""
    if isinstance(value.content, dict):
        return value
    found: dict[str, ComposeValue] = {}
    for each in value.items or ([value] if value.text else []):
        name, equals, rest = each.text.partition("=")
        found[name] = each.with_content(rest if equals else None)
    return value.with_content(found)


def _expand_environment(value: ComposeValue, base: Path, problems: Problems) -> ComposeValue:
    """Convert variables to a mapping. Items with a mistyped `=` are dropped, as their value would leak."""
    rest = []
    for each in value.items:
        if "=" not in each.text and (each.variables or "-" in each.text):
            problems.append(ComposeProblem(each.at, "a variable has no `=`", "write `NAME=value`"))
        else:
            rest.append(each)
    return _expand_pairs(value if len(rest) == len(value.items) else value.with_content(rest), base, problems)


def _expand_hosts(value: ComposeValue, base: Path, problems: Problems) -> ComposeValue:
    """Convert `NAME=address` and `NAME:address` items to a mapping."""
    if isinstance(value.content, dict):
        return value
    items = [each.with_content(re.sub(r"^([^=:]+):", r"\1=", each.text)) for each in value.items]
    return _expand_pairs(value.with_content(items), base, problems)


def _expand_names(value: ComposeValue, _base: Path, _problems: Problems) -> ComposeValue:
    """Convert a list or a single string to a mapping without values."""
    if isinstance(value.content, dict):
        return value
    items = value.items if isinstance(value.content, list) else [value]
    return value.with_content({each.text: each.with_content(None) for each in items})


def _split_command(value: ComposeValue, _base: Path, problems: Problems) -> ComposeValue:
    """Split a command string into words. Like Compose, stop at the first shell operator."""
    if not isinstance(value.content, str):
        return value
    found, end = [], 0
    while word := _WORD.match(value.content, end):
        found.append(value.with_content(re.sub(_QUOTED, _unquote, word[1])))
        end = word.end()
    rest = value.content[end:].strip()
    if rest.startswith(("'", '"', "\\")):
        problems.append(ComposeProblem(value.at, "a quote in this command is never closed"))
        return value.with_content(None)
    if rest:
        message = "Compose truncates this command at the first unquoted `;`, `&`, `|`, `<` or `>`"
        problems.append(
            ComposeProblem(value.at, message, "to run the whole command, quote it and pass it to `sh -c`")
        )
    return value.with_content(found)


def _unquote(found: re.Match[str]) -> str:
    """Remove quotes and escapes. Unlike in a shell, a backslash in double quotes escapes any character."""
    text = found[0]
    if text[0] == "'":
        return text[1:-1]
    bare = text[1:-1] if text[0] == '"' else text
    return re.sub(r"(?s)\\(.)", lambda each: _ESCAPED.get(each[1], each[1]), bare)


def _expand_healthcheck(value: ComposeValue, _base: Path, _problems: Problems) -> ComposeValue:
    test = value.get("test")
    if test is None or not isinstance(test.content, str):
        return value
    return value.with_content(
        {**value.map, "test": test.with_content([test.with_content("CMD-SHELL"), test])}
    )


def _expand_extends(value: ComposeValue, _base: Path, _problems: Problems) -> ComposeValue:
    return value if value.map else value.with_content({"service": value})


# --- ports -----------------------------------------------------------------------------------------------


def _expand_ports(value: ComposeValue, _base: Path, problems: Problems) -> ComposeValue:
    found: dict[str, ComposeValue] = {}
    for each in value.items:
        ports = [each] if "target" in each.map else list(_parse_port(each, problems))
        for port in ports:
            fields = {key: port.map[key].text for key in port.map}
            if fields.get("published") == "0":  # asks for any free port, as omitting it does
                port = port.with_content({key: port.map[key] for key in fields if key != "published"})
            numbers = (port.text_at(key) for key in ("target", "published"))
            if any(number.isdecimal() and not is_port(number) for number in numbers):
                problems.append(ComposeProblem(port.at, "a port number must be between 1 and 65535"))
                continue
            outside = f"{fields.get('host_ip', '')}:{fields.get('published', '')}"
            found[f"{outside}:{fields.get('target')}/{fields.get('protocol', 'tcp')}"] = port
    return value.with_content(found)


def _parse_port(value: ComposeValue, problems: Problems) -> Iterator[ComposeValue]:
    """Parse `[[IP:]PUBLISHED:]TARGET[/PROTOCOL]`, and yield one entry per port of a range."""
    text = value.text
    found = _PORT.fullmatch(text)
    if found is None:
        answer = "set the container port, such as `target: 80`" if value.map else "write `8080:80`"
        problems.append(ComposeProblem(value.at, "invalid port", answer))
        return
    targets, published = _expand_port_range(found["target"]), _expand_port_range(found["published"] or "")
    if len(published) > 1 and len(targets) == 1:
        published = [found["published"]]
    if len(published) > 1 and len(published) != len(targets):
        problems.append(ComposeProblem(value.at, "the host and container port ranges differ in length"))
        return
    for index, target in enumerate(targets):
        entry = {"target": value.with_content(int(target) if target.isdecimal() else target)}
        if published:
            entry["published"] = value.with_content(published[min(index, len(published) - 1)])
        if found["ip"]:
            entry["host_ip"] = value.with_content(found["ip"].strip("[]"))
        if found["protocol"]:
            entry["protocol"] = value.with_content(found["protocol"].lower())
        yield value.with_content(entry)


def _expand_port_range(text: str) -> list[str]:
    found = _RANGE.fullmatch(text)
    if found is None or not 0 <= int(found[2]) - int(found[1]) < _MAX_PORT_RANGE:
        return [text] if text else []
    return [str(each) for each in range(int(found[1]), int(found[2]) + 1)]


# --- mounts ----------------------------------------------------------------------------------------------


def was_relative(volume: ComposeValue) -> bool:
    """Return whether a bind mount's path was relative in the Compose file."""
    return RELATIVE_KEY in volume.map and volume.map[RELATIVE_KEY].content is True


def _expand_volumes(value: ComposeValue, base: Path, problems: Problems) -> ComposeValue:
    found: dict[str, ComposeValue] = {}
    for each in value.items:
        try:
            volume = each if each.map else _parse_volume(each)
        except ComposeSyntaxError as error:
            problems.append(error.problem)
            continue
        source, target = volume.get("source"), volume.get("target")
        if target is None:
            problems.append(
                ComposeProblem(each.at, "the volume has no `target`", "add its path in the container")
            )
            continue
        if source is not None and volume.map["type"].text == "bind":
            near = source.with_content(not blank_unset(source.text).startswith(("/", "~")))
            volume = volume.with_content(
                {
                    **volume.map,
                    "source": source.with_content(_resolve_path(base, source.text)),
                    RELATIVE_KEY: near,
                }
            )
        found[target.text] = volume
    return value.with_content(found)


def _parse_volume(value: ComposeValue) -> ComposeValue:
    """Parse `[SOURCE:]TARGET[:MODE]`. Raises ComposeSyntaxError."""
    if re.match(r"[A-Za-z]:(?:\\|/[^:]*:/)", value.text):
        raise ComposeSyntaxError(value.at, "Windows paths are not supported", _VOLUME_HINT)
    parts = value.text.split(":")
    source, target, *mode = parts if len(parts) > 1 else ("", parts[0])
    if source and _MODE.fullmatch(target.split(",")[0]) and source.startswith("/"):
        source, target, mode = "", source, [target]
    if len(mode) > 1 or not target or (not source and target.startswith((".", "~"))):
        raise ComposeSyntaxError(value.at, "invalid volume", _VOLUME_HINT)
    if source and not target.startswith(("/", UNSET)):
        why = "the container path must come second and start with `/`"
        raise ComposeSyntaxError(value.at, why, _VOLUME_HINT)
    if _RUN_ON.search(target) or any(re.search(r"[/\s;#]|read-?only", each) for each in mode):
        why = (
            "extra text follows the container path, so the service's data would not be stored in this volume"
        )
        raise ComposeSyntaxError(
            value.at, why, "write one `- ./folder:/path` per line, optionally with `:ro`"
        )
    # Volume names cannot contain `/`, so `data/files` is a path without its `./`.
    is_path = source.startswith((UNSET, ".", "~")) or "/" in source
    entry = {
        "type": value.with_content("bind" if is_path else "volume"),
        "target": value.with_content(posixpath.normpath(target)),
    }
    if source:
        entry["source"] = value.with_content(source)
    if mode and "ro" in mode[0].split(","):
        entry["read_only"] = value.with_content(True)
    if mode and (shared := re.search("r?(?:shared|slave)", mode[0])):
        entry["bind"] = value.with_content({"propagation": value.with_content(shared[0])})
    if mode and "nocopy" in mode[0].split(","):
        entry["volume"] = value.with_content({"nocopy": value.with_content(True)})
    return value.with_content(entry)


def _resolve_path(base: Path, path: str) -> str:
    """Join `path` to `base`, unless it starts with `/`, `~` or an unset variable."""
    if path.startswith(("/", "~", UNSET)):
        return path
    return str(base / path)


def _expand_grants(value: ComposeValue, _base: Path, problems: Problems) -> ComposeValue:
    """Convert a service's `configs` or `secrets` to a mapping by container path."""
    found = {}
    for each in value.items:
        grant = each if each.map else each.with_content({"source": each})
        if not grant.text_at("source"):
            problems.append(ComposeProblem(each.at, "the entry has no `source`", "name a config or secret"))
            continue
        found[grant.text_at("target", default=grant.text_at("source"))] = grant
    return value.with_content(found)


def _expand_env_files(value: ComposeValue, base: Path, _problems: Problems) -> ComposeValue:
    found = {}
    for each in value.items or [value]:
        entry = each if each.map else each.with_content({"path": each})
        path = entry.get("path")
        if path is not None and path.text:
            absolute = _resolve_path(base, path.text)
            found[absolute] = entry.with_content({**entry.map, "path": path.with_content(absolute)})
    return value.with_content(found)


def _expand_devices(value: ComposeValue, _base: Path, _problems: Problems) -> ComposeValue:
    found = {}
    for each in value.items:
        source, *rest = each.text.split(":")
        fields = {"source": source}
        if rest and re.fullmatch("[rwm]+", rest[-1]):
            fields["permissions"] = rest.pop()
        fields["target"] = ":".join(rest) or source
        entry = (
            each
            if each.map
            else each.with_content({key: each.with_content(text) for key, text in fields.items()})
        )
        found[entry.text_at("target") or entry.text_at("source")] = entry
    return value.with_content(found)


_EXPANDERS: dict[str, Callable[[ComposeValue, Path, Problems], ComposeValue]] = {
    "environment": _expand_environment,
    **dict.fromkeys(("labels", "annotations", "sysctls"), _expand_pairs),
    **dict.fromkeys(
        (
            "depends_on",
            "networks",
            "dns",
            "dns_opt",
            "dns_search",
            "tmpfs",
            "cap_add",
            "cap_drop",
            "expose",
            "profiles",
            "links",
            "external_links",
            "group_add",
            "security_opt",
        ),
        _expand_names,
    ),
    **dict.fromkeys(("command", "entrypoint"), _split_command),
    **dict.fromkeys(("configs", "secrets"), _expand_grants),
    "extra_hosts": _expand_hosts,
    "healthcheck": _expand_healthcheck,
    "extends": _expand_extends,
    "ports": _expand_ports,
    "volumes": _expand_volumes,
    "env_file": _expand_env_files,
    "devices": _expand_devices,
}
