"""Synapse stores an uploaded file, which needs both its database and its directory."""

import re

from tests.apps.app import App
from tests.apps.browser import Browser, checked

_CLIENT = "/_matrix/client/v3"


def check_first_visit(app: App) -> None:
    visitor = app.browser()
    for kind in ("user", "guest"):
        assert visitor.post(f"{_CLIENT}/register?kind={kind}", json={}).status_code == 403
    assert visitor.get("/_synapse/metrics").status_code == 404
    assert checked(visitor.get("/_matrix/key/v2/server")).json()["verify_keys"].keys() == {"ed25519:a_mesh"}


def write(app: App, text: str) -> None:
    checked(_log_in(app).post("/_matrix/media/v3/upload", data=text, headers={"Content-Type": "text/plain"}))


def read(app: App) -> str:
    admin, server = _log_in(app), app.url.removeprefix("https://")
    return "".join(
        checked(admin.get(f"/_matrix/client/v1/media/download/{server}/{each['media_id']}")).text
        for each in checked(admin.get(_uploads_path(app))).json()["media"]
    )


def delete(app: App) -> None:
    checked(_log_in(app).delete(_uploads_path(app)))


def sign_in(app: App) -> str:
    browser = app.browser()
    page = browser.get(f"{_CLIENT}/login/sso/redirect", params={"redirectUrl": "element://connect"})
    token = re.findall(r"loginToken=(\w+)", checked(app.authenticate(browser, page)).text)[0]
    answer = checked(browser.post(f"{_CLIENT}/login", json={"type": "m.login.token", "token": token}))
    return answer.json()["user_id"]


def _uploads_path(app: App) -> str:
    return f"/_synapse/admin/v1/users/@admin:{app.url.removeprefix('https://')}/media"


def _log_in(app: App) -> Browser:
    """Log in as the administrator. Synapse allows five logins in a row, counted since its start."""
    browser = app.browser()
    login = {"type": "m.login.password", "user": "admin", "password": app.password}
    answer = checked(browser.post(f"{_CLIENT}/login", json=login))
    browser.headers["Authorization"] = f"Bearer {answer.json()['access_token']}"
    return browser
