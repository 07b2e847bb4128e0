"""Fixtures for meshes that require operator approval."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.deploy.operators import create_approved_world
from tests.host.settled_mesh import copy_of
from tests.world import World


@pytest.fixture(scope="module")
def approved(tmp_path_factory: pytest.TempPathFactory) -> World:
    return create_approved_world(tmp_path_factory.mktemp("approved"))


@pytest.fixture
def world(approved: World, tmp_path: Path) -> World:
    """A mesh whose current deploy was approved by operators."""
    return copy_of(approved, tmp_path)
