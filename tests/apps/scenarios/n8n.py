"""n8n stores an encrypted credential, and runs a workflow from a webhook."""

from tests.apps.app import App
from tests.apps.browser import Browser, checked
from tests.apps.wait import wait_until


def check_first_visit(app: App) -> None:
    visitor = app.browser()
    settings = checked(visitor.get("/rest/settings")).json()["data"]
    assert settings["userManagement"]["showSetupOnFirstLoad"] is False
    owner = {"email": "eve@example.org", "firstName": "Eve", "lastName": "Early", "password": "Password123"}
    assert visitor.post("/rest/owner/setup", json=owner).status_code == 400
    assert visitor.get("/rest/workflows").status_code == 401
    assert visitor.get("/metrics").status_code == 404


def write(app: App, text: str) -> None:
    owner = _log_in(app)
    login = {"name": "caller", "type": "httpBasicAuth", "data": {"user": text, "password": "secret"}}
    credential = checked(owner.post("/rest/credentials", json=login)).json()["data"]
    webhook = {
        "name": "Webhook",
        "type": "n8n-nodes-base.webhook",
        "typeVersion": 2,
        "position": [0, 0],
        "webhookId": text,
        "parameters": {"path": text, "authentication": "basicAuth", "responseMode": "lastNode"},
        "credentials": {"httpBasicAuth": {"id": credential["id"], "name": "caller"}},
    }
    draft = {"name": "echo", "nodes": [webhook], "connections": {}}
    workflow = checked(owner.post("/rest/workflows", json=draft)).json()["data"]
    version = {"versionId": workflow["versionId"]}
    checked(owner.post(f"/rest/workflows/{workflow['id']}/activate", json=version))
    url = f"{app.url}/webhook/{text}"
    wait_until(lambda: app.browser().get(url).status_code == 401)  # n8n activates in the background
    assert checked(app.browser().get(url, auth=(text, "secret"))).json()["webhookUrl"] == url


def read(app: App) -> str:
    owner = _log_in(app)
    return "".join(checked(owner.get(f"{path}?includeData=true")).text for path in _list_credentials(owner))


def delete(app: App) -> None:
    owner = _log_in(app)
    for path in _list_credentials(owner):
        checked(owner.delete(path))


def _list_credentials(owner: Browser) -> list[str]:
    credentials = checked(owner.get("/rest/credentials")).json()["data"]
    return [f"/rest/credentials/{each['id']}" for each in credentials]


def _log_in(app: App) -> Browser:
    browser, email = app.browser(), app.url.replace("https://", "admin@")
    checked(browser.post("/rest/login", json={"emailOrLdapLoginId": email, "password": app.password}))
    return browser
