"""The mark for a scenario that repeats another one under different conditions."""

import os

import pytest

soak_only = pytest.mark.skipif(
    os.environ.get("GITMESH_VARIANTS") != "1", reason="it repeats a long scenario: ./dev soak runs it"
)
