"""Work out what an upgrade still has to do. Nothing is stored, so a repeated command resumes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh import __version__
from gitmesh.app.checks.check import check_checkout
from gitmesh.app.checks.stages import check_stages
from gitmesh.app.ci_files.generate import pinned_version_changes
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.publish.base import update_main
from gitmesh.app.publish.publisher import MeshChange, require_separable
from gitmesh.app.remote.access import require_real_mesh
from gitmesh.app.status.query import status_errors
from gitmesh.app.upgrade.intended_errors import find_intended_errors, page_scripts
from gitmesh.app.upgrade.nodes import InspectedNode, NodeHealth, Readiness, fetch_health, inspect_node
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.converted_files import upgrade_changes
from gitmesh.app.workspace.deploy_files import deploy_files
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.format_versions import can_read
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.revision import altered_revisions, read_revisions
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.repo.conversions.old_meshes import RETIRED_FILES
from gitmesh.text.safe import safe

COMMIT_TITLE = f"Upgrade gitmesh to {__version__}"
_CENTRAL_SEATS = ("mesh-vault", "mesh-git", "mesh-controller")
"""Their nodes write the documents that all others read, so they are upgraded last, in this order."""


class UpgradePlan(Struct, frozen=True):
    """The `nodes` in upgrade order, and the `files` to commit once all of them are ready.

    `refusals` are what the new format would refuse. `pending` are the services whose earlier changes are
    not deployed yet, and would be with the upgrade.
    """

    checkout: Checkout
    nodes: list[InspectedNode]
    is_whole_mesh: bool
    files: list[str]
    refusals: tuple[Refusal, ...] = ()
    pending: Sequence[str] = ()
    intended_errors: Mapping[str, int] = {}
    """The server error that the commit declares for the front page of each of these modules."""

    @property
    def volumes(self) -> list[str]:
        """Return the volumes of the services, if the mesh is upgraded. Nobody may have chosen them."""
        mesh = self.checkout.mesh
        services = (each for each in mesh.assignments.values() if each.module in mesh.modules)
        return sorted(
            f"{service.id}.{each.name}"
            for service in (services if "mesh.yaml" in self.files else ())
            for each in used_requirements(mesh, service)
            if each.contract == "volume" and not service.disposable
        )

    @property
    def has_changes(self) -> bool:
        is_due = bool(self.files) or any(each.state is Readiness.OUTDATED for each in self.nodes)
        return is_due and not self.is_blocked

    @property
    def is_blocked(self) -> bool:
        """Return whether something must be fixed first. Until then, no node is touched."""
        return bool(self.refusals or self.left_behind)

    @property
    def left_behind(self) -> list[str]:
        """Return the nodes that need this version but cannot get it."""
        skipped = [each for each in self.nodes if each.obstacles]
        if self.is_whole_mesh:  # a node that was upgraded in another way does not hold back the format
            skipped = [each for each in skipped if each.version != __version__]
        return [each.name for each in skipped]


def plan_upgrade(
    repo: Path | None, names: Sequence[str], on_progress: Callable[[str], None], *, dry_run: bool
) -> UpgradePlan:
    """Inspect the nodes in `names`, or else the whole mesh. Raises `CommandError`."""
    clone = OperatorClone(open_mesh(repo).folder)
    require_real_mesh(clone.folder, "upgrade")
    will_commit = not names and not dry_run
    base = update_main(clone) if will_commit else None
    if base is None:
        clone.fetch()
    checkout = open_main(clone, base.commit if base else "origin/main")
    changes: dict[str, bytes | None] = {}
    refusals: tuple[Refusal, ...] = ()
    if not names:
        changes, refusals = release_changes(checkout, {})
        if base:  # refuse uncommitted edits before any node changes
            require_separable(base, MeshChange(COMMIT_TITLE, changes))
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
    nodes, scripts = [], {} if names or refusals else page_scripts(checkout)
    for name in _upgrade_order(checkout):
        if names and name not in names:
            continue
        on_progress(f"inspecting {name}")
        health = health_by_node.get(name, NodeHealth())
        nodes.append(inspect_node(checkout, name, health, scripts.get(name, "")))
        for each in health.conditions:
            if each.severity.needs_attention:
                warn(safe(f"warning: existing problem: {each.subject} {each.message}"))
    pending = [] if names or refusals else _pending_services(checkout, health_by_node)
    errors = {} if names or refusals else find_intended_errors(checkout, nodes, health_by_node)
    if errors:
        changes, refusals = release_changes(checkout, errors)
        if base:
            require_separable(base, MeshChange(COMMIT_TITLE, changes))
    return UpgradePlan(
        checkout,
        nodes,
        not names,
        sorted(changes),
        refusals=refusals,
        pending=pending,
        intended_errors=errors,
    )


def _pending_services(main: Checkout, health_by_node: Mapping[str, NodeHealth]) -> list[str]:
    """Return the services that a rollout holds back, or that main has changed since the deployment."""
    conditions = (each for health in health_by_node.values() for each in health.conditions)
    pending = {each.subject for each in conditions if each.reason is Reason.AWAITS_ROLLOUT}
    if (commit := main.deployed_commit()) not in (None, main.commit):
        old = deploy_files(open_mesh(main.folder, commit, like=main))
        new = deploy_files(main.with_files(upgrade_changes(main)))
        pending.update(altered_revisions(read_revisions(old), read_revisions(new)))
    return sorted(pending)


def open_main(clone: OperatorClone, revision: str) -> Checkout:
    """Open main at `revision`. Raise `RefusedError` if this gitmesh would downgrade the mesh."""
    checkout = open_mesh(clone.folder, revision).require_settings()
    if checkout.mesh.gitmesh and not can_read(__version__, checkout.mesh.gitmesh):
        raise RefusedError(
            f"the mesh uses gitmesh {checkout.mesh.gitmesh}, which is newer than the local {__version__}",
            "pipx install --force .  # in a clone of that gitmesh version",
        )
    return checkout


def release_changes(
    main: Checkout, intended_errors: Mapping[str, int]
) -> tuple[dict[str, bytes | None], tuple[Refusal, ...]]:
    """Return the edits that select this version in mesh.yaml and CI, or else the refusals that prevent them.

    Raises `RefusedError` if main cannot deploy in its present format either.
    """
    changes = upgrade_changes(main, intended_errors)
    # The second stage finds what would block every deployment after the upgrade's own.
    refusals = check_stages(main, lambda each: each.preview(changes), lambda each: each)
    if not refusals:
        commit = main.commit or "HEAD"
        retired = OperatorClone(main.folder).git("ls-tree", "--name-only", commit, *RETIRED_FILES).split()
        return changes | dict.fromkeys(retired) | pinned_version_changes(main.folder, commit), ()
    if check_checkout(main).refusals:
        raise RefusedError(f"main does not resolve with gitmesh {__version__}", "gitmesh check")
    return {}, refusals


def _upgrade_order(checkout: Checkout) -> list[str]:
    """Return the enrolled nodes by name, with the central nodes last."""
    mesh, holders = checkout.mesh, checkout.record.holders
    rank = {node_of(holders[seat]): at for at, seat in enumerate(_CENTRAL_SEATS, 1) if seat in holders}
    members = [name for name, node in mesh.nodes.items() if node.is_member]
    return sorted(members, key=lambda name: (rank.get(name, 0), name))
