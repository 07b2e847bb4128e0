"""Plan the two commits that remove a lost node, and check that both would deploy.

The first commit revokes the node and requests the restores, which stay pending while their data is on a
revoked node. It therefore records the points that the operator confirmed. The second one moves the services,
and restores those that were already moving away.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from datetime import datetime

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.stages import check_stages
from gitmesh.app.checks.unused_settings import read_spreads
from gitmesh.app.edits.allowances import allow_drop, clear_spent_allowances
from gitmesh.app.edits.lost_data import (
    LogFinder,
    LostService,
    clear_confirmations,
    plan_lost_services,
    restore_services,
)
from gitmesh.app.edits.lost_logs import SavedLog, requested_logs
from gitmesh.app.edits.lost_moves import (
    ReturnedMove,
    call_off,
    later_commands,
    unarrived_data,
    with_moves_cancelled,
)
from gitmesh.app.edits.refused_services import mark_refused
from gitmesh.app.edits.request_edits import rename_in_requests
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.keys.node_token import NodeFile
from gitmesh.app.nodes.lifecycle import revoke_node
from gitmesh.app.remove_node.removal import Removal, move_services
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.receipts import pending_restore
from gitmesh.core.model.backup import Point
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import LOST_ORPHANS, RestoreRequest
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.resolve.backups import dumped_requirements
from gitmesh.core.resolve.checks.transfer_checks import restorable_data
from gitmesh.repo.yaml.edit import put

PointChooser = Callable[[str], Point | None]
"""A function that returns the point to which an assignment returns, if it has one."""
_NEEDS_ALLOWANCE = {Code.DROP_UNSAID, Code.PROVIDER_IN_USE}


class LossPlan(Struct, frozen=True):
    """The mesh `before` the removal of a lost node, and after each commit. Each has its parent's record."""

    before: Checkout
    revoked: Checkout
    restored: Checkout
    services: Sequence[LostService]
    skipped: Mapping[str, str]
    """The assignments that are neither moved nor restored, each with a line that says why."""
    refusals: Sequence[Refusal]
    returned: Sequence[ReturnedMove] = ()
    unarrived: Sequence[LostService] = ()
    """The `services` whose data was leaving the node. The first commit records nothing about them."""

    @property
    def needs_consent(self) -> bool:
        """Return whether main lacks the first commit, or a part of it."""
        return self.revoked.files != self.before.files


def plan_loss(
    removal: Removal,
    choose_point: PointChooser,
    *,
    find_logs: LogFinder = lambda *_: {},
    wants_latest: Callable[[str], bool] = lambda _: False,
    returned: Sequence[ReturnedMove] = (),
) -> LossPlan:
    """Return what remains to be done, without the services that would be refused. Raises `CommandError`.

    `wants_latest` tells whether an assignment gets its latest database. The `returned` moves are called off.
    """
    before = with_next_record(removal.checkout)
    revoked = _with_node_revoked(replace(removal, checkout=before))
    revoked = call_off(revoked, returned)
    deployed = _once_deployed(removal, revoked)
    unarrived = unarrived_data(deployed.checkout, [removal.old])
    services = _affected_services(deployed, choose_point, find_logs, _left_behind(removal) | unarrived)
    services = [each.with_latest_database() if wants_latest(each.id) else each for each in services]
    ending = {*removal.merged, *(each.id for each in removal.assignments if each.spread)}
    skipped = {
        each.id: f"{each.id}: {removal.target_of(each.id)} already exists; repeat this with another --to"
        for each in services
        if each.stranded and each.id not in ending
    }

    def plan_for(planned: Sequence[LostService]) -> LossPlan:
        """Leave refused services where they are, so that a later run can recover them."""
        refused = {each.id: _describe_refused(each, deployed) for each in planned if each.refused}
        chosen = [each for each in planned if not each.refused]
        late = [each for each in chosen if any(id_ == each.id for id_, _ in unarrived)]
        return _checked_plan(replace(removal, checkout=before), revoked, chosen, late, skipped | refused)

    movable = [each for each in services if not each.stranded]
    plan = plan_for(mark_refused(movable, lambda planned: plan_for(planned).refusals))
    return replace(plan, returned=returned)


def _describe_refused(service: LostService, removal: Removal) -> str:
    """A later run finds only the services that are still assigned to the lost node."""
    later = f"run: {later_commands(service, removal.checkout.record)}"
    if node_of(service.id) == removal.old:
        later = "fix that, and repeat this command"
    return f"{service.id} is skipped: {service.refused}; to restore it, {later}"


def _once_deployed(removal: Removal, revoked: Checkout) -> Removal:
    return replace(removal, checkout=with_moves_cancelled(with_next_record(revoked), [removal.old]))


def with_next_record(checkout: Checkout) -> Checkout:
    """Return the checkout with the record that it publishes. Transfers stay open: a lost node ends none."""
    return replace(checkout, record=checkout.resolve()[0].record)


def _with_node_revoked(removal: Removal) -> Checkout:
    """Return the mesh with the old node revoked, its successor named, and its orphans forgotten."""
    before, node = removal.checkout, removal.node
    after = before.with_files(revoke_node(before, node.name, lost=True).changes)
    after = replace(removal, checkout=after).with_successor()
    if node.state == "revoked" and node.successor:  # the removal has begun
        return after
    file = NodeFile(node.name, after.files[node.at.file]).put({LOST_ORPHANS: before.record.next_orphan})
    return after.with_files({file.path: file.blob})


def _checked_plan(
    removal: Removal,
    revoked: Checkout,
    services: Sequence[LostService],
    unarrived: Sequence[LostService],
    skipped: Mapping[str, str],
) -> LossPlan:
    requested = revoked.with_files(clear_confirmations(revoked, services))
    requested = _with_restore_requests(requested, [each for each in services if each not in unarrived])
    restored = _with_services_restored(_once_deployed(removal, requested), services)
    refusals = check_stages(removal.checkout, lambda _: requested, lambda _: restored)
    return LossPlan(
        removal.checkout,
        revoked=requested,
        restored=restored,
        services=services,
        skipped=skipped,
        refusals=refusals,
        unarrived=unarrived,
    )


def _affected_services(
    removal: Removal,
    choose_point: PointChooser,
    find_logs: LogFinder,
    left_behind: Collection[tuple[str, str]],
) -> list[LostService]:
    """Return the services that lost their node or data. A pending restore request stays as it is."""
    checkout = removal.checkout
    pending = {
        id_: request
        for id_, each in checkout.mesh.assignments.items()
        if (request := pending_restore(checkout.record, each)) and not request.from_
    }

    def point_of(id_: str) -> Point | None:
        return _requested_point(pending[id_]) if id_ in pending else choose_point(id_)

    # `restore` finds only the logs of a database's current server.
    ending = {checkout.record.of(id_).as_ for id_ in removal.merged}

    def logs_of(id_: str, point: Point | None) -> dict[str, SavedLog]:
        logs = find_logs(id_, point).items()
        return {
            name: replace(log, expires=0) if log.selection.server in ending else log for name, log in logs
        }

    services = plan_lost_services(
        checkout,
        removal.new,
        [removal.old],
        point_of,
        is_intact=True,
        find_logs=logs_of,
        left_behind=left_behind,
    )
    return [
        _as_requested(checkout, each, pending[each.id]) if each.id in pending else each for each in services
    ]


def _left_behind(removal: Removal) -> set[tuple[str, str]]:
    """Return the data of each service that an earlier run skipped when it moved that data's server."""
    mesh, record = removal.checkout.mesh, removal.checkout.record
    candidates = set()
    for each in removal.assignments if removal.node.state == "revoked" else ():
        entry = record.of(each.id)
        for name in dumped_requirements(mesh, record, each.id):
            server = mesh.assignments.get(entry.providers[name])
            if server and server.node != removal.old and (server.fresh or name in entry.data_at):
                candidates.add((each.id, name))
    before = removal.at_start().checkout.resolve()[0].bindings if candidates else {}
    return {key for key in candidates if key in before and node_of(before[key].by) == removal.old}


def _as_requested(checkout: Checkout, service: LostService, request: RestoreRequest) -> LostService:
    all_parts = restorable_data(checkout.mesh, checkout.record, service.id) if request.point else request.logs
    return replace(
        service,
        request=request.request,
        parts=request.only or tuple(all_parts),
        logs={**service.logs, **requested_logs(request)},
        replayed=tuple(request.logs),
    )


def _requested_point(request: RestoreRequest) -> Point | None:
    if not request.point:
        return None
    taken = 0
    with suppress(ValueError):  # the time is only a comment
        taken = int(datetime.fromisoformat(request.taken).timestamp())
    return Point(generation=request.generation, time=taken, id=request.point)


def _with_restore_requests(checkout: Checkout, services: Sequence[LostService]) -> Checkout:
    in_place = [replace(each, target=each.id, fresh=()) for each in services]
    return checkout.with_files(restore_services(checkout, in_place))


def _with_services_restored(removal: Removal, services: Sequence[LostService]) -> Checkout:
    """Return the mesh with the `services` on the new node, and without the old node's other servers."""
    before = removal.checkout
    after = replace(removal, checkout=_without_spreads(removal)).with_databases_moved()
    leads = [
        each.id for each in services if each.target != each.id and not (each.is_replica or each.is_spare)
    ]
    after = move_services(after, leads, removal.new)
    after = after.with_files(restore_services(after, services))
    after = replace(removal, checkout=after).without_unused_servers()
    if after.mesh.assignments.keys() != before.mesh.assignments.keys():
        after = after.with_files(clear_spent_allowances(after))
    if any(each.code in _NEEDS_ALLOWANCE for each in after.resolve()[1]):
        after = after.with_files(allow_drop(after, removal.old))
    return after


def _without_spreads(removal: Removal) -> Checkout:
    """Return the mesh with the old node excluded from its spreads, which a revocation does not end."""
    after, spreads = removal.checkout, read_spreads(removal.checkout)
    for each in removal.assignments:
        if each.spread:
            path = each.at.file
            with edit_errors(path):
                blob = put(after.files[path], ["except"], [*spreads[path].get("except", ()), removal.old])
            after = after.with_files({path: blob, **rename_in_requests(after, {each.id: None})})
    return after
