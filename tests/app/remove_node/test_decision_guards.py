"""The decisions of a removal that protect data, keys or its result, each taken on a described state."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.remove_node import (
    commits,
    git_host,
    lost_preview,
    lost_run,
    old_machine,
    plan,
    role_move,
    run,
)
from gitmesh.app.remove_node import removal as removals
from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalCommit, StageCommits
from gitmesh.app.remove_node.plan import DataLoss
from gitmesh.app.roles.seats import CONTROLLER, GIT, VAULT
from gitmesh.core.model.backup import BackupReport, BackupStatus, Point
from gitmesh.trust.documents import RunState
from tests.stubs import stub

OLD, NEW, SHOP = "athens", "sparta", "shop@athens"
OLDER, NEWEST = (Point(generation=1, time=time, id=f"p{time}") for time in (100, 200))


def node(state="active", successor=None, retired=False):
    return SimpleNamespace(state="revoked" if retired else state, successor=successor, retired=retired)


def side(state, services=1, roles=()):
    return Mock(node=state, assignments=[Mock()] * services, replicas=[], roles=roles, mesh=Mock(nodes=[OLD]))


MOVING, LOST = node(successor=NEW), node("revoked", NEW)


@pytest.mark.parametrize(
    ("before", "after", "kind"),
    [
        (side(node()), side(MOVING, 0), RemovalCommit.SERVICES),
        (side(MOVING), side(MOVING, 0), RemovalCommit.SERVICES),
        (side(MOVING, roles=[VAULT]), side(MOVING, 0), RemovalCommit.ROLES),
        (side(MOVING), side(node(successor=NEW, retired=True)), RemovalCommit.RETIREMENT),
        (side(MOVING), side(node()), RemovalCommit.CANCELLATION),
        (side(node()), side(LOST), RemovalCommit.REVOCATION),
        (side(LOST), side(LOST, 0), RemovalCommit.RESTORATION),
        (side(LOST), side(LOST), None),
        (side(MOVING), side(MOVING), None),
        (side(node()), side(node(), 0), None),
        (side(node()), side(node("revoked")), None),
    ],
)
def test_a_commit_is_a_stage_only_if_it_has_that_stages_effect(monkeypatch, before, after, kind):
    monkeypatch.setattr(commits, "Removal", lambda described, *_: described)
    assert StageCommits(Mock(), OLD)._kind_of(Mock(before=before, after=after)) is kind


@pytest.mark.parametrize("is_unsigned", [True, False])
def test_an_unsigned_trust_root_goes_only_into_a_pull_request(monkeypatch, is_unsigned):
    files = dict.fromkeys(["mesh.yaml", *[commits.PENDING_ROOT_PATH] * is_unsigned], b"")
    stub(monkeypatch, commits, update_main=Mock(), find_proposal=None, require_separable=None)
    stub(monkeypatch, commits, temporary_worktree=MagicMock(), open_mesh=None, changes_between=files)
    calls = stub(monkeypatch, commits, publish=Mock(describe=str))
    with pytest.raises(OperatorNeededError):
        StageCommits(Mock(), OLD).publish(RemovalCommit.ROLES, Mock())
    assert calls.publish.call_args.args[1].pull_request == is_unsigned


@pytest.mark.parametrize(
    ("state", "is_lost", "refusals"),
    [(node("revoked"), False, []), (node(retired=True), True, []), (node(), False, [Mock()])],
)
def test_a_removal_is_refused_in_a_state_that_it_would_misread(monkeypatch, state, is_lost, refusals):
    stub(monkeypatch, removals, require_node=state)
    checkout = Mock(resolve=lambda: (Mock(), refusals))
    with pytest.raises(RefusedError):
        removals.Removal.of(checkout, OLD, NEW, is_lost=is_lost)


def removal(*roles, **fields):
    made = Mock(old=OLD, new=NEW, roles=list(roles), **{"node": node(successor=NEW)} | fields)
    made.at_start.return_value = made
    made.checkout.files, made.checkout.mesh.forge = {}, None
    return made


def command(monkeypatch, state, kind=run.NodeRemoval, **fields):
    monkeypatch.setattr(kind, "_read", lambda _: state)
    if kind is run.NodeRemoval:
        fields |= {"signing": Mock(), "recovery_key": None, "dns_changed": False}
    return kind(
        clone=Mock(),
        old=OLD,
        to=NEW,
        waits=Mock(settle=Mock(return_value=[])),
        review=Mock(),
        on_step=Mock(),
        **fields,
    )


@pytest.mark.parametrize("reason", ["retired", "roles"])
def test_a_removal_cannot_be_cancelled_once_its_keys_are_replaced(monkeypatch, reason):
    state = removal(node=node(successor=NEW, retired=reason == "retired"))
    state.at_start.return_value = removal(*[VAULT] * (reason == "roles"))
    stub(monkeypatch, run, OldMachine=Mock(is_uninstalled=False))
    with pytest.raises(RefusedError):
        command(monkeypatch, state).cancel()


@pytest.mark.parametrize(
    ("role", "needs_tunnel", "is_unsigned", "retires"),
    [
        (VAULT, False, False, True),
        (GIT, False, False, False),
        (VAULT, True, False, False),
        (VAULT, False, True, False),
    ],
)
def test_the_roles_commit_retires_the_node_only_if_nothing_needs_it_afterwards(
    tmp_path, monkeypatch, role, needs_tunnel, is_unsigned, retires
):
    state = removal(role)
    state.checkout.folder = tmp_path
    if is_unsigned:
        (tmp_path / run.PENDING_ROOT_PATH).mkdir(parents=True)
    stub(monkeypatch, run, OldMachine=Mock(needs_tunnel=needs_tunnel), dns_changes=[])
    calls = stub(monkeypatch, run.NodeRemoval, _role_move=Mock(), _write_retirement=None, _publish=None)
    calls._publish.side_effect = lambda _, write: write(state)
    command(monkeypatch, state)._move_roles()
    assert calls._write_retirement.called == retires


@pytest.mark.parametrize("lacking", ["signatures", "approval"])
def test_the_new_node_takes_no_role_without_signatures_and_approval(monkeypatch, lacking):
    state = removal(VAULT)
    state.checkout.files = {run.PENDING_ROOT_PATH: b""} if lacking == "signatures" else {}
    calls, made = stub(monkeypatch, run.NodeRemoval, _role_move=Mock()), command(monkeypatch, state)
    if lacking == "approval":
        made.waits.require_approval.side_effect = OperatorNeededError(commits.RemovalState.AWAITS_APPROVAL)
    with pytest.raises(OperatorNeededError) as raised:
        made._start_roles()
    assert raised.value.state == f"awaits-{lacking}" and not calls._role_move.called


def test_a_move_of_git_waits_for_the_other_members_and_names_the_offline_ones(monkeypatch):
    state = removal(GIT)
    state.checkout.mesh.nodes = {
        name: Mock(is_member=name != "gone") for name in (OLD, NEW, "delphi", "gone")
    }
    stub(monkeypatch, run, reconnect_script="", ssh_prefix_lookup=str, find_holder=Mock(id="git@sparta"))
    stub(monkeypatch, run.NodeRemoval, _role_move=Mock())
    made = command(monkeypatch, state)
    made.waits.followed.return_value = ["delphi"]
    made._start_roles()
    made.waits.followed.assert_called_once_with({NEW, "delphi"})
    made.waits.running.assert_called_once_with(["git@sparta"], OLD)
    assert "delphi" in made.notes[-1]


def test_an_unfinished_trust_change_is_not_signed_with_the_roles(monkeypatch):
    stub(monkeypatch, role_move, load_root_chain=Mock())
    for role in (VAULT, CONTROLLER):
        with pytest.raises(CommandError) as raised:
            role_move.RoleMove(removal(role), Mock(keys=[]), None, Mock()).check_keys()
        assert raised.value.command == "gitmesh trust show"


@pytest.mark.parametrize(
    ("role", "keys"), [(VAULT, ("vault", None)), (CONTROLLER, (None, "controller")), (GIT, None)]
)
def test_only_the_moving_roles_get_new_keys_and_only_after_the_rehearsal(monkeypatch, role, keys):
    nothing = dict.fromkeys(
        ["route_in", "write_mesh", "rehearsal_step", "run_steps", "open_mesh", "with_role_keys"]
    )
    results = {"generate_remote_keys": ("vault", "controller"), "update_node_keys": [], "change_root": None}
    calls = stub(monkeypatch, role_move, GitHostMove=Mock(), host_git=Mock(), **nothing, **results)
    monkeypatch.setattr(role_move, "RootEdit", lambda edit: edit("root"))
    role_move.RoleMove(removal(role), Mock(), None, Mock()).write()
    assert [each.args[1:] for each in calls.with_role_keys.call_args_list] == [keys] * bool(keys)
    order = [name for name, _, _ in calls.mock_calls if name in ("run_steps", "change_root")]
    assert order == ["run_steps"] * (role == CONTROLLER) + ["change_root"] * bool(keys)


@pytest.mark.parametrize(
    ("status", "is_restored"),
    [("{}", True), ('{"backup": {"seq": 0}}', True), ('{"backup": {"seq": 3}}', False)],
)
def test_the_new_vault_gets_the_store_once_and_never_over_its_own(monkeypatch, status, is_restored):
    step = Mock(run=lambda: f"Welcome!\n{status}")
    calls = stub(
        monkeypatch, role_move, route_in=None, ShellStep=step, recover_vault_step="restore", run_steps=None
    )
    stub(monkeypatch, role_move.RoleMove, _checked_recovery_key=Path())
    state = removal(VAULT)
    state.checkout.mesh.vault = NEW
    role_move.RoleMove(state, Mock(), None, Mock()).complete(state)
    assert calls.run_steps.call_args.args[0] == ["restore"] * is_restored


def git_move(monkeypatch, state, history):
    """Return a move of git that changes no machine, and the mock of the steps that it would run."""
    stub(monkeypatch, git_host, ShellStep=Mock(run=str), run_steps=None)
    monkeypatch.setattr(git_host, "start_steps", steps := MagicMock())
    monkeypatch.setattr(git_host.GitHostMove, "_history", lambda _: MagicMock(__enter__=lambda _: history))
    move = object.__new__(git_host.GitHostMove)
    vars(move).update(dict.fromkeys(["machine", "_on_step", "_old_route", "_places"], MagicMock()))
    vars(move).update(_removal=state, _new_url="new", _old_url="old", _clone_url="old")
    return move, steps


@pytest.mark.parametrize(("roles", "vault"), [([GIT], "delphi"), ([GIT, VAULT], NEW)])
def test_the_new_git_host_admits_only_members_and_one_vault(monkeypatch, roles, vault):
    state = removal(*roles)
    state.checkout.mesh.nodes = {
        name: Mock(is_member=name != "revoked") for name in (NEW, "delphi", "revoked")
    }
    state.checkout.mesh.vault = "delphi"
    move, steps = git_move(monkeypatch, state, Mock())
    move.prepare()
    accounts = steps.copy_accounts_step.call_args.args[3]
    assert {name: each.vault for name, each in accounts.items()} == {
        NEW: vault == NEW,
        "delphi": vault != NEW,
    }


@pytest.mark.parametrize(
    ("has_deployment", "moved_to", "is_complete"),
    [(True, "", True), (False, "", False), (True, "new", False)],
)
def test_git_has_moved_only_with_a_deployment_and_a_switched_clone(
    monkeypatch, has_deployment, moved_to, is_complete
):
    history = Mock(has_deployment=lambda _: has_deployment, moved_to=lambda _: moved_to)
    assert git_move(monkeypatch, removal(GIT), history)[0].is_complete() == is_complete


@pytest.mark.parametrize(
    ("earlier", "controller", "count"), [("", NEW, 0), ("refs", OLD, 1), ("", "delphi", 1)]
)
def test_git_does_not_move_onto_an_earlier_repository_or_away_from_its_controller(
    monkeypatch, earlier, controller, count
):
    survey = {
        "survey_first_node": None,
        "machine_conflicts": [],
        "route_in": Mock(jump=None),
        "bare_repo": "",
    }
    stub(monkeypatch, plan, _query={"deployed": earlier}, find_holder=Mock(node=controller), **survey)
    assert len(list(plan._git_conflicts(removal(GIT)))) == count


@pytest.mark.parametrize(("moving", "data_at", "count"), [([], [], 0), (["data"], [], 1), ([], ["sql"], 1)])
def test_a_service_whose_data_needs_a_manual_copy_is_a_conflict(monkeypatch, moving, data_at, count):
    stub(monkeypatch, plan, check_stages=[])
    after = Mock(resolve=lambda: (Mock(record=Mock(of=lambda _: Mock(moving=moving, data_at=data_at))), []))
    assert len(list(plan._move_conflicts(removal(databases={}, services=[SHOP]), after))) == count


def test_the_preview_names_the_data_that_stays_on_the_old_node(monkeypatch):
    stub(monkeypatch, plan, _host_bindings=[Mock(fields={"location": "/mnt/photos"})])
    state = removal(assignments=[Mock(spread=True)], spare_certificates=[], merged=["postgres@athens"])
    state.checkout.record.of().places = {"data": "/srv/spread"}
    state.checkout.record.orphans = {
        name: Mock(node=name, kind="directory", where=f"/srv/{name}") for name in (OLD, NEW)
    }
    text = "\n".join(plan.left_behind(state, {}))
    assert all(each in text for each in ("/mnt/photos", "/srv/spread", "/srv/athens", "postgres@athens"))
    assert "/srv/sparta" not in text


@pytest.mark.parametrize(("hostname", "needs_tunnel"), [("10.7.0.11", True), ("athens.example.org", False)])
def test_the_tunnel_is_kept_only_for_a_node_that_ssh_reaches_through_it(monkeypatch, hostname, needs_tunnel):
    stub(monkeypatch, old_machine, route_in=Mock(host=OLD), ssh_settings={"hostname": hostname})
    assert old_machine.OldMachine(removal(node=Mock(address="10.7.0.11"))).needs_tunnel == needs_tunnel


@pytest.mark.parametrize(
    ("stopped", "saved", "age", "is_unchanged"),
    [
        (SHOP, BackupStatus(points=(OLDER, NEWEST)), 0, True),
        (SHOP, BackupStatus(points=(OLDER, NEWEST), due=1), 300, False),
        (SHOP, BackupStatus(points=(NEWEST, Point(generation=1, time=300, id="later"))), 300, False),
        (SHOP, None, 300, False),
        ("wiki@athens", BackupStatus(points=(OLDER, NEWEST)), 800, False),
    ],
)
def test_a_stopped_service_loses_nothing_only_with_the_point_after_its_reported_stop(
    stopped, saved, age, is_unchanged
):
    backups = BackupReport({SHOP: saved} if saved else {})
    report = Mock(issued=500, stands=[Mock(assignment=stopped, way=RunState.STOPPED)], backups=backups)
    published = Mock(now=1000, last_report=lambda _: report)
    loss = lost_preview._returning_to(NEWEST, DataLoss(assignment=SHOP), MagicMock(), published)
    assert (loss.age, loss.unchanged) == (age, is_unchanged)


def test_the_preview_of_a_loss_names_unsaved_data_and_the_transfers_that_it_affects(monkeypatch):
    def transfer(assignment, writer, replicas=(), cancelled=False):
        nodes = {"replica_nodes": {*replicas}, "data_nodes": {NEW}}
        return SimpleNamespace(spec=Mock(assignment=assignment, writer=writer, cancelled=cancelled, **nodes))

    state = removal()
    transfers = [transfer(SHOP, "shop@sparta"), transfer("notes@athens", "notes@athens")]
    transfers += [transfer("wiki@sparta", "", [OLD]), transfer("blog@sparta", "", [OLD], cancelled=True)]
    record = state.checkout.record = Mock(transfers=dict(enumerate(transfers)), assignments={})
    state.checkout.mesh.assignments = {SHOP: Mock(), "notes@athens": Mock()}
    (arriving,), (released,) = (
        lost_preview._moves_to_lost_node(state),
        lost_preview.released_transfers(record, OLD),
    )
    assert SHOP in arriving and "wiki@sparta" in released
    stub(monkeypatch, lost_preview, resource_names={})
    published = Mock(
        last_report={OLD: Mock(backups=BackupReport(uncovered={f"{SHOP}.cache": "excluded"}))}.get
    )
    (unsaved,) = lost_preview._uncovered_data(state, published, {})
    assert f"{SHOP}.cache" in unsaved


def test_a_lost_nodes_removal_awaits_every_affected_service_and_fails_for_each_that_cannot_run(monkeypatch):
    def entry(identity, server="postgres@delphi", disposable=False):
        return Mock(
            as_=identity,
            providers={"sql": server},
            disposable=disposable,
            replicas=[NEW] * (identity == "api"),
        )

    assignments = {
        "moved@sparta": entry("moved"),
        "preview@sparta": entry("preview", disposable=True),
        "refilled@delphi": entry("refilled", "postgres@sparta"),
        "restored@delphi": entry("restored"),
        "api@delphi": entry("api"),
        "unaffected@delphi": entry("unaffected"),
        "unarrived@delphi": entry("unarrived"),
        "returned@delphi": entry("returned"),
        "stranded@athens": entry("stranded"),
        "dependent@delphi": entry("dependent", "postgres@athens"),
    }
    record = Mock(
        assignments=assignments, of=assignments.get, transfers_of=lambda name: [Mock()] * (name == "restored")
    )
    notes = {
        "dns_changes": [],
        "manual_rotations": [],
        "dumped_requirements": ["sql"],
    }
    stub(monkeypatch, lost_run, with_next_record=Mock(record=record), **notes)
    state = removal(arrived=["moved@sparta", "preview@sparta", "postgres@sparta", "api@sparta"])
    made = command(monkeypatch, state, lost_run.LostNodeRemoval, consent=Mock())
    made._returned = ["returned@delphi"]
    made.waits.restored.return_value = {"moved@sparta": "moved@sparta is not running"}
    plan = Mock(
        skipped={"skipped@athens": "skipped@athens is skipped"}, unarrived=[Mock(target="unarrived@delphi")]
    )
    with pytest.raises(CommandError) as raised:
        made._await_services(plan)
    assert made.waits.restored.call_args.args[0] == {
        "moved@sparta",
        "refilled@delphi",
        "restored@delphi",
        "unarrived@delphi",
        "returned@delphi",
        "api@sparta",
    }
    named = {line.split()[0].partition("@")[0] for line in raised.value.message.splitlines()[1:]}
    assert named == {"moved", "stranded", "dependent", "skipped"}


def test_a_stage_that_a_teammates_push_made_invalid_is_not_written(monkeypatch):
    calls = stub(monkeypatch, lost_run, write_mesh=None, describe_refusal="invalid")
    stub(
        monkeypatch,
        lost_run.LostNodeRemoval,
        _removal=None,
        _plan=Mock(refusals=[Mock()], needs_consent=False, unarrived=[]),
    )
    monkeypatch.setattr(StageCommits, "publish", lambda _self, _kind, write: write(Mock()))
    made = command(monkeypatch, removal(), lost_run.LostNodeRemoval, consent=Mock())
    with pytest.raises(RefusedError):
        made._publish(RemovalCommit.RESTORATION, Mock())
    assert not calls.write_mesh.called
