"""A restore is requested for data that needs it, from an accepted point, under a number that takes effect."""

from unittest.mock import Mock

import pytest

from gitmesh.app.edits.point_choice import choose_point
from gitmesh.core.model.backup import Point
from tests.app.backup_site import NOTES, site  # noqa: F401 - a fixture
from tests.world import git

# ruff: noqa: F811 - fixtures
pytestmark = pytest.mark.in_process_git


@pytest.mark.parametrize(
    ("fallbacks", "consents", "chosen"),
    [("", False, "3"), ("3", True, "3"), ("3", False, "2"), ("32", False, "1"), ("321", False, None)],
)
def test_a_fallback_point_is_never_chosen_without_consent(fallbacks, consents, chosen):
    points = (Point(generation=1, time=int(id_), id=id_, fallback=id_ in fallbacks) for id_ in "321")
    checkout = Mock(mesh=Mock(assignments={NOTES: Mock(restore=None)}))
    point = choose_point(checkout, NOTES, points, lambda *_: consents)
    assert (point and point.id) == chosen


@pytest.mark.real
def test_a_restore_after_a_reverted_one_replaces_the_data(site):
    assert site.run(f"restore {NOTES} --at={site.points(NOTES)[0].id} --yes").exit_code == 0
    git(site.world.mesh, "revert", "--no-edit", "HEAD")
    site.deploy(pull=[])
    assert site.note(NOTES).read_text() == "notes old"
    assert site.run(f"restore {NOTES} --at={site.points(NOTES)[1].id} --yes").exit_code == 0
    assert site.note(NOTES).read_text() == "notes saved"
