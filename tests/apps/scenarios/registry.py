"""The registry stores an image, and loses it to the clean-up once it is old."""

from __future__ import annotations

import json
from typing import Any

from tests.apps.app import App
from tests.apps.browser import Browser, checked
from tests.images.local_registry import OCI, describe_blob

AGE_IMAGES = "find /var/lib/registry/docker -type f -exec touch -t 202001010000 {} +"


def check_first_visit(app: App) -> None:
    for login, status in {None: 401, ("push", "wrong"): 401, ("push", app.password): 200}.items():
        assert app.browser().get("/v2/", auth=login).status_code == status


def write(app: App, text: str) -> None:
    push_image(_log_in(app), text, text)


def read(app: App) -> str:
    return _log_in(app).get("/v2/team/shop/tags/list").text


def delete(app: App) -> None:
    app.exec("registry", *AGE_IMAGES.split())
    app.site.sh("systemctl start hellas.registry.clean.job")


def push_image(client: Browser, tag: str, content: str) -> dict[str, Any]:
    """Push an image whose only blob is `content`, and return its descriptor."""
    config = describe_blob(content.encode(), "config")
    upload = checked(client.post("/v2/team/shop/blobs/uploads/")).headers["Location"]
    checked(client.put(upload, params={"digest": config["digest"]}, data=content))
    return push_manifest(client, tag, "manifest", config=config, layers=[])


def push_manifest(client: Browser, tag: str, kind: str, **fields: Any) -> dict[str, Any]:
    media_type = f"{OCI}.{kind}.v1+json"
    blob = json.dumps({"schemaVersion": 2, "mediaType": media_type, **fields}).encode()
    checked(client.put(f"/v2/team/shop/manifests/{tag}", data=blob, headers={"Content-Type": media_type}))
    return describe_blob(blob, kind)


def _log_in(app: App) -> Browser:
    browser = app.browser()
    browser.auth = ("push", app.password)
    return browser
