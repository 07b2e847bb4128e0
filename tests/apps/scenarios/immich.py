"""Immich has an administrator before its first visitor."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert checked(browser.get("/api/server/config")).json()["isInitialized"]
    login = {"email": f"admin@{app.url.removeprefix('https://')}", "password": app.password}
    assert checked(browser.post("/api/auth/login", json=login)).json()["isAdmin"]
