"""A registry with authentication that acts as a docker.io mirror on a booted machine."""

from __future__ import annotations

import json
from base64 import b64encode

import bcrypt

from tests.lab.machine import Machine

MIRROR = "127.0.0.1:5000/hub"
SIGN_IN = ("puller", "GMCANARYhub")
_CONFIGURATION = """\
version: 0.1
storage: {filesystem: {rootdirectory: /var/lib/registry}}
http: {addr: "127.0.0.1:5000"}
auth: {htpasswd: {realm: hub, path: /etc/registry.users}}
"""
_PLAIN_HTTP = """\
[[registry]]
location = "127.0.0.1:5000"
insecure = true
"""


def with_registry(machine: Machine, image: str) -> str:
    """Start the registry with a variant of `image` that must be pulled. Return its docker.io name."""
    name, word = SIGN_IN
    machine.write(
        "etc/registry.users", f"{name}:{bcrypt.hashpw(word.encode(), bcrypt.gensalt(4)).decode()}\n"
    )
    machine.write("etc/registry.yaml", _CONFIGURATION)
    machine.write("etc/containers/registries.conf", _PLAIN_HTTP)
    machine.run("systemd-run", "--quiet", "--unit=registry", "docker-registry", "serve", "/etc/registry.yaml")
    machine.shell("until ss -Hlnt | grep -q :5000; do sleep 0.1; done")
    there = f"{MIRROR}/library/tool:1"
    # The label makes this image differ from the local one.
    machine.shell(
        f"c=$(podman create {image} true) && podman commit --quiet --change LABEL=tool=1 $c {there}\n"
        "podman rm $c"
    )
    auth = b64encode(f"{name}:{word}".encode()).decode()
    machine.write("etc/registry.auth", json.dumps({"auths": {"127.0.0.1:5000": {"auth": auth}}}))
    machine.run("podman", "push", "--authfile=/etc/registry.auth", "--digestfile=/run/digest", there)
    machine.run("rm", "/etc/registry.auth")
    machine.run("podman", "rmi", there)
    return f"docker.io/library/tool:1@{machine.shell('cat /run/digest').strip()}"
