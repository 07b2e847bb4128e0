"""The CLI entry point: help, lazy imports, error handling and exit codes."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from io import StringIO
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from gitmesh import __version__
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli import main as frame
from gitmesh.cli.main import COMMANDS, cli, main
from gitmesh.cli.output.terminal import supports_colour
from gitmesh.repo.git.transport import RepoError
from tests.template import TEMPLATE

NAMES = [name for commands in COMMANDS.values() for name in commands]


def run(*arguments: str, **kept: str) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.environ["PATH"], **kept}
    command = [sys.executable, "-m", "gitmesh", *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=environment, check=False)


@pytest.mark.parametrize("name", NAMES)
def test_every_command_has_help_with_an_example(name: str) -> None:
    for option in ("-h", "--help"):
        done = CliRunner().invoke(cli, [name, option])
        assert done.exit_code == 0
        assert re.search(rf"^  (Example: )?gitmesh {name}\b", done.output, re.MULTILINE)


def test_the_full_help_lists_every_command() -> None:
    done = CliRunner().invoke(cli, ["help", "--all"])
    assert done.exit_code == 0
    for title, commands in COMMANDS.items():
        assert f"{title}:" in done.output
        assert all(f"\n  {name} " in done.output for name in commands)
    assert "75 stale" in done.output


def test_the_version() -> None:
    assert CliRunner().invoke(cli, ["--version"]).output == f"gitmesh {__version__}\n"


def test_an_unknown_command_names_the_nearest() -> None:
    done = run("chekc")
    assert done.returncode == 2
    assert done.stderr == "error: unknown command `chekc`; did you mean `check`?\n  try: gitmesh help --all\n"
    assert all("gitmesh remove NAME" in run(each).stderr for each in ("delete", "unassign"))


def test_starting_imports_little() -> None:
    code = "import sys, gitmesh.cli.main; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    heavy = {
        "pygit2",
        "ruamel.yaml",
        "yaml",
        "jsonschema",
        "nacl",
        "rich",
        "sopsy",
        "gitmesh.core.model.mesh",
    }
    assert heavy.isdisjoint(done.stdout.split())


def test_explain_imports_no_parser() -> None:
    code = (
        "import sys\nfrom click.testing import CliRunner\nfrom gitmesh.cli.main import cli\n"
        "assert CliRunner().invoke(cli, ['explain', 'cycle']).exit_code == 0\nprint(*sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert {"pygit2", "ruamel.yaml", "yaml", "jsonschema", "nacl"}.isdisjoint(done.stdout.split())


@pytest.fixture
def ending(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Callable[..., tuple[int, str]]:
    """Return a function that raises an error inside a command and returns (exit code, stderr)."""

    def end(error: BaseException) -> tuple[int, str]:
        @click.command(cls=frame.Commands, invoke_without_command=True)
        def fails() -> None:
            raise error

        monkeypatch.setattr(frame, "cli", fails)
        with pytest.raises(SystemExit) as exited:
            main([])
        assert isinstance(exited.value.code, int)
        return exited.value.code, capsys.readouterr().err

    return end


@pytest.mark.parametrize(
    ("error", "code", "said"),
    [
        (CommandError("it broke"), 1, "error: it broke\n"),
        (CommandError("it broke", "mend it"), 1, "error: it broke\n  try: mend it\n"),
        (UsageError("no such thing"), 2, "error: no such thing\n"),
        (RepoError("x is not a git repository", "git init x"), 1,
         "error: x is not a git repository\n  try: git init x\n"),
        (PermissionError(13, "Permission denied", "mesh.yaml"), 1, "error: mesh.yaml: Permission denied\n"),
        (OSError("disk"), 1, "error: disk\n"),
    ],
)  # fmt: skip
def test_expected_errors_end_in_a_line(
    error: BaseException, code: int, said: str, ending: Callable[..., tuple[int, str]]
) -> None:
    assert ending(error) == (code, said)


@pytest.mark.parametrize(
    ("error", "word"), [(KeyboardInterrupt(), "interrupted"), (click.Abort(), "cancelled")]
)
def test_an_interrupt_or_a_declined_question_ends_in_a_line(error, word, ending) -> None:
    code, said = ending(error)
    assert (code, said.strip().partition(":")[0]) == (130, word)


def test_internal_error_keeps_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    @click.command()
    def fails() -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(frame, "cli", fails)
    with pytest.raises(ZeroDivisionError):
        main([])


def test_a_signal_ends_in_a_line() -> None:
    code = (
        "import os, signal, click\nimport gitmesh.cli.main as frame\n"
        "@click.command()\ndef waits():\n    os.kill(os.getpid(), signal.SIGINT)\n    click.pause()\n"
        "frame.cli = waits\nframe.main([])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 130, signal.Signals(2)
    assert done.stderr.strip() == "interrupted"


def test_closed_pipe_prints_no_traceback() -> None:
    command = f"{sys.executable} -m gitmesh explain; echo $? >&2"
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(
        ["sh", "-c", command], stdout=writer, stderr=subprocess.PIPE, text=True, check=False
    )
    os.close(writer)
    assert done.stderr == "1\n"


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion(shell: str) -> None:
    done = CliRunner().invoke(cli, ["completion", shell])
    assert done.exit_code == 0
    assert "_GITMESH_COMPLETE" in done.output


def test_completion_completes() -> None:
    done = run("x", _GITMESH_COMPLETE="bash_complete", COMP_WORDS="gitmesh as", COMP_CWORD="1")
    assert done.stdout == "plain,assign\n"


class _Terminal(StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("environment", "coloured"),
    [({}, True), ({"NO_COLOR": "1"}, False), ({"NO_COLOR": ""}, True), ({"TERM": "dumb"}, False)],
)
def test_colour_respects_environment_and_pipes(
    environment: dict[str, str], coloured: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert supports_colour(_Terminal()) is coloured
    with (tmp_path / "pipe").open("w") as file:
        assert not supports_colour(file)


def imported_by(code):
    program = f"import sys\n{code}\nprint(*sys.modules)"
    environment = {**os.environ, "GITMESH_CACHE": "off"}
    done = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    )
    return set(done.stdout.split())


def test_a_check_of_the_template_imports_nothing_that_signs(tmp_path) -> None:
    mesh = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    code = f"from gitmesh.cli.main import cli\ncli(['check', '--repo', '{mesh}'], standalone_mode=False)"
    assert not {"jsonschema", "nacl", "pygit2", "gitmesh.trust.documents"} & imported_by(code)


@pytest.mark.parametrize("command", ["graph", "hand", "plan", "reveal", "rotate", "status", "what_if"])
def test_completion_avoids_heavy_imports(command) -> None:
    heavy = {"pygit2", "nacl", "gitmesh.core.resolve.resolver"}
    assert not heavy & imported_by(f"import gitmesh.cli.commands.{command}")


def test_pull_avoids_heavy_imports() -> None:
    heavy = {"ruamel.yaml", "gitmesh.vault.run", "argon2", "bcrypt", "passlib", "cryptography", "pg8000"}
    assert not heavy & imported_by("import gitmesh.host.pull.pipeline")


def test_missing_argument_is_reported_as_json():
    done = run("set", "--format", "json")
    assert done.returncode == 2 and json.loads(done.stdout)["error"]["command"] == "gitmesh set --help"
    assert not run("set").stdout


def test_conflicting_options_are_reported_as_json():
    done = run("trust", "approvers", "--merge", "--threshold", "2", "--format", "json")
    assert (
        done.returncode == 2 and "--merge cannot be combined" in json.loads(done.stdout)["error"]["message"]
    )


def test_command_help_does_not_import_the_signing_library() -> None:
    code = "from gitmesh.cli.main import cli\ncli(['explain', '--help'], standalone_mode=False)"
    assert "nacl" not in imported_by(code)


@pytest.mark.parametrize("command", ["check", "status"])
def test_json_error_outside_a_mesh_suggests_the_same_command(command: str, tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, [command, "--repo", str(tmp_path), "--format", "json"])
    assert json.loads(result.stdout)["error"]["command"] == f"gitmesh {command} --repo FOLDER"
