"""What one node is to be: composed by the controller, read by the host (`schemas/declaration.json`).

It holds no secret: where one goes there is a hole, filled on the node. `core.model.codec` turns it into plain
JSON and back; `trust.canonical` makes the bytes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import assert_never

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.codec import DecodeError
from gitmesh.core.model.mesh import Json, Schema
from gitmesh.core.model.record import Arrival, DataOrigin, Orphan
from gitmesh.core.model.rotation import Slot
from gitmesh.core.model.wireguard import WireGuardSpec


class SecretHole(Struct, frozen=True):
    """The current value of a secret, by its id (`gitea@athens.database`); `url`: percent-encoded."""

    secret: str
    url: bool = False


class LoginHole(Struct, frozen=True):
    """What the consumer logs in with now: `<as>_a` or `<as>_b`; it changes with a rotation."""

    secret: str
    url: bool = False


class AnswerHole(Struct, frozen=True):
    """A field that only the running provider knows, for one consumer's requirement."""

    by: str
    """the provider, `umami@athens`"""
    to: str
    """the consumer's requirement, `gitea@athens.stats`"""
    field: str
    url: bool = False


Hole = SecretHole | LoginHole | AnswerHole


class TextWithHoles(Struct, frozen=True):
    """Text with at least one hole. In JSON a list of strings and `{"secret": id}`, `{"login": id}`,
    `{"answer": {"by", "for", "field"}}`, each with `"encode": "url"` where it stands in a URL."""

    pieces: tuple[str | Hole, ...]

    def encode_json(self) -> Json:
        """The list."""
        return [piece if isinstance(piece, str) else _hole_to_json(piece) for piece in self.pieces]

    @classmethod
    def decode_json(cls, value: Json, where: str) -> TextWithHoles:
        """From the list. Raises `DecodeError`."""
        if not isinstance(value, list) or not any(isinstance(piece, dict) for piece in value):
            raise DecodeError(f"{where}: expected text with holes")
        return cls(tuple(piece if isinstance(piece, str) else _hole(piece, where) for piece in value))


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


def _hole(value: Json, where: str) -> Hole:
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
"""Text that the node fills: plain, or with holes."""


def holes(text: FillableText) -> tuple[Hole, ...]:
    """The holes of `text`, in order."""
    return () if isinstance(text, str) else tuple(each for each in text.pieces if not isinstance(each, str))


class FileSpec(Struct, frozen=True):
    """A file given to a container, bind-mounted at its path. `format` text or a structured format.

    For text `text`; else `tree`, a JSON value whose texts with holes stand in `holes` by JSON pointer
    (the tree has null there). `content` is base64 for a file copied verbatim from beside the module.
    `secret`: at least one hole is a secret; its mode is 0400 unless the module says another.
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
    """`location` is a path of the host, or `volume:<assignment's as>-<name>`."""

    location: str
    read_only: bool = False
    kind: str = "directory"
    """directory, volume, access, device"""


class PublishSpec(Struct, frozen=True):
    """A published port: `address` is the one of the node it binds to (private for mesh, 127.0.0.1 for
    local, 0.0.0.0 for public)."""

    address: str
    port: int
    listens: int
    protocol: str
    reach: str


class ContainerSpec(Struct, frozen=True):
    """A container. `plain` is copied from the module (shm, stop, limits, after, …)."""

    image: str
    user: str | None = None
    reads_as: str = "0:0"
    entrypoint: tuple[FillableText, ...] = ()
    command: tuple[FillableText, ...] = ()
    env: Mapping[str, FillableText] = field(default_factory=dict)
    env_file: Mapping[str, FillableText] = field(default_factory=dict)
    files: Mapping[str, FileSpec] = field(default_factory=dict)
    folders: tuple[str, ...] = ()
    """folders with a file for each consumer: they are mounted whole, so that files come and go in them"""
    mounts: Mapping[str, MountSpec] = field(default_factory=dict)
    publish: tuple[PublishSpec, ...] = ()
    hostname: FillableText | None = None
    health: Json = None
    plain: Mapping[str, Json] = field(default_factory=dict)

    @property
    def in_host_network(self) -> bool:
        """Whether it has the machine's network, and none of its own."""
        return self.plain.get("network") == "host"


def in_folder(container: ContainerSpec, path: str) -> bool:
    """Whether a file lies in a folder that is mounted whole."""
    return path.rpartition("/")[0] in container.folders


def registry_of(image: str) -> str:
    """The host that an image comes from: `docker.io` where its name says none."""
    first, slash, _ = image.partition("/")
    named = bool(slash) and ("." in first or ":" in first or first == "localhost")
    return first if named else "docker.io"


def qualify_image(image: str) -> str:
    """An image with the registry that a short name stands for, so that no machine's settings choose it."""
    host = registry_of(image)
    rest = image.removeprefix(f"{host}/")
    return f"{host}/library/{rest}" if host == "docker.io" and "/" not in rest else f"{host}/{rest}"


class JobSpec(Struct, frozen=True):
    """A job: `where` in, like, host; on the host the command is its program."""

    schedule: str
    where: str
    container: str | None
    spec: ContainerSpec


class DirectorySpec(Struct, frozen=True):
    """A directory that the host makes and keeps. `subs` are made below it with the same owner. `moving` is
    where its data was before, until a commit says that it is here (G8). `was` is the first name of a renamed
    requirement. `begun` counts how often a commit said that it begins anew: an empty one is taken for a new
    one once for each, and else for one that lost its content. `lost`: the node that it is `moving` from is
    revoked, so that its data comes from a backup. `moved`: a commit said that its data has come from another
    node, so that it is missed where it is not there. `earlier` is the version at its last place, where the
    image does not read that. `came` is its last arrival from another node; `lost` speaks of that one while it
    is not moving. `unconfirmed` are the places before its last one, which its data may never have left, the
    latest first; `left` is the last one, where that is on this node, which may never have seen it `moving`.
    Without `owner` and `mode` its image tells them."""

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


class ConsumerSpec(Struct, frozen=True):
    """A provider's entry for one consumer's requirement (B20)."""

    to: str
    """the requirement, `gitea@athens.database`"""
    as_: str
    node: str
    address: str
    asks: Mapping[str, Json] = field(default_factory=dict)
    serves: Mapping[str, FillableText] = field(default_factory=dict)
    secret: str | None = None
    """the credential's id, where there is one"""
    login: FillableText | None = None
    """the login field as the consumer presents it"""
    answers: tuple[str, ...] = ()
    begun: int = 0
    """how often a commit said that its resource begins anew, as for a directory"""
    moved: bool = False
    """whether a commit said that its data is there, so that one that is not there is missed and not made"""
    awaits: bool = False
    """whether its resource is still to come, with its data, from the provider before: none is made meanwhile,
    which would be taken for it"""
    had: int | None = None
    """how often that was when its provider got this machine or name: it had its resource by then, and has one
    made anew only where a commit says so again; None where it had none"""


class AccountSpec(Struct, frozen=True):
    """A node's account on the mesh's git repository: the key it signs in with, an OpenSSH public key
    without a comment. `vault`: the vault's refs are its own too."""

    key: str
    vault: bool = False


class AccountsSpec(Struct, frozen=True):
    """The accounts that the mesh asks of whoever holds `mesh-git` (C6), by node. They are written to
    `authorized_keys` in the folder `keys`."""

    keys: str
    nodes: Mapping[str, AccountSpec] = field(default_factory=dict)


class ProvisionSpec(Struct, frozen=True):
    """A provision this node gives: how to reach the backend, and for whom."""

    adapter: str | None = None
    address: str | None = None
    port: int | None = None
    location: str | None = None
    login: str | None = None
    admin: str | None = None
    """the id of the administrator's secret"""
    options: Mapping[str, Json] = field(default_factory=dict)
    consumers: tuple[ConsumerSpec, ...] = ()
    accounts: AccountsSpec | None = None
    """of nodes, where this is the mesh's git"""
    left: Mapping[str, str] = field(default_factory=dict)
    """by the identity of a consumer that left and whose data it keeps, the requirement that this was for:
    nobody signs in as it any more, whatever a restored backup says"""
    purged: Mapping[str, str] = field(default_factory=dict)
    """the same of those whose data was purged"""


class AssignmentSpec(Struct, frozen=True):
    """One assignment of the node."""

    as_: str
    directories: Mapping[str, DirectorySpec] = field(default_factory=dict)
    """by the requirement's name"""
    containers: Mapping[str, ContainerSpec] = field(default_factory=dict)
    jobs: Mapping[str, JobSpec] = field(default_factory=dict)
    provides: Mapping[str, ProvisionSpec] = field(default_factory=dict)
    needs: tuple[str, ...] = ()
    """the providers whose credential or answer it waits for; they are started first"""
    checks: Mapping[str, CheckSpec] = field(default_factory=dict)
    """by requirement: how this reader authenticates"""
    moving: Mapping[str, str] = field(default_factory=dict)
    """by requirement: the provider that its data still is at, until a commit says that it moved; nothing is
    started on the new one before. Its own provider, where a move is taken back that may never have
    happened"""
    bring: Mapping[str, str] = field(default_factory=dict)
    """by requirement of `moving`: the command that a person runs to bring it over, where there is one. Also
    by one that a commit says moved, until it works there; empty where there is no command"""
    ran_as: tuple[str, ...] = ()
    """its ids on other machines, which have to report that it stopped before its data is taken for here"""
    stamps: Mapping[str, StampSpec] = field(default_factory=dict)
    """by requirement of `bring` whose provider has an older copy"""
    upgrade_images: tuple[str, ...] = ()
    """images that migrate its data; the node records when it starts one"""
    abandoned_images: tuple[str, ...] = ()
    """images of reverted upgrades; the node does not apply the assignment if it has started one"""

    @property
    def runs(self) -> tuple[ContainerSpec, ...]:
        """All that it runs: its containers, then its jobs."""
        return (*self.containers.values(), *(job.spec for job in self.jobs.values()))


class StampSpec(Struct, frozen=True):
    """What tells a database that was brought over from the one of an earlier stay: the `stamp` that the copy
    leaves on it, and the `command` that leaves it on one that came in another way."""

    stamp: str
    command: str


class CheckSpec(Struct, frozen=True):
    """How a reader confirms a credential: with `check`, presenting `fields` of the contract."""

    check: str
    secret: str
    fields: Mapping[str, FillableText] = field(default_factory=dict)


class SecretSpec(Struct, frozen=True):
    """A secret that this node receives: what its values are held against (as narrowed).

    `role`: present (reads it), apply (its provisioner sets it), own (the module's own).
    """

    assignment: str
    """the consumer's assignment"""
    field: str
    schema: Schema
    role: str
    takes: str
    by: str | None = None
    """the provider assignment that applies it, None for a module's own"""
    logins: tuple[str, str] | None = None

    def login(self, slot: Slot) -> str | None:
        """What signs in with the value in `slot`; None where the mesh gives no login."""
        return None if self.logins is None else self.logins[0 if slot == "a" else 1]


class AnswersSpec(Struct, frozen=True):
    """What a provider answers for a consumer of this node: `node` signs it, each field against its schema."""

    by: str
    node: str
    fields: Mapping[str, Schema]
    generation: int = 0
    """counts up where a commit accepts what is answered now in place of what was taken (B12)"""


class RegistrySpec(Struct, frozen=True):
    """How a registry of images is reached: pulled from `mirror` instead, and with `credential`
    (`USER:PASSWORD`)."""

    mirror: str | None = None
    credential: FillableText | None = None


class Declaration(Struct, frozen=True):
    """Everything one node is to be."""

    mesh: str
    """the mesh's id"""
    name: str
    """the mesh's name"""
    node: str
    address: str
    root: str
    hosts: Mapping[str, str] = field(default_factory=dict)
    """private name to address, of every node"""
    assignments: Mapping[str, AssignmentSpec] = field(default_factory=dict)
    secrets: Mapping[str, SecretSpec] = field(default_factory=dict)
    answers: Mapping[str, AnswersSpec] = field(default_factory=dict)
    """by the consumer's requirement"""
    registries: Mapping[str, RegistrySpec] = field(default_factory=dict)
    """by the host that images name, as far as this node pulls from it"""
    purging: Mapping[str, Orphan] = field(default_factory=dict)
    """by its id, the orphaned data of this node that an operator has removed for good (D5)"""
    gitmesh: str | None = None
    """the release of gitmesh that it is to run, if the mesh says one"""
    wireguard: WireGuardSpec | None = None
    """where its address is on the mesh's own network"""
    renamed: Mapping[str, str] = field(default_factory=dict)
    """by a node's earlier name, the one that it has now"""

    @property
    def addresses(self) -> Mapping[str, str]:
        """`hosts` with the earlier names, by which consumers go on until a renamed provider has answered."""
        domain = f"{self.name}.internal"
        earlier = {f"{old}.{domain}": self.hosts.get(f"{new}.{domain}") for old, new in self.renamed.items()}
        return {**{name: address for name, address in earlier.items() if address}, **self.hosts}


def assignment_holes(spec: AssignmentSpec) -> Iterator[Hole]:
    """Every hole of what an assignment runs, in order."""
    for container in spec.runs:
        yield from container_holes(container)


def container_holes(container: ContainerSpec) -> Iterator[Hole]:
    """Every hole of a container, in order."""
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
    """Every hole of a file, in order."""
    for text in (file.text, *file.holes.values()):
        yield from holes(text)


def sole_secret(file: FileSpec) -> SecretHole | None:
    """The secret that is all of a file, byte for byte; None where anything else is in it."""
    found = holes(file.text)
    alone = file.format == "text" and not isinstance(file.text, str) and len(file.text.pieces) == 1
    return found[0] if alone and isinstance(found[0], SecretHole) and not found[0].url else None


def has_embedded_secret(spec: AssignmentSpec, secret: str) -> bool:
    """Whether an assignment has a secret anywhere but as the whole of a file, so that it has to be text."""
    others = [
        replace(each, files={path: file for path, file in each.files.items() if sole_secret(file) is None})
        for each in spec.runs
    ]
    found = (hole for each in others for hole in container_holes(each))
    return any(isinstance(hole, SecretHole) and hole.secret == secret for hole in found)


MESH = "mesh"
"""The name that no module has."""
