"""The typical incidents of three unattended months, followed by uninstalling gitmesh.

After each incident, services must recover with all their data. State, journal and memory must not grow with
the number of pulls.

The mesh follows docs/how-to/manual-setup.md. The tests share it and run in order. `GITMESH_PULLS` sets the
total number of pulls between incidents on both machines.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.machine import Machine
from tests.lab.manual_mesh import GITEA, NO_AUTHORITY, POSTGRES, Site, deployed_lab, wait_for_causes
from tests.lab.mesh import FIRST_NODE, LabMesh
from tests.lab.quadlet import quadlet
from tests.real import PROJECT

pytestmark = [pytest.mark.soak, pytest.mark.real]
PULLS = int(os.environ.get("GITMESH_PULLS", "40"))
IDLE_PERIODS = 5
FOREIGN_LOG_LINES = (
    r" hellas\.(caddy\.caddy|gitea\.gitea|postgres\.postgres)\["
    r"| container (health_status|exec_died) | [0-9a-f]{64}\S*\.service"
)
"""Journal lines from containers and from podman's health checks."""
DAEMONS = "systemd,systemd-journal,conmon,aardvark-dns,ssh"
"""The processes that gitmesh starts or uses, and that outlive a pull."""
DATA = "/var/lib/mesh/postgres/data"
CONTROLLER = "hellas.gitmesh-controller.deploy.job"


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    with deployed_lab(tmp_path_factory.mktemp("lab") / "machines") as house:
        house.edit("modules/caddy/module.yaml", NO_AUTHORITY, "local_certs")
        house.deploy("an authority of its own")
        yield house


@pytest.fixture(scope="module")
def site(house: LabMesh) -> Site:
    site = Site(house)
    site.comes_back("first")
    return site


@pytest.fixture(scope="module", autouse=True)
def at_first(house: LabMesh, site: Site) -> dict[str, dict[str, int]]:
    return {name: resource_usage(machine) for name, machine in house.lab.machines.items()}


def resource_usage(machine: Machine) -> dict[str, int]:
    """Return the sizes (in kilobytes) and counts that must not grow."""
    output = machine.shell(
        "journalctl --sync; echo state $(du -sk --apparent-size /var/lib/gitmesh | cut -f 1);"
        "echo memory $(du -sk /run/gitmesh /run/containers /run/libpod /tmp | awk '{s += $1} END {print s}');"
        "echo units $(systemctl list-units --all --no-legend | wc -l); echo mounts $(wc -l < /proc/mounts);"
        f"echo processes $(ps -e | wc -l); echo journal $(journalctl -q | grep -Evc '{FOREIGN_LOG_LINES}');"
        f"echo heaps $(for each in $(ps -o pid= -C {DAEMONS}); do grep RssAnon /proc/$each/status; done"
        " 2> /dev/null | awk '{s += $2} END {print s}')"
    )
    return {name: int(size) for name, size in map(str.split, output.splitlines())}


def assert_stable_when_idle(house: LabMesh, site: Site) -> None:
    """Wait for recovery, then assert that repeated pulls restart nothing and leak no resources."""
    site.comes_back("after")
    wait_for_causes(house, {})
    machines, pulls = list(house.lab.machines.values()), PULLS // IDLE_PERIODS // 2
    containers = [each.shell("podman ps --quiet") for each in machines]
    before = list(map(resource_usage, machines))
    # reset-failed avoids systemd's limit of five starts in ten seconds.
    often = (
        f"for _ in $(seq {pulls}); do systemctl reset-failed gitmesh; systemctl start gitmesh || exit; done"
    )
    with ThreadPoolExecutor() as together:
        list(together.map(lambda each: each.run("sh", "-c", often, within=60 + 20 * pulls), machines))
    # Allow for a pull in progress, and for the controller's SSH login every five minutes.
    room = {
        "state": 100,
        "memory": 100,
        "units": 10,
        "mounts": 5,
        "processes": 25,
        "heaps": 12_000,
        "journal": 120 + pulls // 4,
    }
    for machine, then in zip(machines, before, strict=True):
        now = resource_usage(machine)
        print(machine.name, pulls, {name: (then[name], now[name]) for name in now})
        assert {name: (then[name], now[name]) for name in room if now[name] > then[name] + room[name]} == {}
    assert [each.shell("podman ps --quiet") for each in machines] == containers and site.answers("still")


def test_units_are_sandboxed_and_secrets_are_not_swapped(house: LabMesh, site: Site) -> None:
    delphi = house.lab[FIRST_NODE]
    for unit in (CONTROLLER, "gitmesh-boot", "gitmesh-git-0"):
        overall = delphi.shell(f"systemd-analyze security {unit}.service").splitlines()[-1]
        assert float(re.search(r": (\d+\.\d) ", overall)[1]) < 5, overall
    house.edit("modules/postgres/module.yaml", "max_connections=300", "max_connections=200")
    house.sh(f"git commit -qam 'fewer connections' && git push -q && systemctl start {CONTROLLER}")
    assert "for sparta" in delphi.shell(f"journalctl --sync; journalctl -t {CONTROLLER}")

    tries = (
        "cat /etc/gitmesh/keys/seal /etc/gitmesh/vault/*; ls /var/lib/mesh/gitea/data /run/gitmesh/secrets;"
    )
    tries += "touch /etc/theirs /root/theirs /var/lib/gitmesh/boot; systemctl stop ssh; echo tried"
    delphi.write("tmp.sh", tries)
    other = f"/etc/systemd/system/{CONTROLLER}.service.d"
    delphi.write(f"{other[1:]}/other.conf", "[Service]\nExecStart=\nExecStart=/bin/sh /tmp.sh\n")
    delphi.shell(f"systemctl daemon-reload && systemctl start {CONTROLLER} && systemctl revert {CONTROLLER}")
    output = delphi.shell(f"journalctl --sync; journalctl -t {CONTROLLER} -o cat")
    assert "tried" in output and not re.search("SECRET-KEY|gitea@delphi\n|^custom|sha256", output)
    assert delphi.shell("ls /etc/theirs /root/theirs 2> /dev/null; systemctl is-active ssh") == "active\n"
    assert re.search(r"/run/gitmesh/secrets (ramfs|tmpfs \S*noswap)", delphi.shell("cat /proc/mounts"))
    assert_stable_when_idle(house, site)


@pytest.mark.rule("E1")
def test_pulls_share_one_ssh_connection(house: LabMesh, site: Site) -> None:
    def sign_ins() -> int:
        return (
            house.lab[FIRST_NODE].shell("journalctl --sync; journalctl -t sshd").count("Accepted publickey")
        )

    house.lab[FIRST_NODE].shell(f"systemctl stop {CONTROLLER}.timer")
    before = sign_ins()
    for machine in house.lab.machines.values():
        machine.shell("gitmesh pull && gitmesh pull --retry")
    assert sign_ins() == before
    house.lab[FIRST_NODE].shell(f"systemctl start {CONTROLLER}.timer")
    ended = "systemctl stop gitmesh-git-0 && touch -d '6 minutes ago' /run/gitmesh/ssh/since"
    house.lab["sparta"].shell(f"{ended} && gitmesh pull --retry && systemctl is-active gitmesh-git-0")


@pytest.mark.rule("E3")
def test_recovery_from_a_firewall_reload_and_docker_install(house: LabMesh, site: Site) -> None:
    for machine in house.lab.machines.values():
        machine.shell("nft flush ruleset")
    site.comes_back("reloaded")
    delphi = house.lab[FIRST_NODE]
    engine = "dockerd --storage-driver=vfs --data-root=/var/lib/containers/docker"
    # Debian's unit raises resource limits, which lab machines cannot do.
    unit = f"[Service]\nType=notify\nExecStart={engine}\n[Install]\nWantedBy=multi-user.target\n"
    delphi.write("etc/systemd/system/docker.service", unit)
    delphi.shell("echo 0 > /proc/sys/net/ipv4/ip_forward; systemctl --quiet enable --now docker")
    assert "Docker's firewall drops" in wait_for_causes(house, {FIRST_NODE: "firewall-drops"})[FIRST_NODE]
    assert not site.answers("behind-docker")
    findings = json.loads(delphi.shell("gitmesh doctor --format json", check=False))["findings"]
    (rule,) = (each["command"] for each in findings if each["subject"] == "firewall")
    delphi.shell(f'sudo() {{ "$@"; }}\n{rule}')
    assert_stable_when_idle(house, site)


@pytest.mark.rule("G7")
def test_manual_stop_and_pause_are_respected(house: LabMesh, site: Site) -> None:
    house.lab["sparta"].shell(f"systemctl stop {POSTGRES}")
    output = wait_for_causes(house, {"postgres@sparta": "assignment-paused"})["postgres@sparta"]
    assert (
        f"{POSTGRES}.service was stopped manually" in output and house.stands("postgres@sparta") == "paused"
    )
    assert not house.runs("sparta", POSTGRES) and house.sh("gitmesh status > /dev/null; echo $?") == "0\n"
    house.sh("gitmesh node resume postgres@sparta")
    house.sh("gitmesh node pause gitea@delphi --reason 'looking into it' --until 2999-01-01")
    assert wait_for_causes(house, {"gitea@delphi": "assignment-paused"})["gitea@delphi"].endswith(
        "looking into it"
    )
    unit = f"/usr/local/lib/systemd/system/{GITEA}.service"
    assert house.sh(f"echo '# mine' >> {unit}; gitmesh pull > /dev/null 2>&1; tail -n 1 {unit}") == "# mine\n"
    house.sh("gitmesh node resume gitea@delphi")
    house.until("it is repaired", lambda: "# mine" not in house.sh(f"cat {unit}"))


@pytest.mark.rule("G8")
def test_recovery_from_a_missing_disk(house: LabMesh, site: Site) -> None:
    sparta = house.lab["sparta"]
    sparta.cut_power()
    (sparta.files / DATA[1:]).rename(sparta.files / "unplugged")
    (sparta.files / DATA[1:]).mkdir()
    sparta.boot()
    house.until(
        "it says so", lambda: house.causes().get("postgres@sparta", {}).get("reason") == "data-missing"
    )
    sparta.shell(f"mv -T /unplugged {DATA}")
    assert_stable_when_idle(house, site)


@pytest.mark.rule("E2")
def test_services_survive_a_debian_upgrade(house: LabMesh, site: Site) -> None:
    """Follow docs/how-to/upgrade.md. The machines share this environment, so a mount hides it on each."""
    delphi, packages = house.lab[FIRST_NODE], next((PROJECT / ".venv/lib").glob("python*"))
    delphi.add_quadlet(quadlet())
    delphi.write("etc/fstab", f"tmpfs {packages} tmpfs ro 0 0\n")
    delphi.reboot()
    site.comes_back("without-gitmesh")
    assert "No module named" in delphi.shell("! systemctl start gitmesh && journalctl -b -t gitmesh")
    delphi.shell(f"rm /etc/fstab && umount {packages} && gitmesh enrol --timer")
    fragment = f"systemctl show --value -pFragmentPath {GITEA}"
    house.until("Quadlet makes it", lambda: delphi.shell(fragment).startswith("/run/systemd/generator/"))
    assert house.sh("gitmesh restart gitea").endswith("restarted gitea@delphi: gitea\n")
    delphi.reboot()
    assert_stable_when_idle(house, site)


def test_a_clock_jumps_ahead_and_back(house: LabMesh, site: Site) -> None:
    """The machines share the host's clock, so only gitmesh sees the jump."""
    for machine in house.lab.machines.values():
        for jump in ("+400 days", "-400 days"):
            machine.shell(f"faketime '{jump}' gitmesh pull", check=False)
            assert site.answers("at-another-time")
    assert_stable_when_idle(house, site)


def test_no_resources_leak_across_all_incidents(house: LabMesh, at_first: dict[str, dict[str, int]]) -> None:
    """The tolerance of each idle period could hide a small leak per reboot or upgrade."""
    room = {"state": 400, "memory": 400}
    for name, machine in house.lab.machines.items():
        then, now = at_first[name], resource_usage(machine)
        print(name, {each: (then[each], now[each]) for each in now})
        assert {each: (then[each], now[each]) for each in room if now[each] > then[each] + room[each]} == {}


@pytest.mark.rule("E5")
def test_leave_can_keep_services_running(house: LabMesh, site: Site) -> None:
    sparta = house.lab["sparta"]
    house.sh("sed -i '$a state: revoked' nodes/sparta.yaml")
    house.deploy("sparta goes")
    told = "journalctl --sync; journalctl -t gitmesh"
    house.until("it says how to leave", lambda: "sudo gitmesh leave" in sparta.shell(told))

    asked = sparta.run("gitmesh", "leave", "--keep-running", check=False)
    assert asked.status == 2 and f"will keep: {DATA}  (data of postgres@sparta)" in asked.said
    sparta.shell("gitmesh leave --keep-running --yes")
    assert sparta.shell("ls -d /etc/gitmesh /var/lib/gitmesh /run/gitmesh 2> /dev/null; true") == ""
    site.comes_back("handed-over")
    sparta.reboot()
    site.comes_back("handed-over-and-booted")
    assert "gitmesh" not in sparta.shell("systemctl list-units --all; systemctl list-timers --all")
    assert sparta.shell("gitmesh leave").startswith("gitmesh is not installed on this machine\n")


@pytest.mark.rule("E5", "G12")
def test_leave_removes_services_and_keeps_their_data(house: LabMesh, site: Site) -> None:
    delphi = house.lab[FIRST_NODE]
    image = house.file("../busybox").read_text()
    delphi.shell(f"podman run --quiet --detach --name=theirs {image} busybox sleep inf")
    # Ignore git objects, which are repacked as reports arrive, and Caddy's socket.
    listing = "find /var/lib/mesh /srv/git -maxdepth 3 ! -type s | grep -Ev '[.]git/(objects/|gc[.])'"
    data = set(delphi.shell(listing).splitlines())
    output = delphi.shell("gitmesh leave --yes")
    assert "this node managed the vault" in output and "will keep: /etc/gitmesh/recovery.age" in output
    assert (
        delphi.shell("podman ps --all --format={{.Names}}; podman network ls --quiet") == "theirs\npodman\n"
    )
    assert not data - set(delphi.shell(listing).splitlines())
    delphi.shell("git -c safe.directory='*' -C /srv/git/hellas.git fsck --connectivity-only")
    assert delphi.shell("ls /etc/gitmesh").split() == ["controller", "recovery.age", "root.key", "vault"]
    left = (
        "find /etc/systemd /etc/containers /usr/local/lib/systemd /usr/local/share /run /var/lib -maxdepth 3"
    )
    found = delphi.shell(f"{left} -name '*gitmesh*' -o -name 'hellas*' 2> /dev/null").split()
    # The lab's podman leaves .cid files because it is older than its Quadlet.
    assert [each for each in found if not re.search(r"^/var/lib/mesh/|\.cid$", each)] == []
