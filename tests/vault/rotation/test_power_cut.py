"""Power fails while a reader switches logins. The user name is on disk, the password in memory."""

import shutil
import subprocess

import pytest

from gitmesh.core.model.rotation import Phase
from gitmesh.host.node.installation import read_installation
from gitmesh.host.operate.boot import boot
from gitmesh.host.pull.pipeline import pull
from gitmesh.trust.secret import Secret
from tests.crash.fault_injection import FaultKind, operations, run_with_fault
from tests.host.settled_mesh import reboot
from tests.vault.rotation.rotation_mesh import OWNER, create_rotation_mesh, use_fake_servers

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def login_on(root, server):
    """Check and return the login that the container would start with, or None without a password."""
    password = root / "run/gitmesh/secrets/gitea@athens/gitea/run/secrets/gitea__database__passwd__file"
    if not password.exists():
        return None
    lines = (root / "var/lib/gitmesh/files/gitea@athens/gitea.environment").read_text().splitlines()
    login = dict(line.split("=", 1) for line in lines)["GITEA__database__USER"]
    assert server.logins[login] == (OWNER, Secret(password.read_bytes()))
    return login


@pytest.mark.rule("D2", "E2")
def test_a_boot_never_pairs_one_login_with_the_password_of_the_other(tmp_path):
    rotated, root = create_rotation_mesh(tmp_path), tmp_path / "athens"
    world = rotated.world

    def as_before():
        shutil.rmtree(root, ignore_errors=True)
        subprocess.run(["cp", "-a", world.root("athens"), root], check=True)

    def pulls():
        pull(read_installation(root), world.now)

    with use_fake_servers(rotated.servers):
        rotated.ask(1)
        rotated.pull("delphi", "sparta", "delphi")
        assert rotated.phase() is Phase.MOVE
        as_before()
        booted = []
        for at, operation in enumerate(operations(pulls)):
            if operation.startswith("rename") and "/accepted/" not in operation:
                as_before()
                assert run_with_fault(pulls, at, FaultKind.KILL)
                reboot(root)
                boot(read_installation(root), world.now)
                booted.append(login_on(root, rotated.server))
                pulls()
                assert login_on(root, rotated.server) == f"{OWNER}_b"
    assert list(dict.fromkeys(booted)) == [f"{OWNER}_a", None, f"{OWNER}_b"]
