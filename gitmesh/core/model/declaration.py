"""A node's desired state, built by the controller and read by the node (`schemas/declaration.json`).

A declaration contains no secrets, only holes that the node fills. `core.model.codec` converts it to and from
JSON, and `trust.canonical` produces the signed bytes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import assert_never

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.alerts import is_alerts_command
from gitmesh.core.model.backup import BackupSpec
from gitmesh.core.model.codec import DecodeError
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE, FrontPage
from gitmesh.core.model.heartbeat import TIMER_SECONDS
from gitmesh.core.model.isolation import Destination, Isolation, NodeExposure
from gitmesh.core.model.lead_alias import NO_ALIAS, LeadAlias
from gitmesh.core.model.mesh import Json, Schema
from gitmesh.core.model.paths import innermost_folder
from gitmesh.core.model.port_range import format_ports
from gitmesh.core.model.record import Arrival, DataOrigin, Orphan
from gitmesh.core.model.relay import RelaySpec
from gitmesh.core.model.remotes import RemotesSpec
from gitmesh.core.model.rotation import Slot
from gitmesh.core.model.schedule import seconds
from gitmesh.core.model.transfer import Transfer
from gitmesh.core.model.wireguard import WireGuardSpec


class SecretHole(Struct, frozen=True):
    """A placeholder for a secret, by ID (`gitea@athens.database`). `url` requests percent-encoding."""

    secret: str
    url: bool = False


class LoginHole(Struct, frozen=True):
    """A placeholder for the consumer's current login, `<as>_a` or `<as>_b`, which rotation switches."""

    secret: str
    url: bool = False


class AnswerHole(Struct, frozen=True):
    """A placeholder for a field that only the running provider knows."""

    by: str
    """The provider, such as `umami@athens`."""
    to: str
    """The consumer's requirement, such as `gitea@athens.stats`."""
    field: str
    url: bool = False


Hole = SecretHole | LoginHole | AnswerHole


class TextWithHoles(Struct, frozen=True):
    """Text with at least one hole.

    Its JSON is a list of strings, `{"secret": id}`, `{"login": id}` and `{"answer": {"by", "for", "field"}}`.
    A hole inside a URL also has `"encode": "url"`.
    """

    pieces: tuple[str | Hole, ...]

    def encode_json(self) -> Json:
        return [piece if isinstance(piece, str) else _hole_to_json(piece) for piece in self.pieces]

    @classmethod
    def decode_json(cls, value: Json, where: str) -> TextWithHoles:
        """Decode a JSON list of pieces, or raise `DecodeError`."""
        if not isinstance(value, list) or not any(isinstance(piece, dict) for piece in value):
            raise DecodeError(f"{where}: expected text with holes")
        return cls(
            tuple(piece if isinstance(piece, str) else _hole_from_json(piece, where) for piece in value)
        )


def _hole_to_json(hole: Hole) -> Json:
    match hole:
        case SecretHole(secret=secret):
            value: dict[str, Json] = {"secret": secret}
        case LoginHole(secret=secret):
            value = {"login": secret}
        case AnswerHole():
            value = {"answer": {"by": hole.by, "for": hole.to, "field": hole.field}}
        case _:
            assert_never(hole)
    return {**value, "encode": "url"} if hole.url else value


def _hole_from_json(value: Json, where: str) -> Hole:
    match value:
        case {"secret": str(secret), **rest}:
            hole: Hole = SecretHole(secret, "encode" in rest)
        case {"login": str(secret), **rest}:
            hole = LoginHole(secret, "encode" in rest)
        case {"answer": {"by": str(by), "for": str(to), "field": str(name)}, **rest}:
            hole = AnswerHole(by, to, name, "encode" in rest)
        case _:
            raise DecodeError(f"{where}: expected a hole")
    if _hole_to_json(hole) != value:
        raise DecodeError(f"{where}: unknown key in a hole")
    return hole


FillableText = str | TextWithHoles


def holes(text: FillableText) -> tuple[Hole, ...]:
    """Return the holes in `text`, in order."""
    return () if isinstance(text, str) else tuple(each for each in text.pieces if not isinstance(each, str))


class FileSpec(Struct, frozen=True):
    """A file that is bind-mounted into a container.

    The format `text` uses `text`. Structured formats use `tree`, in which each text with holes is null and is
    stored in `holes` by JSON pointer. A module's source file is copied into `content` as Base64. `secret`
    means that the file contains a secret, so its mode defaults to 0400.
    """

    format: str
    owner: str
    mode: str
    text: FillableText = ""
    tree: Json = None
    holes: Mapping[str, FillableText] = field(default_factory=dict)
    content: str | None = None
    secret: bool = False


class MountSpec(Struct, frozen=True):
    """A container's mount. `location` is a host path or `volume:<identity>-<name>`."""

    location: str
    read_only: bool = False
    kind: str = "directory"
    """`directory`, `volume`, `access` or `device`."""


DUAL_STACK = "::"
"""The address of a port that is published on all IPv4 and IPv6 addresses."""


class PublishSpec(Struct, frozen=True):
    """A published port. `address` is the node's private address, 127.0.0.1, 0.0.0.0 or `DUAL_STACK`."""

    address: str
    port: int
    listens: int
    protocol: str
    reach: str
    count: int = 1
    """The length of a range, whose first ports are `port` and `listens`."""

    @property
    def node_ports(self) -> range:
        return range(self.port, self.port + self.count)

    @property
    def port_text(self) -> str:
        return format_ports(self.port, self.count)

    @property
    def listens_text(self) -> str:
        return format_ports(self.listens, self.count)


START_FIRST = "start-first"
STOP_FIRST = "stop-first"


def without_drain(plain: Mapping[str, Json]) -> dict[str, Json]:
    """Return a container's options without `stop.drain`, which does not affect how the container runs."""
    options = dict(plain)
    if "drain" in options.get("stop", {}):
        options["stop"] = {key: value for key, value in plain["stop"].items() if key != "drain"}
        if not options["stop"]:
            del options["stop"]
    return options


class ContainerSpec(Struct, frozen=True):
    """A declared container. `plain` holds settings copied from the module (shm, stop, limits, …)."""

    image: str
    user: str | None = None
    reads_as: str = "0:0"
    entrypoint: tuple[FillableText, ...] = ()
    command: tuple[FillableText, ...] = ()
    env: Mapping[str, FillableText] = field(default_factory=dict)
    env_file: Mapping[str, FillableText] = field(default_factory=dict)
    files: Mapping[str, FileSpec] = field(default_factory=dict)
    folders: tuple[str, ...] = ()
    """Directories of per-consumer files, mounted whole so that files can be added and removed."""
    mounts: Mapping[str, MountSpec] = field(default_factory=dict)
    publish: tuple[PublishSpec, ...] = ()
    hostname: FillableText | None = None
    health: Json = None
    plain: Mapping[str, Json] = field(default_factory=dict)
    copied_folders: tuple[str, ...] = ()
    """Directories from the module, mounted whole. `files` has their content, which is never secret."""

    @property
    def in_host_network(self) -> bool:
        return self.plain.get("network") == "host"

    @property
    def starts_first(self) -> bool:
        """Return whether a replacement must be healthy before the running container stops."""
        return self.plain.get("update") == START_FIRST

    @property
    def drain_seconds(self) -> int:
        """Return how long a replaced start-first container may finish its requests."""
        return seconds(self.plain.get("stop", {}).get("drain", "30s"))

    @property
    def needs_ipv6(self) -> bool:
        """Return whether the node must forward IPv6 connections to the container."""
        return not self.in_host_network and any(each.address == DUAL_STACK for each in self.publish)


def in_consumer_folder(container: ContainerSpec, path: str) -> bool:
    """Return whether the file at `path` is in one of the container's per-consumer `folders`."""
    return path.rpartition("/")[0] in container.folders


def copied_folder_of(container: ContainerSpec, path: str) -> str | None:
    """Return the one of the container's `copied_folders` that contains the file at `path`, or None."""
    return innermost_folder(path, container.copied_folders)


def registry_of(image: str) -> str:
    """Return the image's registry host, which defaults to `docker.io`."""
    first, slash, _ = image.partition("/")
    named = bool(slash) and ("." in first or ":" in first or first == "localhost")
    return first if named else "docker.io"


def qualify_image(image: str) -> str:
    """Return the fully qualified image name, so that a node's settings cannot choose the registry."""
    host = registry_of(image)
    rest = image.removeprefix(f"{host}/")
    return f"{host}/library/{rest}" if host == "docker.io" and "/" not in rest else f"{host}/{rest}"


class JobSpec(Struct, frozen=True):
    """A declared job. `where` is `in`, `like` or `host`; a host job runs `spec.command` directly."""

    schedule: str
    where: str
    container: str | None
    spec: ContainerSpec
    generation: int = 0
    """For a release job, how often a commit has given the service fresh data."""

    @property
    def runs_on_replicas(self) -> bool:
        """Return whether every copy runs the job. A replica's alerts job watches the lead's node."""
        return self.schedule == "init" or is_alerts_command(self.spec.command)


class DirectorySpec(Struct, frozen=True):
    """A persistent directory that the node creates and keeps.

    - `owner`, `mode`: taken from the image if empty.
    - `subs`: subdirectories to create with the same owner.
    - `moving`: the data's previous location, until a commit confirms the move (G8).
    - `was`: the original name of a renamed requirement.
    - `begun`: how often a commit set `fresh`. Each increment permits one empty start; otherwise an empty
      directory counts as lost data.
    - `lost`: the source node of `moving`, or else of `came`, is revoked, so a backup is needed.
    - `moved`: a commit confirmed a move from another node, so the data must be present.
    - `earlier`: the data's version at its previous location, if the image cannot read that version.
    - `came`: the latest arrival from another node.
    - `unconfirmed`: locations before the previous one that the data may never have left, newest first.
    - `left`: the previous path if it is on this node, which may never have seen `moving`.
    - `replacing`: the ID under which to set aside a copy of an earlier generation.
    """

    location: str
    owner: str = ""
    mode: str = ""
    subs: tuple[str, ...] = ()
    moving: DataOrigin | None = None
    was: str | None = None
    begun: int = 0
    lost: bool = False
    moved: bool = False
    earlier: str | None = None
    came: Arrival | None = None
    unconfirmed: tuple[DataOrigin, ...] = ()
    left: str | None = None
    replacing: str = ""


class ReplicaSpec(Struct, frozen=True):
    """A further copy of a consumer. Its `asks` have the ports and addresses of its own node."""

    node: str
    address: str
    asks: Mapping[str, Json] = field(default_factory=dict)
    guarded: tuple[int, ...] = ()


class ConsumerSpec(Struct, frozen=True):
    """A provider's entry for one consumer's requirement (B20)."""

    to: str
    """The consumer's requirement, such as `gitea@athens.database`."""
    as_: str
    node: str
    address: str
    asks: Mapping[str, Json] = field(default_factory=dict)
    serves: Mapping[str, FillableText] = field(default_factory=dict)
    secret: str | None = None
    """The credential's ID, if the contract has a credential."""
    login: FillableText | None = None
    """The login name as the consumer presents it."""
    answers: tuple[str, ...] = ()
    begun: int = 0
    """How often a commit set `fresh` for the resource."""
    moved: bool = False
    """Whether a commit confirmed the data's arrival, so a missing resource must not be created."""
    awaits: bool = False
    """Whether a copy is pending. No resource is created meanwhile, as it would pass for the copy."""
    had: int | None = None
    """The value of `begun` when the provider moved or was renamed, or None if no resource existed.

    A missing resource is then recreated only after another `fresh`.
    """
    guarded: tuple[int, ...] = ()
    """The consumer's ports behind protected routes that this provider may connect to."""
    connects: tuple[Destination, ...] = ()
    """The ports that this provider may connect to on behalf of the consumer."""
    answer_schemas: Mapping[str, Schema] = field(default_factory=dict)
    """The consumer's `AnswersSpec.fields`; empty if it reads no answer."""
    connections: int = 0
    """The connection limit of the consumer's logins, or 0 if the mesh sets none."""
    replicas: tuple[ReplicaSpec, ...] = ()


class GuardSpec(Struct, frozen=True, order=True):
    """A port behind a protected route. Only its owner lists `sources`, the addresses that may connect."""

    address: str
    port: int
    sources: tuple[str, ...] = ()


class AccountSpec(Struct, frozen=True):
    """A node's git account. `key` is an OpenSSH public key; `vault` also grants the vault's refs."""

    key: str
    vault: bool = False


class AccountsSpec(Struct, frozen=True):
    """The node accounts that the `mesh-git` holder writes to `authorized_keys` in `keys` (C6)."""

    keys: str
    nodes: Mapping[str, AccountSpec] = field(default_factory=dict)


class ProvisionSpec(Struct, frozen=True):
    """A contract that an assignment provides: how to reach the backend, and who its consumers are."""

    adapter: str | None = None
    address: str | None = None
    port: int | None = None
    location: str | None = None
    login: str | None = None
    admin: str | None = None
    """The ID of the administrator's secret."""
    options: Mapping[str, Json] = field(default_factory=dict)
    consumers: tuple[ConsumerSpec, ...] = ()
    accounts: AccountsSpec | None = None
    """Set only for the mesh's git server."""
    left: Mapping[str, str] = field(default_factory=dict)
    """The requirement IDs of former consumers whose data is kept, by identity.

    Their logins stay disabled, even after a backup is restored.
    """
    purged: Mapping[str, str] = field(default_factory=dict)
    """Like `left`, for consumers whose data was purged."""
    names: Mapping[str, str] = field(default_factory=dict)
    """By identity, the names of current and former consumers' resources, if they differ."""
    inputs: Mapping[str, bool] | None = None
    """Whether each `asks/*` and `serves/*` of an `exec` provisioner can name a resource."""

    def name_of(self, identity: str) -> str:
        """Return the name of the identity's database or virtual host. A bucket has its `dns_label`."""
        return self.names.get(identity, identity)


class SiteSpec(Struct, frozen=True):
    """A front page: `path` at a `container`'s own `port`. `name` is its route's, or empty without one."""

    container: str
    port: int
    name: str
    path: str = "/"
    https: bool = False


class AssignmentSpec(Struct, frozen=True):
    """The desired state of one assignment."""

    as_: str
    directories: Mapping[str, DirectorySpec] = field(default_factory=dict)
    """Keyed by requirement name."""
    containers: Mapping[str, ContainerSpec] = field(default_factory=dict)
    jobs: Mapping[str, JobSpec] = field(default_factory=dict)
    provides: Mapping[str, ProvisionSpec] = field(default_factory=dict)
    needs: tuple[str, ...] = ()
    """The providers whose credentials or answers are needed, and which therefore start first."""
    checks: Mapping[str, CheckSpec] = field(default_factory=dict)
    """How to test each requirement's credential."""
    moving: Mapping[str, str] = field(default_factory=dict)
    """The provider that still has each requirement's data. Nothing starts until `moved` is set.

    This is the current provider if a move that may never have happened was reverted.
    """
    bring: Mapping[str, str] = field(default_factory=dict)
    """The copy command of each moving requirement, kept after `moved` until the service works.

    The value is empty if there is no command.
    """
    ran_as: tuple[str, ...] = ()
    """Former IDs on other nodes, which must report the service stopped before its data is accepted."""
    stamps: Mapping[str, StampSpec] = field(default_factory=dict)
    """Stamps for the requirements in `bring` whose provider has an older copy."""
    upgrade_images: tuple[str, ...] = ()
    """Images that migrate the data. The node records when it starts one."""
    abandoned_images: tuple[str, ...] = ()
    """Images of reverted upgrades. The node does not apply the assignment if it has started one."""
    hosts: Mapping[str, str] = field(default_factory=dict)
    """Additional addresses for the containers' /etc/hosts, by name."""
    guards: tuple[GuardSpec, ...] = ()
    """The guarded ports that the assignment owns, or that its providers serve to it."""
    health_hosts: Mapping[str, str] = field(default_factory=dict)
    """The route name for each container's HTTP check. It is kept here so that it restarts no container."""
    stopped: bool = False
    """Whether the node must run none of the containers and jobs."""
    release_images: tuple[str, ...] = ()
    """The digests of the latest images of release jobs, in the order of their first deployment."""
    connects: tuple[Destination, ...] = ()
    """The ports that the assignment's requirements and its `connects` key open."""
    outbound: tuple[str, ...] | None = None
    """The only networks outside the mesh that it may reach. None means all but link-local ones."""
    disposable: bool = False
    lead: str = ""
    """For a replica, the ID of the assignment whose identity, secrets and data it shares."""
    awaits_lead: bool = False
    """Whether a former lead may still run jobs, so that this copy runs none and keeps its version."""
    site: SiteSpec | None = None
    """The page that must respond before a configuration is healthy, gets traffic start-first or rolls on."""
    more_sites: tuple[SiteSpec, ...] = ()
    """The same for its other HTTP ports."""
    front_page: FrontPage = DEFAULT_FRONT_PAGE
    called: tuple[str, ...] = ()
    """The copies of the services that it calls. Its pages judge each of their versions."""
    caller_nodes: tuple[str, ...] = ()
    """The nodes that must be told which of its versions runs."""
    templates: str = ""
    """A digest of what its per-consumer files are made from, apart from the consumers."""
    lead_alias: LeadAlias = NO_ALIAS
    lead_only: tuple[str, ...] = ()
    """The containers that follow the jobs. A replica lists them too, because it may be a former lead."""

    @property
    def pages(self) -> list[SiteSpec]:
        """Return the front pages, each with the path that the module declares."""
        sites = (self.site, *self.more_sites) if self.site else ()
        return [replace(each, path=each.path.removesuffix("/") + self.front_page.path) for each in sites]

    @property
    def destinations(self) -> set[Destination]:
        """Return the ports that the assignment may connect to, as a consumer and as a provider."""
        found = set(self.connects)
        for provision in self.provides.values():
            for consumer in provision.consumers:
                found.update(consumer.connects)
        return found

    @property
    def volumes(self) -> set[str]:
        """Return the requirements that are mounted as volumes, from `volume:<as>-<requirement>`."""
        mounts = (mount for each in self.runs for mount in each.mounts.values())
        return {each.location.partition("-")[2] for each in mounts if each.kind == "volume"}

    @property
    def runs(self) -> tuple[ContainerSpec, ...]:
        """Return the specs of all containers, followed by those of all jobs."""
        return (*self.containers.values(), *(job.spec for job in self.jobs.values()))


def without_lead_only(spec: AssignmentSpec) -> AssignmentSpec:
    """Return `spec` without the containers that only the lead runs."""
    return replace(
        spec,
        containers={name: each for name, each in spec.containers.items() if name not in spec.lead_only},
        health_hosts={name: host for name, host in spec.health_hosts.items() if name not in spec.lead_only},
    )


def runs_differently(old: AssignmentSpec | None, new: AssignmentSpec | None) -> bool:
    """Return whether two specs differ in more than what only decides their outcome."""
    if old is None or new is None:
        return old is not new
    return without_outcome_keys(old) != without_outcome_keys(new)


def without_outcome_keys(spec: AssignmentSpec) -> AssignmentSpec:
    return replace(
        spec,
        site=None,
        more_sites=(),
        front_page=DEFAULT_FRONT_PAGE,
        called=(),
        caller_nodes=(),
        templates="",
    )


class StampSpec(Struct, frozen=True):
    """A `stamp` that distinguishes a copied database from an older one, and a `command` to set it.

    The copy command sets the stamp itself. `command` is for data that arrived by other means.
    """

    stamp: str
    command: str


class CheckSpec(Struct, frozen=True):
    """How a consumer tests a credential: the protocol (`check`) and the connection `fields`."""

    check: str
    secret: str
    fields: Mapping[str, FillableText] = field(default_factory=dict)


class SecretSpec(Struct, frozen=True):
    """A secret that the node receives, with the narrowed schema that its values must satisfy.

    `role` is `present` (a consumer reads it), `apply` (a provisioner sets it), `apply+present`, or `own` (a
    module's own secret).
    """

    assignment: str
    """The consumer's assignment ID."""
    field: str
    schema: Schema
    role: str
    takes: str
    by: str | None = None
    """The provider that applies the secret; None for a module's own secret."""
    logins: tuple[str, str] | None = None
    disposable: bool = False
    """Whether it belongs to a preview, so that the node need not guard it against loss."""

    def login(self, slot: Slot) -> str | None:
        """Return the login name for `slot`, or None if the mesh assigns no logins."""
        return None if self.logins is None else self.logins[0 if slot == "a" else 1]


class AnswersSpec(Struct, frozen=True):
    """The schemas of the answers expected from provider `by`, and the `node` that signs them."""

    by: str
    node: str
    fields: Mapping[str, Schema]
    generation: int = 0
    """Increased by a commit to accept a changed answer (B12)."""


class RegistrySpec(Struct, frozen=True):
    """An image registry's optional `mirror` and `credential` (`USER:PASSWORD`)."""

    mirror: str | None = None
    credential: FillableText | None = None
    assignment: str | None = None
    """The assignment that runs the registry, if it is in the mesh."""
    addresses: tuple[str, ...] = ()
    """The private `ADDRESS:PORT`s of that assignment, which serve plain HTTP."""


class Declaration(Struct, frozen=True):
    """The complete desired state of one node."""

    mesh: str
    """The mesh's ID."""
    name: str
    """The mesh's name."""
    node: str
    address: str
    root: str
    hosts: Mapping[str, str] = field(default_factory=dict)
    """Every node's address, by private host name."""
    assignments: Mapping[str, AssignmentSpec] = field(default_factory=dict)
    secrets: Mapping[str, SecretSpec] = field(default_factory=dict)
    answers: Mapping[str, AnswersSpec] = field(default_factory=dict)
    """Keyed by the consumer's requirement ID."""
    registries: Mapping[str, RegistrySpec] = field(default_factory=dict)
    """Settings for the registries that this node pulls from, by host."""
    purging: Mapping[str, Orphan] = field(default_factory=dict)
    """The orphans that this node must delete permanently, by ID (D5)."""
    gitmesh: str | None = None
    """The gitmesh release to run, if mesh.yaml specifies one."""
    wireguard: WireGuardSpec | None = None
    """Set if the node uses the mesh's WireGuard network."""
    renamed: Mapping[str, str] = field(default_factory=dict)
    """The current names of renamed nodes, by former name."""
    backup: BackupSpec | None = None
    transfers: Mapping[str, Transfer] = field(default_factory=dict)
    """The unfinished data transfers in which this node takes part, by ID."""
    remotes: RemotesSpec | None = None
    relays: tuple[RelaySpec, ...] = ()
    """The ports to forward once the edge has left this node."""
    check_images: bool = False
    """Whether this node runs the weekly check for newer images."""
    poll_interval: int = TIMER_SECONDS
    """The seconds between an idle node's polls of git. The node lengthens them in a large mesh."""
    isolation: Isolation | None = None
    """None in stored declarations from before format 0.4.0, which declare no connections."""
    exposure: Mapping[str, NodeExposure] = field(default_factory=dict)
    """The public addresses and ports of each node that has any."""
    error_excerpts: bool = False
    """Whether the node's reports quote the output of failed runs."""

    @property
    def addresses(self) -> Mapping[str, str]:
        """Return `hosts` plus former names, which consumers use until a renamed provider has answered."""
        domain = f"{self.name}.internal"
        earlier = {f"{old}.{domain}": self.hosts.get(f"{new}.{domain}") for old, new in self.renamed.items()}
        return {**{name: address for name, address in earlier.items() if address}, **self.hosts}


def stopped_assignments(declaration: Declaration) -> dict[str, AssignmentSpec]:
    return {id_: spec for id_, spec in declaration.assignments.items() if spec.stopped}


def assignment_holes(spec: AssignmentSpec) -> Iterator[Hole]:
    """Yield the holes in the assignment's containers and jobs, in order."""
    for container in spec.runs:
        yield from container_holes(container)


def secrets_read(spec: AssignmentSpec) -> set[str]:
    return {hole.secret for hole in assignment_holes(spec) if isinstance(hole, SecretHole)}


def container_holes(container: ContainerSpec) -> Iterator[Hole]:
    """Yield the holes in the container's settings and files, in order."""
    texts: list[FillableText] = [
        *container.entrypoint,
        *container.command,
        *container.env.values(),
        *container.env_file.values(),
        *(() if container.hostname is None else (container.hostname,)),
    ]
    for text in texts:
        yield from holes(text)
    for file in container.files.values():
        yield from file_holes(file)


def file_holes(file: FileSpec) -> Iterator[Hole]:
    for text in (file.text, *file.holes.values()):
        yield from holes(text)


def sole_secret(file: FileSpec) -> SecretHole | None:
    """Return the secret that is the file's entire, unencoded content, or None."""
    found = holes(file.text)
    alone = file.format == "text" and not isinstance(file.text, str) and len(file.text.pieces) == 1
    return found[0] if alone and isinstance(found[0], SecretHole) and not found[0].url else None


def has_embedded_secret(spec: AssignmentSpec, secret: str) -> bool:
    """Return whether `secret` is used other than as a whole file, and must therefore be text."""
    others = [
        replace(each, files={path: file for path, file in each.files.items() if sole_secret(file) is None})
        for each in spec.runs
    ]
    found = (hole for each in others for hole in container_holes(each))
    return any(isinstance(hole, SecretHole) and hole.secret == secret for hole in found)


MESH_MODULE = "mesh"
"""The reserved module name for items that belong to no assignment."""
