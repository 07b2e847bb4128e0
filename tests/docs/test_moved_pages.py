"""Every page that an earlier release cites still exists, or is in the table of moved pages."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.explain.manual import GUIDE_SUFFIX, find_topic
from tests.real import PROJECT, require
from tests.years.released_programs import REVISIONS
from tools import docs_site

DOCS = PROJECT / "docs"


def _git(*arguments):
    done = subprocess.run(["git", *arguments], cwd=PROJECT, capture_output=True, text=True)
    require(done.returncode != 128, "this clone lacks a release (git fetch --unshallow)")
    return set(done.stdout.split())


@pytest.mark.parametrize("release", REVISIONS)
def test_pages_that_a_release_cites_lead_somewhere(release):
    commit, shipped = REVISIONS[release], ("gitmesh", "catalogue", "mesh-repo-template", "schemas")
    cited = _git("grep", "-ohE", r"docs/[a-z0-9/-]+\.md", commit, "--", *shipped)
    cited &= _git("ls-tree", "-r", "--name-only", commit, "docs")  # the others belong to other projects
    # Only docstrings cite decision records.
    pages = {each.removeprefix("docs/") for each in cited if "/decisions/" not in each}
    assert pages
    assert {each for each in pages if not (DOCS / each).exists()} <= set(docs_site.moved_pages(DOCS))
    assert [each for each in pages if "development/" not in each and not find_topic(f"docs/{each}")] == []


@pytest.mark.parametrize("release", list(REVISIONS)[list(REVISIONS).index("0.5.0") :])
def test_released_topics_still_open(release):
    folders = [f"docs/{each}/" for each in ("concepts", "how-to", "reference", "tutorial")]
    pages = _git("ls-tree", "--name-only", REVISIONS[release], *folders)
    names = {Path(each).stem for each in pages if each.endswith(".md")}
    assert names
    assert [each for each in names if not (find_topic(each) or find_topic(each + GUIDE_SUFFIX))] == []


def test_site_redirects_moved_pages_to_the_table(tmp_path):
    for folder in ("concepts", "how-to", "reference"):
        (tmp_path / folder).mkdir()
    shutil.copy(DOCS / "reference/compatibility.md", tmp_path / "reference")
    docs_site.write_redirects(tmp_path)
    for page in (tmp_path / "editor.html", tmp_path / "how-to/editor.html"):
        target = re.search(r"url=(.+)\.html#moved-pages", page.read_text())[1]
        assert "\n## Moved pages\n" in (page.parent / f"{target}.md").read_text()
