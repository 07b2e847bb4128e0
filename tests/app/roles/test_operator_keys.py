"""Which of the login user's SSH keys get push access."""

import subprocess

from gitmesh.app.nodes.preflight import LIST_SSH_KEYS
from gitmesh.app.roles.start_steps import AUTHORIZE_OPERATORS

PERMANENT = ["ssh-ed25519 AAAA1 ada@laptop", "ssh-ed25519 AAAA2 dotty_ssh@laptop"]
CONSOLE = 'ecdsa-sha2-nistp256 AAAA3 {"os_user":"root","expire_at":"2027-01-01T00:00:00Z"}-dotty_ssh'
RESTRICTED = 'from="10.0.0.1" ssh-ed25519 AAAA4 backup'


def test_temporary_and_restricted_keys_get_no_access(tmp_path):
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/authorized_keys").write_text("\n".join((CONSOLE, RESTRICTED, *PERMANENT)))
    (tmp_path / "controller").mkdir()
    (tmp_path / "controller/git.pub").write_text("ssh-ed25519 AAAA5 gitmesh-start\n")

    def run(script):
        stand_ins = f"getent() {{ echo root:x:0:0::{tmp_path}:; }}; runuser() {{ cat; }}"
        script = script.replace("/etc/gitmesh", str(tmp_path)).replace("/srv/git", f"{tmp_path}/git")
        return subprocess.check_output(["sh", "-ec", f"{stand_ins}; {script}"], text=True).splitlines()

    assert run(LIST_SSH_KEYS) == PERMANENT
    assert [each.split()[-2] for each in run(AUTHORIZE_OPERATORS)] == ["AAAA1", "AAAA2", "AAAA5"]
    (tmp_path / ".ssh/authorized_keys").unlink()
    assert [each.split()[-2] for each in run(AUTHORIZE_OPERATORS)] == ["AAAA5"]
