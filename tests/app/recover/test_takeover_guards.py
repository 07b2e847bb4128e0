"""A recovery keeps what has survived, signs only its own change, and stops where a person must act."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.edits.lost_data import LostService
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.recover import backups, commits, stages
from gitmesh.app.recover import plan as planning
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.recover.plan import RecoverOptions
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.secret import Secret
from gitmesh.vault import mesh_archive
from tests.stubs import stub

PLAN = RecoveryPlan(
    url="rest:http://storage.invalid",
    host="root@delphi.invalid",
    public="",
    port="22",
    address=None,
    node="delphi",
    epoch=1,
    taken=1,
    hosts_git=False,
    is_controller=True,
    lost=("athens",),
    survivors=(),
    services=(),
    old_controller_keys=("old",),
)


@pytest.fixture
def recovery(monkeypatch):
    """A function that returns a recovery, and one mock for the functions that would change anything."""
    calls = Mock()
    calls.update_node_keys.return_value = []
    calls.generate_remote_keys.return_value = ("vault", "controller")
    calls.load_root_chain.return_value.pending = None
    calls.open_mesh.return_value.mesh.nodes = {"delphi": Mock(keys=Mock(epoch=1), wireguard=False)}
    names = """run_steps update_node_keys generate_remote_keys load_root_chain open_mesh enrol_on revoked_file
    remember_host clear_confirmations change_root reencrypt_storage_credential write_changes with_role_keys
    start_steps newest_root update_main without_refused restore_services publish await_restore
    OperatorClone"""
    for name in names.split():
        monkeypatch.setattr(stages, name, getattr(calls, name))
    monkeypatch.setattr(RecoveryPlan, "save", Mock())
    return lambda **fields: (
        stages.MeshRecovery(Path("clone"), replace(PLAN, **fields), Mock(), Mock()),
        calls,
    )


@pytest.mark.parametrize("is_intact", [True, False])
def test_a_surviving_vault_keeps_its_keys_and_its_store(recovery, is_intact):
    made, calls = recovery(is_intact=is_intact)
    made._replace_keys()
    made._restore_vault()
    replacing = calls.enrol_on, calls.reencrypt_storage_credential, calls.start_steps.recover_vault_step
    assert [each.called for each in replacing] == [not is_intact] * 3
    assert ("delphi" in made.plan.gone) != is_intact
    assert [each.args[1] for each in calls.update_node_keys.call_args_list] == ["delphi", "athens"]


def test_a_surviving_node_drops_the_controllers_key_that_the_lost_one_may_have_had(recovery):
    made, calls = recovery(is_intact=True)
    made._clear_old_roles()
    assert f"rm -f /{stages.CONTROLLER_KEY}" in calls.run_steps.call_args.args[0][0].script


@pytest.mark.parametrize(("keys", "are_new"), [(["old"], False), (["new"], True)])
def test_a_takeover_has_new_keys_only_once_the_controllers_have_changed(recovery, keys, are_new):
    made, calls = recovery(is_intact=True)
    calls.newest_root().root.roles.deployer.keys = keys
    assert made._has_new_keys(Mock()) == are_new


@pytest.mark.parametrize(("is_controller", "key"), [(True, "controller"), (False, None)])
def test_an_unseen_trust_change_is_dropped_and_missing_signatures_stop_the_recovery(
    recovery, is_controller, key
):
    made, calls = recovery(is_controller=is_controller)
    calls.load_root_chain().pending = pending = Mock(path="trust/pending")
    with pytest.raises(CommandError):
        made._replace_keys()
    calls.with_role_keys.assert_called_once_with(pending.root, "vault", key)
    order = [name for name, _, _ in calls.mock_calls if name in ("write_changes", "change_root")]
    assert order == ["write_changes", "change_root"] and calls.write_changes.call_args.args[1] == {
        pending.path: None
    }


def test_data_is_not_requested_until_an_operator_has_approved_it(recovery):
    made, calls = recovery()
    calls.publish.return_value = None
    calls.newest_root().root.roles.merges = False
    with pytest.raises(CommandError, match="gitmesh approve"):
        made._request_data()
    calls.restore_services.return_value = {}
    made._request_data()


def test_the_wait_covers_every_service_that_can_run(recovery):
    obstacles = {
        "ready": {},
        "preview": {},
        "a": {"missing": ("data",)},
        "b": {"stranded": True},
        "c": {"refused": "no"},
    }
    services = tuple(LostService(id="lost", target=name, **each) for name, each in obstacles.items())
    done = ["cleared", "git", "roles", "keys", "keys-pushed", "vault", "started", "reconnected", "data"]
    made, calls = recovery(services=services, done=done)
    calls.open_mesh().mesh.assignments = {"preview": Mock(disposable=True), "ready": Mock(disposable=None)}
    calls.await_restore.side_effect = CommandError("stuck")
    with pytest.raises(CommandError):
        made.run(None, print)
    assert calls.await_restore.call_args.args[1] == ["ready"]


@pytest.mark.parametrize(
    ("edits", "is_own"),
    [
        ({"trust/root": b"new", "nodes/delphi.yaml": b"new"}, True),
        ({"trust/root": b"new", "nodes/delphi.yaml": b"new", "mesh.yaml": b"draft"}, False),
        ({"nodes/delphi.yaml": b"new"}, False),
    ],
)
def test_a_commit_counts_as_the_recoverys_own_only_without_other_edits(monkeypatch, edits, is_own):
    own = {path: blob for path, blob in edits.items() if path != "mesh.yaml"}
    monkeypatch.setattr(commits, "changes_between", lambda *_: edits)
    monkeypatch.setattr(commits, "key_changes", lambda *_: own)
    change = Mock(paths=set(edits))
    assert commits.replaces_keys(change, PLAN) == is_own
    change.paths.add("README.md")
    assert not commits.replaces_keys(change, PLAN)


@pytest.mark.parametrize(
    ("branch", "changes", "backup", "lost", "is_node", "error"),
    [
        ("draft", "", None, "athens", True, CommandError),
        ("main", "?? notes", None, "athens", True, CommandError),
        ("main", "", Mock(), "athens", True, UsageError),
        ("main", "", None, "origin", True, RefusedError),
        ("main", "", None, "sparta", True, RefusedError),
        ("main", "", None, "athens", False, UsageError),
    ],
)
def test_a_takeover_needs_a_clean_clone_a_surviving_git_host_and_the_vaults_node(
    monkeypatch, branch, changes, backup, lost, is_node, error
):
    stubs = {
        "OperatorClone": Mock(branch=lambda: branch, git=lambda *_: changes),
        "update_main": None,
        "open_mesh": Mock(mesh=Mock(backup=backup, nodes={})),
        "_git_node": "sparta",
        "_check_root_keys": None,
        "survey_first_node": Mock(is_node=lambda: is_node),
    }
    stub(monkeypatch, planning, **stubs)
    monkeypatch.setattr(planning, "_release_obstacles", lambda _: pytest.fail("the takeover went on"))
    options = RecoverOptions(url="clone", host=PLAN.host, keys=[], recovery_key=Path(), lost=[lost])
    with pytest.raises(CommandError) as raised:
        planning.prepare_takeover(options, Mock())
    assert raised.type is error


@pytest.mark.parametrize("fields", [{"is_controller": False}, {"hosts_git": True}])
def test_a_takeover_is_refused_if_there_is_no_role_or_no_key_for_it(fields):
    checkout = Mock(mesh=Mock(nodes={"delphi": Mock(keys=Mock(git=None))}))
    planning._check_takeover(PLAN, checkout)
    with pytest.raises(RefusedError):
        planning._check_takeover(replace(PLAN, **fields), checkout)


@pytest.mark.parametrize("cause", [BackupCause.UNREACHABLE, BackupCause.TIMEOUT])
def test_an_outage_does_not_select_an_older_backup_of_the_mesh(tmp_path, monkeypatch, cause):
    monkeypatch.setattr(Repository, "exists", lambda _: True)
    monkeypatch.setattr(backups, "unseal_passwords", lambda *_: [Secret("")])
    monkeypatch.setattr(backups, "list_points", lambda *_: ["older", "newest"])
    monkeypatch.setattr(backups, "download_archive", download := Mock(side_effect=BackupError("", cause)))
    with pytest.raises(BackupError):
        backups.BackupReader(BackupStorage(PLAN.url, Secret("")), Path()).fetch_mesh(
            tmp_path / "bundle", "", ()
        )
    assert [each.args[1] for each in download.call_args_list] == ["newest"]


def test_an_archive_is_signed_only_if_git_bundled_it_and_needs_every_ref(tmp_path):
    mesh_archive.init_bare(mirror := tmp_path / "mirror")
    with pytest.raises(mesh_archive.RepoError):
        mesh_archive.write_archive(mirror, tmp_path, Mock(), Mock(), seq=1, now=1)
    assert not (tmp_path / mesh_archive.MANIFEST).exists()
    with pytest.raises(VerificationError):
        mesh_archive.read_store_manifest(mirror, {}, Mock())


def test_a_replaced_vault_cannot_sign_for_a_later_epoch(tmp_path, monkeypatch):
    old, new = (
        Mock(digest="first", root=Mock(roles=Mock(vault=Mock(epoch=n, sign=f"key {n}")))) for n in (1, 2)
    )
    stubs = {"fetch": {}, "_files_of": {}, "roots_of": {}, "open_root": old, "walk_roots": (new, None, [new])}
    stub(monkeypatch, mesh_archive, unverified_document=Mock(epoch=2), **stubs)
    monkeypatch.setattr(mesh_archive, "raw_signing_key", str)
    monkeypatch.setattr(mesh_archive, "read_signed", read := Mock(return_value=(Mock(files={}), None)))
    for name in (mesh_archive.MANIFEST, mesh_archive.BUNDLE):
        (tmp_path / name).touch()
    for digest in ("another", "first"):
        with pytest.raises(VerificationError):
            mesh_archive.verify_archive(tmp_path, digest)
    assert [each.kwargs["keys"] for each in read.call_args_list] == [["key 2"]]


@pytest.mark.parametrize("is_node", [False, True])
@pytest.mark.parametrize("failing", ["fetch_mesh", "_check_root_keys", "machine", "_plan", "confirm", None])
def test_a_clone_remains_only_after_every_check_and_the_operators_consent(
    tmp_path, monkeypatch, is_node, failing
):
    nothing = ["read_key", "installation_steps", "run_steps", "ssh_address", "_clone_backup"]
    nothing += ["_check_root_keys", "_check_runs_vault", "_check_ports"]
    empty = dict.fromkeys(["machine_obstacles", "machine_conflicts", "_release_obstacles"], ())
    survey = Mock(is_node=lambda: is_node, one=lambda _: is_node)
    calls = stub(
        monkeypatch, planning, survey_first_node=survey, _plan=Mock(), **dict.fromkeys(nothing), **empty
    )
    calls._clone_backup.side_effect = lambda clone, *_, **__: clone.mkdir() or Mock()
    monkeypatch.setattr(planning, "BackupReader", lambda *_: calls)
    if failing:
        name = ("_check_runs_vault" if is_node else "_check_ports") if failing == "machine" else failing
        getattr(calls, name).side_effect = BackupError("") if name == "fetch_mesh" else CommandError("")
    fields = {"keys": [], "recovery_key": Path(), "lost": ["athens"], "folder": tmp_path / "mesh"}
    options = RecoverOptions(url=PLAN.url, host=PLAN.host, root_sha256="digest", **fields)
    with pytest.raises(CommandError) if failing else nullcontext():
        planning.prepare_recovery(options, Mock(), Mock(), calls.confirm)
    assert list(tmp_path.iterdir()) == ([] if failing else [tmp_path / "mesh"])
    assert calls.run_steps.called != is_node and calls.fetch_mesh.call_args.args[1] == "digest"
