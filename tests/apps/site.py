"""One booted machine with a mesh, Caddy, DNS, a registry and backup storage.

`python -m tests.apps.site FOLDER` keeps such a machine running until it is interrupted. Tests use it if
GITMESH_APPS_SITE names that folder, and `FOLDER/sh 'COMMAND'` runs a command in its mesh repository.
"""

from __future__ import annotations

import re
import shlex
import shutil
import signal
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.apps.bundled import MODULES, UPSTREAM, load_scenario, module_folder, read_module, select_images
from tests.apps.cheap_restic import WRAPPER
from tests.apps.image_store import lab_name, store_image, use_store
from tests.lab.enclosure import ENVIRONMENT, Enclosure, run_on_host
from tests.lab.lab import Lab, lab
from tests.lab.mesh import FIRST_NODE, REPO, LabMesh
from tests.lab.network import MESH
from tests.lab.registry import Registry, WritableImage, push_image
from tests.real import require

NODE, ADDRESS, DOMAIN = FIRST_NODE, f"{MESH}.13", "example.org"
PROVIDERS = {
    "route": "caddy",
    "postgres-database": "postgres",
    "mariadb-database": "mariadb",
    "redis": "redis",
}
"""The modules that applications share, by contract."""

_SERVERS = f"{MESH}.1"
_INIT = f"""\
for each in /var/tmp /var/lib/mesh; do mkdir -p $each ~/disk$each && mount --bind ~/disk$each $each; done
mount --bind ~/modules {MODULES}
# Commands poll git while they wait, and a new SSH login for each poll would dominate the CPU time.
printf 'ControlMaster auto\\nControlPath ~/.ssh/%%C\\nControlPersist yes\\n' >> ~/.ssh/config
gitmesh init hellas --name hellas --domain {DOMAIN} --forge bare --origin ssh://git@{NODE}{REPO} \\
    --approve merge --node {NODE} --address {ADDRESS}
cd hellas && git init --object-format=sha1 -b main && git remote add origin ssh://git@{NODE}{REPO}
echo 'isolation: enforce' >> mesh.yaml
gitmesh genesis
gitmesh node add {NODE} --public {NODE}.{DOMAIN} --on .
gitmesh assign gitmesh-git {NODE} --hold mesh-git --place repo={REPO} --place ssh=/srv/git/.ssh
find modules -mindepth 1 -maxdepth 1 ! -name 'gitmesh-*' -exec rm -r {{}} +
git add -A && git commit -qm 'Create the mesh' && git push -qu origin main && gitmesh deploy && gitmesh sync
"""
# The machine and every container trust Caddy's authority, which stands in for a public one.
_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
_TRUST = f"""\
[containers]
volumes = ["{_BUNDLE}:{_BUNDLE}:ro"]
env = {[f"{each}={_BUNDLE}" for each in ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "REQUESTS_CA_BUNDLE")]}
"""
_AUTHORITY = "/var/lib/mesh/caddy/data/caddy/pki/authorities/local/root.crt"


class Site:
    """The operator's view of a running machine. All state is on the machine, so any process can attach."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.home = folder, folder / NODE / "home"
        self.authority = self.home / "authority.crt"
        self.enclosure = Enclosure(int((folder / "enclosure").read_text()))

    def sh(self, script: str, check: bool = True, given: str = "") -> str:
        """Run a script as root in the mesh repository, and return its output."""
        return run_on_host([str(self.folder / "sh"), script], given=given, check=check, within=1500).said

    def has(self, module: str) -> bool:
        return (self.home / f"hellas/assignments/{NODE}/{module}.yaml").exists()

    def add(self, module: str, *arguments: str, wait: bool = True) -> None:
        """Add a bundled module and the providers that it requires, and wait until it is healthy.

        Without `wait`, only push the change. Calling this again then waits, and repeats any error.
        """
        scenario = load_scenario(module)
        contracts = [each.get("module") for each in read_module(module)["requires"].values()]
        usual = [PROVIDERS[each] for each in contracts if each in PROVIDERS]
        for provider in getattr(scenario, "PROVIDERS", usual):
            if not self.has(provider):
                self.add(provider, wait=False)
        if (self.home / f"hellas/spreads/{module}.yaml").exists():
            return  # it came with its provider
        if self.has(module) and not wait:
            return
        if not self.has(module):
            for each in (module, *_list_spreads(module)):
                self._replace_images(each)
            if hasattr(scenario, "prepare"):
                scenario.prepare(self)
            arguments = (*getattr(scenario, "ARGUMENTS", ()), *arguments)
        command = shlex.join(
            ["gitmesh", "add", module, f"--node={NODE}", "--yes", "--no-password", *arguments]
        )
        # A wait that times out exits with 1.
        self.sh(command if wait else f"{command} --wait 0", check=wait)

    def deploy(self, message: str) -> None:
        """Commit and push all changes, and wait until the node has applied them."""
        self.sh(f"git add -A; git commit --allow-empty -qm {shlex.quote(message)}; git push -q; gitmesh sync")

    def remove(self, *modules: str) -> None:
        """Remove modules and their data."""
        for module in modules:
            for each in _list_spreads(module):
                self.sh(f"rm -rf spreads/{each}.yaml modules/{each}")
            self.sh(f"gitmesh remove {module}@{NODE} --yes && rm -r modules/{module}")
        self.deploy(f"Remove {', '.join(modules)}")
        if orphans := " ".join(re.findall(r"(?m)^(o\d+) ", self.sh("git fetch -q && gitmesh purge"))):
            self.sh(f"gitmesh purge {orphans} --yes")
            self.deploy("Purge their data")
            self.sh(f"gitmesh purge {orphans} --done")
            self.deploy("Remove the purge requests")

    def _replace_images(self, module: str) -> None:
        """Point the machine's copy of the bundled module at images that the machine can get."""
        file = (
            shutil.copytree(module_folder(module), self.home / "modules" / module, dirs_exist_ok=True)
            / "module.yaml"
        )
        self.pin_images(file, select_images(module))

    def pin_images(self, file: Path, images: Mapping[str, WritableImage]) -> None:
        """Offer the images to the machines, and replace their references in a module's file."""
        for reference, image in images.items():
            name = lab_name(reference)
            pinned = (
                push_image(self.enclosure, self.folder, name, image) if UPSTREAM else store_image(name, image)
            )
            file.write_text(re.sub(rf"{re.escape(reference)}(?![\w.@-])", pinned, file.read_text()))


def _list_spreads(module: str) -> list[str]:
    """Return the modules that `gitmesh add MODULE` also runs on every node."""
    return [each.stem for each in module_folder(module).glob("spreads/*.yaml")]


@contextmanager
def boot_site(
    folder: Path, prepare: Callable[[Site, Lab], None] | None = None, **spares: int
) -> Iterator[Site]:
    """Boot the machine in `folder`, which is deleted on exit, and `spares` with these host numbers.

    `prepare` runs before the mesh is created.
    """
    for program in ("dnsmasq", "rclone", "restic"):
        require(shutil.which(program, path=ENVIRONMENT["PATH"]), f"{program} is not installed")
    with lab(folder, {NODE: 13, **spares}) as booted:
        machine, around, mesh = booted[NODE], booted.network.enclosure, LabMesh(booted)
        Registry(booted)
        names = (
            "--no-resolv",
            "--no-hosts",
            "--local=/#/",
            f"--local=/{DOMAIN}/",
            f"--address=/{DOMAIN}/{ADDRESS}",
            "--local=/example.net/",
            f"--address=/example.net/{_SERVERS}",  # servers outside the mesh, such as the mail account
        )
        around.start("dnsmasq", "--no-daemon", "--conf-file=/dev/null", *names, log=folder / "dns.log")
        storage = (f"--addr={_SERVERS}:8000", "--config=", "--cache-objects=false", str(folder / "backups"))
        around.start("rclone", "serve", "restic", *storage, log=folder / "backups.log")
        for each in booted.machines.values():
            each.write("etc/resolv.conf", f"nameserver {_SERVERS}\n")
            each.write("usr/local/bin/restic", WRAPPER)
            each.run("chmod", "755", "/usr/local/bin/restic")
            if not UPSTREAM:
                use_store(each)
        machine.write("etc/containers/containers.conf.d/authority.conf", _TRUST)
        shutil.copytree(MODULES, machine.home / "modules")

        enter = shlex.join(["env", "-i", *map("=".join, ENVIRONMENT.items()), *machine.entry_command()])
        (folder / "sh").write_text(
            f'#!/bin/sh\nexec {enter} bash -eo pipefail -c "cd ~/hellas; ${{*:-bash}}"\n'
        )
        (folder / "sh").chmod(0o700)
        (folder / "enclosure").write_text(str(around.first))

        site = Site(folder)
        if prepare:
            prepare(site, booted)
        mesh.prepare()
        mesh.sh(_INIT, folder="~")
        site.add("caddy")
        site.sh(f"tee {_BUNDLE} ~/authority.crt < {_AUTHORITY}")
        site.sh(
            f"gitmesh backup enable rest:http://{_SERVERS}:8000 --storage-key <(echo any:any) "
            "--continuous off --wait 0"
        )
        site.sh("gitmesh sync")
        yield site


if __name__ == "__main__":
    if len(sys.argv) != 2 or Path(sys.argv[1]).exists():
        sys.exit("pass a folder that does not exist yet; it is deleted on exit")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), boot_site(Path(sys.argv[1]).absolute()):
        print("ready", flush=True)
        signal.pause()
