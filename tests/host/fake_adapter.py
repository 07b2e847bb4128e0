"""An in-memory implementation of the adapter protocol, for tests that need no server."""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec.structs import replace

from gitmesh.core.model.rotation import Slot
from gitmesh.host.adapters.base import (
    Answers,
    Backend,
    BackendDownError,
    BackendTimeoutError,
    Consumer,
    Credential,
    EnsureResult,
    Inventory,
    IssuedSecret,
    Login,
    RejectedError,
    ResourceGoneError,
    Rotation,
    SignInError,
    login_of,
    require_credential,
)
from gitmesh.trust.secret import Secret


@dataclass
class FakeServer:
    """An in-memory server: rows by resource, each login's resource and secret, and open sessions.

    To inject faults, set `state` to `down` or `slow`, add logins whose new secret is rejected to `refuse`
    (S46), or map logins to sign-in errors in `trouble`.
    """

    admin: Secret
    state: str = "up"
    refuse: set[str] = field(default_factory=set)
    resources: dict[str, list[str]] = field(default_factory=dict)
    logins: dict[str, tuple[str, Secret]] = field(default_factory=dict)
    sessions: set[str] = field(default_factory=set)
    trouble: dict[str, Exception] = field(default_factory=dict)

    def answer(self) -> None:
        """Raise the matching backend error if the server is down or slow."""
        if self.state == "down":
            raise BackendDownError("the server can't be reached")
        if self.state == "slow":
            raise BackendTimeoutError("the server gave no answer within the limit")

    def sign_in(self, login: str, secret: Secret, resource: str) -> list[str]:
        """Authenticate the login and return the rows of `resource`."""
        self.answer()
        reaches, password = self.logins.get(login, ("", Secret("")))
        if password != secret or reaches != resource:
            raise RejectedError(f"password authentication failed for {login}")
        if resource not in self.resources:
            raise RejectedError(f"there is no {resource}")
        if login in self.trouble:
            raise self.trouble[login]
        return self.resources[resource]


class FakeAdapter:
    """An adapter for `FakeServer`. `said` records every call except `inventory`, in order."""

    rotation: Rotation = "two"

    def __init__(self, server: FakeServer, answers: Answers | None = None) -> None:
        self.server = server
        self.answers = answers or {}
        self.said: list[str] = []

    def _administer(self, backend: Backend, verb: str, subject: str) -> None:
        self.said += [f"{verb} {subject}"] if verb else []
        self.server.answer()
        if backend.admin != self.server.admin:
            raise SignInError("password authentication failed for the administrator")

    def inventory(self, backend: Backend) -> Inventory | None:
        self._administer(backend, "", "")
        logins = frozenset(map(_login, self.server.logins))
        return Inventory(
            logins, frozenset(map(_login, self.server.sessions)) - logins, frozenset(self.server.resources)
        )

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        credential = require_credential(consumer, credential)
        self._administer(backend, "ensure", credential.login)
        if credential.login in self.server.refuse:
            raise RejectedError(f"the password for {credential.login} is not accepted")
        made = consumer.as_ not in self.server.resources
        if made and not consumer.begins:
            raise ResourceGoneError(f"the resource {consumer.as_}")
        self.server.resources.setdefault(consumer.as_, [])
        self.server.logins[credential.login] = (consumer.as_, credential.secret)
        return EnsureResult(dict(self.answers), made)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        self.said.append(f"confirm {credential.login}")
        self.server.sign_in(credential.login, credential.secret, consumer.as_)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        self._administer(backend, "retire", login_of(consumer, slot))
        self.server.logins.pop(login_of(consumer, slot), None)
        if at_once:
            self.server.sessions.discard(login_of(consumer, slot))

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        self.retire(backend, consumer, "a")
        self.retire(backend, consumer, "b")

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        self.remove(backend, consumer)
        self.server.resources.pop(consumer.as_, None)

    def apply(self, backend: Backend, value: Secret) -> None:
        self.said.append("apply")
        self.server.answer()
        if self.server.admin not in (backend.admin, value):
            raise SignInError("password authentication failed for the administrator")
        self.server.admin = value


def _login(name: str) -> Login:
    return Login(name[:-2], "a" if name.endswith("a") else "b")


class FakeIssuer(FakeAdapter):
    """An adapter whose server issues the secrets (`GMCANARY` and a number) and has no inventory.

    Tokens have no login of their own, so a consumer's second token is stored with a suffix.
    """

    def inventory(self, backend: Backend) -> Inventory | None:
        return None

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        super().confirm(
            backend, consumer, replace(credential, login=_token(credential.login, credential.slot))
        )

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        self._administer(backend, "retire", slot)
        self.server.logins.pop(_token(consumer.as_, slot), None)

    def issue(self, backend: Backend, consumer: Consumer, slot: Slot, login: str) -> IssuedSecret:
        self._administer(backend, "issue", login)
        if consumer.as_ not in self.server.resources and not consumer.begins:
            raise ResourceGoneError(f"the resource {consumer.as_}")
        self.issued = getattr(self, "issued", 0) + 1
        secret = Secret(f"GMCANARY{self.issued:032d}")
        self.server.resources.setdefault(consumer.as_, [])
        self.server.logins[_token(login, slot)] = (consumer.as_, secret)
        return IssuedSecret(secret, dict(self.answers))


def _token(login: str, slot: Slot) -> str:
    return login if slot == "a" else f"{login} 2"
