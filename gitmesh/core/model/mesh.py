"""The model of one commit of a mesh repository: the loader's output and the resolver's input."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import cached_property
from typing import Any, Literal

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.backup import BackupSettings
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE, FrontPage
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.preview import Disposable, PreviewSettings
from gitmesh.core.model.reference import Text
from gitmesh.core.model.refusal import NOWHERE, At
from gitmesh.core.model.transfer import LogSelection

Json = Any
"""A JSON value without floats: None, bool, int, str, list, dict with string keys."""

Schema = Mapping[str, Json]
"""A schema of the contracts' subset (`core.contract.values`)."""

Tree = Text | int | bool | None | Sequence["Tree"] | Mapping[str, "Tree"]
"""A structured value whose strings are text with references. `Text` is a tuple; a JSON list is a `list`."""

ANYBODY = "anybody"
"""The `reads-as` value that lets every user in a container read its secret files."""


class ProviderKind(StrEnum):
    """The four kinds of provider; the set is closed (A1)."""

    MODULE = "module"
    HOST = "host"
    MESH = "mesh"
    OPERATOR = "operator"


class RotationMode(StrEnum):
    """How a service accepts a new value of a secret (D7)."""

    START = "start"
    APPLY = "apply"
    FIRST_START = "first-start"
    NEVER = "never"

    @property
    def once(self) -> bool:
        """Return whether the service accepts only one value for the lifetime of its data."""
        return self in (RotationMode.FIRST_START, RotationMode.NEVER)


# --- contracts -----------------------------------------------------------------------------------------


class ContractParameter(Struct, frozen=True):
    """An ask: a parameter that a consumer passes to a provider. `default` needs `has_default`."""

    schema: Schema
    has_default: bool = False
    default: Json = None
    from_operator: bool = False


class Field(Struct, frozen=True):
    """A value that a consumer may read. `derived` is a template of literals and field names."""

    schema: Schema
    secret: bool = False
    form: str | None = None
    derived: tuple[str | FieldName, ...] | None = None
    hashed: tuple[str, str] | None = None
    """(source field, hash algorithm)"""


class FieldName(Struct, frozen=True):
    """`{host}` in a derived field: another field or an ask of the same contract."""

    name: str


class ContractCredential(Struct, frozen=True):
    """A contract's credential: its secret and login fields, who creates it, and how it rotates."""

    secret: str
    by: str
    """`vault` or `provider`"""
    rotation: str
    """`two`, `in-place` or `never`"""
    check: str
    """The protocol that tests the credential: postgres, mariadb, redis, amqp, s3 or none."""
    login: str | None = None
    max_age: str | None = None


class Contract(Struct, frozen=True, dict=True):
    """The interface between consumers and providers: their asks and fields (A6)."""

    name: str
    fields: Mapping[str, Field]
    asks: Mapping[str, ContractParameter] = field(default_factory=dict)
    unique: tuple[str, ...] = ()
    credential: ContractCredential | None = None
    tls: bool = False
    at: At = NOWHERE
    automatic: bool = False
    """Whether `auto-use` may enable and disable optional requirements of this contract."""

    @cached_property
    def has_hashes(self) -> bool:
        """Return whether any field is a hash of the contract's secret."""
        return any(each.hashed is not None for each in self.fields.values())

    @property
    def keeps_content(self) -> bool:
        """Return whether providers store data per consumer, implied by a credential with a login check."""
        return self.credential is not None and self.credential.check != "none"

    @property
    def supports_fresh(self) -> bool:
        """Return whether recreating a lost resource needs `fresh`: it has data or an issued credential."""
        return self.keeps_content or (self.credential is not None and self.credential.by == "provider")


# --- modules -------------------------------------------------------------------------------------------


class Requirement(Struct, frozen=True):
    """An entry of `requires`. `asks` holds contract parameters or host options such as `owner`."""

    name: str
    kind: ProviderKind
    contract: str
    """The contract's name. Host, mesh and operator requirements use `core.contract.builtin`."""
    at: At
    asks: Mapping[str, Tree] = field(default_factory=dict)
    narrow: Mapping[str, Schema] = field(default_factory=dict)
    takes: RotationMode | None = None
    optional: bool = False
    as_word: str | None = None
    was: str | None = None
    """The previous name in the module file. After resolution, the original name, which permanently identifies
    the requirement's secrets and data (`core.resolve.requirement_renames`)."""
    made_as: str | None = None
    """The recorded name of the resource at its provider. Neither a move nor a new `as` changes it."""
    seat: str | None = None
    max_age: str | None = None
    schema: Schema | None = None
    """The operator value's type."""
    has_default: bool = False
    default: Json = None
    backup_live: tuple[str, ...] = ()
    """The folders that a backup may copy while the application runs. `.` is the whole directory or bucket."""


class EnvFile(Struct, frozen=True):
    """An environment variable whose value is `prefix` plus the path of a file that contains `text`."""

    text: Text
    prefix: str = ""


class FileContent(Struct, frozen=True):
    """The definition of a file in a container.

    The format `text` uses `text`, `from` uses `source` (a file in the module's directory), and structured
    formats use `tree`. `each` names a provided contract and creates one file per consumer.
    """

    format: str
    at: At
    text: Text = ()
    source: str = ""
    tree: Tree = None
    owner: str | None = None
    mode: str | None = None
    each: str | None = None
    merge: bool = False
    """Whether a `when` section adds `tree` to the container's file instead of replacing that file."""
    members: tuple[str, ...] = ()
    """If `source` is a directory, the paths of its files below it."""

    @property
    def source_files(self) -> dict[str, str]:
        """Return the keys in `Module.sources` of the copied files, by their suffix to the container path."""
        suffixes = [f"/{each}" for each in self.members] or [""]
        return {each: self.source + each for each in suffixes} if self.source else {}


class Mount(Struct, frozen=True):
    """The host side of a mount: a requirement, and a path below its location."""

    requirement: str
    sub: str = ""
    read_only: bool = False


class ConditionalPart(Struct, frozen=True):
    """A `when` section: container settings that apply only if an optional requirement is used."""

    env: Mapping[str, Text | EnvFile] = field(default_factory=dict)
    env_file: Mapping[str, Text] = field(default_factory=dict)
    env_file_reason: str = ""
    files: Mapping[Text, FileContent] = field(default_factory=dict)
    mounts: Mapping[str, Mount] = field(default_factory=dict)
    publish: tuple[str, ...] = ()


class Upgrade(Struct, frozen=True):
    """The rule for upgrading a container's data.

    The first `numbers` components of a version identify the data format. Unless the upgrade is `manual`, the
    software migrates at start; `confirmed` requires a commit to allow that. `version` is for tags that do not
    start with the version.
    """

    numbers: int
    manual: bool
    version: str | None = None
    confirmed: bool = False


class Container(Struct, frozen=True):
    """A container as defined in its module, with `like` already merged.

    `plain` holds the keys that allow no references and are passed on unchanged: user, after, shm, tmpfs,
    stop, limits, reload, rollback, network, pid, capabilities, keep-capabilities, groups and privileged.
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
    files: Mapping[Text, FileContent] = field(default_factory=dict)
    """Keyed by path, which contains `${consumer:as}` if the file has `each`."""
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
    versions: Mapping[str, str] = field(default_factory=dict)
    maintained: Mapping[str, str] = field(default_factory=dict)
    """Both as in the file. They steer the selection and comparison of images, and are not published."""
    sidecar: bool = False
    """Whether it only supports the application, so that it gets only the settings that name it."""
    written: Mapping[tuple[str | int, ...], At] = field(default_factory=dict)
    """For a container with `like`, the source location of each setting, by key path."""

    @property
    def starts_first(self) -> bool:
        return self.plain.get("update") == "start-first"

    @property
    def all_ports(self) -> tuple[str, ...]:
        """Return the names of the published ports, including those in `when` sections."""
        return (*self.publish, *(name for part in self.when.values() for name in part.publish))

    def place(self, *keys: str | int) -> At:
        """Return the source location of the setting at `keys`, following `like` if it is inherited."""
        for end in range(len(keys), 0, -1) if self.written else ():
            if keys[:end] in self.written:
                return self.written[keys[:end]].child(*keys[end:])
        return self.at.child(*keys)


class Job(Struct, frozen=True):
    """A job as defined in its module. `spec` holds its command, environment, files and mounts.

    `where` is `in`, `like` or `host`. A job with its own `image` is `like` without a `container`.
    """

    name: str
    at: At
    schedule: str
    where: str
    container: str | None
    """The container named by `in` or `like`; None for a host job."""
    spec: Container


class Provisioner(Struct, frozen=True):
    """The adapter that creates consumers' resources, with its target (`at`) and administrator login."""

    adapter: str
    at: str | None = None
    login: str | None = None
    admin: str | None = None
    options: Mapping[str, Json] = field(default_factory=dict)
    """Options of the `exec` adapter: in, command, first and rotation."""
    keys: str | None = None
    """For the `git` adapter, the access requirement whose directory contains `authorized_keys`."""


class Provision(Struct, frozen=True):
    """An entry of `provides`."""

    contract: str
    at: At
    accepts: Mapping[str, Schema] = field(default_factory=dict)
    serves: Mapping[str, Text] = field(default_factory=dict)
    answers: tuple[str, ...] = ()
    provisioner: Provisioner | None = None


class TextPosition(StrEnum):
    """The kind of setting that contains a text. Only files, env-files and `serves` allow secrets."""

    ENV = "the environment"
    COMMAND = "a command line"
    HOSTNAME = "a host name"
    ASK = "a parameter for a provider"
    PATH = "a file's path"
    FILE = "a file"
    ENV_FILE = "an env-file"
    SERVES = "a served field"


class ModuleText(Struct, frozen=True):
    """A text value of a module, with the context that decides which references it may contain.

    `used` is the enclosing `when` condition, `each` the contract whose consumers it may refer to, and
    `served` the field that it serves. `structure` marks a leaf of structured content, in which a lone
    reference keeps its type.
    """

    text: Text
    at: At
    place: TextPosition
    used: str | None = None
    each: str | None = None
    served: str | None = None
    on_host: bool = False
    structure: bool = False
    format: str | None = None
    """The format of the enclosing structured file or env-file."""

    @property
    def where(self) -> At:
        """Return the text's source location: the YAML key for a path, otherwise the value."""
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
    """The contents of the source files that `from` refers to, by name."""
    texts: tuple[ModuleText, ...] = ()
    """Every text value that may contain references, collected once for all checks."""
    admin_user: str | None = None
    front_page: FrontPage = DEFAULT_FRONT_PAGE
    derived_from: str | None = None
    """The original module, if the loader derived this one for a named instance."""

    @property
    def source_name(self) -> str:
        """Return the name of the module whose files define this one."""
        return self.derived_from or self.name

    def as_instance(self, name: str) -> Module:
        """Return the module that the named instance runs."""
        return replace(self, name=name, derived_from=self.source_name)

    @cached_property
    def runs(self) -> tuple[Container, ...]:
        """Return all containers, followed by the container settings of all jobs."""
        return (*self.containers.values(), *(job.spec for job in self.jobs.values()))


# --- nodes, assignments, the mesh ----------------------------------------------------------------------


class Keys(Struct, frozen=True):
    """A node's public keys and their epoch.

    `sign` is `ed25519:<base64>` and `seal` is `x25519:<base64>`. `git` is an OpenSSH key for the mesh's
    repository (C6), and `wireguard` is in the format of `wg`.
    """

    sign: str
    seal: str
    epoch: int
    git: str | None = None
    wireguard: str | None = None
    forge: Mapping[str, str] | None = None
    """Deploy keys other than `git`, by `KeyRole`."""


class Pause(Struct, frozen=True):
    """Why a node is paused and until when: `until` is a UTC date or time, and `ends` its Unix time."""

    reason: str
    until: str
    ends: int = 0


REVOKED_STATES = ("revoked", "retired")
LOST_ORPHANS = "lost-orphans-below"
"""The values of `state` in a node's file that end its access. Both load as the state `revoked`."""


class Node(Struct, frozen=True):
    """A machine in the mesh.

    Ports are allocated from `first` to `last`, except `reserved` (B17). `state` is active, paused or revoked.
    `enrol` is the public half of the enrolment token.
    """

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
    """The declared hardware: arch, cpus and memory (in bytes)."""
    enrol: str | None = None
    was: str | None = None
    """The node's previous name."""
    wireguard: bool = False
    """Whether `address` is on the mesh's WireGuard network."""
    endpoint: str | None = None
    """The `HOST:PORT` to which WireGuard peers connect."""
    ipv6: bool | None = None
    """Whether public ports are also published on IPv6. None, the default, means no."""
    retired: bool = False
    """Whether the revocation was planned, so that the node's secrets do not count as exposed."""
    successor: str | None = None
    """The node that takes over during `gitmesh node remove`."""
    interface_addresses: tuple[str, ...] | None = None
    """The machine's IP addresses, which isolation treats as this node. None if they were never recorded."""
    lost_orphans_below: int = 0
    """The number that the next orphan had when the node's disk was lost, or 0."""

    @property
    def is_member(self) -> bool:
        """Return whether the node is enrolled and not revoked."""
        return self.keys is not None and self.state != "revoked"


_REGISTRY_NAMES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv6l": "arm", "i686": "386"}
"""Registry architecture names by `uname -m` name, for those that differ."""


def image_architecture(machine: str) -> str:
    """Return the name that registries use for the output of `uname -m`."""
    return _REGISTRY_NAMES.get(machine, machine)


def has_other_architecture(node: Node, machine: str | None) -> bool:
    """Return whether the node's architecture and `machine` are both known, and differ."""
    own = node.machine.get("arch")
    return bool(own and machine and image_architecture(own) != image_architecture(machine))


class SourceDatabase(Struct, frozen=True):
    """A database to import from a container outside the mesh.

    `password_in` is the container's environment variable with the password of `user`. `stop` lists the
    containers to stop for the copy.
    """

    node: str
    engine: str
    container: str
    database: str
    user: str
    password_in: str = ""
    stop: tuple[str, ...] = ()

    @property
    def where(self) -> str:
        """Return the database's location, for messages."""
        return f"{self.container} on {self.node}"


class RestoreRequest(Struct, frozen=True):
    """A request to replace an assignment's data with a restore point (`schemas/assignment.json`)."""

    request: int
    point: str = ""
    """Empty if only the databases in `logs` are restored."""
    generation: int = 1
    taken: str = ""
    only: tuple[str, ...] = ()
    from_: str = ""
    """The identity of the service that the point belongs to, if that is another one."""
    trust_dump: int = 0
    """The `request` whose dumps PostgreSQL's superuser may load. No later one inherits the consent."""
    logs: Mapping[str, LogSelection] = field(default_factory=dict)
    """The databases that come from their server's log instead of the point, by requirement."""


PRODUCTION = "production"
"""The environment of an assignment that names none."""


class Assignment(Struct, frozen=True, dict=True):
    """A module on a node, with the operator's settings. `spread` names the spread that created it."""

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
    """The requirements that start empty, or True for all. No data is reused or copied for them (G8)."""
    moved: bool | tuple[str, ...] = False
    """The requirements whose data is confirmed as moved and upgraded, or True for all (G8)."""
    from_: Mapping[str, SourceDatabase] = field(default_factory=dict)
    """The external database to import, by requirement (G8)."""
    restore: RestoreRequest | None = None
    stopped: bool = False
    auto_use: bool = False
    without: tuple[str, ...] = ()
    automatic: tuple[str, ...] = ()
    """The optional requirements that `auto_use` enables. Only a resolution's mesh has them."""
    connects: tuple[str, ...] = ()
    outbound: tuple[str, ...] | None = None
    """The only address ranges outside the mesh that the service may reach; None if it is unrestricted."""
    instance_of: str | None = None
    """The module from which the loader derives `module`, if this is a named instance."""
    images: Mapping[str, str] = field(default_factory=dict)
    """The image versions that replace the module's, as `TAG[@DIGEST]` by container."""
    environment: str = PRODUCTION
    shared: bool = False
    """Whether services in other environments may bind to this one."""
    disposable: Disposable | None = None
    keys_from: Mapping[str, str] = field(default_factory=dict)
    """The identity of the service whose key replaces this one's, by requirement."""
    replicas: tuple[str, ...] = ()
    """The other nodes that run a copy, sorted. This assignment is their lead (`core.model.replicas`)."""
    lead_only: tuple[str, ...] = ()
    """The containers that no replica runs, in the file's order."""

    @property
    def source_module(self) -> str:
        """Return the name of the module whose files define the service."""
        return self.instance_of or self.module

    @cached_property
    def id(self) -> str:
        """Return `module@node`, cached (hence `dict=True`) because resolution reads it about fifty times."""
        return f"{self.module}@{self.node}"

    def serves(self, environment: str) -> bool:
        """Return whether services in `environment` may use this one (B24)."""
        return self.environment == environment or self.shared or "mesh-vault" in self.holds

    def opts_into(self, requirement: str) -> bool:
        """Return whether the optional `requirement` is enabled by `uses`, `pins`, `place` or `auto-use`."""
        return requirement in (*self.uses, *self.pins, *self.place, *self.automatic)

    def is_fresh(self, requirement: str) -> bool:
        """Return whether `fresh` covers `requirement`."""
        return self.fresh if isinstance(self.fresh, bool) else requirement in self.fresh

    def has_moved(self, requirement: str) -> bool:
        """Return whether `moved` covers `requirement`."""
        return self.moved if isinstance(self.moved, bool) else requirement in self.moved

    @property
    def awaited(self) -> dict[str, SourceDatabase]:
        """Return the external databases in `from_` that have not been copied yet."""
        return {
            name: each
            for name, each in self.from_.items()
            if not (self.has_moved(name) or self.is_fresh(name))
        }

    def was_copied(self, requirement: str) -> bool:
        """Return whether the requirement's external database is confirmed as copied to its provider."""
        return requirement in self.from_ and self.has_moved(requirement) and not self.is_fresh(requirement)


class ValueLayers(Struct, frozen=True):
    """`values/<module>.yaml`: values for the whole mesh, by label and by environment."""

    at: At
    mesh: Mapping[str, Json] = field(default_factory=dict)
    labels: Mapping[str, Mapping[str, Json]] = field(default_factory=dict)
    environments: Mapping[str, Mapping[str, Json]] = field(default_factory=dict)

    def sections(self) -> list[tuple[Mapping[str, Json], At]]:
        """Return each map of values with its location."""
        found = [(self.mesh, self.at.child("mesh"))]
        for key, by_name in (("labels", self.labels), ("environments", self.environments)):
            found += ((values, self.at.child(key, name)) for name, values in by_name.items())
        return found


class Registry(Struct, frozen=True):
    """An image registry's optional `mirror` and the name of its handed `credential`."""

    mirror: str | None = None
    credential: str | None = None
    assignment: str | None = None
    """The assignment that runs the registry, if it is in the mesh."""

    @property
    def has_login(self) -> bool:
        return bool(self.credential or self.assignment)


class RolloutPolicy(Struct, frozen=True):
    """The stages' `labels` in order, the `healthy` period of each, and the modules that `skip` them."""

    labels: tuple[str, ...]
    healthy: str
    skip: tuple[str, ...] = ()


class ForgeLocation(Struct, frozen=True, rename="kebab"):
    kind: Literal["github", "gitlab", "gitea", "forgejo"]
    url: str
    """The web URL of the mesh repository."""
    host_keys: tuple[str, ...] = ()
    """The known_hosts lines of the forge's SSH server."""


class Mesh(Struct, frozen=True):
    """One commit of a mesh repository, with each file parsed and validated."""

    name: str
    id: str
    at: At
    domain: str | None = None
    """In lower-case ASCII, without a trailing dot."""
    written_domain: str | None = None
    """The spelling in mesh.yaml. Modules read this one, because another would restart their containers."""
    timezone: str = "UTC"
    origin: str = ""
    mailbox: str = ""
    forge: ForgeLocation | None = None
    branch: str = "deploy"
    seats: Mapping[str, str | None] = field(default_factory=dict)
    """The contract that each seat delivers, including built-in seats; None for a foundation seat."""
    choose: Mapping[str, str] = field(default_factory=dict)
    registries: Mapping[str, Registry] = field(default_factory=dict)
    rollout: RolloutPolicy | None = None
    backup: BackupSettings | None = None
    previews: PreviewSettings = PreviewSettings()
    behind_proxy: tuple[str, ...] = ()
    """The address ranges of the reverse proxy in front of the edge."""
    request_log: bool = False
    check_images: bool | None = None
    """None means the default."""
    ask_to_deploy: bool = False
    poll_interval: str | None = None
    error_excerpts: bool = False
    overview_free_text: bool = False
    isolation: Isolation = Isolation.REPORT
    notify: Mapping[str, str] = field(default_factory=dict)
    """Notification targets, by name."""
    gitmesh: str | None = None
    """The version that nodes run."""
    allow_drop: tuple[str, ...] = ()
    contracts: Mapping[str, Contract] = field(default_factory=dict)
    modules: Mapping[str, Module] = field(default_factory=dict)
    nodes: Mapping[str, Node] = field(default_factory=dict)
    assignments: Mapping[str, Assignment] = field(default_factory=dict)
    values: Mapping[str, ValueLayers] = field(default_factory=dict)
    handed: Mapping[str, str] = field(default_factory=dict)
    """The SHA-256 of each handed secret's file, by name."""
    shared_secrets: tuple[str, ...] = ()
    """The handed secrets that several environments may read."""
    rotations: Mapping[str, int] = field(default_factory=dict)
    abandon: tuple[str, ...] = ()
    cut_off: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The nodes that a rotation does not wait for, by secret ID."""
    purges: tuple[str, ...] = ()
    """The IDs of orphans to delete."""
    reveals: Mapping[str, str] = field(default_factory=dict)
    """The approver key that each secret is revealed to, by secret ID."""
    catalogues: Mapping[str, Json] = field(default_factory=dict)
    """The pin of each vendored catalogue."""
    contract_files: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The files that define each contract. Several must be equal, so none can change it alone."""
    overrides: Mapping[str, Mapping[str, bytes]] = field(default_factory=dict)
    """The override file and its source files, by module."""
    dropped_in: Mapping[At, At] = field(default_factory=dict)
    """The real location of each drop-in or override entry, by its location in the extended file."""
    vault: str | None = None
    """The vault node in the newest trust root; None before genesis."""
    next_vault: str | None = None
    """The vault node in a trust root that is awaiting signatures."""
    hosted_is_local: bool = False
    """Whether a hosted server counts as local to its node, as it did in some replayed commits."""
    broken: frozenset[str] = frozenset()
    """IDs whose files were refused (`modules/x`, `nodes/y`, `contracts/z`, `module@node`).

    Dependent checks are skipped, so that one mistake causes one refusal.
    """

    def environments(self) -> set[str]:
        return {each.environment for each in self.assignments.values()}

    def defined_modules(self) -> dict[str, Module]:
        """Return the modules that have their own files, without those derived for named instances."""
        return {name: each for name, each in self.modules.items() if each.derived_from is None}
