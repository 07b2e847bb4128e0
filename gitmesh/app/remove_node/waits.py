"""Wait for the deployment of each stage of a removal."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path
from time import monotonic

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remote.waker import START_DEPLOY
from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalState
from gitmesh.app.status.mesh_status import fetch_exposed_secrets, status_reader
from gitmesh.app.waiting.await_deployment import Outcome, WaitResult, await_deployment
from gitmesh.app.waiting.await_restore import is_running
from gitmesh.app.waiting.sync_rounds import Goal, Round
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.causes import Cause
from gitmesh.assess.overview import describe_cause
from gitmesh.core.data.confirmations import former_lead_facts
from gitmesh.core.data.handover import OUTCOMES
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.replicas import copies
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

    def deployed(self) -> Round:
        return self._reach(Goal(remaining=lambda _: [])).last

    def recorded(self, node: str) -> None:
        """Wait until main is deployed, and record the node's transfers that have ended since then."""
        round_ = self.deployed()
        if self._has_transfers(node):
            self._run_controller(round_)

    def running(self, ids: Collection[str], old: str | None = None) -> None:
        """Wait until the services run, and a deployment records that their data and jobs have left `old`.

        Previews need not run, because a pull request's image may never start.
        """
        previews = self.deployed().status.previews  # without the patience that services need
        ids = [each for each in ids if each not in previews]
        next_probe, advice = monotonic() + _PROBE_SECONDS, list[str]()

        def remaining(round_: Round) -> list[str]:
            nonlocal next_probe, advice
            if self._has_former_leads(old):  # the new leads wait for that deployment
                self._run_controller(round_)
                return [f"no deployment has recorded yet that the jobs on {old} have ended"]
            if not is_running(round_.status, ids):
                if old and monotonic() >= next_probe:
                    advice = self._lost_successor_advice(round_, old)
                    next_probe = monotonic() + _PROBE_SECONDS
                return ["the nodes have not finished this stage yet", *advice]
            if not self._has_transfers(old):
                return []
            self._run_controller(round_)
            return ["no deployment has recorded the end of the transfers yet"]

        self._reach(Goal(ids, remaining, patience=_PATIENCE_SECONDS))

    def followed(self, nodes: Collection[str]) -> list[str]:
        """Wait until the reachable `nodes` report the current deployment, and return the others."""

        def behind(round_: Round) -> list[str]:
            status = round_.status
            return [
                each.node for each in status.nodes if each.node in nodes and not each.has_accepted(status.seq)
            ]

        def remaining(round_: Round) -> list[str]:
            return [
                f"{name} has not reported yet" for name in behind(round_) if name not in round_.unreachable
            ]

        return behind(
            self._reach(Goal(nodes, remaining, patience=_PATIENCE_SECONDS, needs_reports=True)).last
        )

    def logins_ended(self, main: Checkout, old: str) -> None:
        """Wait until the other nodes' servers have ended the logins and sessions of the revoked node."""
        mesh, resolution = main.mesh, main.resolve()[0]
        servers, survivors = {}, set[str]()
        for id_, secret in resolution.secrets.items():
            server = mesh.assignments.get(secret.applier or "")
            is_serving = server and mesh.nodes[server.node].is_member and not server.stopped
            readers = copies(resolution.record, secret.assignment)
            if server and is_serving and old in map(node_of, readers):
                servers[id_] = server.id
                survivors.update(each for each in readers if node_of(each) != old)
        needed = {*servers.values(), resolution.holders["mesh-vault"]}
        subjects = {*needed, *map(node_of, needed)}

        def remaining(_: Round) -> list[str]:
            exposed = sorted(servers.keys() & fetch_exposed_secrets(main, resolution))
            return [f"{servers[id_]} has not ended the old login of {id_} yet" for id_ in exposed]

        def is_unrelated(cause: Cause) -> bool:
            return cause.condition.subject not in subjects or cause.condition.on == old

        # The other copies of a replicated service must confirm their new login first.
        names = needed | survivors
        self._reach(Goal(names, remaining, is_unrelated, patience=_PATIENCE_SECONDS, needs_reports=True))

    def restored(self, ids: Collection[str]) -> dict[str, str]:
        """Wait until none of the services makes progress any more. Describe each one that does not run."""

        def down(round_: Round) -> list[str]:
            return [id_ for id_ in sorted(ids) if not is_running(round_.status, [id_])]

        def remaining(round_: Round) -> list[str]:
            # A new server finds that a database is missing only when it sets the new login.
            rotating = (each.subject for each in round_.status.conditions if each.reason is Reason.ROTATING)
            pending = {*down(round_), *map(assignment_of, rotating)}.intersection(ids)
            return [f"{id_} is not ready yet" for id_ in sorted(pending)]

        def is_rotation(cause: Cause) -> bool:
            return cause.condition.reason is Reason.CREDENTIAL_EXPOSED

        last = self._reach(Goal(ids, remaining, is_rotation, patience=_PATIENCE_SECONDS), may_fail=True).last
        causes = {id_: describe_cause(each) for each in reversed(last.causes) for id_ in each.concerns}
        return {id_: causes.get(id_, f"{id_} is not running") for id_ in down(last)}

    def settle(self) -> list[str]:
        """Wait as `gitmesh sync` does. Return notes instead of failing."""
        result = await_deployment(open_mesh(self.folder, "HEAD"), Goal(), self.minutes, self.on_waiting)
        if result.outcome is Outcome.HEALTHY:
            return result.caveats
        return [*result.caveats, "the mesh is not healthy yet: gitmesh status"]

    def _has_transfers(self, node: str | None) -> bool:
        transfers = open_mesh(self.folder, "HEAD").fetched().record.transfers
        return any(node in each.spec.data_nodes for each in transfers.values())

    def _has_former_leads(self, node: str | None) -> bool:
        record = open_mesh(self.folder, "HEAD").fetched().record
        return any(node_of(each) == node for each in former_lead_facts(record).values())

    def _run_controller(self, round_: Round) -> None:
        if controller := node_of(round_.status.controller):
            ShellStep(route_in(open_mesh(self.folder, "HEAD"), controller), f"{START_DEPLOY} || true").run()

    def _lost_successor_advice(self, round_: Round, old: str) -> list[str]:
        """Return the way out if the new node is unreachable during a copy. Status takes minutes to notice."""
        phases = {
            phase for each in round_.status.nodes if each.node == old for phase in each.transfers.values()
        }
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

    def _reach(self, goal: Goal, *, may_fail: bool = False) -> WaitResult:
        result = await_deployment(open_mesh(self.folder, "HEAD"), goal, self.minutes, self.on_waiting)
        if result.outcome is Outcome.AWAITS_APPROVAL:
            raise OperatorNeededError(RemovalState.AWAITS_APPROVAL, _APPROVE)
        if result.outcome is not Outcome.HEALTHY and not (may_fail and result.outcome is Outcome.FAILED):
            state = "is still in progress" if result.outcome is Outcome.TIMED_OUT else "is stuck"
            advice = f"repeat the command to continue, or see {self.guide}"
            raise CommandError(f"the removal {state}\n\n{result.describe(self.folder)}\n\n{advice}")
        return result


def abandon_commands(old: str, new: str) -> str:
    """Return the commands that restart services whose handover a lost node can no longer confirm."""
    return f"gitmesh node revoke {new} --lost --sync; gitmesh node remove {old} --cancel"
