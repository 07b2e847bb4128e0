"""The types of a filled declaration. Secret content is wrapped in `Secret`, which never prints it."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.data.marker import Marker
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, JobSpec
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.plan.compare import ContainerFingerprint
from gitmesh.fsops import Owner
from gitmesh.trust.secret import Secret


class WithheldValue(Struct, frozen=True):
    """A value that was received but rejected. `why` explains the problem without quoting it (B12)."""

    assignment: str
    on: str
    """The provider's assignment id, or `mesh-vault`."""
    requirement: str
    why: str


class FilledFile(Struct, frozen=True):
    """A container's file. `applied` means that all its secrets take effect without a restart (D6)."""

    content: bytes | Secret
    owner: Owner | None
    """None means the user that runs gitmesh."""
    mode: int
    secret: bool
    applied: bool
    mark: str
    """A fingerprint of the declared file, which distinguishes drift from a new version."""

    def blob(self) -> bytes:
        """Return the bytes to write, exposing any secret."""
        return self.content if isinstance(self.content, bytes) else self.content.reveal()


class UnconfirmedStop(Struct, frozen=True):
    """A moved assignment that its former node has not reported as stopped. `seen` means that the node still
    reports it as present."""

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
    """A managed host directory and the state of its data.

    - `owner`, `mode`: None to take them from the image. They also apply to the subdirectories `subs`.
    - `moving`: the source of a pending move. Its node may be revoked (`lost`) or `removed` from the mesh.
    - `marker`: the data's identity, or None if the software checks that itself.
    - `fresh`: the command to start with no data.
    - `moved`: whether a commit confirms a move from another node. `came` is the last confirmed source.
    - `earlier`: the data version at the previous location, if the image cannot read it.
    - `unconfirmed`: earlier locations that may still hold the data. `left` is the last, if on this node.
    - `unstopped`: an assignment that may still write to the source.
    - `replacing`: the ID under which to set an old copy aside.
    """

    location: str
    owner: Owner | None
    mode: int | None
    subs: tuple[str, ...]
    moving: DataOrigin | None = None
    marker: Marker | None = None
    fresh: str = ""
    markers_optional: bool = False
    lost: bool = False
    moved: bool = False
    earlier: str | None = None
    came: DataOrigin | None = None
    unconfirmed: tuple[DataOrigin, ...] = ()
    left: str | None = None
    replacing: str = ""
    unstopped: UnconfirmedStop | None = None
    removed: bool = False


class FilledContainer(Struct, frozen=True):
    """A container with its holes filled. Settings without holes, such as the image, are in `spec`.

    `marks` fingerprints the configuration, excluding versions of secrets that need no restart (D6).
    """

    spec: ContainerSpec
    reads_as: Owner
    entrypoint: tuple[str, ...]
    command: tuple[str, ...]
    env: Mapping[str, str]
    env_file: FilledFile | None
    """Variables in the format of `formats.write_environment`, kept out of units and arguments."""
    files: Mapping[str, FilledFile]
    hostname: str | None
    holds_login: bool
    """Whether the environment, command or host name contains a login name."""
    marks: ContainerFingerprint
    multiline_env: Mapping[str, FilledFile] = {}
    """The secret variables that `env_file` cannot hold, by name."""

    @property
    def identity(self) -> str:
        """Return a single fingerprint of the container's whole configuration."""
        return self.marks.identity


class FilledJob(Struct, frozen=True):
    """A job, with its filled command, environment and files in `container`."""

    spec: JobSpec
    container: FilledContainer


class FilledAssignment(Struct, frozen=True):
    """A filled assignment. `digest` covers all delivered content, using secret versions, never values."""

    id: str
    spec: AssignmentSpec
    directories: Mapping[str, FilledDirectory]
    containers: Mapping[str, FilledContainer]
    jobs: Mapping[str, FilledJob]
    digest: str
    only: frozenset[str] | None = None
    """If set, the only containers that may run, because the others wait for release jobs."""


class FilledDeclaration(Struct, frozen=True):
    """The assignments that can be applied now, and those with missing or invalid values (B11).

    Assignments in `untouched` are left unchanged. Those in `awaiting_data` are stopped while an operator
    copies data from another provider; the values are instructions by requirement.
    """

    assignments: Mapping[str, FilledAssignment]
    waiting: tuple[Dependency, ...]
    withheld: tuple[WithheldValue, ...]
    untouched: frozenset[str] = frozenset()
    awaiting_data: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    stopped: Mapping[str, AssignmentSpec] = field(default_factory=dict)
    """The assignments that are declared as stopped, whether or not their values are available."""
    protected: frozenset[str] = frozenset()
    """The unit files of the volumes that must outlive their service or requirement."""

    @property
    def declared(self) -> frozenset[str]:
        """Return the ids of all declared assignments, including waiting ones, which must not be removed."""
        on_hold = {each.assignment for each in self.waiting} | {each.assignment for each in self.withheld}
        return frozenset(self.assignments) | on_hold | self.untouched | self.awaiting_data.keys()


def follows_lead(spec: AssignmentSpec) -> bool:
    """Return whether another copy runs the service's release and scheduled jobs, or may still run them."""
    return bool(spec.lead) or spec.awaits_lead


def assign_command(id_: str, options: str) -> str:
    """Return the `gitmesh assign` command that sets `options` on an existing assignment."""
    module, _, node = id_.partition("@")
    return f"gitmesh assign {module} {node} {options}"
