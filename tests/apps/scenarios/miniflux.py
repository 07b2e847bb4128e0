"""Miniflux stores a category in PostgreSQL."""

from tests.apps.app import App
from tests.apps.browser import checked


def check_first_visit(app: App) -> None:
    visitor = app.browser()
    assert 'action="/login"' in checked(visitor.get("/")).text
    assert {each.secure for each in visitor.cookies} == {True}
    assert (
        app.browser().post("/v1/users", json={"username": "visitor", "password": "visitor"}).status_code
        == 401
    )


def _call(app: App, method: str, path: str = "", **body: str):
    return checked(
        app.browser().request(method, f"/v1/categories{path}", json=body, auth=("admin", app.password))
    )


def write(app: App, text: str) -> None:
    _call(app, "POST", title=text)


def read(app: App) -> str:
    return _call(app, "GET").text


def delete(app: App) -> None:
    _call(app, "DELETE", f"/{max(each['id'] for each in _call(app, 'GET').json())}")


def sign_in(app: App) -> str:
    browser = app.browser()
    app.authenticate(browser, browser.get("/oauth2/oidc/redirect"))
    return checked(browser.get("/settings", allow_redirects=False)).text
