"""Umami has no test image, so this runs only with the upstream image."""

from tests.apps.app import App


def check_first_visit(app: App) -> None:
    for password, status in (("umami", 401), (app.password, 200)):
        login = {"username": "admin", "password": password}
        assert app.browser().post("/api/auth/login", json=login).status_code == status
