"""Move real Gitea and its PostgreSQL between Debian 12 and 13 over WireGuard, while a client writes.

The shipped timers drive Gitea's moves. `GITMESH_MOVE_MB` sets the size of its files. The tests share state
and run in order.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise

import pytest

from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, SITE, in_clone, password_in, run_on_laptop
from tests.lab.snapshots import add_second_node, started_mesh
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]
MEGABYTES = int(os.environ.get("GITMESH_MOVE_MB", "20"))
API = f"https://{SITE}/api/v1"
REPOSITORY = f"{API}/repos/admin/moving"
FILES = "/var/lib/mesh/gitea/data/files"
GITEA = "example.gitea.gitea.service"
Record = Callable[[str, object], None]
_SAMPLE_MEMORY = """\
while sleep 1; do
    for pid in $(systemctl show --value -p MainPID gitmesh.service 'gitmesh-transfer-*'); do
        grep -s VmHWM /proc/$pid/status
    done
done > /run/memory
"""


def set_up(booted: Lab) -> None:
    password = password_in(in_clone(booted, f"gitmesh add gitea --node {SERVER} --yes"))
    booted[LAPTOP].run("tee", "/root/.netrc", given=f"machine {SITE} login admin password {password}\n")
    # Postpone the controller's timer, so that only the end of a transfer can trigger its record.
    timer = "/run/systemd/system/example.gitmesh-controller.deploy.job.timer.d"
    booted[SERVER].shell(
        f"mkdir {timer} && printf '[Timer]\\nOnCalendar=\\nOnActiveSec=1d\\n' > {timer}/test.conf && "
        "systemctl daemon-reload"
    )
    run_on_laptop(booted, f"""curl -fsSn --json '{{"name": "moving"}}' {API}/user/repos""")
    run_on_laptop(booted, f"""curl -fsSn --json '{{"title": "Files"}}' {REPOSITORY}/issues""")


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with started_mesh(tmp_path_factory, add_second_node) as made:
        set_up(made)
        yield made


def open_transfers(booted: Lab) -> set[str]:
    show = "cd example && git fetch -q && git show origin/deploy:"
    record, deploy = (run_on_laptop(booted, show + each).said for each in ("record.json", "deploy.json"))
    confirmed = read_unverified(deploy.encode(), DocumentKind.DEPLOY).payload.get("confirmed", ())
    return json.loads(record).get("transfers", {}).keys() - {each.partition(":")[0] for each in confirmed}


def commit(booted: Lab, line: str) -> None:
    """Wait until the controller has recorded the previous move, then push the change that `line` makes."""
    wait_until(booted, lambda: not open_transfers(booted))
    run_on_laptop(
        booted, f"cd example && git fetch -q && {line} && git add -A && git commit -m Move && git push"
    )


def wait_until(booted: Lab, holds: Callable[[], object]) -> None:
    end = time.monotonic() + 600
    while not holds():
        assert time.monotonic() < end, run_on_laptop(booted, "cd example && gitmesh status", check=False).said
        time.sleep(3)


def wait_for_phase(booted: Lab, node: str, phase: str) -> None:
    search = f"""grep -ls '"phase": "{phase}"' /var/lib/gitmesh/transfers/*/journal.json"""
    wait_until(booted, lambda: booted[node].shell(search, check=False))


def is_active(machine: Machine, unit: str = GITEA) -> bool:
    return not machine.run("systemctl", "is-active", unit, check=False).status


def writes(booted: Lab) -> list[list[str]]:
    return [each.split() for each in (booted[LAPTOP].home / "writes").read_text().splitlines()]


def wait_for_writes(booted: Lab) -> None:
    before = len(writes(booted))
    wait_until(booted, lambda: len(writes(booted)) > before + 3)


@contextmanager
def writing_client(booted: Lab, record: Record) -> Iterator[None]:
    """Write throughout the block, record the longest gap, and read every acknowledged write back."""
    laptop, program = booted[LAPTOP], PROJECT / "tests/lab/programs/write_to_gitea.py"
    laptop.shell(
        "systemd-run --collect --unit=client --service-type=exec -E CURL_CA_BUNDLE=/root/authority.crt "
        f"-p StandardOutput=truncate:/root/writes /usr/bin/python3 {program} {REPOSITORY}/issues/1"
    )
    try:
        wait_for_writes(booted)
        yield
        wait_for_writes(booted)
    finally:
        laptop.shell("systemctl stop client")
    acknowledged = writes(booted)
    downtime = round(max(float(b[0]) - float(a[0]) for a, b in pairwise(acknowledged)), 1)
    record("downtime_seconds", downtime)
    print(f"{len(acknowledged)} writes, downtime {downtime} s")
    stored = run_on_laptop(booted, r"cut -d ' ' -f 2 writes | xargs curl -fsS -w '\n'").said.split()
    assert stored == [content for _, _, content in acknowledged]
    status = "cd example && gitmesh status --format json 2> /dev/null"
    wait_until(booted, lambda: json.loads(run_on_laptop(booted, status, check=False).said).get("settled"))


@contextmanager
def stalled(machine: Machine) -> Iterator[None]:
    """Hold Gitea's data lock, as a backup does, so that the node's transfer takes no step."""
    lock = f"/run/gitmesh/data-locks/gitea_{SERVER}"
    machine.shell(f"mkdir -p {lock} && systemd-run --collect --unit=stall flock {lock} sleep infinity")
    try:
        yield
    finally:
        machine.shell("systemctl stop stall")


@pytest.fixture
def extra_pulls(booted: Lab) -> Iterator[None]:
    """Pull between the timer's runs, because the earlier tests have shown that the timer is enough."""
    for name in (SERVER, SECOND):
        booted[name].shell(
            "systemd-run --collect -u extra sh -c 'while sleep 5; do systemctl start gitmesh; done'"
        )
    yield
    for name in (SERVER, SECOND):
        booted[name].shell("systemctl stop extra")


@pytest.mark.soak
def test_restart_for_comparison(booted: Lab, record_property: Record) -> None:
    """A move's downtime includes this time, which Gitea itself needs."""
    with writing_client(booted, record_property):
        booted[SERVER].shell(f"systemctl restart {GITEA}")


def test_move_loses_no_acknowledged_write(booted: Lab, record_property: Record) -> None:
    old, new = booted[SERVER], booted[SECOND]
    old.shell(f"mkdir {FILES} && head -c {MEGABYTES}MB /dev/urandom | split -a 5 -b 500kB - {FILES}/")
    for machine in (old, new):
        machine.run("tee", "/run/sample", given=_SAMPLE_MEMORY)
        machine.shell("systemd-run --collect --unit=sample sh /run/sample")
    with writing_client(booted, record_property):
        commit(booted, f"gitmesh move gitea@{SERVER} {SECOND}")
        wait_until(booted, lambda: is_active(new))
        assert not is_active(old)
    samples = "".join(each.shell("systemctl stop sample; cat /run/memory") for each in (old, new))
    peak = max(int(line.split()[1]) for line in samples.splitlines()) // 1024
    record_property("peak_memory_mib", peak)
    print(f"{MEGABYTES} MB moved, gitmesh's peak memory {peak} MiB")
    digest = f"cd {FILES} && cat * | sha256sum && rm -r {FILES}"
    assert new.shell(digest) == old.shell(digest)


@pytest.mark.soak
def test_source_restarts_after_a_power_cut_only_until_it_is_fenced(
    booted: Lab, record_property: Record
) -> None:
    old, new = booted[SECOND], booted[SERVER]
    with writing_client(booted, record_property), ExitStack() as source:
        with stalled(new):
            commit(booted, f"gitmesh move gitea@{SECOND} {SERVER}")
            wait_for_phase(booted, SECOND, "ready")
            old.reboot()
            wait_for_writes(booted)
            wait_until(booted, lambda: old.shell("ss -Hlt 'sport = 874'"))
            source.enter_context(stalled(old))
        wait_for_phase(booted, SERVER, "ready")
        with stalled(new):
            source.close()
            wait_for_phase(booted, SECOND, "staged")
            old.cut_power()
            old.boot()
            old.shell("gitmesh pull", check=False)  # the stop may not have been reported yet
            old.shell(f"systemctl start {GITEA} example.gitea.first-start.job")
            assert not old.shell("podman ps --quiet") and not is_active(old, "example.gitea.first-start.job")
            old.cut_power()
        wait_for_phase(booted, SERVER, "aborted")
        old.boot()
        wait_for_writes(booted)
        assert is_active(old) and not is_active(new)
        new.shell("gitmesh pull --retry", check=False)
        wait_until(booted, lambda: is_active(new))


@pytest.mark.soak
@pytest.mark.usefixtures("extra_pulls")
def test_consumer_follows_its_moving_provider(booted: Lab, record_property: Record) -> None:
    with writing_client(booted, record_property):
        commit(booted, f"gitmesh move postgres@{SERVER} {SECOND}")
        wait_until(booted, lambda: is_active(booted[SECOND], "example.postgres.postgres.service"))


@pytest.mark.soak
@pytest.mark.usefixtures("extra_pulls")
def test_directory_moves_to_a_mount_point(booted: Lab, record_property: Record) -> None:
    node = booted[SECOND]
    node.shell("mkdir /srv/disk && mount -t tmpfs tmpfs /srv/disk")
    with writing_client(booted, record_property):
        commit(booted, f"gitmesh place postgres@{SECOND} data /srv/disk")
        wait_until(
            booted, lambda: not node.shell("ls /srv/disk/pgdata/postmaster.pid > /dev/null", check=False)
        )
