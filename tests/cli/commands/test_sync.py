"""`gitmesh sync` with real git and directories as nodes, which act only when they are woken."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import jsonschema
import pytest
from click.testing import CliRunner

from gitmesh.app.remote.waker import START_DEPLOY, Waker
from gitmesh.app.status import lost_history, mesh_status
from gitmesh.app.status.published import fetch_with_reports
from gitmesh.app.waiting import sync_rounds
from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.images.registry import RegistryError
from gitmesh.images.update import ImageLine, ImageUpdate
from tests.cli.mesh_setup import gitmesh
from tests.deploy.fleet import ProcessRuntime, running_processes
from tests.real import PROJECT
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

NOTES = f"""\
module: notes
requires:
  key: {{module: secret}}
containers:
  notes:
    image: docker.io/library/notes:1@sha256:{"a" * 64}
    env: {{KEY_FILE: {{file: '${{key:value}}'}}}}
"""


@pytest.fixture
def mesh(world: World, monkeypatch: pytest.MonkeyPatch) -> World:
    """Return a mesh with uncommitted services on athens and on sparta, which SSH cannot reach."""
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    world.write("modules/notes/module.yaml", NOTES)
    for path in ("modules/gitmesh-controller/module.yaml", "assignments/delphi/gitmesh-controller.yaml"):
        world.write(path, (PROJECT / "mesh-repo-template" / path).read_text())
    world.commit_push()
    world.deploy()
    for node in ("athens", "sparta"):
        world.write(f"assignments/{node}/notes.yaml", "{}\n")
    rounds, woken = iter(range(12)), list[tuple[str, str, object]]()

    def run_woken(waker: Waker, _: float) -> None:
        next(rounds)
        world.pass_time(20)
        while woken:  # the vault, which is woken first, runs last
            node, script, tag = woken.pop()
            if node == "sparta":
                waker.unreachable[node] = "No route to host"
                continue
            world.deploy() if script == START_DEPLOY else world.pull(node)
            waker.finished[node] = tag

    monkeypatch.setattr(
        Waker, "wake", lambda _, node, script="", tag=None, every=0: woken.append((node, script, tag))
    )
    monkeypatch.setattr(Waker, "wait", run_woken)
    monkeypatch.setattr(sync_rounds, "_HOOK_SECONDS", 0)
    monkeypatch.setattr("time.time", lambda: float(world.now))
    return world


def sync(world: World, *names: str, code: int) -> Any:
    done = gitmesh("sync", *names, "--repo", world.mesh, "--format", "json")
    assert done.exit_code == code and done.stdout, (done.output, done.exception)
    parsed = json.loads(done.stdout)
    jsonschema.validate(parsed, json.loads((asset("schemas") / "synced.json").read_text()))
    return parsed


def test_unreachable_node_is_named_and_the_other_gets_its_secret(mesh: World) -> None:
    mesh.commit_push()
    parsed = sync(mesh, "notes", code=1)
    assert (parsed["result"], list(parsed["unreachable"])) == ("incomplete", ["sparta"])
    assert parsed["status"]["running"] == ["athens"]
    assert sync(mesh, "notes@athens", code=0)["result"] == "healthy"
    assert "notes" in sync(mesh, "ntoes", code=2)["error"]["message"]


def test_node_pulls_for_new_mail_before_the_vault_has_finished(mesh: World) -> None:
    def required_work() -> object:
        status = mesh_status.status_reader(mesh.mesh, inboxes=True)()
        return sync_rounds._required_work(status, {"athens"}, finished={})["athens"]

    mesh.commit_push()
    mesh.deploy()
    before = required_work()
    mesh.pull("delphi")
    assert before != required_work() == required_work()


@pytest.mark.parametrize("name", ["notes", "notes@athens"])
@pytest.mark.system
def test_removal_is_awaited(mesh: World, name: str) -> None:
    mesh.commit_push()
    sync(mesh, "notes@athens", code=0)
    git(mesh.mesh, "rm", "-q", "assignments/*/notes.yaml")
    mesh.commit_push()
    sync(mesh, name, code=0)
    assert "notes@athens" not in fetch_with_reports(mesh.mesh, None).reports(["athens"])["athens"].runs
    sync(mesh, name, code=0)
    sync(mesh, "notes@delphi", code=2)


def test_move_is_incomplete_while_the_old_node_runs_the_service(mesh: World) -> None:
    (mesh.mesh / "assignments/athens/notes.yaml").unlink()
    mesh.commit_push()
    mesh.deploy()
    mesh.round()
    git(mesh.mesh, "mv", "assignments/sparta/notes.yaml", "assignments/athens")
    mesh.commit_push()
    parsed = sync(mesh, "notes", code=1)
    assert (parsed["result"], list(parsed["unreachable"])) == ("incomplete", ["sparta"])


def test_unhealthy_release_is_awaited_until_the_previous_version_serves(
    mesh: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def release(check: str, image: str) -> None:
        health = f"health: {{command: ['{check}'], within: 70s}}"
        definition = NOTES.replace("notes:1@sha256:a", image)
        mesh.write(
            "modules/notes/module.yaml",
            f"{definition}    command: [sh, -c, 'echo; exec sleep 300']\n    {health}\n",
        )
        mesh.commit_push()

    for path in ("athens", "sparta", "delphi/caddy.yaml"):
        git(mesh.mesh, "rm", "-rq", f"assignments/{path}")
    mesh.edit("mesh.yaml", ["allow"], {"drop": ["athens", "delphi", "sparta"]})
    monkeypatch.setattr(ProcessRuntime, "failed_jobs", lambda *_: {})  # the fixture runs the controller
    with running_processes():
        release("true", "notes:1.0.1@sha256:b")
        assert sync(mesh, "athens", "delphi", code=0)["serving"]["notes@athens"] == "current"
        release("false", "notes:1.0.2@sha256:c")
        parsed = sync(mesh, "notes@athens", code=1)
    assert [each["reason"] for each in parsed["status"]["causes"]] == ["rolled-back"]
    assert parsed["serving"] == {"notes@athens": "previous"}
    assert "1.0.1" in parsed["status"]["causes"][0]["message"]


@pytest.mark.parametrize(("node", "code", "result"), [("athens", 0, "paused"), ("sparta", 1, "incomplete")])
def test_a_pause_succeeds_once_its_node_has_it(mesh: World, node: str, code: int, result: str) -> None:
    pause = f"node pause {node} --reason repair --until 2099-01-01 --sync --format=json"
    done = gitmesh(*pause.split(), "--repo", mesh.mesh)
    assert (done.exit_code, json.loads(done.stdout)["sync"]["result"]) == (code, result)


def test_unpushed_and_refused_commits_are_not_reported_as_deployed(mesh: World) -> None:
    mesh.write("assignments/athens/nothing.yaml", "{}\n")
    git(mesh.mesh, "commit", "--allow-empty", "-qm", "Not pushed")
    assert sync(mesh, code=1)["error"]["command"] == "git push && gitmesh sync"
    git(mesh.mesh, "add", ".")
    git(mesh.mesh, "commit", "-qm", "Refused")
    assert sync(mesh, code=1)["error"]["command"] == "gitmesh check"
    git(mesh.mesh, "push", "-q", "origin", "main")
    assert sync(mesh, code=3)["result"] == "refused"
    git(mesh.mesh, "commit", "--amend", "-qm", "Diverged")
    git(mesh.mesh, "reflog", "expire", "--expire=all", "main")  # as if a teammate had pushed
    assert sync(mesh, code=1)["error"]["command"].startswith("git pull --rebase")


@pytest.mark.system
def test_polls_read_the_clone_once(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mesh_status, "open_settings", opened := Mock(wraps=mesh_status.open_settings))
    monkeypatch.setattr(lost_history, "_last_seen_deploy", seen := Mock(wraps=lost_history._last_seen_deploy))
    mesh.commit_push()
    sync(mesh, "notes@athens", code=0)
    assert (opened.call_count, seen.call_count) == (1, 1)


@pytest.mark.system
def test_clone_has_the_new_record_afterwards(mesh: World) -> None:
    mesh.commit_push()
    sync(mesh, "notes@athens", code=0)
    assert git(mesh.mesh, "rev-parse", "origin/deploy") == git(mesh.bare, "rev-parse", "deploy")


def edit_tag(world: World, tag: str, digit: str = "a") -> None:
    image = f"docker.io/library/notes:{tag}@sha256:{digit * 64}"
    world.edit("modules/notes/module.yaml", ["containers", "notes", "image"], image)


def test_check_refuses_an_edited_tag_unless_it_has_been_deployed(mesh: World) -> None:
    def check() -> int:
        return gitmesh("check", "--repo", mesh.mesh).exit_code

    edit_tag(mesh, "1.1")
    assert check() == 3
    mesh.commit_push()
    assert check() == 3
    mesh.deploy()
    assert check() == 0
    edit_tag(mesh, "1.2", "b")
    mesh.commit_push()
    mesh.deploy()
    edit_tag(mesh, "1.1")  # as in a rollback
    assert check() == 0


@pytest.fixture
def healthy_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    healthy = SyncOutput("the change is deployed and healthy", {"result": "healthy"}, 0)
    monkeypatch.setattr("gitmesh.cli.output.sync.sync_with_progress", Mock(return_value=healthy))


@pytest.mark.usefixtures("healthy_at_once")
@pytest.mark.parametrize("digit", ["a", "b", None])
def test_an_edited_tag_is_pinned_before_it_is_pushed(
    mesh: World, digit: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    def pin_image(line: ImageLine, _: object) -> ImageUpdate:
        if digit is None:
            raise RegistryError("no such tag")
        return ImageUpdate(line, line.tag, f"sha256:{digit * 64}", remote=Mock())

    monkeypatch.setattr("gitmesh.images.update.pin_image", pin_image)
    monkeypatch.setattr("gitmesh.app.images.updates.why_unavailable", lambda _: "")
    edit_tag(mesh, "1.1")
    done = gitmesh("sync", "--commit", "--repo", mesh.mesh)
    assert done.exit_code == (0 if digit else 3), done.output
    pushed = git(mesh.bare, "show", "main:modules/notes/module.yaml")
    assert (f"notes:1.1@sha256:{digit * 64}" if digit else "notes:1@") in pushed
    assert ("exceptions" in pushed) == (digit == "a")
    assert bool(git(mesh.mesh, "status", "--porcelain")) == (digit is None)


def serve_digest(monkeypatch: pytest.MonkeyPatch, digit: str) -> None:
    def pin_image(line: ImageLine, _: object) -> ImageUpdate:
        return ImageUpdate(line, line.tag, f"sha256:{digit * 64}", remote=Mock())

    monkeypatch.setattr("gitmesh.images.update.pin_image", pin_image)
    monkeypatch.setattr("gitmesh.app.images.updates.why_unavailable", lambda _: "")


def override_tag(world: World, tag: str, digit: str) -> None:
    world.edit("assignments/athens/notes.yaml", ["images"], {"notes": f"{tag}@sha256:{digit * 64}"})


@pytest.mark.usefixtures("healthy_at_once")
@pytest.mark.parametrize(("written", "served"), [("a", "c"), ("b", "c"), ("b", "b")])
def test_an_assignments_edited_tag_is_refused_until_it_is_pinned(
    mesh: World, written: str, served: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The module has the digest `a`, and the assignment has `b`."""
    override_tag(mesh, "2", "b")
    mesh.commit_push()
    mesh.deploy()
    override_tag(mesh, "2.1", written)
    (refusal,) = json.loads(gitmesh("check", "--format=json", "--repo", mesh.mesh).stdout)["refusals"]
    assert refusal["code"] == "image-differs" and "assignments/athens/notes.yaml" in json.dumps(refusal)

    serve_digest(monkeypatch, served)
    done = gitmesh("sync", "--commit", "--repo", mesh.mesh)
    assert done.exit_code == 0, done.output
    assert f"2.1@sha256:{served * 64}" in git(mesh.bare, "show", "main:assignments/athens/notes.yaml")
    assert ("exceptions" in git(mesh.bare, "show", "main:modules/notes/module.yaml")) == (served == written)
    assert not git(mesh.mesh, "status", "--porcelain")


@pytest.mark.parametrize("edit", [edit_tag, override_tag])
@pytest.mark.parametrize("is_committed", [False, True])
def test_a_dry_run_plans_the_pinned_tag(
    mesh: World, edit: Callable[..., None], is_committed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    mesh.commit_push()
    mesh.deploy()
    edit(mesh, "1.1", "a")
    if is_committed:
        git(mesh.mesh, "commit", "-qam", "Edit the tag")
    serve_digest(monkeypatch, "c")
    before = git(mesh.mesh, "diff", "origin/main"), mesh.refs()
    done = gitmesh("sync", "--commit", "--dry-run", "--format=json", "--repo", mesh.mesh)
    assert done.exit_code == 0, done.output
    assert "c" * 12 in json.dumps(json.loads(done.stdout)["plan"])
    assert (git(mesh.mesh, "diff", "origin/main"), mesh.refs()) == before


@pytest.mark.usefixtures("healthy_at_once")
@pytest.mark.parametrize("is_alone", [True, False])
def test_a_module_without_an_assignment_is_named(mesh: World, is_alone: bool) -> None:
    if is_alone:
        mesh.commit_push()
        mesh.deploy()
        git(mesh.mesh, "fetch", "-q")
    mesh.write("modules/counter/module.yaml", NOTES.replace("module: notes", "module: counter"))
    mesh.write("contracts/counter.yaml", "contract: counter\nfields: {url: {type: string}}\n")
    done = gitmesh("sync", "--commit", "--repo", mesh.mesh)
    assert done.exit_code == 0, done.output
    assert "gitmesh assign counter@" in done.output
    assert ("deployed" not in done.stdout) == is_alone


@pytest.mark.system
def test_edited_tag_is_reported_until_the_digest_changes(mesh: World) -> None:
    def warns(*command: str) -> bool:
        done = gitmesh(*command, "--repo", mesh.mesh)
        assert done.exit_code == 0, done.output
        return "gitmesh image pin notes" in done.stderr

    def version() -> str:
        listed = gitmesh("list", "notes", "--repo", outdated_clone, "--format", "json")
        return str(json.loads(listed.stdout)["services"][0]["version"])

    def write_image(tag: str, digit: str) -> None:
        image = f"docker.io/library/notes:{tag}@sha256:{digit * 64}"
        mesh.edit("modules/notes/module.yaml", ["containers", "notes", "image"], image)

    outdated_clone, site = mesh.folder / "clone", mesh.folder / "site"
    git(mesh.folder, "clone", "-q", "-b", "main", mesh.origin, str(outdated_clone))
    write_image("1.77.3", "b")
    mesh.commit_push()
    mesh.deploy()
    for tag in ("1.77.4", "1.77.5"):
        write_image(tag, "b")
        assert gitmesh("check", "--repo", mesh.mesh).exit_code == 3 and warns("plan")
        mesh.commit_push()
        mesh.deploy()
        assert warns("check") and warns("plan") and version() == "1.77.3"
    assert warns("sync", "notes@athens")
    assert gitmesh("overview", site, "--repo", mesh.mesh).exit_code == 0
    pages = "".join(each.read_text() for each in site.rglob("*.html"))
    assert ">1.77.3</td>" in pages and "notes:1.77.3</dd>" in pages
    assert ">1.77.5</td>" not in pages and ">1.77.5 (same image)</td>" in pages

    mesh.edit("modules/notes/module.yaml", ["exceptions", f"1.77.5@{'b' * 12}"], "The same image.")
    assert version() == "1.77.3"
    mesh.commit_push()
    assert not warns("sync", "notes@athens") and version() == "1.77.5"

    write_image("1.77.6", "c")
    assert not warns("check")
    mesh.commit_push()
    mesh.deploy()
    assert version() == "1.77.6"


@pytest.mark.system
def test_sites_are_requested_through_the_proxy(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gitmesh.assess.gaps.has_routes", lambda *_: True)  # no Caddy runs here
    monkeypatch.setattr(socket, "create_connection", Mock(side_effect=ConnectionRefusedError))
    mesh.write("modules/notes/module.yaml", f"{NOTES}    http: 8080\n")
    for node in ("athens", "sparta"):
        mesh.write(f"assignments/{node}/notes.yaml", f"values: {{web.name: {node}.example.org}}\n")
    mesh.commit_push()
    assert not sync(mesh, "notes@athens", code=0)["unreachable_sites"]

    mesh.edit("mesh.yaml", ["behind-proxy"], ["127.0.0.1"])
    mesh.commit_push()
    git(mesh.mesh, "reset", "-q", "--hard", "HEAD~")  # as after a merge on the forge
    assert list(sync(mesh, "notes@athens", code=0)["unreachable_sites"]) == ["notes@athens"]
    assert "gitmesh add notes --node athens" in gitmesh("sync", "notes@athens", "--repo", mesh.mesh).stdout


def test_hints_on_a_forge_do_not_push_to_main(mesh: World) -> None:
    def edit(name: str) -> str:
        return gitmesh("set", "gitea", "web.name", name, "--repo", mesh.mesh).stdout

    mesh.edit("mesh.yaml", ["forge"], {"kind": "gitea", "url": "https://forge.example.org/acme/mesh"})
    mesh.commit_push()
    assert "gitmesh sync --commit" in edit("a.example.org")
    git(mesh.mesh, "commit", "-qam", "Rename")
    assert sync(mesh, code=1)["error"]["command"].startswith("git switch -c")
    git(mesh.mesh, "switch", "-qc", "rename")
    on_branch = edit("b.example.org")
    assert "gitmesh sync --commit" in on_branch and "git switch" not in on_branch


@pytest.mark.parametrize("command", ["deploy", "pull"])
@pytest.mark.system
def test_node_commands_on_a_workstation_suggest_sync(
    mesh: World, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    mesh.commit_push()
    git(mesh.mesh, "branch", "--set-upstream-to=origin/main")
    monkeypatch.chdir(mesh.mesh)
    hint = gitmesh(command, "--root", mesh.mesh.parent / "laptop").output.partition("try: ")[2]
    *git_steps, last = (step.split()[1:] for step in hint.split("&&"))
    for step in git_steps:
        git(mesh.mesh, *step)
    done = gitmesh(*last, "notes@athens")
    assert done.exit_code == 0, (done.output, done.exception)


@pytest.mark.system
def test_setting_a_secret_takes_one_command(mesh: World) -> None:
    mesh.commit_push()
    mesh.deploy()  # or the wait would also answer for the copy on the unreachable node
    git(mesh.mesh, "config", "user.name", "operator")
    git(mesh.mesh, "config", "user.email", "operator@example.org")
    words = ["set", "notes@athens", "env.TOKEN", "--secret", "--sync", "--repo", str(mesh.mesh)]
    done = CliRunner().invoke(cli, words, input="GMCANARY0123456789\n")
    assert done.exit_code == 0 and "GMCANARY" not in done.output, done.output
    assert "handed/notes-athens-token.yaml" in mesh.deployed()
