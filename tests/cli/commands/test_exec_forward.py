"""`gitmesh exec --forward` through real OpenSSH. tests/lab/test_releases.py covers containers."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress

import pytest

from gitmesh.app.services.port_forward import _locate_database
from tests.cli.mesh_setup import gitmesh
from tests.repo.sshd import keypair, serve

pytestmark = [pytest.mark.integration, pytest.mark.real, pytest.mark.in_process_git]

APP = f"""\
module: app
requires:
  http: {{host: port, listens: 80, reach: local}}
containers:
  web: {{image: 'docker.io/example/app:1.0@sha256:{"a" * 64}', publish: [http]}}
  worker: {{image: 'docker.io/example/app:1.0@sha256:{"a" * 64}'}}
"""
_CONFIG = """\
Host *
  HostName 127.0.0.1
  Port {port}
  IdentityFile {folder}/%n
  UserKnownHostsFile {folder}/known_hosts
  GatewayPorts yes
  ControlMaster auto
  ControlPath /tmp/gitmesh-forward-%C
  ControlPersist 2
"""


@pytest.fixture
def service(world, tmp_path, monkeypatch):
    """A socket in the place of a container's published port. `--on open` and `--on closed` reach its node."""
    folder = tmp_path / "ssh"
    with socket.create_server(("127.0.0.1", 0)) as listener, serve(folder, {}) as server:
        listener.settimeout(30)
        world.write("modules/app/module.yaml", APP)
        world.write("assignments/athens/app.yaml", f"place: {{http: {listener.getsockname()[1]}}}\n")
        world.commit_push()
        assert not world.deploy().refusals
        world.pull("athens")
        login = f'command="PATH={folder}:$PATH exec sh -c \\"$SSH_ORIGINAL_COMMAND\\""'
        keys = f"{login} {keypair(folder, 'open')}\nrestrict,{login} {keypair(folder, 'closed')}\n"
        (folder / "authorized_keys").write_text(keys)
        (folder / "config").write_text(_CONFIG.format(folder=folder, port=server.port))
        on_node = f'[ "$1" = exec ] && shift && set -- exec --root={world.root("athens")} "$@"'
        programs = {
            "ssh": f'exec {shutil.which("ssh")} -F {folder}/config "$@"',
            "gitmesh": f'{on_node}\nexec {sys.executable} -m gitmesh "$@"',
        }
        for name, text in programs.items():
            (folder / name).write_text(f"#!/bin/sh\n{text}\n")
            (folder / name).chmod(0o755)
        monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
        yield listener


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


@contextmanager
def forwarding(local):
    command = [sys.executable, "-m", "gitmesh", "exec", "app", "--on=open", f"--forward={local}:80"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert f"127.0.0.1:{local}" in process.stdout.readline()
            yield process
        finally:
            process.terminate()


@pytest.mark.parametrize("ending", [signal.SIGTERM, pytest.param(signal.SIGINT, marks=pytest.mark.system)])
def test_port_is_forwarded_on_loopback_until_a_signal(service, ending):
    local = free_port()
    with forwarding(local) as process:
        for _ in ("the node's trial", "the operator's trial"):
            service.accept()[0].close()
        with socket.create_connection(("127.0.0.1", local)) as client, service.accept()[0] as accepted:
            client.sendall(b"hello")
            assert accepted.recv(5) == b"hello"
        socket.create_server(("127.0.0.2", local)).close()  # fails if ssh listens on all addresses
        assert gitmesh("exec", "app", "--on=open", f"--forward={local}:80").exit_code == 1
        process.send_signal(ending)
        assert process.wait(30) == 130
    socket.create_server(("127.0.0.1", local)).close()


@pytest.mark.system
def test_port_closes_even_if_the_command_is_killed(service):
    local = free_port()
    with forwarding(local) as process:
        for _ in ("the node's trial", "the operator's trial"):
            service.accept()[0].close()
        process.kill()
    for _ in range(100):
        with suppress(OSError), socket.create_server(("127.0.0.1", local)):
            return
        time.sleep(0.1)
    pytest.fail("ssh still listens")


@pytest.mark.system
def test_login_that_may_not_forward_is_an_error(service):
    done = gitmesh("exec", "app", "--on=closed", f"--forward={free_port()}:80")
    assert (done.exit_code, done.stdout) == (1, "") and "AllowTcpForwarding" in done.stderr


@pytest.mark.system
def test_errors_of_the_node_keep_their_exit_code(service):
    done = gitmesh("exec", "app", "--on=open", f"--forward={free_port()}:80", "--container=db")
    assert done.exit_code == 2 and "worker" in done.stderr


def test_database_is_located_with_its_current_login(world, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    found = _locate_database(world.root("sparta"), "gitea")
    shown = gitmesh("show", "postgres", "--root", world.root("sparta")).output
    assert (found.id, found.user, found.database) == (
        "gitea@athens.database",
        "gitea_athens_a",
        "gitea_athens",
    )
    assert f"{found.host}:{found.port}" in shown
