"""Gitea stores a commit, which needs both its database and its data directory."""

from base64 import b64encode

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    assert 'name="db_type"' not in checked(app.browser().get("/")).text
    assert 'name="retype"' not in app.browser().get("/user/sign_up").text
    assert _call(app, "GET", "user").json()["is_admin"]


def _call(app: App, method: str, path: str, **body: object):
    return app.browser().request(method, f"/api/v1/{path}", json=body, auth=("admin", app.password))


def write(app: App, text: str) -> None:
    checked(_call(app, "POST", "user/repos", name="notes", auto_init=True))
    checked(_call(app, "POST", "repos/admin/notes/contents/note", content=b64encode(text.encode()).decode()))


def read(app: App) -> str:
    return _call(app, "GET", "repos/admin/notes/raw/note").text


def delete(app: App) -> None:
    checked(_call(app, "DELETE", "repos/admin/notes"))


def sign_in(app: App) -> str:
    browser = app.browser()
    app.authenticate(browser, browser.get("/user/oauth2/sso"))
    return checked(browser.get("/user/settings", allow_redirects=False)).text
