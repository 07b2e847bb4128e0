"""The mark for a scenario that repeats another one under different conditions."""

import os

import pytest

RUNS_VARIANTS = os.environ.get("GITMESH_VARIANTS") == "1"
soak_only = pytest.mark.skipif(not RUNS_VARIANTS, reason="it repeats a long scenario: ./dev soak runs it")
