"""Fixtures for vault tests."""

from __future__ import annotations

import shutil

import pytest

from tests.vault.helpers import reset_world
from tests.world import World


@pytest.fixture(scope="module")
def begun(tmp_path_factory: pytest.TempPathFactory) -> World:
    """A deployed mesh whose nodes have not pulled. Use `world` to change it."""
    folder = tmp_path_factory.mktemp("vault") / "world"
    folder.mkdir()
    world = World.begin(folder)
    world.deploy()
    shutil.copytree(folder, folder.parent / "kept", symlinks=True)
    return world


@pytest.fixture
def world(begun: World) -> World:
    """The `begun` mesh, reset for this test."""
    return reset_world(begun)
