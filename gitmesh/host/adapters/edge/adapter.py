"""The Caddy adapter: routes each consumer's public name to its port through Caddy's admin API.

Any change reloads Caddy's whole configuration and affects every site, so changes are sent as one request, and
open streams and new connections survive it. Unmanaged configuration is kept. Caddy obtains certificates
automatically, unless a route names a file in its container or another assignment provides a certificate.
"""

from __future__ import annotations

import errno
import re
import socket
import ssl
import struct
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from cryptography import x509

from gitmesh.core.model.hostname import covers_hostname
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.request_log import REQUEST_LOG, REQUEST_LOG_FOLDER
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
from gitmesh.host.adapters.edge.certificate import (
    damaged_certificate_folder,
    missing_certificate_hint,
    with_provided_certificate,
)
from gitmesh.host.adapters.edge.log import (
    has_request_log,
    lacks_request_log,
    set_request_log,
    with_quiet_admin,
)
from gitmesh.host.adapters.edge.peers import with_peer_routes
from gitmesh.host.adapters.edge.proxy import FrontProxy
from gitmesh.host.adapters.edge.relay import relay_ranges
from gitmesh.host.adapters.edge.routes import (
    FULL_DUPLEX,
    STREAM_CLOSE_DELAY,
    Routes,
    added_names,
    discard_reload_settings,
    https_port,
    route_fingerprints,
    route_owners,
    with_full_duplex,
    with_reload_delay,
    with_routes,
    without_delay,
)
from gitmesh.host.adapters.edge.site import build_route, served_names
from gitmesh.host.adapters.http_api import request_json
from gitmesh.host.runtimes.listener_steering import steer_to_next_listeners
from gitmesh.text.program_errors import compile_phrases
from gitmesh.trust.secret import Secret

RESPONSE_TIMEOUT_SECONDS = 30.0
"""Caddy responds only once the new configuration is running."""

_T = TypeVar("_T")
_TRIES = 5
"""The number of attempts after a concurrent configuration change or a dropped connection."""
_PRECONDITION_FAILED = 412
"""The HTTP status for a configuration that changed since it was read."""
_UNREADABLE_CERTIFICATE = re.compile(r"(\S+): caching certificate")
_PEER_CREDENTIALS = struct.Struct("iII")
"""The process, user and group IDs of SO_PEERCRED."""


class CaddyEdge:
    """The `edge` adapter. `limit` is the response timeout in seconds."""

    rotation: Rotation = "two"

    def __init__(self, limit: float = RESPONSE_TIMEOUT_SECONDS) -> None:
        self._limit = limit

    def inventory(self, backend: Backend) -> Inventory:
        """Return the identities that have a route, with a remark if requests cannot be logged."""
        config, _ = self._read_config(backend)
        remarks = []
        if REQUEST_LOG in backend.options and lacks_request_log(config):
            folder = f"{backend.location}/{REQUEST_LOG_FOLDER}"
            remarks.append(f"Caddy cannot log requests in {folder}; free up disk space, or remove that path")
        return Inventory(resources=route_owners(config), remarks=tuple(remarks))

    def observe(self, backend: Backend) -> Mapping[str, str]:
        """Return a fingerprint of each identity's routes, which a renewed certificate also changes."""
        config, _ = self._read_config(backend)
        return route_fingerprints(with_provided_certificate(backend, config))

    def ensure_all(
        self, backend: Backend, consumers: Sequence[Consumer], beside: Collection[str] = ()
    ) -> Mapping[str, Callable[[], None]]:
        """Route `consumers` and delete other managed routes, except those of the identities `beside`.

        Return each routed site's certificate check. All changes are sent in one request.
        """
        routes = {}
        for each in consumers:
            with suppress(RejectedError):  # `ensure` reports the reason
                routes[each.as_] = build_route(backend, each)
        others = route_owners(self._read_config(backend)[0]) - {each.as_ for each in consumers}.union(beside)
        port = self._update_routes(backend, routes, others)
        routed = (each for each in consumers if each.as_ in routes)
        return {each.as_: partial(self._check_certificate, backend, port, each) for each in routed}

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """Create or update the consumer's route. It has no answers: the mesh derives every field."""
        try:
            route = build_route(backend, consumer)
            is_new = consumer.as_ not in route_owners(self._read_config(backend)[0])
            self._update_routes(backend, {consumer.as_: route}, ())
        except RejectedError:
            if consumer.asks.get("sign-in") or consumer.asks.get("allow"):
                self.remove(backend, consumer)  # the previous route may admit more visitors
            raise
        return EnsureResult(made=is_new)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """Check that Caddy has the consumer's route and serves a certificate for its name."""
        config, _ = self._read_config(backend)
        routes = {consumer.as_: build_route(backend, consumer)}
        if _editor(backend, (), logs_requests=has_request_log(config))(config, routes) != config:
            raise RejectedError(f"{consumer.to}: Caddy has no such route")
        self._check_certificate(backend, https_port(config), consumer)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """Do nothing: a route has no credential."""

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """Delete the consumer's route, which leaves no orphan."""
        self._update_routes(backend, {}, [consumer.as_])

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """Delete the consumer's route."""
        self.remove(backend, consumer)

    def apply(self, backend: Backend, value: Secret) -> None:
        """Raise `RejectedError`: Caddy's admin API has no administrator."""
        raise RejectedError("the adapter edge has no administrator; remove `admin` from the provisioner")

    # --- Caddy's configuration -------------------------------------------------------------------------

    def _update_routes(self, backend: Backend, routes: Routes, removed: Collection[str]) -> int:
        """Set `routes` and delete those of `removed` in at most one reload. Return Caddy's HTTPS port."""
        if REQUEST_LOG in backend.options:
            try:
                return self._load(backend, routes, _editor(backend, removed, logs_requests=True))
            except RejectedError:
                # Routes must not depend on the log. Caddy opens its file only in the first such reload.
                if has_request_log(self._read_config(backend)[0]):
                    raise
        port = self._load(backend, routes, _editor(backend, removed, logs_requests=False))
        if REQUEST_LOG not in backend.options and backend.location:
            with suppress(OSError), RootDir(backend.root) as root:
                if root.exists(folder := f"{backend.location}/{REQUEST_LOG_FOLDER}"):
                    root.remove_tree(folder)
        return port

    def _load(self, backend: Backend, routes: Routes, edit: Callable[..., Any]) -> int:
        """Reload Caddy if `edit` changes its configuration. Return Caddy's HTTPS port."""
        for _ in range(_TRIES):
            running, etag = self._read_config(backend)
            config = with_provided_certificate(backend, running)
            if edit(config, routes) == running:
                return https_port(config)
            # Older Caddy versions would fail halfway through the reload and drop connections, in every pull.
            self._reject_damaged_certificates(backend, added_names(running, routes))
            if self._prepare_reload(backend):
                config = with_reload_delay(config, str(time.time_ns()))
            config = with_quiet_admin(config)  # never the only reason for a reload
            wanted = edit(config, routes, rewrite=True)
            status, message = self._write_config(backend, with_full_duplex(wanted), etag)
            if _lacks_feature(message, *FULL_DUPLEX):
                status, message = self._write_config(backend, wanted, etag)
            if _lacks_feature(message, STREAM_CLOSE_DELAY):
                older = {owner: without_delay(each) for owner, each in routes.items()}
                status, message = self._write_config(backend, edit(config, older, rewrite=True), etag)
            if status < 400:
                return https_port(config)
            if status != _PRECONDITION_FAILED:
                raise RejectedError(f"Caddy returned an error: {message}{_fix_hint(message)}")
        raise RejectedError("another client keeps changing Caddy's configuration")

    def _prepare_reload(self, backend: Backend) -> bool:
        """Send new connections to the next configuration once it listens. Return whether that is possible.

        Caddy's old servers drop each connection whose request has not arrived when they stop. They have none
        left if they get no new connections during the delay of `with_reload_delay`.
        """
        is_simulated = backend.root.resolve() != Path("/")
        pid = None if is_simulated else self._process_id(backend)
        return pid is not None and steer_to_next_listeners(pid)

    def _process_id(self, backend: Backend) -> int | None:
        """Return Caddy's process ID on this node, which only an admin socket reveals."""
        if backend.location is None:
            return None
        with suppress(OSError), _api_address(backend) as at, socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(self._limit)
            probe.connect(at)
            peer = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
            return int(_PEER_CREDENTIALS.unpack(peer)[0])
        return None

    def _read_config(self, backend: Backend) -> tuple[Any, str]:
        """Return Caddy's configuration and its ETag."""
        status, config, etag = self._request(backend, "GET")
        if status >= 400:
            raise RejectedError(f"Caddy returned an error: {_error_message(config) or status}")
        discard_reload_settings(config)
        return config, etag

    def _write_config(self, backend: Backend, config: Json, etag: str) -> tuple[int, str]:
        """Load `config` if `etag` is still current, and return the HTTP status and error message."""
        status, body, _ = self._request(backend, "POST", config, etag)
        return status, _error_message(body) or (str(status) if status >= 400 else "")

    def _request(
        self, backend: Backend, method: str, config: Json = None, etag: str = ""
    ) -> tuple[int, Any, str]:
        """Call Caddy's configuration API, and return (status, JSON body, ETag)."""

        def attempt_request() -> tuple[int, Any, str]:
            with _api_address(backend) as at:
                return request_json("Caddy", at, method, "/config/", config, if_match=etag, limit=self._limit)

        return _retry(attempt_request, BackendDownError)

    def _check_certificate(self, backend: Backend, port: int, consumer: Consumer) -> None:
        """Check through TLS handshakes that Caddy serves a current certificate for each of the names."""
        if FrontProxy.of(backend):
            return  # the proxy has the certificates
        for name in served_names(consumer, "name", "aliases", "redirects"):
            self.read_certificate(backend, port, name)

    def read_config(self, backend: Backend) -> Any:
        """Return Caddy's running configuration."""
        return self._read_config(backend)[0]

    def read_certificate(self, backend: Backend, port: int, name: str) -> x509.Certificate:
        """Return the valid certificate served for `name`. Raises `NotReadyError` and `RejectedError`."""
        port = backend.ports.get(port, port)

        def certificate() -> x509.Certificate:
            with (
                socket.create_connection((backend.address or "127.0.0.1", port), self._limit) as plain,
                _TLS_CONTEXT.wrap_socket(plain, server_hostname=name.replace("*", "wildcard")) as visit,
            ):
                return x509.load_der_x509_certificate(visit.getpeercert(binary_form=True) or b"")

        try:
            served = _retry(certificate, ConnectionResetError)
        except (ssl.SSLError, ValueError):
            # Recent Caddy versions only log a damaged file, and do not read it again.
            self._reject_damaged_certificates(backend, [name], ", then restart Caddy")
            hint = missing_certificate_hint(backend, name)
            raise NotReadyError(f"the certificate of {name}{hint}") from None
        except OSError:
            raise RejectedError(
                f"no server accepts HTTPS connections on port {port} of this machine"
            ) from None
        # Caddy keeps serving a certificate that it failed to renew.
        if served.not_valid_after_utc < datetime.now(UTC):
            ended = f"{served.not_valid_after_utc:%Y-%m-%d}"
            raise NotReadyError(f"the certificate of {name} to be renewed (expired on {ended})")
        # A certificate file of an unmanaged catch-all site may be served instead.
        if not _covers_name(served, name):
            raise NotReadyError(f"the certificate of {name} (Caddy serves a certificate for another name)")
        return served

    def _reject_damaged_certificates(self, backend: Backend, names: Collection[str], then: str = "") -> None:
        """Raise `RejectedError` if one of `names` has a truncated file. `then` is appended to the fix."""
        pid = self._process_id(backend) if names and not FrontProxy.of(backend) else None
        for name in names:
            if pid is not None and (folder := damaged_certificate_folder(pid, name)):
                raise RejectedError(f"the certificate of {name} is damaged{_removal_hint(folder)}{then}")


def _editor(backend: Backend, removed: Collection[str], *, logs_requests: bool) -> Callable[..., Any]:
    """Return a function like `with_routes` that also applies the backend's options."""
    proxy, relays = FrontProxy.of(backend), relay_ranges(backend)

    def edit(config: Any, routes: Routes, *, rewrite: bool = False) -> Any:
        edited = with_routes(config, routes, removed, rewrite=rewrite, proxy=proxy, relays=relays)
        set_request_log(edited, enabled=logs_requests)
        return with_peer_routes(edited, backend)

    return edit


def _covers_name(certificate: x509.Certificate, name: str) -> bool:
    """Return whether the certificate covers `name`, exactly or through a wildcard."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, ValueError):
        return False
    return covers_hostname((str(each.value) for each in names), name)


def _retry(attempt: Callable[[], _T], retry_on: type[Exception]) -> _T:
    """Call `attempt`, retrying on `retry_on`, because Caddy drops connections during a reload."""
    for _ in range(_TRIES):
        with suppress(retry_on):
            return attempt()
    return attempt()


@contextmanager
def _api_address(backend: Backend) -> Iterator[tuple[str, int] | str]:
    """Yield the admin API's address or socket path. Raises `BackendDownError` and `RejectedError`.

    Caddy's container can write to the socket's directory and must not redirect the node to another socket
    (S36).
    """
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


def _unverified_tls_context() -> ssl.SSLContext:
    """Return a TLS context that accepts any issuer, because trust is the decision of a site's clients."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


_TLS_CONTEXT = _unverified_tls_context()


def _error_message(body: Any) -> str:
    """Return the error in a Caddy response, or "" if there is none."""
    # The cause comes last, after context that may list every site.
    return str(body["error"])[-300:] if isinstance(body, dict) and "error" in body else ""


def _lacks_feature(message: str, *names: str) -> bool:
    """Return whether Caddy's error says that it does not know one of these settings or modules."""
    phrases = (rf'unknown (?:field "|module: [\w.]*){name}' for name in names)
    return bool(compile_phrases(*phrases).search(message))


def _fix_hint(message: str) -> str:
    """Return a suffix with the fix for a known Caddy error, or ""."""
    if _lacks_feature(message, "proxy_protocol"):
        return "; this Caddy is too old to accept visitors from its previous node, so update its image"
    if found := _UNREADABLE_CERTIFICATE.search(message):
        return _removal_hint(found[1])
    return ""


def _removal_hint(folder: str) -> str:
    return (
        f"; to get a new certificate, remove the folder {folder} under caddy/certificates in Caddy's "
        "data directory"
    )
