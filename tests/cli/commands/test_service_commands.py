"""`list`, `exec`, `show`, `logs`, `restart`, `reveal --now` and `what-if`."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.backup.restore_dump import locate_database
from gitmesh.app.errors import UsageError
from gitmesh.app.publish.edit_scope import publish_all_changes
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.services import fresh_reports
from gitmesh.app.status.published import PublishedMesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.what_if import losses_of
from gitmesh.cli.output import progress
from gitmesh.core.model import codec
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.record import Record
from gitmesh.host.node.home import BusyError
from gitmesh.host.operate.restart import RestartOutcome
from gitmesh.report.status.what_if import render
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.host.settled_mesh import origin_offline
from tests.world import World, encoded_forms, git

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def _its_clock(settled: World, monkeypatch) -> None:
    monkeypatch.setattr("time.time", lambda: float(settled.now))


@pytest.mark.rule("C10")
def test_show_masks_secrets(world: World) -> None:
    root = world.root("athens")
    text = gitmesh("show", "gitea", "--root", root).output
    shown = validated_json("shown", gitmesh("show", "gitea@athens", "--root", root, "--format", "json"))
    parsed = shown["containers"]
    assert shown["secrets"]["gitea@athens.database"] == ["GITEA__database__PASSWD__FILE"]
    assert all(name in text for name in shown["secrets"])
    assert parsed["gitea"]["variables"]["GITEA__database__USER"] == "gitea_athens_a"
    assert parsed["gitea"]["mounts"]["/var/lib/gitea"] == "/var/lib/mesh/gitea/data"
    assert "/run/secrets/gitea__database__passwd__file  <-  ********" in text
    secrets = [each.read_text() for each in root.glob("run/gitmesh/secrets/gitea@athens/gitea/run/secrets/*")]
    assert len(secrets) > 2
    assert not [
        each
        for value in secrets
        for each in encoded_forms(value)
        if each.decode() in text + json.dumps(shown)
    ]


@pytest.mark.parametrize(
    ("typed", "code", "said"),
    [
        ("show gieta", 2, "did you mean `gitea`?"),
        ("logs gitea@sparta", 2, "this machine, which is athens"),
        ("logs gitea --container web", 2, "available: gitea, first-start"),
        ("exec gitea --container web", 2, "one of: gitea"),
        ("exec gitea --db", 2, "sparta"),
        ("exec gitea --job tidy", 2, "`tidy`"),
        ("exec gitea --job first-start", 2, "--new"),
        ("exec gitea --job tidy --new", 2, "--job"),
        ("exec gitea --forward 0.0.0.0:80:80", 2, "LOCAL:PORT"),
        ("exec gitea --forward 65536", 2, "LOCAL:PORT"),
        ("exec gitea --forward 80 -- ls", 2, "--forward"),
        ("exec gitea --db --forward 5433", 2, "sparta"),
        ("restart gitea", 1, "has never been started"),
        ("reveal gitea@athens.admin --now --stdout", 2, "no vault runs on this node"),
        ("reveal gitea@athens.admin --now", 2, "not a terminal"),
    ],
)
def test_unknown_target_is_reported(world: World, typed: str, code: int, said: str) -> None:
    done = gitmesh(*typed.split(), "--root", world.root("athens"))
    assert done.exit_code == code and said in done.output


def test_reveal_now_prints_and_logs_access(world: World, monkeypatch) -> None:
    kept, shown = [], []
    monkeypatch.setattr("syslog.syslog", lambda _, line: kept.append(line))
    monkeypatch.setattr(
        "gitmesh.cli.commands.reveal._print_secret", lambda value, *_: shown.append(value.reveal())
    )
    assert (
        gitmesh("reveal", "gitea.database", "--now", "--stdout", "--root", world.root("delphi")).exit_code
        == 0
    )
    given = (
        world.root("athens")
        / "run/gitmesh/secrets/gitea@athens/gitea/run/secrets/gitea__database__passwd__file"
    )
    assert (shown == [given.read_bytes()]) is True
    assert kept[0].startswith("revealed gitea@athens.database to ")


@pytest.mark.parametrize(
    ("typed", "host", "there"),
    [
        (
            "logs gitea -f --since '$(x) 1h'",
            "athens",
            "logs --on=. '--since=$(x) 1h' --follow --format=text -- gitea@athens",
        ),
        ("exec gitea -- ls -l -- '' '$(x) y'", "athens", "exec --on=. -- gitea@athens ls -l -- '' '$(x) y'"),
        ("exec gitea --db -- -c 'a;'", "sparta", "exec --on=. --db -- gitea@athens.database -c 'a;'"),
        ("logs gitea -n 0", "athens", "logs --on=. --tail=0 --format=text -- gitea@athens"),
        ("restart a@b --on ada@host", "ada@host", "restart --on=. --format=text -- a@b"),
        ("reveal a@b.c --now --stdout", "delphi", "reveal --on=. --now --stdout -- a@b.c"),
    ],
)
def test_arguments_are_forwarded_intact_over_ssh(
    world: World, tmp_path, monkeypatch, typed: str, host: str, there: str
) -> None:
    """The fake ssh passes the command to a shell, as sshd does."""
    programs = {
        "ssh": '[ "$1" = -G ] && exec echo hostname 192.0.2.1; '
        '[ "$2 $4" = "ServerAliveInterval=30 ConnectTimeout=20" ] || exit 255; '
        f'shift 5; echo "$1" > {tmp_path}/said; exec sh -c "$2"',
        "sudo": 'exec "$@"',
        "gitmesh": f'printf "%s\\n" "$@" >> {tmp_path}/said; exit 7',
    }
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.chdir(world.mesh)
    assert gitmesh(*shlex.split(typed)).exit_code == 7
    assert (tmp_path / "said").read_text().splitlines() == [host, *shlex.split(there)]


def test_stop_first_is_forwarded(tmp_path, monkeypatch) -> None:
    programs = {
        "ssh": 'for last; do :; done; exec sh -c "$last"',
        "sudo": '[ "$1" = -n ] && shift; exec "$@"',
        "gitmesh": 'case "$*" in *--stop-first*) exit 7; esac',
    }
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr("gitmesh.app.remote.ssh.sharing_options", lambda _: ())
    done = gitmesh("restart", "gitea", "--stop-first", "--on", "athens")
    assert done.exit_code == 7


@pytest.mark.parametrize(
    ("subject", "reason", "woken"),
    [
        ("gitea@athens", Reason.PROVIDER_REFUSED, ["sparta"]),
        ("postgres@sparta", Reason.PROVIDER_REFUSED, ["sparta"]),
        ("postgres@sparta", Reason.JOB_FAILED, []),
    ],
)
def test_restart_refreshes_the_report_of_a_refusing_database(
    world: World, monkeypatch, subject: str, reason: Reason, woken: list[str]
) -> None:
    last_report, pulled = PublishedMesh.last_report, []

    def with_condition(published: PublishedMesh, node: str):
        conditions = (Condition(subject, reason, "has a problem"),) if node == "sparta" else ()
        return replace(last_report(published, node), conditions=conditions)

    monkeypatch.setattr(PublishedMesh, "last_report", with_condition)
    monkeypatch.setattr("gitmesh.cli.forwarding.run_remote", lambda *_: 0)
    monkeypatch.setattr(fresh_reports, "route_in", lambda _, node: node)
    monkeypatch.setattr(fresh_reports, "run_as_root", lambda node, *_, **__: pulled.append(node))
    assert gitmesh("restart", "gitea", "--repo", world.mesh).exit_code == 0
    assert pulled == woken


def test_restart_prints_each_step_and_the_wait_for_the_lock_once(world: World, monkeypatch) -> None:
    clock = Mock(return_value=0)
    monkeypatch.setattr(progress, "time", Mock(monotonic=clock))
    pull = Mock(side_effect=[BusyError(), None] * 3)
    monkeypatch.setattr("gitmesh.host.pull.pipeline.pull", pull)

    def taken_lock(_path, on_wait):
        on_wait("another gitmesh process")
        return nullcontext()

    def restart(*_, listener, stop_first, **__):
        monkeypatch.setattr("gitmesh.fsops.exclusive_lock", taken_lock)
        listener.on_wait("another gitmesh process")
        for now in (1, 2, 12):
            clock.return_value = now
            listener.on_step("a step")
            stop_first()
        return RestartOutcome({})

    monkeypatch.setattr("gitmesh.host.operate.restart.restart", restart)
    done = gitmesh("restart", "gitea", "--stop-first", "--format=json", "--root", world.root("athens"))
    assert done.exit_code == 0 and pull.call_count == 6, (done.output, done.exception)
    assert [each.split()[0] for each in done.stderr.splitlines()] == ["0s", "1s", "12s"]
    assert done.stderr.count("a step") == 1 and json.loads(done.stdout)["assignment"] == "gitea@athens"


def test_wrong_node_names_the_assignment(world: World, monkeypatch) -> None:
    monkeypatch.setattr("gitmesh.app.remote.access.route_to", lambda *_: Route(HERE))
    assert "gitea@athens" in gitmesh("logs", "gitea@delphi", "--repo", world.mesh).stderr


def test_restore_finds_a_database_by_any_name(settled: World) -> None:
    def locate(name: str) -> str:
        return locate_database(name, None, Path("/"), settled.mesh, None)[0].name

    assert {locate(each) for each in ("gitea", "gitea.database", "gitea_athens")} == {"gitea@athens.database"}
    with pytest.raises(UsageError, match=r"gitea\.database"):
        locate("gitae")


def test_list_and_status_show_urls(settled: World) -> None:
    def read(*filters: str):
        return validated_json("list", gitmesh("list", *filters, "--repo", settled.mesh, "--format=json"))

    (gitea,) = read("athens")["services"]
    assert (gitea["id"], gitea["urls"]) == ("gitea@athens", ["https://git.example.org"])
    assert f":{gitea['version']}@" in gitea["images"]["gitea"]
    status = json.loads(gitmesh("status", "athens", "--repo", settled.mesh, "--format=json").stdout)
    assert status["nodes"][0]["assignments"]["gitea@athens"]["urls"] == gitea["urls"]
    healthy = {each["module"] for each in read("--state=healthy")["services"]}
    assert "gitmesh-vault" in healthy and "postgres" not in healthy  # its server does not respond
    assert gitmesh("list", "--state=fine").exit_code == 2
    misspelt = gitmesh("list", "gitae", "--repo", settled.mesh, "--format=json")
    assert json.loads(misspelt.stdout)["error"]["command"] == "gitmesh list"


# --- what if -------------------------------------------------------------------------------------------


def what_if(world: World, node: str):
    return validated_json("what-if", gitmesh("what-if", node, "--repo", world.mesh, "--format", "json"))


def test_what_if_lists_outages_and_unique_data(world: World) -> None:
    sparta = what_if(world, "sparta")
    assert sparta["stops"] == ["postgres@sparta", "umami@sparta"]
    assert {"assignment": "gitea@athens", "requirement": "database", "provider": "postgres@sparta"} in sparta[
        "lacks"
    ]
    assert [each["where"] for each in sparta["only-there"]] == [
        "gitea_athens at postgres@sparta",
        "gitea_athens at umami@sparta",
        "/var/lib/mesh/postgres/data",
        "umami_sparta at postgres@sparta",
    ]
    text = gitmesh("what-if", "delphi", "--repo", world.mesh).output
    assert "gitea@athens and umami@sparta cannot be reached from outside" in text and "new secrets" in text
    assert gitmesh("what-if", "delfi", "--repo", world.mesh).exit_code == 2


def test_what_if_lists_git_repository_for_backup() -> None:
    holder = "gitmesh-git@delphi"
    record = codec.decode(Record, {"assignments": {holder: {"as": "git"}}, "holders": {"mesh-git": holder}})
    text = render(losses_of(["delphi"], ["delphi"], record, [])["delphi"])
    assert f"(recoverable only from a backup):\n  {holder}.repo" in text and "restore-the-first-node" in text


def test_what_if_begins_with_the_loss_of_everything_without_remote_storage(world: World) -> None:
    assert what_if(world, "athens")["remote-storage"] is False
    opening = gitmesh("what-if", "athens", "--repo", world.mesh).stdout.partition("\n\n")[0]
    assert "gitmesh backup enable URL" in opening


def test_what_if_works_without_origin(world: World) -> None:
    before = what_if(world, "delphi")
    git(world.mesh, "fetch", "-q")
    with origin_offline(world):
        assert what_if(world, "delphi") == before
        assert gitmesh("what-if", "delphi", "--repo", world.mesh).stderr


@pytest.mark.system
def test_what_if_commands_move_assignments(world: World) -> None:
    git(world.mesh, "fetch", "-q")
    git(world.mesh, "branch", "-q", "--set-upstream-to=origin/main")
    for line in what_if(world, "athens")["move"]:
        if line == "gitmesh sync --commit":  # without its wait, because this mesh has no timers
            publish_all_changes(OperatorClone(world.mesh))
            assert not world.deploy(world.pass_time(60)).refusals
        elif line.startswith("gitmesh "):
            done = gitmesh(*shlex.split(line)[1:], "--repo", world.mesh)
            assert done.exit_code == 0, f"{line}\n{done.output}"
        else:
            subprocess.run(line, shell=True, cwd=world.mesh, check=True, capture_output=True)
    assert what_if(world, "athens")["stops"] == []
    assert json.loads(world.deployed()["record.json"])["assignments"]["gitea@delphi"]["as"] == "gitea_athens"
