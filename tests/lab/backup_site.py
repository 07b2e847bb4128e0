"""The quick start's machines, plus spare servers and an S3 server that outlives all of them.

To try gitmesh on them, run `python -m tests.lab.backup_site FOLDER` as root. Until it is interrupted,
`FOLDER/on/MACHINE 'COMMAND'` runs a command, and deleting that script destroys the machine.
"""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.host.backup.storage_servers import PASSWORD, USER, WEED, seaweedfs_command
from tests.lab.enclosure import ENVIRONMENT
from tests.lab.lab import Lab
from tests.lab.network import MESH
from tests.lab.quick_start import LAPTOP, boot_machines, recipe
from tests.real import PROJECT, require

SPARES = ("corinth", "thebes", "argos")
STORAGE = f"s3:http://{MESH}.1:8333/backups"
CREDENTIAL = "/root/storage.key"
"""The laptop's file with the storage credential."""
CLIENT = f"/usr/bin/python3 {PROJECT}/tests/lab/programs/attachments.py"
RECOVER = recipe("Restore the first node").replace('"$URL"', STORAGE).strip() + " --yes"
KEYS = "--key ~/.gitmesh/example/root.key --recovery-key ~/.gitmesh/example/recovery.age"


@contextmanager
def backup_site(folder: Path, spares: Sequence[str] = SPARES) -> Iterator[Lab]:
    """Boot the machines, and start SeaweedFS beside the lab's registry."""
    require(WEED.exists(), "no weed (conda-forge has it as seaweedfs)")
    with boot_machines(folder, spares) as booted:
        data, around = folder / "s3", booted.network.enclosure
        around.start(*seaweedfs_command(data, f"{MESH}.1", 8333), log=data / "log")
        around.run("curl", "-s", "--retry", "90", "--retry-delay", "1", "--retry-all-errors", STORAGE[3:])
        booted[LAPTOP].run("sh", "-c", f"umask 077 && cat > {CREDENTIAL}", given=f"{USER}:{PASSWORD}")
        yield booted


def main(folder: Path) -> None:
    """Keep the site running for manual use."""
    with backup_site(folder) as booted:
        (folder / "on").mkdir()
        for name, machine in booted.machines.items():
            settings = [f"{key}={value}" for key, value in ENVIRONMENT.items()]
            if name == LAPTOP:
                settings += [f"{each}=/root/authority.crt" for each in ("SSL_CERT_FILE", "CURL_CA_BUNDLE")]
            enter = shlex.join(["env", "-i", *settings, *machine.entry_command()])
            (folder / "on" / name).write_text(f'#!/bin/sh\nexec {enter} bash -c "cd; ${{*:-bash}}"\n')
            (folder / "on" / name).chmod(0o700)
            print(f"{folder}/on/{name}  {booted.addresses[name]}")
        print(f"ready; the storage is {STORAGE}, and its credential is in {CREDENTIAL}", flush=True)
        while True:
            time.sleep(1)
            for name, machine in booted.machines.items():
                if machine.is_on and not (folder / "on" / name).exists():
                    machine.cut_power()


if __name__ == "__main__":
    if len(sys.argv) != 2 or Path(sys.argv[1]).exists():
        sys.exit("pass a folder that does not exist yet; it is deleted on exit")
    main(Path(sys.argv[1]).absolute())
