"""External test prerequisites: real software and public corpora."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parent.parent
EXAMPLE_MESH = (PROJECT / "tests/example-mesh").resolve(strict=True)
NO_SITES = PROJECT / "tests/no_sites"
"""A folder for the PYTHONPATH of gitmesh subprocesses, which then request no real site."""
PUBLIC_CORPORA = ("api-descriptions", "compose", "templates", "vectors")
"""Other projects' data, which is not distributed with gitmesh. All other fixtures are in the repository."""


def require(condition: object, reason: str) -> None:
    """Skip the test if `condition` is false, or fail it under GITMESH_REQUIRE_REAL=1."""
    if condition:
        return
    if os.environ.get("GITMESH_REQUIRE_REAL") == "1":
        pytest.fail(f"GITMESH_REQUIRE_REAL=1, and {reason}")
    pytest.skip(reason)


def shared(path: str) -> Path:
    """Return a path in a public corpus. Skip the test only if that whole corpus is absent."""
    corpus = Path(path).parts[0]
    if corpus not in PUBLIC_CORPORA:
        pytest.fail(f"{corpus} is not a public corpus; add the fixture to tests/")
    base = Path(os.environ.get("GITMESH_SHARED", PROJECT.parent / "shared"))
    if not (base / corpus).exists():
        pytest.skip(f"the public corpus `{corpus}` is not in {base} (set GITMESH_SHARED)")
    if not (base / path).exists():
        pytest.fail(f"{base / path} is missing from its corpus")
    return base / path
