"""An old mesh shows its services' states, but no wait for it succeeds, whichever release its nodes run."""

import time

import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.verdict import Outcome, judge
from tests.years.released import unpack
from tests.years.released_mesh import running

pytestmark = [pytest.mark.integration, pytest.mark.real]


def test_upgraded_nodes_do_not_await_confirmations_from_the_idle_vault(tmp_path, monkeypatch):
    world = unpack("0.5.0", tmp_path)
    monkeypatch.setattr(time, "time", lambda: world.now)

    def check():
        status = collect_status(world.mesh)
        assert "gitmesh upgrade" in status.warnings[-1]
        verdict = judge(Expectation(names=["postgres@sparta"], healthy=True), Evidence(status))
        assert verdict.outcome is Outcome.INCOMPLETE
        assert {each.kind for each in verdict.gaps} == {GapKind.NOT_RUNNING, GapKind.UNCONFIRMED}

    check()
    with running(world):
        for node in ("delphi", "sparta", "athens"):
            world.pull(node)
        check()
