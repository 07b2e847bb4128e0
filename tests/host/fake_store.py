"""A fake PostgreSQL for folder nodes."""

from __future__ import annotations

import pytest

from gitmesh.host import adapters
from gitmesh.host.adapters.base import Adapter, Backend, RejectedError
from gitmesh.host.providers import backends, sign_in
from gitmesh.host.pull import first_logins
from gitmesh.trust.secret import Secret
from tests.host.fake_adapter import FakeAdapter, FakeServer


class Store(FakeAdapter):
    """A fake PostgreSQL that accepts any administrator password."""

    def _administer(self, backend: Backend, verb: str, subject: str) -> None:
        self.server.admin = backend.admin or Secret("")
        super()._administer(backend, verb, subject)


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Store:
    """Replace sparta's PostgreSQL with a fake. Login checks succeed, except for a first login not yet set."""
    its = Store(FakeServer(Secret("")))

    def adapter(name: str) -> Adapter:
        return its if name == "postgres" else adapters.adapter(name)

    def try_first_login(filler, _id, check, value, **_) -> None:
        if filler.declaration.secrets[check.secret].login(value.slot) not in its.server.logins:
            raise RejectedError("no such role")

    monkeypatch.setattr(backends, "adapter", adapter)
    monkeypatch.setattr(sign_in, "authenticate", lambda *_, **__: None)
    monkeypatch.setattr(first_logins, "sign_in", try_first_login)
    monkeypatch.setattr(first_logins, "_WAIT_SECONDS", 0)  # no provider pulls meanwhile
    return its
