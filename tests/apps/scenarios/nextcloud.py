"""Nextcloud is installed before its first visitor, and does not publish its metrics."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert checked(browser.get("/status.php")).json()["installed"]
    assert browser.get("/index.php/metrics").status_code == 403
    checked(app.browser().request("PROPFIND", "/remote.php/dav/files/admin/", auth=("admin", app.password)))
