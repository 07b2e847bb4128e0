"""Let the programs of 0.1.0 and 0.2.0 create the archives that `scenarios.py` describes.

Run `python -m tests.years.create_scenarios PYTHON [NAME]...` as root. PYTHON must have the dependencies of
both releases, and the address 127.0.0.12 must be unused.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model.ids import module_of, node_of
from tests.host.servers import CopiedPostgres
from tests.real import PROJECT
from tests.world import NODES, World, git
from tests.years import scenarios
from tests.years.create_archives import Release, dump_databases, pack
from tests.years.released import CLUSTER, POSTGRES_ADDRESS, SUPERUSER, shop
from tests.years.scenarios import MOVED, MOVING, NOTES, PURGED, ROTATING, data_directory, key_digest

_REVISIONS = {"0.1.0": ("29ae010", "making"), "0.2.0": ("6998c264", "store_update")}
"""Each release's commit, and the vault's module that generates secrets."""
_CANARY = """\
from gitmesh.trust.keys import SealingKey, SigningKey
from gitmesh.vault import {module} as vault
from tests import canary

vault.make = canary.marked(vault.make)
for kind in (SigningKey, SealingKey):
    kind.generate = classmethod(lambda cls: cls(canary.seed()))
"""
_WITH_DATABASE = f"""\
requires:
  database: {{module: postgres-database}}
  key: {{module: secret, takes: never}}
  files: {{host: directory, owner: '0:0', mode: '0750'}}
containers:
  app:
    image: registry.example.org/app:1.0@sha256:{"0" * 64}
    env:
      APP__DB__HOST: '${{database:host}}:${{database:port}}'
      APP__DB__NAME: '${{database:database}}'
      APP__DB__USER: '${{database:user}}'
      APP__DB__PASSWD__FILE: {{file: '${{database:password}}'}}
      APP__KEY__FILE: {{file: '${{key:value}}'}}
    mounts: {{/app: files}}
"""
_WITHOUT_DATABASE = re.sub(r"(?m)^.*database.*\n", "", _WITH_DATABASE)
_STATELESS = f"containers:\n  app:\n    image: registry.example.org/app:1.0@sha256:{'0' * 64}\n"
_HOST_JOB = "jobs:\n  trim: {at: daily, host: [fstrim, -a]}\n"


def create_scenario(name: str, python: str) -> Path:
    revision, module = _REVISIONS[name.partition("-")[0]]
    with tempfile.TemporaryDirectory(prefix="gitmesh-released-") as temporary:
        folder = Path(temporary)
        folder.chmod(0o755)
        git(folder, "clone", "-q", "--no-checkout", str(PROJECT), "code")
        git(folder / "code", "checkout", "-q", revision)
        (folder / "code/sitecustomize.py").write_text(_CANARY.format(module=module))
        release = Release(folder / "code", World(folder / "hellas"), python)
        _create_mesh(release)
        _SCENARIOS[name](release)
        return pack(release.world.folder, scenarios.SCENARIOS / f"{name}.tar.xz")


def _create_mesh(release: Release) -> None:
    """Enrol the template's nodes, with only the vault assigned."""
    world, template = release.world, release.code / "mesh-repo-template"
    shutil.copytree(template, world.mesh, ignore=shutil.ignore_patterns("assignments", "modules"))
    for name in ("gitmesh-vault", "postgres"):
        shutil.copytree(template / "modules" / name, world.mesh / "modules" / name)
    world.write("assignments/delphi/gitmesh-vault.yaml", "holds: [mesh-vault]\n")
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    git(world.folder, "init", "-q", "--bare", "-b", "main", world.bare.name)
    git(world.mesh, "init", "-q", "-b", "main")
    git(world.mesh, "remote", "add", "origin", world.origin)
    git(world.mesh, "config", "user.name", "gitmesh")
    git(world.mesh, "config", "user.email", "gitmesh@example.org")

    release.run("genesis", "--root", world.root("delphi"))
    options = ("--origin", world.origin, "--root-sha256", release.run("genesis", "--show").strip())
    for node in NODES:
        release.run("enrol", node, "--root", world.root(node), "--repo", world.mesh, *options)


def _leave_operations_unfinished(release: Release) -> None:
    world, applications = release.world, (ROTATING, MOVING, PURGED)
    world.write("assignments/sparta/postgres.yaml", "holds: [mesh-store]\n")
    for each in applications:
        _assign(world, each, _WITH_DATABASE, "pins: {database: postgres@sparta}\n")
    release.commit("Run three applications")
    release.deploy(rounds=2)

    binaries, password = find_postgres(), world.root("sparta") / SUPERUSER
    assert binaries is not None, "no PostgreSQL is installed here (Debian: postgresql)"
    arguments = (binaries, world.folder / CLUSTER, password, *POSTGRES_ADDRESS)
    with CopiedPostgres(release.code.with_name("model"), *arguments, log=release.code.with_name("log")):
        release.deploy()
        for each in applications:
            shop(world, each).keep(each)
        cluster = world.root("sparta") / "var/lib/mesh/postgres/data/pgdata"  # a stand-in for the real one
        cluster.mkdir()
        (cluster / "PG_VERSION").write_text("17\n")
        for node in ("athens", "sparta"):  # a full pull marks the directories that now have data
            release.run("pull", "--retry", "--root", world.root(node))

        release.run("move", MOVING, node_of(MOVED))
        release.run("unassign", module_of(PURGED), node_of(PURGED), "--yes")
        release.commit("Move the wiki and remove the blog")
        _deploy_during_move(release, *NODES, *NODES)

        release.run("rotate", f"{ROTATING}.database", "--yes")
        release.run("purge", *_orphans_of(world, PURGED), "--yes")
        release.commit("Rotate the shop's login and purge the blog")
        _deploy_during_move(release, "delphi", "sparta", "delphi")
        dump_databases(world.folder)


def _deploy_during_move(release: Release, *pulling: str) -> None:
    release.deploy(rounds=0)
    for node in pulling:  # the target's pull fails until the data is copied
        release.run("pull", "--root", release.world.root(node), expect=(0, 1, os.EX_TEMPFAIL))


def _leave_rollout_unfinished(release: Release) -> None:
    world = release.world
    world.edit("mesh.yaml", ["rollout"], {"first": "canary"})
    for node in ("athens", "delphi"):
        world.edit(f"nodes/{node}.yaml", ["labels"], ["canary"])
    for each in ("web@athens", "web@sparta", "api@delphi", "api@sparta"):
        _assign(world, each, _STATELESS)
    release.commit("Run two applications")
    release.deploy(rounds=2)
    for module in ("web", "api"):
        world.edit(f"modules/{module}/module.yaml", ["containers", "app", "env"], {"WORKERS": "2"})
    release.commit("Use two workers")
    release.deploy(rounds=2)


def _deploy_with_host_job(release: Release) -> None:
    world = release.world
    _assign(world, "tidy@sparta", _HOST_JOB)
    release.commit("Trim the disks")
    release.deploy(rounds=2)
    shutil.copytree(world.bare, world.folder / scenarios.HOST_BACKUP)
    _run_and_remove_notes(release)


def _withdraw_purge(release: Release) -> None:
    world = release.world
    _run_and_remove_notes(release)
    git(world.mesh, "fetch", "-q")
    release.run("purge", *_orphans_of(world, NOTES), "--yes")
    release.commit("Purge the notes")
    release.deploy(rounds=0)
    release.run("pull", "--root", world.root("delphi"))
    git(world.mesh, "revert", "--no-commit", "HEAD")
    release.commit("Keep the notes")


def _run_and_remove_notes(release: Release) -> None:
    world = release.world
    _assign(world, NOTES, _WITHOUT_DATABASE)
    _assign(world, "web@athens", _STATELESS)  # removing a node's last service would be refused
    release.commit("Run the notes")
    release.deploy(rounds=2)
    (data_directory(world, NOTES) / scenarios.KEY_DIGEST).write_text(key_digest(world, NOTES))
    release.run("unassign", module_of(NOTES), node_of(NOTES), "--yes")
    release.commit("Remove the notes")
    release.deploy(rounds=2)


def _assign(world: World, id_: str, definition: str, assignment: str = "{}\n") -> None:
    module = module_of(id_)
    world.write(f"modules/{module}/module.yaml", f"module: {module}\n{definition}")
    world.write(f"assignments/{node_of(id_)}/{module}.yaml", assignment)


def _orphans_of(world: World, id_: str) -> list[str]:
    orphans = json.loads(world.deployed()["record.json"])["orphans"]
    return [name for name, each in orphans.items() if each["assignment"] == id_]


_SCENARIOS: Mapping[str, Callable[[Release], None]] = {
    scenarios.UNFINISHED: _leave_operations_unfinished,
    scenarios.ROLLOUT: _leave_rollout_unfinished,
    scenarios.HOST_JOB: _deploy_with_host_job,
    scenarios.WITHDRAWN_PURGE: _withdraw_purge,
}

if __name__ == "__main__":
    assert len(sys.argv) >= 2, "python -m tests.years.create_scenarios PYTHON [NAME]..."
    for scenario in sys.argv[2:] or _SCENARIOS:
        print(create_scenario(scenario, sys.argv[1]))
