"""What is known while a module is drafted of a project, and the module as it grows."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from gitmesh.composefile.analyse.addresses import Ingress, RouteTarget
from gitmesh.composefile.analyse.public_services import PublicService
from gitmesh.composefile.analyse.servers import Server
from gitmesh.composefile.common.ledger import ImportAnswer, Ledger
from gitmesh.composefile.common.requirement_names import first_free_name
from gitmesh.composefile.common.substrings import SubstringDict
from gitmesh.composefile.common.texts import replace_matches
from gitmesh.composefile.common.value import (
    MARKED,
    ComposeLine,
    ComposeValue,
    blank_unset,
    scalars,
    unset_mark,
)
from gitmesh.composefile.common.words import (
    LISTS,
    SecretOrigin,
    holds_host,
    is_secret,
    may_hold_login,
    says_host,
    to_module_name,
)
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.mount_index import MountIndex, ServiceMount, mounts_of
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.reference import Ref, Text
from gitmesh.images import ImageFacts, facts_of
from gitmesh.images.registry import Images, RemoteImage, full_image_name

IMAGE_NAME = re.compile(r"[][A-Za-z0-9_./:@-]+")


@dataclass
class ImportContext:
    """A project on its way to being a module.

    `names` are the containers', by service; `hosts` every name by which another container reaches one;
    `wired` the variables, by service, that a requirement answers. What is drafted: `requires`, `containers`,
    `jobs`, the `files` beside the module, and of an assignment `values` and `place`.
    """

    project: Project
    images: Images
    unseen: Mapping[str, str]
    """By image, why its registry said nothing of it."""
    account: Ledger
    secrets: Secrets
    names: dict[str, str]
    hosts: SubstringDict[str]
    says_owners: bool = False
    """Whether each directory has to say its owner, as for nodes that can't find it in the image."""
    domain: str | None = None
    timezone: str = "UTC"
    before: Json = None
    """The module as the last import drafted it."""
    routed: RouteTarget | None = None
    """Where the route `web` leads, if variables may read its name."""
    public: dict[str, PublicService] = field(default_factory=dict)
    """The services that have a route."""
    ways: Ingress = field(default_factory=lambda: Ingress({}, (), ()))
    servers: dict[str, Server] = field(default_factory=dict)
    """The services that became requirements."""
    wired: dict[str, dict[str, Text]] = field(default_factory=dict)
    requires: dict[str, dict[str, Json]] = field(default_factory=dict)
    containers: dict[str, dict[str, Json]] = field(default_factory=dict)
    jobs: dict[str, dict[str, Json]] = field(default_factory=dict)
    files: dict[str, bytes] = field(default_factory=dict)
    values: dict[str, Json] = field(default_factory=dict)
    place: dict[str, Json] = field(default_factory=dict)
    sources: dict[str, str] = field(default_factory=dict)
    """The requirement of each volume, folder and secret file, so that two services share one."""
    folders: dict[str, str] = field(default_factory=dict)
    """By directory, a digest of its volume or folder, for the next import."""
    exported: dict[str, dict[str, ComposeLine]] = field(default_factory=dict)
    """By service, the secret variables that no `env-file` can hold: a shell reads each from its file."""
    handed: list[str] = field(default_factory=list)
    """The texts of the files that are handed over whole."""

    mounts: MountIndex = field(init=False)
    service_at: dict[str, str] = field(init=False)
    """The service that each of `hosts` belongs to."""
    _hosts_by_name: dict[str, list[str]] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self.mounts = mounts_of(self.project)
        services = {name: part for part, name in self.names.items()}
        self.service_at = {host: services[name] for host, name in self.hosts.items()}
        for host, name in self.hosts.items():
            self._hosts_by_name.setdefault(name, []).append(host)

    @cached_property
    def position(self) -> dict[str, int]:
        """The index of each service in the compose files."""
        return {part: index for index, part in enumerate(self.project.parts)}

    @cached_property
    def dependents(self) -> dict[str, list[ComposeValue]]:
        """The `depends_on` entries that refer to each service."""
        found: dict[str, list[ComposeValue]] = {}
        for value in self.project.parts.values():
            for part, entry in value.under("depends_on").items():
                found.setdefault(part, []).append(entry)
        return found

    @cached_property
    def possible_clients(self) -> dict[str, list[str]]:
        """For each service, the other services whose settings contain one of its host names, in file order.
        This is a substring match that narrows the search; callers apply their exact pattern."""
        found: dict[str, list[str]] = {part: [] for part in self.project.parts}
        for part, value in self.project.parts.items():
            hosts = self.hosts.keys_in("\n".join(each.text for each in scalars(value)))
            for server in {self.service_at[each] for each in hosts} - {part}:
                found[server].append(part)
        return found

    def facts(self, part: ComposeValue) -> ImageFacts | None:
        """What is known of a service's image."""
        image = image_of(part)
        return facts_of(repository(image)) if image else None

    def contract(self, part: ComposeValue) -> str | None:
        """What others use it by, where it is known as a server."""
        facts = self.facts(part)
        return None if facts is None else facts.contract

    def seen(self, part: ComposeValue) -> RemoteImage | None:
        """What the registry said of it."""
        return self.images.get(image_of(part))

    def config(self, part: ComposeValue) -> Mapping[str, Json]:
        """How the registry says that it is started; empty where that said nothing."""
        seen = self.seen(part)
        return {} if seen is None else seen.config

    def image_env(self, part: ComposeValue) -> dict[str, str]:
        """The variables that it brings."""
        pairs = (each.partition("=") for each in self.config(part).get("Env") or ())
        return {name: text for name, _, text in pairs}

    def mounted(self, part: str) -> list[ServiceMount]:
        """The volumes and devices of a service."""
        return self.mounts.by_service[part]

    def hosts_of(self, part: str) -> list[str]:
        """All names by which a service was reached."""
        return self._hosts_by_name.get(self.names[part], [])

    def service(self, part: str) -> dict[str, Json]:
        """The container or job of a service; empty where it has none."""
        return self.containers.get(self.names[part]) or self.jobs.get(self.names[part]) or {}

    def other_names(self, part: str) -> list[str]:
        """The names by which a service was reached besides its container's, but for one that compose made."""

        def is_generated(host: str) -> bool:
            numbered = re.fullmatch(r"(.+)[-_][0-9]+", host)
            return numbered is not None and f"-{numbered[1]}".endswith((f"-{part}", f"_{part}"))

        return [host for host in self.hosts_of(part) if host != self.names[part] and not is_generated(host)]

    def is_mounted(self, part: str, path: str) -> bool:
        """Whether a service has the file at `path` where it lies, and no copy of it."""
        return any(is_at_or_below(path, each) for each in self.service(part).get("mounts", ()))

    def require(self, wish: str, requirement: dict[str, Json], fuller: str = "") -> str:
        """The name of a new requirement: `wish`, else the `fuller` one, or near it."""
        name = self.secrets.naming.new(wish, fuller)
        self.requires[name] = requirement
        return name

    def text(self, value: ComposeValue, variable: str = "") -> Text:
        """A text of the file as a module's: what is secret, public, elsewhere or nobody's is an answer."""
        text = self.answered(self.secrets.hidden(value, self.project.variables, variable), value, variable)
        return self.secrets.without_drawn(text, variable, value.at)

    def answered(self, text: Text, value: ComposeValue, variable: str = "") -> Text:
        """The same for the `text` of a value, whose secrets are answers already."""
        if self.routed is not None:
            text = self.routed.renamed(variable, text)
        text = replace_matches(text, MARKED, lambda found: self._unset(found[1], value.at))
        return self.secrets.without_doubts(self.reached(text, variable), value)

    def reached(self, text: Text, variable: str = "") -> Text:
        """The text with the containers' names for every other that they had."""
        hosts = self.hosts.keys_in("\0".join(each for each in text if isinstance(each, str)))
        renamed = [each for each in hosts if self.hosts[each] != each]
        if not renamed:
            return text
        if variable and len(text) == 1 and text[0] in self.hosts:
            # A container is often called as its user, its database or its kind is.
            is_host = says_host(variable) and holds_host(variable)
            return (self.hosts[str(text[0])],) if is_host else text
        return replace_matches(text, as_host(renamed), self._host)

    def _host(self, found: re.Match[str]) -> Text | None:
        """A name with dots is a public one too, which is what a setting or a mail address means."""
        if "." in found["host"] and not found.string.startswith(":", found.end()):
            return None
        return found["head"], self.hosts[found["host"]]

    def _unset(self, variable: str, at: ComposeLine) -> Text:
        """The answer for a variable that nobody set."""
        mark = unset_mark(variable)
        if mark in self.secrets.by_value:
            return self.secrets.read(self.secrets.by_value[mark])
        if may_hold_login(variable):
            return self.secrets.read(self.secrets.add(variable, mark, at, SecretOrigin.HANDED))
        if is_secret(variable, "x"):
            return self.secrets.read(self.secrets.add(variable, mark, at))
        name = to_module_name(variable)
        if name not in self.requires:
            name = self.require(variable, {"operator": {"type": "string"}})
            self.account.ask_for(at, variable, "no file sets this variable", ImportAnswer("set", name))
        return (Ref(name, "value"),)


def as_host(names: Iterable[str]) -> re.Pattern[str]:
    """Finds one of the names where it is a `host`: in an address, before a port, or under such a key."""
    choices = "|".join(map(re.escape, names))
    key = r"""(?i:host(?:name)?|server|addr(?:ess)?|reverse_proxy)["']?[ \t:=>,]+["']?"""
    return re.compile(
        rf"(?P<head>//|@|/dev/tcp/|{key}|(?<![\w./-])(?=[\w.-]+:[0-9]))(?P<host>{choices})(?![\w.-]|:[^\s/@]*@)"
    )


def image_of(part: ComposeValue) -> str:
    """The whole name of a service's image; empty where it has none. A tag that nobody gave is `latest`."""
    name = blank_unset(part.text_at("image")).rstrip(":")
    return full_image_name(name) if name else ""


def short_image(part: ComposeValue) -> str:
    """The last part of that name, without its tag."""
    return image_of(part).partition("@")[0].rpartition("/")[2].partition(":")[0]


def is_store(part: ComposeValue) -> bool:
    """Whether a service's image is one that only other services use."""
    return short_image(part) in LISTS["stores"]


def host_names(parts: Mapping[str, ComposeValue], names: Mapping[str, str]) -> SubstringDict[str]:
    """Every name by which one container reaches another, and what the other is called now."""
    found: SubstringDict[str] = SubstringDict()
    for part, value in parts.items():
        more = [value.text_at("container_name"), value.text_at("hostname")]
        for network in value.under("networks").values():
            more += [each.text for each in network.items_at("aliases")]
        for host in filter(None, (part, *more)):
            found.setdefault(host, names[part])
    for value in parts.values():
        for link in value.under("links"):
            other, _, alias = link.partition(":")
            if alias and other in names:
                found.setdefault(alias, names[other])
    return found


def container_names(parts: Iterable[str]) -> dict[str, str]:
    """What the container of each service is called: as the service, where a module can say that."""
    found: dict[str, str] = {}
    taken: set[str] = set()
    for part in parts:
        found[part] = first_free_name(to_module_name(part), taken)
        taken.add(found[part])
    return found
