"""Replace the first server with `gitmesh node remove` while a client writes, with and without a forge.

The server has every role, sign-on, Gitea and its database. `GITMESH_REPLACE_MB` sets the size of Gitea's
files. The tests share state and run in order.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise

import pytest

from gitmesh.core.model.relay import RELAY_PORT
from tests.apps.browser import Browser, checked
from tests.apps.sign_on import PASSWORD, USER, authenticate, post
from tests.apps.wait import wait_until
from tests.forge.gitea_server import running_gitea
from tests.lab.backup_site import CLIENT, CREDENTIAL, KEYS, STORAGE, serve_storage
from tests.lab.enclosure import in_network_of
from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.network import WORLD
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, SITE, password_in
from tests.lab.snapshots import started_mesh
from tests.lab.workstation import REPOSITORY, Workstation

pytestmark = [pytest.mark.soak, pytest.mark.real]
MEGABYTES = int(os.environ.get("GITMESH_REPLACE_MB", "20"))
SUCCESSOR, SIGN_ON = "corinth", "sso.example.org"
FILES = "/var/lib/mesh/gitea/data/files"
DIGEST = f"cd {FILES} && cat * | sha256sum"
_PROBE = """\
while sleep 0.5; do
    curl -fs --max-time 5 "https://$1/api/healthz" | grep -q pass && date +%s.%N
done > "/root/$1.up"
"""


class Scene(Workstation):
    """The machines, as the operator and visitors see them."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self.old, self.new = lab[SERVER], lab[SUCCESSOR]
        self.backed_up: set[str] = set()
        """Writes that precede the restore point `point`."""
        self.point = self.digest = ""

    def remove(self, options: str = "") -> str:
        """Continue the removal, merge its pull requests, and return the result at which it stops."""
        line = f"gitmesh node remove {self.old.name} --to {self.new.name} {KEYS} --yes --wait 20 {options}"
        while (answer := self.query(line))["result"] == "awaits-merge":
            assert self.query(line)["pull_request"] == answer["pull_request"]
            self.acknowledged()  # the site is up during the review
            self.merge(answer["pull_request"])
        return answer["result"]

    def browser(self, site: str, through: Machine) -> Browser:
        return Browser(self, f"https://{site}", self.lab.addresses[through.name])

    def assert_signs_in(self, through: Machine) -> None:
        browser = self.browser(SITE, through)
        authenticate(browser, browser.get("/user/oauth2/sso"))
        assert USER in checked(browser.get("/user/settings", allow_redirects=False)).text

    def certificate(self, through: Machine) -> str:
        connect = f"openssl s_client -connect {self.lab.addresses[through.name]}:443 -servername {SITE}"
        return self.run(f"{connect} 2> /dev/null | openssl x509")

    def next_lines(self, name: str) -> list[str]:
        """Wait until a client's log on the laptop grows, and return all of its lines."""
        log = self.lab[LAPTOP].home / name
        wait_until(log.exists)
        count = len(log.read_text().splitlines())
        wait_until(lambda: len(log.read_text().splitlines()) > count + 1)
        return log.read_text().splitlines()

    def acknowledged(self) -> set[str]:
        return set(self.next_lines("written"))

    def stored(self) -> set[str]:
        return set(self.run(f"{CLIENT} read {SITE}").split())

    def manual_points(self) -> set[str]:
        (listed,) = self.query("gitmesh backup list gitea")["sets"].values()
        return {each["id"] for each in listed["points"] if each["reason"] == "manual"}

    @contextmanager
    def printing_downtime(self, stage: str) -> Iterator[None]:
        starts = {site: len(self.next_lines(f"{site}.up")) - 1 for site in (SITE, SIGN_ON)}
        yield
        for site, start in starts.items():
            times = map(float, self.next_lines(f"{site}.up")[start:])
            gaps = [round(later - earlier) for earlier, later in pairwise(times) if later - earlier > 3]
            print(f"{stage}, {MEGABYTES} MB: {site} was down for {sum(gaps)} s {gaps}")


def mount_data_disks(scene: Scene) -> None:
    """Keep Gitea's data in the lab's folder, because the machines' other files share 4 GB of memory."""
    for machine in (scene.old, scene.new):
        machine.write("etc/fstab", "/root/disk /var/lib/mesh/gitea none bind\n")
        machine.shell("mkdir -p /root/disk /var/lib/mesh/gitea && mount /var/lib/mesh/gitea")


def extend_mesh(scene: Scene) -> None:
    for module, file in (("sso", "sso-password"), ("gitea", "password")):
        (scene.lab[LAPTOP].home / file).write_text(password_in(scene.run(f"gitmesh add {module} --yes")))
    for name in (SECOND, SUCCESSOR):
        scene.run(f"gitmesh node add {name} --on root@{scene.lab.addresses[name]} --yes")
    scene.run(
        f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} "
        "--continuous off --wait 0 && gitmesh sync"
    )


def create_user(scene: Scene) -> None:
    admin = scene.browser(SIGN_ON, scene.old)
    authenticate(admin, admin.get("/user/login"), "admin", scene.run("cat ~/sso-password"))
    account = {"user_name": USER, "email": f"{USER}@example.org", "password": PASSWORD}
    checked(post(admin, "/-/admin/users/new", login_type="0-0", **account))
    scene.assert_signs_in(scene.old)


def start_clients(scene: Scene) -> None:
    (scene.lab[LAPTOP].home / "probe").write_text(_PROBE)
    for site in (SITE, SIGN_ON):
        scene.run(f"systemd-run -E CURL_CA_BUNDLE sh /root/probe {site}")
    output = "-p StandardError=null -p StandardOutput=append:/root/written"
    scene.run(f"systemd-run -E SSL_CERT_FILE {output} {CLIENT} write {SITE}")


def back_up_data(scene: Scene) -> None:
    scene.run(
        f"ssh root@{scene.lab.addresses[scene.old.name]} 'mkdir -p {FILES} && "
        f"head -c {MEGABYTES}MB /dev/urandom | split -a 5 -b 500kB - {FILES}/'"
    )
    scene.digest, scene.backed_up = scene.old.shell(DIGEST), scene.acknowledged()
    scene.run("gitmesh backup run gitea")
    (scene.point,) = scene.manual_points()


@pytest.fixture(scope="module", params=["built-in", "forge"])
def scene(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    with started_mesh(tmp_path_factory, spares=[SUCCESSOR]) as lab, ExitStack() as stack:
        serve_storage(lab)
        made = Scene(lab)
        made.offer_module("sso")
        made.serve_dns(made.old)
        mount_data_disks(made)
        extend_mesh(made)
        create_user(made)
        if request.param == "forge":
            stack.enter_context(in_network_of(made.enclosure.first))
            made.move_to_forge(stack.enter_context(running_gitea(f"{WORLD}.1")))
        start_clients(made)
        back_up_data(made)
        yield made


def test_dry_run_lists_the_data_and_the_dns_change(scene: Scene) -> None:
    state = "git ls-remote origin main && git status --short"
    before = scene.run(state)
    plan = scene.query(f"gitmesh node remove {scene.old.name} --to {scene.new.name} --dry-run")["plan"]
    sizes = {each["source"].rpartition(":")[2]: each["size"] for each in plan["data"]}
    assert sizes["/var/lib/mesh/gitea/data"] >= MEGABYTES * 10**6
    assert any(scene.lab.addresses[scene.new.name] in each for each in plan["public"])
    assert scene.run(state) == before


def test_services_move_with_their_data_and_certificates(scene: Scene) -> None:
    certificate = scene.certificate(scene.old)
    with scene.printing_downtime("move"):
        assert scene.remove() == "awaits-dns"
    assert not scene.old.shell("podman ps --quiet")
    assert scene.new.shell(DIGEST) == scene.digest
    assert scene.certificate(scene.new) == scene.certificate(scene.old) == certificate
    scene.assert_signs_in(scene.old)


def test_old_server_forwards_after_a_reboot(scene: Scene) -> None:
    scene.old.reboot()
    scene.acknowledged()
    assert scene.run(f"curl -sS -w '%{{redirect_url}}' http://{SITE}/") == f"https://{SITE}/"
    assert not scene.old.shell("podman ps --quiet")


def test_only_the_old_server_itself_reaches_the_relay_port(scene: Scene) -> None:
    """Whoever reaches that port can claim any visitor's address."""
    (address,) = re.findall(r"(?m)^address: (\S+)", scene.run(f"cat nodes/{scene.new.name}.yaml"))
    image = re.findall(r"image: (\S+)", scene.run("cat modules/caddy/module.yaml"))[0]

    def connects(machine: Machine, network: str, port: int) -> bool:
        knock = ("busybox", "nc", "-w", "5", address, str(port), "-e", "id")
        return not machine.run("podman", "run", "--rm", f"--net={network}", image, *knock, check=False).status

    assert connects(scene.old, "host", RELAY_PORT)
    for machine, network in ((scene.old, "bridge"), (scene.lab[SECOND], "host")):
        assert connects(machine, network, 443)
        assert not connects(machine, network, RELAY_PORT)


def test_old_server_is_retired_after_the_dns_change(scene: Scene) -> None:
    with scene.printing_downtime("retirement"):
        scene.point_dns_at(scene.new)
        assert scene.remove("--dns-changed") == "removed"
    if scene.forge:
        print(len(scene.forge.api("GET", f"/repos/{REPOSITORY}/pulls?state=all")), "pull requests")
    assert not scene.new.shell("find /etc /root /run /srv -name root.key -o -name '*recovery.age'")


def test_retired_server_starts_nothing_and_keeps_its_data(scene: Scene) -> None:
    scene.old.reboot()
    assert not scene.old.shell("systemctl list-units --no-legend 'gitmesh*' 'example.*'; podman ps --quiet")
    assert not scene.lab[LAPTOP].reaches(scene.lab.addresses[scene.old.name], 443)
    assert scene.old.shell(DIGEST) == scene.digest


def test_writes_and_sign_in_outlast_the_old_server(scene: Scene) -> None:
    scene.old.cut_power()
    assert scene.acknowledged() <= scene.stored()
    scene.assert_signs_in(scene.new)


def test_new_controller_deploys(scene: Scene) -> None:
    scene.change(f"gitmesh set gitea env.SERVER={scene.new.name} --sync")
    assert f"SERVER={scene.new.name}" in scene.new.shell("podman exec example.gitea.gitea env").split()


def test_new_vault_rotates_a_login(scene: Scene) -> None:
    reveal = f"gitmesh reveal gitea@{scene.new.name}.database --now --stdout 2> /dev/null"
    before = scene.run(reveal)
    scene.change("gitmesh rotate gitea.database --yes --sync")
    assert scene.run(reveal) != before
    scene.acknowledged()


def test_new_server_backs_up(scene: Scene) -> None:
    earlier = scene.manual_points()
    scene.run("gitmesh backup run")
    assert scene.manual_points() > earlier


def test_point_of_the_old_server_is_restored(scene: Scene) -> None:
    latest = max(scene.acknowledged(), key=int)
    scene.change(f"gitmesh restore gitea --at {scene.point} --yes")
    scene.acknowledged()
    stored = scene.stored()
    assert stored >= scene.backed_up and latest not in stored
    assert scene.new.shell(DIGEST) == scene.digest
    scene.assert_signs_in(scene.new)
    scene.run("gitmesh status --watch")
