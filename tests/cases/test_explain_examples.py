"""The example on each `explain` page, overlaid on `pages`, is refused with only that page's code.

Each fenced block starts with a comment that names its file. A `# record.json` block holds the previous
record.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh import explain
from gitmesh.core.model.record import Record, from_json
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE
from tests.formats import CURRENT_FORMAT, CURRENT_RELEASE

_LINTED = "a check takes it; tests/catalogue/test_lint.py lints the page's mesh"
NOT_RUN = {
    Code.FILE_TOO_LARGE: "a page of more than 256 KiB is none; tests/repo/git/test_tree.py has the file",
    Code.SCRIPT_CRLF: "a page has no CRLF; tests/catalogue/test_check_vs_lint.py has the file",
    Code.SETTING_UNUSED: "only a warning; see tests/cli/commands/test_fleet_settings.py",
    Code.INTERNAL_ERROR: "only a bug causes it; see tests/deploy/test_unpublishable.py",
    Code.RELEASE_NEEDED: "it compares a commit with the deployed one; see tests/years",
    Code.NAME_WRITTEN_OUT: _LINTED,
    Code.PATH_WRITTEN_OUT: _LINTED,
}

BLOCK = re.compile(r"^```(yaml|json)\n# (\S+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def blocks(page: str) -> dict[str, str]:
    """Return the page's example files by path."""
    return {path: text for _, path, text in BLOCK.findall(page)}


def refused(folder: Path, record: Record) -> tuple[Refusal, ...]:
    tree = open_tree(folder)
    mesh, refusals = load(tree.files)
    return sort_refusals([*tree.refusals, *refusals, *resolve(mesh, record).refusals])


def write_page_mesh(folder: Path, files: dict[str, str]) -> None:
    """Write the example. Its mesh names the current release."""
    base = {
        str(each.relative_to(HERE / "pages")): each.read_text()
        for each in sorted((HERE / "pages").rglob("*"))
        if each.is_file()
    }
    files = base | files
    if "\ngitmesh:" not in files["mesh.yaml"]:
        files["mesh.yaml"] += f"gitmesh: '{CURRENT_RELEASE}'\n"
    for path, text in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(text)


def test_base_mesh_of_examples_resolves(tmp_path: Path) -> None:
    write_page_mesh(tmp_path, {})
    assert refused(tmp_path, Record()) == ()


@pytest.mark.rule("B10")
@pytest.mark.parametrize("code", [each for each in Code if each not in NOT_RUN])
def test_example_is_refused_with_only_its_code(code: Code, tmp_path: Path) -> None:
    files = blocks(explain.page(code.value))
    assert len(files) == len(re.findall(r"^```\w", explain.page(code.value), re.MULTILINE))
    kept = files.pop("record.json", None)
    write_page_mesh(tmp_path, files)
    record = Record() if kept is None else from_json(json.loads(kept))
    if kept:
        record = replace(record, gitmesh=CURRENT_RELEASE, formats=CURRENT_FORMAT)
    refusals = refused(tmp_path, record)
    assert [each.code for each in refusals] == [code], [each.message for each in refusals]
