"""Sessions of `sso-external` with a simulated provider that issues single-use refresh tokens."""

from __future__ import annotations

import json
import time
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256

from tests.apps.bundled import read_module
from tests.apps.processes import module_processes
from tests.lab.enclosure import in_network_of

pytestmark = [pytest.mark.system, pytest.mark.real]
ISSUER, SIGN_IN = "http://127.0.0.1:5000", "http://127.0.0.1:4180/.gitmesh/sign-in"
ADDRESS = "alice@example.org"


def encode(blob: bytes) -> str:
    return urlsafe_b64encode(blob).decode().rstrip("=")


class Provider(HTTPServer):
    def __init__(self, claims: dict[str, Any]) -> None:
        super().__init__(("127.0.0.1", 5000), ProviderHandler)
        self.claims = {"iss": ISSUER, "aud": "mesh", "sub": "1", "exp": int(time.time()) + 600, **claims}
        self.key = rsa.generate_private_key(65537, 2048)
        self.issued = self.reused = 0

    def issue(self) -> dict[str, Any]:
        self.issued += 1
        body = ".".join(encode(json.dumps(each).encode()) for each in ({"alg": "RS256"}, self.claims))
        token = f"{body}.{encode(self.key.sign(body.encode(), padding.PKCS1v15(), SHA256()))}"
        return {"id_token": token, "access_token": "a", "refresh_token": str(self.issued), "expires_in": 600}


class ProviderHandler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        modulus = self.server.key.public_key().public_numbers().n.to_bytes(256, "big")
        keys = {"keys": [{"kty": "RSA", "e": "AQAB", "n": encode(modulus)}]}
        self.reply(200, keys if self.path == "/jwks" else self.server.claims)

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if "code" in form or form["refresh_token"] == str(self.server.issued):
            self.reply(200, self.server.issue())
        else:
            self.server.reused += 1
            self.reply(400, {"error": "invalid_grant"})

    def reply(self, status: int, body: dict[str, Any]) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@contextmanager
def running(folder: Path, claims: dict[str, Any], settings: dict[str, Any]) -> Iterator[Provider]:
    """Start the module and its provider, and run this thread in their network."""
    requires = read_module("sso-external")["requires"]
    values = {name: each.get("default", "s" * 32) for name, each in requires.items()}
    values |= {f"{name}-url": f"{ISSUER}/{name}" for name in ("authorization", "token", "userinfo", "jwks")}
    values |= {"issuer": ISSUER, "client-id": "mesh", **settings}
    references = {f"{name}:value": each for name, each in values.items()}
    with module_processes(folder, "sso-external", references) as processes:
        processes.start("sessions")
        processes.await_port(6379)
        processes.start("forward-auth", "OAUTH2_PROXY_COOKIE_REFRESH=2s")
        processes.await_port(4180)
        with in_network_of(processes.enclosure.first), Provider(claims) as provider:
            Thread(target=provider.serve_forever, daemon=True).start()
            try:
                yield provider
            finally:
                provider.shutdown()


def get(path: str, cookies: dict[str, str], **query: str) -> requests.Response:
    with requests.Session() as session:
        session.trust_env = False
        return session.get(SIGN_IN + path, params=query, cookies=cookies, allow_redirects=False, timeout=60)


def sign_in() -> dict[str, str]:
    start = get("/start", {})
    state = dict(parse_qsl(urlsplit(start.headers["Location"]).query))["state"]
    return get("/callback", start.cookies.get_dict(), code="code", state=state).cookies.get_dict()


def test_parallel_requests_use_a_refresh_token_once(tmp_path: Path) -> None:
    with running(tmp_path, {"email": ADDRESS}, {}) as provider, ThreadPoolExecutor(6) as pool:
        cookies = sign_in()
        time.sleep(3.5)
        assert set(pool.map(lambda _: get("/auth", cookies).status_code, range(6))) == {202}
        assert provider.issued > 1 and provider.reused == 0


@pytest.mark.parametrize(
    ("claims", "settings", "status"),
    [
        ({"email": ADDRESS, "email_verified": False, "groups": ["staff"]}, {}, 401),
        ({"email": ADDRESS, "email_verified": False, "groups": ["staff"]}, {"unverified-email": True}, 202),
        ({"upn": ADDRESS, "roles": ["staff"]}, {"email-claim": "upn", "groups-claim": "roles"}, 202),
        ({"email": ADDRESS, "hd": "staff"}, {"groups-claim": "hd"}, 202),
        ({"email": ADDRESS}, {"groups-claim": "hd"}, 403),
    ],
)
def test_claims(tmp_path: Path, claims: dict[str, Any], settings: dict[str, Any], status: int) -> None:
    with running(tmp_path, claims, settings):
        assert get("/auth", sign_in(), allowed_groups="staff").status_code == status
