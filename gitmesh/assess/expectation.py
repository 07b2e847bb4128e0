"""What a change is expected to achieve, and the evidence that it is judged by. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum

from msgspec import Struct

from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Condition, Reason


class ExpectedSite(Struct, frozen=True):
    """A public `url`, and the assignment of the `edge` that serves it."""

    url: str
    edge: str


class Expectation(Struct, frozen=True, kw_only=True):
    """What must be true for a change to be done. Even the empty expectation needs main to be deployed."""

    # The change itself, which later commits may replace.
    commit: str = ""
    images: Mapping[str, Mapping[str, str]] = {}
    """The images that the commit pins, by assignment and container."""
    running: Collection[str] = ()
    """The services that the commit leaves running. If a later one stops them, the change proves nothing."""

    # What the reports and probes must show.
    healthy: bool = False
    """Whether all of `names` must run without a condition, after the requested pulls and removals."""
    services: Collection[str] = ()
    """The assignments that must run the deployed version, or be stopped as declared."""
    replicas: Collection[str] = ()
    """Like `services`, but only on nodes that can start them now."""
    sites: Mapping[str, ExpectedSite] = {}
    """The sites to probe, by assignment."""
    must_serve: bool = False
    """Whether a stopped service or a site without a response is not enough."""
    reporting: Collection[str] = ()
    """The nodes that must report the deployment, unless they are unreachable."""
    removed: Collection[str] = ()
    """The copies whose nodes must confirm that they are gone."""
    providers: Collection[str] = ()
    """The providers whose nodes must have applied the deployment, because it asks something new of them."""
    paused: str = ""
    """The node that the change pauses. It must alter no service, because that may never start."""
    revoked: Collection[str] = ()
    """The nodes that the change revokes. Their loss does not count if they only had replicas."""
    restores: Mapping[str, str] = {}
    """The transfer that restores each of `services`."""
    rotated: Collection[str] = ()
    """The assignments whose secrets must have finished rotating."""
    restore_points: Collection[str] = ()
    """The assignments whose restore points a node must list."""
    first_backups: bool = False
    """Whether everything that is due needs a restore point."""
    steps: Mapping[str, str] = {}
    """Work that no report shows, by a key that `Evidence.confirmed` must contain, with a description."""

    # Which problems count.
    names: Collection[str] = ()
    """The nodes, modules and assignments whose problems count. By default, the whole mesh."""
    concerning: Collection[str] | None = None
    """Narrows those to the problems of these subjects, and those that keep a deployment from a node."""
    ignored: Collection[Reason] = ()
    tolerates_earlier: bool = False
    """Whether to leave out earlier failures of machines, certificates, secrets and `scheduled_jobs`."""
    scheduled_jobs: Collection[tuple[str, str]] = ()
    """The assignment and name of each job that an update does not run."""
    only_serving: Collection[str] = ()
    """The providers whose containers the change leaves alone, so that it cannot have broken them."""
    known_failures: Collection[Condition] = ()
    """The failed backups that the change may fix, which count only after the Unix time `fixed_by`."""
    fixed_by: int = 0
    awaits_timers: bool = True
    """Whether to wait for an unreachable node's own pull, and beyond what is usual for any other step."""
    awaits_reporting_nodes: bool = False
    """Whether, without `awaits_timers`, to wait for an unreachable node's own pull while it still reports."""

    @property
    def needs_answers(self) -> bool:
        """Return whether the services' own front pages must answer."""
        return bool(self.healthy or self.must_serve or self.sites or self.restores)


class SiteAnswer(StrEnum):
    """What a request shows about a site."""

    VERIFIED = "verified"
    """The mesh's edge answered without a server error."""
    ERROR = "error"
    """The mesh's edge answered with a server error that the module does not declare."""
    ANONYMOUS = "anonymous"
    """The answer is no error, but may come from an older edge, a CDN or another server."""
    UNFORWARDED = "unforwarded"
    """The request did not get through the operator's proxy, which waiting would not fix."""
    REJECTED = "rejected"
    """The edge does not accept the request as the operator's proxy forwards it."""
    UNREACHED = "unreached"
    """There is no answer, or an error that cannot be attributed to the service."""


class SiteProbe(Struct, frozen=True):
    """The result of one request to a site. `detail` explains any `answer` but `VERIFIED`.

    `untrusted` means that the prober does not trust the certificate. `unresolved` means that the name is not
    in DNS, so the edge's address was used. `timed_out` means that nothing answered or refused the request.
    """

    answer: SiteAnswer = SiteAnswer.VERIFIED
    detail: str = ""
    untrusted: bool = False
    unresolved: bool = False
    timed_out: bool = False


class Evidence(Struct, frozen=True):
    """The `status` from the nodes' reports, and whatever else the observer knows."""

    status: MeshStatus
    probes: Mapping[str, SiteProbe] = {}
    """The results for the expected sites, by assignment."""
    awaited: Collection[str] = ()
    """The nodes whose requested pull has not ended, so that their reports may be outdated."""
    unreachable: Mapping[str, str] = {}
    """The error of each node that could not be asked to pull."""
    is_descendant: bool = False
    """Whether the deployed commit comes after the expected one."""
    is_main_refused: bool = False
    """Whether a later commit is refused, which only matters if the change needs a further deployment."""
    began: int = 0
    """When the expected commit was first approved, or 0 if that is unknown."""
    replaced: Sequence[str] | None = ()
    """The later change that supersedes the expected commit, or None if later commits cannot be read."""
    confirmed: Collection[str] = ()
    """The expected steps that have ended."""
