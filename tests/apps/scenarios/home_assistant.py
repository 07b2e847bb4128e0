"""Home Assistant's onboarding is complete before its first visitor, and it stores a script."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked
from tests.apps.bundled import read_module
from tests.apps.wait import wait_until

SCRIPT = "/api/config/script/config/note"


def check_first_visit(app: App) -> None:
    assert app.browser().get("/api/onboarding").status_code == 404
    assert not checked(_administrator(app).get("/api/config")).json()["recovery_mode"]


def check_health(app: App) -> None:
    """The module's health check fails in recovery mode, although the interface works."""
    path = read_module(app.module)["containers"][app.module]["health"]["http"]["path"]
    settings = f"/var/lib/mesh/{app.module}/data/configuration.yaml"
    restart = f"systemctl restart hellas.{app.module}.{app.module}"
    visitor, owner = app.browser(), _administrator(app)

    app.site.sh(f"cp {settings} {settings}.valid; echo 'unclosed: [' > {settings}; {restart}")
    wait_until(lambda: (page := owner.get("/api/config")).ok and page.json()["state"] == "RUNNING")
    assert owner.get("/api/config").json()["recovery_mode"]
    assert not visitor.get(path, allow_redirects=False).ok

    app.site.sh(f"mv {settings}.valid {settings}; {restart}")
    wait_until(lambda: visitor.get(path, allow_redirects=False).ok)


def _administrator(app: App) -> Browser:
    browser = app.browser()
    client = {"client_id": f"{app.url}/"}
    start = {"handler": ["homeassistant", None], "redirect_uri": f"{app.url}/"}
    flow = checked(browser.post("/auth/login_flow", json=client | start)).json()["flow_id"]
    login = client | {"username": "admin", "password": app.password}
    code = checked(browser.post(f"/auth/login_flow/{flow}", json=login)).json()["result"]
    grant = client | {"grant_type": "authorization_code", "code": code}
    token = checked(browser.post("/auth/token", data=grant)).json()["access_token"]
    browser.headers["Authorization"] = f"Bearer {token}"
    return browser


def write(app: App, text: str) -> None:
    checked(_administrator(app).post(SCRIPT, json={"alias": text, "sequence": []}))


def read(app: App) -> str:
    return _administrator(app).get(SCRIPT).text


def delete(app: App) -> None:
    checked(_administrator(app).delete(SCRIPT))
