"""The grades file follows test results."""

from __future__ import annotations

import json
from itertools import pairwise
from pathlib import Path

import pytest

from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.catalogue.listing import list_entries
from tests.apps.bundled import list_tested_grades
from tests.apps.grades import GRADES, grading
from tests.real import PROJECT
from tools.reference import applications

OLD, NEW = {"source": "npm", "version": "1"}, {"source": "npm", "version": "2"}
EARNED = {"resolves": True, "runs": OLD, "restores": OLD}


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GITMESH_BLESS", "1")
    (tmp_path / "grades.json").write_text(json.dumps({"tested": EARNED, "other": EARNED}))
    return tmp_path / "grades.json"


def test_a_pass_updates_only_its_own_grade(file: Path) -> None:
    with grading("tested", "runs", file) as software:
        software |= NEW
    assert json.loads(file.read_text()) == {"tested": {**EARNED, "runs": NEW}, "other": EARNED}


@pytest.mark.parametrize(
    ("grade", "error", "left"),
    [
        ("restores", AssertionError, ["resolves", "runs"]),
        ("runs", pytest.fail.Exception, ["resolves"]),
        ("runs", pytest.skip.Exception, list(EARNED)),
        ("runs", KeyboardInterrupt, list(EARNED)),
    ],
)
def test_only_a_failure_removes_grades(file: Path, grade: str, error: type, left: list[str]) -> None:
    with pytest.raises(error), grading("tested", grade, file):
        raise error
    assert json.loads(file.read_text()) == {"tested": {each: EARNED[each] for each in left}, "other": EARNED}


def test_every_shipped_grade_has_a_test() -> None:
    for module, grades in json.loads(GRADES.read_text()).items():
        assert module in shipped_modules()
        tested = ["runs"] if module == "alerts" else list_tested_grades(module, upstream=True)
        assert set(grades) <= {"resolves", *tested}, module


def test_readme_counts_only_the_applications_that_have_run() -> None:
    grades = json.loads(GRADES.read_text())
    applications = [each.name for each in list_entries() if each.kind == "application"]
    count = sum("runs" in grades.get(each, ()) for each in applications)
    assert f"{count} tested applications" in (PROJECT / "README.md").read_text()


def test_reference_requires_sign_on_only_for_a_required_route() -> None:
    after = dict(pairwise(applications.blocks()))
    assert "Requires" not in after["### prometheus"]
    assert "Requires: `route`, `forward-auth`" in after["### overview"]
