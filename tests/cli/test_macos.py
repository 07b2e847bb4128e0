"""A workstation's commands on a Mac: a simulated one on Linux, and a real one in hosted CI."""

import json
import os
import re
import shlex
import signal
import ssl
import subprocess
import sys
import time
from pathlib import Path
from unittest import mock

import pytest

from gitmesh.app.errors import CommandError, install_command
from gitmesh.app.secrets.vault import read_vault_status
from gitmesh.cli import authorities
from gitmesh.cli.main import main
from tests.mac import create_mac
from tests.mac.sitecustomize import LINUX_ONLY
from tests.real import PROJECT

needs_simulation = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


class Mac:
    def __init__(self, folder):
        self.folder, self.launcher, self.cwd = folder, create_mac(folder / "mac"), folder

    def run(self, *command, code=0, given=""):
        done = subprocess.run(
            [self.launcher, *command], cwd=self.cwd, input=given, capture_output=True, text=True, timeout=300
        )
        assert done.returncode == code and "Traceback" not in done.stderr, done.stdout + done.stderr
        return done.stdout

    def gitmesh(self, line, **options):
        return self.run(sys.executable, "-m", "gitmesh", *shlex.split(line), **options)

    def query(self, line, **options):
        return json.loads(self.gitmesh(f"{line} --format json", **options))


@pytest.fixture(scope="module")
def mac(tmp_path_factory):
    return Mac(tmp_path_factory.mktemp("macos"))


@pytest.fixture(scope="module")
def deployed(mac):
    """The Mac in the clone of a new mesh, whose controller and node are a folder."""
    origin, node = mac.folder / "origin.git", mac.folder / "delphi"
    mac.run("git", "init", "-q", "--bare", "-b", "main", origin)
    mac.gitmesh(
        f"init mesh --name hellas --domain example.org --forge bare --origin {origin.as_uri()} "
        "--approve merge --node delphi --address 10.7.0.13"
    )
    mac.cwd = mac.folder / "mesh"
    mac.run("sh", "-ec", 'git init -q -b main; git remote add origin "$0"', origin)
    digest = re.search(r"\b[0-9a-f]{64}\b", mac.gitmesh(f"genesis --root {node}"))[0]
    mac.gitmesh(f"enrol delphi --root {node} --origin {origin.as_uri()} --root-sha256 {digest} --repo .")
    mac.gitmesh("assign postgres delphi --hold mesh-store")
    mac.run("sh", "-ec", "git add -A; git commit -qm Start; git push -qu origin main")
    mac.gitmesh(f"deploy --root {node}")
    return mac


@pytest.mark.system
def test_deployment_is_fetched_and_shown(deployed):
    status = deployed.query("status")
    assert [each["node"] for each in status["nodes"]] == ["delphi"]
    assert "postgres" in deployed.gitmesh("list")
    assert "Start" in deployed.gitmesh("history")


@pytest.mark.system
def test_edits_are_checked_planned_and_pushed(deployed):
    deployed.gitmesh("set postgres env.TZ=Europe/Athens")
    deployed.gitmesh("set postgres env.API_TOKEN --secret", given="GMCANARY-token")
    assert "Europe/Athens" in deployed.gitmesh("plan")
    published = ("git", "show", "origin/main:assignments/delphi/postgres.yaml")
    command = [deployed.launcher, sys.executable, "-m", "gitmesh", "sync", "--commit", "--wait=2"]
    with subprocess.Popen(command, cwd=deployed.cwd, stdin=subprocess.DEVNULL) as sync:
        while "Europe/Athens" not in deployed.run(*published):
            assert sync.poll() is None
            time.sleep(0.2)
        sync.send_signal(signal.SIGINT)  # no node will pull
    assert sync.returncode == 130


@pytest.mark.system
def test_doctor_checks_the_workstation(deployed):
    states = {each["subject"]: each["state"] for each in deployed.query("doctor")["findings"]}
    assert [states[each] for each in ("machine", "git", "ssh", "clone", "origin")] == ["ok"] * 5


@pytest.mark.integration
def test_every_command_loads(mac):
    assert "release" in mac.gitmesh("help --all")
    assert "--engine" in mac.gitmesh("release --help")


@pytest.mark.system
def test_node_commands_are_refused(deployed):
    deployed.gitmesh("pull --root ../delphi", code=1)
    assert not (deployed.folder / "delphi/var/lib/gitmesh/files").exists()


@pytest.mark.parametrize("own", [None, "/opt/homebrew/etc/openssl@3/cert.pem"])
def test_python_without_authorities_gets_those_of_macos(tmp_path, monkeypatch, own):
    bundle, paths = tmp_path / "cert.pem", ssl.get_default_verify_paths()._replace(cafile=own, capath=None)
    bundle.touch()
    monkeypatch.setattr(authorities, "_SYSTEM_BUNDLE", bundle)
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    monkeypatch.setattr(sys, "platform", "darwin")
    with mock.patch.dict(os.environ):
        os.environ.pop("SSL_CERT_FILE", None)
        with pytest.raises(SystemExit):
            main(["--version"])
        assert os.environ.get("SSL_CERT_FILE") == (None if own else str(bundle))


def test_vault_status_points_to_the_vaults_node(tmp_path):
    with pytest.raises(CommandError) as refusal:
        read_vault_status(tmp_path)
    assert refusal.value.command.startswith("ssh ")


def test_missing_program_is_installed_with_homebrew(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    assert install_command("skopeo") == "brew install skopeo"


@needs_simulation
@pytest.mark.integration
def test_the_simulation_lacks_what_macos_lacks(mac):
    def fails(program, code):
        script = f'{program} -c "$0" 2> /dev/null || echo failed'
        on_linux = subprocess.run(["sh", "-c", script, code], capture_output=True, text=True).stdout
        return "failed" not in on_linux and "failed" in mac.run("sh", "-c", script, code)

    for code in (
        "import ctypes; ctypes.CDLL(None).prctl",
        "import os; os.O_PATH",
        "open('/proc/self/status')",
        "import os; assert os.path.isdir('/dev/shm')",
        "import socket; socket.socket(socket.AF_UNIX).bind('\\0' + str(id(socket)))",
        "import subprocess; subprocess.run(['/bin/sh', '-c', 'ulimit -v 1048576'], check=True)",
    ):
        assert fails(sys.executable, code), code
    for code in ("timeout 9 true", "stat -c %s /", "echo | sed --posix p"):
        assert fails("sh", code), code


def test_only_node_code_names_what_macos_lacks():
    """This also covers the commands that the tests above do not run."""
    names = "|".join(f"{module}\\.{name}" for module, text in LINUX_ONLY.items() for name in text.split())
    linux_only = re.compile(rf"\b(?:{names}|import ctypes)\b")
    files = (each for each in (PROJECT / "gitmesh").rglob("*.py") if linux_only.search(each.read_text()))
    paths = {each.relative_to(PROJECT / "gitmesh") for each in files}
    # The first checks the platform, and only nodes call the method of the second.
    assert {each for each in paths if each.parts[0] != "host"} == {Path("deploy/clock.py"), Path("fsops.py")}
