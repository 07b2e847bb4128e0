"""The sign-on provider stores a group."""

from tests.apps.app import App
from tests.apps.browser import checked
from tests.apps.sign_on import open_session, post


def check_first_visit(app: App) -> None:
    assert checked(app.browser().get("/")).url == f"{app.url}/user/login"
    assert 'name="retype"' not in app.browser().get("/user/sign_up").text
    assert checked(app.browser().get("/.well-known/openid-configuration")).json()["issuer"] == app.url


def write(app: App, text: str) -> None:
    team = {"team_name": "notes", "description": text, "permission": "read", "unit_1": "1"}
    checked(post(open_session(app), "/org/group/teams/new", **team))


def read(app: App) -> str:
    return open_session(app).get("/org/group/teams/notes").text


def delete(app: App) -> None:
    checked(post(open_session(app), "/org/group/teams/notes/delete"))
