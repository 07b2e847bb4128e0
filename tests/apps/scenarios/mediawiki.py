"""MediaWiki stores an upload, which needs both its database and its directory."""

from base64 import b64decode
from typing import Any

from tests.apps.app import App
from tests.apps.browser import Browser, checked

_PIXEL = b64decode("R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7")


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert "Login required" in browser.get("/").text
    assert browser.get("/mw-config/index.php").status_code == 403
    assert "wpCreateaccount" not in browser.get("/wiki/Special:CreateAccount").text
    assert "wpCreateaccount" in _administrator(app).get("/wiki/Special:CreateAccount").text


def _administrator(app: App) -> Browser:
    browser = app.browser()
    checked(browser.submit(browser.get("/wiki/Special:UserLogin"), wpName="admin", wpPassword=app.password))
    return browser


def _call(browser: Browser, action: str, files: Any = None, **fields: str) -> Any:
    if action != "query":
        fields["token"] = _call(browser, "query", meta="tokens")["tokens"]["csrftoken"]
    result = checked(browser.post(f"/api.php?format=json&action={action}", data=fields, files=files)).json()
    assert action in result, result
    return result[action]


def write(app: App, text: str) -> None:
    _call(_administrator(app), "upload", {"file": ("Note.gif", _PIXEL + text.encode())}, filename="Note.gif")


def read(app: App) -> str:
    browser = _administrator(app)
    urls = [each["url"] for each in _call(browser, "query", list="allimages")["allimages"]]
    assert all(app.browser().get(each).status_code == 403 for each in urls)
    return "".join(checked(browser.get(each)).content.decode("latin-1") for each in urls)


def delete(app: App) -> None:
    _call(_administrator(app), "delete", title="File:Note.gif")


def send_mail(app: App) -> None:
    browser = _administrator(app)
    checked(browser.submit(browser.get("/wiki/Special:ChangeEmail"), wpNewEmail="admin@example.org"))
