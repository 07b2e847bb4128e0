"""Every command that changes the mesh has the shared options, and its dry run changes nothing."""

import json
import shlex
from unittest.mock import Mock

import click
import jsonschema
import pytest
from click.testing import CliRunner

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.images.registry import RemoteImage
from gitmesh.trust.keys import AgeKey, SigningKey
from tests.app.publish.commands import Attempt
from tests.cli.mesh_setup import file_contents
from tests.world import git

SHARED = {"--sync", "--no-sync", "--pr", "--dry-run", "--yes", "-y", "--wait", "--format"}
CREATES_A_MESH = {"start", "init", "demo", "genesis", "enrol"}
EDITS_NO_MESH_FILE = {
    *("status", "list", "overview", "logs", "show", "explain", "graph", "what-if", "check", "plan", "audit"),
    *("history", "top", "approve", "deploy", "exec", "restart", "doctor", "pull", "boot", "leave", "schema"),
    *("help", "completion", "forge comment", "image outdated", "backup list", "backup run", "catalogue lint"),
    *("vault keys", "vault recover", "vault status", "trust key", "trust show", "node list"),
}
KEY, RECIPIENT = SigningKey.generate().public_text, AgeKey.generate().public_text
PLANNED = {
    "add": "wiki@athens",
    "assign": "wiki athens",
    "backup enable": "rest:http://127.0.0.9:1 --storage-key {folder}/login",
    "hand": "later --new --file {folder}/login",
    "image pin": "shop",
    "image set": "shop 2",
    "image update": "shop",
    "move": "shop sparta",
    "node add": "thebes --address 10.7.0.99 --token-file {folder}/token",
    "node pause": "sparta --reason repair --until 2099-01-01",
    "node rename": "sparta corinth",
    "node replace": "sparta --on 127.0.0.1",
    "node resume": "sparta",
    "node revoke": "athens",
    "place": "notes data /srv/notes",
    "preview": "--prune",
    "release": "shop {folder}/source --arch=amd64",
    "remove": "notes",
    "restore": "notes --keep-images",
    "resume": "athens",
    "set": "notes env.A=b",
    "stop": "notes",
    "sync": "--commit",
    "trust client": "0.4.0 --key {key}",
    "trust deployer": f"--set {KEY} --key {{key}}",
    "trust join": f"carol {RECIPIENT} --key {{key}}",
    "trust recovery": f"--add {RECIPIENT} --key {{key}}",
    "trust renew": "--key {key}",
    "trust roots": "--add {folder}/new.pub --key {key}",
    "trust approvers": "--add {folder}/new.pub --key {key}",
    "unassign": "notes athens",
}
"""The arguments with which each command has something to plan in the mesh of `commands.py`."""
UNPLANNED = {
    *("catalogue remove", "catalogue update", "catalogue vendor", "choose", "forge token", "node accept"),
    *(
        "node adopt",
        "pin",
        "purge",
        "reveal",
        "rollback",
        "rotate",
        "trust leave",
        "trust sign",
        "trust vault",
    ),
}
"""The commands that this mesh has no work for. Their first effect is `write_changes`, as for `set`."""
OWN_DRY_RUN = {"forge setup", "import compose", "node remove", "upgrade", "recover"}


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
    assert changing.keys() == PLANNED.keys() | UNPLANNED | OWN_DRY_RUN


def state_of(world):
    own = sorted(each.name for each in (world.mesh / ".git").glob("gitmesh-[lu]*"))
    status = git(world.mesh, "status", "--porcelain=2", "--branch").replace("+0 -1", "+0 -0")
    return file_contents(world.folder), status, own, (world.mesh / ".git/config").read_text()


@pytest.mark.integration
def test_a_dry_run_shows_a_plan_and_changes_nothing(attempt: Attempt):
    world, folder = attempt.world, attempt.world.folder
    (folder / "login").write_text("mesh:Tulip7x")
    (folder / "new.pub").write_text(KEY)
    (folder / "source").mkdir()
    (folder / "source/Dockerfile").touch()
    git(folder / "teammate", "commit", "-q", "--allow-empty", "-m", "Leave the clone behind")
    git(folder / "teammate", "push", "-q")
    attempt.patch("gitmesh.app.release.run.find_engine", lambda _: None)
    attempt.patch("gitmesh.app.backup.enable.check_storage", None)
    attempt.patch("gitmesh.cli.commands.node.enrol_on", None)
    attempt.patch("gitmesh.images.registry.SKOPEO", "true")
    attempt.patch(
        "gitmesh.images.registry.inspect", lambda *_, **__: RemoteImage(digest=f"sha256:{'b' * 64}")
    )
    attempt.patch("gitmesh.images.registry.tags", lambda *_, **__: ["1", "2"])
    attempt.saves_a_point()
    before, key = state_of(world), world.root("delphi") / "etc/gitmesh/root.key"
    schema = json.loads((asset("schemas") / "edited.json").read_text())
    for name, arguments in PLANNED.items():
        line = f"{name} {arguments.format(folder=folder, key=key)} --dry-run --sync --format=json"
        done = CliRunner().invoke(cli, [*shlex.split(line), f"--repo={world.mesh}"], catch_exceptions=False)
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
    ],
)
def test_an_option_that_cannot_be_honoured_is_refused_first(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("subprocess.Popen", Mock(side_effect=AssertionError))
    done = CliRunner().invoke(cli, line, catch_exceptions=False)
    assert done.exit_code == 2 and line.split()[-1] in done.stderr


@pytest.mark.integration
@pytest.mark.parametrize("name", ["backup_enable", "restore", "upgrade", "sync_commit"])
def test_an_operation_proposes_its_change_with_pr(attempt: Attempt, name):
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
