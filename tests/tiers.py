"""A pytest plugin that selects tests by tier."""

import functools
import re
from fnmatch import fnmatchcase

import pytest

TIERS = ("unit", "smoke", "integration", "system", "soak")


def tier_of(item):
    """Return the tier named by the test's closest tier marker. `real` alone implies integration."""
    default = "integration" if item.get_closest_marker("real") else "unit"
    marks = (mark for mark in _tier_marks(item) if not any(_has_id(item, each) for each in _exceptions(mark)))
    return next((mark.name for mark in marks), default)


def _tier_marks(item):
    return [mark for mark in item.iter_markers() if mark.name in TIERS]


def _exceptions(mark):
    """Return the patterns of the parameter ids that a tier marker does not apply to."""
    return mark.kwargs.get("except_for", ())


def _has_id(item, pattern):
    return hasattr(item, "callspec") and fnmatchcase(item.callspec.id, pattern)


@functools.cache
def possible_tiers(path):
    """Return the tiers that a file's tests may have, judging by the markers in its text."""
    source = path.read_text()
    shared = re.search(r"(?m)^pytestmark = (\[\n[^]]*|.*)", source)
    tiers = {each for each in TIERS if f"mark.{each}" in source}
    if shared and any(f"mark.{each}" in shared[1] for each in TIERS):
        return tiers
    if shared and "mark.real" in shared[1]:
        return tiers | {"integration"}
    return tiers | {"unit"} | ({"integration"} if "mark.real" in source else set())


def pytest_addoption(parser):
    parser.addoption("--tier", action="append", choices=TIERS, help="run this tier (default: all tiers)")


def pytest_ignore_collect(collection_path, config):
    """Skip the files of other tiers, because every worker would import and collect them."""
    tiers = config.getoption("tier")
    if tiers and collection_path.match("test_*.py") and possible_tiers(collection_path).isdisjoint(tiers):
        return True
    return None  # leaves the decision to other plugins


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(name):
    """Reject an exception that matches no case, because a renamed case would silently leave its tier."""
    collected = yield
    cases = collected if isinstance(collected, list) else []
    patterns = {pattern for each in cases for mark in _tier_marks(each) for pattern in _exceptions(mark)}
    for pattern in sorted(patterns):
        if not any(_has_id(each, pattern) for each in cases):
            pytest.fail(f"{name} has no case `{pattern}`; correct its `except_for`", pytrace=False)
    return collected


def _is_hidden(item):
    """Return whether a run of the test's own tier would skip its file, as with an imported marker."""
    return tier_of(item) not in possible_tiers(item.path)


def pytest_collection_modifyitems(config, items):
    tiers = config.getoption("tier") or TIERS
    others = {item for item in items if tier_of(item) not in tiers and not _is_hidden(item)}
    config.hook.pytest_deselected(items=list(others))
    items[:] = [item for item in items if item not in others]


def pytest_runtest_setup(item):
    if _is_hidden(item):
        pytest.fail("write the tier marker in this test's own file, or its tier will leave it out")
