"""A restore that succeeds has switched every part of its service."""

import pytest

from tests.app.backup_site import WIKI, site  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git]


@pytest.mark.rule("I9")
def test_every_part_is_switched(site):
    assert site.run(f"restore {WIKI} --at latest --yes").exit_code == 0
    assert [site.note(WIKI, each).read_text() for each in ("data", "uploads")] == ["wiki saved"] * 2
