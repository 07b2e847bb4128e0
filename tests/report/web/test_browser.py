"""The overview in Chromium."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.overview.serve import OverviewServer
from gitmesh.app.overview.write import write_site
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import NodeStatus
from gitmesh.report.web.model import MeshSnapshot
from gitmesh.report.web.pages import SiteRenderer
from tests.real import require
from tests.report.web.conftest import MARKUP

pytestmark = [pytest.mark.real, pytest.mark.system]
PAGES = ("index.html", "services/gitea@athens.html", "nodes/athens.html", "deploys/2.html")


class Browser:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def call(self, *arguments: object) -> Any:
        print(json.dumps(arguments), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def evaluate(self, expression: str) -> Any:
        return self.call("execute_script", f"const $ = (s) => document.querySelector(s); return {expression}")

    def wait_until_visible(self, selector: str) -> None:
        """Fail after WebDriver's script timeout of 30 seconds."""
        self.evaluate(
            f"new Promise((done) => setInterval(() => $('{selector}')?.offsetHeight && done(), 100))"
        )

    def search(self, text: str) -> None:
        self.evaluate("$('#search-services').focus(), $('#search-services').select()")
        self.call("execute_cdp_cmd", "Input.insertText", {"text": text})

    def visible_services(self) -> list[str]:
        return self.evaluate(
            "[...$('#services tbody').rows].filter((r) => r.offsetHeight).map((r) => r.dataset.name)"
        )

    def take_requests(self) -> set[str]:
        events = (json.loads(each["message"])["message"] for each in self.call("get_log", "performance"))
        return {e["params"]["request"]["url"] for e in events if e["method"] == "Network.requestWillBeSent"}


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    has_selenium = Path("/usr/lib/python3/dist-packages/selenium").exists()
    require(shutil.which("chromedriver") and has_selenium, "Chromium or Selenium is not installed")
    command = ["/usr/bin/python3", Path(__file__).with_name("chromium.py")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield Browser(process)


@pytest.fixture(params=["file", "sub-path", "serve"])
def base(request: pytest.FixtureRequest, server: OverviewServer, tmp_path: Path) -> Iterator[str]:
    """The site's URL for each way of publishing it."""
    write_site(tmp_path / "ops/mesh", SiteRenderer(server.site.snapshot).render_all())
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as web:
        Thread(target=web.serve_forever, args=(0.01,), daemon=True).start()
        yield {
            "file": f"{tmp_path.as_uri()}/ops/mesh/",
            "sub-path": f"http://127.0.0.1:{web.server_port}/ops/mesh/",
            "serve": server.url,
        }[request.param]
        web.shutdown()


def test_pages_show_markup_as_text_and_load_only_their_own_files(browser: Browser, base: str) -> None:
    phone = {"width": 360, "height": 700, "deviceScaleFactor": 1, "mobile": False}
    browser.call("execute_cdp_cmd", "Emulation.setDeviceMetricsOverride", phone)
    browser.call("get", "about:blank")
    browser.take_requests()
    browser.call("get_log", "browser")
    for page in PAGES:
        browser.call("get", base + page)
        text = browser.evaluate("document.body.innerText")
        assert MARKUP in text and "\u202e" not in text
        assert browser.evaluate("!$('#injected') && document.documentElement.scrollWidth <= innerWidth")
    assert browser.take_requests() == {
        base + each for each in (*PAGES, "overview.css", "overview.js", "overview.svg")
    }
    assert browser.call("get_log", "browser") == []
    browser.evaluate(
        "document.head.append(Object.assign(document.createElement('script'), {text: 'ran = 1'}))"
    )
    assert browser.evaluate("window.ran") is None, "the policy must block inline scripts"


def test_long_list_is_searchable_and_old_data_is_flagged(
    browser: Browser, snapshot: MeshSnapshot, tmp_path: Path
) -> None:
    status = snapshot.overview.status
    more = [NodeStatus(f"n{each}", assignments={f"wiki@n{each}": "applied"}) for each in range(40)]
    overview = Overview.of(replace(status, nodes=[*status.nodes, *more], now=1_700_000_000))
    write_site(tmp_path, SiteRenderer(replace(snapshot, overview=overview)).render_all())
    browser.call("get", (tmp_path / "index.html").as_uri())
    browser.wait_until_visible("#outdated")
    assert len(browser.visible_services()) == 25
    browser.search("N9 wiki")
    assert browser.visible_services() == ["wiki@n9"]
    browser.search("wiki")
    browser.evaluate("$('#more-services').click()")
    assert len(browser.visible_services()) == 40


def test_open_page_reports_failures_and_keeps_the_search(browser: Browser, server: OverviewServer) -> None:
    browser.call("get", server.url)
    browser.search("gitea")
    server.refresh(mock.Mock(side_effect=CommandError(MARKUP)))
    browser.wait_until_visible("#refresh-failed")
    assert MARKUP in browser.evaluate("$('#refresh-failed').innerText")
    browser.call("execute_cdp_cmd", "Input.insertText", {"text": "@athens"})
    assert browser.evaluate("$('#search-services').value") == "gitea@athens"
    assert browser.visible_services() == ["gitea@athens"]
    server.shutdown()
    server.server_close()
    browser.wait_until_visible("#disconnected")


def test_colours_follow_the_preferred_scheme(browser: Browser, server: OverviewServer) -> None:
    browser.call("get", server.url)
    for scheme, dark, light in (("dark", "backgroundColor", "color"), ("light", "color", "backgroundColor")):
        media = {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
        browser.call("execute_cdp_cmd", "Emulation.setEmulatedMedia", media)
        channels = "getComputedStyle(document.body).{}.match(/[0-9]+/g).map(Number)"
        assert max(browser.evaluate(channels.format(dark))) < 64
        assert min(browser.evaluate(channels.format(light))) > 192
