"""Run the quick start on a server that is set up like a cloud image.

Root cannot log in, and `admin` has sudo. The server is behind 1:1 NAT, and its SSH is open only to the
operator's jump host, on a forwarded port. Like many Ubuntu servers, it runs ufw and systemd-resolved.
The laptop has no skopeo.

Both servers get IPv6 from router advertisements: the kernel handles them on Debian 12, and systemd-networkd
on Debian 13. The tests share state and run in order.
"""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Iterator

import pytest

from tests.lab.debian import bare_debian, install_packages
from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.network import FAR, WORLD
from tests.lab.quick_start import (
    LAPTOP,
    SECOND,
    SERVER,
    SITE,
    boot_machines,
    in_clone,
    password_in,
    reboot,
    run_on_laptop,
)
from tests.lab.registry import REGISTRY_ADDRESS

pytestmark = [pytest.mark.system, pytest.mark.real]
PUBLIC, JUMP, PRIVATE = f"{WORLD}.7", f"{FAR}.4", "172.31.0"
OUTSIDER = "sparta"
RENAMED = "any-name.example.org"
CLIENT, STRANGER = "2001:db8:9::9", "2001:db8:9::100"
SETTINGS = "/proc/sys/net/ipv6/conf"
START = "gitmesh start example.org admin@cloud --no-alerts --yes"

_SSH_CONFIG = f"""\
StrictHostKeyChecking accept-new
Host cloud
  HostName {PUBLIC}
  Port 2222
  ProxyJump root@{JUMP}
"""
_USERS = """\
set -e
for user in admin guarded; do
    useradd --create-home --shell /bin/bash $user
    cp -r /root/.ssh /home/$user && chown -R $user: /home/$user
done
printf '%s\\n' 'admin ALL=(ALL) NOPASSWD: ALL' 'guarded ALL=(ALL) ALL' > /etc/sudoers.d/cloud
"""
_NO_ROOT_LOGIN = """\
sed -i 's/^/command="echo Log in as admin; echo; exit 142" /' /root/.ssh/authorized_keys
"""
_LIKE_UBUNTU = """\
set -e
systemctl start dbus systemd-resolved
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
"""
_UFW = "ufw logging off && ufw allow 22/tcp && ufw --force enable"
_NETWORKD = f"[Match]\nName=far\n[Network]\nAddress={JUMP}/24\nGateway={FAR}.1\n"
_IPV6_ROUTER = f"""\
set -e
echo 1 > {SETTINGS}/all/forwarding
ip address add 2001:db8:7::1/64 dev world nodad
ip address add 2001:db8:4::1/64 dev far nodad
ip address add 2001:db8:9::1/64 dev mesh nodad
ip -n {LAPTOP} address add {STRANGER}/64 dev mesh nodad preferred_lft 0
ip -n {LAPTOP} address add {CLIENT}/64 dev mesh nodad
ip -n {LAPTOP} route add default via 2001:db8:9::1
# A machine that stops accepting advertisements loses its route within a minute.
dnsmasq -C /dev/null --port=0 --leasefile-ro --ra-param='*,4,60' \\
    --dhcp-range=2001:db8:7::,ra-only --dhcp-range=2001:db8:4::,ra-only
"""
# Most bundled modules have no digest and are not copied into a new mesh. Make Gitea one of them.
_UNPIN_GITEA = """\
sed -i 's/@sha256:[0-9a-f]*//' ~/modules/gitea/module.yaml &&
git rm -rq modules/gitea && git commit -qm 'Remove the module' && git push -q
"""
_NAT = f"""\
set -e
ip -n {SERVER} address del {PUBLIC}/24 dev world
ip -n {SERVER} address add {PRIVATE}.7/24 dev world
ip -n {SERVER} route replace default via {PRIVATE}.1
ip address add {PRIVATE}.1/24 dev world
ip address add {PUBLIC}/32 dev world
iptables -t nat -A PREROUTING -d {PUBLIC} -p tcp --dport 2222 -j DNAT --to-destination {PRIVATE}.7:22
iptables -t nat -A PREROUTING -d {PUBLIC} -j DNAT --to-destination {PRIVATE}.7
iptables -t nat -A POSTROUTING -s {PRIVATE}.7 -j SNAT --to-source {PUBLIC}
iptables -A FORWARD -d {PRIVATE}.7 -p tcp --dport 22 ! -s {JUMP} -j DROP
"""
# Like cloud-init's, this update holds the lock. It ends ten seconds after gitmesh begins to install.
_LOCK_APT = """\
systemd-run apt-get update -o APT::Update::Pre-Invoke::='touch /run/apt-locked
    until grep -qs "no-install-recommend[s]" /proc/*/cmdline; do sleep 1; done; sleep 10'
until test -e /run/apt-locked; do sleep 1; done
! apt-get update
"""


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    bare = {SERVER: bare_debian("bookworm")} | dict.fromkeys((SECOND, OUTSIDER), bare_debian("trixie"))
    with boot_machines(tmp_path_factory.mktemp("lab") / "machines", [OUTSIDER], systems=bare) as made:
        install_packages(made[SERVER], "sudo", "ufw", "systemd-resolved")
        made[SERVER].shell(_LIKE_UBUNTU)
        made[LAPTOP].shell('mount --bind /dev/null "$(command -v skopeo)"')
        install_packages(made[SECOND], "sudo", "ufw")
        made[SECOND].write("etc/systemd/network/far.network", _NETWORKD)
        made[SECOND].shell("systemctl enable --now systemd-networkd")
        for name in (SERVER, SECOND):
            made[name].shell(_USERS + _UFW)
        made[SERVER].shell(_NO_ROOT_LOGIN)
        made.network.enclosure.run("sh", "-c", _IPV6_ROUTER)
        # The first site has only an AAAA record, so its certificate is validated over IPv6.
        records = f"{ipv6_of(made, SERVER)} {SITE} {RENAMED}\n{PUBLIC} {RENAMED} gitea-{SECOND}.example.org"
        made[LAPTOP].write("etc/hosts", f"127.0.0.1 localhost\n{records}\n")
        made.network.enclosure.run("sh", "-c", _NAT)
        (made[LAPTOP].home / ".ssh/config").write_text(_SSH_CONFIG)
        yield made


def ipv6_of(booted: Lab, name: str) -> str:
    """Wait for the machine to configure its public IPv6 address, and return it."""
    wait = "until ip -o address show to 2001:db8::/32 | grep -o '2001[^/]*'; do sleep 1; done"
    return booted.network.run(name, "sh", "-c", wait).said.split()[0]


def site_status(booted: Lab, options: str) -> int:
    """Return the site's HTTP status code, or 0 if curl cannot connect."""
    request = f"curl -s -m 20 -o /tmp/page -w '%{{http_code}}' {options} https://{RENAMED}"
    return int(run_on_laptop(booted, request, check=False).said)


def await_site(booted: Lab, family: str) -> None:
    run_on_laptop(
        booted, f"curl -fsS {family} -m 5 --retry 60 --retry-delay 2 --retry-all-errors https://{RENAMED}"
    )


def is_open(booted: Lab, address: str, port: int) -> bool:
    connect = ("timeout", "3", "bash", "-c", f": < /dev/tcp/{address}/{port}")
    return booted[LAPTOP].run(*connect, check=False).status == 0


def await_git_ssh(booted: Lab, name: str) -> None:
    """Wait until Gitea's public SSH port responds over IPv6."""
    booted[name].shell("until podman port example.gitea.gitea 2222; do sleep 1; done")
    greeting = f"head -n 1 < /dev/tcp/{ipv6_of(booted, name)}/{git_ssh_port(booted[name])}"
    booted[LAPTOP].shell(f"until timeout 5 bash -c '{greeting}' | grep SSH; do sleep 1; done")


def deploy(booted: Lab, edit: str) -> None:
    in_clone(booted, f"{edit} && git commit -qam 'Change a setting' && git push -q && gitmesh sync")


def set_ipv6(booted: Lab, value: str) -> None:
    deploy(booted, f"sed -i 's/^ipv6: .*/ipv6: {value}/' nodes/*.yaml")


def doctor_problems(machine: Machine, subject: str) -> list[str]:
    """Return the commands that doctor suggests for problems with `subject`."""
    findings = json.loads(machine.shell("gitmesh doctor --format json 2> /dev/null", check=False))["findings"]
    return [each["command"] for each in findings if (each["subject"], each["state"]) == (subject, "wrong")]


def git_ssh_port(machine: Machine) -> int:
    return int(machine.shell("podman port example.gitea.gitea 2222").rpartition(":")[2])


@pytest.mark.parametrize(
    ("user", "advice"), [("guarded", "NOPASSWD"), ("root", "Log in as admin"), ("unknown", "ssh-copy-id")]
)
def test_unusable_login_is_refused_before_any_change(booted: Lab, user: str, advice: str) -> None:
    done = run_on_laptop(booted, START.replace("admin", user), check=False)
    assert done.status == 1 and advice in done.said, done.said
    booted[SERVER].shell("! command -v git && test ! -e /etc/gitmesh")
    assert not (booted[LAPTOP].home / "example").exists()


def test_start_and_add_lead_to_an_https_site(booted: Lab) -> None:
    booted[SERVER].shell(_LOCK_APT)
    run_on_laptop(booted, START)
    in_clone(booted, _UNPIN_GITEA)
    password = password_in(in_clone(booted, "gitmesh add gitea --yes"))
    user = in_clone(booted, f"curl -fsS -u admin:{shlex.quote(password)} https://{SITE}/api/v1/user")
    assert json.loads(user)["is_admin"]
    assert not booted[SERVER].shell("find /home/admin -user root")


def test_image_was_pinned_without_local_skopeo(booted: Lab) -> None:
    booted[LAPTOP].shell("! skopeo --version")
    assert "@sha256:" in in_clone(booted, "git show HEAD:modules/gitea/module.yaml | grep image:")


def test_container_connects_through_systemd_resolved_and_ufw(booted: Lab) -> None:
    address, _, port = REGISTRY_ADDRESS.partition(":")
    # The container has its own /etc/hosts, so only systemd-resolved knows this name.
    booted[SERVER].shell(f"echo {address} late.example.org >> /etc/hosts")
    request = f"curl -fsS --retry 3 --retry-all-errors http://late.example.org:{port}/v2/"
    booted[SERVER].shell(f"podman exec example.gitea.gitea {request}")
    assert {"-P INPUT DROP", "-P FORWARD DROP"} <= set(booted[SERVER].shell("iptables -S").splitlines())


def test_logs_and_exec_use_sudo(booted: Lab) -> None:
    assert "/api/v1/user" in in_clone(booted, "gitmesh logs gitea")
    assert "42" in in_clone(booted, "echo 'select 6 * 7' | gitmesh exec gitea --db").split()


def test_suggested_commands_run_as_root(booted: Lab) -> None:
    suggest = (
        "from gitmesh.app.remote.access import ssh_prefix_lookup\n"
        "from gitmesh.report.status.ssh_commands import Hint, hint_with_ssh\n"
        f"print(hint_with_ssh(Hint('true && id -un', '{SERVER}'), ssh_prefix_lookup(None)))"
    )
    command = in_clone(booted, shlex.join([sys.executable, "-c", suggest]))
    assert in_clone(booted, command) == "root\n"


def test_sync_wakes_the_node(booted: Lab) -> None:
    server = booted[SERVER]
    server.shell("systemctl stop gitmesh.timer")
    in_clone(booted, f"gitmesh set gitea@{SERVER} web.name {RENAMED}")
    in_clone(booted, "git commit -qam 'Rename the site' && git push -q && gitmesh sync")
    in_clone(booted, f"curl -fsS -4 --retry 6 --retry-all-errors https://{RENAMED}")
    server.shell("systemctl start gitmesh.timer example.gitmesh-controller.deploy.job.service")


def test_machine_that_cannot_reach_git_is_not_enrolled(booted: Lab) -> None:
    add = f"cd example && gitmesh node add {OUTSIDER} --on root@{booted.addresses[OUTSIDER]}"
    done = run_on_laptop(booted, add, check=False)
    assert done.status == 1 and "2222" in done.said, done.said
    booted[OUTSIDER].shell("! command -v git")
    assert not in_clone(booted, "git status --short")


@pytest.mark.soak
def test_second_node_with_podman_5_sees_the_ipv6_client(booted: Lab) -> None:
    second, address = booted[SECOND], ipv6_of(booted, SECOND)
    in_clone(booted, f"gitmesh node add {SECOND} --on admin@{JUMP} --yes")
    in_clone(booted, f"gitmesh add gitea --node {SECOND} --yes")
    second.shell("ip -6 route del default && systemctl restart systemd-networkd")
    await_git_ssh(booted, SECOND)
    inside = "nsenter --net --target=$(podman inspect -f {{.State.Pid}} example.gitea.gitea)"
    connect = f"exec 3< /dev/tcp/{address}/{git_ssh_port(second)} && head -n 1 <&3"
    # As the last command, ssh would replace the shell and close the connection.
    output = in_clone(booted, f"{connect} && ssh root@{JUMP} '{inside} ss -tn' && exec 3<&-")
    assert output.startswith("SSH-2.0") and f"[{CLIENT}]" in output


@pytest.mark.soak
def test_allow_list_sees_the_ipv6_client(booted: Lab) -> None:
    deploy(booted, f"gitmesh set gitea@{SERVER} web.allow 2001:db8:9::/120,{booted.addresses[LAPTOP]}/32")
    assert site_status(booted, f"-6 --interface {CLIENT}") == 200
    assert site_status(booted, f"-6 --interface {STRANGER}") == 403


@pytest.mark.soak
def test_commit_disables_and_enables_ipv6(booted: Lab) -> None:
    database = "podman inspect -f {{.Id}} example.postgres.postgres"
    before, port = booted[SERVER].shell(database), git_ssh_port(booted[SECOND])
    set_ipv6(booted, "false")
    assert (site_status(booted, "-4"), site_status(booted, "-6")) == (200, 0)
    assert is_open(booted, JUMP, port) and not is_open(booted, ipv6_of(booted, SECOND), port)
    for name in (SERVER, SECOND):
        booted[name].shell(f"grep -x 0 {SETTINGS}/all/forwarding && ! podman network ls | grep ipv6")
    set_ipv6(booted, "true")
    assert (site_status(booted, "-4"), site_status(booted, "-6")) == (200, 200)
    assert is_open(booted, ipv6_of(booted, SECOND), port)
    assert booted[SERVER].shell(database) == before


@pytest.mark.soak
def test_doctor_adds_the_missing_ufw_rule(booted: Lab) -> None:
    server = booted[SERVER]
    server.shell("sed -i /podman/d /etc/ufw/after6.rules && ufw reload")
    assert not is_open(booted, ipv6_of(booted, SERVER), 443)
    (fix,) = doctor_problems(server, "firewall")
    server.shell(fix)
    assert site_status(booted, "-6") == 200


@pytest.mark.soak
def test_upgrade_adds_the_ufw_rule_that_older_nodes_lack(booted: Lab) -> None:
    def planned_state():
        plan = in_clone(booted, f"gitmesh upgrade {SERVER} --dry-run --format json 2> /dev/null")
        return json.loads(plan)["nodes"][0]["state"]

    in_clone(booted, f"gitmesh upgrade {SERVER} --yes")  # unpinning Gitea changed the wheel
    booted[SERVER].shell("sed -i /podman/d /etc/ufw/after6.rules && ufw reload")
    assert planned_state() == "outdated"
    assert not is_open(booted, ipv6_of(booted, SERVER), 443)
    in_clone(booted, f"gitmesh upgrade {SERVER} --yes")
    assert (site_status(booted, "-6"), planned_state()) == (200, "current")


@pytest.mark.soak
def test_ipv6_survives_a_reboot(booted: Lab) -> None:
    for name in (SERVER, SECOND):
        reboot(booted, booted[name])
        await_git_ssh(booted, name)
        booted[name].shell("ip -6 route show default proto ra | grep .")
        assert not doctor_problems(booted[name], "IPv6")
    await_site(booted, "-6")


@pytest.mark.soak
@pytest.mark.parametrize("name", [SERVER, SECOND])
def test_only_public_ports_are_open_without_a_firewall(booted: Lab, name: str) -> None:
    machine, address = booted[name], ipv6_of(booted, name)
    machine.shell("ufw disable && nft flush ruleset && systemctl start gitmesh.service")
    await_git_ssh(booted, name)
    (gitea,) = json.loads(machine.shell("podman inspect example.gitea.gitea"))
    network = gitea["NetworkSettings"]
    container = network["Networks"]["example.gitea.public.ipv6"]["GlobalIPv6Address"]
    booted.network.enclosure.run("ip", "route", "replace", container, "via", address)
    machine.run("bash", "-c", f": < /dev/tcp/{container}/3000")
    assert not is_open(booted, container, 3000)
    assert not is_open(booted, address, network["Ports"]["3000/tcp"][0]["HostPort"])


@pytest.mark.soak
@pytest.mark.parametrize(
    ("name", "damage"), [(SERVER, "ip6tables -t nat -F"), (SECOND, f"echo 0 > {SETTINGS}/all/forwarding")]
)
def test_pull_restores_ipv6(booted: Lab, name: str, damage: str) -> None:
    machine, port = booted[name], git_ssh_port(booted[name])
    machine.shell(damage)
    assert not is_open(booted, ipv6_of(booted, name), port)
    machine.shell("systemctl start gitmesh.service")
    await_git_ssh(booted, name)
    assert is_open(booted, booted.addresses[name], port)


@pytest.mark.soak
def test_leave_disables_forwarding(booted: Lab) -> None:
    booted[SECOND].shell(f"gitmesh leave --yes && grep -x 0 {SETTINGS}/all/forwarding")
    booted[SECOND].shell("! podman network ls | grep example && ! ls /usr/local/libexec/gitmesh*")


@pytest.mark.soak
def test_site_stays_on_ipv4_if_ipv6_is_disabled(booted: Lab) -> None:
    server = booted[SERVER]
    server.shell(f"echo 1 > {SETTINGS}/all/disable_ipv6 && systemctl restart example.caddy.caddy.service")
    await_site(booted, "-4")
    assert doctor_problems(server, "IPv6")
    server.shell("systemctl start gitmesh.service")
    assert "ipv6-unavailable" in in_clone(booted, "git fetch -q; gitmesh status --format json || true")
    assert site_status(booted, "-4") == 200
