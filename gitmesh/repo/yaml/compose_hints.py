"""Suggest the module equivalents of Compose and shell syntax."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.wording import split_command_hint

COMPOSE: Mapping[str, str] = {
    "build": "build the image elsewhere, then set `image: registry/name:tag@sha256:…`",
    "group_add": "write `groups`",
    "cap_add": "write `capabilities`, and grant each one in the assignment",
    "cap_drop": "write `keep-capabilities: []` to drop all, or list those to keep",
    "container_name": "remove the key: a container is named after its key under `containers`",
    "depends_on": "write `after: [container]`",
    "deploy": "remove the key; set resource limits with `limits: {memory, cpus}`",
    "env_file": "write `env`; if a secret cannot be read from a file, use `env-file` with a `reason`",
    "environment": "write `env: {NAME: value}`",
    "labels": "remove the key: container labels are not supported",
    "links": "remove the key: the containers of a module reach each other by name",
    "network_mode": "write `network: host`, and grant it in the assignment",
    "networks": "remove the key: the containers of a module share a network",
    "restart": "remove the key: a container that exits is restarted automatically",
    "secrets": "add `key: {module: secret}` to `requires`, and read it as a file: `{file: '${key:value}'}`",
    "services": "write `containers`, and `module: NAME` above it",
    "stdin_open": "write `tty: true`",
    "shm_size": "write `shm: 128m`",
    "stop_grace_period": "write `stop: {within: 120s}`",
    "stop_signal": "write `stop: {signal: SIGINT}`",
    "ulimits": "write `limits: {nofile: 65536}`",
    "volumes": "add `data: {host: directory}` under `requires`, and set `mounts: {/path: data}`",
    "working_dir": "write `workdir: /path`",
}
"""Hints by Compose key."""


def compose_key_hint(file: str, keys: Sequence[str | int], value: Json) -> str | None:
    """Return a hint if the unknown key at `keys` is a Compose key, otherwise None."""
    word = keys[-1]
    if keys == ("secrets",):
        return "remove the key, and list each secret under `requires` as `key: {module: secret}`"
    inside = len(keys) == 3 and keys[0] in ("containers", "jobs")
    if inside and word == "ports":
        return _ports_hint(value)
    if keys == ("env",) and file.startswith(("assignments/", "spreads/")):
        return _variables_hint(value)
    return COMPOSE.get(str(word)) if inside or keys == ("services",) else None


def _ports_hint(ports: Json) -> str:
    """Return the equivalent of the first Compose port mapping, such as `8080:80` or `53:53/udp`."""
    first = ports[0] if isinstance(ports, list) and ports else ports
    if isinstance(first, Mapping):
        first = f"{first.get('target')}/{first.get('protocol')}"
    target, _, protocol = str(first).rpartition(":")[2].partition("/")
    port = target if re.fullmatch("[0-9]{1,5}", target) else "PORT"
    options = f"listens: {port}, protocol: udp" if protocol == "udp" else f"listens: {port}"
    publish = f"add `main: {{host: port, {options}}}` under `requires`, and set `publish: [main]`"
    return (
        publish if protocol == "udp" else f"for a web application, write `http: {port}`; otherwise {publish}"
    )


def _variables_hint(variables: Json) -> str:
    """Return the equivalent of the first Compose variable, without its value, which may be a secret."""
    first = next(iter(variables), "") if isinstance(variables, Mapping | list) else ""
    name = str(first).partition("=")[0]
    shown = name if name.isidentifier() else "NAME"
    return f"write each environment variable as a value: `values: {{env.{shown}: …}}`"


def compose_value_hint(keys: Sequence[str | int], value: Json) -> str | None:
    """Return a hint if the invalid `value` is a known Compose habit, otherwise None."""
    match (*keys,):
        case ("environment",) if isinstance(value, Mapping | list):
            return _variables_hint(value)
        case ("requires", _) if isinstance(value, str):
            return "specify the kind of provider, such as `{module: postgres-database}` or `{host: volume}`"
        case ("containers" | "jobs", _, "env") if isinstance(value, list):
            return "write each environment variable as `NAME: value`, without a dash"
        case ("containers", _, "publish", _):
            return f"name a port requirement: {_ports_hint(value)}"
        case ("containers" | "jobs", _, *_, "command" | "entrypoint" | "host") if (
            isinstance(value, str) and " " in value
        ):
            return split_command_hint(str(keys[-1]), value)
        case _:
            return None
