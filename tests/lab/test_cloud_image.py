"""Run the quick start on a server that is set up like a cloud image.

Root cannot log in, and `admin` has sudo. The server is behind 1:1 NAT, and its SSH is open only to the
operator's jump host, on a forwarded port. Like many Ubuntu servers, it runs ufw and systemd-resolved.
The laptop has no skopeo. The tests share state and run in order.
"""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Iterator

import pytest

from tests.lab.debian import install_packages
from tests.lab.lab import Lab
from tests.lab.network import FAR, WORLD
from tests.lab.registry import REGISTRY_ADDRESS
from tests.lab.test_quick_start import LAPTOP, SERVER, SITE, boot_machines, password_in, run_on_laptop

pytestmark = [pytest.mark.system, pytest.mark.real]
PUBLIC, JUMP, PRIVATE = f"{WORLD}.7", f"{FAR}.4", "172.31.0"
OUTSIDER = "sparta"
START = "gitmesh start example.org admin@cloud --yes"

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
sed -i 's/^/command="echo Log in as admin; echo; exit 142" /' /root/.ssh/authorized_keys
"""
_LIKE_UBUNTU = """\
set -e
systemctl start dbus systemd-resolved
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
sed -i s/IPV6=yes/IPV6=no/ /etc/default/ufw
ufw logging off
ufw allow 22/tcp
ufw --force enable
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
    with boot_machines(tmp_path_factory.mktemp("lab") / "machines", [OUTSIDER]) as made:
        install_packages(made[SERVER], "sudo", "ufw", "systemd-resolved")
        made[SERVER].shell(_LIKE_UBUNTU)
        made[LAPTOP].shell('mount --bind /dev/null "$(command -v skopeo)"')
        made[SERVER].shell(_USERS)
        made.network.enclosure.run("sh", "-c", _NAT)
        (made[LAPTOP].home / ".ssh/config").write_text(_SSH_CONFIG)
        yield made


def in_clone(booted: Lab, line: str) -> str:
    return run_on_laptop(booted, f"cd example && {line}").said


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
    # The container copied /etc/hosts when it started, so only systemd-resolved knows this name.
    booted[SERVER].shell(f"echo {address} late.example.org >> /etc/hosts")
    request = f"curl -fsS --retry 3 --retry-all-errors http://late.example.org:{port}/v2/"
    booted[SERVER].shell(f"podman exec example.gitea.gitea {request}")
    assert {"-P INPUT DROP", "-P FORWARD DROP"} <= set(booted[SERVER].shell("iptables -S").splitlines())


def test_logs_and_exec_use_sudo(booted: Lab) -> None:
    assert "/api/v1/user" in in_clone(booted, "gitmesh logs gitea")
    assert "42" in in_clone(booted, "echo 'select 6 * 7' | gitmesh exec gitea --db").split()


def test_suggested_commands_run_as_root(booted: Lab) -> None:
    suggest = (
        "from gitmesh.app.nodes.access import ssh_prefix_lookup\n"
        "from gitmesh.report.ssh_commands import Hint, hint_with_ssh\n"
        f"print(hint_with_ssh(Hint('true && id -un', '{SERVER}'), ssh_prefix_lookup(None)))"
    )
    command = in_clone(booted, shlex.join([sys.executable, "-c", suggest]))
    assert in_clone(booted, command) == "root\n"


def test_sync_wakes_the_node(booted: Lab) -> None:
    server = booted[SERVER]
    server.shell("systemctl stop gitmesh.timer")
    in_clone(booted, f"gitmesh set gitea@{SERVER} web.name any-name.example.org")
    in_clone(booted, "git commit -qam 'Rename the site' && git push -q && gitmesh sync")
    in_clone(booted, "curl -fsS --retry 6 --retry-all-errors https://any-name.example.org")
    server.shell("systemctl start gitmesh.timer example.gitmesh-controller.deploy.job.service")


def test_machine_that_cannot_reach_git_is_not_enrolled(booted: Lab) -> None:
    add = f"cd example && gitmesh node add {OUTSIDER} --on root@{booted.addresses[OUTSIDER]}"
    done = run_on_laptop(booted, add, check=False)
    assert done.status == 1 and "2222" in done.said, done.said
    booted[OUTSIDER].shell("! command -v git")
    assert not in_clone(booted, "git status --short")
