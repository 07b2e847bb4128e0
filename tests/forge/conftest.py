"""Fixtures for the forge clients."""

from collections.abc import Iterator

import pytest

from tests.forge.mock_forges import MockForge, running_mock


@pytest.fixture
def kind() -> str:
    return "github"


@pytest.fixture
def mock(kind: str) -> Iterator[MockForge]:
    with running_mock(kind) as server:
        yield server
