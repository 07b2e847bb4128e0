"""The stages of `gitmesh node remove --lost`. Each finds its work in main, so a rerun resumes.

The old machine may only be cut off. Its services therefore move once their logins and sessions have ended.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cached_property, partial

from msgspec import field
from msgspec.structs import replace

from gitmesh.app.checks.stages import describe_refusal
from gitmesh.app.edits.data_outcomes import DatabaseChoice, advance_steps, dump_advice
from gitmesh.app.edits.lost_data import LogFinder, LostService
from gitmesh.app.edits.lost_logs import LostLogs
from gitmesh.app.edits.lost_moves import ReturnedMove, moves_to_call_off, open_moves, without_moves
from gitmesh.app.edits.point_choice import FallbackConsent, choose_point
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.deploy_keys import update_node_keys
from gitmesh.app.log import warn
from gitmesh.app.remove_node.commits import RemovalCommit, write_mesh
from gitmesh.app.remove_node.lost_plan import LossPlan, plan_loss, with_next_record
from gitmesh.app.remove_node.lost_preview import check_nodes, manual_rotations, preview_loss, service_losses
from gitmesh.app.remove_node.plan import RemovalPreview, dns_changes
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.remove_node.run import RemovalRun
from gitmesh.app.remove_node.vault_backups import list_through_vault, read_through_vault
from gitmesh.app.status.published import (
    PublishedMesh,
    fetch_with_reports,
    reported_outcomes,
    reported_transfers,
)
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.assess.hint import lost_node_command, recover_commands
from gitmesh.core.data.writers import ReportedTransfers
from gitmesh.core.model.backup import Point
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.replicas import copies
from gitmesh.core.model.transfer import Storage
from gitmesh.core.resolve.backups import dumped_requirements
from gitmesh.text.safe import safe

_RECOVERY_GUIDE = "`gitmesh help disaster-recovery`"
LOST_NODE_GUIDE = "`gitmesh help disaster-recovery remove-a-lost-node`"


class LostNodeRemoval(RemovalRun, kw_only=True, dict=True):
    consent: FallbackConsent
    choice: DatabaseChoice = DatabaseChoice()
    allows_fallback: bool = False
    """Whether restore points may stand in for a log that cannot be read."""
    _logs: LostLogs | None = None
    _accepted_offers: set[str] = field(default_factory=set)
    _points: dict[str, Point | None] = field(default_factory=dict)
    _unlisted: dict[str, str] = field(default_factory=dict)
    """Why the storage could not be asked for an assignment's points."""
    _returned: list[str] = field(default_factory=list)
    _confirmed: Sequence[LostService] | None = None
    """The losses that the operator has accepted in this run."""

    def preview(self) -> RemovalPreview:
        removal = self._removal(self._check_is_ordinary())
        plan = self._plan(removal)
        if plan.needs_consent:
            self.choice.check_names(plan.services)
        return self._describe(removal, plan)

    def run(self) -> None:
        self._check_is_ordinary()
        self._revoke()
        self.notes += update_node_keys(self.clone.folder, self.old, revoke=True)
        self._await_old_node()
        plan = self._revoke()  # transfers that have ended meanwhile may change the plan
        self._move_services(plan)
        self._await_services(plan)

    def _describe(self, removal: Removal, plan: LossPlan) -> RemovalPreview:
        preview = preview_loss(removal, plan, self._published)
        doubts = (
            f"the restore points of {id_} could not be listed, so it is not restored: {why}; "
            "to restore it with the others, fix that and repeat this command"
            for id_, why in self._unlisted.items()
        )
        losses = [replace(each, unlisted=each.assignment in self._unlisted) for each in preview.losses]
        return replace(preview, losses=losses, warnings=[*preview.warnings, *doubts])

    def _check_is_ordinary(self) -> Checkout:
        """Return the clone's last commit. Origin is not contacted, because the node may have hosted it."""
        checkout = open_mesh(self.clone.folder, "HEAD")
        require_node(checkout.mesh, self.old)
        _refuse_roles(Removal(checkout, self.old, ""))
        return checkout

    def _revoke(self) -> LossPlan:
        removal = self._read()
        plan = self._plan(removal)
        is_proposed = plan.needs_consent and self._commits.find_proposal(RemovalCommit.REVOCATION)
        if not is_proposed and (plan.needs_consent or self._has_unconfirmed_moves(plan)):
            plan = self._offer_databases(removal, plan)
            self.review(self._describe(removal, plan))
            self._check_moves_again(plan)
            self._confirmed = plan.services
        if plan.needs_consent:
            self._announce(f"Revoke {self.old}, and rotate its secrets.")
            self._publish(RemovalCommit.REVOCATION, lambda plan: plan.revoked)
        self._returned += (each.source for each in plan.returned)
        return plan

    def _has_unconfirmed_moves(self, plan: LossPlan) -> bool:
        return any(each not in (self._confirmed or ()) for each in plan.unarrived)

    def _check_moves_again(self, plan: LossPlan) -> None:
        """Refuse to call off a move that the surviving nodes may have finished during the review."""
        if not plan.returned:
            return
        reported = reported_transfers(fetch_with_reports(self.clone.folder, None))
        if self._moves_to_call_off(self._read(), reported) != plan.returned:
            raise RefusedError("a move has advanced meanwhile\nrepeat the command to review it")

    def _offer_databases(self, removal: Removal, plan: LossPlan) -> LossPlan:
        self.choice.check_names(plan.services)
        unchanged = [each.assignment for each in service_losses(plan, self._published) if each.unchanged]
        self._accepted_offers |= self.choice.accepted_offers(plan.services, unchanged)
        return self._plan(removal) if self._accepted_offers else plan

    def _await_old_node(self) -> None:
        """Wait until nothing that the old node took part in can still change the data."""
        if open_moves(self._read().checkout.record, [self.old]):
            self._announce(f"Wait until the moves of {self.old} have ended.")
            self.waits.receipts(self.old)
        removal = self._read()
        plan = self._plan(removal)
        if plan.restored.files != plan.before.files:
            if self._confirmed is None:
                self._check_nodes_again(removal)
            self._announce(f"Wait until the logins and connections of {self.old} have ended.")
            self.waits.logins_ended(removal.checkout, self.old)

    def _move_services(self, plan: LossPlan) -> None:
        self.notes += advance_steps(plan.services)
        if plan.restored.files != plan.revoked.files:
            self._announce(f"Start the services on {self._read().new}, and restore their data.")
            self._publish(RemovalCommit.RESTORATION, lambda plan: plan.restored)

    def _check_nodes_again(self, removal: Removal) -> None:
        """Refuse if the old node has come back, or the new one has failed, since an earlier run."""
        warnings, conflicts = check_nodes(removal, self._published)
        if conflicts:
            raise RefusedError("\n".join([f"the services of {self.old} cannot move yet:", *conflicts]))
        for each in warnings:
            warn(f"warning: {each}")

    def _await_services(self, plan: LossPlan) -> None:
        """Wait for every service that can run, and only then fail for the others."""
        removal = self._read()
        self.notes += [*dns_changes(removal), *manual_rotations(removal)]
        self.notes.append(f"keep {self.old} off, because it would start its services again")
        self.waits.deployed()
        main = with_next_record(removal.checkout)
        blocked = dict(_blocked_services(main, self.old))
        blocked |= plan.skipped
        arrived = {*removal.arrived, *self._returned, *(each.target for each in plan.unarrived)}
        failed = self.waits.restored({*_affected_services(main, arrived)} - blocked.keys())
        blocked |= failed
        if blocked:
            advice = (line for id_ in failed for line in self._instead_of_log(main, id_))
            lines = (safe(f"  {text}") for text in (*blocked.values(), *advice))
            heading = f"{self.old} is revoked, but these services need your attention:"
            raise CommandError("\n".join([heading, *lines]), "gitmesh status")
        self._announce("Wait for the secrets to rotate.")
        self.notes += self.waits.settle(self.notes)

    def _instead_of_log(self, main: Checkout, id_: str) -> Iterator[str]:
        is_unfinished = main.record.transfers_of(main.record.of(id_).as_)
        if is_unfinished and (request := main.mesh.assignments[id_].restore) and request.logs:
            points = self._reported_points(id_)
            requested = (each for each in points if each.id == request.point)
            yield dump_advice(id_, request.only, next(requested, max(points, default=None)))

    def _log_finder(self, removal: Removal) -> LogFinder:
        return lambda id_, point: self._lost_logs(removal).of_service(removal.checkout, id_, point)

    def _moves_to_call_off(self, removal: Removal, reported: ReportedTransfers) -> tuple[ReturnedMove, ...]:
        before = with_next_record(removal.checkout)
        return moves_to_call_off(before, [self.old], self._log_finder(removal), reported)

    def _lost_logs(self, removal: Removal) -> LostLogs:
        if self._logs is None:
            self._logs = LostLogs(
                gone=[self.old],
                read=partial(read_through_vault, removal.checkout),
                allows_fallback=self.allows_fallback,
                fallback_command=f"{lost_node_command(self.old, removal.new)} --allow-fallback",
                reported=self._reported,
                outcomes=reported_outcomes(self._published),
            )
        return self._logs

    def _plan(self, removal: Removal) -> LossPlan:
        returned = self._moves_to_call_off(removal, self._reported)
        reverted = replace(removal, checkout=without_moves(removal.checkout, [self.old], returned))
        return plan_loss(
            removal,
            lambda id_: self._point_of(reverted.checkout, id_),
            find_logs=self._log_finder(reverted),
            returned=returned,
            wants_latest=lambda id_: id_ in self._accepted_offers or self.choice.is_named(id_),
        )

    def _point_of(self, checkout: Checkout, id_: str) -> Point | None:
        """Return the newest point. It is chosen once, so that the operator is asked once."""
        if id_ not in self._points:
            points = self._reported_points(id_) or self._stored_points(checkout, id_)
            self._points[id_] = choose_point(checkout, id_, iter(sorted(points, reverse=True)), self.consent)
        return self._points[id_]

    def _stored_points(self, checkout: Checkout, id_: str) -> Sequence[Point]:
        """Ask the storage, because a node's last report may be incomplete or older than its first point."""
        try:
            return list_through_vault(checkout, id_)
        except CommandError as error:  # which must not keep the other services down
            self._unlisted[id_] = " ".join(error.message.split())
            return ()

    def _reported_points(self, id_: str) -> Sequence[Point]:
        points = list[Point]()
        for name in (id_, f"{module_of(id_)}@{self.old}"):  # a new node may not have listed them yet
            report = self._published.last_report(node_of(name))
            if not points and report and report.backups and name in report.backups.sets:
                points += report.backups.sets[name].points
        return points

    @cached_property
    def _reported(self) -> ReportedTransfers:
        return reported_transfers(self._published)

    @cached_property
    def _published(self) -> PublishedMesh:
        return fetch_with_reports(self.clone.folder, None)

    def _read(self) -> Removal:
        return self._removal(open_mesh(self.clone.folder, self._commits.update().commit))

    def _removal(self, checkout: Checkout) -> Removal:
        checkout = checkout.fetched()
        require_upgraded(checkout)
        if open_moves(checkout.record, [self.old]):
            fetch_with_reports(self.clone.folder, None)  # which saves the receipts that no deploy has yet
            checkout = checkout.fetched()
        removal = Removal.of(checkout, self.old, self.to, is_lost=True)
        _refuse_roles(removal)
        if not removal.new:
            raise UsageError("--lost needs --to", f"gitmesh node remove {self.old} --to NODE --lost")
        return removal

    def _publish(self, kind: RemovalCommit, result: Callable[[LossPlan], Checkout]) -> None:
        def write(main: Checkout) -> None:
            plan = self._plan(self._removal(main))  # a teammate may have pushed since the review
            for each in plan.refusals:
                raise RefusedError(describe_refusal(each))
            is_confirmed = kind is RemovalCommit.REVOCATION and plan.services == self._confirmed
            is_late = kind is RemovalCommit.RESTORATION and self._has_unconfirmed_moves(plan)
            if (plan.needs_consent and not is_confirmed) or is_late:
                raise RefusedError(
                    "main has changed, so the removal would lose other data than you confirmed\n"
                    "repeat the command to review it"
                )
            write_mesh(main, result(plan))

        self._commits.publish(kind, write)


def _refuse_roles(removal: Removal) -> None:
    if not removal.roles:
        return
    problem = f"{removal.old} holds {', '.join(removal.roles)}, so the mesh must be recovered"
    recover = recover_commands(removal.checkout.mesh).get(removal.old)
    raise RefusedError(f"{problem}\nsee {_RECOVERY_GUIDE}", recover)


def _affected_services(main: Checkout, arrived: Collection[str]) -> Iterator[str]:
    """Yield the services that have moved or lost data, except previews, whose images may never start."""
    mesh, record = main.mesh, main.record
    for id_, entry in record.assignments.items():
        servers = (entry.providers[name] for name in dumped_requirements(mesh, record, id_))
        is_restored = any(each.spec.has_source(Storage.POINT) for each in record.transfers_of(entry.as_))
        if (is_restored or any(each in arrived for each in (id_, *servers))) and not entry.disposable:
            yield id_
        yield from (each for each in copies(record, id_)[1:] if each in arrived)


def _blocked_services(main: Checkout, old: str) -> Iterator[tuple[str, str]]:
    """Yield the services that cannot run until the operator acts, each with the reason."""
    for id_, entry in main.record.assignments.items():
        if node_of(id_) == old:
            yield id_, f"{id_} is still assigned to the lost node"
        elif providers := sorted({each for each in entry.providers.values() if node_of(each) == old}):
            yield id_, f"{id_} needs {', '.join(providers)}"
