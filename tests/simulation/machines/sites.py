"""Caddy, DNS, the sites and their ports, as the edge's node and a workstation see them."""

from __future__ import annotations

import copy
import re
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from datetime import UTC, datetime
from functools import cache
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from gitmesh.core.model.behind_proxy import PROBE_HEADER, PROBE_OK
from gitmesh.host.adapters.base import BackendDownError
from gitmesh.host.node.port_probe import Reply
from tests.simulation.oracle.truth import EDGE, NO_CERTIFICATE, Truth

_NODE_AT = {"127.0.0.11": "athens", "127.0.0.12": "sparta", "127.0.0.13": "delphi"}
_ISSUE_SECONDS = 10
_DIAL = re.compile(r"(127\.0\.0\.\d+).*:(\d+)")


class Caddy:
    """Stores the configuration that the real adapter sends, and tells the `Truth` its routes."""

    def __init__(self, truth: Truth) -> None:
        self._truth = truth
        self._config: dict = {}
        self._waited: Counter[str] = Counter()

    def issue_certificates(self, seconds: float) -> None:
        """Let that much time pass for the names that are waiting for one."""
        for name in self._truth.present.routes.keys() - self._truth.certificates:
            self._waited[name] += seconds
            if self._waited[name] >= _ISSUE_SECONDS and NO_CERTIFICATE not in name:
                self._truth.certificates.add(name)
                self._truth.record()

    def answer_admin(self, method: str, config) -> tuple[int, object, str]:
        if EDGE not in self._truth.present.serving:
            raise BackendDownError("Caddy is unreachable")
        if method == "GET":
            return 200, copy.deepcopy(self._config), ""
        self._config = copy.deepcopy(config)
        self._truth.routes = dict(_routes_in(config))
        self._truth.record()
        return 200, None, ""

    def shake_hands(self, name: str) -> bytes:
        """Return the certificate of a site."""
        if name not in self._truth.certificates.intersection(self._truth.present.routes):
            raise ssl.SSLError("tlsv1 alert internal error")
        return _certificate(name)

    def answer_probe(self, address: str, port: int) -> Reply:
        """Return what the edge's node finds at another node's port."""
        present, node = self._truth.present, _NODE_AT[address]
        if node in present.off:
            return Reply.NONE
        listening = {(each.node, each.port) for each in present.serving.values() if each.is_alive}
        return Reply.OPEN if (node, port) in listening else Reply.REFUSED

    def answer_visitor(self, name: str) -> SimpleNamespace:
        present = self._truth.present
        if NO_CERTIFICATE in name:
            raise socket.gaierror("Name or service not known")
        if EDGE not in present.serving:
            raise TimeoutError("timed out")
        self.shake_hands(name)
        headers = {PROBE_HEADER: PROBE_OK}
        if not (reached := present.visit(name)):
            return SimpleNamespace(status=502, headers=headers)
        # Caddy chooses any copy that passes its health check. This one always chooses the first.
        return SimpleNamespace(
            status=200 if present.page_answers(reached[0].copy) else 500,
            headers={**headers, "Content-Type": ""},
        )


def install_sites(patch: pytest.MonkeyPatch, caddy: Callable[[], Caddy], forge_port: int) -> None:
    """Send every connection to the current `caddy()`, except those to the mock forge."""
    connect, resolve = socket.create_connection, socket.getaddrinfo

    def create_connection(address, *arguments, **options):
        return connect(address, *arguments, **options) if address[1] == forge_port else nullcontext()

    def getaddrinfo(host, port, *arguments, **options):
        if port != forge_port:
            raise socket.gaierror("Name or service not known")
        return resolve(host, port, *arguments, **options)

    def wrap_socket(_, server_hostname):
        certificate = caddy().shake_hands(server_hostname)
        return nullcontext(SimpleNamespace(getpeercert=lambda **_: certificate))

    def request_admin(_adapter, _backend, method, config=None, _etag=""):
        return caddy().answer_admin(method, config)

    def probe_ports(targets):
        return {each: caddy().answer_probe(*each) for each in targets}

    replacements = {
        "socket.create_connection": create_connection,
        "socket.getaddrinfo": getaddrinfo,
        "gitmesh.host.adapters.edge.adapter._TLS_CONTEXT": SimpleNamespace(wrap_socket=wrap_socket),
        "gitmesh.host.adapters.edge.adapter.CaddyEdge._request": request_admin,
        "gitmesh.host.adapters.edge.adapter.CaddyEdge._process_id": lambda *_: None,
        "gitmesh.host.node.port_probe._probe_batch": probe_ports,
        "gitmesh.app.nodes.site.tls_context": lambda **_: None,
        "gitmesh.app.nodes.site.request_page": lambda _, name, *__, **___: caddy().answer_visitor(name),
    }
    for target, replacement in replacements.items():
        patch.setattr(target, replacement)


def _routes_in(config) -> Iterator[tuple[str, tuple[tuple[str, int], ...]]]:
    for server in config["apps"]["http"]["servers"].values():
        for route in server.get("routes", ()):
            dials = (_DIAL.search(each) for each in _values_of("dial", route))
            targets = tuple(dict.fromkeys((_NODE_AT[each[1]], int(each[2])) for each in dials))
            for hosts in _values_of("host", route.get("match")):
                yield from ((host, targets) for host in hosts)


def _values_of(key: str, document) -> Iterator:
    """Yield the values of `key` at any depth."""
    if isinstance(document, dict) and key in document:
        yield document[key]
    elif isinstance(document, dict | list):
        for each in document.values() if isinstance(document, dict) else document:
            yield from _values_of(key, each)


@cache
def _certificate(name: str) -> bytes:
    key, subject = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=simulation")
    start, end = datetime(2000, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, start, end)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    return builder.sign(key, None).public_bytes(Encoding.DER)
