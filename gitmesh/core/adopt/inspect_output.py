"""Parse the output of `podman inspect` and `docker inspect`, which differ in only a few keys."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct, field

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.partial_struct import PartialStruct

_BUILTIN_NETWORKS = {"bridge", "host", "none", "podman"}
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
_ROOTLESS_PATH = re.compile("/run/user/|/home/|.*/.local/share/")
"""The paths under which a rootless engine stores a container's files."""


class InspectOutputError(Exception):
    """The input is not output of `podman inspect` or `docker inspect`."""


class MountPoint(Struct, frozen=True):
    """A host directory or file that is mounted in a container."""

    source: str
    volume: str = ""
    """The engine's volume name; empty for a bind mount."""
    writable: bool = True

    @property
    def is_anonymous(self) -> bool:
        """Return whether this is an unnamed volume, which may be deleted with its container."""
        return _ANONYMOUS.fullmatch(self.volume) is not None


class PublishedPort(Struct, frozen=True):
    """The host address and port of a container port. An empty address means all addresses."""

    address: str
    port: int


class RunningContainer(PartialStruct, frozen=True):
    """A container on a node, whether or not gitmesh started it."""

    NOT_SHOWN = ("command", "env", "config", "host_config")
    NOT_COMPARED = ("config", "host_config")

    name: str
    engine: str
    """`podman` or `docker`."""
    image: str
    """The image reference that the container was created with."""
    user: str = ""
    id: str = ""
    command: tuple[str, ...] = ()
    """The first process and its arguments, including those from the image."""
    env: Mapping[str, str] = field(default_factory=dict)
    """Contains plaintext secrets. Show only values that are known not to be secret (C10)."""
    mounts: Mapping[str, MountPoint] = field(default_factory=dict)
    """Keyed by path in the container."""
    ports: Mapping[tuple[int, str], tuple[PublishedPort, ...]] = field(default_factory=dict)
    """Keyed by (container port, protocol)."""
    labels: Mapping[str, str] = field(default_factory=dict)
    is_rootless: bool = False
    """Whether an unprivileged user's engine runs the container, so root's engine cannot see it."""
    auto_remove: bool = False
    """Whether anonymous volumes are removed when the container exits (`--rm`)."""
    config: Mapping[str, Json] = field(default_factory=dict)
    host_config: Mapping[str, Json] = field(default_factory=dict)
    """The raw `Config` and `HostConfig` sections."""
    aliases: tuple[str, ...] = ()
    """The container's host name, network aliases and link aliases."""
    networks: frozenset[str] = frozenset()
    """User-defined networks, in which containers resolve each other by name."""
    runs: bool = True

    @property
    def project(self) -> str:
        """Return the name of the Compose project, or an empty string."""
        return self._compose_label("project")

    @property
    def service_name(self) -> str:
        """Return the Compose service name, or the container name if there is none."""
        return self._compose_label("service") or self.name

    @property
    def has_terminal(self) -> bool:
        """Return whether the container has a TTY or keeps standard input open."""
        return bool(self.config.get("Tty") or self.config.get("OpenStdin"))

    @property
    def is_one_off(self) -> bool:
        """Return whether `compose run` started the container, which then only borrows a service's name."""
        return self._compose_label("oneoff") == "True"

    @property
    def depends_on(self) -> list[str]:
        """Return the Compose services that must run alongside this container."""
        entries = (each.split(":") for each in self._compose_label("depends_on").split(",") if each)
        return [name for name, *how in entries if "service_completed_successfully" not in how]

    def belongs_with(self, other: RunningContainer) -> bool:
        """Return whether the containers share a Compose project or, without one, a network."""
        return self.project == other.project and bool(self.project or self.networks & other.networks)

    def _compose_label(self, key: str) -> str:
        return self.labels.get(f"com.docker.compose.{key}") or self.labels.get(f"io.podman.compose.{key}", "")

    @property
    def is_managed(self) -> bool:
        """Return whether gitmesh started the container."""
        return "gitmesh.mesh" in self.labels


def parse_inspect_output(output: Json, *, stopped: bool = False) -> tuple[RunningContainer, ...]:
    """Return the running containers, or all if `stopped`. Raise `InspectOutputError` for bad input."""
    if not isinstance(output, list) or not all(isinstance(each, dict) for each in output):
        raise InspectOutputError("expected a list, as printed by `podman inspect` or `docker inspect`")
    if any("Config" not in each or "State" not in each for each in output):
        raise InspectOutputError("expected containers, as printed by `podman inspect` or `docker inspect`")
    running = [each for each in output if stopped or _mapping_at(each, "State").get("Running")]
    links = [link for each in running for link in _links(each)]
    return tuple(_parse_container(each, links) for each in running)


def _network_settings(entry: Mapping[str, Json]) -> list[Mapping[str, Json]]:
    return [_mapping_at(each) for each in _mapping_at(entry, "NetworkSettings", "Networks").values()]


def _links(entry: Mapping[str, Json]) -> Iterator[tuple[str, str]]:
    """Yield (container, alias) for each link: `db:sql`, or `/db:/app/sql` on Docker's bridge."""
    for each in (_mapping_at(entry, "HostConfig"), *_network_settings(entry)):
        for link in _string_items(each.get("Links")):
            other, _, alias = link.partition(":")
            yield other.removeprefix("/"), alias.rpartition("/")[2]


def _parse_container(entry: Mapping[str, Json], links: Sequence[tuple[str, str]]) -> RunningContainer:
    config, host = _mapping_at(entry, "Config"), _mapping_at(entry, "HostConfig")
    env = (each.partition("=") for each in _string_items(config.get("Env")))
    called = str(entry.get("Name", "")).removeprefix("/")
    names = [
        config.get("Hostname"),
        *(name for each in _network_settings(entry) for name in _string_items(each.get("Aliases"))),
        *(alias for other, alias in links if other == called),
    ]
    return RunningContainer(
        name=called,
        engine="podman" if "ImageName" in entry else "docker",
        image=str(entry.get("ImageName") or config.get("Image") or ""),
        user=str(config.get("User") or ""),
        id=str(entry.get("Id") or ""),
        command=(str(entry.get("Path") or ""), *_string_items(entry.get("Args"))),
        env={name: value for name, _, value in env},
        mounts=dict(_parse_mounts(entry.get("Mounts"))),
        ports=dict(_parse_ports(_mapping_at(entry, "NetworkSettings", "Ports"))),
        labels={name: str(value) for name, value in _mapping_at(config, "Labels").items()},
        is_rootless=_ROOTLESS_PATH.match(str(entry.get("ResolvConfPath") or "")) is not None,
        auto_remove=bool(host.get("AutoRemove")),
        config=config,
        host_config=host,
        networks=frozenset(_mapping_at(entry, "NetworkSettings", "Networks")) - _BUILTIN_NETWORKS,
        runs=bool(_mapping_at(entry, "State").get("Running")),
        aliases=tuple(filter(None, _string_items(names))),
    )


def _parse_mounts(value: Json) -> Iterator[tuple[str, MountPoint]]:
    for each in value if isinstance(value, list) else ():
        if _mapping_at(each).get("Source") and each.get("Type") in ("bind", "volume"):
            mounted = MountPoint(each["Source"], each.get("Name") or "", bool(each.get("RW")))
            yield _strip_trailing_slash(str(each["Destination"])), mounted


def _parse_ports(bindings: Mapping[str, Json]) -> Iterator[tuple[tuple[int, str], tuple[PublishedPort, ...]]]:
    for name, where in bindings.items():
        number, _, protocol = name.partition("/")
        found = [(str(each.get("HostIp") or ""), str(each.get("HostPort") or "")) for each in where or ()]
        published = tuple(
            PublishedPort(_empty_if_wildcard(ip), int(port)) for ip, port in found if port.isdecimal()
        )
        if number.isdecimal() and published:
            yield (int(number), protocol), published


def _empty_if_wildcard(address: str) -> str:
    return "" if address in ("0.0.0.0", "::") else address  # noqa: S104 - compared, not bound


def _strip_trailing_slash(path: str) -> str:
    return path.rstrip("/") or "/"


def _mapping_at(value: Json, *keys: str) -> Mapping[str, Json]:
    """Return the mapping nested under `keys`, or an empty mapping."""
    for key in keys:
        value = _mapping_at(value).get(key)
    return value if isinstance(value, dict) else {}


def _string_items(value: Json) -> Iterable[str]:
    return [each for each in value if isinstance(each, str)] if isinstance(value, list) else ()
