"""`node revoke --sync` is judged by its own goal, with real nodes, rotations and status."""

import time

import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.status import REVOKED
from gitmesh.assess.verdict import judge
from gitmesh.core.model.condition import Condition, Reason, Severity
from tests.app.waiting.scripted_nodes import ScriptedNodes, failed, node, runs, status
from tests.cli.mesh_setup import gitmesh
from tests.deploy.replicated_shop import running_shop
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@pytest.mark.parametrize(
    ("name", "code", "command"),
    [("sparta", 0, "set shop@athens replicas=delphi"), ("athens", 1, "what-if athens")],
)
@pytest.mark.system(except_for=["sparta-0-set shop@athens replicas=delphi"])
def test_a_revocation_succeeds_if_only_a_replica_is_lost(tmp_path, monkeypatch, name, code, command):
    with running_shop(tmp_path, int(time.time())) as shop:
        monkeypatch.setattr("time.time", lambda: shop.world.now)
        shop.push(1)
        for _ in range(4):
            shop.step()
        git(shop.world.mesh, "fetch", "-q")
        token, shop.silent = shop.token("delphi"), {name}

        def report():
            shop.step()
            return collect_status(shop.world.mesh)

        ScriptedNodes(monkeypatch).report(report)
        done = gitmesh("node", "revoke", name, "--sync", "--wait=4", f"--repo={shop.world.mesh}")
        assert done.exit_code == code, done.output
        assert done.stdout.splitlines()[-3] == f"  next: gitmesh {command}", done.output
        assert code or shop.token("delphi") != token


@pytest.mark.parametrize(
    ("severity", "state"), [(Severity.WAITING, "waiting"), (Severity.OVERDUE, "failed"), (None, "failed")]
)
def test_an_exposed_login_is_awaited_only_while_it_rotates(severity, state):
    lead, replica, login = "shop@athens", "shop@sparta", "shop@athens.database"
    rotating = [Condition(login, Reason.ROTATING, "", severity)] if severity else []
    reported = status(
        node("athens", **runs(lead)),
        node("sparta", failed("sparta", Reason.NODE_REVOKED), note=REVOKED, **runs(replica, state="failed")),
        copies={lead: (lead, replica)},
        conditions=[failed(login, Reason.CREDENTIAL_EXPOSED), *rotating],
    )
    expected = Expectation(healthy=True, revoked=["sparta"], awaits_timers=False)
    assert judge(expected, Evidence(reported)).state == state
