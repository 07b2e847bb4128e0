"""A start-first update does not replace a working front page with a failing one."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration, SiteSpec
from gitmesh.core.model.front_page import FrontPage, PageResponse
from gitmesh.core.model.health import HttpCheck
from gitmesh.host.apply import start_first
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.reporting.conditions import apply_conditions
from gitmesh.host.runtimes.container_probe import probe_site
from tests.host.apply.converging_nodes import ID, SwitchingNode, reasons, version
from tests.host.sample_declaration import DATABASE, VALUES, rotated, with_assignment, with_container

pytestmark = pytest.mark.integration

SITE = SiteSpec("web", 80, "shop.example.org")
APP_IMAGE = version(1).assignments[ID].containers["web"].image
CACHE = ContainerSpec("docker.io/cache:1@sha256:3")
HANGS, CLOSES = "hangs", "closes"
Answer = int | str


class Page(ThreadingHTTPServer):
    """A container's web server. It gives its `answer` at `site`, and 404 elsewhere."""

    answer: Answer = 200
    site = SITE
    requests = 0


class _Handler(BaseHTTPRequestHandler):
    server: Page

    def do_GET(self) -> None:
        page = self.server
        page.requests += 1
        answer = page.answer if (self.headers["Host"], self.path) == (page.site.name, page.site.path) else 404
        if answer == HANGS:
            self.rfile.read()
        elif answer != CLOSES:
            self.send_response_only(int(answer))
            self.send_header("Content-Type", "text/html")
            self.end_headers()


class Shop:
    """A node whose `old` page serves version 1. The `new` page belongs to the free slot."""

    def __init__(self, node: SwitchingNode, old: Page, new: Page) -> None:
        self.node, self.old, self.new = node, old, new

    def request_site(self, filled: FilledAssignment, site: SiteSpec, limit: float) -> PageResponse | None:
        assert site.container in filled.containers and self.node.runtime.runs(ID, site.container)
        page = self.old if site.container == "web_a" else self.new
        check = HttpCheck(page.server_port, site.path, host=site.name)
        return probe_site(check, "127.0.0.1", 0.1 if page.answer == HANGS else limit)

    def specs(self, _: StateStore, bundle: str) -> Mapping[str, AssignmentSpec]:
        return self.node.declared[bundle].assignments

    def pull(self, number: int, now: int, declaration: Declaration | None = None) -> list[Reason]:
        self.node.summary = self.node.settle(number, declaration or release(number), now, self.node.values)
        return reasons(self.node.summary)

    @property
    def has_switched(self) -> bool:
        return self.node.runtime.serving == "web_b"


def release(number: int, site: SiteSpec | None = SITE) -> Declaration:
    return with_assignment(version(number), ID, site=site)


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    with ExitStack() as stack:
        pages = [stack.enter_context(Page(("127.0.0.1", 0), _Handler)) for _ in range(2)]
        for page in pages:
            threading.Thread(target=page.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(page.shutdown)
        made = Shop(SwitchingNode(tmp_path), *pages)
        stack.callback(made.node.root.close)
        monkeypatch.setattr(made.node.runtime, "request_site", made.request_site)
        monkeypatch.setattr(start_first, "load_specs_if_readable", made.specs)
        made.pull(1, 0)
        yield made


@pytest.mark.parametrize(
    ("old", "new"),
    [(200, 500), (302, 500), (404, 500), (200, 502), (200, 503), (200, HANGS), (200, CLOSES)],
)
def test_failing_page_is_rejected_while_the_old_one_works(shop: Shop, old: Answer, new: Answer) -> None:
    shop.old.answer, shop.new.answer = old, new
    assert shop.pull(2, 100) == shop.pull(2, 159) == [Reason.UPDATING]
    assert shop.pull(2, 160) == [Reason.ROLLED_BACK]
    (rejection,) = (each.condition for each in apply_conditions(release(2), shop.node.summary))
    assert rejection.lines == ("serve", "2")
    assert isinstance(new, str) or f"HTTP {new}" in rejection.message
    assert shop.pull(2, 900) == [Reason.ROLLED_BACK]
    assert shop.node.runtime.take() == ["start web_b", "stop web_b"]


@pytest.mark.parametrize("new", [200, 302, 401, 404, 501])
def test_page_that_answers_switches_without_a_request_to_the_old_one(shop: Shop, new: Answer) -> None:
    shop.new.answer = new
    assert (shop.pull(2, 100), shop.has_switched) == ([], True)
    assert (shop.old.requests, shop.new.requests) == (0, 1)


@pytest.mark.parametrize("old", [500, 503, HANGS, CLOSES])
@pytest.mark.parametrize("new", [500, HANGS])
def test_page_that_fails_in_both_blocks_nothing(shop: Shop, old: Answer, new: Answer) -> None:
    shop.old.answer, shop.new.answer = old, new
    assert (shop.pull(2, 100), shop.has_switched) == ([], True)


def test_page_may_warm_up_for_longer_than_a_short_health_timeout(shop: Shop) -> None:
    impatient = with_container(release(2), ID, "web", health={"tcp": 80, "within": "5s"})
    shop.new.answer = 500
    assert shop.pull(2, 100, impatient) == shop.pull(2, 130, impatient) == [Reason.UPDATING]
    shop.new.answer = 200
    assert (shop.pull(2, 140, impatient), shop.has_switched) == ([], True)


def test_first_request_alone_rejects_nothing(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def request_site(filled: FilledAssignment, site: SiteSpec, limit: float) -> PageResponse | None:
        shop.new.answer = 200 if shop.new.requests else HANGS
        return shop.request_site(filled, site, limit)

    monkeypatch.setattr(shop.node.runtime, "request_site", request_site)
    shop.node.make_unhealthy(2)
    assert shop.pull(2, 100) == [Reason.UPDATING]
    shop.node.make_unhealthy()
    assert (shop.pull(2, 160), shop.has_switched) == ([], True)


@pytest.mark.parametrize(
    ("before", "after", "switches"),
    [
        (None, CACHE, True),
        (None, replace(CACHE, image=APP_IMAGE), True),
        (CACHE, replace(CACHE, image="docker.io/cache:2@sha256:4"), True),
        (CACHE, replace(CACHE, command=("--password", "new")), True),
        (CACHE, CACHE, False),
        (CACHE, None, False),
    ],
)
def test_page_may_need_a_container_that_changes_after_the_switch(
    shop: Shop, before: ContainerSpec | None, after: ContainerSpec | None, switches: bool
) -> None:
    def with_cache(number: int, cache: ContainerSpec | None) -> Declaration:
        containers = {**release(number).assignments[ID].containers, **({"cache": cache} if cache else {})}
        return with_assignment(release(number), ID, containers=containers)

    shop.pull(1, 50, with_cache(1, before))
    shop.new.answer = 500
    shop.pull(2, 100, with_cache(2, after))
    assert shop.has_switched is switches


def test_secret_that_breaks_the_page_is_rejected_and_the_next_one_is_tried(shop: Shop) -> None:
    shop.new.answer, shop.node.values = 500, rotated(DATABASE, "a wrong password")
    shop.pull(1, 100)
    assert (shop.pull(1, 160), shop.has_switched) == ([Reason.ROLLED_BACK], False)
    shop.new.answer, shop.node.values = 200, VALUES
    assert shop.pull(1, 170) == []
    shop.node.values = rotated(DATABASE, "a wrong password")
    assert (shop.pull(1, 180), shop.has_switched) == ([], True)


@pytest.mark.parametrize("old", [200, 500])
@pytest.mark.parametrize("moved", [replace(SITE, name="store.example.org"), replace(SITE, path="/store/")])
def test_each_version_is_asked_at_its_own_address(shop: Shop, moved: SiteSpec, old: Answer) -> None:
    shop.old.answer, shop.new.answer, shop.new.site = old, 500, moved
    shop.pull(2, 100, release(2, moved))
    assert shop.has_switched is (old == 500)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (SITE, None),
        (replace(SITE, container="gone"), SITE),
        (SITE, replace(SITE, container="worker")),
    ],
)
def test_update_without_two_pages_to_compare_is_not_blocked(
    shop: Shop, before: SiteSpec | None, after: SiteSpec | None
) -> None:
    shop.pull(1, 50, release(1, before))
    shop.new.answer = 500
    assert (shop.pull(2, 100, release(2, after)), shop.has_switched) == ([], True)


def test_a_first_page_is_compared_with_the_old_container_too(shop: Shop) -> None:
    shop.pull(1, 50, release(1, None))
    shop.new.answer = 500
    assert (shop.pull(2, 100), shop.has_switched) == ([Reason.UPDATING], False)


def test_an_intended_error_switches(shop: Shop) -> None:
    shop.new.answer = 503
    maintenance = with_assignment(release(2), ID, front_page=FrontPage(status=503))
    assert (shop.pull(2, 100, maintenance), shop.has_switched) == ([], True)


def test_damaged_bundle_does_not_let_a_failing_page_through(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(start_first, "load_specs_if_readable", lambda *_: {})
    shop.new.answer = 500
    assert shop.pull(2, 100) == [Reason.UPDATING]


@pytest.mark.parametrize("error", [KeyboardInterrupt, ContainerError("podman failed")])
def test_interrupted_request_does_not_switch(shop: Shop, error: BaseException) -> None:
    shop.new.answer = 500
    with pytest.MonkeyPatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr(shop.node.runtime, "request_site", Mock(side_effect=error))
        shop.pull(2, 100)
    assert (shop.pull(2, 160), shop.has_switched) == ([Reason.ROLLED_BACK], False)


def test_restart_keeps_the_container_whose_page_works(shop: Shop) -> None:
    state = StateStore(shop.node.root)
    state.save_assignment(ID, replace(state.applied().assignments[ID], edited=("web_a",)))
    shop.new.answer = 500
    shop.pull(1, 100)
    assert (shop.pull(1, 160), shop.has_switched) == ([Reason.APPLY_FAILED], False)
    assert shop.pull(1, 170) == []
