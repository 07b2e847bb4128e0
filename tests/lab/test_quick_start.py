"""Run the README's quick start, from Debian without Python, git or podman to Gitea's sign-in.

Gitea and Caddy come from conda-forge, and pebble issues the certificates. The laptop has a gitmesh wheel on
the newest Python, with modules that use the lab's registry and authority. The servers run Debian 12 and 13
with unmodified timers, and each machine is in a separate network. The tests share state and run in order.
"""

from __future__ import annotations

import re
import shlex
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from gitmesh.app.nodes.install import VENV
from gitmesh.host.pull.image_check import STATE_FILE
from tests.lab.debian import bare_debian, offer_packages
from tests.lab.enclosure import CommandResult
from tests.lab.lab import Lab, lab
from tests.lab.mesh import code_blocks, use_image
from tests.lab.network import FAR, MESH, WORLD
from tests.lab.registry import Registry
from tests.lab.software import quick_start_images
from tests.real import PROJECT, require
from tests.recipe_runner import recipes, sections
from tests.wheel import installed_wheel

pytestmark = [pytest.mark.system, pytest.mark.real]
LAPTOP, SERVER, SECOND = "laptop", "delphi", "athens"
SITE, SECOND_SITE = "gitea.example.org", f"gitea-{SECOND}.example.org"
ACME = f"{MESH}.9"
START, ADD = code_blocks((PROJECT / "README.md").read_text().partition("## Quick start")[2])[0].splitlines()
_BROWSER = PROJECT / "tests/lab/programs/sign_in.py"
_MODULES = PROJECT / "mesh-repo-template/modules"

_LAPTOP = f"""\
set -e
cd ~ && ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
echo 'StrictHostKeyChecking accept-new' > ~/.ssh/config
printf '%s\\n' '127.0.0.1 localhost' '{WORLD}.7 {SITE} {SECOND_SITE} any-name.example.org' > /etc/hosts
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \\
    -addext subjectAltName=IP:{ACME} -keyout pebble.key -out pebble.crt
echo '{{"pebble": {{"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80,
    "tlsPort": 443, "certificate": "/root/pebble.crt", "privateKey": "/root/pebble.key"}}}}' > pebble.json
systemd-run -u pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /root/pebble.json
curl -sS --retry 30 --retry-all-errors --cacert pebble.crt -o authority.crt https://{ACME}:15000/roots/0
mkdir -p .pki/nssdb && certutil -d sql:.pki/nssdb -N --empty-password
certutil -d sql:.pki/nssdb -A -t C,, -n pebble -i authority.crt
"""
_TAR_BACKUP = f"""\
ssh root@{WORLD}.7 'cd / && exec 9< var/lib/gitmesh && flock 9 &&
  trap "podman unpause --all > /dev/null" EXIT && podman pause --all > /dev/null &&
  tar -cz --numeric-owner --sparse --xattrs \\
    etc/gitmesh etc/ssh/ssh_host_* srv/git var/lib/gitmesh var/lib/mesh' > ~/first.tar.gz
"""
"""The backup that the documentation of 0.2.0 recommends."""


@contextmanager
def boot_machines(folder: Path, spares: Sequence[str] = (), first: Path | None = None) -> Iterator[Lab]:
    """Boot two minimal servers and any `spares`, and a laptop with root SSH access to all of them.

    `first` replaces the root filesystem of the first server.
    """
    for program in ("pebble", "chromedriver", "certutil"):
        require(shutil.which(program), f"{program} is not installed")
    bare = {SERVER: first or bare_debian("bookworm"), SECOND: bare_debian("trixie")}
    names, networks = {LAPTOP: 9, SERVER: 7, SECOND: 4}, {SERVER: WORLD, SECOND: FAR}
    for number, name in enumerate(spares, 21):
        names[name], networks[name], bare[name] = number, WORLD, bare[SECOND if number % 2 else SERVER]
    with lab(folder, names, bare=bare, networks=networks) as booted:
        for machine in booted.machines.values():
            machine.write("etc/resolv.conf", "nameserver 127.0.0.1\n")  # lookups fail immediately
        laptop = booted[LAPTOP]
        laptop.shell(_LAPTOP)
        key = (laptop.home / ".ssh/id_ed25519.pub").read_text()
        for server in (booted[name] for name in bare):
            server.run("sh", "-c", "mkdir -p ~/.ssh && cat > ~/.ssh/authorized_keys", given=key)
            offer_packages(server)
        modules = shutil.copytree(_MODULES, laptop.home / "modules")
        images = quick_start_images((laptop.home / "pebble.crt").read_text())
        for name, reference in Registry(booted).publish_all(images).items():
            use_image(modules, name, reference)
        caddy, authority = modules / "caddy/module.yaml", f"acme_ca https://{ACME}:14000/dir"
        caddy.write_text(caddy.read_text().replace("admin unix/", f"{authority}\n          admin unix/"))
        laptop.run("mount", "--bind", "/root/modules", str(_MODULES))
        yield booted


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with installed_wheel() as prefix, boot_machines(tmp_path_factory.mktemp("lab") / "machines") as made:
        modules = next(prefix.glob("lib/*/site-packages/gitmesh/_assets/mesh-repo-template/modules"))
        made[LAPTOP].run("mount", "--bind", "/root/modules", str(modules))
        made[LAPTOP].run("ln", "-sf", str(prefix / "bin/gitmesh"), "/usr/local/bin/gitmesh")
        assert made[LAPTOP].shell('readlink "$(command -v gitmesh)"').startswith(str(prefix))
        yield made


def run_on_laptop(booted: Lab, line: str, check: bool = True, within: float = 900) -> CommandResult:
    """Run a line on the laptop, which trusts the lab's authority."""
    trust = [f"{each}=/root/authority.crt" for each in ("SSL_CERT_FILE", "CURL_CA_BUNDLE")]
    return booted[LAPTOP].run("env", *trust, "bash", "-c", f"cd ~ && {line}", check=check, within=within)


@pytest.mark.integration
def test_a_dry_run_leaves_the_machine_bare(booted: Lab) -> None:
    output = run_on_laptop(booted, f"{START} --dry-run").said
    assert "install --no-install-recommends" in output
    found = booted[SERVER].shell("for each in python3 git podman gitmesh; do command -v $each; done; true")
    assert not found


def password_in(said: str) -> str:
    return str(re.findall(r"^  password +(\S+)$", said, re.MULTILINE)[0])


def reveal_password(booted: Lab, node: str) -> str:
    return run_on_laptop(booted, f"cd example && gitmesh reveal gitea@{node}.admin --now --stdout").said


def recipe(title: str) -> str:
    """Return the commands of a how-to recipe."""
    return recipes()[title][0].removeprefix("# on your machine\n")


def sign_in(booted: Lab, site: str, password: str) -> None:
    """Sign in to Gitea with Chromium."""
    page = booted[LAPTOP].run("/usr/bin/python3", str(_BROWSER), f"https://{site}", given=password).said
    assert "admin@noreply.localhost" in page


@pytest.mark.integration
def test_start_and_add_lead_to_a_working_sign_in(booted: Lab, capsys: pytest.CaptureFixture[str]) -> None:
    began = time.monotonic()
    output = run_on_laptop(booted, f"{START} --isolation enforce --yes").said
    started = time.monotonic()
    output += run_on_laptop(booted, f"{ADD} --yes").said
    with capsys.disabled():
        took = f"start {started - began:.0f} s, add {time.monotonic() - started:.0f} s"
        print(f"\nfrom a bare Debian: {took}", file=sys.stderr)  # xdist does not forward standard output
    sign_in(booted, SITE, password_in(output))
    assert not booted[SERVER].shell("find /etc /root /srv -name root.key -o -name recovery.age")
    prose = re.sub(r"(?m)^\S*[$#] .*", "", output)
    assert not re.findall(r"\b(?:seat|pin|record|mailbox|epoch|genesis)\b", prose)


def test_the_image_check_runs_in_its_own_unit(booted: Lab) -> None:
    """A due check replaces an invented finding, because the lab's images are current."""
    state = '{"due": 0, "findings": [{"module": "invented", "digest": "", "update": "2"}]}'
    booted[SERVER].shell(f"test -e /{STATE_FILE} && echo '{state}' > /{STATE_FILE} && gitmesh pull")
    booted[SERVER].shell(f"timeout 50 sh -c 'while grep -q invented /{STATE_FILE}; do sleep 1; done'")
    assert '"findings":[]' in booted[SERVER].shell(f"cat /{STATE_FILE}")


def test_laptop_inspects_and_restarts_a_service(booted: Lab) -> None:
    """Follows docs/how-to/troubleshooting.md, adapted to a single node."""
    (block,) = sections("how-to/troubleshooting.md")["View logs and inspect a service"]
    logs, *others = re.sub("athens|sparta", SERVER, block).splitlines()

    def at_a_terminal(line: str) -> str:
        return run_on_laptop(
            booted, f"cd example && script -qec {shlex.quote(line)} /dev/null", check=False
        ).said

    assert "Starting new Web server" in at_a_terminal(f"timeout --foreground 10 {logs}")
    shown, restarted, password, lost = map(at_a_terminal, others)
    assert "GITEA__database__HOST" in shown and f"restarted gitea@{SERVER}:" in restarted
    assert reveal_password(booted, SERVER) in password and "/var/lib/mesh/gitea/data" in lost


def test_node_in_another_network_uses_the_database(booted: Lab) -> None:
    join, add = code_blocks((PROJECT / "docs/tutorial/second-node.md").read_text())[0].splitlines()
    assert recipe("Add an application") == f"{add}\n"
    run_on_laptop(
        booted, f"cd example && echo y | script --quiet --return --command {shlex.quote(join)} /dev/null"
    )
    sign_in(booted, SECOND_SITE, password_in(run_on_laptop(booted, f"cd example && {add} --yes").said))
    assert booted[SECOND].shell("ls /etc/containers/systemd")
    (published,) = booted[SERVER].shell("podman port example.postgres.postgres").splitlines()
    address, _, port = published.split()[-1].partition(":")
    knock = "timeout 5 bash -c 'exec 3<> /dev/tcp/{}/" + port + "' 2> /dev/null && echo open"
    assert address == "10.213.0.1" and booted[SECOND].shell(knock.format(address))
    for name in (LAPTOP, SECOND):
        assert not booted[name].shell(knock.format(booted.addresses[SERVER]), check=False)


def test_second_node_is_replaced(booted: Lab) -> None:
    """Only packages and data directories remain, as after restoring a backup."""
    password = reveal_password(booted, SECOND)
    booted[SECOND].shell("gitmesh leave --yes && rm -rf /etc/gitmesh")
    run_on_laptop(booted, f"set -e; cd example\n{recipe('Replace a node')}")
    run_on_laptop(booted, f"cd example && gitmesh add gitea --node {SECOND}")
    sign_in(booted, SECOND_SITE, password)


def unattended_recipe(title: str) -> str:
    """Return a script that runs the recipe in the mesh repository without prompts."""
    return f"set -e; cd example\n{recipe(title).replace(START, f'{START} --yes')}"


def test_upgrade_reinstalls_gitmesh_and_commits_no_user_edits(booted: Lab) -> None:
    """The first node has a different build. The second lost its packages, as after a Python upgrade."""
    hook = "/srv/git/example.git/hooks/post-receive"
    source = f"{VENV}/lib/*/site-packages/gitmesh/fsops.py"
    booted[SERVER].shell(f"echo '# of old' | tee -a {hook} {source} > {VENV}/installed.sha256")
    booted[SECOND].shell(f"rm -r {VENV}/lib")
    # The same failure as when the controller's timer fires during the reinstallation.
    job = "example.gitmesh-controller.deploy.job.service"
    booted[SERVER].shell(f"cd {VENV}/bin && mv gitmesh away && ! systemctl start {job} && mv away gitmesh")
    output = run_on_laptop(
        booted, f"echo mine >> example/README.md; {unattended_recipe('Upgrade manually')}"
    ).said
    assert "each push to main is deployed" in output and "gitmesh add gitea" not in output
    assert not booted[SERVER].shell(f"grep -l '# of old' {hook} {source}", check=False)
    booted[SECOND].shell("gitmesh --version")
    assert run_on_laptop(booted, "git -C example status --short").said == " M README.md\n"
    assert "pip install" not in run_on_laptop(booted, f"{START} --dry-run").said


def test_undo_keeps_data_that_start_reuses(booted: Lab) -> None:
    password = reveal_password(booted, SERVER)
    run_on_laptop(booted, f"{START} --undo --yes")
    assert not booted[SERVER].shell(
        "podman ps --quiet; command -v gitmesh; ls /etc/systemd/system | grep 'mesh.*[re]$'; true"
    )
    refused = run_on_laptop(booted, f"{START} --folder new --yes", check=False).said
    assert "mv /etc/gitmesh " in refused and "mv /var/lib/mesh " in refused
    run_on_laptop(booted, f"{START} --yes && cd example && gitmesh add gitea --node {SERVER}")
    sign_in(booted, SITE, password)
    assert "was seen before" not in run_on_laptop(booted, "cd example && gitmesh status").said


def pull_until_healthy(booted: Lab) -> None:
    for _ in range(20):
        time.sleep(4)  # stay within systemd's start rate limit
        for name in (SERVER, SECOND):
            booted[name].shell("systemctl start gitmesh.service", check=False)
        if "all services are healthy" in (
            output := run_on_laptop(booted, "cd example && gitmesh status", check=False).said
        ):
            return
    pytest.fail(output)


def test_first_node_is_restored_from_an_outdated_backup(booted: Lab) -> None:
    """Only packages and images remain on the machine."""
    passwords = {SITE: reveal_password(booted, SERVER), SECOND_SITE: reveal_password(booted, SECOND)}
    run_on_laptop(booted, _TAR_BACKUP)
    rotate = f"gitmesh rotate gitea@{SECOND}.internal && git add rotations.d && git commit -m later"
    run_on_laptop(booted, f"cd example && {rotate} && git push")
    pull_until_healthy(booted)
    booted[SERVER].shell(
        f"gitmesh leave --yes && userdel --force git; rm -rf /etc/gitmesh /srv/git /var/lib/mesh {VENV} "
        "/usr/local/bin/gitmesh /etc/ssh/ssh_config.d/gitmesh.conf /etc/ssh/ssh_host_* && ssh-keygen -A"
    )
    booted[SERVER].reboot()
    run_on_laptop(booted, unattended_recipe("Restore a tar archive of the first node"))
    pull_until_healthy(booted)
    assert booted[SERVER].shell("runuser -u git -- git -C ~git/example.git log -1 --format=%s") == "later\n"
    for site, password in passwords.items():
        sign_in(booted, site, password)
    assert not booted[SERVER].shell("find /etc /root /run /srv -name '*recovery.age'")
