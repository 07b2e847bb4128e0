"""External test prerequisites: real software and the reference folder."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parent.parent


def require(condition: object, reason: str) -> None:
    """Skip the test if `condition` is false, or fail it under GITMESH_REQUIRE_REAL=1."""
    if condition:
        return
    if os.environ.get("GITMESH_REQUIRE_REAL") == "1":
        pytest.fail(f"GITMESH_REQUIRE_REAL=1, and {reason}")
    pytest.skip(reason)


def shared(path: str) -> Path:
    """Return a path in the reference folder, or skip the test if it is missing."""
    base = Path(os.environ.get("GITMESH_SHARED", PROJECT.parent / "shared"))
    found = base / path
    if not found.exists():
        pytest.skip(f"the reference folder has no {path} here (GITMESH_SHARED names it)")
    return found
