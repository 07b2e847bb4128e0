"""How the SSH runner classifies the failures of real OpenSSH. tests/lab/test_cloud_image.py covers sudo."""

from __future__ import annotations

import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from threading import Thread

import pytest

from gitmesh.app.remote.access import Route
from gitmesh.app.remote.ssh import (
    HostDownError,
    LoginRejectedError,
    SshError,
    UnreachableError,
    check_login,
    root_command,
    run_as_root,
)
from tests.real import require
from tests.repo.sshd import keypair, serve

pytestmark = [pytest.mark.integration, pytest.mark.real]
_CONFIG = """\
Host closed
  Port {closed}
Host behind-closed
  ProxyJump closed
Host unknown-host-key
  HostKeyAlias other
Host stranger forced git-only
  IdentityFile {folder}/%n
Host * !stranger !forced !git-only
  IdentityFile {folder}/operator
Host *
  HostName 127.0.0.1
  Port {port}
  UserKnownHostsFile {folder}/known_hosts
  BatchMode yes
"""


@pytest.fixture
def options(tmp_path: Path) -> Iterator[tuple[str, ...]]:
    with (
        serve(tmp_path, {"forced": "echo Log in as admin; echo; exit 142;", "git-only": ""}) as server,
        socket.socket() as closed,
    ):
        closed.bind(("127.0.0.1", 0))
        with (tmp_path / "authorized_keys").open("a") as keys:
            print(keypair(tmp_path, "operator"), file=keys)
        config = tmp_path / "config"
        config.write_text(_CONFIG.format(folder=tmp_path, port=server.port, closed=closed.getsockname()[1]))
        yield "-F", str(config), "-o", "ControlPersist=1"


@pytest.mark.parametrize("jump", ["", "jump"])
@pytest.mark.parametrize(
    ("host", "error", "reason"),
    [
        ("closed", HostDownError, "Connection refused"),
        ("stranger", LoginRejectedError, "Permission denied"),
        ("unknown-host-key", LoginRejectedError, "Host key"),
        ("forced", LoginRejectedError, "Log in as admin"),
        ("git-only", LoginRejectedError, "unrecognized command"),  # the message quotes the whole command
    ],
)
@pytest.mark.system(except_for=["*-"])
def test_failed_login(
    options: tuple[str, ...], jump: str, host: str, error: type[SshError], reason: str
) -> None:
    with pytest.raises(error) as caught:
        run_as_root(Route(host, jump), ["true"], options=options)
    assert reason in caught.value.reason


@pytest.mark.parametrize(
    ("route", "error", "reason"),
    [
        (Route("node", "closed"), UnreachableError, "Connection refused"),
        (Route("behind-closed"), UnreachableError, "Connection refused"),
        (Route("node", "stranger"), LoginRejectedError, "Permission denied"),
    ],
)
def test_failed_jump_host_does_not_mean_that_the_node_is_down(
    options: tuple[str, ...], route: Route, error: type[SshError], reason: str
) -> None:
    with pytest.raises(SshError) as caught:
        run_as_root(route, ["true"], options=options)
    assert caught.type is error and reason in caught.value.reason


@pytest.mark.parametrize(
    "message",
    [
        "ssh: connect to host node port 22: {}",
        "channel 0: open failed: connect failed: {}\nstdio forwarding failed",
    ],
)
@pytest.mark.parametrize(
    ("cause", "error"),
    [
        ("Connection timed out", HostDownError),
        ("No route to host", HostDownError),
        ("Network is unreachable", UnreachableError),
        ("Name or service not known", UnreachableError),
    ],
)
def test_node_is_down_only_if_its_address_was_tried(message: str, cause: str, error: type[SshError]) -> None:
    with pytest.raises(SshError) as caught:
        check_login(Route("node"), 255, message.format(cause).encode())
    assert caught.type is error


def test_failed_program_is_not_a_failed_login(options: tuple[str, ...]) -> None:
    require(os.geteuid() == 0, "other users would need sudo")
    message = b"Permission denied (publickey).\n"
    done = run_as_root(Route("node", "jump"), ["sh", "-c", "cat >&2; exit 1"], message, options=options)
    assert (done.returncode, done.stderr) == (1, message)


def test_any_login_that_later_steps_share_is_kept_alive() -> None:
    ssh, *arguments = root_command(Route("node.invalid"), ["true"], ("-F", "none"))
    settings = subprocess.check_output([ssh, "-G", *arguments], text=True).splitlines()
    assert "serveraliveinterval 30" in settings


def test_machine_that_drops_the_login_is_not_unreachable() -> None:
    """sshd does this to an expired account, and when too many clients are logging in."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        Thread(target=lambda: server.accept()[0].close(), daemon=True).start()
        with pytest.raises(LoginRejectedError):
            run_as_root(Route(f"ssh://127.0.0.1:{server.getsockname()[1]}"), ["true"], options=("-F", "none"))


@pytest.mark.parametrize(
    ("name", "has_port"),
    [("node:2222", True), ("[2001:db8::1]:22", True), ("2001:db8::22", False), ("node", False)],
)
def test_port_in_the_host_name_points_to_the_ssh_configuration(name: str, has_port: bool) -> None:
    with pytest.raises(UnreachableError) as caught:
        check_login(Route(f"root@{name}"), 255, f"ssh: Could not resolve hostname {name}".encode())
    assert ("~/.ssh/config" in caught.value.command) == has_port
