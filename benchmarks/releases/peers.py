"""The playbook and the SSH script, which share a PostgreSQL and a Caddy beside gitmesh's on the server."""

from __future__ import annotations

import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from benchmarks.measure import PROJECT, BenchmarkError
from benchmarks.releases.application import FILES
from benchmarks.releases.meshes import BYTECODE
from tests.lab.lab import Lab
from tests.lab.quick_start import ACME, LAPTOP, SERVER, module_image

ANSIBLE, SCRIPT = "Ansible", "script"
HTTP_PORT, HTTPS_PORT = 8080, 8443
AUTHORITY = "peers-authority.crt"
"""The root certificate of the peers' sites, in the laptop's home."""
_ANSIBLE_CACHE, _ANSIBLE_PACKAGE = PROJECT / "build/ansible", "ansible-core~=2.19.0"
_SECOND_PEBBLE = f"""\
sed 's/:14000/:14001/; s/:15000/:15001/; s/: 80,/: {HTTP_PORT},/; s/: 443,/: {HTTPS_PORT},/' \\
    pebble.json > peers-pebble.json
systemd-run -u peers-pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 \\
    pebble -config /root/peers-pebble.json
curl -sS --retry 30 --retry-all-errors --cacert pebble.crt -o {AUTHORITY} https://{ACME}:15001/roots/0
"""
"""A copy of the lab's certificate authority that validates the peers' ports."""


def find_ansible() -> Path:
    """Return `ansible-playbook` from PATH, or else from a virtual environment that the first call creates."""
    if found := shutil.which("ansible-playbook"):
        return Path(found).resolve()
    program = _ANSIBLE_CACHE / "bin/ansible-playbook"
    if not program.exists():
        print(f"installing {_ANSIBLE_PACKAGE} in {_ANSIBLE_CACHE}", flush=True)
        subprocess.run([sys.executable, "-m", "venv", "--clear", _ANSIBLE_CACHE], check=True)
        subprocess.run([program.with_name("pip"), "install", "--quiet", _ANSIBLE_PACKAGE], check=True)
    return program


@dataclass(frozen=True)
class PeerTools:
    """The peers' commands, which run on the laptop."""

    lab: Lab
    ansible: Path

    def ansible_version(self) -> str:
        """Return the version's line. Raises `BenchmarkError` if the laptop cannot run Ansible."""
        done = self.lab[LAPTOP].run("env", BYTECODE, str(self.ansible), "--version", check=False)
        if done.status:
            fix = "machines cannot see /root or /tmp; remove it from PATH, and the benchmark installs its own"
            raise BenchmarkError(f"the laptop cannot run {self.ansible}: {done.said}\n{fix}")
        return next(line for line in done.said.splitlines() if line.startswith("ansible-playbook "))

    def prepare(self) -> None:
        laptop, server = self.lab[LAPTOP], self.lab[SERVER]
        laptop.shell(f"set -e; cd\n{_SECOND_PEBBLE}")
        # A minimal Debian has no HTTP client for the health check. The host's BusyBox is linked statically.
        shutil.copy("/usr/bin/busybox", server.files / "usr/local/bin/wget")
        images = (module_image(laptop, "postgres"), module_image(laptop, "caddy"))
        settings = (f"https://{ACME}:14001/dir", str(HTTP_PORT), str(HTTPS_PORT))
        server.run("sh", str(FILES / "prepare-server.sh"), *images, *settings, within=300)

    def line(self, tool: str, service: str, image: str, port: int, *, is_new: bool) -> str:
        """Return the line with which `tool` deploys `image` at a free `port` of the server."""
        server = self.lab.addresses[SERVER]
        if tool == SCRIPT:
            return f"ssh root@{server} sh -s {service} {image} {port} < {FILES}/deploy.sh"
        variables = {"service": service, "image": image, "free_port": port, "is_new": is_new}
        options = " ".join(f"-e {name}={value}" for name, value in variables.items())
        environment = f"{BYTECODE} ANSIBLE_CONFIG={FILES}/ansible.cfg"
        return f"{environment} {self.ansible} {FILES}/playbook.yaml -i {server}, {options}"
