"""Run the bundled modules on one machine with only their images replaced, and grade them.

See docs/development/testing.md.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator
from contextlib import nullcontext
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gitmesh.app.workspace.shipped import shipped_modules
from tests.apps.app import App
from tests.apps.bundled import list_tested_grades, load_scenario, read_module, select_images
from tests.apps.grades import grading
from tests.apps.site import NODE, PROVIDERS, Site, boot_site

pytestmark = [pytest.mark.system, pytest.mark.real]
KEPT_SITE = os.environ.get("GITMESH_APPS_SITE")
SHARED = (*PROVIDERS.values(), "sso")
"""Modules that stay on the machine once a test has needed them."""


class Applications:
    """Runs one application at a time, so that its tests share one installation."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self._started: dict[str, bool] = {}

    def clear_for(self, module: str) -> None:
        """Remove the applications of earlier tests, unless they were tests of this module."""
        if module in self._started:
            return
        for each in shipped_modules():
            if self.site.has(each) and each not in SHARED and "containers" in read_module(each):
                self.site.remove(each)
        if not KEPT_SITE:
            self.site.sh("podman image prune --all --force")

    def start(self, module: str) -> App:
        """Add the module without optional providers, whichever of them earlier tests have left."""
        if module not in self._started:
            self._started[module] = False
            if any(each.get("sign-in") for each in read_module(module)["requires"].values()):
                add_sign_on(self.site)
            self.site.add(module, *(() if module in SHARED else ("--no-auto-use",)))
            self._started[module] = True
        assert self._started[module], f"{module} failed to start in an earlier test"
        return App(self.site, module)


@pytest.fixture(scope="module")
def applications() -> Iterator[Applications]:
    # pytest's temporary directory may be in memory, and the images take gigabytes.
    with (
        TemporaryDirectory(prefix="gitmesh-apps-", dir="/var/tmp") as folder,
        nullcontext(Site(Path(KEPT_SITE))) if KEPT_SITE else boot_site(Path(folder, "site")) as site,
    ):
        yield Applications(site)


def add_sign_on(site: Site) -> str:
    """Add the sign-on provider and a user, and return the user's name."""
    sign_on = import_module("tests.apps.sign_on")
    for module in sign_on.MODULES:
        site.add(module)
    sign_on.create_user(App(site, sign_on.MODULES[0]))
    return sign_on.USER


def check_runs(app: App) -> None:
    scenario = load_scenario(app.module)
    if hasattr(scenario, "check_first_visit"):
        scenario.check_first_visit(app)


def check_new_installation(app: App) -> None:
    check_runs(app)
    scenario = load_scenario(app.module)
    if hasattr(scenario, "check_health"):
        scenario.check_health(app)


def check_restores(app: App) -> None:
    scenario, text = load_scenario(app.module), f"note{secrets.token_hex(8)}"
    scenario.write(app, text)
    assert text in scenario.read(app)
    app.site.sh(f"gitmesh backup run {app.module}")
    scenario.delete(app)
    assert text not in scenario.read(app)
    app.site.sh(f"gitmesh restore {app.module} --yes --wait 15")
    assert text in scenario.read(app)
    check_runs(app)


def check_single_sign_on(app: App) -> None:
    user = add_sign_on(app.site)
    app.site.sh(f"gitmesh assign {app.module} {NODE} --auto-use")
    app.site.deploy(f"Connect {app.module} to the optional providers")
    assert user in load_scenario(app.module).sign_in(app)
    check_runs(app)


CHECKS = {"runs": check_new_installation, "restores": check_restores, "single-sign-on": check_single_sign_on}


@pytest.mark.parametrize(
    ("module", "grade"), [(each, grade) for each in shipped_modules() for grade in list_tested_grades(each)]
)
def test_application(applications: Applications, module: str, grade: str) -> None:
    applications.clear_for(module)
    try:
        with grading(module, grade) as software:
            CHECKS[grade](applications.start(module))
            software |= next(iter(select_images(module).values())).identify()
    except (Exception, pytest.fail.Exception):
        print(
            applications.site.sh(
                f"journalctl -q -o cat -n 60 -u 'hellas.{module}.*'; gitmesh status", check=False
            )
        )
        raise


@pytest.mark.parametrize(("installed", "is_updated"), [("6.0.10", True), ("10.0", False)])
def test_image_updates_only_an_older_wordpress(
    applications: Applications, installed: str, is_updated: bool
) -> None:
    applications.clear_for("wordpress")
    app = applications.start("wordpress")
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
    check_runs(app)
