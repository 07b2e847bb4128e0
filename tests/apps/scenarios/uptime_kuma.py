"""Uptime Kuma has its only user before its first visitor."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert not checked(browser.get("/setup-database-info")).json()["needSetup"]
    assert browser.get("/metrics").status_code == 401
    # Without an API key, the metrics accept the user's password.
    checked(browser.get("/metrics", auth=("admin", app.password)))
