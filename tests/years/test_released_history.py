"""What an old release decided about data still holds when today's code reads its commits and records."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.bundled import release_files
from gitmesh.deploy.replay import replay_record
from tests.world import git
from tests.years.operated_mesh import VAULT
from tests.years.released import HERE
from tests.years.released_mesh import attempt_upgrade
from tests.years.scenarios import (
    HOST_BACKUP,
    HOST_JOB,
    KEY_DIGEST,
    NOTES,
    WITHDRAWN_PURGE,
    data_directory,
    key_digest,
    without_database,
)

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

HOSTED = "postgres-external@athens"


@pytest.mark.parametrize("survivor", ["backup", "main"])
@pytest.mark.system(except_for=["backup"])
def test_restored_git_host_finds_the_data_of_commits_that_are_now_refused(
    survivor: str, tmp_path: Path
) -> None:
    """Only commits with an ungranted host job have the notes, so a replay that skips them loses the data."""
    house = without_database(HOST_JOB, tmp_path)
    world = house.world
    orphans = list(open_mesh(world.mesh).record.orphans.values())
    assert [each.assignment for each in orphans] == [NOTES]
    assert attempt_upgrade(house)["result"] == "upgraded"

    shutil.rmtree(world.bare)
    if survivor == "backup":
        (tmp_path / HOST_BACKUP).rename(world.bare)
    else:
        git(tmp_path, "init", "-q", "--bare", "-b", "main", world.bare.name)
    git(world.mesh, "push", "-q", "origin", "main")
    world.pass_time(60)
    world.round()  # the backup's reports name the old release, which would hold back the controller
    house.controller = "new-controller"  # the former cache would still have the newer deployments
    root = world.root(VAULT)
    house.run(
        "deploy", "--restored", f"--root={root}", f"--cache={root}/var/lib/gitmesh/{house.controller}.git"
    )
    house.settle()

    assert list(open_mesh(world.mesh).record.orphans.values()) == orphans
    assert (data_directory(world, NOTES) / KEY_DIGEST).exists()


@pytest.mark.parametrize(("release", "provider"), [("0.5.0", HOSTED), ("0.6.0", "postgres@sparta")])
def test_replay_chooses_the_provider_that_the_commits_release_chose(
    release: str, provider: str, tmp_path: Path
) -> None:
    """In 0.5.0, a hosted server on the consumer's node took precedence over the mesh's choice."""
    world = without_database(release, tmp_path, HERE).world
    before = open_mesh(world.mesh, "HEAD")
    hosted = "modules/postgres-external/module.yaml"
    world.write(hosted, release_files(release)[hosted].decode().replace(", source: operator", ""))
    world.write("assignments/athens/postgres-external.yaml", "values: {host: db.example.org, login: admin}\n")
    world.write(
        "modules/blog/module.yaml", "module: blog\nrequires: {database: {module: postgres-database}}\n"
    )
    world.write("assignments/athens/blog.yaml", "{}\n")
    world.edit("mesh.yaml", ["choose", "postgres-database"], "postgres@sparta")
    world.commit_push()
    replayed = replay_record(world.bare, before.record, before.commit, world.commit_push("Later"))
    assert replayed.of("blog@athens").providers == {"database": provider}


def test_withdrawn_purge_of_the_first_release_deletes_no_key(tmp_path: Path) -> None:
    """That release's record forgets the orphan, exactly as it does after a completed purge."""
    house = without_database(WITHDRAWN_PURGE, tmp_path)
    world = house.world
    assert json.loads(world.deployed()["record.json"])["purging"]
    house.pull("delphi")  # today's vault sees the request
    world.deploy()
    house.pull("delphi")
    assert attempt_upgrade(house)["result"] == "upgraded"

    house.run("assign", "notes", "athens")
    world.commit_push("Run the notes again")
    house.settle()
    assert house.states()[NOTES]["state"] == "applied"
    assert key_digest(world, NOTES) == (data_directory(world, NOTES) / KEY_DIGEST).read_text()
