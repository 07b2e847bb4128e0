"""Each stage of `gitmesh node remove` begins only once it is safe, and no wait passes without evidence."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.next_root import RootSigning
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remove_node import old_machine, plan, run, waits
from gitmesh.app.remove_node.commits import OperatorNeededError
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.remove_node.role_move import RoleMove
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.trust.keys import AgeKey, SigningKey, write_key
from tests.app.backup_site import NOTES, PREVIEW, SHOP, STAGE, WIKI, site  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]
PAUSED = "state: {paused: {reason: repairs, until: '2099-01-01T00:00:00Z'}}\n"


def key(site, name):
    return next(site.world.root("delphi").rglob(name))


def command(site, old, **changes):
    removal = run.NodeRemoval(
        clone=OperatorClone(site.world.mesh),
        old=old,
        to="sparta",
        signing=RootSigning([key(site, "root.key")]),
        recovery_key=key(site, "recovery.age"),
        dns_changed=False,
        waits=Mock(settle=list),
        review=Mock(),
        on_step=Mock(),
    )
    return replace(removal, **changes)


@pytest.fixture
def machines(monkeypatch):
    """The answers of both machines: sizes and free space in bytes, and a word of each check that applies."""
    answers = {"size": 10, "free": 10**9, "found": "nothing"}

    def answer(script):
        if script.startswith("du "):
            return str(answers["size"])
        return f"{answers['free']} /" if "df -B1" in script else "yes" * (answers["found"] in script)

    monkeypatch.setattr(plan, "_query", lambda _, __, scripts: {k: answer(v) for k, v in scripts.items()})
    return answers


@pytest.mark.parametrize("old", ["athens", "delphi"])
@pytest.mark.usefixtures("machines")
@pytest.mark.system(except_for=["athens"])
def test_node_keeps_its_roles_and_stays_active_until_its_services_run(site, monkeypatch, old):
    monkeypatch.setattr(RoleMove, "write", lambda _: pytest.fail("the roles moved"))
    stuck = Mock(running=Mock(side_effect=CommandError("stuck")))
    with pytest.raises(CommandError, match="stuck"):
        command(site, old, waits=stuck).run()
    assert site.main().nodes[old].is_member and site.main().vault == "delphi"
    moved = {"shop", "notes", "wiki", "stage", "stage-pr-1"} if old == "athens" else {"shop"}
    awaited, node = stuck.running.call_args.args
    assert (set(awaited), node) == ({f"{each}@sparta" for each in moved}, old)


@pytest.mark.parametrize("old", ["athens", "delphi"])
@pytest.mark.usefixtures("machines")
def test_node_does_not_retire_before_the_dns_change_is_confirmed(site, monkeypatch, old):
    monkeypatch.setattr(RoleMove, "write", lambda _: pytest.fail("the roles moved"))
    monkeypatch.setattr(run, "dns_changes", lambda _: ["point example.org to sparta"])
    with pytest.raises(OperatorNeededError) as caught:
        command(site, old).run()
    assert caught.value.state == "awaits-dns" and site.main().nodes[old].is_member


def test_conflicts_on_the_new_machine_change_nothing(site, machines):
    def conflicts(**answers):
        machines.update(answers)
        return command(site, "athens").preview().conflicts

    parts = len(command(site, "athens").preview().data)
    assert parts > 1 and not conflicts(free=10 * parts)
    assert len(conflicts(free=10 * parts - 1)) == 1
    (occupied,) = conflicts(free=10**9, found="/notes/data")
    assert "/notes/data" in occupied
    before = site.head()
    assert site.run("node remove athens --to=sparta --yes").exit_code == 3 and site.head() == before


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("nodes/delphi.yaml", PAUSED),
        ("nodes/sparta.yaml", PAUSED),
        ("nodes/delphi.yaml", "successor: athens\n"),
        (
            "assignments/delphi/postgres.yaml",
            "environment: staging\n",
        ),  # which must not get production's data
    ],
)
@pytest.mark.usefixtures("machines")
def test_state_of_the_mesh_is_a_conflict(site, path, text):
    main = site.checkout()
    after = main.with_files({path: main.files.get(path, b"") + text.encode()})
    removal = Removal.of(after, "sparta", "delphi")
    assert len(list(plan._node_conflicts(removal))) == 1 and not removal.merged


def test_wrong_keys_are_refused_before_anything_moves(site, tmp_path):
    write_key(tmp_path / "other.key", SigningKey.generate())
    write_key(tmp_path / "other.age", AgeKey.generate())
    before = site.head()
    for wrong in (
        {"signing": RootSigning([])},
        {"signing": RootSigning([key(site, "root.key"), tmp_path / "other.key"])},
        {"recovery_key": None},
        {"recovery_key": tmp_path / "other.age"},
    ):
        with pytest.raises(UsageError):
            command(site, "delphi", **wrong).run()
    assert site.head() == before


def test_removal_has_one_successor_and_cannot_be_cancelled_once_the_node_has_left(site, monkeypatch):
    site.world.edit("nodes/athens.yaml", ["successor"], "sparta")
    site.deploy(pull=[])
    before = site.head()
    with pytest.raises(RefusedError):
        command(site, "athens", to="delphi").run()
    monkeypatch.setattr(old_machine.OldMachine, "is_uninstalled", True)
    with pytest.raises(RefusedError):
        command(site, "athens").cancel()
    assert site.head() == before


def test_another_node_at_the_old_address_is_not_uninstalled(site, monkeypatch):
    monkeypatch.setattr(ShellStep, "run", Mock(side_effect=CommandError("this is another node")))
    machine, steps = old_machine.OldMachine(Removal.of(site.checkout(), "athens", "sparta")), []
    with pytest.raises(CommandError):
        machine.uninstall(steps.append)
    assert not steps and not machine.is_uninstalled


@pytest.mark.rule("B26", "G19")
def test_old_node_retires_with_every_write_moved_and_its_secrets_rotated(site, machines, monkeypatch):
    def run_controller(*_):
        site.round()

    monkeypatch.setattr(waits.RemovalWaits, "_run_controller", run_controller)
    before = [site.secret(each) for each in (f"{NOTES}.token", f"{SHOP}.database")]
    removed = site.run("node remove athens --to=sparta --yes")
    assert removed.exit_code == 0, removed.output
    for id_ in (NOTES, WIKI, STAGE, PREVIEW):
        assert site.note(id_.replace("athens", "sparta")).read_text() == site.note(id_).read_text()
    assert site.main().nodes["athens"].retired and not site.checkout().record.transfers
    assert not any(site.secret(each) in before for each in ("notes@sparta.token", f"{SHOP}.database"))
