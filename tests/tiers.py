"""A pytest plugin that selects tests by tier."""

TIERS = ("unit", "smoke", "integration", "system", "soak")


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
