"""Convert running containers into a Compose project, so that adoption can reuse the importer.

`inspect` merges a container's settings with its image's defaults. The defaults are removed here, or the
module would impose them on later versions of the image.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from gitmesh.composefile.common.value import ComposeLine, ComposeProblem, ComposeValue
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.long_forms import long_form
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.database_images import finds_data_by_hostname
from gitmesh.core.model.mesh import Json

_ENGINE_VARIABLES = frozenset(("HOME", "HOSTNAME", "TERM", "container"))
_ID = re.compile("[0-9a-f]{12}")
_DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_HOST_CONFIG_KEYS = {
    "CapAdd": "cap_add",
    "DeviceRequests": "gpus",
    "Dns": "dns",
    "ExtraHosts": "extra_hosts",
    "GroupAdd": "group_add",
    "Memory": "mem_limit",
    "Privileged": "privileged",
    "ReadonlyRootfs": "read_only",
    "SecurityOpt": "security_opt",
    "Sysctls": "sysctls",
}
"""Docker's HostConfig keys and their Compose equivalents."""
_DEFAULT_SHM = 64 << 20
"""Bytes of /dev/shm that docker gives a container by default."""
_TIMES = {"Interval": "interval", "Timeout": "timeout", "StartPeriod": "start_period"}


def project_from_containers(
    name: str, running: Sequence[tuple[RunningContainer, Mapping[str, Json]]]
) -> Project:
    """Build a project from pairs of a container and its image's configuration."""
    services = {}
    problems: list[ComposeProblem] = []
    for container, image in running:
        settings = {key: each for key, each in _service_settings(container, image).items() if each}
        # The first replica by name represents the service, as it does in the comparison with the module.
        first = min(each.name for each, _ in running if each.service_name == container.service_name)
        service = container.service_name if container.name == first else container.name
        services[service] = long_form(
            _to_compose_value(settings, ComposeLine(container.name, 1)), Path(), problems
        )
    networks = {
        each: _to_compose_value({"name": each}, ComposeLine(container.name, 1))
        for container, _ in running
        for each in sorted(container.networks)
    }
    sections = {"networks": networks}
    return Project(name, Path(), services, sections=sections, problems=tuple(problems), is_running=True)


def _service_settings(container: RunningContainer, image: Mapping[str, Json]) -> dict[str, Json]:
    """Return the Compose settings that reproduce `container`, without its image's defaults."""
    config, defaults = container.config, {*(image.get("Env") or ()), f"PATH={_DEFAULT_PATH}"}
    folder = config.get("WorkingDir") or "/"
    own = (container.name, container.service_name, config.get("Hostname"))
    aliases = [each for each in container.aliases if each not in own and not _ID.fullmatch(each)]
    networks = sorted(container.networks) or ["default"]
    return {
        "image": container.image,
        "container_name": container.name,
        "hostname": _hostname(container),
        "networks": {each: {"aliases": aliases} for each in networks},
        "user": container.user if container.user != image.get("User") else None,
        "working_dir": folder if folder != (image.get("WorkingDir") or "/") else None,
        "environment": {
            name: value
            for name, value in sorted(container.env.items())
            if name not in _ENGINE_VARIABLES and f"{name}={value}" not in defaults
        },
        "tty": container.has_terminal,
        "healthcheck": _convert_healthcheck(config.get("Healthcheck") or {}),
        "volumes": [
            {
                "type": "volume" if each.volume else "bind",
                "source": each.source,
                "target": path,
                "read_only": not each.writable,
            }
            for path, each in sorted(container.mounts.items())
        ],
        "ports": [
            {"target": number, "protocol": protocol, "published": first.port, "host_ip": first.address}
            for (number, protocol), (first, *_) in container.ports.items()
        ],
        **_command_overrides(config, image),
        **_convert_host_config(container.host_config),
    }


def _hostname(container: RunningContainer) -> str:
    """Return the explicit host name, or "". The default (the container ID) is kept if data depends on it."""
    name = str(container.config.get("Hostname") or "")
    is_shared = str(container.host_config.get("NetworkMode")).partition(":")[0] in ("host", "container")
    is_needless = _ID.fullmatch(name) and not finds_data_by_hostname(container.image, container.env)
    return "" if is_shared or is_needless else name


def _command_overrides(config: Mapping[str, Json], image: Mapping[str, Json]) -> dict[str, Json]:
    """Return `entrypoint` and `command` if they differ from the image's."""
    entrypoint, command = config.get("Entrypoint") or [], config.get("Cmd") or []
    defaults = image.get("Entrypoint") or []
    if isinstance(entrypoint, str):
        # Podman 4 prints the entrypoint as one string.
        entrypoint = defaults if entrypoint == " ".join(defaults) else entrypoint.split()
    if entrypoint != defaults:
        return {"entrypoint": entrypoint, "command": command} if entrypoint else {"entrypoint": command}
    return {} if command == (image.get("Cmd") or []) else {"command": command}


def _convert_healthcheck(check: Mapping[str, Json]) -> dict[str, Json]:
    if not check.get("Test"):
        return {}
    times = {ours: f"{check[key] // 10**9}s" for key, ours in _TIMES.items() if check.get(key)}
    return {"test": check["Test"], "retries": check.get("Retries") or 3, **times}


def _convert_host_config(host: Mapping[str, Json]) -> dict[str, Json]:
    network, shm = str(host.get("NetworkMode")), host.get("ShmSize") or 0
    return {
        **{ours: host.get(key) for key, ours in _HOST_CONFIG_KEYS.items()},
        "network_mode": network if network.partition(":")[0] in ("host", "none", "container") else None,
        "pid": "host" if host.get("PidMode") == "host" else None,
        "shm_size": shm if shm > _DEFAULT_SHM else None,
        "cpus": (host.get("NanoCpus") or 0) / 10**9,
        "tmpfs": [f"{path}:{options}" for path, options in (host.get("Tmpfs") or {}).items()],
        "devices": [f"{each['PathOnHost']}:{each['PathInContainer']}" for each in host.get("Devices") or ()],
    }


def _to_compose_value(value: Json, at: ComposeLine) -> ComposeValue:
    if isinstance(value, dict):
        return ComposeValue({key: _to_compose_value(each, at) for key, each in value.items()}, at)
    return ComposeValue(
        [_to_compose_value(each, at) for each in value] if isinstance(value, list) else value, at
    )
