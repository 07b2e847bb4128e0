"""Origin's URL does not depend on the current directory."""

import pytest

from gitmesh.app.workspace.local_git import clone_origin_url
from tests.cli.small_mesh import git


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("../hellas.git", "{}/hellas.git"),
        ("inner.git", "{}/mesh/inner.git"),
        *((each, each) for each in ("/srv/a.git", "~/a.git", "git@delphi:a.git", "https://example.org/a")),
    ],
)
def test_relative_origin_starts_at_the_top_of_the_clone(tmp_path, url, expected):
    (below := tmp_path / "mesh/modules").mkdir(parents=True)
    git(below.parent, "init", "-q")
    git(below, "remote", "add", "origin", url)
    assert clone_origin_url(below) == expected.format(tmp_path)
