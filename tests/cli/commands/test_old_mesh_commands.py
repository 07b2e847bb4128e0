"""What commands refuse, write and read on the archived meshes of old releases."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.mesh_setup import gitmesh
from tests.world import git
from tests.years.released import unpack
from tests.years.released_mesh import attempt_upgrade
from tests.years.scenarios import HOST_JOB, without_database

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
TIDY = "assignments/sparta/tidy.yaml"


@pytest.mark.parametrize(
    "command",
    [
        "node add thebes --on thebes",
        "node remove athens --to sparta --yes",
        "node remove athens --to sparta --lost --yes",
        "add mariadb --node athens --yes",
        "backup enable rest:http://storage.invalid/mesh",
        "restore gitea --at latest --yes",
    ],
)
def test_command_is_refused_before_its_first_effect(command: str, tmp_path: Path) -> None:
    world = unpack("0.6.0", tmp_path)
    head = git(world.mesh, "rev-parse", "HEAD")
    done = gitmesh(*command.split(), "--repo", world.mesh)
    assert done.exit_code == 3 and "release-needed" in done.output, done.output
    assert git(world.mesh, "rev-parse", "HEAD") == head and not git(world.mesh, "status", "--porcelain")


def test_revocation_uses_only_files_that_the_first_release_reads(tmp_path: Path) -> None:
    world = unpack("0.1.0", tmp_path)
    done = gitmesh("node", "revoke", "athens", "--format=json", "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    changed = {line.split()[-1] for line in git(world.mesh, "status", "--porcelain").splitlines()}
    assert changed == {"nodes/athens.yaml", "rotations.yaml"}


def test_assign_adds_no_grant_that_the_controller_would_refuse(tmp_path: Path) -> None:
    house = without_database(HOST_JOB, tmp_path)
    house.run("assign", "tidy", "sparta", expect=(0, 3))
    assert not open_mesh(house.world.mesh).mesh.assignments["tidy@sparta"].grants


def test_rollback_to_a_commit_from_before_the_host_job_grant_keeps_it(tmp_path: Path) -> None:
    house = without_database(HOST_JOB, tmp_path)
    world, old = house.world, git(house.world.mesh, "rev-parse", "HEAD")
    assert json.loads(house.run("history", "tidy", "--format=json"))
    assert attempt_upgrade(house)["result"] == "upgraded"
    world.edit(TIDY, ["outbound"], "any")
    world.commit_push()
    house.settle()

    assert json.loads(house.run("history", "tidy", "--format=json"))
    house.run("rollback", "tidy", "--to", old, "--yes")
    after = open_mesh(world.mesh)
    assert after.mesh.assignments["tidy@sparta"].grants == ("host-job",) and not after.resolve()[1]
    assert b"outbound" not in after.files[TIDY]
