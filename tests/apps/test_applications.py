"""Run the bundled modules on one machine with only their images replaced, and grade them.

See docs/development/testing.md.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.apps.batches import FIRST_BATCH, Applications, check_first_visit, list_checks
from tests.apps.bundled import select_images
from tests.apps.grades import grading
from tests.apps.site import Site, boot_site

pytestmark = [pytest.mark.system, pytest.mark.real]
KEPT_SITE = os.environ.get("GITMESH_APPS_SITE")


@pytest.fixture(scope="module")
def applications(request: pytest.FixtureRequest) -> Iterator[Applications]:
    tests = [each for each in request.session.items if getattr(each, "function", None) is test_application]
    selected = [(each.callspec.params["module"], each.callspec.params["grade"]) for each in tests]
    # pytest's temporary directory may be in memory, and upstream images take gigabytes.
    with (
        TemporaryDirectory(prefix="gitmesh-apps-", dir="/var/tmp") as folder,
        nullcontext(Site(Path(KEPT_SITE))) if KEPT_SITE else boot_site(Path(folder, "site")) as site,
    ):
        yield Applications(site, selected)


def with_tier(module: str, grade: str) -> object:
    """Leave later batches to the soak tier. The first covers every grade, with databases, files and keys."""
    return pytest.param(module, grade, marks=[] if module in FIRST_BATCH else [pytest.mark.soak])


@pytest.mark.parametrize(("module", "grade"), [with_tier(*each) for each in list_checks()])
def test_application(applications: Applications, module: str, grade: str) -> None:
    try:
        with grading(module, grade) as software:
            applications.check(module, grade)
            software |= next(iter(select_images(module).values())).identify()
    except (Exception, pytest.fail.Exception):
        print(
            applications.site.sh(
                f"journalctl -q -o cat -n 60 -u 'hellas.{module}.*'; gitmesh status", check=False
            )
        )
        raise


@pytest.mark.soak
@pytest.mark.parametrize(("installed", "is_updated"), [("6.0.10", True), ("10.0", False)])
def test_image_updates_only_an_older_wordpress(
    applications: Applications, installed: str, is_updated: bool
) -> None:
    app = applications.check("wordpress", "runs")
    core = {"wp-login.php", "wp-includes/removed.php"}
    own = {"wp-config.php", "wp-content/index.php", ".htaccess"}
    simulate_version = f"""
        sed -i "/^.wp_version/s/'.*'/'{installed}'/" wp-includes/version.php
        echo '# marked' | tee -a {" ".join(core | own)}
    """
    app.exec("wordpress", "sh", "-ec", simulate_version)
    php = ("wordpress", "php", "-r")
    app.exec(*php, "require 'wp-load.php'; update_option('db_version', 53496);")  # WordPress 6.0
    app.site.sh("gitmesh restart wordpress && gitmesh sync")
    app.exec(*php, "require 'wp-load.php'; exit(get_option('db_version') == $wp_db_version ? 0 : 1);")
    marked = app.exec("wordpress", "grep", "-rl", "# marked$").split()
    assert set(marked) == (own if is_updated else own | core)
    assert (installed not in app.exec("wordpress", "cat", "wp-includes/version.php")) == is_updated
    check_first_visit(app)
