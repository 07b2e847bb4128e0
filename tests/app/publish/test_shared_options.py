"""Every command that changes the mesh has the shared options, and its dry run changes nothing."""

import json
import shlex
from types import SimpleNamespace
from unittest.mock import Mock

import click
import jsonschema
import pytest
from click.testing import CliRunner

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.core.model.mesh import Keys
from gitmesh.images.registry import RemoteImage
from gitmesh.trust.keys import AgeKey, SealingKey
from tests.app.publish.command_lines import KEY, OWN_DRY_RUN, PLANNED, PLANNED_WITH_A_PAST, RECIPIENT
from tests.app.publish.commands import SHOP, Attempt
from tests.cli.mesh_setup import file_contents
from tests.cli.small_mesh import commit, write_mesh
from tests.world import ASSIGNMENTS, git

SHARED = {"--sync", "--no-sync", "--pr", "--dry-run", "--yes", "-y", "--wait", "--format"}
CREATES_A_MESH = {"start", "init", "demo", "genesis", "enrol"}
EDITS_NO_MESH_FILE = {
    *("status", "list", "overview", "logs", "show", "explain", "graph", "what-if", "check", "plan", "audit"),
    *("history", "top", "approve", "deploy", "exec", "restart", "doctor", "pull", "boot", "leave", "schema"),
    *("help", "completion", "forge comment", "image outdated", "backup list", "backup run", "catalogue lint"),
    *("vault keys", "vault recover", "vault status", "trust key", "trust show", "node list"),
}
APP = "requires:\n  db: {module: postgres-database}\n  key: {module: secret}\ncontainers:"


def leaves(command, *path):
    if not isinstance(command, click.Group):
        yield " ".join(path), command
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        yield from leaves(command.get_command(context, name), *path, name)


def test_every_command_has_the_options_or_is_known_not_to_change_the_mesh():
    changing = {name: each for name, each in leaves(cli) if name not in CREATES_A_MESH | EDITS_NO_MESH_FILE}
    for name, command in changing.items():
        assert {flag for each in command.params for flag in (*each.opts, *each.secondary_opts)} >= SHARED, (
            name
        )
    assert changing.keys() == PLANNED.keys() | PLANNED_WITH_A_PAST.keys() | OWN_DRY_RUN


def state_of(world):
    own = sorted(each.name for each in (world.mesh / ".git").glob("gitmesh-[lu]*"))
    status = git(world.mesh, "status", "--porcelain=2", "--branch").replace("+0 -1", "+0 -0")
    return file_contents(world.folder), status, own, (world.mesh / ".git/config").read_text()


@pytest.mark.integration
def test_a_dry_run_shows_a_plan_and_changes_nothing(attempt: Attempt):
    folder = attempt.world.folder
    (folder / "login").write_text("mesh:Tulip7x")
    (folder / "new.pub").write_text(KEY)
    (folder / "source").mkdir()
    (folder / "source/Dockerfile").touch()
    git(folder / "teammate", "commit", "-q", "--allow-empty", "-m", "Leave the clone behind")
    git(folder / "teammate", "push", "-q")
    attempt.patch("gitmesh.app.release.run.find_engine", lambda _: SimpleNamespace(name="podman"))
    attempt.patch("gitmesh.app.backup.enable.check_storage", None)
    attempt.patch("gitmesh.cli.commands.node.enrol_on", None)
    attempt.saves_a_point()
    check_dry_runs(attempt, PLANNED)


def add_a_past(attempt):
    """Add a database, an earlier release, an orphan, a catalogue, an operator and a pending trust root."""
    world, extra = attempt.world, attempt.world.folder / "extra"

    def run(*lines):
        for line in lines:
            assert attempt.gitmesh(line) == 0, attempt.output
        world.commit_push()
        assert not world.deploy().refusals
        git(world.mesh, "fetch", "-q")

    git(world.folder, "init", "-q", "-b", "main", extra.name)
    commit(write_mesh(extra, {"contracts/ticket.yaml": "contract: ticket\nfields: {}\n"}))
    world.write("modules/app/module.yaml", SHOP.replace("shop", "app").replace("containers:", APP))
    world.write("assignments/sparta/postgres.yaml", ASSIGNMENTS["sparta/postgres"])
    world.write("assignments/athens/app.yaml", "")
    run("assign wiki athens", f"catalogue vendor extra {extra} --yes")
    run("remove wiki --yes", "set notes env.A=b", f"trust join carol {RECIPIENT} --key {root_key(world)}")
    commit(write_mesh(extra, {"contracts/pass.yaml": "contract: pass\nfields: {}\n"}))
    assert attempt.gitmesh("trust renew") == 0


@pytest.mark.system
def test_a_dry_run_changes_nothing_in_a_mesh_with_a_past(attempt: Attempt):
    add_a_past(attempt)
    folder = attempt.world.folder
    running = {"Id": "1", "Name": "/old", "State": {"Running": True}, "Config": {"Image": "a.example/old:1"}}
    (folder / "running.json").write_text(json.dumps([running]))
    keys = Keys(KEY, SealingKey.generate().public_text, 2)
    (folder / "vault.json").write_text(
        json.dumps({"sign": KEY, "seal": keys.seal, "age": AgeKey.generate().public_text})
    )
    location = Mock(kind="github", url="https://forge.invalid/acme/mesh")
    attempt.patch("gitmesh.app.workspace.mesh_forge.reviewed_forge", lambda _: location)
    attempt.patch("gitmesh.app.ci.status_token.ApiClient.request", request := Mock())
    attempt.patch("gitmesh.cli.commands.node.verify_enrolment", lambda *_: (keys, None))
    attempt.patch("gitmesh.cli.commands.node.fingerprint_of", lambda *_: "same")
    attempt.patch("gitmesh.cli.commands.node.update_node_keys", None)
    check_dry_runs(attempt, PLANNED_WITH_A_PAST)
    # `forge token` tests its access by editing a comment that cannot exist.
    writes = [each.args[:2] for each in request.call_args_list if each.args[0] != "GET"]
    assert writes == [("PATCH", "/repos/acme/mesh/issues/comments/9007199254740992")]


def root_key(world):
    return world.root("delphi") / "etc/gitmesh/root.key"


def check_dry_runs(attempt, commands):
    attempt.patch("gitmesh.images.registry.SKOPEO", "true")
    for module in ("gitmesh.app.adopt.draft", "gitmesh.images.registry"):
        attempt.patch(f"{module}.inspect", lambda *_, **__: RemoteImage(digest=f"sha256:{'b' * 64}"))
    attempt.patch("gitmesh.images.registry.tags", lambda *_, **__: ["1", "2"])
    world = attempt.world
    before, folder, key = state_of(world), world.folder, root_key(world)
    schema = json.loads((asset("schemas") / "edited.json").read_text())
    for name, arguments in commands.items():
        line = f"{name} {arguments.format(folder=folder, key=key)} --dry-run --sync --format=json"
        done = CliRunner().invoke(
            cli, [*shlex.split(line), f"--repo={world.mesh}"], "Tulip7x", catch_exceptions=False
        )
        result = json.loads(done.stdout)
        jsonschema.validate(result, schema)
        assert result.get("dry_run"), (name, done.output)
        assert (done.exit_code, result["plan"] is None) == (
            (3, True) if result["refusals"] else (0, False)
        ), name
        assert "Tulip7x" not in done.output and state_of(world) == before, name


@pytest.mark.parametrize(
    "line",
    [
        *(f"{each} --no-sync" for each in ("add wiki", "release shop", "restore notes", "upgrade", "sync")),
        *("node remove athens --no-sync", "backup enable rest:x --no-sync", "forge setup --pr"),
        *("sync --dry-run", "sync --pr", "restore notes dump.sql --dry-run", "reveal a.b --now --dry-run"),
        *("node resume --dry-run", "node pause --reason r --until 2099-01-01 --no-sync"),
        "recover URL HOST --key k --recovery-key r --dry-run",
        *("set notes a=b --sync --no-sync", "stop notes --no-sync --sync"),
    ],
)
def test_an_option_that_cannot_be_honoured_is_refused_first(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("subprocess.Popen", Mock(side_effect=AssertionError))
    done = CliRunner().invoke(cli, line, catch_exceptions=False)
    assert done.exit_code == 2 and line.split()[-1] in done.stderr


@pytest.mark.parametrize("name", ["backup_enable", "restore", "upgrade", "sync_commit"])
@pytest.mark.system
def test_an_operation_proposes_its_change_with_pr(attempt: Attempt, name):
    attempt.prepare_for(name)
    main, attempt.options = git(attempt.world.bare, "rev-parse", "main"), "--pr"
    assert getattr(attempt, name)() == (75 if name == "upgrade" else 0), attempt.output
    assert git(attempt.world.bare, "rev-parse", "main") == main
    assert git(attempt.world.bare, "branch", "--list", "*-*")


@pytest.mark.integration
def test_node_add_prints_its_token_in_json(attempt: Attempt):
    line = ["node", "add", "thebes", "--address=10.7.0.99", "--format=json", f"--repo={attempt.world.mesh}"]
    done = CliRunner().invoke(cli, line, catch_exceptions=False)
    result = json.loads(done.stdout)
    assert result["changes"] == [{"file": "nodes/thebes.yaml", "action": "added"}]
    assert result["token"].startswith("gitmesh-enrol") and result["token"] not in done.stderr
