"""pgAdmin stores a server group."""

import re

from requests import Response

from tests.apps.app import App
from tests.apps.browser import Browser, checked

_GROUPS = "/browser/server_group/obj/"


def check_first_visit(app: App) -> None:
    visitor = app.browser()
    assert checked(visitor.get("/browser/")).url.startswith(f"{app.url}/login")
    assert visitor.get("/register").status_code in (401, 404)


def write(app: App, text: str) -> None:
    checked(_log_in(app).post(_GROUPS, json={"name": text}))


def read(app: App) -> str:
    return checked(_log_in(app).get(_GROUPS)).text


def delete(app: App) -> None:
    admin = _log_in(app)
    newest = max(each["id"] for each in checked(admin.get(_GROUPS)).json())
    checked(admin.delete(f"{_GROUPS}{newest}"))


def sign_in(app: App) -> str:
    browser = app.browser()
    checked(app.authenticate(browser, _submit_login(browser, oauth2_button="sso")))
    return checked(browser.get("/user_management/current_user.js")).text


def _submit_login(browser: Browser, **fields: str) -> Response:
    """Post the login form, which the page builds with JavaScript."""
    page = checked(browser.get("/login"))
    fields["csrf_token"] = re.findall(r'"csrfToken": "([^"]+)', page.text)[0]
    return checked(browser.post("/authenticate/login", data=fields, headers={"Referer": page.url}))


def _log_in(app: App) -> Browser:
    browser, email = app.browser(), app.url.replace("https://", "admin@")
    page = _submit_login(browser, email=email, password=app.password, internal_button="Login")
    script = checked(browser.get("/browser/js/utils.js")).text
    token = re.findall(r"\['csrf_token'\] = '([^']+)", script)[0]
    browser.headers.update({"X-pgA-CSRFToken": token, "Referer": page.url})
    return browser
