"""Gitea stores a commit and an LFS object, which need both its database and its data directory."""

from base64 import b64encode
from hashlib import sha256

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
    checked(_transfer_lfs_object(app, "upload", text.encode()))


def _transfer_lfs_object(app: App, operation: str, content: bytes):
    """Upload or download an object through the batch API, as git-lfs does."""
    browser, media_type = app.browser(), "application/vnd.git-lfs+json"
    pointer = {"oid": sha256(content).hexdigest(), "size": len(content)}
    batch = browser.post(
        "/admin/notes.git/info/lfs/objects/batch",
        json={"operation": operation, "objects": [pointer]},
        headers={"Accept": media_type, "Content-Type": media_type},
        auth=("admin", app.password),
    )
    action = checked(batch).json()["objects"][0]["actions"][operation]
    login = {"Authorization": action["header"]["Authorization"]}
    if operation == "upload":
        return browser.put(action["href"], headers=login, data=content)
    return browser.get(action["href"], headers=login)


def read(app: App) -> str:
    note = _call(app, "GET", "repos/admin/notes/raw/note")
    return _transfer_lfs_object(app, "download", note.content).text if note.ok else ""


def delete(app: App) -> None:
    checked(_call(app, "DELETE", "repos/admin/notes"))


def sign_in(app: App) -> str:
    browser = app.browser()
    app.authenticate(browser, browser.get("/user/oauth2/sso"))
    return checked(browser.get("/user/settings", allow_redirects=False)).text
