"""Prometheus loads the alert rules and receives the metrics of pulls."""

import json
import re
import shlex
from typing import Any
from urllib.parse import urlencode

from tests.apps.app import App
from tests.apps.site import Site
from tests.apps.wait import wait_until


def prepare(site: Site) -> None:
    """Remove a setting that Debian's Prometheus 2 rejects, and whose effect is its default."""
    file = site.home / "modules/prometheus/module.yaml"
    file.write_text(re.sub(r" *fallback_scrape_protocol: .*\n", "", file.read_text()))


def call(site: Site, path: str) -> Any:
    """Call the API, with retries because a backup stops the container briefly."""
    locate = "address=$(podman port hellas.prometheus.prometheus 9090 2> /dev/null | grep .)"
    request = f"curl -fs http://$address/api/v1/{shlex.quote(path)}"
    script = f"for _ in {{1..120}}; do {locate} && {request} && exit; sleep 1; done; false"
    return json.loads(site.sh(script))["data"]


def query(site: Site, expression: str) -> list[Any]:
    return call(site, f"query?{urlencode({'query': expression})}")["result"]


def check_first_visit(app: App) -> None:
    assert app.url not in app.site.sh("gitmesh list --format json")
    (group,) = call(app.site, "rules")["groups"]
    assert "GitmeshNodeSilent" in [each["name"] for each in group["rules"]]
    wait_until(lambda: query(app.site, "gitmesh_last_pull_timestamp_seconds"))
