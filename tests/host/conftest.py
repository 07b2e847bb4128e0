"""Fixtures shared by the host tests."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh import fsops
from tests.host.apply.test_directory_checks import Machine
from tests.host.containers import CONFIGURATION, Podman
from tests.host.fake_node import Node
from tests.host.servers import Servers
from tests.real import require
from tests.world import World


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    """Yield a fake node, and reset fault injection afterwards."""
    made = Node(tmp_path)
    yield made
    fsops.fault = fsops._no_fault
    made.root.close()


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    """Yield a node for directory checks that has not pulled yet."""
    made = Machine(tmp_path)
    yield made
    made.root.close()


@pytest.fixture
def athens(world: World) -> Path:
    """Return the root directory of the node athens."""
    return world.root("athens")


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    """Yield real servers, separate for each module because tests change administrator passwords."""
    with Servers() as running:
        yield running


@pytest.fixture
def podman(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Podman]:
    """Yield a podman wrapper whose containers are removed after the test."""
    require(shutil.which("podman"), "no podman is installed here (Debian: podman)")
    require(os.geteuid() == 0, "podman's own store is root's here")
    (tmp_path / "containers.conf").write_text(CONFIGURATION)
    monkeypatch.setenv("CONTAINERS_CONF", str(tmp_path / "containers.conf"))
    folder = Path(tempfile.mkdtemp(prefix="p-"))  # podman limits this path to 50 characters
    here = Podman(folder)
    yield here
    here.end()
    shutil.rmtree(folder)
