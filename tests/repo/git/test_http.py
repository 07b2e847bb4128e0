"""HTTP remotes with credentials stored in a file."""

from __future__ import annotations

import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.host.node.installation import CREDENTIALS, Installation
from gitmesh.repo.git.objects import write_commit
from gitmesh.repo.git.ref_listing import listing_arguments, traced_refs
from gitmesh.repo.git.run import ResourceLimits, run_git
from gitmesh.repo.git.transport import Access, RemoteError, Update, fetch, init_bare, push, remote_refs
from gitmesh.trust.keys import InvalidKeyError
from tests.repo.http_server import serve

LOGIN = "athens:GMCANARY-token"
REF = "refs/gitmesh/report/athens"


@pytest.fixture
def address(tmp_path: Path) -> Iterator[str]:
    init_bare(tmp_path / "mesh.git")
    (tmp_path / "mesh.git/config").open("a").write("[http]\n\treceivepack = true\n")
    with serve(tmp_path, LOGIN) as found:
        yield found


@pytest.fixture
def node(tmp_path: Path, address: str) -> Iterator[Installation]:
    """Yield a node that has credentials for the test server."""
    url = f"http://{address}/mesh.git"
    file = tmp_path / "root" / CREDENTIALS
    file.parent.mkdir(parents=True)
    file.write_text(f"http://{LOGIN}@{address}\n")
    file.chmod(0o600)
    yield Installation(tmp_path / "root", "athens", url, url, "0" * 64)
    file.unlink()


@pytest.mark.rule("C6", "C10")
def test_node_authenticates_with_stored_credentials(node: Installation, tmp_path: Path) -> None:
    access = replace(node.access(), plain_http=True)
    own = tmp_path / "own.git"
    init_bare(own)
    commit = write_commit(own, {"report.json": b"{}"}, [], message="x", when=1, author="athens")
    push(own, node.mailbox, [Update(REF, commit)], access=access)
    assert remote_refs(node.origin, access=access) == fetch(own, node.origin, [REF], access=access)
    listing = run_git(listing_arguments(node.origin, [REF]), node.origin, own, ResourceLimits(), access)
    assert traced_refs(listing.stderr, [REF]) == {REF: commit} and "GMCANARY" not in listing.stderr
    for wrong in (Access(plain_http=True), replace(access, credentials=tmp_path / "nothing")):
        with pytest.raises(RemoteError) as caught:
            fetch(own, node.origin, [REF], access=wrong)
        assert "GMCANARY" not in str(caught.value)


@pytest.mark.rule("C6")
def test_rejected_credentials_are_not_erased(node: Installation, tmp_path: Path) -> None:
    """Git's own helper would erase the password, so a brief server fault would lock nodes out."""
    file = node.root / CREDENTIALS
    own = tmp_path / "own.git"
    init_bare(own)
    wrong = file.read_text().replace("token", "old-token")
    file.write_text(wrong)
    with pytest.raises(RemoteError):
        fetch(own, node.origin, [REF], access=replace(node.access(), plain_http=True))
    assert file.read_text() == wrong


@pytest.mark.rule("S56", "C10")
def test_credentials_that_others_may_read_are_refused_with_the_fix(node: Installation) -> None:
    file = node.root / CREDENTIALS
    file.chmod(0o640)
    with pytest.raises(InvalidKeyError, match="readable by other users") as caught:
        node.access()
    assert caught.value.fix == f"chmod 600 {file}"


@pytest.mark.rule("C10")
def test_user_credential_helper_is_used(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The user's credential helper is queried but never updated, even if it is clone-local."""
    url, own, clone = f"http://{address}/mesh.git", tmp_path / "own.git", tmp_path / "clone"
    init_bare(own)
    monkeypatch.setenv("HOME", str(tmp_path))
    subprocess.run(["git", "init", "-q", clone], check=True)
    access = Access(helpers=clone, plain_http=True)
    with pytest.raises(RemoteError):
        remote_refs(url, access=access)
    asked, login = tmp_path / "asked", tmp_path / "login"
    login.write_text("username={}\npassword={}\n".format(*LOGIN.split(":")))
    helper = f'!f() {{ echo "$1" >>{asked}; cat {login}; }}; f'
    subprocess.run(["git", "-C", clone, "config", "credential.helper", helper], check=True)
    assert remote_refs(url, access=access) == fetch(own, url, ["refs/heads/*"], access=access) == {}
    assert set(asked.read_text().split()) == {"get"}
    login.unlink()
    clone.rename(tmp_path / "elsewhere")
    (tmp_path / ".gitconfig").write_text(f"[credential]\n\thelper = store --file={tmp_path}/kept\n")
    (tmp_path / "kept").write_text(f"http://{LOGIN}@{address}\n")
    assert remote_refs(url, access=replace(access, helpers=tmp_path)) == {}
    (tmp_path / "kept").unlink()


@pytest.fixture
def user_config(tmp_path, monkeypatch):
    """The path of the user's git configuration, with no network settings in the environment."""
    for name in ("http_proxy", "https_proxy", "no_proxy", "git_ssl_cainfo"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    return tmp_path / "gitconfig"


def test_configured_certificate_authority_is_trusted(tmp_path, user_config, monkeypatch):
    key, certificate = tmp_path / "key.pem", tmp_path / "ca.pem"
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*request.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    init_bare(tmp_path / "mesh.git")
    with serve(tmp_path, "user:password", tls) as address:
        url = f"https://user:password@{address}/mesh.git"
        user_config.write_text("[http]\nsslVerify = false\n")
        with pytest.raises(RemoteError):
            remote_refs(url)
        for section in ("http", f'http "https://{address}"'):
            user_config.write_text(f"[{section}]\nsslCAInfo = {certificate}\n")
            assert remote_refs(url) == {}
        user_config.unlink()
        monkeypatch.setenv("GIT_SSL_CAINFO", str(certificate))
        assert remote_refs(url) == {}


def test_configured_proxy_is_used_unless_the_repository_overrides_it(tmp_path, user_config):
    init_bare(tmp_path / "mesh.git")
    url, own_config = "http://user:password@127.0.0.1:1/mesh.git", tmp_path / "own.config"
    with serve(tmp_path, "user:password") as proxy:
        user_config.write_text(f"[http]\nproxy = http://{proxy}\n")
        assert remote_refs(url, access=Access(plain_http=True)) == {}
        own_config.write_text("[http]\nproxy =\n")
        with pytest.raises(RemoteError):
            remote_refs(url, access=Access(plain_http=True, config=own_config))
