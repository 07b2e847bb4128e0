"""Vaultwarden has no test image, so this runs only with the upstream image."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser, visitor = app.browser(), {"email": "visitor@example.org", "name": "Visitor"}
    assert 'name="token"' in checked(browser.get("/admin")).text
    refused = browser.post("/identity/accounts/register/send-verification-email", json=visitor)
    assert "Registration not allowed" in refused.text
