"""Each failure causes one alert and one resolution at ntfy and Mailpit, and everyday events cause none.

The first node has git and Caddy, and the second the alerts and four small services. The tests share state and
run in order. The timers are real, but the delays of resolutions and of the memory warning are skipped. The
printed times to an alert mean something only on an idle host.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from gitmesh.assess.notices import TEST_KEY
from gitmesh.core.model.node_warning import BACKUP_LATE_SECONDS, MEMORY_WARN_SECONDS
from gitmesh.host.backup.state import RUN
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.pull.reporting.node_warnings import STATE_FILE
from tests.apps.grades import grading
from tests.apps.wait import wait_until
from tests.lab.alert_receivers import JOB, AlertReceivers
from tests.lab.backup_site import CREDENTIAL, STORAGE, serve_storage
from tests.lab.image import Image
from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, in_clone
from tests.lab.registry import push_image
from tests.lab.snapshots import add_second_node, started_mesh

pytestmark = [pytest.mark.system, pytest.mark.real]
SHOP, DISK = "shop.example.org", "/var/lib/mesh/worker"
CRASH_LOOP = f"incident: worker@{SECOND} (outage)"
SITE_FAILS = f"incident: sites:shop@{SECOND} (outage)"
GIT_FAILS = "incident: git: (outage)"
NODE_DOWN = f"incident: {SERVER} (down)"
WARNINGS = (
    f"{SECOND} disk-full-soon {DISK}",
    f"{SERVER} memory-low",
    f"incident: ledger@{SECOND} (backup)",
    f"{SERVER} failed caddy@{SERVER} certificate {SHOP}",
)
_FRONT_PAGE = """\
#!/bin/sh
test -e /tmp/broken && printf 'Status: 500 Broken\\r\\n'
printf 'Content-Type: text/plain\\r\\n\\r\\nshop\\n'
"""
_SERVE = """\
#!/bin/sh
trap exit TERM
busybox httpd -p 8080 -h /www
test -e /data/crash && sleep 15
while ! test -e /data/crash; do sleep 1; done
echo "fatal: the queue is corrupt" >&2
exit 1
"""
"""A program that can be made to crash. It then still runs most of the time, so most pulls find it healthy."""
_IMAGE = Image(
    files={"www/cgi-bin/index.cgi": _FRONT_PAGE, "serve": _SERVE},
    changes=("ENV PATH=/usr/bin", 'CMD ["/serve"]'),
)
_SITE = """\
requires:
  http: {host: port, listens: 8080}
  web:  {module: route, upstream: '${http:address}'}
containers:
  web: {image: 'IMAGE', publish: [http], health: {tcp: 8080}, update: start-first, stop: {drain: 1s}}
"""
_WITH_DATA = """\
requires:
  data: {host: directory, owner: '0:0', mode: '0700'}
containers:
  main: {image: 'IMAGE', mounts: {/data: data}}
"""
_MODULES = {"shop": _SITE, "blog": _SITE, "worker": _WITH_DATA, "ledger": _WITH_DATA}
_DROP = "table inet outage {{ chain lost {{ type filter hook prerouting priority raw; {} drop; }}; }}"


def deploy_services(lab: Lab) -> None:
    image = push_image(lab.network.enclosure, lab.folder, "example/site:1", _IMAGE)
    lab[SECOND].shell(f"mkdir -p {DISK} && mount -t tmpfs -o size=32m,mode=755 tmpfs {DISK}")
    for name in (LAPTOP, SECOND):
        lab[name].shell(f"echo {lab.addresses[SERVER]} {SHOP} blog.example.org >> /etc/hosts")
    for name, text in _MODULES.items():
        folder = lab[LAPTOP].home / "example/modules" / name
        folder.mkdir()
        (folder / "module.yaml").write_text(f"module: {name}\n{text.replace('IMAGE', image)}")
        in_clone(lab, f"gitmesh assign {name}@{SECOND}")
    in_clone(lab, "gitmesh sync --commit")


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with started_mesh(tmp_path_factory, add_second_node) as made:
        deploy_services(made)
        serve_storage(made)
        in_clone(made, f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off")
        yield made


@pytest.fixture(scope="module")
def alerts(booted: Lab) -> AlertReceivers:
    receivers = AlertReceivers(booted)
    with grading("alerts", "runs"):
        receivers.start()
    return receivers


def json_output(booted: Lab, line: str) -> str:
    in_clone(booted, f"{line} --format json > ~/result")
    return (booted[LAPTOP].home / "result").read_text()


def supply_certificate(booted: Lab, days_left: int) -> None:
    """Give the shop a certificate with a lifetime of 90 days."""
    key, end = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC) + timedelta(days=days_left)
    name = x509.Name.from_rfc4514_string(f"CN={SHOP}")
    builder = x509.CertificateBuilder(name, name, key.public_key(), days_left, end - timedelta(days=90), end)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(SHOP)]), critical=False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    chain = builder.sign(key, hashes.SHA256()).public_bytes(pem)
    (booted[LAPTOP].home / "shop.pem").write_bytes(chain + private)
    in_clone(booted, "gitmesh set shop web.certificate --secret --sync < ~/shop.pem")


def subtract(machine: Machine, file: str, path: str, seconds: int) -> None:
    """Move a time in a state file into the past. `path` is Python's subscripts."""
    edit = f"d = json.load(open('{file}')); assert d{path}; d{path} -= {seconds}"
    script = f"import json; {edit}; json.dump(d, open('{file}', 'w'))"
    machine.run("python3", "-c", script)


def lower_memory(machine: Machine) -> None:
    """Show the machine a full memory. The real figures are the host's."""
    machine.write("etc/meminfo", "MemTotal: 8000000 kB\nMemFree: 200000 kB\nMemAvailable: 200000 kB\n")
    machine.shell("mount --bind /etc/meminfo /proc/meminfo")
    for _ in range(2):  # the first start may only join a pull that has already measured
        machine.run("systemctl", "start", "gitmesh.service", within=300)
    subtract(machine, f"/{STATE_FILE}", "['memory-low-since']", MEMORY_WARN_SECONDS)


def delay_backup(machine: Machine, identity: str) -> None:
    """Hold a service's lock as a hung backup does, and make its daily backup late."""
    lock = f"/{RUN}/locks/{identity}"
    machine.shell(f"flock {lock} true && systemd-run --unit=hung flock {lock} sleep infinity")
    subtract(machine, f"/{BACKUPS}/{identity}.json", "['status']['due']", 86_400 + BACKUP_LATE_SECONDS)


@contextmanager
def dead(booted: Lab) -> Iterator[None]:
    """Switch the first node off. Its network namespace survives, and would still refuse connections."""
    booted[SERVER].cut_power()
    booted.network.run(SERVER, "nft", _DROP.format(""))
    yield
    booted.network.run(SERVER, "nft", "flush", "ruleset")
    booted[SERVER].boot()


def pull(booted: Lab) -> None:
    for node in (SERVER, SECOND):
        booted[node].run("systemctl", "start", "gitmesh.service", check=False, within=300)


def await_alerts(alerts: AlertReceivers, *keys: str) -> None:
    wait_until(lambda: {*keys} <= {*alerts.keys()}, within=400)


def print_delay(alerts: AlertReceivers, key: str, began: float, capsys: pytest.CaptureFixture[str]) -> None:
    with capsys.disabled():
        print(f"\n{key}: {dict(alerts.arrivals())[key] - began:.0f} s", file=sys.stderr)


def assert_resolved(alerts: AlertReceivers, *keys: str) -> None:
    """Wait for the resolutions, and check that `keys` are the only alerts so far, each sent once."""

    def are_resolved() -> bool:
        alerts.run_job()
        alerts.skip_resolution_delay()
        alerts.run_job()
        return {*keys} <= {*alerts.keys("over")}

    deadline = time.monotonic() + 300
    while not are_resolved() and time.monotonic() < deadline:
        time.sleep(10)
    assert alerts.keys() == sorted([TEST_KEY, *keys])
    assert alerts.keys("over") == sorted(keys)
    assert not alerts.keys("again")
    alerts.assert_mail_matches()


def test_add_sends_a_test_message(booted: Lab, alerts: AlertReceivers) -> None:
    booted[SERVER].run("systemctl", "start", JOB, within=200)  # the watcher's run succeeds, and sends nothing
    assert alerts.keys() == [TEST_KEY]
    alerts.assert_mail_matches()
    assert alerts.heartbeats()


def test_healthy_nodes_push_nothing(booted: Lab, alerts: AlertReceivers) -> None:
    pull(booted)
    before = in_clone(booted, "git ls-remote origin")
    for _ in range(2):
        alerts.run_job()
        pull(booted)
    assert in_clone(booted, "git ls-remote origin") == before


def test_top_measures_a_busy_container(booted: Lab) -> None:
    spin = "busybox timeout 60 sh -c 'while ! test -e /tmp/rest; do :; done'"
    booted[SECOND].shell(f"podman exec --detach example.worker.main {spin}")
    (node,) = json.loads(json_output(booted, f"gitmesh top {SECOND}"))["nodes"]
    booted[SECOND].shell("podman exec example.worker.main sh -c ': > /tmp/rest'")
    cpu = {each["assignment"]: each["cpu-percent"] for each in node["containers"]}
    assert cpu[f"ledger@{SECOND}"] < 5 < cpu[f"worker@{SECOND}"] < 120  # the host may be busy too


def test_restart_stop_first(booted: Lab) -> None:
    running = "podman ps --quiet --filter name=example.shop.web"
    old, since = booted[SECOND].shell(running), int(time.time())
    in_clone(booted, "gitmesh restart shop --stop-first")
    (new,) = booted[SECOND].shell(running).split()
    assert new not in old
    events = f"podman events --stream=false --since {since} --format '{{{{.Status}}}} {{{{.Name}}}}'"
    shop = [each.split()[0] for each in booted[SECOND].shell(events).splitlines() if ".shop.web" in each]
    assert [each for each in shop if each in ("died", "start")] == ["died", "start"]
    assert in_clone(booted, f"curl -fsS https://{SHOP}") == "shop\n"


def test_stop_deployment_and_short_reboot_cause_no_alert(booted: Lab, alerts: AlertReceivers) -> None:
    """The following tests take several minutes, and would show a late alert."""
    in_clone(booted, "gitmesh stop blog --sync && gitmesh set shop env.COLOUR=green --sync")
    assert not booted[SECOND].shell("podman ps --quiet --filter name=example.blog")
    booted[SERVER].power_off()
    with dead(booted):
        alerts.run_job()
    alerts.run_job()
    assert alerts.keys() == [TEST_KEY]


def test_crash_loop_and_warnings(
    booted: Lab, alerts: AlertReceivers, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = booted[SERVER], booted[SECOND]
    supply_certificate(booted, days_left=10)
    began = time.time()
    second.shell(f"touch {DISK}/data/crash && fallocate --length 29M {DISK}/filling")
    lower_memory(first)
    delay_backup(second, f"ledger_{SECOND}")
    await_alerts(alerts, CRASH_LOOP, *WARNINGS)
    print_delay(alerts, CRASH_LOOP, began, capsys)

    first.shell("umount /proc/meminfo")
    second.shell(f"rm {DISK}/data/crash {DISK}/filling && systemctl stop hung")
    in_clone(booted, "gitmesh restart worker")
    supply_certificate(booted, days_left=89)
    assert_resolved(alerts, CRASH_LOOP, *WARNINGS)


def test_failing_site_and_unreachable_git_host(
    booted: Lab, alerts: AlertReceivers, capsys: pytest.CaptureFixture[str]
) -> None:
    in_clone(booted, "gitmesh exec shop -- sh -c ': > /tmp/broken'")
    began = time.time()
    in_clone(booted, f"curl -k 'https://{SHOP}/?token=private'")
    booted[SERVER].run("nft", _DROP.format("iifname != lo tcp dport 22"))
    await_alerts(alerts, SITE_FAILS, GIT_FAILS)
    for key in (SITE_FAILS, GIT_FAILS):
        print_delay(alerts, key, began, capsys)

    booted[SERVER].shell("nft delete table inet outage")
    alerts.run_job()  # a deployment that the outage has delayed may now be overdue
    in_clone(booted, "gitmesh exec shop -- rm /tmp/broken && gitmesh sync")
    assert_resolved(alerts, CRASH_LOOP, *WARNINGS, SITE_FAILS, GIT_FAILS)


def test_request_log_shows_the_failures(booted: Lab) -> None:
    lines = json_output(booted, "gitmesh logs shop --requests --status 500").splitlines()
    requests = [json.loads(each) for each in lines]
    assert {(each["route"], each["path"]) for each in requests} == {(f"shop@{SECOND}.web", "/")}
    assert {each["probe"] for each in requests} == {False, True}


def test_dead_node_absorbs_git_and_sites(
    booted: Lab, alerts: AlertReceivers, capsys: pytest.CaptureFixture[str]
) -> None:
    began, heartbeats = time.time(), alerts.heartbeats()
    with dead(booted):
        await_alerts(alerts, NODE_DOWN)
    print_delay(alerts, NODE_DOWN, began, capsys)
    assert alerts.heartbeats() > heartbeats
    assert_resolved(alerts, CRASH_LOOP, *WARNINGS, SITE_FAILS, GIT_FAILS, NODE_DOWN)


def test_watcher_reports_the_loss_of_an_alerting_node_that_hosts_git(
    booted: Lab, alerts: AlertReceivers
) -> None:
    def is_resolved() -> bool:
        alerts.run_job()
        alerts.skip_resolution_delay()
        alerts.run_job()
        return alerts.keys("over").count(NODE_DOWN) == 2

    earlier = alerts.keys()
    in_clone(booted, f"gitmesh move alerts {SERVER} --sync")
    wait_until(lambda: alerts.keys().count(TEST_KEY) == 2, within=200)
    with dead(booted):
        heartbeats = alerts.heartbeats()
        wait_until(lambda: alerts.keys().count(NODE_DOWN) == 2, within=400)
        assert alerts.heartbeats() == heartbeats
    wait_until(is_resolved, within=300)
    assert alerts.keys() == sorted([*earlier, TEST_KEY, NODE_DOWN])
