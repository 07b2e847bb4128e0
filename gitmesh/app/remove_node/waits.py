"""Wait for the deployment of each stage of a removal."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path
from time import monotonic

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.lost_moves import with_moves_cancelled
from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.site import expect_sites
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remote.waker import START_DEPLOY
from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalState
from gitmesh.app.status.mesh_status import fetch_exposed_secrets, status_reader
from gitmesh.app.waiting.await_deployment import await_deployment, describe_wait
from gitmesh.app.waiting.await_moves import await_receipts
from gitmesh.app.waiting.pushed_change import sites_of, tolerating_earlier_failures
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.hint import abandon_commands
from gitmesh.assess.overview import describe_cause
from gitmesh.assess.serving import Serving, serving_versions
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.verdict import ChangeVerdict, Outcome
from gitmesh.core.data.confirmations import former_lead_facts
from gitmesh.core.data.handover import OUTCOMES
from gitmesh.core.model.condition import Reason, reasons_with
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.replicas import copies
from gitmesh.core.model.trait import Trait
from gitmesh.report.status.verdict import closing_lines
from gitmesh.text.safe import safe
from gitmesh.trust.documents import MOVED_REF

_PATIENCE_SECONDS = 150
"""Services report failures until their providers' nodes have pulled too."""
_PROBE_SECONDS = 20
_APPROVE = "gitmesh approve --key FILE"


class RemovalWaits(Struct, frozen=True):
    """Waits of up to `minutes` each. They raise `CommandError` and `OperatorNeededError`."""

    folder: Path
    minutes: int
    on_waiting: Callable[[str], None]
    guide: str = "`gitmesh help replace-server if-something-fails`"

    def require_approval(self) -> None:
        if OperatorClone(self.folder).git("ls-remote", "origin", MOVED_REF):
            return  # an interrupted run froze origin after this check, and a frozen origin has no status
        if any(each.reason is Reason.AWAITS_APPROVAL for each in status_reader(self.folder)().conditions):
            expected = "its alarm is expected, because the next run publishes the approval"
            raise OperatorNeededError(RemovalState.AWAITS_APPROVAL, f"{_APPROVE} --wait 0", expected)

    def deployed(self) -> MeshStatus:
        return self._reach(Expectation(), Polling(), patience=0).status

    def recorded(self, node: str) -> None:
        """Wait until main is deployed, and record the node's transfers that have ended since then."""
        status = self.deployed()
        if self._has_transfers(node):
            self._run_controller(status)

    def running(self, ids: Collection[str], old: str | None = None) -> None:
        """Wait until the services run, and a deployment records that their data and jobs have left `old`.

        Previews need not run, because a pull request's image may never start.
        """
        previews = self.deployed().previews
        ids = [each for each in ids if each not in previews]
        next_probe = monotonic() + _PROBE_SECONDS

        def confirm(verdict: ChangeVerdict) -> list[str]:
            nonlocal next_probe
            if self._has_former_leads(old):  # the new leads wait for that deployment
                self._run_controller(verdict.status)
                return []
            if verdict.gaps_of(GapKind.NOT_RUNNING):
                if old and monotonic() >= next_probe:
                    for line in self._lost_successor_advice(verdict.status, old):
                        self.on_waiting(line)
                    next_probe = monotonic() + _PROBE_SECONDS
                return []
            if self._has_transfers(old):
                self._run_controller(verdict.status)
                return []
            return list(steps)

        steps = {"recorded": f"the data and jobs are leaving {old}"} if old else {}
        self._reach(Expectation(services=ids, steps=steps, names=ids), Polling(confirm=confirm))

    def followed(self, nodes: Collection[str]) -> list[str]:
        """Wait until the reachable `nodes` report the current deployment, and return the others."""
        status = self._reach(Expectation(reporting=nodes, names=nodes), Polling(needs_reports=True)).status
        return [
            each.node for each in status.nodes if each.node in nodes and not each.has_accepted(status.seq)
        ]

    def receipts(self, old: str) -> None:
        self.deployed()
        if not await_receipts(self.folder, [old], self.minutes, self.on_waiting):
            raise OperatorNeededError(RemovalState.AWAITS_APPROVAL, _APPROVE)

    def logins_ended(self, main: Checkout, old: str) -> None:
        """Wait until the other nodes' servers have ended the logins and sessions of the revoked node."""
        mesh, resolution = main.mesh, main.resolve()[0]
        servers, survivors = {}, set[str]()
        entries = with_moves_cancelled(main, [old]).record.assignments.items()
        awaited = {(id_, origin.node) for id_, entry in entries for origin in entry.moving.values()}
        for id_, secret in resolution.secrets.items():
            server = mesh.assignments.get(secret.applier or "")
            is_serving = server and mesh.nodes[server.node].is_member and not server.stopped
            if server and (server.id, old) in awaited:
                continue  # it starts empty once this wait ends, and so has no login
            readers = copies(resolution.record, secret.assignment)
            if server and is_serving and old in map(node_of, readers):
                servers[id_] = server.id
                survivors.update(each for each in readers if node_of(each) != old)
        needed = {*servers.values(), resolution.holders["mesh-vault"]}
        expected = Expectation(
            steps={id_: f"{server} is ending the logins of {old}" for id_, server in servers.items()},
            names=needed
            | survivors,  # the other copies of a replicated service confirm their new login first
            concerning={*needed, *map(node_of, needed)},
            ignored=reasons_with(Trait.OF_REVOKED_NODE),
        )

        def confirm(_: ChangeVerdict) -> set[str]:
            return servers.keys() - fetch_exposed_secrets(main, resolution)

        self._reach(expected, Polling(confirm=confirm, needs_reports=True))

    def restored(self, ids: Collection[str]) -> dict[str, str]:
        """Wait until none of the services makes progress any more. Describe each one that does not run."""
        # A new server finds that a database is missing only when it sets the new login.
        expected = Expectation(services=ids, rotated=ids, names=ids, ignored=[Reason.CREDENTIAL_EXPOSED])
        verdict = self._reach(expected, Polling(), may_fail=True)
        causes = {
            id_: describe_cause(each) for each in reversed(verdict.selection.causes) for id_ in each.concerns
        }
        down = (
            [each.subject for each in verdict.gaps_of(GapKind.NOT_RUNNING)]
            if verdict.is_deployed
            else sorted(ids)
        )
        return {id_: causes.get(id_, f"{id_} is not running") for id_ in down}

    def settle(self, notes: Collection[str] = ()) -> list[str]:
        """Wait as `gitmesh sync` does, and return further notes. Only a broken site or edge is an error."""
        main = open_mesh(self.folder, "HEAD")
        sites = sites_of(main, ())
        expected = Expectation(healthy=True, sites=expect_sites(sites), awaits_timers=False)
        verdict = await_deployment(main, expected, self.minutes, self.on_waiting, Polling(sites=sites))
        if verdict.outcome is Outcome.FAILED and _lacks_site(verdict):
            lines = ["every step is done, but a site does not work\n", describe_wait(verdict, self.folder)]
            raise CommandError("\n".join([*lines, *map(safe, notes)]), "gitmesh sync")
        return [
            *closing_lines(verdict),
            *["the mesh is not healthy yet: gitmesh status"] * (not verdict.is_done),
        ]

    def _has_transfers(self, node: str | None) -> bool:
        # A revocation or a new controller would discard a receipt that no deploy has published.
        transfers = open_mesh(self.folder, "HEAD").fetched().as_published().record.transfers
        return any(node in each.spec.data_nodes for each in transfers.values())

    def _has_former_leads(self, node: str | None) -> bool:
        record = open_mesh(self.folder, "HEAD").fetched().record
        return any(node_of(each) == node for each in former_lead_facts(record).values())

    def _run_controller(self, status: MeshStatus) -> None:
        if controller := node_of(status.controller):
            ShellStep(route_in(open_mesh(self.folder, "HEAD"), controller), f"{START_DEPLOY} || true").run()

    def _lost_successor_advice(self, status: MeshStatus, old: str) -> list[str]:
        """Return the way out if the new node is unreachable during a copy. Status takes minutes to notice."""
        phases = {phase for each in status.nodes if each.node == old for phase in each.transfers.values()}
        checkout = open_mesh(self.folder, "HEAD")
        new = checkout.mesh.nodes[old].successor
        if not new or phases <= {*OUTCOMES}:
            return []
        try:
            ShellStep(route_in(checkout, new), "true").run()
        except SshError:
            return [
                f"{new} is unreachable; the move and any stopped services wait until it is back",
                f"if it is lost, keep it off, press Ctrl-C and run: {abandon_commands(old, new)}",
            ]
        return []

    def _reach(
        self,
        expected: Expectation,
        polling: Polling,
        *,
        patience: int = _PATIENCE_SECONDS,
        may_fail: bool = False,
    ) -> ChangeVerdict:
        main = open_mesh(self.folder, "HEAD")
        if expected.services:
            expected = tolerating_earlier_failures(expected, main.mesh)
        verdict = await_deployment(
            main, expected, self.minutes, self.on_waiting, replace(polling, patience=patience)
        )
        if verdict.outcome is Outcome.AWAITS_APPROVAL:
            raise OperatorNeededError(RemovalState.AWAITS_APPROVAL, _APPROVE)
        if not (verdict.is_done or (may_fail and verdict.outcome is Outcome.FAILED)):
            state = "is still in progress" if verdict.outcome is Outcome.TIMED_OUT else "is stuck"
            advice = f"repeat the command to continue, or see {self.guide}"
            raise CommandError(f"the removal {state}\n\n{describe_wait(verdict, self.folder)}\n\n{advice}")
        return verdict


def _lacks_site(verdict: ChangeVerdict) -> bool:
    """Return whether a site fails, or an edge is down, so that no site was requested."""
    versions = serving_versions(verdict.status)
    edges = (verdict.status.copies_of(each.edge) for each in verdict.expected.sites.values())
    is_down = any(all(versions.get(id_) is Serving.NONE for id_ in edge) for edge in edges)
    return is_down or bool(verdict.gaps_of(GapKind.SITE_ERROR, GapKind.EDGE_DOWN))
