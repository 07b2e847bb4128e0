"""The adapter protocol: creating a consumer's resource and logins on a backend."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Literal, Protocol, runtime_checkable

from msgspec import Struct, field

from gitmesh.core.model.codec import decode
from gitmesh.core.model.hosted import HOSTED, HostedServer
from gitmesh.core.model.identity import logins
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Slot
from gitmesh.host.node.isolation import may_reach
from gitmesh.host.runtimes.container_exec import ShellOpener
from gitmesh.trust.documents import Deploy
from gitmesh.trust.secret import Secret

Rotation = Literal["two", "in-place"]
"""Whether a backend holds both credentials during a rotation (D2) or replaces its only credential (D8)."""

REPLACED_DATABASE = re.compile(r"[a-z][a-z0-9_]{0,17}_until_[0-9]{10,}", re.ASCII)
"""The identity of a database that a transfer replaced. It has no logins of its own."""
IDENTITY = re.compile(r"[a-z][a-z0-9_]{0,17}", re.ASCII)
"""A consumer's identity (`core.model.identity`), from which its logins on a backend derive."""

CONSOLE_SUFFIX = "_operator_console_login"
"""Follows the identity in the name of a temporary login for `exec --db`. No identity is that long."""

UNKNOWN_VALUE = "gitmesh-unknown-value"
"""Stands for a removed consumer's input that is `unknown` or `taken`. It names no resource."""

ADMIN_SOCKET = "admin.sock"
"""The backend's socket, in the directory that the provisioner's `at` specifies."""

RESPONSE_TIMEOUT_SECONDS = 30.0
"""The timeout for one server response. Creating a database is the slowest request."""

Answers = Mapping[str, Json]
"""The fields that only the running backend knows, by name."""


class BackendDownError(Exception):
    """The backend is unreachable or not ready, so its consumers wait."""


class BackendBusyError(BackendDownError):
    """The backend reported why it is refusing requests, for example because it is loading data."""


class BackendFullError(BackendBusyError):
    """The whole backend is at its connection limit, which does not resolve automatically."""


class NotReadyError(Exception):
    """The request was accepted but is incomplete. The message names the pending item, as a noun."""


class BackendTimeoutError(Exception):
    """The backend was reached but did not respond in time."""


class HungBeforeError(BackendTimeoutError):
    """The call was skipped, without any delay, because the backend timed out recently."""


class RejectedError(Exception):
    """The backend rejected a request. The message is the backend's, with secrets redacted."""


class SignInError(RejectedError):
    """The backend rejected the login or password."""


class AdministratorError(SignInError):
    """The backend rejected its administrator, which is not a consumer's failure.

    Only adapters without an inventory need this error; in the others, `inventory` fails first.
    """


class SessionLimitError(RejectedError):
    """The credential is valid, but the consumer is at its session limit. The message is the backend's."""


class BrokenResourceError(RejectedError):
    """The login works, but the resource is misconfigured. The message includes any manual fix."""


class ResourceGoneError(RejectedError):
    """A resource disappeared and is not recreated. The message names it, as in `the database x`."""


class NoAdapterError(Exception):
    """The adapter name is unknown. The message lists the available adapters."""


class Backend(Struct, frozen=True):
    """A backend's address and administrator credentials. `location` is set if `at` names a directory."""

    address: str | None = None
    port: int | None = None
    login: str | None = None
    admin: Secret | None = None
    location: str | None = None
    options: Mapping[str, Json] = field(default_factory=dict)
    hosts: Mapping[str, str] = field(default_factory=dict)
    """The address of each node by private host name, which the backend may be unable to resolve."""
    node_address: str = ""
    enter: ShellOpener | None = None
    """The function that opens a provider's container, or None if the node runs no containers."""
    reads_as: tuple[int, int] = (0, 0)
    """The user and group IDs that read secrets in that container."""
    ports: Mapping[int, int] = field(default_factory=dict)
    """The host port for each port of the provider's containers."""
    serves: Mapping[str, str] = field(default_factory=dict)
    """The served fields common to all consumers, such as `tls`. Empty if there are no consumers."""
    root: Path = Path("/")
    """The node's root directory, to which `location` is relative."""
    upstreams: Mapping[str, int] = field(default_factory=dict)
    """For a replicated edge, one port of a routed service for each node's address."""
    deploy: Deploy | None = None
    """The deployment for which a pull changes the backend. A hosted server refuses an outdated one."""
    names: Mapping[str, str] = field(default_factory=dict)
    """`ProvisionSpec.names`."""

    def name_of(self, identity: str) -> str:
        """Return the name of the identity's database or virtual host. A bucket has its `dns_label`."""
        return self.names.get(identity, identity)

    def identities_of(self, names: Collection[str]) -> set[str]:
        """Return the identities whose resources have one of `names`."""
        renamed = {identity for identity, name in self.names.items() if name in names}
        return renamed | ({*names} - {*self.names, *self.names.values()})

    @property
    def hosted(self) -> HostedServer | None:
        """Return the settings of a server outside the mesh, or None."""
        return decode(HostedServer, self.options[HOSTED]) if HOSTED in self.options else None


class Consumer(Struct, frozen=True):
    """The user of a resource. `to` is the requirement ID, and `as_` the identity (`Backend.name_of`)."""

    to: str
    as_: str
    asks: Mapping[str, Json] = field(default_factory=dict)
    serves: Mapping[str, str] = field(default_factory=dict)
    address: str = ""
    """The private address of the consumer's node."""
    answered: Answers = field(default_factory=dict)
    """The previous answers. A changed answer is withheld (B12), so a rebuilt backend should reuse them."""
    issues: str = ""
    """The field whose secret the backend issues itself, if any (C5)."""
    begins: bool = True
    """Whether a missing resource may be created, because the consumer is new or starts fresh.

    If False, a missing resource has been lost.
    """
    arrives: bool = False
    """Whether the consumer is new here with moved data. A resource with its name may be someone else's."""
    connections: int = 0
    """The declared connection limit of its logins, or 0."""
    applied_connections: int = 0
    """The limit that was declared when the consumer was last provisioned here, or 0."""
    replicas: tuple[Consumer, ...] = ()
    """The consumer's other copies, each with its own `address` and `asks`."""
    unknown: tuple[str, ...] = ()
    """A removed consumer's input files, such as `serves/space`, whose values this node has not stored."""
    taken: tuple[str, ...] = ()
    """A removed consumer's input files that now name a current consumer's resource."""
    purge_obstacle: str = ""
    """Why no purge may run: the program mentions a name that is unknown or taken."""

    def connection_limit(self, current: int) -> int:
        """Return a login's new limit. A `current` manual one lasts until the declared one changes."""
        return (
            self.connections if self.connections != self.applied_connections else current or self.connections
        )


class Credential(Struct, frozen=True):
    """One of the consumer's two logins with its secret."""

    slot: Slot
    login: str
    secret: Secret


class EnsureResult(Struct, frozen=True):
    """The result of `ensure`: the backend's answers, and whether the resource was newly `made`."""

    answers: Answers = field(default_factory=dict)
    made: bool = False


class Login(Struct, frozen=True, order=True):
    """One of the two logins of the consumer `as_`: `<as>_a` or `<as>_b`."""

    as_: str
    slot: Slot


class Inventory(Struct, frozen=True):
    """The mesh's logins and resources, read from the backend so that restores and manual changes show.

    `logins` can sign in. `lingering` logins are disabled but still have open sessions. `resources` holds the
    identities of their current or former consumers.

    An object is recognised by its structure, comment or membership, never by name alone, so unmanaged
    accounts are not listed.
    """

    logins: frozenset[Login] = frozenset()
    lingering: frozenset[Login] = frozenset()
    resources: frozenset[str] = frozenset()
    remarks: tuple[str, ...] = ()
    """Server-wide problems that need attention but block no consumer."""
    failures: tuple[str, ...] = ()
    """Problems that keep consumers from working or using their data although they can sign in."""


class Adapter(Protocol):
    """Manages consumers' resources on one kind of backend. Methods are idempotent, even if interrupted.

    Backend failures raise only `BackendDownError`, `BackendTimeoutError` or `RejectedError`, and `confirm`
    may raise `NotReadyError`. The set of methods is fixed, and only `purge` touches a consumer's data (D5).
    The credential is None if the contract has none, as for a route.
    """

    rotation: Rotation

    def inventory(self, backend: Backend) -> Inventory | None:
        """Return the mesh's logins and resources, or None if the backend cannot list them.

        Each pull calls this first, as the administrator. A response shows that the backend is up.
        """
        ...

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """Create or repair the resource, and give `credential` access to it.

        The other slot, open sessions and the data are unchanged. If a resource that holds data is missing and
        `consumer.begins` is False, raise `ResourceGoneError` instead of recreating it.
        """
        ...

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """Sign in with `credential`, and raise `RejectedError` unless it reaches the resource as its owner.

        Raise `BrokenResourceError` if the owner, privileges or anything else that `ensure` manages is wrong,
        and `SessionLimitError` if no session is available for that check.
        """
        ...

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """Disable the login in `slot`, keeping all data that it used or created (D5).

        `at_once` closes its sessions. Otherwise they continue if the backend allows it, and the login is
        `lingering` until they end.
        """
        ...

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """Remove the consumer's logins, and keep the resource and its data as an orphan (D5)."""
        ...

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """Permanently delete the consumer's logins, resource and data (D5)."""
        ...

    def apply(self, backend: Backend, value: Secret) -> None:
        """Change the administrator's secret from `backend.admin` to `value`, and sign in with it.

        This succeeds if the secret is already changed, so an interruption cannot cause a lockout (D4).
        """
        ...


class IssuedSecret(Struct, frozen=True):
    """A secret that the backend issued, with the result of ensuring the resource."""

    secret: Secret
    answers: Answers
    made: bool = False


@runtime_checkable
class IssuingAdapter(Adapter, Protocol):
    """An adapter whose backend issues the secret itself (C5). `ensure` receives the issued secret."""

    def issue(self, backend: Backend, consumer: Consumer, slot: Slot, login: str) -> IssuedSecret:
        """Ensure that the resource exists, and issue a new credential in `slot`.

        An earlier, unconfirmed credential in that slot is lost and may be invalidated.
        """
        ...


@runtime_checkable
class OpaqueAdapter(Adapter, Protocol):
    """An adapter that cannot inspect its backend.

    Its inventory misses logins restored from a backup. It may need the previous answers to find a resource,
    so they are kept until the purge.
    """

    def now_and_then(self) -> Adapter:
        """Return a rate-limited adapter, on which each pull may repeat `retire` and `remove`."""
        ...


@runtime_checkable
class BatchAdapter(Adapter, Protocol):
    """An adapter that applies the requests of all consumers as one change."""

    def ensure_all(
        self, backend: Backend, consumers: Sequence[Consumer], beside: Collection[str]
    ) -> Mapping[str, Callable[[], None]]:
        """Ensure the resources of `consumers`, keep those of the identities `beside`, and remove the rest.

        For each identity whose resource now exists, return a function that runs the remaining checks of
        `confirm`. For the others, `ensure` raises the reason.
        """
        ...


@runtime_checkable
class ObservingAdapter(Adapter, Protocol):
    """An adapter that can detect drift for all consumers in a fixed number of requests."""

    def observe(self, backend: Backend) -> Mapping[str, str]:
        """Return, by identity, a fingerprint that changes with the resource, its logins or passwords."""
        ...


class ServerAdapter(ABC):
    """The base of adapters with two logins per consumer. `limit` is the response timeout in seconds."""

    rotation: Rotation = "two"

    def __init__(self, limit: float = RESPONSE_TIMEOUT_SECONDS) -> None:
        self._limit = limit

    @abstractmethod
    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """Disable the login in `slot`; see `Adapter.retire`."""

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """Retire both of the consumer's logins, keeping its data."""
        self.retire(backend, consumer, "a")
        self.retire(backend, consumer, "b")


def require_credential(consumer: Consumer, credential: Credential | None) -> Credential:
    """Return `credential`, or raise `RejectedError` if the contract defines none."""
    if credential is None:
        raise RejectedError(
            f"{consumer.to}: the contract defines no credential, but this adapter requires one"
        )
    return credential


def server_address(adapter: str, backend: Backend) -> tuple[str, int]:
    """Return the backend's network address and port. Raises `RejectedError` and `BackendDownError`."""
    if backend.address is None or backend.port is None:
        raise RejectedError(f"the adapter {adapter} needs `at:` set to a port requirement")
    if not may_reach(backend.address):
        raise BackendDownError("this node is simulated in a folder and cannot connect to other machines")
    return backend.address, backend.port


def admin_credentials(adapter: str, backend: Backend) -> tuple[str, Secret]:
    """Return the administrator's login and password, or raise `RejectedError` if either is unset."""
    if backend.login is None or backend.admin is None:
        raise RejectedError(f"the adapter {adapter} needs `login:` and `admin:`")
    return backend.login, backend.admin


def checked_login(server: str, consumer: Consumer, credential: Credential) -> str:
    """Return the credential's login, or raise `RejectedError` if the module adds a prefix or suffix."""
    login = login_of(consumer, credential.slot)
    if credential.login != login:
        raise RejectedError(
            f"{consumer.to}: the {server} login must be exactly {login}, without a prefix or suffix"
        )
    return login


def login_of(consumer: Consumer, slot: Slot) -> str:
    """Return the consumer's login name for `slot`: `<as>_a` or `<as>_b`."""
    return dict(zip(("a", "b"), logins(consumer.as_), strict=True))[slot]


def parse_login(name: str) -> Login | None:
    """Split a user name into identity and slot, or return None if it has no `_a` or `_b` suffix."""
    slot: Slot = "b" if name.endswith("_b") else "a"
    return Login(name[:-2], slot) if name.endswith(f"_{slot}") else None


def foreign_user_error(consumer: Consumer, login: str, removal: str) -> RejectedError:
    """Return the error for an unmanaged user named `login`. `removal` is the command that deletes users."""
    problem = f"the user {login} already exists and is not a login of {consumer.as_}"
    return RejectedError(f"{problem}; if the user is no longer needed, run: {removal} {login}")


def foreign_resource_error(consumer: Consumer, resource: str, handover: str) -> RejectedError:
    """Return the error for a `resource` that the mesh did not create. The command `handover` adopts it."""
    problem = f"{resource} exists, but was not created for {consumer.to}"
    return RejectedError(f"{problem}; to give it and all its contents to this consumer, run: {handover}")


def redact(secrets: tuple[Secret | None, ...], text: str) -> str:
    """Return `text` with each of `secrets` replaced by a placeholder (C10)."""
    for secret in secrets:
        if secret is not None and secret.reveal():
            text = text.replace(secret.reveal().decode(errors="replace"), "<secret>")
    return text
