"""Lookups in a registry that limits anonymous clients, or cannot list some repositories."""

import json
import re
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from gitmesh.app.images.newest import look_up_newest
from gitmesh.app.images.updates import module_images
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.mesh import Registry
from gitmesh.images import registry
from gitmesh.trust.secret import Secret
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import OCI, confine_skopeo, describe_blob
from tests.real import require

pytestmark = pytest.mark.real

CONFIG = json.dumps({"architecture": "amd64", "os": "linux", "config": {}}).encode()
MANIFEST = {"schemaVersion": 2, "config": describe_blob(CONFIG, "config"), "layers": []}
PHOTOS = "modules/photos/module.yaml"
MODULE = """\
module: photos
about: A gallery.
containers:
  server: {image: 'docker.io/photos/server:1.0@DIGEST', versions: {from: '1', to: '1'}}
  worker: {image: 'docker.io/photos/worker:1.0@DIGEST', versions: {from: '1', to: '1'}}
  cache: {image: 'docker.io/library/cache:8.0@DIGEST', versions: {from: '8', to: '8'}}
""".replace("DIGEST", f"sha256:{'a' * 64}")


class Hub(BaseHTTPRequestHandler):
    """Like Docker Hub, it gives a token to everybody. `server.failures` maps parts of paths to statuses."""

    def do_GET(self):
        self.server.paths.append(self.path)
        failure = next((code for part, code in self.server.failures.items() if part in self.path), None)
        authorization = self.headers.get("Authorization")
        if self.path == "/v2/":
            self.respond(401, {})
        elif self.path.startswith("/token"):
            self.respond(200, {"token": "member" if authorization else "anonymous"})
        elif failure == 429 and authorization == "Bearer anonymous":
            self.respond(429, {"errors": [{"code": "TOOMANYREQUESTS", "message": "come back later"}]})
        elif failure not in (None, 429):
            self.respond(failure, {})
        elif self.path.endswith("/tags/list"):
            self.respond(200, {"tags": ["1.0", "1.1", "8.0", "8.1"]})
        else:
            self.respond(200, json.loads(CONFIG) if "/blobs/" in self.path else MANIFEST)

    def respond(self, status, document):
        self.send_response(status)
        self.send_header("Content-Type", f"{OCI}.manifest.v1+json" if status == 200 else "application/json")
        self.send_header("Retry-After", "0")
        self.send_header("WWW-Authenticate", f'Bearer realm="http://{self.server.address}/token"')
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def handle(self):
        if self.rfile.peek(1).startswith(b"G"):  # skopeo tries TLS first
            super().handle()


@pytest.fixture
def hub(tmp_path, monkeypatch):
    require(not registry.why_unavailable({}), "no skopeo")
    with ThreadingHTTPServer(("127.0.0.1", 0), Hub) as server:
        server.address, server.paths, server.failures = f"127.0.0.1:{server.server_port}", [], {}
        Thread(target=server.serve_forever, args=(0.01,)).start()
        confine_skopeo(tmp_path, f'[[registry]]\nlocation = "{server.address}"\ninsecure = true\n')
        monkeypatch.setenv("HOME", str(tmp_path))
        yield server
        server.shutdown()


def test_limited_lookup_uses_the_login_or_names_the_fix(hub):
    hub.failures["/shop/"] = 429
    with_login = registry.RegistryWithLogin(hub.address, "hub-login", login=lambda: Secret(b"ada:token"))
    assert registry.inspect("docker.io/a/shop:1.0", {"docker.io": with_login}).architectures == ("amd64",)
    assert "1.1" in registry.tags("docker.io/a/shop", {"docker.io": with_login})
    with pytest.raises(registry.RateLimitError) as raised:
        registry.inspect("docker.io/a/shop:1.0", {"docker.io": Registry(hub.address)})
    assert raised.value.command == f"skopeo login {hub.address}"


@pytest.mark.parametrize("name", ["denied", "unauthorized", "toomanyrequests"])
def test_image_name_is_not_taken_for_the_cause(hub, name):
    hub.failures["/manifests/"] = 404
    image, registries = f"docker.io/{name}/{name}:{name}", {"docker.io": Registry(hub.address)}
    with pytest.raises(registry.MissingImageError):
        registry.inspect(image, registries)
    assert not registry.needs_login(image, registries)


@pytest.mark.parametrize(
    ("failing", "expected"),
    [
        ("/worker/tags/", {"server": "1.1", "worker": "1.1", "cache": "8.1"}),
        ("/server/tags/", {"cache": "8.1"}),
        ("/worker/manifests/1.1", {"cache": "8.1"}),
        ("/cache/tags/", {"server": "1.1", "worker": "1.1"}),
    ],
)
def test_failed_lookup_keeps_only_the_images_of_its_release(hub, world, failing, expected):
    hub.failures[failing] = 500
    world.write(PHOTOS, MODULE)
    world.edit("mesh.yaml", ["registries"], {"docker.io": {"mirror": hub.address}})
    checkout, is_complete = open_mesh(world.mesh), len(expected) == 3

    found, warnings = look_up_newest(checkout, list(module_images(checkout, ["photos"])), print)
    assert {each.line.keys[1]: each.tag for each in found.updates} == expected
    assert len(warnings) == (0 if is_complete else 1)
    assert sum(each.endswith("/tags/list") for each in hub.paths) == 2

    done = gitmesh("image", "update", "photos", "--repo", world.mesh)
    assert done.exit_code == (0 if is_complete else 1), done.output
    written = dict(re.findall(r"/(\w+):([\d.]+)@", (world.mesh / PHOTOS).read_text()))
    assert written == {"server": "1.0", "worker": "1.0", "cache": "8.0"} | expected
