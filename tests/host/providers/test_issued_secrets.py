"""Secrets issued by a backend are sealed to the vault and then confirmed (C5)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from gitmesh.core.model.identity import MAX_IDENTITY_LENGTH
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
from tests.host.adapter_benches import consumer
from tests.host.fake_adapter import FakeAdapter, FakeIssuer, FakeServer
from tests.host.providers.test_provision import ADMIN, DECLARATION, RUNNING, TO, as_previous, secret
from tests.host.server_benches import ExecBench

MESH = "0" * 32
VAULT = SealingKey.generate()
GIVEN = {ADMIN: secret(0)}


def to_vault(of: str, value: Secret) -> str:
    return seal_issued(value, MESH, "sparta", epoch=1, secret=of, vault=VAULT.public)


def delivered(confirm: Confirm) -> str:
    """Decrypt the issued secret in `confirm`, as the vault does."""
    assert confirm.issued is not None
    return open_issued(confirm.issued, MESH, "sparta", epoch=1, secret=TO, key=VAULT).text()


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
def test_issued_secret_is_delivered_once_then_confirmed(its: FakeIssuer) -> None:
    first = provide(ISSUES, RUNNING, GIVEN, before=PreviousProvision(), to_vault=to_vault)
    confirm = first.confirms[TO]
    assert delivered(confirm) == "GMCANARY" + "1".zfill(32)
    assert (confirm.slot, confirm.version, confirm.applied) == ("a", 1, None)
    assert first.answers == {TO: {"page": "/api"}}, "and no secret among them"
    again = provide(ISSUES, RUNNING, GIVEN, before=as_previous(first), to_vault=to_vault)
    assert again.confirms == first.confirms
    came = GIVEN | {TO: value_of(confirm, 1)}
    done = provide(ISSUES, RUNNING, came, before=as_previous(again), to_vault=to_vault)
    assert done.confirms == {TO: Confirm("a", 1, applied=True)}
    assert its.said == ["issue gitea_athens_a", "confirm gitea_athens_a"]


@pytest.mark.rule("C5", "E2")
def test_rebuilt_backend_issues_a_new_secret(its: FakeIssuer) -> None:
    first = provide(ISSUES, RUNNING, GIVEN, before=PreviousProvision(), to_vault=to_vault).confirms
    came = GIVEN | {TO: value_of(first[TO], 1)}
    done = provide(ISSUES, RUNNING, came, before=PreviousProvision(first), to_vault=to_vault).confirms
    its.server.logins.clear()
    its.server.state = "down"
    assert (
        provide(ISSUES, RUNNING, came, before=PreviousProvision(done), to_vault=to_vault).confirms == done
    ), "down takes nothing back"
    its.server.state = "up"
    anew = provide(ISSUES, RUNNING, came, before=PreviousProvision(done), to_vault=to_vault).confirms
    assert (anew[TO].version, delivered(anew[TO])) == (2, "GMCANARY" + "2".zfill(32))
    assert (
        provide(ISSUES, RUNNING, came, before=PreviousProvision(anew), to_vault=to_vault).confirms == anew
    ), "until the vault has taken it"
    # A vault that has seen higher versions assigns a higher one.
    came = GIVEN | {TO: value_of(anew[TO], 5)}
    assert provide(ISSUES, RUNNING, came, before=PreviousProvision(anew), to_vault=to_vault).confirms == {
        TO: Confirm("a", 5, applied=True)
    }


@pytest.mark.rule("C5", "D5")
def test_lost_account_is_reported_and_not_recreated(its: FakeIssuer) -> None:
    first = provide(ISSUES, RUNNING, GIVEN, before=PreviousProvision(), to_vault=to_vault)
    came = GIVEN | {TO: value_of(first.confirms[TO], 1)}
    done = provide(ISSUES, RUNNING, came, before=as_previous(first), to_vault=to_vault)
    its.server.logins.clear()
    rebuilt = provide(ISSUES, RUNNING, came, before=as_previous(done), to_vault=to_vault)
    assert rebuilt.failed == [] and rebuilt.confirms[TO].issued, "a token alone is issued again"
    for before in (first, done):
        its.server.logins.clear()
        its.server.resources.clear()
        provided = provide(ISSUES, RUNNING, came, before=as_previous(before), to_vault=to_vault)
        (failed,) = provided.failed
        assert failed[0] == TO and "has lost the resource gitea_athens (missing since" in failed[1]
        assert its.server.resources == {}


@pytest.mark.rule("C5", "G9")
def test_backend_that_cannot_issue_is_reported(its: FakeIssuer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backends, "adapter", lambda _: FakeAdapter(its.server))
    provided = provide(ISSUES, RUNNING, GIVEN, before=PreviousProvision(), to_vault=to_vault)
    assert provided.confirms == {} and "cannot issue secrets" in provided.failed[0][1]
    its.server.state = "down"
    monkeypatch.setattr(backends, "adapter", lambda _: its)
    waiting = provide(ISSUES, RUNNING, GIVEN, before=PreviousProvision(), to_vault=to_vault)
    assert waiting.confirms == {} and [each.requirement for each in waiting.waiting] == [TO]
    assert provide(ISSUES, RUNNING, {}, before=PreviousProvision(), to_vault=to_vault) == ProvisionResult(), (
        "nothing without the administrator's"
    )


@pytest.mark.rule("C10")
def test_result_contains_no_plaintext_secret(its: FakeIssuer) -> None:
    provided = provide(ISSUES, RUNNING, GIVEN, before=PreviousProvision(), to_vault=to_vault)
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


def test_every_issuing_adapter_is_covered() -> None:
    assert [name for name in ADAPTERS if isinstance(adapter(name), IssuingAdapter)] == ["exec"]
    assert isinstance(FakeIssuer(FakeServer(Secret(""))), IssuingAdapter)


def credential(secret: Secret, login: str) -> Credential:
    return Credential("a", login, secret)


@pytest.mark.rule("C5")
def test_reissue_invalidates_the_previous_secret_in_the_slot(issuer: Issuer) -> None:
    its, backend = issuer.its, issuer.backend
    app = replace(consumer("a" * MAX_IDENTITY_LENGTH), issues="token")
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
def test_down_or_rejecting_issuer_raises(issuer: Issuer) -> None:
    app = replace(consumer(), issues="token")
    with pytest.raises(RejectedError):
        issuer.its.issue(replace(issuer.backend, admin=Secret("GMCANARYwrong")), app, "a", "app_a")
    issuer.down()
    with pytest.raises(BackendDownError):
        issuer.its.issue(issuer.backend, app, "a", "app_a")
