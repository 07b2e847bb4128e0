"""`gitmesh add alerts` chooses a node that can send, with no needless login, and names its risks."""

import subprocess
from unittest.mock import Mock

import pytest

from gitmesh.app.add import alerts
from gitmesh.app.add.alerts import AlertSetup, AssignOptions, _mail_values
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.hand import MarkedSecretError
from gitmesh.trust.secret import Secret
from tests.stubs import stub

ALERTS, SETUP = "alerts@athens", AlertSetup("alerts", AssignOptions(), {})
WEBHOOK = {"webhook": Secret("https://ntfy.example.org/Tulip0123")}


def tree(sending=("d-sending",)):
    states = {"a-left": {"is_member": False}, "b-paused": {"state": "paused"}, "c-moving": {"successor": "x"}}
    states |= {"d-sending": {}, "e-git": {}, "f-edge": {}, "g-free": {}}
    nodes = {name: Mock(**{"state": "active", "successor": None} | each) for name, each in states.items()}
    seats = {"git": Mock(node="e-git", holds=["mesh-git"]), "edge": Mock(node="f-edge", holds=["mesh-edge"])}
    others = [Mock(node=each, module="other-alerts", replicas=()) for each in sending]
    mesh = Mock(nodes=nodes, assignments=seats, forge=None)
    return Mock(mesh=mesh, services_running=lambda _: others, assignments_of=lambda _: [])


def test_alerts_run_on_a_working_node_that_fails_with_neither_git_nor_the_sites():
    assert SETUP.select_node(tree(), None) == "g-free"
    assert SETUP.select_node(tree(["d-sending", "g-free"]), None) == "f-edge"
    for checkout, requested in (
        (tree(), "d-sending"),
        (tree(["d-sending", "e-git", "f-edge", "g-free"]), None),
    ):
        with pytest.raises(RefusedError):
            SETUP.select_node(checkout, requested)


@pytest.mark.parametrize(
    ("values", "uses", "without"),
    [
        (["email="], (), ("smtp", "password")),
        (["email=a@example.org"], ("smtp",), ("password",)),
        (["email=a@example.org", "server=mail.example", "user=a"], ("password",), ("smtp",)),
    ],
)
def test_the_job_keeps_only_the_logins_that_it_needs(values, uses, without):
    current = Mock(values={}, uses=("webhook", "smtp", "password"))
    relay = Mock(
        assignments={"postfix": Mock(stopped=False)}, modules=Mock(get=lambda _: Mock(provides=["smtp"]))
    )
    wishes = (
        AlertSetup("alerts", AssignOptions(values=tuple(values)), {})
        ._with_implied_uses(relay, current)
        .wishes
    )
    assert (wishes.uses, wishes.without) == (uses, without)


@pytest.mark.parametrize(
    ("values", "secrets"), [(("email=a@example.org",), {}), ((), WEBHOOK | {"password": Secret("a")})]
)
def test_a_stopped_relay_and_an_unused_password_are_refused(values, secrets):
    mesh = Mock(
        assignments={"postfix": Mock(stopped=True)}, modules=Mock(get=lambda _: Mock(provides=["smtp"]))
    )
    with pytest.raises(UsageError):
        AlertSetup("alerts", AssignOptions(values=values), secrets)._with_implied_uses(mesh, None)


def test_a_webhook_inside_the_mesh_is_named_as_a_risk_without_its_url(monkeypatch):
    nodes = {ALERTS: "athens", "ntfy@sparta": "sparta", "caddy@delphi": "delphi"}
    assignments = {id_: Mock(id=id_, node=node, replicas=(), uses=()) for id_, node in nodes.items()}
    site = Mock(edge="caddy@delphi")
    site.name = "ntfy.example.org"
    monkeypatch.setattr(alerts.Site, "of", lambda _, id_: site if id_ == "ntfy@sparta" else None)
    after = Mock(resolve=lambda: (Mock(mesh=Mock(assignments=assignments), bindings={}), []))
    webhook, heartbeat = AlertSetup("alerts", AssignOptions(), WEBHOOK).risk_notes(after, ALERTS)
    assert "ntfy@sparta" in webhook and all(each in heartbeat for each in nodes.values())
    assert "Tulip" not in webhook + heartbeat


def test_a_job_without_a_result_has_not_sent_its_test(monkeypatch):
    calls = stub(
        monkeypatch,
        alerts,
        route_to=None,
        MeshOwner=Mock(service=lambda *_: "unit"),
        run_as_root=Mock(stdout=b""),
    )
    with pytest.raises(CommandError):
        alerts._run_job(Mock(), ALERTS, 1)
    calls.run_as_root.side_effect = subprocess.TimeoutExpired("ssh", 1)
    assert alerts._run_job(Mock(), ALERTS, 1) is None


def test_a_server_may_have_a_port_but_email_takes_one_address():
    assert _mail_values(["server=mail.example:465"]) == ("server=mail.example", "port=465")
    for words in (["server=mail.example:465", "port=587"], ["email=a@example.org,b@example.org"]):
        with pytest.raises(UsageError):
            _mail_values(words)


def test_a_marked_webhook_file_is_refused_for_its_mark():
    marked = {"webhook": Secret(b"\xef\xbb\xbfhttps://ntfy.example.org/Tulip0123")}
    with pytest.raises(MarkedSecretError):
        AlertSetup("alerts", AssignOptions(), marked).complete(tree(), None)
