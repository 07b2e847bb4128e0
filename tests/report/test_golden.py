"""Golden output of three cases in each format that workflows and editors depend on.

Set GITMESH_BLESS=1 to regenerate the files, then review the diff.
"""

from __future__ import annotations

import json
import os

import pytest

from gitmesh.report.refusals import github, markdown, sarif
from gitmesh.report.refusals import json as as_json
from tests.cases.support import HERE as CASES
from tests.cases.support import refusals_of
from tests.real import PROJECT

GOLDEN = PROJECT / "tests/report/golden"
GOLDEN_CASES = [
    "name-held--by-another-app",
    "secret-exposed--in-a-remotes-url",
    "yaml-syntax--a-bracket-left-open",
]


@pytest.mark.rule("B10")
@pytest.mark.parametrize("name", GOLDEN_CASES)
@pytest.mark.parametrize("face", ["json", "sarif.json", "md", "github.txt"])
def test_output_matches_golden_file(name: str, face: str) -> None:
    files, refusals = refusals_of(CASES / "refused" / name)
    match face:
        case "json":
            found = json.dumps(as_json.refused_result(refusals, files), indent=1) + "\n"
        case "sarif.json":
            log = sarif.build_log(refusals, files)
            # The version and help text change independently of the format.
            driver = log["runs"][0]["tool"]["driver"]
            del driver["semanticVersion"]
            for rule in driver["rules"]:
                del rule["help"], rule["shortDescription"]
            found = json.dumps(log, indent=1) + "\n"
        case "md":
            found = markdown.render(refusals, files)
        case _:
            found = github.render(refusals, files)
    kept = GOLDEN / f"{name}.{face}"
    if os.environ.get("GITMESH_BLESS") == "1":
        kept.write_text(found)
    assert found == kept.read_text()
