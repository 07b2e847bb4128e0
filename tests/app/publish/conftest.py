import shutil
import subprocess
from contextlib import ExitStack

import pytest

from tests.app.publish.commands import Attempt, build_mesh


@pytest.fixture(scope="session")
def snapshot(tmp_path_factory):
    world = build_mesh(tmp_path_factory.mktemp("publish") / "world")
    subprocess.run(["cp", "-a", world.folder, world.folder.with_name("snapshot")], check=True)
    return world


@pytest.fixture
def attempt(snapshot, monkeypatch):
    # Restored in place, because the signed documents contain the path of the origin.
    shutil.rmtree(snapshot.folder)
    subprocess.run(["cp", "-a", snapshot.folder.with_name("snapshot"), snapshot.folder], check=True)
    with ExitStack() as exits:
        yield Attempt(snapshot, monkeypatch.setattr, exits)
