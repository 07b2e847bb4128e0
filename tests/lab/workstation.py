"""The operator's laptop in the quick start's lab, before and after the mesh moves to a forge."""

from __future__ import annotations

import json
import re
import shutil
from typing import Any

from tests.apps.bundled import module_folder, select_images
from tests.forge.gitea_server import SETUP_SCOPES, GiteaServer
from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.quick_start import LAPTOP, run_on_laptop
from tests.lab.registry import push_image

REPOSITORY = "acme/mesh"
_TRUST = '[containers]\nvolumes = ["/etc/authorities.crt:/etc/ssl/certs/ca-certificates.crt:ro"]\n'


class Workstation:
    """Runs commands in the laptop's clone of the mesh."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.laptop = lab, lab[LAPTOP]
        self.enclosure, self.authority = lab.network.enclosure, lab[LAPTOP].home / "authority.crt"
        self.forge: GiteaServer | None = None

    def run(self, line: str) -> str:
        token = "export GITEA_TOKEN=$(cat forge-token); " if self.forge else ""
        return run_on_laptop(self.lab, f"{token}cd example && {line}", within=1800).said

    def query(self, line: str) -> dict[str, Any]:
        """Return the JSON result of a command, which may also have stopped to wait for a person."""
        self.run(f"{line} --format json > ~/result || [ $? = 75 ] || ! cat ~/result")
        return json.loads((self.laptop.home / "result").read_text())

    def merge(self, text: str) -> None:
        """Merge the pull request whose URL is in `text`."""
        assert self.forge
        self.forge.merge(REPOSITORY, int(re.findall(r"/pulls/(\d+)", text)[0]), "squash")

    def change(self, line: str) -> None:
        """Run a command that changes the mesh, and wait until the change is deployed."""
        if self.forge:
            self.merge(self.run(f"{line} || [ $? = 75 ]"))
            self.run("git pull -q && gitmesh sync")
        else:
            self.run(line)

    def point_dns_at(self, machine: Machine) -> None:
        self.laptop.shell(
            "systemctl stop dns; systemd-run --collect --unit=dns --service-type=forking dnsmasq "
            "--conf-file=/dev/null --user=root --no-resolv --no-hosts --local=/#/ --local=/example.org/ "
            f"--address=/example.org/{self.lab.addresses[machine.name]}"
        )

    def serve_dns(self, edge: Machine) -> None:
        """Let all machines and containers resolve and trust every site of the mesh."""
        self.laptop.shell("echo 127.0.0.1 localhost > /etc/hosts")
        self.point_dns_at(edge)
        for machine in self.lab.machines.values():
            machine.write("etc/resolv.conf", f"nameserver {self.lab.addresses[LAPTOP]}\n")
            machine.write("etc/authorities.crt", self.laptop.shell("cat ~/pebble.crt ~/authority.crt"))
            machine.write("etc/containers/containers.conf.d/authorities.conf", _TRUST)

    def offer_module(self, module: str) -> None:
        """Publish a bundled module's test images, and make `gitmesh add` use them."""
        file = shutil.copytree(module_folder(module), self.laptop.home / module) / "module.yaml"
        for reference, image in select_images(module).items():
            name = reference.partition("@")[0].partition("/")[2]
            # The prefix keeps a module's own Caddy from replacing the edge's tag.
            pushed = push_image(self.enclosure, self.lab.folder, f"{module}/{name}", image)
            file.write_text(file.read_text().replace(reference, pushed))
        self.laptop.run("mount", "--bind", f"/root/{module}", str(module_folder(module)))

    def move_to_forge(self, forge: GiteaServer) -> None:
        self.forge = forge
        (self.laptop.home / "forge-token").write_text(forge.create_token(*SETUP_SCOPES))
        self.run(f"gitmesh forge setup {forge.url}/{REPOSITORY} --ssh-key ~/.ssh/id_ed25519.pub")
        forge.api("PATCH", f"/repos/{REPOSITORY}/branch_protections/main", {"enable_status_check": False})
