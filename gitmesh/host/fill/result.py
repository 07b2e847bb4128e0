"""What filling a declaration gives: everything to write and run, secrets in a type that shows nothing."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, JobSpec
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.marker import Marker
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.plan.compare import ContainerFingerprint
from gitmesh.fsops import Owner
from gitmesh.trust.secret import Secret


class WithheldValue(Struct, frozen=True):
    """A value that came and is not delivered: `why` says what is wrong with it, never what it is (B12)."""

    assignment: str
    on: str
    """the provider's assignment, or `mesh-vault`"""
    requirement: str
    why: str


class FilledFile(Struct, frozen=True):
    """A file for a container. `applied`: each secret in it is one that is taken without a restart (D6)."""

    content: bytes | Secret
    owner: Owner | None
    """None: of who runs"""
    mode: int
    secret: bool
    applied: bool
    mark: str
    """changes with what is written, and tells an edited file from a new version of it"""

    def blob(self) -> bytes:
        """The bytes to write."""
        return self.content if isinstance(self.content, bytes) else self.content.reveal()


class UnconfirmedStop(Struct, frozen=True):
    """An assignment on a machine that was left, which has not reported its end. `seen`: it reports that it
    still has it."""

    assignment: str
    seen: bool

    def __str__(self) -> str:
        node = node_of(self.assignment)
        return (
            f"{node} has not reported that {self.assignment} stopped, so do not copy the data yet; let "
            f"{node} pull, and resume it if it is paused; if that machine is permanently gone: gitmesh node "
            f"revoke {node}"
        )


class FilledDirectory(Struct, frozen=True):
    """A directory of the host, and the paths below it that are made alike; `moving` is where its data was.

    `lost`: that node is revoked. `marker` says whose its content is; None where its software knows that by
    itself. `fresh` is the command that has a commit say that it begins anew; empty where the mesh's formats
    can't. `moved`: its data is said to have come from another node. `earlier` is the version at its
    last place, where the image does not read that. `came` is where it was last said to have come from.
    `unconfirmed` are earlier places that it may never have left, and `left` is the last, if on this node.
    `unstopped`: who may still write to what is to come here. Without `owner` and `mode` its image tells them.
    `removed`: the mesh no longer has the node that it is `moving` from.
    """

    location: str
    owner: Owner | None
    mode: int | None
    subs: tuple[str, ...]
    moving: DataOrigin | None = None
    marker: Marker | None = None
    fresh: str = ""
    lost: bool = False
    moved: bool = False
    earlier: str | None = None
    came: DataOrigin | None = None
    unconfirmed: tuple[DataOrigin, ...] = ()
    left: str | None = None
    unstopped: UnconfirmedStop | None = None
    removed: bool = False


class FilledContainer(Struct, frozen=True):
    """A container with every text filled. What has no text (image, mounts, publish, …) stands in `spec`.

    `marks` are what it is made of, without the versions of applied secrets (D6); it runs as its `identity`.
    """

    spec: ContainerSpec
    reads_as: Owner
    entrypoint: tuple[str, ...]
    command: tuple[str, ...]
    env: Mapping[str, str]
    env_file: FilledFile | None
    """in the dialect of `formats.write_env`; not shown by inspect"""
    files: Mapping[str, FilledFile]
    hostname: str | None
    holds_login: bool
    """whether its environment, command or name says what a consumer logs in with"""
    marks: ContainerFingerprint

    @property
    def identity(self) -> str:
        """One mark of all that it is made of."""
        return self.marks.identity


class FilledJob(Struct, frozen=True):
    """A job; its command, environment and files are those of `container`."""

    spec: JobSpec
    container: FilledContainer


class FilledAssignment(Struct, frozen=True):
    """One assignment, complete. `digest` changes with anything that is delivered of it; it is made of
    versions, never of secrets' values."""

    id: str
    spec: AssignmentSpec
    directories: Mapping[str, FilledDirectory]
    containers: Mapping[str, FilledContainer]
    jobs: Mapping[str, FilledJob]
    digest: str


class FilledDeclaration(Struct, frozen=True):
    """What can be applied now; of an assignment that waits or holds a bad value nothing is here (B11).

    `alone` are those that are left as they are, whatever is declared of them. `resting` are to be stopped,
    while a person brings their data from another provider: by requirement, what there is to do.
    """

    assignments: Mapping[str, FilledAssignment]
    waiting: tuple[Dependency, ...]
    withheld: tuple[WithheldValue, ...]
    alone: frozenset[str] = frozenset()
    resting: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    @property
    def declared(self) -> frozenset[str]:
        """Every assignment of the declaration, those that wait included: none of them leaves the node."""
        on_hold = {each.assignment for each in self.waiting} | {each.assignment for each in self.withheld}
        return frozenset(self.assignments) | on_hold | self.alone | self.resting.keys()


def assign_command(id_: str, more: str) -> str:
    """The command that has a commit say something of an assignment that is there."""
    module, _, node = id_.partition("@")
    return f"gitmesh assign {module} {node} {more}"
