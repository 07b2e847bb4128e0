"""The machines of the README's quick start: a laptop, and servers with Debian 12 and 13.

Gitea and Caddy come from conda-forge, and pebble issues the certificates. The laptop's modules use the lab's
registry and authority. The servers have unmodified timers, and each machine is in a separate network.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.lab.cache import CACHE, built_once, cache_key
from tests.lab.debian import node_debian, offer_packages
from tests.lab.enclosure import CommandResult, run_on_host
from tests.lab.lab import Lab, lab
from tests.lab.machine import Machine
from tests.lab.mesh import code_blocks, use_image
from tests.lab.network import FAR, MESH, WORLD
from tests.lab.registry import Registry
from tests.lab.software import quick_start_images
from tests.real import PROJECT, require
from tests.recipe_runner import recipes

LAPTOP, SERVER, SECOND = "laptop", "delphi", "athens"
SITE, SECOND_SITE = "gitea.example.org", f"gitea-{SECOND}.example.org"
ACME = f"{MESH}.9"
START, ADD = code_blocks((PROJECT / "README.md").read_text().partition("## Quick start")[2])[0].splitlines()
TRUST = [f"{each}=/root/authority.crt" for each in ("SSL_CERT_FILE", "CURL_CA_BUNDLE")]
_BROWSER = PROJECT / "tests/lab/programs/sign_in.py"
_MODULES = PROJECT / "mesh-repo-template/modules"
_CERTIFICATE = f"""\
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -days 36500 \\
    -addext subjectAltName=IP:{ACME} -keyout "$1/pebble.key" -out "$1/pebble.crt"
"""
"""The certificate of pebble's API. It is cached, because Caddy's image contains it."""
_LAPTOP = f"""\
set -e
cd ~ && cp "$1"/pebble.* .
test -e .ssh/id_ed25519 || ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
echo 'StrictHostKeyChecking accept-new' > ~/.ssh/config
printf '%s\\n' '127.0.0.1 localhost' '{WORLD}.7 {SITE} {SECOND_SITE} any-name.example.org' > /etc/hosts
echo '{{"pebble": {{"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80,
    "tlsPort": 443, "certificate": "/root/pebble.crt", "privateKey": "/root/pebble.key"}}}}' > pebble.json
systemd-run -u pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /root/pebble.json
curl -sS --retry 30 --retry-all-errors --cacert pebble.crt -o authority.crt https://{ACME}:15000/roots/0
rm -rf .pki && mkdir -p .pki/nssdb && certutil -d sql:.pki/nssdb -N --empty-password
certutil -d sql:.pki/nssdb -A -t C,, -n pebble -i authority.crt
"""
# A lab machine's network namespace survives a shutdown.
_RESET_KERNEL = """\
nft flush ruleset
echo 0 > /proc/sys/net/ipv6/conf/all/forwarding
for each in $(grep -lx 2 /proc/sys/net/ipv6/conf/*/accept_ra); do echo 1 > $each; done
"""


@contextmanager
def boot_machines(
    folder: Path,
    spares: Sequence[str] = (),
    *,
    systems: Mapping[str, Path] | None = None,
    snapshot: Path | None = None,
) -> Iterator[Lab]:
    """Boot two servers and any `spares`, and a laptop with root SSH access to all of them.

    The servers have Debian's packages for a node, but no gitmesh. `systems` replaces their root filesystems.
    """
    for program in ("pebble", "chromedriver", "certutil"):
        require(shutil.which(program), f"{program} is not installed")
    releases = {SERVER: "bookworm", SECOND: "trixie"}
    names, networks = {LAPTOP: 9, SERVER: 7, SECOND: 4}, {SERVER: WORLD, SECOND: FAR}
    for number, name in enumerate(spares, 21):
        names[name], networks[name] = number, WORLD
        releases[name] = releases[SECOND if number % 2 else SERVER]
    servers = dict(systems or {})
    for name, release in releases.items():
        if name not in servers:  # building a system takes minutes
            servers[name] = node_debian(release)
    with lab(folder, names, bare=servers, networks=networks, snapshot=snapshot) as booted:
        for machine in booted.machines.values():
            machine.write("etc/resolv.conf", "nameserver 127.0.0.1\n")  # lookups fail immediately
        _set_up_laptop(booted[LAPTOP])
        key = (booted[LAPTOP].home / ".ssh/id_ed25519.pub").read_text()
        for server in (booted[name] for name in servers):
            server.run("sh", "-c", "mkdir -p ~/.ssh && cat > ~/.ssh/authorized_keys", given=key)
            offer_packages(server)
        _offer_modules(booted)
        yield booted


def _set_up_laptop(laptop: Machine) -> None:
    def create_certificate(folder: Path) -> None:
        run_on_host(["sh", "-c", _CERTIFICATE, "sh", str(folder)])

    certificate = built_once(CACHE / f"pebble-{cache_key(_CERTIFICATE)}", create_certificate)
    laptop.run("sh", "-c", _LAPTOP, "sh", str(certificate))


def _offer_modules(booted: Lab) -> None:
    """Make the laptop's template modules use the lab's registry and authority."""
    laptop = booted[LAPTOP]
    modules = shutil.copytree(_MODULES, laptop.home / "modules", dirs_exist_ok=True)
    images = quick_start_images((laptop.home / "pebble.crt").read_text())
    for name, reference in Registry(booted).publish_all(images).items():
        use_image(modules, name, reference)
    _use_lab_authority(modules)
    laptop.run("mount", "--bind", "/root/modules", str(_MODULES))


def _use_lab_authority(modules: Path) -> None:
    caddy, authority = modules / "caddy/module.yaml", f"acme_ca https://{ACME}:14000/dir"
    caddy.write_text(caddy.read_text().replace("admin unix/", f"{authority}\n          admin unix/"))


def module_image(laptop: Machine, module: str) -> str:
    """Return the lab's image for one of the quick start's modules."""
    (image,) = re.findall(r"image: (\S+)", (laptop.home / f"modules/{module}/module.yaml").read_text())
    return str(image)


def use_lab_modules(laptop: Machine, installation: Path) -> None:
    """Make a wheel that is installed in the folder `installation` use the lab's images and authority."""
    modules = installation / "gitmesh/_assets/mesh-repo-template/modules"
    for name in ("caddy", "gitea", "postgres"):
        module = modules / name / "module.yaml"
        module.write_text(re.sub(r"image: \S+", f"image: {module_image(laptop, name)}", module.read_text()))
    _use_lab_authority(modules)


def run_on_laptop(booted: Lab, line: str, check: bool = True, within: float = 900) -> CommandResult:
    """Run a line on the laptop, which trusts the lab's authority."""
    return booted[LAPTOP].run("env", *TRUST, "bash", "-c", f"cd ~ && {line}", check=check, within=within)


def password_in(said: str) -> str:
    return str(re.findall(r"^  password +(\S+)$", said, re.MULTILINE)[0])


def recipe(title: str) -> str:
    """Return the commands of a how-to recipe."""
    return recipes()[title][0].removeprefix("# on your machine\n")


def sign_in(booted: Lab, site: str, password: str) -> None:
    """Sign in to Gitea with Chromium."""
    page = booted[LAPTOP].run("/usr/bin/python3", str(_BROWSER), f"https://{site}", given=password).said
    assert "admin@noreply.localhost" in page


def reboot(booted: Lab, machine: Machine) -> None:
    """Reboot without the pull, so that the units alone must restore the services."""
    machine.shell("systemctl disable gitmesh.timer gitmesh.service", check=False)
    machine.power_off()
    machine.cut_power()
    booted.network.run(machine.name, "sh", "-ec", _RESET_KERNEL)
    machine.boot()


def in_clone(booted: Lab, line: str) -> str:
    return run_on_laptop(booted, f"cd example && {line}").said
