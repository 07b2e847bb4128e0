"""What an adapter is: who makes a consumer's resource at a backend, and gives it its logins."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Literal, Protocol, runtime_checkable

from msgspec import Struct, field

from gitmesh.core.model.identity import logins
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Slot
from gitmesh.host.node.isolation import may_reach
from gitmesh.host.runtimes.container_exec import ShellOpener
from gitmesh.trust.secret import Secret

Rotation = Literal["two", "in-place"]
"""Whether a backend holds both credentials of a rotation at once (D2), or changes the one it has (D8)."""

IDENTITY = re.compile(r"[a-z][a-z0-9_]{0,17}", re.ASCII)
"""What the mesh calls a consumer (`core.model.identity`), and all that a backend is given as a name."""

ADMIN_SOCKET = "admin.sock"
"""Where a backend listens in the directory that its provisioner's `at` names."""

LIMIT = 30.0
"""Seconds that one answer of a server may take; a new database is the slowest."""

Answers = Mapping[str, Json]
"""The fields that only the running backend knows, by name."""


class BackendDownError(Exception):
    """The backend can't be reached or is not ready; whoever needs it waits."""


class BackendBusyError(BackendDownError):
    """The backend itself says why it takes no requests, such as that it reads its data."""


class BackendFullError(BackendBusyError):
    """The backend has no room for a session of anybody, which does not pass by itself."""


class NotReadyError(Exception):
    """The backend has what it was asked for, and is not done with it. The text is what it waits on, as `the
    certificate of git.example.org`."""


class BackendTimeoutError(Exception):
    """The backend was reached and gave no answer within the limit."""


class HungBeforeError(BackendTimeoutError):
    """The backend was not asked, since it gave no answer a short while ago. That took no time."""


class RejectedError(Exception):
    """The backend said no. The text is its own, without a secret."""


class SignInError(RejectedError):
    """The backend does not take that login with that password."""


class AdministratorError(SignInError):
    """The backend does not let its administrator in, which is no consumer's trouble. Only an adapter without
    an inventory needs it: for the others, that is refused first."""


class SessionLimitError(RejectedError):
    """The backend knows the credential, and has no room for another session of its consumer now. The text is
    its own."""


class BrokenResourceError(RejectedError):
    """The credential works, and the resource is not as it is to be. The text says what is wrong, and what a
    person can do where `ensure` does not mend it."""


class ResourceGoneError(RejectedError):
    """What a consumer had at the backend is there no more, and is not made anew unasked. The text says what,
    as `the database gitea_athens`."""


class NoAdapterError(Exception):
    """No adapter of this name; the text names it and those there are."""


class Backend(Struct, frozen=True):
    """How to reach the backend, and as whom. `location` is the directory where `at` names one."""

    address: str | None = None
    port: int | None = None
    login: str | None = None
    admin: Secret | None = None
    location: str | None = None
    options: Mapping[str, Json] = field(default_factory=dict)
    hosts: Mapping[str, str] = field(default_factory=dict)
    """private names of the mesh's machines to their addresses, which a backend need not know"""
    enter: ShellOpener | None = None
    """how to run a program in a container of the provider; None where none runs"""
    reads_as: tuple[int, int] = (0, 0)
    """who reads secrets in that container"""
    ports: Mapping[int, int] = field(default_factory=dict)
    """where the machine has what the provider's containers listen at"""
    serves: Mapping[str, str] = field(default_factory=dict)
    """what all of its consumers are told alike, such as whether to encrypt; empty while there are none"""
    root: Path = Path("/")
    """the node's, below which `location` lies"""


class Consumer(Struct, frozen=True):
    """Whom the resource is for: `to` is the requirement, `as_` names the resource and its owner."""

    to: str
    as_: str
    asks: Mapping[str, Json] = field(default_factory=dict)
    serves: Mapping[str, str] = field(default_factory=dict)
    address: str = ""
    """the private one of its machine"""
    answered: Answers = field(default_factory=dict)
    """what it was answered last: another answer is held back (B12), so that a rebuilt backend keeps to it"""
    issues: str = ""
    """the field that the backend itself issues as the secret, where it does (C5)"""
    begins: bool = True
    """whether its resource may be made where there is none: it was never served, or is to begin anew. Of any
    other a backend that has none has lost it"""
    arrives: bool = False
    """whether this is the first that is heard of it, and its data was said to be there: what has its name may
    be another's"""


class Credential(Struct, frozen=True):
    """One of the consumer's two logins with its secret."""

    slot: Slot
    login: str
    secret: Secret


class EnsureResult(Struct, frozen=True):
    """What came of `ensure`: what the backend answers, and whether it `made` the resource or found it."""

    answers: Answers = field(default_factory=dict)
    made: bool = False


class Login(Struct, frozen=True):
    """One of the two logins of the consumer that is called `as_`, `<as>_a` or `<as>_b`."""

    as_: str
    slot: Slot


class Inventory(Struct, frozen=True):
    """What a backend has of the mesh's now, by its own facts and not by what was done to it: a restored
    backup, a flush and a person's hand all show in it.

    `logins` may sign in. `lingering` ones may not any more, and are not done with: sessions that they opened
    go on. `resources` are by the identity of the consumer that has or had them.

    What is the mesh's is told by its structure, a comment or a membership, never by its name alone: nobody's
    own account is among them.
    """

    logins: frozenset[Login] = frozenset()
    lingering: frozenset[Login] = frozenset()
    resources: frozenset[str] = frozenset()
    remarks: tuple[str, ...] = ()
    """what a person should see to in the backend as a whole, and that stops nobody"""
    failures: tuple[str, ...] = ()
    """why consumers can't work there, or not with their data, though each may sign in"""


class Adapter(Protocol):
    """Makes consumers' resources at one kind of backend. Every verb may be repeated, after a kill too.

    Each raises `BackendDownError`, `BackendTimeoutError` or `RejectedError`, `confirm` also `NotReadyError`,
    and nothing else for what a backend does. A frozen set of verbs: what a credential reached is touched by
    `purge` alone (D5). The credential is None where the contract has none, such as a route's.
    """

    rotation: Rotation

    def inventory(self, backend: Backend) -> Inventory | None:
        """What stands there of the mesh's, with one look as the administrator; None where the backend can't
        tell. Each pull begins with it, and whoever answers it is up."""
        ...

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """See that the resource is there as it is asked for, and that `credential` reaches it; the other
        slot, live sessions and everything in the resource stay as they are. Where it is not there and the
        consumer `begins` nothing, it is not made: `ResourceGoneError`. What holds no data is made anew all
        the same."""
        ...

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """Authenticate with `credential`; `RejectedError` where it does not reach the resource as its owner,
        or where the resource is not there. Where it does: `BrokenResourceError` if the owner, the rights or
        anything else that `ensure` sees to is not as it is to be, and `SessionLimitError` if that can't be
        looked at for want of room."""
        ...

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """Let nobody sign in with the login of `slot` any more, and leave everything that it reached or made
        (D5). Its open sessions end `at_once`; else they go on where the backend can do so, and the login is
        `lingering` as long as there are any."""
        ...

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """Remove the consumer's logins; the resource is an orphan from then on, all in it kept (D5)."""
        ...

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """Remove the consumer's logins and the resource with everything in it, for good (D5)."""
        ...

    def apply(self, backend: Backend, value: Secret) -> None:
        """Change the administrator's own secret from `backend.admin` to `value`, and authenticate with it.
        Done already counts as done, so that a kill in between does not lock the provisioner out (D4)."""
        ...


class IssuedSecret(Struct, frozen=True):
    """What a backend that issues its own secrets gave, and what came of seeing to the resource."""

    secret: Secret
    answers: Answers
    made: bool = False


@runtime_checkable
class IssuingAdapter(Adapter, Protocol):
    """An adapter whose backend issues the secret itself (C5); its `ensure` is given what was issued."""

    def issue(self, backend: Backend, consumer: Consumer, slot: Slot, login: str) -> IssuedSecret:
        """See that the resource is there, and have a new credential issued in `slot`. One that was issued
        there before and has not come back to be confirmed is lost, and need not count any more."""
        ...


@runtime_checkable
class OpaqueAdapter(Adapter, Protocol):
    """An adapter that can't look into its backend. Its `inventory` never shows a login that a backup brought
    back, and it may find a resource only by what was answered, which is therefore kept until the purge."""

    def now_and_then(self) -> Adapter:
        """The adapter by which each pull repeats `retire` and `remove`. It decides when a repeat is due, and
        else does nothing."""
        ...


@runtime_checkable
class BatchAdapter(Adapter, Protocol):
    """An adapter whose backend takes all that its consumers ask for as one change."""

    def ensure_all(
        self, backend: Backend, consumers: Sequence[Consumer], beside: Collection[str]
    ) -> Collection[str]:
        """See that these consumers have what they ask for, and that nobody else of the mesh has anything but
        those `beside` them, which stays as it is. Returns the identities of the consumers that have it now;
        of any other `ensure` and `confirm` say why not."""
        ...


class ServerAdapter(ABC):
    """What the adapters of servers with two logins for each consumer have in common. `limit` is in seconds,
    for each answer of the server."""

    rotation: Rotation = "two"

    def __init__(self, limit: float = LIMIT) -> None:
        self._limit = limit

    @abstractmethod
    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """As `Adapter.retire`."""

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.remove`."""
        self.retire(backend, consumer, "a")
        self.retire(backend, consumer, "b")


def require_credential(consumer: Consumer, credential: Credential | None) -> Credential:
    """The credential, for an adapter that gives nothing without one. Raises `RejectedError`."""
    if credential is None:
        raise RejectedError(
            f"{consumer.to}: the contract defines no credential, but this adapter requires one"
        )
    return credential


def server_address(adapter: str, backend: Backend) -> tuple[str, int]:
    """The address and the port of a server that an adapter reaches over the network. Raises `RejectedError`
    and `BackendDownError`."""
    if backend.address is None or backend.port is None:
        raise RejectedError(f"the adapter {adapter} needs `at:` set to a port requirement")
    if not may_reach(backend.address):
        raise BackendDownError("this node is simulated in a folder and cannot connect to other machines")
    return backend.address, backend.port


def administrator(adapter: str, backend: Backend) -> tuple[str, Secret]:
    """The login and the password of a server's administrator. Raises `RejectedError`."""
    if backend.login is None or backend.admin is None:
        raise RejectedError(f"the adapter {adapter} needs `login:` and `admin:`")
    return backend.login, backend.admin


def own_login(server: str, consumer: Consumer, credential: Credential) -> str:
    """The login that `credential` is for. Raises `RejectedError` where its module puts text around it."""
    login = login_of(consumer, credential.slot)
    if credential.login != login:
        raise RejectedError(
            f"{consumer.to}: the {server} login must be exactly {login}, without a prefix or suffix"
        )
    return login


def login_of(consumer: Consumer, slot: Slot) -> str:
    """What the consumer logs in with in `slot`: `<as>_a` or `<as>_b`."""
    return dict(zip(("a", "b"), logins(consumer.as_), strict=True))[slot]


def parse_login(name: str) -> Login | None:
    """Whose login a user of that name would be; None where no login is called so."""
    slot: Slot = "b" if name.endswith("_b") else "a"
    return Login(name[:-2], slot) if name.endswith(f"_{slot}") else None


def foreign_user(consumer: Consumer, login: str, removal: str) -> RejectedError:
    """That somebody else's user has the name of a consumer's `login`; `removal` is the command for that."""
    there = f"the user {login} already exists and is not a login of {consumer.as_}"
    return RejectedError(f"{there}; if the user is no longer needed, run: {removal} {login}")


def redact(secrets: tuple[Secret | None, ...], text: str) -> str:
    """A backend's message with every one of `secrets` taken out (C10)."""
    for secret in secrets:
        if secret is not None and secret.reveal():
            text = text.replace(secret.reveal().decode(errors="replace"), "<secret>")
    return text
