"""Which conditions delay `gitmesh forge setup` once the nodes have switched."""

from __future__ import annotations

import pytest

from gitmesh.app.forge_setup.node_progress import NodeProgress
from gitmesh.app.forge_setup.switch_stage import SwitchStage
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.verdict import Outcome
from gitmesh.core.model.condition import MAIN, Reason
from tests.app.publish.team import Team
from tests.app.waiting.scripted_nodes import ScriptedNodes, failed, node, runs, status, waiting

STARTING = waiting("web@delphi", Reason.STARTING)
UNHEALTHY, ROLLED_BACK = failed("web@delphi", Reason.UNHEALTHY), failed("web@delphi", Reason.ROLLED_BACK)


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    return open_mesh(Team.create(tmp_path_factory.mktemp("team")).mesh)


@pytest.mark.parametrize(
    ("conditions", "awaited", "outcome"),
    [
        ([UNHEALTHY], {}, Outcome.HEALTHY),
        ([STARTING], {}, Outcome.HEALTHY),
        ([ROLLED_BACK], {}, Outcome.HEALTHY),
        ([ROLLED_BACK, STARTING], {}, Outcome.TIMED_OUT),
        ([ROLLED_BACK], {"delphi": "its key"}, Outcome.TIMED_OUT),
    ],
)
def test_only_the_switch_and_an_unfinished_rollback_are_awaited(
    checkout, monkeypatch, conditions, awaited, outcome
):
    ScriptedNodes(monkeypatch)
    delphi = node("delphi", *conditions, **runs("web@delphi", state="failed"))
    reported = status(delphi, conditions=[waiting(MAIN, Reason.AWAITS_APPROVAL)])
    switched = NodeProgress({}, {}, is_deployed=True)
    stage = SwitchStage(switched, lambda: switched, lambda _: awaited, lambda: reported)
    assert stage.wait(checkout, "delphi", 60, print).outcome is outcome
