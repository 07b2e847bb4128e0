"""Node-RED stores a flow."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked


def check_first_visit(app: App) -> None:
    assert app.browser().get("/flows").status_code == 401
    assert app.browser().post("/flows", json=[]).status_code == 401


def write(app: App, text: str) -> None:
    checked(_log_in(app).post("/flows", json=[{"id": "first", "type": "tab", "label": text}]))


def read(app: App) -> str:
    return checked(_log_in(app).get("/flows")).text


def delete(app: App) -> None:
    checked(_log_in(app).delete("/flow/first"))


def _log_in(app: App) -> Browser:
    browser = app.browser()
    grant = {"client_id": "node-red-admin", "grant_type": "password", "scope": "*"}
    answer = checked(
        browser.post("/auth/token", data=grant | {"username": "admin", "password": app.password})
    )
    browser.headers["Authorization"] = f"Bearer {answer.json()['access_token']}"
    return browser
