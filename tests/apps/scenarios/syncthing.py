"""Syncthing indexes a file in a shared folder."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked

_FOLDER = "/var/syncthing/notes"


def check_first_visit(app: App) -> None:
    # The CSRF token alone opens a Syncthing that has no password.
    visitor = _open_page(app.browser())
    assert visitor.get("/rest/config").status_code == 403
    assert visitor.get("/metrics").status_code == 403


def write(app: App, text: str) -> None:
    app.exec("syncthing", "mkdir", "-p", _FOLDER)
    checked(_log_in(app).post("/rest/config/folders", json={"id": "notes", "path": _FOLDER}))
    app.exec("syncthing", "touch", f"{_FOLDER}/{text}")


def read(app: App) -> str:
    admin = _log_in(app)
    checked(admin.post("/rest/db/scan?folder=notes"))
    return checked(admin.get("/rest/db/browse?folder=notes")).text


def delete(app: App) -> None:
    app.exec("syncthing", "sh", "-c", f"rm {_FOLDER}/*")


def _log_in(app: App) -> Browser:
    browser = app.browser()
    checked(browser.post("/rest/noauth/auth/password", json={"username": "admin", "password": app.password}))
    return _open_page(browser)


def _open_page(browser: Browser) -> Browser:
    """Load the start page, and send its CSRF token from now on."""
    checked(browser.get("/"))
    browser.headers.update({f"X-{name}": value for name, value in browser.cookies.items() if "CSRF" in name})
    return browser
