"""Errors that once advised something which fails too, or were unreadable."""

import time
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.errors import CommandError
from gitmesh.cli.main import cli
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def test_oversized_secret_is_not_sent_to_a_file_variable(tmp_path):
    world = World.begin(tmp_path, int(time.time()))
    words = ["set", "gitea", "env.TOKEN", "--secret", "--no-sync", f"--repo={world.mesh}"]
    done = CliRunner().invoke(cli, words, input="a" * 200_000)
    assert done.exit_code == 3 and "128" in done.output and "TOKEN_FILE" not in done.output


def test_backup_run_prints_each_line_of_an_error(monkeypatch):
    monkeypatch.setattr("gitmesh.app.remote.ssh.run_remote", Mock(side_effect=CommandError("one\ntwo\x1b")))
    done = CliRunner().invoke(cli, ["backup", "run", "--on=root@127.0.0.9"])
    assert done.exit_code == 1 and done.stderr.endswith("one\n  two\\x1b\n")
