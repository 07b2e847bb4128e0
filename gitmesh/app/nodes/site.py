"""Probe an assignment's public site and find its initial login."""

from __future__ import annotations

import http.client
import socket
import ssl
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from threading import Thread
from time import monotonic

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.dns_challenge import rebind_hint
from gitmesh.app.nodes.proxy_setup import edge_url
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.ssh import NO_PROMPTS, gitmesh_words, run_as_root
from gitmesh.assess.expectation import ExpectedSite, SiteAnswer, SiteProbe
from gitmesh.core.model.behind_proxy import EDGE_SEAT, PROBE_HEADER, PROBE_OK
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE, FrontPage
from gitmesh.core.model.hostname import LOCAL_SUFFIXES, normalise_name
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.replicas import assignment_nodes
from gitmesh.core.resolve.data_copies import ADMIN
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.text.wording import join_with_and
from gitmesh.trust.secret import Secret

_TIMEOUT_SECONDS = 10
_RESPONSE_SECONDS = 70
"""The edge holds a request for a minute before it admits that the service is down."""
_PARALLEL_REQUESTS = 32


class Site(Struct, frozen=True):
    """A public `name`, served by the assignment `edge`, whose node is at `address`."""

    name: str
    edge: str
    address: str
    path: str = ""
    edge_url: str | None = None
    """The target for the operator's proxy, if the edge is behind one."""
    replicas: tuple[tuple[str, str], ...] = ()
    """The node and address of each of the edge's replicas."""
    page: FrontPage = DEFAULT_FRONT_PAGE

    @classmethod
    def of(cls, resolution: Resolution, id_: str) -> Site | None:
        """Return the site of the assignment's `web` route or its first route, or None without routes."""
        assignment = resolution.mesh.assignments[id_]
        values = assignment.values
        routes = {
            name: each.by
            for (consumer, name), each in resolution.bindings.items()
            if consumer == id_ and each.requirement.contract == "route" and f"{name}.name" in values
        }
        if not routes:
            return None
        route = "web" if "web" in routes else next(iter(routes))
        nodes = [resolution.mesh.nodes[each] for each in assignment_nodes(resolution.mesh, routes[route])]
        (_, address), *replicas = ((each.name, each.public or each.address) for each in nodes)
        return cls(
            str(normalise_name(values[f"{route}.name"])),
            routes[route],
            address,
            str(values.get(f"{route}.path", "")),
            edge_url(resolution.mesh) if routes[route] == resolution.holders.get(EDGE_SEAT) else None,
            replicas=tuple(replicas),
            page=resolution.mesh.modules[assignment.module].front_page,
        )

    @property
    def url(self) -> str:
        return f"https://{self.name}{self.path}"

    @property
    def dns_targets(self) -> str:
        """Describe where the name should lead."""
        if self.edge_url:
            return "your proxy"
        edges = [(node_of(self.edge), self.address), *self.replicas]
        listed = join_with_and(f"{node} ({address})" for node, address in edges)
        return f"{listed}, or to their load balancer," if self.replicas else node_of(self.edge)

    def visit(self, *, untrusted: bool = False, unresolved: bool = False) -> SiteProbe:
        """Request the front page. Nothing secret is sent.

        Local names are retried without certificate checks (`untrusted`) or without DNS (`unresolved`).
        """
        local = self.name.endswith(LOCAL_SUFFIXES)
        try:
            host, context = self.address if unresolved else self.name, tls_context(verified=not untrusted)
            path = self.path + self.page.path
            response = request_page(host, self.name, path, context, _TIMEOUT_SECONDS, hold=_RESPONSE_SECONDS)
        except socket.gaierror:
            if local and not unresolved:
                return self.visit(untrusted=untrusted, unresolved=True)
            advice = f"point it to {self.dns_targets} in DNS{rebind_hint(self.address)}"
            return self._unreached(f"{self.name} does not resolve: {advice}")
        except ssl.SSLCertVerificationError as error:
            if local:
                return self.visit(untrusted=True, unresolved=unresolved)
            return self._unreached(f"{self.url} has no valid certificate: {error.verify_message}")
        except ssl.SSLError:
            return self._unreached(f"{self.url} has no certificate yet")
        except (OSError, http.client.HTTPException) as error:
            unreached = self._unreached(f"{self.url} is not responding: {error}{self._ipv6_hint()}")
            return replace(unreached, timed_out=isinstance(error, TimeoutError))
        return replace(self._interpret(response), untrusted=untrusted, unresolved=unresolved)

    def _interpret(self, response: http.client.HTTPResponse) -> SiteProbe:
        code, mark = response.status, response.headers.get(PROBE_HEADER)
        is_error = self.page.is_error(code)
        answered = f"{self.url} responds with HTTP {code}"
        if mark == PROBE_OK:
            return SiteProbe(SiteAnswer.ERROR, answered) if is_error else SiteProbe()
        if mark is not None:
            return SiteProbe(SiteAnswer.REJECTED, f"{self.url} reaches Caddy, which responds: {mark}")
        if self.edge_url:
            return self._unreached(f"{answered}, but not from the service")
        answer = SiteAnswer.UNREACHED if is_error else SiteAnswer.ANONYMOUS
        return SiteProbe(answer, f"{answered}, but nothing shows that {self.edge} sent it")

    def _ipv6_hint(self) -> str:
        """Return advice if the name has only an AAAA record, which a node or this computer may not use."""
        with suppress(OSError):
            families = {each[0] for each in socket.getaddrinfo(self.name, 443)}
            if families == {socket.AF_INET6} and not self.edge_url:
                setting = f"`ipv6: true` in nodes/{node_of(self.edge)}.yaml"
                return f"; the name has no A record, and IPv6 must work here and on the node ({setting})"
        return ""

    def _unreached(self, reason: str) -> SiteProbe:
        return SiteProbe(SiteAnswer.UNFORWARDED if self.edge_url else SiteAnswer.UNREACHED, reason)


def expect_sites(sites: Mapping[str, Site]) -> dict[str, ExpectedSite]:
    return {id_: ExpectedSite(each.url, each.edge) for id_, each in sites.items()}


def visit_sites(sites: Mapping[str, Site]) -> dict[str, SiteProbe]:
    """Request the sites in parallel. Those that take too long together count as unreached."""
    pending = iter(sites.items())
    probes = {
        id_: SiteProbe(SiteAnswer.UNREACHED, f"{each.url} did not respond in time", timed_out=True)
        for id_, each in sites.items()
    }

    def visit_pending() -> None:
        for id_, site in pending:
            probes[id_] = site.visit()

    # Unlike an executor's threads, these do not delay Ctrl-C.
    threads = [Thread(target=visit_pending, daemon=True) for _ in range(min(len(sites), _PARALLEL_REQUESTS))]
    deadline = monotonic() + _TIMEOUT_SECONDS + _RESPONSE_SECONDS
    for each in threads:
        each.start()
    for each in threads:
        each.join(max(0, deadline - monotonic()))
    return dict(probes)


def tls_context(*, verified: bool) -> ssl.SSLContext:
    if verified:
        return ssl.create_default_context()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # loading the authorities would take 0.1 seconds
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def request_page(
    host: str,
    name: str,
    path: str,
    context: ssl.SSLContext,
    seconds: float,
    *,
    agent: str = "",
    hold: float = 0,
) -> http.client.HTTPResponse:
    """Request `path` of the site `name` from `host`, and return the closed response.

    Each step may take `seconds`, and the response `hold` seconds if that is longer.
    """
    connection = http.client.HTTPConnection(name)
    headers = {"Connection": "close", PROBE_HEADER: PROBE_OK} | ({"User-Agent": agent} if agent else {})
    with (
        socket.create_connection((host, 443), seconds) as plain,
        context.wrap_socket(plain, server_hostname=name) as connection.sock,
    ):
        connection.sock.settimeout(max(seconds, hold))
        connection.request("GET", path, headers=headers)
        with connection.getresponse() as response:
            return response


def first_login(resolution: Resolution, id_: str) -> tuple[str | None, str | None]:
    """Return the assignment's initial user name and secret ID. Each is None if it does not exist.

    Unless the module sets `admin-user`, a secret that the software stores is the password of `admin`, and one
    that is read at each start is a token without a user.
    """
    binding = resolution.bindings.get((id_, ADMIN))
    if binding is None or binding.requirement.contract != "secret":
        return None, None
    if user := resolution.mesh.modules[binding.consumer.module].admin_user:
        site = Site.of(resolution, id_)
        return user.replace("${web:name}", site.name if site else ""), f"{id_}.{ADMIN}"
    return ADMIN if binding.requirement.takes in ("first-start", "apply") else None, f"{id_}.{ADMIN}"


def read_secret(route: Route, secret: str) -> Secret | None:
    """Read a secret with `gitmesh reveal --now` over `route`, without prompts. Return None on failure."""
    words = gitmesh_words(["reveal", "--now", "--stdout", "--", secret])
    try:
        if route.host == HERE:
            command = [sys.executable, "-m", *words]
            done = subprocess.run(command, input=b"", capture_output=True, timeout=60, check=False)
        else:
            done = run_as_root(route, words, options=NO_PROMPTS, timeout=60)
    except (CommandError, subprocess.TimeoutExpired):
        return None
    return Secret(done.stdout) if done.returncode == 0 and done.stdout else None
