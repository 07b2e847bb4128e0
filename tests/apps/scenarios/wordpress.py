"""WordPress stores an upload, which needs both its database and its data directory."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked

MEDIA = "/wp-json/wp/v2/media"


def check_first_visit(app: App) -> None:
    browser = app.browser()
    assert "Hello world!" in checked(browser.get("/")).text
    assert browser.get("/wp-admin/install.php").status_code == 403
    assert "registration=disabled" in browser.get("/wp-login.php?action=register").url


def _administrator(app: App) -> Browser:
    browser = app.browser()
    checked(browser.post("/wp-login.php", data={"log": "admin", "pwd": app.password, "redirect_to": "/"}))
    browser.headers["X-WP-Nonce"] = checked(browser.get("/wp-admin/admin-ajax.php?action=rest-nonce")).text
    return browser


def write(app: App, text: str) -> None:
    checked(_administrator(app).post(MEDIA, files={"file": ("note.txt", text, "text/plain")}))


def read(app: App) -> str:
    browser = app.browser()
    return "".join(
        checked(browser.get(each["source_url"])).text for each in checked(browser.get(MEDIA)).json()
    )


def delete(app: App) -> None:
    browser = _administrator(app)
    for each in browser.get(MEDIA).json():
        checked(browser.delete(f"{MEDIA}/{each['id']}?force=true"))
        assert browser.get(each["source_url"]).status_code == 404


def send_mail(app: App) -> None:
    checked(app.browser().post("/wp-login.php?action=lostpassword", data={"user_login": "admin"}))
