"""Paperless-ngx has an administrator and no registration form."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert 'name="password1"' not in checked(browser.get("/accounts/signup/")).text
    checked(app.browser().get("/api/users/", auth=("admin", app.password)))
