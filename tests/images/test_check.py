"""Tag lists from a registry that paginates, stalls or limits its clients."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from gitmesh.core.model.mesh import Registry
from gitmesh.images import registry
from gitmesh.images.check import find_newer_images
from gitmesh.images.update import image_lines
from tests.images.local_registry import confine_skopeo
from tests.real import require

pytestmark = pytest.mark.real


class TagPages(BaseHTTPRequestHandler):
    def do_GET(self):
        path, _, last = self.path.partition("?last=")
        first = int(last or 0)
        self.send_response(429 if "limited" in path else 200)
        self.send_header("Retry-After", "0")
        if first < 2900 or "endless" in path:
            self.send_header("Link", f'<{path}?last={first + 100}>; rel="next"')
        self.end_headers()
        self.wfile.write(json.dumps({"tags": [f"1.{first + each}" for each in range(100)]}).encode())

    def handle(self):
        if self.rfile.peek(1).startswith(b"G"):  # skopeo tries TLS first
            super().handle()


@pytest.fixture
def registries(tmp_path, monkeypatch):
    require(not registry.why_unavailable({}), "no skopeo")
    with ThreadingHTTPServer(("127.0.0.1", 0), TagPages) as server:
        Thread(target=server.serve_forever).start()
        address = f"127.0.0.1:{server.server_port}"
        confine_skopeo(tmp_path, f'[[registry]]\nlocation = "{address}"\ninsecure = true\n')
        monkeypatch.setenv("HOME", str(tmp_path))
        yield {"docker.io": Registry(address)}
        server.shutdown()


def test_reads_all_pages_and_stops_at_a_rate_limit(registries):
    containers = {name: {"image": f"{name}:1.0@sha256:{'a' * 64}"} for name in ("long", "limited", "later")}
    lines = image_lines("modules/notes/module.yaml", {"containers": containers})
    found = [(each.update, bool(each.problem)) for each in find_newer_images(lines, registries, ())]
    assert found == [("1.2999", False), (None, True), (None, True)]


def test_a_listing_ends_at_its_timeout(registries):
    with pytest.raises(registry.RegistryError):
        registry.tags("docker.io/library/endless", registries, timeout=1)
