"""`releases: pip` installs from private indexes, using real pip and a local web server."""

import os
import threading
from functools import partial
from hashlib import sha256
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from zipfile import ZipFile

import pytest

from gitmesh.build_info import LOCK_FILE
from gitmesh.host.pull.release_install import BrokenReleaseError, install_release

pytestmark = pytest.mark.system

GENUINE = {"gitmesh/_assets/mesh-repo-template/mesh.yaml": ""}


def publish(index, name, version, files, metadata=""):
    wheel = index / name / f"{name}-{version}-py3-none-any.whl"
    wheel.parent.mkdir(parents=True, exist_ok=True)
    info = f"{name}-{version}.dist-info"
    with ZipFile(wheel, "w") as archive:
        archive.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{metadata}"
        )
        archive.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{info}/RECORD", "")
        for path, text in files.items():
            archive.writestr(path, text)
    return sha256(wheel.read_bytes()).hexdigest()


def installed(tmp_path):
    return {each.name for each in tmp_path.glob("venv/lib/*/site-packages/*")}


@pytest.fixture
def server(tmp_path, monkeypatch):
    """Serve the indexes `private` and `mirror`. As pip's proxy, record attempts to reach any other."""
    digest = publish(tmp_path / "mirror", "library", "1", {})
    publish(tmp_path / "mirror", "library", "2", {})
    publish(tmp_path / "mirror", "gitmesh", "9.0", {"unrelated.py": ""})
    lock = {LOCK_FILE: f"library==1 --hash=sha256:{digest}\n"}
    publish(tmp_path / "private", "gitmesh", "9.0", GENUINE | lock, "Requires-Dist: library\n")

    class Handler(SimpleHTTPRequestHandler):
        def do_CONNECT(self):
            self.server.outside.append(self.path)
            self.send_error(403)

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=tmp_path)) as server:
        server.outside, server.url = [], f"http://127.0.0.1:{server.server_port}"
        for name in [each for each in os.environ if each.startswith("PIP_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
        monkeypatch.setenv("https_proxy", server.url)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(("main", "extra"), [("private", "mirror"), ("mirror", "private")])
def test_private_release_is_installed_with_locked_dependencies(server, tmp_path, monkeypatch, main, extra):
    config = tmp_path / "pip.conf"
    config.write_text(f"[install]\nindex-url = {server.url}/{main}\nextra-index-url = {server.url}/{extra}\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(config))
    install_release(tmp_path / "venv", "9.0", "pip")
    assert {"gitmesh", "library-1.dist-info"} <= installed(tmp_path)
    assert "unrelated.py" not in installed(tmp_path) and server.outside == []


@pytest.mark.parametrize("index", ["default", "public", "mirror"])
def test_public_package_is_never_installed(server, tmp_path, monkeypatch, index):
    from pip._internal.models.index import PyPI

    if index != "default":
        monkeypatch.setenv(
            "PIP_EXTRA_INDEX_URL", PyPI.simple_url if index == "public" else f"{server.url}/mirror"
        )
    with pytest.raises(BrokenReleaseError):
        install_release(tmp_path / "venv", "9.0", "pip")
    assert "unrelated.py" not in installed(tmp_path) and server.outside == []


def test_replaced_dependency_is_refused(server, tmp_path, monkeypatch):
    publish(tmp_path / "mirror", "library", "1", {"replaced.py": ""})
    monkeypatch.setenv("PIP_INDEX_URL", f"{server.url}/mirror")
    monkeypatch.setenv("PIP_EXTRA_INDEX_URL", f"{server.url}/private")
    with pytest.raises(BrokenReleaseError, match="HASHES"):
        install_release(tmp_path / "venv", "9.0", "pip")
    assert not {"gitmesh", "replaced.py"} & installed(tmp_path)
