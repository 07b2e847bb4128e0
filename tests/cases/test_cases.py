"""Golden tests that compare the refusals or declarations of small meshes.

Each folder under `refused` or `resolved` overlays `base`, and its `removed` file lists files to delete. The
output is stored in `expected.txt` or `expected.json`; set GITMESH_BLESS=1 to regenerate it, then review the
diff. A refused case proves the rule named on its code's page. `proves.toml` lists any other rules that a case
proves.
"""

from __future__ import annotations

import json
import os
import re
import tomllib
from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.format_versions import can_read
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.report.refusals.terminal import render
from tests.cases.support import HERE, REFUSED, RESOLVED, mesh_files, record_of, refusals_of
from tests.formats import CURRENT_FORMAT
from tests.real import EXAMPLE_MESH


@pytest.mark.parametrize("name", REFUSED)
@pytest.mark.rule("B10")
def test_refused(name: str) -> None:
    case = HERE / "refused" / name
    files, refusals = refusals_of(case)
    assert refusals, "the case is refused"
    code = name.partition("--")[0]
    assert {each.code.value for each in refusals} == {code}, "one mistake, one code"
    _assert_golden(case / "expected.txt", render(refusals, files, colour=False))


@pytest.mark.parametrize("name", RESOLVED)
@pytest.mark.rule("B22")
def test_resolved(name: str) -> None:
    case = HERE / "resolved" / name
    _, refusals = refusals_of(case)
    assert not refusals
    mesh, _ = load(mesh_files(case))
    resolution = resolve(mesh, record_of(case))
    again = resolve(mesh, resolution.record)
    assert again.record == resolution.record, "the record is a fixed point"
    declarations = {node: encode(each) for node, each in build_declarations(resolution).items()}
    _assert_golden(case / "expected.json", json.dumps(declarations, indent=1, sort_keys=True) + "\n")


def test_every_resolved_case_lists_its_rules() -> None:
    said = tomllib.loads((HERE / "proves.toml").read_text())
    assert sorted(said["resolved"]) == RESOLVED
    assert set(said["refused"]) <= set(REFUSED)


def test_fixtures_name_the_current_release() -> None:
    """A mesh of an earlier release would be judged by that release's rules."""
    for file in (*HERE.rglob("mesh.yaml"), EXAMPLE_MESH / "mesh.yaml"):
        named = re.search(r"(?m)^gitmesh: '(.*)'$", file.read_text())
        assert named and can_read(named[1], CURRENT_FORMAT), file


def test_every_code_has_a_case() -> None:
    covered = {name.partition("--")[0] for name in REFUSED}
    elsewhere = {
        # Git or an editor would not preserve these in a case folder. See tests/repo.
        Code.FILE_KIND.value,
        Code.FILE_NAME.value,
        Code.FILE_TOO_LARGE.value,
        # Only lint refuses these. See tests/catalogue.
        Code.NAME_WRITTEN_OUT.value,
        Code.PATH_WRITTEN_OUT.value,
        # Check and lint treat these differently. See tests/catalogue/test_check_vs_lint.py.
        Code.IMAGE_DIFFERS.value,
        Code.COMMAND_IGNORED.value,
        Code.SCRIPT_CRLF.value,
        # Only a warning. See tests/cli/commands/test_fleet_settings.py.
        Code.SETTING_UNUSED.value,
        # Only a change to an old mesh causes it. See tests/years.
        Code.RELEASE_NEEDED.value,
        # Only a bug causes it. See tests/deploy/test_unpublishable.py.
        Code.INTERNAL_ERROR.value,
    }
    assert {code.value for code in Code} - covered - elsewhere == set()
    assert covered <= {code.value for code in Code}


def _assert_golden(expected: Path, found: str) -> None:
    if os.environ.get("GITMESH_BLESS") == "1":
        expected.write_text(found)
    assert expected.exists(), f"no {expected.name}: run with GITMESH_BLESS=1 and read what it writes"
    assert found == expected.read_text()
