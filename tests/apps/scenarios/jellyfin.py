"""Jellyfin's wizard is complete before its first visitor."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert browser.get("/Startup/User").status_code == 401
    browser.headers["Authorization"] = 'MediaBrowser Client="test", Device="test", DeviceId="1", Version="1"'
    checked(browser.post("/Users/AuthenticateByName", json={"Username": "admin", "Pw": app.password}))
