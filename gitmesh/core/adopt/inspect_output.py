"""What `podman inspect` and `docker inspect` say of containers: the same words, but for a few. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct, field

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.partial_struct import PartialStruct

_ENGINES_OWN = {"bridge", "host", "none", "podman"}
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
_OF_USER = re.compile("/run/user/|/home/|.*/.local/share/")
"""Where an engine keeps a container's own files that does not run as root."""


class InspectOutputError(Exception):
    """What was read is not what podman or docker print."""


class MountPoint(Struct, frozen=True):
    """What a container has at one of its paths: a folder or file of the machine."""

    source: str
    volume: str = ""
    """the name of the engine's volume that it is, if it is one"""
    writable: bool = True

    @property
    def is_anonymous(self) -> bool:
        """Whether it is a volume that nobody named, which can go with its container."""
        return _ANONYMOUS.fullmatch(self.volume) is not None


class PublishedPort(Struct, frozen=True):
    """Where a container's port is reached on the machine; an empty address is every one."""

    address: str
    port: int


class RunningContainer(PartialStruct, frozen=True):
    """A container that runs, whoever started it."""

    NOT_SHOWN = ("command", "env", "config", "host_config")
    NOT_COMPARED = ("config", "host_config")

    name: str
    engine: str
    """podman or docker"""
    image: str
    """as it was asked for"""
    user: str = ""
    id: str = ""
    command: tuple[str, ...] = ()
    """its first process with its arguments, the image's own among them"""
    env: Mapping[str, str] = field(default_factory=dict)
    """Secrets stand here in the clear: nothing of it is ever shown but what names no secret (C10)."""
    mounts: Mapping[str, MountPoint] = field(default_factory=dict)
    """by its path in the container"""
    ports: Mapping[tuple[int, str], tuple[PublishedPort, ...]] = field(default_factory=dict)
    """by its number in the container, and tcp or udp"""
    labels: Mapping[str, str] = field(default_factory=dict)
    is_rootless: bool = False
    """whether it is of a user's own podman or docker, which root's does not see"""
    goes_with_volumes: bool = False
    """whether its anonymous volumes are removed once it ends (`--rm`)"""
    config: Mapping[str, Json] = field(default_factory=dict)
    host_config: Mapping[str, Json] = field(default_factory=dict)
    """both as the engine prints them"""
    aliases: tuple[str, ...] = ()
    """what else it is called in its networks, or by a link"""
    networks: frozenset[str] = frozenset()
    """those that somebody made, in which containers know each other by name"""
    runs: bool = True

    @property
    def project(self) -> str:
        """The compose project that started it; empty where none did."""
        return self._of_compose("project")

    @property
    def part(self) -> str:
        """What it is called in its compose file; else its name."""
        return self._of_compose("service") or self.name

    @property
    def has_terminal(self) -> bool:
        """Or at least an input that stays open."""
        return bool(self.config.get("Tty") or self.config.get("OpenStdin"))

    @property
    def is_one_off(self) -> bool:
        """Whether `compose run` started it, under the name of a service that it is not."""
        return self._of_compose("oneoff") == "True"

    @property
    def depends_on(self) -> list[str]:
        """The services of its project that have to run beside it."""
        entries = (each.split(":") for each in self._of_compose("depends_on").split(",") if each)
        return [name for name, *how in entries if "service_completed_successfully" not in how]

    def belongs_with(self, other: RunningContainer) -> bool:
        """Whether both are of one project or, where they were started by hand, in one network."""
        return self.project == other.project and bool(self.project or self.networks & other.networks)

    def _of_compose(self, key: str) -> str:
        return self.labels.get(f"com.docker.compose.{key}") or self.labels.get(f"io.podman.compose.{key}", "")

    @property
    def is_of_gitmesh(self) -> bool:
        """Whether a mesh started it."""
        return "gitmesh.mesh" in self.labels


def parse_inspect_output(output: Json, *, stopped: bool = False) -> tuple[RunningContainer, ...]:
    """The containers that podman or docker told of and that run, or the `stopped` too.

    Raises `InspectOutputError`."""
    if not isinstance(output, list) or not all(isinstance(each, dict) for each in output):
        raise InspectOutputError("expected a list, as printed by `podman inspect` or `docker inspect`")
    if any("Config" not in each or "State" not in each for each in output):
        raise InspectOutputError("expected containers, as printed by `podman inspect` or `docker inspect`")
    running = [each for each in output if stopped or _map(each, "State").get("Running")]
    links = [link for each in running for link in _links(each)]
    return tuple(_inspected(each, links) for each in running)


def _networks(entry: Mapping[str, Json]) -> list[Mapping[str, Json]]:
    return [_map(each) for each in _map(entry, "NetworkSettings", "Networks").values()]


def _links(entry: Mapping[str, Json]) -> Iterator[tuple[str, str]]:
    """Other containers, each with what this one calls it: `db:sql`, or `/db:/app/sql` on docker's bridge."""
    for each in (_map(entry, "HostConfig"), *_networks(entry)):
        for link in _texts(each.get("Links")):
            other, _, alias = link.partition(":")
            yield other.removeprefix("/"), alias.rpartition("/")[2]


def _inspected(entry: Mapping[str, Json], links: Sequence[tuple[str, str]]) -> RunningContainer:
    config, host = _map(entry, "Config"), _map(entry, "HostConfig")
    env = (each.partition("=") for each in _texts(config.get("Env")))
    called = str(entry.get("Name", "")).removeprefix("/")
    names = [
        config.get("Hostname"),
        *(name for each in _networks(entry) for name in _texts(each.get("Aliases"))),
        *(alias for other, alias in links if other == called),
    ]
    return RunningContainer(
        name=called,
        engine="podman" if "ImageName" in entry else "docker",
        image=str(entry.get("ImageName") or config.get("Image") or ""),
        user=str(config.get("User") or ""),
        id=str(entry.get("Id") or ""),
        command=(str(entry.get("Path") or ""), *_texts(entry.get("Args"))),
        env={name: value for name, _, value in env},
        mounts=dict(_mounts(entry.get("Mounts"))),
        ports=dict(_ports(_map(entry, "NetworkSettings", "Ports"))),
        labels={name: str(value) for name, value in _map(config, "Labels").items()},
        is_rootless=_OF_USER.match(str(entry.get("ResolvConfPath") or "")) is not None,
        goes_with_volumes=bool(host.get("AutoRemove")),
        config=config,
        host_config=host,
        networks=frozenset(_map(entry, "NetworkSettings", "Networks")) - _ENGINES_OWN,
        runs=bool(_map(entry, "State").get("Running")),
        aliases=tuple(filter(None, _texts(names))),
    )


def _mounts(value: Json) -> Iterator[tuple[str, MountPoint]]:
    for each in value if isinstance(value, list) else ():
        if _map(each).get("Source") and each.get("Type") in ("bind", "volume"):
            mounted = MountPoint(each["Source"], each.get("Name") or "", bool(each.get("RW")))
            yield _plain(str(each["Destination"])), mounted


def _ports(bindings: Mapping[str, Json]) -> Iterator[tuple[tuple[int, str], tuple[PublishedPort, ...]]]:
    for name, where in bindings.items():
        number, _, protocol = name.partition("/")
        found = [(str(each.get("HostIp") or ""), str(each.get("HostPort") or "")) for each in where or ()]
        published = tuple(PublishedPort(_wild(ip), int(port)) for ip, port in found if port.isdecimal())
        if number.isdecimal() and published:
            yield (int(number), protocol), published


def _wild(address: str) -> str:
    return "" if address in ("0.0.0.0", "::") else address  # noqa: S104 - what others bind to


def _plain(path: str) -> str:
    return path.rstrip("/") or "/"


def _map(value: Json, *keys: str) -> Mapping[str, Json]:
    """The map below these keys; an empty one where there is none."""
    for key in keys:
        value = _map(value).get(key)
    return value if isinstance(value, dict) else {}


def _texts(value: Json) -> Iterable[str]:
    return [each for each in value if isinstance(each, str)] if isinstance(value, list) else ()
