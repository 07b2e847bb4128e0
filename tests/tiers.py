"""A pytest plugin that selects tests by tier and orders them for parallel runs."""

import itertools

TIERS = ("unit", "smoke", "integration", "system")
BOOTING = ("tests/lab/", "tests/host/runtimes/booted/")
"""Tests that boot machines, and spend about half of their time waiting for timers and restarts."""
LONG = ("tests/years/", "tests/test_packaging.py", "tests/vault/rotation/")
"""Long tests that come late in the alphabet, and would run alone at the end."""


def tier_of(item):
    """Return the tier named by the test's closest tier marker. `real` alone implies integration."""
    default = "integration" if item.get_closest_marker("real") else "unit"
    return next((mark.name for mark in item.iter_markers() if mark.name in TIERS), default)


def pytest_addoption(parser):
    parser.addoption("--tier", action="append", choices=TIERS, help="run this tier (default: all tiers)")


def pytest_collection_modifyitems(config, items):
    tiers = config.getoption("tier") or TIERS
    config.hook.pytest_deselected(items=[item for item in items if tier_of(item) not in tiers])
    items[:] = [item for item in items if tier_of(item) in tiers]
    if hasattr(config, "workerinput"):
        items[:] = _slowest_files_first(items)


def _slowest_files_first(items):
    """Start slow files early, alternating waiting and busy ones, so that no processor is left idle."""
    by_file = {}
    for item in items:
        by_file.setdefault(item.path, []).append(item)
    files = sorted(by_file.values(), key=lambda tests: not tests[0].nodeid.startswith(LONG))
    files.sort(key=lambda tests: -max(TIERS.index(tier_of(each)) for each in tests))
    booting = [tests for tests in files if tests[0].nodeid.startswith(BOOTING)]
    others = [tests for tests in files if not tests[0].nodeid.startswith(BOOTING)]
    pairs = itertools.zip_longest(booting, others, fillvalue=())
    return [item for pair in pairs for tests in pair for item in tests]
