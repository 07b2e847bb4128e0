"""When `gitmesh sync` stops waiting, and with which outcome."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.waiting.await_deployment import Outcome, outcome_of
from gitmesh.app.waiting.sync_rounds import Goal, Round, _relevant_causes
from gitmesh.assess.causes import Cause, causes_of
from gitmesh.assess.overview import Overview
from gitmesh.assess.serving import serving_versions
from gitmesh.assess.status import MeshStatus, NodeStatus, Use
from gitmesh.cli.output.sync import describe_verdict
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.report.status.mesh import render

STARTING = Condition("web@athens", Reason.STARTING, "")
HELD = Condition("web@thebes", Reason.AWAITS_ROLLOUT, "")
ROLLED_BACK = Condition("web@delphi", Reason.ROLLED_BACK, "", Severity.FAILED)
PAUSED = Condition("delphi", Reason.NODE_PAUSED, "", Severity.PAUSED)
UNREACHABLE = Condition("sparta", Reason.AWAITS_PULL, "")


@pytest.mark.parametrize(
    ("conditions", "awaited", "outcome"),
    [
        ([], set(), Outcome.HEALTHY),
        ([], {"delphi"}, None),
        ([ROLLED_BACK], {"delphi"}, None),
        ([ROLLED_BACK, STARTING], set(), None),
        ([ROLLED_BACK, HELD], set(), Outcome.FAILED),
        ([HELD], set(), None),
        ([PAUSED, UNREACHABLE, Condition("web", Reason.AWAITS_ROLLOUT, "")], set(), None),
        ([PAUSED, HELD], set(), Outcome.INCOMPLETE),
        ([UNREACHABLE, STARTING], set(), None),
        ([UNREACHABLE], set(), Outcome.INCOMPLETE),
        ([Condition(MAIN, Reason.AWAITS_DEPLOY, "")], set(), None),
        ([Condition(MAIN, Reason.AWAITS_APPROVAL, "")], {"delphi"}, Outcome.AWAITS_APPROVAL),
    ],
)
def test_outcome(conditions: list[Condition], awaited: set[str], outcome: Outcome | None) -> None:
    status = MeshStatus("hellas", 1, "", [], conditions=[each for each in conditions if each.subject == MAIN])
    assert outcome_of(Round(status, list(map(Cause, conditions)), awaited, {"sparta": "timeout"})) is outcome


def round_of(*conditions: Condition, leaving: tuple[str, ...] = ()) -> Round:
    nodes = [NodeStatus("delphi", 1, assignments={"web@delphi": "rolled-back"}, conditions=conditions)]
    status = MeshStatus("hellas", 1, "", nodes)
    return Round(status, causes_of(status), set(), {"sparta": "timeout"}, leaving)


@pytest.mark.parametrize(
    ("restored", "outcome", "serving"),
    [
        ([], Outcome.FAILED, "previous"),
        ([Condition("web@delphi", Reason.STARTING, "")], None, "none"),
        ([Condition("web@delphi", Reason.START_FAILED, "", Severity.FAILED)], Outcome.FAILED, "none"),
    ],
)
def test_rollback_ends_with_the_restored_version(
    restored: list[Condition], outcome: Outcome | None, serving: str
) -> None:
    round_ = round_of(ROLLED_BACK, *restored)
    assert outcome_of(round_) is outcome_of(round_, ["not running"]) is outcome
    assert serving_versions(round_.status) == {"web@delphi": serving}


def test_service_must_leave_its_old_node() -> None:
    assert outcome_of(round_of(leaving=("web@athens",))) is None
    assert outcome_of(round_of(leaving=("web@sparta",))) is Outcome.INCOMPLETE


@pytest.mark.parametrize(
    ("condition", "outcome"),
    [
        (UNREACHABLE, None),
        (Condition("sparta", Reason.AWAITS_PULL, "", Severity.OVERDUE), Outcome.FAILED),
        (Condition("web@sparta", Reason.AWAITS_CERTIFICATE, "", Severity.OVERDUE), None),
        (PAUSED, Outcome.FAILED),
    ],
)
def test_own_condition_is_awaited_while_timers_can_meet_it(
    condition: Condition, outcome: Outcome | None
) -> None:
    assert outcome_of(round_of(condition), ["no backup"]) is outcome
    assert outcome_of(round_of(condition), []) is Outcome.HEALTHY


def test_outcome_of_a_removal_claims_nothing_about_other_services() -> None:
    text = render(Overview.of(round_of(ROLLED_BACK).status).about(["removed@delphi"]))
    assert "selected" in text.splitlines()[0]
    assert "no node" not in text


@pytest.mark.parametrize("of_peer", [[], [UNREACHABLE]])
@pytest.mark.parametrize(
    ("name", "uses", "counts"),
    [
        ("web", [], False),
        ("web", [Use("web@delphi", "database", "other@sparta")], True),
        ("web", [Use("other@sparta", "api", "web@delphi")], True),
        ("delphi", [], True),
    ],
)
def test_silent_tunnel_counts_unless_the_service_has_no_use_for_the_peer(
    of_peer: list[Condition], name: str, uses: list[Use], counts: bool
) -> None:
    tunnel = Condition("delphi", Reason.TUNNEL_SILENT, "", on="sparta")
    nodes = [
        NodeStatus("delphi", 1, assignments={"web@delphi": "applied"}, conditions=[tunnel]),
        NodeStatus("sparta", 1, assignments={"other@sparta": "applied"}, conditions=of_peer),
    ]
    status = MeshStatus("hellas", 1, "", nodes, uses=uses)
    assert bool(_relevant_causes(status, Goal([name]))) is counts


def test_verdict_suggests_a_command_for_the_delaying_service():
    paused = Condition("db@athens", Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)
    assert describe_verdict(Outcome.TIMED_OUT, [paused, STARTING]).endswith("gitmesh logs web@athens")
    assert describe_verdict(Outcome.INCOMPLETE, [STARTING, paused]).endswith("gitmesh resume db@athens")


def test_hint_keeps_the_selected_names() -> None:
    assert "gitmesh sync web\n" in describe_verdict(Outcome.TIMED_OUT, [STARTING], ["web"])


def failed_deploy(awaited: set[str]) -> Round:
    """Return a round in which the controller's job has failed while another node is offline."""
    job = Condition("gitmesh-controller@delphi", Reason.JOB_FAILED, "", Severity.FAILED, since=1)
    nodes = [NodeStatus("delphi", 1, conditions=[job]), NodeStatus("sparta", 0, conditions=[UNREACHABLE])]
    main = Condition(MAIN, Reason.AWAITS_DEPLOY, "")
    status = MeshStatus("hellas", 1, "", nodes, conditions=[main], controller=job.subject)
    return Round(status, causes_of(status), awaited, {})


def test_failed_deploy_ends_the_wait_once_the_job_has_run_again() -> None:
    assert outcome_of(failed_deploy({"delphi"})) is None
    assert outcome_of(failed_deploy(set())) is Outcome.FAILED


def test_removal_stops_at_the_first_failed_deploy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def rounds(*_: object) -> Iterator[Round]:
        yield failed_deploy(set())
        pytest.fail("the removal kept waiting")

    monkeypatch.setattr("gitmesh.app.waiting.await_deployment.sync_rounds", rounds)
    monkeypatch.setattr("gitmesh.app.remove_node.waits.open_mesh", lambda *_: None)
    with pytest.raises(CommandError, match="gitmesh-controller@delphi"):
        RemovalWaits(tmp_path, 120, print).running(["web@athens"], "delphi")
