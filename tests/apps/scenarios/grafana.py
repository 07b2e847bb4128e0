"""Grafana accepts only the generated password, and does not publish its metrics."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert browser.get("/api/user", auth=("admin", "admin")).status_code == 401
    assert "grafana_build_info" not in browser.get("/metrics").text
    assert checked(browser.get("/api/user", auth=("admin", app.password))).json()["isGrafanaAdmin"]
