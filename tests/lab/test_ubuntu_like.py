"""Run the quick start on a server that resembles Ubuntu 26.04 on Oracle Cloud.

The server runs in systemd-nspawn until the last tests move it to QEMU, because AppArmor needs a kernel.
The tests share state and run in order.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Iterator

import pytest

from gitmesh.app.remote.ssh import PROGRAM
from gitmesh.host.node.firewall import SAVED_RULES
from gitmesh.host.node.needrestart import EXEMPTION
from gitmesh.host.node.wireguard import INTERFACE, SERVICE
from tests.host.node.oracle_cloud import ORACLE
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.qemu import move_to_qemu
from tests.lab.quick_start import (
    ADD,
    SECOND,
    SERVER,
    SITE,
    START,
    boot_machines,
    in_clone,
    password_in,
    reboot,
    run_on_laptop,
    sign_in,
)
from tests.lab.ubuntu_like import (
    GUARDED_USER,
    PYTHON,
    USER,
    enforce_apparmor,
    make_like_ubuntu,
    ubuntu_like_debian,
)

pytestmark = [pytest.mark.soak, pytest.mark.real]
ADDRESS = f"{WORLD}.7"
DATABASE = "example.postgres.postgres"
CONTAINERS = f"example.caddy.caddy example.gitea.gitea {DATABASE}"
LIBRARY = "libglib2.0-0t64"
"""A package that conmon links to. conmon is the main process of each container's unit."""
HARMLESS_DENIAL = re.compile(r'profile="wg-quick" name="/(etc/nsswitch.conf|etc/passwd|proc/\d+/cgroup)"')
"""bash looks up its user, and Rust's `sort` its processor limit. Both continue without the answer."""
USE_QEMU = os.environ.get("GITMESH_QEMU") == "1"
"""Read at import, because tests run without `GITMESH_*` variables."""


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with boot_machines(
        tmp_path_factory.mktemp("lab") / "machines", systems={SERVER: ubuntu_like_debian()}
    ) as made:
        make_like_ubuntu(made[SERVER])
        made[SERVER].write(str(SAVED_RULES.relative_to("/")), ORACLE)
        made[SERVER].shell("netfilter-persistent reload")
        yield made


def as_user(booted: Lab, script: str) -> str:
    return run_on_laptop(booted, f"ssh -q {USER}@{ADDRESS} {shlex.quote(script)}").said.strip()


def as_root(booted: Lab, script: str) -> str:
    return as_user(booted, f"sudo sh -ec {shlex.quote(script)}")


def start_as(user: str) -> str:
    return f"{START.replace('root@', f'{user}@')} --no-alerts --yes"


def await_site(booted: Lab) -> None:
    """Wait for a page that Gitea reads from PostgreSQL."""
    retries = "-m 30 --retry 150 --retry-delay 4 --retry-all-errors"
    run_on_laptop(booted, f"curl -fsS {retries} https://{SITE}/api/healthz")


def assert_doctor_finds_nothing(booted: Lab) -> None:
    findings = json.loads(as_root(booted, f"{PROGRAM} doctor --format json 2> /dev/null || true"))["findings"]
    assert not [each for each in findings if each["state"] == "wrong"]


def database_start(booted: Lab) -> str:
    return in_clone(booted, "echo 'select pg_postmaster_start_time()' | gitmesh exec gitea --db")


def update_library(booted: Lab) -> str:
    """Replace the library as an automatic update does, so that apt's hook runs needrestart."""
    return as_root(booted, f"DEBIAN_FRONTEND=noninteractive apt-get -qq install --reinstall {LIBRARY}")


def test_server_has_the_programs_of_ubuntu(booted: Lab) -> None:
    assert as_user(booted, "sudo --version").startswith("sudo-rs")
    assert (
        as_root(booted, "for each in env install ls stat timeout; do $each --version; done").count("uutils")
        == 5
    )
    assert as_user(booted, "python3 --version").startswith(f"Python {PYTHON}.")


@pytest.mark.parametrize(("user", "advice"), [(GUARDED_USER, "NOPASSWD"), ("root", f"Log in as {USER}")])
def test_unusable_login_is_refused(booted: Lab, user: str, advice: str) -> None:
    done = run_on_laptop(booted, start_as(user), check=False)
    assert done.status == 1 and advice in done.said, done.said


def test_start_prints_the_fix_for_the_firewall(booted: Lab) -> None:
    done = run_on_laptop(booted, start_as(USER), check=False)
    assert done.status == 1 and "firewall-drops" in done.said, done.said
    as_user(booted, "\n".join(re.findall(r"on the machine, run:\n +(.+)", done.said)))
    assert "on the machine, run:" not in run_on_laptop(booted, start_as(USER)).said


def test_add_leads_to_a_working_sign_in(booted: Lab) -> None:
    sign_in(booted, SITE, password_in(run_on_laptop(booted, f"{ADD} --yes").said))
    assert "/user/login" in in_clone(booted, "gitmesh logs gitea")
    assert not as_root(booted, f"find /home/{USER} -user root")
    assert_doctor_finds_nothing(booted)


def test_library_update_restarts_no_container(booted: Lab) -> None:
    identities = f"podman inspect --format '{{{{.Id}}}}' {CONTAINERS}"
    before = database_start(booted), as_root(booted, identities)
    deferred = update_library(booted).partition("Service restarts being deferred:")[2]
    assert f"{DATABASE}.service" in deferred
    assert (database_start(booted), as_root(booted, identities)) == before


def test_library_update_restarts_the_database_without_the_exemption(booted: Lab) -> None:
    before = database_start(booted)
    # A pull would restore the file.
    as_root(booted, f"systemctl stop gitmesh.timer gitmesh.service; rm /{EXEMPTION}")
    update_library(booted)
    await_site(booted)
    assert database_start(booted) != before
    as_root(booted, "systemctl start gitmesh.timer")
    in_clone(booted, "gitmesh sync")


def test_site_and_firewall_survive_a_reboot(booted: Lab) -> None:
    reboot(booted, booted[SERVER])
    await_site(booted)
    assert "-A FORWARD -j REJECT" in as_root(booted, "iptables --list-rules")
    as_root(booted, "systemctl enable --now gitmesh.timer")
    assert_doctor_finds_nothing(booted)


@pytest.fixture(scope="module")
def emulated(booted: Lab) -> Lab:
    if not USE_QEMU:
        pytest.skip("emulation is slow: ./dev soak runs it")
    booted[SERVER].run("rm", "/etc/containers/containers.conf")  # the workarounds for systemd-nspawn
    enforce_apparmor(booted[SERVER])
    move_to_qemu(booted, SERVER, 2048)
    return booted


def test_wireguard_works_under_enforcing_apparmor(emulated: Lab) -> None:
    profiles = json.loads(as_root(emulated, "aa-status --json"))["profiles"]
    assert {profiles[each] for each in ("wg", "wg-quick", "wg-quick//ip", "ssh-keyscan")} == {"enforce"}
    join = f"gitmesh node add {SECOND} --on root@{emulated.addresses[SECOND]} --yes"
    run_on_laptop(emulated, f"cd example && {join} && gitmesh sync", within=1800)
    for verb in ("is-active", "reload", "restart"):
        as_root(emulated, f"systemctl {verb} {SERVICE}")
        assert_tunnel_carries_traffic(emulated)


def test_site_works_in_confined_containers(emulated: Lab) -> None:
    await_site(emulated)
    for container in json.loads(as_root(emulated, f"podman container inspect {CONTAINERS}")):
        assert container["OCIRuntime"] == "crun"
        profile = as_root(emulated, f"cat /proc/{container['State']['Pid']}/attr/apparmor/current")
        assert profile.startswith("containers-default-") and "(enforce)" in profile


def test_apparmor_denies_nothing_that_gitmesh_needs(emulated: Lab) -> None:
    run_on_laptop(emulated, start_as(USER))
    assert_doctor_finds_nothing(emulated)
    log = as_root(emulated, "journalctl --dmesg --output=cat")
    denials = re.findall(r'apparmor="DENIED".*', log)
    assert 'apparmor="STATUS"' in log and not [each for each in denials if not HARMLESS_DENIAL.search(each)]


def assert_tunnel_carries_traffic(booted: Lab) -> None:
    (link,) = json.loads(as_root(booted, f"ip -json -details address show {INTERFACE}"))
    assert link["linkinfo"]["info_kind"] == "wireguard"  # wireguard-go creates a `tun` device
    booted[SECOND].run("ssh-keyscan", "-T", "90", "-t", "ed25519", link["addr_info"][0]["local"])
