"""Caddy: a route for each consumer, from its public name to its port, set by Caddy's admin API.

Caddy loads its whole configuration anew for any change of it, which each site there feels. So all changes
are one request, and open streams outlive it. What is not the mesh's stays as it is. Caddy gets the name's
certificate by itself. There is no secret.
"""

from __future__ import annotations

import errno
import re
import socket
import ssl
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from typing import Any, TypeVar

from cryptography import x509

from gitmesh.core.model.hostname import canonical
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Slot
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import (
    ADMIN_SOCKET,
    Backend,
    BackendDownError,
    Consumer,
    Credential,
    EnsureResult,
    Inventory,
    NotReadyError,
    RejectedError,
    Rotation,
    server_address,
)
from gitmesh.host.adapters.edge_routes import (
    DELAY,
    Routes,
    https_port,
    owners,
    with_routes,
    without_delay,
)
from gitmesh.host.adapters.http_api import request_json
from gitmesh.trust.secret import Secret

LIMIT = 30.0
"""Seconds that one answer may take: Caddy answers once its new configuration runs."""

_T = TypeVar("_T")
_TRIES = 5
"""So often somebody else may change Caddy's configuration while we do, and Caddy hang up."""
_CHANGED = 412
"""HTTP's Precondition Failed: Caddy's configuration is no longer the one that was read."""
_STREAMS_LAST = "24h"
_UNREADABLE = re.compile(r"(\S+): caching certificate")
_UPSTREAM = re.compile(r"([a-z0-9.-]+):([0-9]{1,5})", re.ASCII)
_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?", re.ASCII)

_TRANSPORTS: dict[str, dict[str, Json]] = {
    "http": {},
    # What listens on a private address has no certificate that anybody vouches for: encrypted, not verified.
    # A Caddy from 2.11 on would call it by that address, and not by the name that its visitors ask for.
    "https": {
        "transport": {"protocol": "http", "tls": {"insecure_skip_verify": True}},
        "headers": {"request": {"set": {"Host": ["{http.request.hostport}"]}}},
    },
    "h2c": {"transport": {"protocol": "http", "versions": ["h2c", "2"]}},
}


class CaddyEdge:
    """The adapter. `limit` is in seconds, for each answer of Caddy."""

    rotation: Rotation = "two"

    def __init__(self, limit: float = LIMIT) -> None:
        self._limit = limit

    def inventory(self, backend: Backend) -> Inventory:
        """As `Adapter.inventory`: whoever has a route."""
        return Inventory(resources=owners(self._look(backend)[0]))

    def ensure_all(
        self, backend: Backend, consumers: Sequence[Consumer], beside: Collection[str] = ()
    ) -> Collection[str]:
        """As `BatchAdapter.ensure_all`."""
        routes = {}
        for each in consumers:
            with suppress(RejectedError):  # `ensure` says why
                routes[each.as_] = route_of(backend, each)
        others = owners(self._look(backend)[0]) - {each.as_ for each in consumers}.union(beside)
        port = self._change(backend, routes, others)
        done = []
        for each in consumers:
            if each.as_ in routes:
                with suppress(RejectedError, NotReadyError):
                    self._visit(backend, port, each)
                    done.append(each.as_)
        return done

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """As `Adapter.ensure`; nothing is answered, since the mesh derives every field."""
        route = route_of(backend, consumer)
        is_new = consumer.as_ not in owners(self._look(backend)[0])
        self._change(backend, {consumer.as_: route}, ())
        return EnsureResult(made=is_new)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """As `Adapter.confirm`: Caddy has this route, and answers to its name."""
        config, _ = self._look(backend)
        if with_routes(config, {consumer.as_: route_of(backend, consumer)}) != config:
            raise RejectedError(f"{consumer.to}: Caddy has no such route")
        self._visit(backend, https_port(config), consumer)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """Nothing: a route has no credential."""

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.remove`: the route is gone, and nothing stays behind."""
        self._change(backend, {}, [consumer.as_])

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """As `remove`."""
        self.remove(backend, consumer)

    def apply(self, backend: Backend, value: Secret) -> None:
        """Caddy's admin API has no administrator: always `RejectedError`."""
        raise RejectedError("the adapter edge has no administrator; remove `admin` from the provisioner")

    # --- Caddy's configuration -------------------------------------------------------------------------

    def _change(self, backend: Backend, routes: Routes, gone: Collection[str]) -> int:
        """See that Caddy has these routes, and none of those who are `gone`: by one request, or none. Returns
        the port at which it takes HTTPS."""
        for _ in range(_TRIES):
            config, mark = self._look(backend)
            if with_routes(config, routes, gone) == config:
                return https_port(config)
            status, why = self._load(backend, with_routes(config, routes, gone, anew=True), mark)
            if DELAY in why:
                older = {owner: without_delay(each) for owner, each in routes.items()}
                status, why = self._load(backend, with_routes(config, older, gone, anew=True), mark)
            if status < 400:
                return https_port(config)
            if status != _CHANGED:
                raise RejectedError(f"Caddy returned an error: {why}{_way_out(why)}")
        raise RejectedError("another client keeps changing Caddy's configuration")

    def _look(self, backend: Backend) -> tuple[Any, str]:
        """Return Caddy's configuration and its ETag."""
        status, config, mark = self._ask(backend, "GET")
        if status >= 400:
            raise RejectedError(f"Caddy returned an error: {_why(config) or status}")
        return config, mark

    def _load(self, backend: Backend, config: Json, mark: str) -> tuple[int, str]:
        """Have Caddy run `config`, unless what it runs has another `mark` by now; returns the status, and why
        not."""
        status, body, _ = self._ask(backend, "POST", config, mark)
        return status, _why(body) or (str(status) if status >= 400 else "")

    def _ask(
        self, backend: Backend, method: str, config: Json = None, mark: str = ""
    ) -> tuple[int, Any, str]:
        """The status, the answer and its mark."""

        def once() -> tuple[int, Any, str]:
            with _api_address(backend) as at:
                return request_json(
                    "Caddy", at, method, "/config/", config, unless_changed=mark, limit=self._limit
                )

        return _retry(once, BackendDownError)

    def _visit(self, backend: Backend, port: int, consumer: Consumer) -> None:
        """Ask for the consumer's site as its visitors do, up to where Caddy would ask the consumer."""
        name, port = canonical(str(consumer.asks["name"])), backend.ports.get(port, port)

        def certificate() -> x509.Certificate:
            with (
                socket.create_connection((backend.address or "127.0.0.1", port), self._limit) as plain,
                _VISITOR.wrap_socket(plain, server_hostname=name) as visit,
            ):
                return x509.load_der_x509_certificate(visit.getpeercert(binary_form=True) or b"")

        try:
            shown = _retry(certificate, ConnectionResetError)
        except (ssl.SSLError, ValueError):
            raise NotReadyError(f"the certificate of {name}") from None
        except OSError:
            raise RejectedError(
                f"{consumer.to}: no server accepts HTTPS connections on port {port} of this machine"
            ) from None
        # Caddy goes on handing out one that it could not renew.
        if shown.not_valid_after_utc < datetime.now(UTC):
            ended = f"{shown.not_valid_after_utc:%Y-%m-%d}"
            raise NotReadyError(f"the certificate of {name} to be renewed (expired on {ended})")
        # One from a file, of a person's own site for every name, is shown in the place of its own.
        if not _is_for(shown, name):
            raise NotReadyError(f"the certificate of {name} (Caddy serves a certificate for another name)")


def _is_for(certificate: x509.Certificate, name: str) -> bool:
    """Whether a browser takes it for that name, by the name itself or by a wildcard."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, ValueError):
        return False
    return any(str(each.value).lower() in (name, f"*.{name.partition('.')[2]}") for each in names)


def _retry(attempt: Callable[[], _T], hung_up: type[Exception]) -> _T:
    """Caddy opens its API and its sites anew with each configuration, and hangs up on who comes just then."""
    for _ in range(_TRIES):
        with suppress(hung_up):
            return attempt()
    return attempt()


@contextmanager
def _api_address(backend: Backend) -> Iterator[tuple[str, int] | str]:
    """Where the admin API is: at a port, or at the socket in a directory. Caddy's container writes there, and
    must not lead the node to another socket (S36). Raises `BackendDownError` and `RejectedError`."""
    if backend.location is None:
        yield server_address("edge", backend)
        return
    with ExitStack() as stack:
        try:
            root = stack.enter_context(RootDir(backend.root))
            address = stack.enter_context(root.socket_address(f"{backend.location}/{ADMIN_SOCKET}"))
        except OSError as error:
            if error.errno in (errno.ELOOP, errno.EACCES):
                raise RejectedError(f"{error.filename}: {error.strerror}") from None
            raise BackendDownError("Caddy is unreachable") from None
        yield address


def _visitor() -> ssl.SSLContext:
    """Who vouches for a site's certificate is its visitors' own matter."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


_VISITOR = _visitor()


def _why(body: Any) -> str:
    """What Caddy says of a refusal; nothing where it is none."""
    # The cause stands last, after all that Caddy was at, which may name every site.
    return str(body["error"])[-300:] if isinstance(body, dict) and "error" in body else ""


def _way_out(why: str) -> str:
    """What to do about a refusal, where Caddy does not say it."""
    if found := _UNREADABLE.search(why):
        return (
            f"; to get a new certificate, remove the folder {found[1]} under caddy/certificates in Caddy's "
            "data directory"
        )
    return ""


def route_of(backend: Backend, consumer: Consumer) -> dict[str, Json]:
    """The consumer's route, as Caddy keeps it, but for its id. Raises `RejectedError`.

    It leads to the consumer's own machine, at its private address, and never elsewhere: what a module says of
    its upstream would else open any port that Caddy can reach, its own admin API among them.
    """
    name, upstream = canonical(str(consumer.asks.get("name", ""))), consumer.asks.get("upstream")
    found = _UPSTREAM.fullmatch(upstream) if isinstance(upstream, str) else None
    if found is None or not _NAME.fullmatch(name):
        raise RejectedError(
            f"{consumer.to}: a route needs `name` (a public host name) and `upstream` (an address and port)"
        )
    host, port = found.groups()
    if backend.hosts.get(host, host) != consumer.address:
        raise RejectedError(
            f"{consumer.to}: `upstream` is {host}, but a route must point to the consumer's own machine"
        )
    scheme = consumer.asks.get("scheme", "http")
    if not isinstance(scheme, str) or scheme not in _TRANSPORTS:
        raise RejectedError(f"{consumer.to}: `scheme` must be one of {', '.join(_TRANSPORTS)}")
    at = f"[{consumer.address}]" if ":" in consumer.address else consumer.address
    proxy = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": f"{at}:{port}"}],
        **_TRANSPORTS[scheme],
        DELAY: _STREAMS_LAST,
    }
    return {"match": [{"host": [name]}], "handle": [proxy], "terminal": True}
