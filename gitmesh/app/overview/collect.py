"""Collect the web overview's data from git, without contacting any node."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import islice, zip_longest
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.checks.trust_changes import with_trust_changes
from gitmesh.app.overview.recent_history import recent_history
from gitmesh.app.status.mesh_status import status_of
from gitmesh.app.status.pinned_tags import with_pinned_tags
from gitmesh.app.status.published import PublishedMesh, fetch_with_reports
from gitmesh.app.status.query import status_errors
from gitmesh.app.workspace.origin import open_origin
from gitmesh.assess.history import HistoryEntry
from gitmesh.assess.overview import Overview
from gitmesh.assess.what_if import private_queues
from gitmesh.core.model import size_limits
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.plan.mesh_plan import MeshPlan, plan_mesh
from gitmesh.core.plan.stages import RolloutPlan
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.deploy.audit import input_record
from gitmesh.deploy.history import PastDeploy, deploys_by_commit
from gitmesh.deploy.publish import fetch_main
from gitmesh.deploy.remote_state import Origin
from gitmesh.repo.git.log import commits
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.transport import RepoError, fetch
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.report.web.model import DeployedChange, MeshSnapshot
from gitmesh.trust.documents import WHOLE_REF
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.people import CONTROLLER, People, display_key

_MAX_CHANGES = 10
_MAX_PLANNED_ASSIGNMENTS = 1000
"""Each plan resolves the whole mesh twice, so a large mesh gets plans for fewer of its past changes."""


def collect_snapshot(
    repo: Path | None,
    credentials: Path | None,
    previous: MeshSnapshot | None = None,
    on_progress: Callable[[str], None] = lambda _: None,
) -> MeshSnapshot:
    """Fetch the mesh's state, reusing `previous` if nothing was deployed since. Raises `CommandError`."""
    with status_errors(repo):
        on_progress("reading the nodes' reports")
        published = fetch_with_reports(repo, credentials)
        overview = Overview.of(with_pinned_tags(status_of(published, credentials), published.checkout))
        if previous and previous.digest == published.head.deploy_sha256:
            return replace(previous, overview=overview)
        on_progress("reading recent deploys")
        origin = open_origin(published.checkout.folder, None, credentials, published.now, restored=False)
        # A separate cache keeps a running server from blocking `approve` and `deploy`.
        origin = replace(origin, cache=origin.cache.with_name("overview.git"))
        history = _HistoryReader(origin, published)
        declarations = published.declarations().values()
        with origin.lock():
            return MeshSnapshot(
                overview=overview,
                digest=published.head.deploy_sha256,
                record=published.record,
                changes=origin.with_cache_repair(history.fetch_changes),
                history=history.entries,
                resolution=history.current_resolution(),
                active=[each for each in sorted(published.nodes()) if published.is_active(each)],
                queues=[queue for each in declarations for queue in private_queues(each.assignments)],
            )


class _HistoryReader:
    """Describes past deploys. A rewritten or truncated history loses details, but never the status."""

    def __init__(self, origin: Origin, published: PublishedMesh) -> None:
        self.origin, self.published = origin, published
        self.commit = published.head.approval.source.commit
        self.meshes: dict[str, Mesh] = {}
        self.current: Resolution | None = None
        self.entries: Sequence[HistoryEntry] = ()

    def fetch_changes(self) -> list[DeployedChange]:
        origin, published, head = self.origin, self.published, self.published.head
        fetch_main(origin.cache, origin.url, origin.access)
        tip = fetch(origin.cache, origin.url, [WHOLE_REF], access=origin.access).get(WHOLE_REF)
        self.entries = recent_history(origin.cache, tip, head.approval.seq, published.record) if tip else ()
        # The clone's roots anchor the chain, and the branch supplies any that the clone has not pulled.
        files = {**published.branch, **published.checkout.files}
        roots = {path: blob for path, blob in files.items() if path.startswith("trust/")}
        groups = list(islice(deploys_by_commit(origin, tip, head, roots), _MAX_CHANGES + 1)) if tip else []
        if not groups:
            seq = head.deploy.seq
            return [DeployedChange(first=seq, last=seq, issued=head.deploy.issued, commit=self.commit)]
        plans = max(1, _MAX_PLANNED_ASSIGNMENTS // (len(published.record.assignments) + 1))
        return [
            self._describe(group, older[0].head.approval.source.commit if older else "", number < plans)
            for number, (group, older) in enumerate(zip_longest(groups[:_MAX_CHANGES], groups[1:]))
        ]

    def current_resolution(self) -> Resolution | None:
        with suppress(RepoError):
            return self.current or resolve(self._mesh_at(self.commit), self.published.record)
        return None

    def _describe(self, deploys: Sequence[PastDeploy], base: str, with_plan: bool) -> DeployedChange:
        first, plan = deploys[-1], None
        commit = first.head.approval.source.commit
        if with_plan and (base or not first.head.deploy.prev):
            with suppress(RepoError, VerificationError):
                plan = self._plan(first, base)
        return DeployedChange(
            first=first.head.deploy.seq,
            last=deploys[0].head.deploy.seq,
            issued=first.head.deploy.issued,
            commit=commit,
            base=base,
            commits=commits(self.origin.cache, base, commit),
            approvers=self._approvers(first),
            plan=plan,
        )

    def _approvers(self, deploy: PastDeploy) -> Mapping[str, str]:
        """Name the signers as the approved commit did, because keys can change owners."""
        owners = {CONTROLLER: deploy.head.trusted.root.roles.deployer.keys}
        with suppress(RepoError):
            files = open_tree(self.origin.cache, deploy.head.approval.source.commit).files
            owners = {**People.read(files).keys, **owners}
        return {display_key(key): People(owners).owner_of(key) for key in deploy.signers}

    def _plan(self, deploy: PastDeploy, base: str) -> MeshPlan | None:
        """Return the plan as `approve` showed it, or None if either commit no longer resolves."""
        files = read_files(self.origin.cache, deploy.at.commit, size_limits.RECORD)
        record, _ = input_record(self.origin, deploy.at, deploy.head, files)
        commit = deploy.head.approval.source.commit
        mesh = self._mesh_at(commit)
        before = resolve(self._mesh_at(base) if base else replace(mesh, assignments={}), record)
        after = resolve(mesh, record)
        if (commit, after.record) == (self.commit, self.published.record):
            self.current = after
        if mesh.broken or before.mesh.broken or not before.complete or after.refusals:
            return None
        # Two commits cannot tell a revert from a new change, so the pages take stages from the deploy.
        plan = replace(plan_mesh(before, after), rollout=RolloutPlan())
        if not base:
            return plan
        return with_trust_changes(
            plan, *(open_tree(self.origin.cache, each).files for each in (base, commit))
        )

    def _mesh_at(self, commit: str) -> Mesh:
        if commit not in self.meshes:
            checkout, files = self.published.checkout, open_tree(self.origin.cache, commit).files
            same = files == checkout.files
            self.meshes[commit] = checkout.mesh if same else load(files, checkout.cache)[0]
        return self.meshes[commit]
