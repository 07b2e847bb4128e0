"""No wait of `gitmesh node remove` passes without evidence."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remove_node.commits import OperatorNeededError
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.condition import MAIN, Reason
from gitmesh.core.model.transfer import TransferPhase
from tests.app.publish.team import Team
from tests.app.waiting.scripted_nodes import SEQ, ScriptedNodes, failed, runs, waiting
from tests.app.waiting.shop_mesh import GITEA, MESH, SHOP, reports

pytestmark = [pytest.mark.integration, pytest.mark.rule("G8")]

PREVIEW = "shop-pr-1@athens"
STARTING = {"assignments": runs(GITEA) | runs(SHOP, state="starting")}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return Team.create(tmp_path_factory.mktemp("team"), MESH).mesh


@pytest.fixture
def nodes(monkeypatch):
    return ScriptedNodes(monkeypatch)


@pytest.mark.parametrize(
    ("condition", "error"),
    [
        (waiting(MAIN, Reason.AWAITS_DEPLOY), CommandError),
        (failed(MAIN, Reason.MAIN_REFUSED), CommandError),
        (waiting(MAIN, Reason.AWAITS_APPROVAL), OperatorNeededError),
    ],
)
def test_waits_end_normally_only_once_main_is_deployed(folder, nodes, condition, error):
    waits = RemovalWaits(folder, 4, print)
    nodes.report(replace(reports(), conditions=[condition]))
    for wait in (
        waits.deployed,
        lambda: waits.running([SHOP]),
        lambda: waits.followed(["athens"]),
        lambda: waits.restored([SHOP]),
    ):
        with pytest.raises(error):
            wait()
    assert any("gitmesh status" in each for each in waits.settle())


def test_only_a_lost_nodes_services_may_fail(folder, nodes):
    waits = RemovalWaits(folder, 4, print)
    nodes.report(reports(athens={**STARTING, "conditions": [failed(SHOP, Reason.DATA_MISSING)]}))
    assert list(waits.restored([SHOP, GITEA])) == [SHOP]
    with pytest.raises(CommandError):
        waits.running([SHOP, GITEA])


def test_unreachable_nodes_are_left_behind(folder, nodes):
    nodes.report(reports(athens={"seq": SEQ - 1}), offline={"athens"})
    assert RemovalWaits(folder, 1, print).followed(["athens", "sparta"]) == ["athens"]


def test_moved_services_count_only_once_they_run_and_a_deployment_has_recorded_it(folder, nodes, monkeypatch):
    def wait(athens, transfers=False, former_leads=False):
        """Return whether the wait ends, and whether it asks for a deployment."""
        monkeypatch.setattr(RemovalWaits, "_has_transfers", lambda *_: transfers)
        monkeypatch.setattr(RemovalWaits, "_has_former_leads", lambda *_: former_leads)
        monkeypatch.setattr(RemovalWaits, "_run_controller", deploy := Mock())
        monkeypatch.setattr(RemovalWaits, "_lost_successor_advice", lambda *_: [])
        nodes.report(replace(reports(athens=athens), previews=[PREVIEW]))
        try:
            RemovalWaits(folder, 1, print).running([SHOP, GITEA, PREVIEW], "delphi")
        except CommandError:
            return False, deploy.called
        return True, deploy.called

    assert (wait({}), wait(STARTING, transfers=True)) == ((True, False), (False, False))
    assert (
        wait({}, transfers=True)
        == wait({}, former_leads=True)
        == wait(STARTING, former_leads=True)
        == (False, True)
    )


def test_old_logins_must_have_ended(folder, nodes, monkeypatch):
    monkeypatch.setattr("gitmesh.core.model.mesh.Node.is_member", True)
    exposed = Mock(side_effect=[{f"{GITEA}.database"}] * 2 + [{"other"}])
    monkeypatch.setattr("gitmesh.app.remove_node.waits.fetch_exposed_secrets", exposed)
    nodes.report(reports())
    RemovalWaits(folder, 9, print).logins_ended(open_mesh(folder), "athens")
    assert nodes.readings == 3


@pytest.mark.parametrize(
    ("phase", "is_offered"), [(TransferPhase.RELEASED, True), (TransferPhase.DONE, False)]
)
def test_wait_names_the_way_out_when_the_new_node_is_lost(tmp_path, nodes, monkeypatch, phase, is_offered):
    team = Team.create(
        tmp_path, {**MESH, "nodes/sparta.yaml": f"{MESH['nodes/sparta.yaml']}successor: athens\n"}
    )
    monkeypatch.setattr(
        ShellStep, "run", Mock(side_effect=HostDownError("cannot reach it", "timed out", "ssh"))
    )
    monkeypatch.setattr("gitmesh.app.remove_node.waits.route_in", Mock())
    monkeypatch.setattr("gitmesh.app.remove_node.waits._PROBE_SECONDS", 0)
    nodes.report(*[reports(athens=STARTING, sparta={"transfers": {"t1": phase}})] * 2, reports())
    RemovalWaits(team.mesh, 1, (lines := []).append).running([SHOP], "sparta")
    assert any("gitmesh node revoke athens" in each for each in lines) is is_offered
