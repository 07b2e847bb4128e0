"""Progress shows stages with elapsed time, and shell commands only on request or after a failure."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.shell_steps import ShellStep, run_steps
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.cli.options import shell_commands_option
from gitmesh.cli.output import progress
from gitmesh.cli.output.node_setup import print_step


@pytest.fixture
def clock(monkeypatch):
    clock = Mock(return_value=100)
    monkeypatch.setattr(progress, "time", Mock(monotonic=clock))
    return clock


def test_updates_appear_once_below_their_stage(clock, capsys):
    shown = progress.Progress()
    shown.stage("Copy.")
    for now, text in ((101, "a"), (102, "b"), (103, "a"), (112, "b")):
        clock.return_value = now
        shown.update(text)
    clock.return_value = 165
    shown.stage("Start.")
    shown.update("a")
    printed = capsys.readouterr()
    assert not printed.out
    assert printed.err.splitlines() == [
        "    0s  Copy.",
        "    1s    a",
        "    2s    b",
        "   12s    still waiting",
        " 1m05s  Start.",
        " 1m05s    a",
    ]


def test_a_counter_prints_few_lines_in_an_hour(clock, capsys):
    shown = progress.Progress()
    for second in range(3600):
        clock.return_value = 100 + second
        shown.sample(f"{second} MB")
    lines = capsys.readouterr().err.splitlines()
    assert lines[0] == "   10s  10 MB" and 60 <= len(lines) < 80


def test_a_servers_text_is_escaped_and_indented(clock, capsys):
    progress.Progress().update("a\x1b[2J\r\nb")
    assert capsys.readouterr().err.splitlines() == ["    0s  a\\x1b[2J\\r", "        b"]


def test_a_lost_connection_does_not_abort_the_work(monkeypatch):
    monkeypatch.setattr(click, "echo", echo := Mock(side_effect=BrokenPipeError))
    progress.Progress().update("loading")
    echo.assert_called_once()


@pytest.mark.parametrize("options", [[], ["--verbose"]])
def test_commands_appear_only_on_request(clock, options):
    @click.command()
    @shell_commands_option
    def install():
        print_step(ShellStep("root@athens", "apt-get update", purpose="Install."))
        clock.return_value = 107
        print_step(ShellStep("root@athens", "gitmesh enrol", purpose="Enrol."))

    done = CliRunner().invoke(install, options)
    assert done.exit_code == 0 and not done.stdout
    assert "    0s  Install.\n" in done.stderr and "    7s  Enrol.\n" in done.stderr
    assert ("root@athens# apt-get update\n" in done.stderr) == bool(options)


def test_a_long_step_prints_signs_of_life(clock, monkeypatch, tmp_path):
    def print_line(_, text, __):
        if text == "still waiting":
            (tmp_path / "seen").touch()
        clock.return_value += 60

    @click.command()
    def install():
        script = "timeout 20 sh -c 'until [ -e seen ]; do sleep 0.01; done'"
        run_steps([ShellStep(tmp_path, script, purpose="Install.")], print_step)

    monkeypatch.setattr("gitmesh.app.log._TICK_SECONDS", 0.01)
    monkeypatch.setattr(progress.Progress, "_print", print_line)
    assert CliRunner().invoke(install, catch_exceptions=False).exit_code == 0


def test_only_the_failed_step_shows_its_commands(tmp_path: Path):
    steps = [ShellStep(tmp_path, "true first"), ShellStep(tmp_path, "expr 40 + 2\nfalse second")]
    with pytest.raises(CommandError) as raised:
        run_steps(steps, Mock())
    message = raised.value.message
    assert f"{tmp_path.name}$ false second" in message and "42" in message and "true first" not in message


def test_a_connection_failure_keeps_its_type(monkeypatch):
    monkeypatch.setattr(ShellStep, "run", Mock(side_effect=HostDownError("no answer", "timed out", "ssh")))
    with pytest.raises(HostDownError):
        run_steps([ShellStep("root@athens", "true")], Mock())
