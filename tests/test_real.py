"""Only an absent public corpus lets a test skip its fixture."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.real import shared

SKIPPED, FAILED = pytest.skip.Exception, pytest.fail.Exception


@pytest.mark.parametrize(
    ("path", "outcome"), [("compose", SKIPPED), ("vectors/misspelt", FAILED), ("our-mesh", FAILED)]
)
def test_missing_fixture(
    path: str, outcome: type[BaseException], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "vectors").mkdir()
    monkeypatch.setenv("GITMESH_SHARED", str(tmp_path))
    with pytest.raises((SKIPPED, FAILED)) as raised:
        shared(path)
    assert raised.type is outcome
