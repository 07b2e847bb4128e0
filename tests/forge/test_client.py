"""URLs, tokens, network settings and HTTP errors."""

from __future__ import annotations

import os
import ssl
import subprocess
import time
from pathlib import Path

import pytest

from gitmesh.forge.client import ForgeError, ForgeProblem
from gitmesh.forge.connect import normalise_url, open_forge
from gitmesh.forge.tokens import find_token
from tests.forge.mock_forges import TOKEN, MockForge, Response, running_mock


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        ((401, {"message": f"\x1b[2J{TOKEN} expired"}, {}), ForgeProblem.BAD_TOKEN),
        ((403, {"error": "insufficient_scope"}, {}), ForgeProblem.FORBIDDEN),
        ((403, {"message": "API rate limit exceeded"}, {}), ForgeProblem.RATE_LIMITED),
        ((429, b"", {"Retry-After": "0"}), ForgeProblem.RATE_LIMITED),
        ((502, b"<html>", {}), ForgeProblem.UNAVAILABLE),
        ((200, b"<html>", {}), ForgeProblem.INVALID),
    ],
)
def test_errors_are_typed_and_safe_to_print(
    mock: MockForge, response: Response, problem: ForgeProblem
) -> None:
    mock.overrides["/user"] = response
    with pytest.raises(ForgeError) as caught:
        open_forge("github", f"{mock.url}/a/b", TOKEN).user()
    assert caught.value.problem is problem
    assert not any(each in caught.value.message for each in (TOKEN, "\x1b"))


def test_a_short_rate_limit_is_waited_out(mock: MockForge, monkeypatch: pytest.MonkeyPatch) -> None:
    delays: list[float] = []
    monkeypatch.setattr(time, "sleep", delays.append)
    mock.overrides[0] = (429, b"", {"Retry-After": "7"})
    assert open_forge("github", f"{mock.url}/a/b", TOKEN).user() == "operator"
    assert 7 in delays


def test_redirects_and_page_links_do_not_receive_the_token(mock: MockForge) -> None:
    forge = open_forge("github", f"{mock.url}/a/b", TOKEN)
    with running_mock("github") as other:
        target = f"{other.url}/api/v3/user/keys"
        mock.overrides = {
            0: (302, b"", {"Location": target}),
            1: (200, [1], {"Link": f'<{target}>; rel="next"'}),
        }
        with pytest.raises(ForgeError):
            forge.user()
        assert list(forge.api.paginate("/user/keys")) == [1]
    assert other.requests == []


def test_the_certificate_authority_of_git_is_used(
    mock: MockForge, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=forge -addext"
    subprocess.run([*command.split(), "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    mock.socket = context.wrap_socket(mock.socket, server_side=True)
    url = f"https://127.0.0.1:{mock.server_port}/a/b"
    with pytest.raises(ForgeError, match="CERTIFICATE_VERIFY_FAILED"):
        open_forge("github", url, TOKEN).user()
    monkeypatch.setenv("GIT_SSL_CAINFO", str(tmp_path / "cert"))
    assert open_forge("github", url, TOKEN).user() == "operator"


def test_the_proxy_of_git_is_used(mock: MockForge, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", {"PATH": os.environ["PATH"], "HOME": str(tmp_path)})
    with running_mock("github") as proxy:
        (tmp_path / ".gitconfig").write_text(f'[http "{mock.url}"]\nproxy = {proxy.url}\n')
        proxy.prefix, proxy.user = mock.url + mock.prefix, "proxied"
        assert open_forge("github", f"{mock.url}/a/b", TOKEN).user() == "proxied"


@pytest.mark.parametrize(
    "url",
    [
        "git@example.org:a/b",
        "https://example.org/a",
        f"https://{TOKEN}@example.org/a/b",
        "https://example.org/a/../b",
        "https://example.org/a/b?c",
        "https://example.org:99999/a/b",
        "https://[/a/b",
        "https://github.com/a/b/tree/main",
    ],
)
def test_invalid_urls_are_rejected(url: str) -> None:
    with pytest.raises(ForgeError) as caught:
        normalise_url(url)
    assert TOKEN not in caught.value.message


@pytest.mark.parametrize(
    ("kind", "url", "api"),
    [
        ("github", "https://GitHub.com/a/b/", "https://api.github.com/repos/a/b"),
        ("github", "https://acme.ghe.com/a/b", "https://api.acme.ghe.com/repos/a/b"),
        ("gitea", "https://example.org/git/a/b", "https://example.org/git/api/v1/repos/a/b"),
    ],
)
def test_api_addresses(kind: str, url: str, api: str) -> None:
    forge = open_forge(kind, url, TOKEN)
    assert forge.api.url + forge.path == api


@pytest.mark.parametrize(
    ("kind", "program", "script"),
    [
        ("github", "gh", 'echo "$4"'),
        ("gitlab", "glab", 'echo "$5"'),
        ("gitea", "tea", 'read _; read line; echo "password=${line#host=}"'),
    ],
)
def test_token_comes_from_the_environment_or_the_cli(
    kind: str, program: str, script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = "https://example.org/a/b"
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(os, "environ", {"PATH": str(tmp_path), "GITHUB_TOKEN": "only for github.com"})
    assert find_token(kind, url) == ""
    (tmp_path / program).write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / program).chmod(0o755)
    assert find_token(kind, url) == "example.org"
    os.environ["GITMESH_FORGE_TOKEN"] = "exported\n"
    assert find_token(kind, url) == "exported"
