"""Removing a variable from the gitea module undoes its effect on app.ini."""

from __future__ import annotations

import subprocess
from configparser import ConfigParser
from pathlib import Path

import pytest

from tests.real import PROJECT

SCRIPT = (PROJECT / "mesh-repo-template/modules/gitea/entrypoint.sh").read_text()
IMAGE = f"bash {PROJECT}/tests/lab/programs/gitea-rootless.sh"


def start(folder: Path, variables: dict[str, str], image: str = IMAGE, **more: str) -> str:
    """Run the module's entrypoint with `image` as the image's, and return app.ini."""
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(folder), "GITEA_APP_INI": f"{folder}/app.ini"}
    environment |= {f"GITEA__{name}": value for name, value in variables.items()} | more
    script = SCRIPT.replace("/usr/local/bin/docker-entrypoint.sh", f"'{image}'")
    subprocess.run(["bash", "-c", script, "entrypoint", "true"], env=environment, check=True)
    return (folder / "app.ini").read_text()


def settings(text: str) -> dict[str, str]:
    ini = ConfigParser()
    ini.read_string(text)
    return {f"{section}.{key}": value for section in ini for key, value in ini[section].items()}


def test_removed_variables_restore_the_defaults_of_the_image(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("token")
    variables = {"SERVER__START_SSH_SERVER": "false", "a_0X2E_b__KEY__FILE": f"{tmp_path}/secret"}
    for _ in range(2):
        assert settings(start(tmp_path, variables)) == {
            "server.start_ssh_server": "false",
            "a.b.key": "token",
        }
    assert settings(start(tmp_path, {})) == {"server.start_ssh_server": "true"}


@pytest.mark.parametrize(
    ("in_dns", "edge", "given", "expected"),
    [
        ("git.example.org", "here", "192.0.2.1", "git.example.org"),
        ("ssh.git.example.org", "elsewhere", "192.0.2.1", "ssh.git.example.org"),
        ("none", "here", "192.0.2.1", "192.0.2.1"),
        ("git.example.org", "here", "own.example.org", "own.example.org"),
    ],
)
def test_ssh_host_leads_to_the_node(
    tmp_path: Path, in_dns: str, edge: str, given: str, expected: str
) -> None:
    (tmp_path / "getent").write_text('#!/bin/sh\n[ "$2" = "$IN_DNS" ] && echo "192.0.2.1  STREAM $2"\n')
    (tmp_path / "getent").chmod(0o755)
    node = {"MESH_SITE": "git.example.org", "MESH_PUBLIC": "192.0.2.1", "MESH_NODE": "here"}
    node |= {"MESH_EDGE": edge, "PATH": f"{tmp_path}:/usr/bin:/bin"}
    for name in (in_dns, "none"):  # the second start is before DNS has followed a move
        ini = start(tmp_path, {"server__SSH_DOMAIN": given}, IN_DNS=name, **node)
        assert settings(ini)["server.ssh_domain"] == expected


def test_existing_installation_keeps_its_own_settings(tmp_path: Path) -> None:
    old = "[storage]\nSTORAGE_TYPE = minio\n[mailer]\nENABLED = true\n[cron]\nENABLED = true\n"
    (tmp_path / "app.ini").write_text(old)
    (tmp_path / "storage-given").touch()
    assert settings(start(tmp_path, {"cron__ENABLED": "true"})).keys() == {"mailer.enabled", "cron.enabled"}
    assert settings(start(tmp_path, {})) == {"mailer.enabled": "true"}
    assert (tmp_path / "app.ini.original").read_text() == old


def test_restores_multi_line_values_and_keeps_later_edits(tmp_path: Path) -> None:
    start(tmp_path, {})
    old = 'APP_NAME = $a \\ & *\n[ui.meta]\n; KEY = """\nKEY = """one\n[two]\n"""\nKEYS = 1\n'
    (tmp_path / "app.ini").write_text(old)
    start(tmp_path, {"__APP_NAME": "new", "ui.meta__KEY": "a\nb"}, image="env")
    changed = 'APP_NAME = new\n[ui.meta]\n; KEY = """\nKEY  = """a\nb"""\nKEYS = 1\nLATER = 2'
    (tmp_path / "app.ini").write_text(changed)
    assert start(tmp_path, {}) == f"{old}LATER = 2\n"


def test_wildcard_that_will_follow_the_edge_confirms_no_ssh_host(tmp_path: Path) -> None:
    (tmp_path / "getent").write_text('#!/bin/sh\necho "192.0.2.1  STREAM $2"\n')
    (tmp_path / "getent").chmod(0o755)
    node = {"MESH_SITE": "git.example.org", "MESH_PUBLIC": "192.0.2.1", "MESH_NODE": "here"}
    node |= {"MESH_EDGE": "elsewhere", "PATH": f"{tmp_path}:/usr/bin:/bin"}
    ini = start(tmp_path, {"server__SSH_DOMAIN": "192.0.2.1"}, **node)
    assert settings(ini)["server.ssh_domain"] == "192.0.2.1"
