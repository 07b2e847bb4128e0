"""Scripts for a server whose sudo and OpenSSH are newer than Debian 13's."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh.app.remote import ssh
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.ssh import root_command
from gitmesh.app.roles.start_steps import loopback_step


def test_sudo_finds_programs_in_usr_local_bin(tmp_path: Path) -> None:
    (tmp_path / "sh").symlink_to(shutil.which("sh"))
    for name, script in {"id": "echo 1000", "sudo": 'shift; PATH=/usr/bin:/bin exec "$@"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    command = root_command(Route(HERE), ["printenv", "PATH"], ())
    path = subprocess.check_output(command, env={"PATH": str(tmp_path)}, text=True)
    assert path == "/usr/bin:/bin:/usr/local/bin\n"


def test_sudo_is_asked_for_gitmesh_itself_and_not_for_a_shell(tmp_path: Path) -> None:
    (tmp_path / "sh").symlink_to(shutil.which("sh"))
    for name, script in {"id": "echo 1000", "sudo": 'echo "$2"', "installed": ""}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    installed = str(tmp_path / "installed")
    command = ssh._command(Route(HERE), ["gitmesh", "logs"], (), sudo="sudo -n")
    command = [each.replace("/usr/local/bin/gitmesh", installed) for each in command]
    assert subprocess.check_output(command, env={"PATH": str(tmp_path)}, text=True).strip() == installed


@pytest.mark.parametrize("keyword", ["port", "Port"])
def test_loopback_step_reads_the_port_of_sshd(tmp_path: Path, keyword: str) -> None:
    first = Mock(host="cloud", public="203.0.113.7", port="2222", repo="/srv/git/example.git")
    script = loopback_step(first).script.replace("/etc/ssh", str(tmp_path))
    programs = f'sshd() {{ echo {keyword} 22; }}; cat() {{ :; }}; scan() {{ echo "$4" >> tried; }}\n'
    (tmp_path / "ssh_config.d").mkdir()
    subprocess.run(["sh", "-ec", programs + script.replace("ssh-keyscan", "scan")], cwd=tmp_path, check=True)
    assert (tmp_path / "tried").read_text().split() == ["22", "2222"]
