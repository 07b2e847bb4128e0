"""A disk is missing after a boot, with real systemd and podman.

Nothing starts on the empty mount point, even without a pull and with a broken gitmesh. Services start
automatically when the disk returns.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    JobSpec,
    MountSpec,
)
from tests.host.runtimes.booted.benches import PodmanBench
from tests.host.runtimes.booted.full_declaration import ADDRESS, HOSTS, MESH, box
from tests.host.runtimes.booted.settling import Machine
from tests.lab import machine

pytestmark = pytest.mark.system

DATA = "/var/lib/mesh/store/data"
DISK = f"""\
[Unit]
ConditionPathExists=/root/plugged-in
[Mount]
What=/root/disk
Where={DATA}
Type=none
Options=bind
"""
BROKEN = "[Service]\nExecStart=\nExecStart=/bin/false\n"
STORE, READER = "hellas.store.db", "hellas.reader.web"


def declared(image: str) -> Declaration:
    """Return a declaration of a database with three kinds of job and a reader of its files."""
    writes = ("sh", "-c", 'echo "$0" >> /data/$0')
    data = {"/data": MountSpec(DATA)}
    spec = ContainerSpec(image, mounts=data)
    store = AssignmentSpec(
        "store_athens",
        {"data": DirectorySpec(DATA, "0:0", "0755")},
        {"db": box(image, mounts=data)},
        {
            "first": JobSpec("init", "like", "db", replace(spec, command=(*writes, "first"))),
            "often": JobSpec("every 4s", "like", "db", replace(spec, command=(*writes, "often"))),
            "outside": JobSpec(
                "every 4s",
                "host",
                None,
                ContainerSpec("", env={"TO": DATA}, command=("/bin/sh", "-c", "date > $TO/outside")),
            ),
        },
    )
    reads = {"/theirs": MountSpec(f"{DATA}/books", read_only=True, kind="access")}
    reader = AssignmentSpec("reader_athens", containers={"web": box(image, mounts=reads)})
    assignments = {"store@athens": store, "reader@athens": reader}
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", HOSTS, assignments)


def until(on: machine.Machine, what: str, holds: Callable[[], object]) -> None:
    for _ in range(240):
        if holds():
            return
        time.sleep(0.5)
    told = on.shell(f"systemctl status --no-pager --lines=30 {STORE} {READER}", check=False)
    pytest.fail(f"not within two minutes: {what}\n{told}")


@pytest.mark.real
@pytest.mark.rule("G8", "E2")
@pytest.mark.parametrize("runtime", ["podman", "quadlet"])
def test_nothing_starts_on_an_empty_mount_point(request: pytest.FixtureRequest, runtime: str) -> None:
    bench = PodmanBench(request, runtime)
    on = bench.booted
    on.write("etc/systemd/system/var-lib-mesh-store-data.mount", DISK)
    on.shell("mkdir -p /root/disk/books && touch /root/plugged-in && systemctl daemon-reload")
    on.shell("systemctl start var-lib-mesh-store-data.mount")
    settling = Machine(bench, {}, 1000)
    for id_ in ("store@athens", "reader@athens"):
        settling.until("works", declared(bench.image), id_)
    assert '"as":"store_athens"' in on.shell(f"cat {DATA}/.gitmesh")

    def runs() -> set[str]:
        return set(on.shell("podman ps --format {{.Names}}").split()) & {STORE, READER}

    def said(unit: str) -> str:
        return on.shell(f"journalctl --no-pager --unit={unit}", check=False)

    on.write("etc/gitmesh/node.yaml", "")
    on.write("etc/systemd/system/gitmesh-boot.service.d/broken.conf", BROKEN)
    on.shell("rm /root/plugged-in")
    bench.reboot()
    for unit in (STORE, READER):
        until(on, f"{unit} says why", lambda unit=unit: "`data` of store_athens is expected" in said(unit))
    time.sleep(10)
    assert runs() == set()
    assert on.shell(f"ls -A {DATA}") == "", "no job writes there either"
    on.shell("mkdir /root/other && touch /root/other/theirs")
    on.shell(f"mount --bind /root/other {DATA}")
    until(
        on,
        "it sees another disk",
        lambda: "without a marker" in said(STORE),
    )
    on.shell(f"umount {DATA} && touch /root/plugged-in")
    until(on, "both run", lambda: runs() == {STORE, READER})
    assert on.shell("ls -A /root/other") == "theirs\n"
