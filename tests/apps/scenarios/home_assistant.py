"""Home Assistant's onboarding is complete before its first visitor."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert browser.get("/api/onboarding").status_code == 404
    client = {"client_id": f"{app.url}/"}
    start = {"handler": ["homeassistant", None], "redirect_uri": f"{app.url}/"}
    flow = checked(browser.post("/auth/login_flow", json=client | start)).json()["flow_id"]
    login = client | {"username": "admin", "password": app.password}
    assert checked(browser.post(f"/auth/login_flow/{flow}", json=login)).json()["type"] == "create_entry"
