"""ntfy delivers a message with an attachment, and stores a user's access to its topic."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked


def check_first_visit(app: App) -> None:
    visitor = app.browser()
    assert visitor.post("/alerts", data="hello").status_code == 403
    assert visitor.get("/alerts/json?poll=1").status_code == 403
    signup = visitor.post("/v1/account", json={"username": "eve", "password": "let me in"})
    assert signup.json()["code"] == 40022  # Sign-up is disabled.


def write(app: App, text: str) -> None:
    admin = _log_in(app)
    checked(admin.post("/v1/users", json={"username": "alice", "password": text}))
    checked(admin.put("/v1/users/access", json={"username": "alice", "topic": text, "permission": "read"}))
    checked(admin.put(f"/{text}?filename=note.txt", data=text))
    message = checked(admin.get(f"/{text}/json?poll=1", auth=("alice", text))).json()
    assert admin.get(message["attachment"]["url"]).text == text


def read(app: App) -> str:
    return checked(_log_in(app).get("/v1/users")).text


def delete(app: App) -> None:
    checked(_log_in(app).delete("/v1/users", json={"username": "alice"}))


def _log_in(app: App) -> Browser:
    browser = app.browser()
    browser.auth = ("admin", app.password)
    return browser
