"""A mesh on a real Gitea that runs the release guide's application in production, with a bucket.

The second server runs the application and SeaweedFS, and the first everything else. Isolation is enforced and
backups are on.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.forge.gitea_server import running_gitea
from tests.lab.backup_site import CREDENTIAL, STORAGE, serve_storage
from tests.lab.enclosure import in_network_of
from tests.lab.machine import Machine
from tests.lab.network import WORLD
from tests.lab.notes_project import build, create_project, module_with_bucket
from tests.lab.quick_start import SECOND, SERVER
from tests.lab.snapshots import add_second_node, started_mesh
from tests.lab.workstation import Workstation


def ignore_memory_limits(machine: Machine) -> None:
    """Hide memory limits from runc. Every preview has one, but lab machines have no memory controller."""
    sed = {"path": "/usr/bin/sed", "args": ["sed", 's/"memory":{[^}]*}/"memory":null/']}
    hook = {"version": "1.0.0", "hook": sed, "when": {"always": True}, "stages": ["precreate"]}
    machine.write("etc/containers/hooks/memory.json", json.dumps(hook))
    settings = '[engine]\nhooks_dir = ["/etc/containers/hooks"]\n'
    machine.write("etc/containers/containers.conf.d/hooks.conf", settings)


def publish_images(operator: Workstation) -> None:
    operator.offer_module("seaweedfs")
    # conda-forge's SeaweedFS 4.18 can enter a busy loop, which would otherwise occupy every core.
    operator.laptop.shell("sed -i 's/exec weed/exec env GOMAXPROCS=1 nice -n 5 weed/' ~/seaweedfs/start.sh")
    create_project(operator.laptop)
    for version in (1, 2):
        build(operator.laptop, version)


def configure_mesh(operator: Workstation) -> None:
    for node in (SERVER, SECOND):
        ignore_memory_limits(operator.lab[node])
    operator.serve_dns(operator.lab[SERVER])
    serve_storage(operator.lab)
    operator.run(f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off --wait 0")


def deploy_production(operator: Workstation) -> None:
    operator.run(f"gitmesh add seaweedfs@{SECOND} --yes && mkdir modules/notes")
    (operator.laptop.home / "example/modules/notes/module.yaml").write_text(module_with_bucket())
    operator.run(f"gitmesh image pin && gitmesh assign notes@{SECOND} && gitmesh sync --commit")
    operator.run("curl -fsS --retry 8 --retry-all-errors https://notes.example.org/health")


@contextmanager
def notes_site(temporary: pytest.TempPathFactory) -> Iterator[Workstation]:
    """Boot the machines and deploy version 1. The registry also has version 2."""
    with started_mesh(temporary, add_second_node) as lab:
        operator = Workstation(lab)
        publish_images(operator)
        configure_mesh(operator)
        deploy_production(operator)
        with in_network_of(operator.enclosure.first), running_gitea(f"{WORLD}.1") as forge:
            operator.move_to_forge(forge)
            yield operator
