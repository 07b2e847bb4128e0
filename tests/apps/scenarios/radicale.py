"""Radicale stores a contact for a user who was added with the module's script."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked

_USER, _PASSWORD = "alice", "correct horse"


def check_first_visit(app: App) -> None:
    for login, status in {None: 401, ("admin", "wrong"): 401, ("admin", app.password): 207}.items():
        assert app.browser().request("PROPFIND", "/admin/", auth=login).status_code == status


def write(app: App, text: str) -> None:
    app.enter(f"echo {_PASSWORD} | gitmesh exec radicale -- set-password {_USER}")
    card = f"BEGIN:VCARD\r\nVERSION:3.0\r\nUID:friend\r\nFN:{text}\r\nN:{text};;;;\r\nEND:VCARD\r\n"
    checked(_log_in(app).put(f"/{_USER}/contacts/", data=card, headers={"Content-Type": "text/vcard"}))


def read(app: App) -> str:
    return checked(_log_in(app).get(f"/{_USER}/contacts/")).text


def delete(app: App) -> None:
    checked(_log_in(app).delete(f"/{_USER}/contacts/friend.vcf"))


def _log_in(app: App) -> Browser:
    browser = app.browser()
    browser.auth = (_USER, _PASSWORD)
    return browser
