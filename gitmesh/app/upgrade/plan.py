"""Work out what an upgrade still has to do. Nothing is stored, so a repeated command resumes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh import __version__
from gitmesh.app.checks.check import check_checkout
from gitmesh.app.checks.stages import check_stages
from gitmesh.app.ci_files.generate import pinned_version_changes, pins_version
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.publish.base import Base, update_main
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.publish.publisher import MeshChange, require_separable
from gitmesh.app.remote.access import require_real_mesh
from gitmesh.app.status.query import status_errors
from gitmesh.app.upgrade.nodes import InspectedNode, NodeHealth, Readiness, fetch_health, inspect_node
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.bundled_jobs import has_bundled_host_jobs
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.converted_files import convert_files
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.format_versions import FIRST_RELEASE, can_read
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.grants import HOST_JOB, host_jobs, lacking_host_job_grant
from gitmesh.repo.yaml.edit import add, put
from gitmesh.text.safe import safe

COMMIT_TITLE = f"Upgrade gitmesh to {__version__}"
_CENTRAL_SEATS = ("mesh-vault", "mesh-git", "mesh-controller")
"""Their nodes write the documents that all others read, so they are upgraded last, in this order."""


class UpgradePlan(Struct, frozen=True):
    """The `nodes` in upgrade order, and the `files` to commit once all of them are ready.

    `refusals` are what the new format would refuse. Nothing is installed or committed until they are fixed.
    """

    checkout: Checkout
    nodes: list[InspectedNode]
    is_whole_mesh: bool
    files: list[str]
    refusals: tuple[Refusal, ...] = ()

    @property
    def has_changes(self) -> bool:
        is_due = bool(self.files) or any(each.state is Readiness.OUTDATED for each in self.nodes)
        return is_due and not self.refusals

    @property
    def left_behind(self) -> list[str]:
        """Return the nodes that need this version but cannot get it."""
        skipped = [each for each in self.nodes if each.obstacles]
        if self.is_whole_mesh:  # a node that was upgraded in another way does not hold back the format
            skipped = [each for each in skipped if each.version != __version__]
        return [each.name for each in skipped]

    def is_postponed(self, node: str) -> bool:
        """Return whether this central node must wait for a node that precedes it."""
        if not self.is_whole_mesh or node not in _central_nodes(self.checkout):
            return False
        order = [each.name for each in self.nodes]
        return any(order.index(each) < order.index(node) for each in self.left_behind)


def plan_upgrade(
    repo: Path | None, names: Sequence[str], on_progress: Callable[[str], None], *, dry_run: bool
) -> UpgradePlan:
    """Inspect the nodes in `names`, or else the whole mesh. Raises `CommandError`."""
    clone = OperatorClone(open_mesh(repo).folder)
    require_real_mesh(clone.folder, "upgrade")
    will_commit = not names and not dry_run
    base = update_for_upgrade(clone) if will_commit else None
    if base is None:
        clone.fetch()
    checkout = open_main(clone, base.commit if base else "origin/main")
    files, refusals = [], tuple[Refusal, ...]()
    if not names:
        changes, refusals = release_changes(checkout)
        if base:  # refuse uncommitted edits before any node changes
            require_separable(base, MeshChange(COMMIT_TITLE, changes))
        files = sorted({*changes, *(base.unfinished.paths if base else ())})
    for name in names:
        if name not in checkout.mesh.nodes and (services := matching_ids(name, checkout.mesh.assignments)):
            raise UsageError(
                f"`{name}` is a service, and `upgrade` installs gitmesh on nodes",
                f"gitmesh image update {module_of(services[0])}",
            )
        if not require_node(checkout.mesh, name).is_member:
            raise UsageError(f"`{name}` is revoked or has not enrolled", "gitmesh status")

    with status_errors(repo):
        health_by_node = fetch_health(checkout)
    nodes = []
    for name in _upgrade_order(checkout):
        if names and name not in names:
            continue
        on_progress(f"inspecting {name}")
        health = health_by_node.get(name, NodeHealth())
        nodes.append(inspect_node(checkout, name, health))
        for each in health.conditions:
            if each.severity.needs_attention:
                warn(safe(f"warning: existing problem: {each.subject} {each.message}"))
    return UpgradePlan(checkout, nodes, not names, files, refusals)


def update_for_upgrade(clone: OperatorClone) -> Base:
    """Update main, keeping the unpushed commit of an earlier upgrade."""

    def selects_version(change: CommittedChange) -> bool:
        others = {path for path in change.paths if not pins_version(path)}
        if "mesh.yaml" in others:
            converted = convert_files(change.before)
            others -= {path for path in others if _only_keeps_meaning(change, path, converted)}
        return bool(change.paths) and all(change.edits_only(path, ["gitmesh"]) for path in others)

    return update_main(clone, selects_version)


def _only_keeps_meaning(change: CommittedChange, path: str, converted: Mapping[str, bytes]) -> bool:
    """Return whether the commit only converts the file, or grants its host jobs."""
    before, after = converted.get(path, change.before.files.get(path)), change.after.files.get(path)
    if before is None or not path.startswith(("assignments/", "spreads/")):
        return path in converted and after == before
    return after in (before, _with_grant(path, before))


def open_main(clone: OperatorClone, revision: str) -> Checkout:
    """Open main at `revision`. Raise `RefusedError` if this gitmesh would downgrade the mesh."""
    checkout = open_mesh(clone.folder, revision).require_settings()
    if not can_read(__version__, checkout.mesh.gitmesh or FIRST_RELEASE):
        raise RefusedError(
            f"the mesh uses gitmesh {checkout.mesh.gitmesh}, which is newer than the local {__version__}",
            "pipx install --force .  # in a clone of that gitmesh version",
        )
    return checkout


def release_changes(main: Checkout) -> tuple[dict[str, bytes | None], tuple[Refusal, ...]]:
    """Return the edits that select this version in mesh.yaml and CI, or else the refusals that prevent them.

    Raises `RefusedError` if main cannot deploy in its present format either.
    """
    converted = convert_files(main)
    changes: dict[str, bytes | None] = {**converted, **_host_job_grants(main, converted)}
    if main.mesh.gitmesh != __version__:
        with edit_errors("mesh.yaml"):
            changes["mesh.yaml"] = put(main.files["mesh.yaml"], ["gitmesh"], __version__)
    # The second stage finds what would block every deployment after the upgrade's own.
    refusals = check_stages(main, lambda each: each.preview(changes), lambda each: each)
    if not refusals:
        return changes | pinned_version_changes(main.folder, main.commit or "HEAD"), ()
    if check_checkout(main).refusals:
        raise RefusedError(f"main does not resolve with gitmesh {__version__}", "gitmesh check")
    return {}, refusals


def _host_job_grants(main: Checkout, converted: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the assignment and spread files with `host-job`, for the jobs that are deployed or bundled."""
    lacking = lacking_host_job_grant(main.mesh)
    commit = main.deployed_commit() if lacking else None
    deployed = open_mesh(main.folder, commit, like=main).mesh if commit else None
    files = {**main.files, **converted}
    changes: dict[str, bytes] = {}
    for each in lacking:
        if each.at.file in changes:
            continue
        running = deployed.modules.get(each.module) if deployed and each.id in deployed.assignments else None
        if (running and host_jobs(running)) or has_bundled_host_jobs(main, main.mesh.modules[each.module]):
            changes[each.at.file] = _with_grant(each.at.file, files[each.at.file])
    return changes


def _with_grant(path: str, blob: bytes) -> bytes:
    with edit_errors(path):
        return add(blob, "grants", HOST_JOB)


def _upgrade_order(checkout: Checkout) -> list[str]:
    """Return the enrolled nodes by name, with the central nodes last."""
    mesh = checkout.mesh
    rank = {name: position for position, name in enumerate(_central_nodes(checkout), 1)}
    members = [name for name, node in mesh.nodes.items() if node.is_member]
    return sorted(members, key=lambda name: (rank.get(name, 0), name))


def _central_nodes(checkout: Checkout) -> list[str]:
    holders = checkout.record.holders
    return [node_of(holders[seat]) for seat in _CENTRAL_SEATS if seat in holders]
