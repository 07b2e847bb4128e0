"""The checks behind each grade, run for several applications at once so that they share their waits."""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterator, Sequence

import pytest

from gitmesh.app.workspace.shipped import shipped_modules
from tests.apps import sign_on
from tests.apps.app import App
from tests.apps.bundled import UPSTREAM, list_tested_grades, load_scenario, read_module
from tests.apps.site import NODE, PROVIDERS, Site

SHARED = (*PROVIDERS.values(), "sso")
"""Modules that stay on the machine once a test has needed them."""
FIRST_BATCH = ("caddy", "postgres", "sso", "gitea", "miniflux", "overview", "pgadmin", "synapse")
_TOGETHER = (
    FIRST_BATCH,
    # Applications with single sign-on would also connect to these providers.
    (
        "sso-external",
        "home-assistant",
        "node-red",
        "postfix",
        "prometheus",
        "node-exporter",
        "redis",
        "seaweedfs",
    ),
    ("mariadb", "n8n", "mediawiki", "ntfy", "radicale", "registry", "syncthing", "wordpress"),
)
_OUTCOMES = (Exception, pytest.fail.Exception, pytest.skip.Exception)
"""How a check can end. Each outcome is kept for its own test, so that the rest of the batch continues."""


def list_batches() -> list[Sequence[str]]:
    """Return the groups of modules that run together. Other modules run alone.

    So do all upstream images, because one broken image must not cost another module its grades.
    """
    together = () if UPSTREAM else _TOGETHER
    grouped = {module for batch in together for module in batch}
    alone = [(each,) for each in shipped_modules() if each not in grouped and list_tested_grades(each)]
    return [*alone, *together]


def list_checks() -> list[tuple[str, str]]:
    """Return each module and grade that can be tested, in the order in which they run."""
    checks = []
    for batch in list_batches():
        for grade in _CHECKS:
            checks += [(module, grade) for module in batch if grade in list_tested_grades(module)]
    return checks


class Applications:
    """Runs the `selected` checks, one batch and grade at a time, and keeps the outcome of each."""

    def __init__(self, site: Site, selected: Collection[tuple[str, str]]) -> None:
        self.site, self._selected = site, selected
        self._errors: dict[tuple[str, str], BaseException | None] = {}

    def check(self, module: str, grade: str) -> App:
        """Return the running application if it earns the grade, or else raise the error of its check."""
        if (module, grade) not in self._errors:
            (batch,) = (each for each in list_batches() if module in each)
            modules = [each for each in batch if each == module or (each, grade) in self._selected]
            self._remove_all_but(batch)
            self._run(modules, "runs")
            if grade != "runs":
                # `add` does not wait for the logins that backups use. Each check finds its own failures.
                self.site.sh("gitmesh sync", check=False)
                self._run(modules, grade)
        if error := self._errors[module, grade]:
            raise error
        return App(self.site, module)

    def _remove_all_but(self, batch: Sequence[str]) -> None:
        others = [each for each in shipped_modules() if each not in (*SHARED, *batch) and self.site.has(each)]
        if applications := [each for each in others if "containers" in read_module(each)]:
            self.site.remove(*applications)
            if UPSTREAM:
                self.site.sh("podman image prune --all --force")

    def _run(self, modules: Sequence[str], grade: str) -> None:
        """Advance each module's check to its next `yield` in turn, until all of them have ended."""
        running = {}
        for module in modules:
            if grade != "runs" and self._errors[module, "runs"]:
                self._errors[module, grade] = self._errors[module, "runs"]
            elif (module, grade) not in self._errors:
                running[module] = _CHECKS[grade](App(self.site, module))
        while running:
            for module, steps in list(running.items()):
                try:
                    next(steps)
                except _OUTCOMES as error:
                    self._errors[module, grade] = None if isinstance(error, StopIteration) else error
                    del running[module]


def check_first_visit(app: App) -> None:
    scenario = load_scenario(app.module)
    if hasattr(scenario, "check_first_visit"):
        scenario.check_first_visit(app)


def _check_runs(app: App) -> Iterator[None]:
    """Add the module without optional providers, whichever of them earlier tests have left."""
    scenario, options = load_scenario(app.module), () if app.module in SHARED else ("--no-auto-use",)
    if any(each.get("sign-in") for each in read_module(app.module)["requires"].values()):
        app.site.add("sso", wait=False)
    app.site.add(app.module, *options, wait=False)
    yield
    app.site.add(app.module, *options)
    check_first_visit(app)
    yield  # the next step stops the service, which would delay the first visits to the others
    if hasattr(scenario, "check_health"):
        scenario.check_health(app)


def _check_restores(app: App) -> Iterator[None]:
    scenario, text = load_scenario(app.module), f"note{secrets.token_hex(8)}"
    scenario.write(app, text)
    assert text in scenario.read(app)
    app.site.sh(f"gitmesh backup run {app.module}")
    scenario.delete(app)
    assert text not in scenario.read(app)
    yield
    app.site.sh(f"gitmesh restore {app.module} --at latest --yes --wait 0")
    yield
    app.site.sh(f"gitmesh sync {app.module}")
    assert text in scenario.read(app)
    check_first_visit(app)


def _check_single_sign_on(app: App) -> Iterator[None]:
    if not app.site.has("sso"):
        app.site.add("sso")
    sign_on.create_user(App(app.site, "sso"))
    app.site.sh(f"gitmesh assign {app.module} {NODE} --auto-use")
    app.site.sh(
        f"git add -A && git commit -qm 'Connect {app.module} to the optional providers' --allow-empty"
    )
    yield
    app.site.sh(f"git push -q && gitmesh sync {app.module}")
    assert sign_on.USER in load_scenario(app.module).sign_in(app)
    check_first_visit(app)


_CHECKS = {"runs": _check_runs, "restores": _check_restores, "single-sign-on": _check_single_sign_on}
