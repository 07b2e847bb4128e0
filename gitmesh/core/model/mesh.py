"""The nouns of a mesh repo: what `gitmesh.repo.load.commit` makes of one commit, and what resolution
reads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import cached_property
from typing import Any

from msgspec import Struct, field

from gitmesh.core.model.reference import Text
from gitmesh.core.model.refusal import NOWHERE, At

Json = Any
"""A JSON value without floats: None, bool, int, str, list, dict with string keys."""

Schema = Mapping[str, Json]
"""A schema of the contracts' subset (`core.contract.values`)."""

Tree = Text | int | bool | None | Sequence["Tree"] | Mapping[str, "Tree"]
"""A structured value whose strings are text with references. `Text` is a tuple; a JSON list is a `list`."""

ANYBODY = "anybody"
"""As a container's `reads-as`: each of its users may read its secret files."""


class ProviderKind(StrEnum):
    """The four kinds of provider; the set is closed (A1)."""

    MODULE = "module"
    HOST = "host"
    MESH = "mesh"
    OPERATOR = "operator"


class RotationMode(StrEnum):
    """How a recipient takes a new value of a secret (D7)."""

    START = "start"
    APPLY = "apply"
    FIRST_START = "first-start"
    NEVER = "never"

    @property
    def once(self) -> bool:
        """Whether the recipient takes one value and no other, for as long as its data."""
        return self in (RotationMode.FIRST_START, RotationMode.NEVER)


# --- contracts -----------------------------------------------------------------------------------------


class ContractParameter(Struct, frozen=True):
    """What a consumer may ask of a provider. `default` counts only where `has_default`."""

    schema: Schema
    has_default: bool = False
    default: Json = None
    from_operator: bool = False


class Field(Struct, frozen=True):
    """What a consumer may read. `derived` is a pattern of literal pieces and names of other fields."""

    schema: Schema
    secret: bool = False
    form: str | None = None
    derived: tuple[str | FieldName, ...] | None = None
    hashed: tuple[str, str] | None = None
    """(the field it is a hash of, the hash)"""


class FieldName(Struct, frozen=True):
    """`{host}` in a derived field: another field or an ask of the same contract."""

    name: str


class ContractCredential(Struct, frozen=True):
    """The contract's secret: which field logs in, which proves, who makes it, how it may change."""

    secret: str
    by: str
    """`vault` or `provider`"""
    rotation: str
    """`two`, `in-place` or `never`"""
    check: str
    """What the reader authenticates with: postgres, mariadb, redis, amqp, s3, none."""
    login: str | None = None
    max_age: str | None = None


class Contract(Struct, frozen=True, dict=True):
    """A provision's name, what may be asked and what may be read (A6)."""

    name: str
    fields: Mapping[str, Field]
    asks: Mapping[str, ContractParameter] = field(default_factory=dict)
    unique: tuple[str, ...] = ()
    credential: ContractCredential | None = None
    tls: bool = False
    at: At = NOWHERE

    @cached_property
    def has_hashes(self) -> bool:
        """Whether any field is the hash of its secret."""
        return any(each.hashed is not None for each in self.fields.values())

    @property
    def keeps_content(self) -> bool:
        """Whether its provider keeps data for each consumer: one signs in there, as at a database."""
        return self.credential is not None and self.credential.check != "none"

    @property
    def may_begin_anew(self) -> bool:
        """Whether a provider misses what it had for a consumer until a commit says that it begins anew: it
        keeps data, or issues the credential of an account."""
        return self.keeps_content or (self.credential is not None and self.credential.by == "provider")


# --- modules -------------------------------------------------------------------------------------------


class Requirement(Struct, frozen=True):
    """One line of `requires:`. `asks` are what it says beside the options; for a host requirement its
    options (`owner`, `mode`, `listens`, …), for an operator's none."""

    name: str
    kind: ProviderKind
    contract: str
    """A contract's name; for the host directory, volume, access, device, port, machine, machines; for
    the mesh identity, facts; for the operator `value`."""
    at: At
    asks: Mapping[str, Tree] = field(default_factory=dict)
    narrow: Mapping[str, Schema] = field(default_factory=dict)
    takes: RotationMode | None = None
    optional: bool = False
    as_word: str | None = None
    was: str | None = None
    """An earlier name, as the module says it; of a requirement that is being answered the first it had, by
    which its secrets and data are known for ever (`core.resolve.requirement_renames`)."""
    made_as: str | None = None
    """What its provider made for it is called, where that is recorded: no move or other word changes it."""
    seat: str | None = None
    max_age: str | None = None
    schema: Schema | None = None
    """The operator value's type."""
    has_default: bool = False
    default: Json = None


class EnvFile(Struct, frozen=True):
    """An environment value that is the path of a file holding `text`, after `prefix`."""

    text: Text
    prefix: str = ""


class Content(Struct, frozen=True):
    """A file in a container. `format` is text, from, or a structured format's name.

    `text` for text; `source` (a file beside the module) for from; `tree` for ini, env, properties,
    yaml, json, toml. `each` names a provision of the module: one file for each of its consumers.
    """

    format: str
    at: At
    text: Text = ()
    source: str = ""
    tree: Tree = None
    owner: str | None = None
    mode: str | None = None
    each: str | None = None


class Mount(Struct, frozen=True):
    """The host side of a mount: a requirement, and a path below its location."""

    requirement: str
    sub: str = ""
    read_only: bool = False


class ConditionalPart(Struct, frozen=True):
    """What a container has besides, where an optional requirement is used."""

    env: Mapping[str, Text | EnvFile] = field(default_factory=dict)
    env_file: Mapping[str, Text] = field(default_factory=dict)
    env_file_reason: str = ""
    files: Mapping[Text, Content] = field(default_factory=dict)
    mounts: Mapping[str, Mount] = field(default_factory=dict)
    publish: tuple[str, ...] = ()


class Upgrade(Struct, frozen=True):
    """How many `numbers` of its version tell which data an image reads, and whether that is changed by hand;
    else the software does so at its start, which a commit has to say where it is to be `confirmed`. `version`
    counts where the image's tag does not begin with it."""

    numbers: int
    manual: bool
    version: str | None = None
    confirmed: bool = False


class Container(Struct, frozen=True):
    """A container as its module says it; `like` is already merged in.

    `plain` holds the keys that carry no reference and are handed on as they are: user, after, shm,
    tmpfs, stop, limits, reload, rollback, network, pid, capabilities, privileged.
    """

    name: str
    at: At
    image: str
    entrypoint: tuple[Text, ...] = ()
    command: tuple[Text, ...] = ()
    env: Mapping[str, Text | EnvFile] = field(default_factory=dict)
    env_from: str | None = None
    env_file: Mapping[str, Text] = field(default_factory=dict)
    env_file_reason: str = ""
    files: Mapping[Text, Content] = field(default_factory=dict)
    """The path is text, since with `each` it holds `${consumer:as}`."""
    mounts: Mapping[str, Mount] = field(default_factory=dict)
    publish: tuple[str, ...] = ()
    health: Json = None
    """As in the file; `port` may name a port requirement."""
    hostname: Text | None = None
    user: str | None = None
    reads_as: str | None = None
    image_paths: tuple[str, ...] = ()
    plain: Mapping[str, Json] = field(default_factory=dict)
    when: Mapping[str, ConditionalPart] = field(default_factory=dict)
    upgrade: Upgrade | None = None
    written: Mapping[tuple[str | int, ...], At] = field(default_factory=dict)
    """Of one that is `like` another: where each of its parts is written, by the keys that lead to it."""

    def place(self, *keys: str | int) -> At:
        """Where `keys` of the container is written: in itself, or in the one that it took it over from."""
        for end in range(len(keys), 0, -1) if self.written else ():
            if keys[:end] in self.written:
                return self.written[keys[:end]].child(*keys[end:])
        return self.at.child(*keys)


class Job(Struct, frozen=True):
    """A job. `where` is `in`, `like` or `host`; `spec` holds its command (on the host its program), env,
    files and mounts. One with an `image` of its own is `like`, and names no `container`."""

    name: str
    at: At
    schedule: str
    where: str
    container: str | None
    """The container it runs in, or is like; None on the host."""
    spec: Container


class Provisioner(Struct, frozen=True):
    """Who makes a consumer's resource: an adapter, where it reaches the backend, and as whom."""

    adapter: str
    at: str | None = None
    login: str | None = None
    admin: str | None = None
    options: Mapping[str, Json] = field(default_factory=dict)
    """For exec: in, command, first, rotation."""
    keys: str | None = None
    """For git: the access that is the folder of its authorized_keys."""


class Provision(Struct, frozen=True):
    """One line of `provides:`."""

    contract: str
    at: At
    accepts: Mapping[str, Schema] = field(default_factory=dict)
    serves: Mapping[str, Text] = field(default_factory=dict)
    answers: tuple[str, ...] = ()
    provisioner: Provisioner | None = None


class TextPosition(StrEnum):
    """Where a text stands. A secret may stand in a file, an env-file and in `serves`."""

    ENV = "the environment"
    COMMAND = "a command line"
    HOSTNAME = "a host name"
    ASK = "a parameter for a provider"
    PATH = "a file's path"
    FILE = "a file"
    ENV_FILE = "an env-file"
    SERVES = "a served field"


class ModuleText(Struct, frozen=True):
    """One text of a module and what may be read in it. `used` is the optional requirement that it is
    under (`when`), `each` the provision whose consumers it speaks of, `served` the field it serves,
    `structure`: it is a leaf of a structure, where a single reference keeps its type."""

    text: Text
    at: At
    place: TextPosition
    used: str | None = None
    each: str | None = None
    served: str | None = None
    on_host: bool = False
    structure: bool = False
    format: str | None = None
    """Of the structured file or the env-file that it is a value in."""

    @property
    def where(self) -> At:
        """Where its text is written: a path is a key, all else a value."""
        return self.at if self.place is TextPosition.PATH else self.at.of_value()


class Module(Struct, frozen=True, dict=True):
    """A module's definition; it names no node, no mesh and no host path (A2)."""

    name: str
    at: At
    seats: tuple[str, ...] = ()
    requires: Mapping[str, Requirement] = field(default_factory=dict)
    containers: Mapping[str, Container] = field(default_factory=dict)
    jobs: Mapping[str, Job] = field(default_factory=dict)
    provides: Mapping[str, Provision] = field(default_factory=dict)
    unused: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    exceptions: Mapping[str, str] = field(default_factory=dict)
    restart_on: tuple[str, ...] = ()
    sources: Mapping[str, bytes] = field(default_factory=dict)
    """The files beside the module that a `from:` names."""
    texts: tuple[ModuleText, ...] = ()
    """Every text above that may read answers, gathered once for the many checks that look at them all."""

    @cached_property
    def runs(self) -> tuple[Container, ...]:
        """All that it runs: its containers, then its jobs."""
        return (*self.containers.values(), *(job.spec for job in self.jobs.values()))


# --- nodes, assignments, the mesh ----------------------------------------------------------------------


class Keys(Struct, frozen=True):
    """A node's public keys, `ed25519:<base64>` and `x25519:<base64>`, and their epoch. `git` is the OpenSSH
    public key of its account on the mesh's transport, where that is ssh (C6), and `wireguard` the one on
    the mesh's own network, as `wg` spells it."""

    sign: str
    seal: str
    epoch: int
    git: str | None = None
    wireguard: str | None = None


class Pause(Struct, frozen=True):
    """Why a node is left as it is for a while, and until when: a day or a time in UTC, and in seconds."""

    reason: str
    until: str
    ends: int = 0


class Node(Struct, frozen=True):
    """A machine. Ports are given out from `first` to `last`, without those reserved (B17). `state` is
    active, paused (then `pause` says why) or revoked; `enrol` the public half of its token."""

    name: str
    at: At
    address: str
    public: str | None = None
    root: str = "/var/lib/mesh"
    first: int = 31000
    last: int = 31999
    reserved: frozenset[int] = frozenset()
    labels: tuple[str, ...] = ()
    keys: Keys | None = None
    state: str = "active"
    pause: Pause | None = None
    machine: Mapping[str, Json] = field(default_factory=dict)
    """What was said of the machine: arch, cpus, memory (in bytes)."""
    enrol: str | None = None
    was: str | None = None
    """What the same machine was called before."""
    wireguard: bool = False
    """Whether its address is on the mesh's own WireGuard."""
    endpoint: str | None = None
    """`HOST:PORT`, where other nodes call it for that."""


class SourceDatabase(Struct, frozen=True):
    """A database in a container that is not the mesh's. `password_in` is the container's variable with the
    password of `user`, and `stop` are the containers that end with the copy."""

    node: str
    engine: str
    container: str
    database: str
    user: str
    password_in: str = ""
    stop: tuple[str, ...] = ()

    @property
    def where(self) -> str:
        """For people."""
        return f"{self.container} on {self.node}"


class Assignment(Struct, frozen=True, dict=True):
    """A module on a node, and what the operator says of it. `spread` names the spread it comes from."""

    module: str
    node: str
    at: At
    pins: Mapping[str, str] = field(default_factory=dict)
    uses: tuple[str, ...] = ()
    values: Mapping[str, Json] = field(default_factory=dict)
    place: Mapping[str, Json] = field(default_factory=dict)
    holds: tuple[str, ...] = ()
    grants: tuple[str, ...] = ()
    as_: str | None = None
    spread: str | None = None
    fresh: bool | tuple[str, ...] = False
    """What begins anew, all of it or these requirements: orphaned data is refused, not taken up again, and
    nothing is brought along (G8)."""
    moved: bool | tuple[str, ...] = False
    """Whose data is where it is to be now, and of the version that is read: all of it, or these (G8)."""
    from_: Mapping[str, SourceDatabase] = field(default_factory=dict)
    """By requirement, where its database was before the mesh ran it (G8)."""

    @cached_property
    def id(self) -> str:
        """`module@node`. Resolving asks for it fifty times, so it is kept: `dict=True` gives it the room."""
        return f"{self.module}@{self.node}"

    def opts_into(self, requirement: str) -> bool:
        """Whether it uses an optional requirement: it lists it, pins it or places it."""
        return requirement in self.uses or requirement in self.pins or requirement in self.place

    def begins_anew(self, requirement: str) -> bool:
        """Whether it says so of a requirement's data."""
        return self.fresh if isinstance(self.fresh, bool) else requirement in self.fresh

    def has_moved(self, requirement: str) -> bool:
        """Whether it says that a requirement's data is there."""
        return self.moved if isinstance(self.moved, bool) else requirement in self.moved

    @property
    def awaited(self) -> dict[str, SourceDatabase]:
        """Those of `from_` that are still to be copied."""
        return {
            name: each
            for name, each in self.from_.items()
            if not (self.has_moved(name) or self.begins_anew(name))
        }

    def was_copied(self, requirement: str) -> bool:
        """Whether it says that one of `from_` is at its provider."""
        return requirement in self.from_ and self.has_moved(requirement) and not self.begins_anew(requirement)


class ValueLayers(Struct, frozen=True):
    """`values/<module>.yaml`: values for the whole mesh, and by label."""

    at: At
    mesh: Mapping[str, Json] = field(default_factory=dict)
    labels: Mapping[str, Mapping[str, Json]] = field(default_factory=dict)


class Registry(Struct, frozen=True):
    """How nodes reach a registry of images: pulled from `mirror` instead, with the handed `credential`."""

    mirror: str | None = None
    credential: str | None = None


class RolloutPolicy(Struct, frozen=True):
    """A module's change reaches the nodes labelled `first`, the rest once those are `healthy` that long."""

    first: str
    healthy: str


class Mesh(Struct, frozen=True):
    """One commit of a mesh repo, read and checked file by file."""

    name: str
    id: str
    at: At
    domain: str | None = None
    timezone: str = "UTC"
    origin: str = ""
    mailbox: str = ""
    branch: str = "deploy"
    seats: Mapping[str, str | None] = field(default_factory=dict)
    """Every seat of this commit, shipped ones included, and the contract it delivers (None: foundation)."""
    choose: Mapping[str, str] = field(default_factory=dict)
    registries: Mapping[str, Registry] = field(default_factory=dict)
    rollout: RolloutPolicy | None = None
    notify: Mapping[str, str] = field(default_factory=dict)
    """Where to report to, by name."""
    gitmesh: str | None = None
    """The version that nodes run."""
    allow_drop: tuple[str, ...] = ()
    contracts: Mapping[str, Contract] = field(default_factory=dict)
    modules: Mapping[str, Module] = field(default_factory=dict)
    nodes: Mapping[str, Node] = field(default_factory=dict)
    assignments: Mapping[str, Assignment] = field(default_factory=dict)
    values: Mapping[str, ValueLayers] = field(default_factory=dict)
    handed: Mapping[str, str] = field(default_factory=dict)
    """Name of a handed value to the sha256 of its file's bytes."""
    rotations: Mapping[str, int] = field(default_factory=dict)
    abandon: tuple[str, ...] = ()
    cut_off: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """by secret, the nodes that its rotation does not wait for"""
    purges: tuple[str, ...] = ()
    """Ids of orphaned data to remove."""
    reveals: Mapping[str, str] = field(default_factory=dict)
    """Secret id to the approver's key that it is revealed to."""
    catalogues: Mapping[str, Json] = field(default_factory=dict)
    """The pin of each vendored catalogue."""
    overrides: Mapping[str, Mapping[str, bytes]] = field(default_factory=dict)
    """By module, its override and the files beside that."""
    dropped_in: Mapping[At, At] = field(default_factory=dict)
    """Where an entry of a drop-in folder or an override stands, by its place in the file that it adds to."""
    vault: str | None = None
    """The node that the newest root names as the vault's; None before the first root."""
    next_vault: str | None = None
    """The one that a root names which waits to be signed."""
    broken: frozenset[str] = frozenset()
    """Ids (`modules/x`, `nodes/y`, `contracts/z`, `module@node`) whose file was refused: what depends on
    one of them is silent, so that one mistake gives one refusal."""
