"""Secrets issued by a backend are sealed to the vault and then confirmed (C5)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from gitmesh.core.model.identity import LONGEST
from gitmesh.host.adapters import ADAPTERS, adapter
from gitmesh.host.adapters.base import Backend, BackendDownError, Credential, IssuingAdapter, RejectedError
from gitmesh.host.adapters.exec import Exec
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.providers import backends
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult, provide
from gitmesh.trust.documents import Confirm
from gitmesh.trust.keys import SealingKey
from gitmesh.trust.seal import open_issued, seal_issued
from gitmesh.trust.secret import Secret
from tests.host.benches import consumer
from tests.host.fake_adapter import FakeAdapter, FakeIssuer, FakeServer
from tests.host.server_benches import ExecBench
from tests.host.test_provide import ADMIN, DECLARATION, RUNNING, TO, said, secret

MESH = "0" * 32
VAULT = SealingKey.generate()
GIVEN = {ADMIN: secret(0)}


def to_vault(of: str, value: Secret) -> str:
    return seal_issued(value, MESH, "sparta", 1, of, VAULT.public)


def delivered(confirm: Confirm) -> str:
    """Decrypt the issued secret in `confirm`, as the vault does."""
    assert confirm.issued is not None
    return open_issued(confirm.issued, MESH, "sparta", 1, TO, VAULT).text()


POSTGRES = DECLARATION.assignments["postgres@sparta"].provides["postgres-database"]
ISSUES = replace(
    DECLARATION,
    assignments={
        "postgres@sparta": replace(
            DECLARATION.assignments["postgres@sparta"],
            provides={
                "forge-api": replace(
                    POSTGRES, consumers=(replace(POSTGRES.consumers[0], answers=("password", "page")),)
                )
            },
        )
    },
)


@pytest.fixture
def its(monkeypatch: pytest.MonkeyPatch) -> FakeIssuer:
    """Install and return a fake issuing adapter."""
    made = FakeIssuer(FakeServer(secret(0).value), answers={"page": "/api"})
    monkeypatch.setattr(backends, "adapter", lambda _: made)
    return made


def value_of(confirm: Confirm, version: int) -> SecretValue:
    """Return the value that the vault sends back after storing the issued secret."""
    return SecretValue("a", version, Secret(delivered(confirm)))


@pytest.mark.rule("C5")
def test_what_a_backend_issues_is_delivered_once_and_confirmed_when_it_comes_back(its: FakeIssuer) -> None:
    first = provide(ISSUES, RUNNING, GIVEN, PreviousProvision(), to_vault)
    confirm = first.confirms[TO]
    assert delivered(confirm) == "GMCANARY" + "1".zfill(32)
    assert (confirm.slot, confirm.version, confirm.applied) == ("a", 1, None)
    assert first.answers == {TO: {"page": "/api"}}, "and no secret among them"
    again = provide(ISSUES, RUNNING, GIVEN, said(first), to_vault)
    assert again.confirms == first.confirms
    came = GIVEN | {TO: value_of(confirm, 1)}
    done = provide(ISSUES, RUNNING, came, said(again), to_vault)
    assert done.confirms == {TO: Confirm("a", 1, applied=True)}
    assert its.said == ["issue gitea_athens_a", "confirm gitea_athens_a"]


@pytest.mark.rule("C5", "E2")
def test_a_backend_that_was_rebuilt_issues_another(its: FakeIssuer) -> None:
    first = provide(ISSUES, RUNNING, GIVEN, PreviousProvision(), to_vault).confirms
    came = GIVEN | {TO: value_of(first[TO], 1)}
    done = provide(ISSUES, RUNNING, came, PreviousProvision(first), to_vault).confirms
    its.server.logins.clear()
    its.server.state = "down"
    assert provide(ISSUES, RUNNING, came, PreviousProvision(done), to_vault).confirms == done, (
        "down takes nothing back"
    )
    its.server.state = "up"
    anew = provide(ISSUES, RUNNING, came, PreviousProvision(done), to_vault).confirms
    assert (anew[TO].version, delivered(anew[TO])) == (2, "GMCANARY" + "2".zfill(32))
    assert provide(ISSUES, RUNNING, came, PreviousProvision(anew), to_vault).confirms == anew, (
        "until the vault has taken it"
    )
    # A vault that has seen higher versions assigns a higher one.
    came = GIVEN | {TO: value_of(anew[TO], 5)}
    assert provide(ISSUES, RUNNING, came, PreviousProvision(anew), to_vault).confirms == {
        TO: Confirm("a", 5, applied=True)
    }


@pytest.mark.rule("C5", "D5")
def test_an_account_that_is_gone_is_missed_and_not_issued_anew(its: FakeIssuer) -> None:
    first = provide(ISSUES, RUNNING, GIVEN, PreviousProvision(), to_vault)
    came = GIVEN | {TO: value_of(first.confirms[TO], 1)}
    done = provide(ISSUES, RUNNING, came, said(first), to_vault)
    its.server.logins.clear()
    rebuilt = provide(ISSUES, RUNNING, came, said(done), to_vault)
    assert rebuilt.failed == [] and rebuilt.confirms[TO].issued, "a token alone is issued again"
    for before in (first, done):
        its.server.logins.clear()
        its.server.resources.clear()
        provided = provide(ISSUES, RUNNING, came, said(before), to_vault)
        (failed,) = provided.failed
        assert failed[0] == TO and "has lost the resource gitea_athens (missing since" in failed[1]
        assert its.server.resources == {}


@pytest.mark.rule("C5", "G9")
def test_a_backend_that_issues_nothing_is_named(its: FakeIssuer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backends, "adapter", lambda _: FakeAdapter(its.server))
    provided = provide(ISSUES, RUNNING, GIVEN, PreviousProvision(), to_vault)
    assert provided.confirms == {} and "cannot issue secrets" in provided.failed[0][1]
    its.server.state = "down"
    monkeypatch.setattr(backends, "adapter", lambda _: its)
    waiting = provide(ISSUES, RUNNING, GIVEN, PreviousProvision(), to_vault)
    assert waiting.confirms == {} and [each.requirement for each in waiting.waiting] == [TO]
    assert provide(ISSUES, RUNNING, {}, PreviousProvision(), to_vault) == ProvisionResult(), (
        "nothing without the administrator's"
    )


@pytest.mark.rule("C10")
def test_nothing_that_a_node_says_or_keeps_has_it_in_the_clear(its: FakeIssuer) -> None:
    provided = provide(ISSUES, RUNNING, GIVEN, PreviousProvision(), to_vault)
    assert provided.confirms and "GMCANARY" not in repr(provided)


# --- conformance of issuing adapters -------------------------------------------------------------------


@dataclass
class Issuer:
    """An issuing adapter, its backend, and a function that takes the backend down."""

    its: IssuingAdapter
    backend: Backend
    down: Callable[[], object]


@pytest.fixture(params=["fake", "exec"])
def issuer(request: pytest.FixtureRequest) -> Issuer:
    if request.param == "exec":
        bench = ExecBench(request)
        return Issuer(Exec(), bench.backend, bench.down)
    server = FakeServer(Secret("GMCANARYadmin"))
    return Issuer(FakeIssuer(server), Backend(admin=server.admin), lambda: setattr(server, "state", "down"))


def test_every_adapter_that_issues_has_its_place_in_the_table() -> None:
    assert [name for name in ADAPTERS if isinstance(adapter(name), IssuingAdapter)] == ["exec"]
    assert isinstance(FakeIssuer(FakeServer(Secret(""))), IssuingAdapter)


def credential(secret: Secret, login: str) -> Credential:
    return Credential("a", login, secret)


@pytest.mark.rule("C5")
def test_what_is_issued_confirms_and_what_was_issued_before_it_in_its_slot_does_not(issuer: Issuer) -> None:
    its, backend = issuer.its, issuer.backend
    app = replace(consumer("a" * LONGEST), issues="token")
    first = its.issue(backend, app, "a", "app_a")
    its.confirm(backend, app, credential(first.secret, "app_a"))
    second = its.issue(backend, app, "a", "app_a")
    assert second.secret != first.secret
    its.confirm(backend, app, credential(second.secret, "app_a"))
    with pytest.raises(RejectedError):
        its.confirm(backend, app, credential(first.secret, "app_a"))
    its.ensure(backend, app, credential(second.secret, "app_a"))
    its.confirm(backend, app, credential(second.secret, "app_a"))


@pytest.mark.rule("C5")
def test_an_issuer_that_is_down_or_refuses_says_so(issuer: Issuer) -> None:
    app = replace(consumer(), issues="token")
    with pytest.raises(RejectedError):
        issuer.its.issue(replace(issuer.backend, admin=Secret("GMCANARYwrong")), app, "a", "app_a")
    issuer.down()
    with pytest.raises(BackendDownError):
        issuer.its.issue(issuer.backend, app, "a", "app_a")
