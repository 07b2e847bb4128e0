"""An S3 server that outlives the quick start's machines, and the commands that use its backups."""

from __future__ import annotations

from gitmesh.app.remote.ssh import PROGRAM
from tests.host.backup.storage_servers import PASSWORD, USER, WEED, seaweedfs_command
from tests.lab.lab import Lab
from tests.lab.network import MESH
from tests.lab.quick_start import LAPTOP, recipe
from tests.real import PROJECT, require

SPARES = ("corinth", "thebes", "argos")
STORAGE = f"s3:http://{MESH}.1:8333/backups"
CREDENTIAL = "/root/storage.key"
"""The laptop's file with the storage credential."""
CLIENT = f"/usr/bin/python3 {PROJECT}/tests/lab/programs/attachments.py"
RECOVER = recipe("Restore the first node").replace('"$URL"', STORAGE).strip()
RECOVER += " --yes --rewind-database gitea"
KEYS = "--key ~/.gitmesh/example/root.key --recovery-key ~/.gitmesh/example/recovery.age"
# restic spends half a second of every command on deriving its key. test_backup.py keeps the real keys.
_RESTIC = f"""\
#!/bin/sh
for last; do :; done
test "$last" = init || exec /usr/bin/restic "$@"
/usr/bin/restic "$@" &&
    PYTHONPATH={PROJECT} exec "$(dirname "$(readlink {PROGRAM})")/python" \\
    {PROJECT}/tests/lab/programs/cheapen_key.py "$@"
"""


def serve_storage(booted: Lab) -> None:
    """Start SeaweedFS beside the lab's registry, and give the laptop its credential."""
    require(WEED.exists(), "no weed (conda-forge has it as seaweedfs)")
    data, around = booted.folder / "s3", booted.network.enclosure
    around.start(*seaweedfs_command(data, f"{MESH}.1", 8333), log=data / "log")
    around.run("curl", "-s", "--retry", "90", "--retry-delay", "1", "--retry-all-errors", STORAGE[3:])
    booted[LAPTOP].run("sh", "-c", f"umask 077 && cat > {CREDENTIAL}", given=f"{USER}:{PASSWORD}")
    for name in booted.machines.keys() - {LAPTOP}:
        booted[name].run("install", "/dev/stdin", "/usr/local/bin/restic", given=_RESTIC)
