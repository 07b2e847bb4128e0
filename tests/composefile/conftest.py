"""Fixtures for the Compose importer."""

from __future__ import annotations

from pathlib import Path

import pytest


@pytest.fixture
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a project directory whose name exempts it from the scan for plaintext secrets."""
    return tmp_path_factory.mktemp("composefile")
