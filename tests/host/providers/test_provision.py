"""Provisioning and checking credentials against an in-memory backend (D2)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    CheckSpec,
    ConsumerSpec,
    Declaration,
    ProvisionSpec,
    SecretSpec,
)
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.rotation import Phase, Slot
from gitmesh.core.model.transfer import Transfer
from gitmesh.host.adapters.base import (
    Backend,
    BackendBusyError,
    BackendDownError,
    BackendFullError,
    BackendTimeoutError,
    BrokenResourceError,
    Inventory,
    NoAdapterError,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
    SignInError,
    admin_credentials,
    server_address,
)
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.fill.result import WithheldValue
from gitmesh.host.providers import backends
from gitmesh.host.providers import sign_in as under_test
from gitmesh.host.providers.login_checks import NoCheckError
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult, provide
from gitmesh.host.providers.sign_in import sign_in_all
from gitmesh.host.pull.reporting.conditions import provision_conditions
from gitmesh.trust.documents import Confirm
from gitmesh.trust.secret import Secret
from tests.host.fake_adapter import FakeAdapter, FakeServer

TO, OTHER, ADMIN = "gitea@athens.database", "umami@athens.database", "postgres@sparta.superuser"
RUNNING = {"postgres@sparta"}


def secret(number: int, version: int = 1, slot: Slot = "a") -> SecretValue:
    return SecretValue(slot, version, Secret(f"GMCANARY{number}v{version}"))


def to_vault(secret: str, value: Secret) -> str:
    raise AssertionError(f"no backend here issues {secret}, of {len(value.reveal())} bytes")


def consumer(to: str, as_: str) -> ConsumerSpec:
    return ConsumerSpec(to, as_, "athens", "127.0.0.11", secret=to)


def spec(to: str, as_: str) -> SecretSpec:
    schema = {"type": "string"}
    return SecretSpec(
        to.rpartition(".")[0], "password", schema, "apply", "start", logins=(f"{as_}_a", f"{as_}_b")
    )


DECLARATION = Declaration(
    "0" * 32,
    "hellas",
    "sparta",
    "127.0.0.12",
    "/var/lib/mesh",
    assignments={
        "postgres@sparta": AssignmentSpec(
            "postgres_sparta",
            provides={
                "postgres-database": ProvisionSpec(
                    adapter="postgres",
                    address="127.0.0.12",
                    port=5432,
                    login="postgres",
                    admin=ADMIN,
                    consumers=(consumer(TO, "gitea_athens"), consumer(OTHER, "umami_athens")),
                )
            },
        )
    },
    secrets={TO: spec(TO, "gitea_athens"), OTHER: spec(OTHER, "umami_athens"), ADMIN: spec(ADMIN, "x")},
)
APPLYING = {TO: secret(1), OTHER: secret(2), ADMIN: secret(0)}


@pytest.fixture
def its(monkeypatch: pytest.MonkeyPatch) -> FakeAdapter:
    """Replace the postgres adapter with a fake and return it."""
    made = FakeAdapter(FakeServer(secret(0).value), answers={"database": "gitea"})

    def adapter(name: str) -> FakeAdapter:
        if name != "postgres":
            raise NoAdapterError(f"no adapter {name!r}")
        return made

    monkeypatch.setattr(backends, "adapter", adapter)
    return made


def as_previous(provided: ProvisionResult) -> PreviousProvision:
    """Convert a provisioning result to the state that the next pull starts from."""
    return PreviousProvision(dict(provided.confirms), dict(provided.answers), dict(provided.served))


@pytest.mark.rule("D2")
def test_a_credential_is_set_and_confirmed_with_its_login(its: FakeAdapter) -> None:
    provided = provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    assert its.said == [
        "ensure gitea_athens_a",
        "confirm gitea_athens_a",
        "ensure umami_athens_a",
        "confirm umami_athens_a",
    ]
    assert provided.confirms == {each: Confirm("a", 1, applied=True) for each in (TO, OTHER)}
    assert provided.answers[TO] == {"database": "gitea"}
    assert (provided.failed, provided.waiting, provided.not_run) == ([], [], [])
    moved = provide(
        DECLARATION,
        RUNNING,
        APPLYING | {TO: secret(1, 2, "b")},
        before=as_previous(provided),
        to_vault=to_vault,
    )
    assert its.said[4:] == [
        "ensure gitea_athens_b",
        "confirm gitea_athens_b",
        "retire gitea_athens_a",
        "confirm umami_athens_a",
    ]
    assert moved.confirms[TO] == Confirm("b", 2, applied=True, stopped=True)
    assert set(its.server.logins) == {"gitea_athens_b", "umami_athens_a"}


@pytest.mark.rule("D2", "E1")
def test_confirmed_credential_is_only_rechecked(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.said.clear()
    provided = provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault)
    assert its.said == ["confirm gitea_athens_a", "confirm umami_athens_a"]
    assert provided.confirms == before.confirms


@pytest.mark.parametrize("lacks", ["address", "port", "login", None])
def test_password_is_blamed_only_if_server_was_contacted(
    lacks: str | None, its: FakeAdapter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def inventory(backend: Backend) -> None:
        server_address("postgres", backend)
        admin_credentials("postgres", backend)
        raise SignInError("wrong password")

    monkeypatch.setattr(its, "inventory", inventory)
    provider = DECLARATION.assignments["postgres@sparta"]
    provision = replace(provider.provides["postgres-database"], **({lacks: None} if lacks else {}))
    assignments = {"postgres@sparta": replace(provider, provides={"postgres-database": provision})}
    declaration = replace(DECLARATION, assignments=assignments)
    ((_, why),) = provide(
        declaration, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault
    ).failed
    if lacks:
        assert why.startswith("postgres was not contacted: the adapter postgres needs `")
        assert "password" not in why
    else:
        assert why == (
            "postgres at 127.0.0.12:5432 rejected the administrator login: wrong password; "
            f"the value that `gitmesh reveal {ADMIN}` shows has to be its password"
        )


def test_password_is_not_blamed_for_other_rejections(
    its: FakeAdapter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def inventory(_: Backend) -> None:
        raise RejectedError("the disk is full")

    monkeypatch.setattr(its, "inventory", inventory)
    ((_, why),) = provide(
        DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault
    ).failed
    assert why == "postgres at 127.0.0.12:5432 rejected the request: the disk is full"


@pytest.mark.parametrize("answers", [0, 1], ids=["at once", "after its inventory"])
@pytest.mark.parametrize("error", [BackendFullError, BackendBusyError, BackendDownError])
def test_server_reason_for_unavailability_is_quoted(
    error: type[BackendDownError], answers: int, its: FakeAdapter, monkeypatch: pytest.MonkeyPatch
) -> None:
    served = provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault).served
    inventories = [its.inventory(Backend(admin=its.server.admin))] * answers

    def refuse(*_: object) -> Inventory:
        raise error("its reason")

    monkeypatch.setattr(its, "inventory", lambda _: inventories.pop() if inventories else refuse())
    monkeypatch.setattr(its, "ensure", refuse)
    provided = provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    found = {each.condition for each in provision_conditions(DECLARATION, provided, served)}
    assert {each.subject for each in found} == RUNNING
    assert {": its reason" in each.message for each in found} == {error is not BackendDownError}
    assert {each.reason for each in found} == {
        BackendFullError: {Reason.PROVIDER_REFUSED, Reason.AWAITS_BACKEND},
        BackendBusyError: {Reason.AWAITS_BACKEND},
        BackendDownError: {Reason.BACKEND_DOWN},
    }[error]


@pytest.mark.rule("D2", "E2")
def test_a_rebuilt_backend_gets_every_credential_again(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.server.logins.clear()
    its.said.clear()
    assert (
        provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault).confirms == before.confirms
    )
    assert "ensure gitea_athens_a" in its.said and "ensure umami_athens_a" in its.said
    assert set(its.server.logins) == {"gitea_athens_a", "umami_athens_a"}


def declared(**said: Any) -> Declaration:
    """Return the declaration with fields of gitea's consumer changed."""
    store = DECLARATION.assignments["postgres@sparta"]
    provision = store.provides["postgres-database"]
    anew = replace(provision.consumers[0], **said)
    provides = {"postgres-database": replace(provision, consumers=(anew, provision.consumers[1]))}
    return replace(DECLARATION, assignments={"postgres@sparta": replace(store, provides=provides)})


@pytest.mark.rule("D5")
def test_lost_resource_fails_until_restored_or_marked_fresh(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    rows = its.server.resources.pop("gitea_athens")
    for now in (1_700_000_000, 1_700_000_060):
        provided = provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault, now=now)
        (failed,) = provided.failed
        assert failed[0] == TO
        assert "the resource gitea_athens (missing since 2023-11-14 22:13 UTC" in failed[1]
        assert failed[1].endswith(": gitmesh assign gitea athens --fresh database")
        assert "gitea_athens" not in its.server.resources
        assert provided.confirms.keys() == {OTHER}
        before = as_previous(provided)
    its.server.resources["gitea_athens"] = rows
    back = provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault)
    assert back.failed == [] and back.confirms.keys() == {TO, OTHER}
    del its.server.resources["gitea_athens"]
    assert provide(DECLARATION, RUNNING, APPLYING, before=as_previous(back), to_vault=to_vault).failed
    again = provide(declared(begun=1), RUNNING, APPLYING, before=as_previous(back), to_vault=to_vault)
    assert again.failed == [] and its.server.resources["gitea_athens"] == []
    del its.server.resources["gitea_athens"]
    assert provide(
        declared(begun=1), RUNNING, APPLYING, before=as_previous(again), to_vault=to_vault
    ).failed, "the word counts once"


@pytest.mark.rule("G8")
def test_no_empty_resource_is_created_while_awaiting_data(its: FakeAdapter) -> None:
    before = PreviousProvision()
    for _ in range(2):
        waits = provide(declared(awaits=True), RUNNING, APPLYING, before=before, to_vault=to_vault)
        assert waits.failed == [] and waits.confirms.keys() == {TO, OTHER}, "its login is there"
        assert "gitea_athens" not in its.server.resources
        before = as_previous(waits)
    forgotten = provide(declared(moved=True), RUNNING, APPLYING, before=before, to_vault=to_vault)
    ((to, why),) = forgotten.failed
    assert to == TO and "lacks the resource gitea_athens, although a commit marks the data as moved" in why
    its.server.resources["gitea_athens"] = ["copied"]
    for word in ("awaits", "moved"):
        there = provide(declared(**{word: True}), RUNNING, APPLYING, before=before, to_vault=to_vault)
        assert there.failed == [] and there.confirms.keys() == {TO, OTHER}


@pytest.mark.rule("G8")
def test_resource_marked_moved_is_not_created_empty(its: FakeAdapter) -> None:
    before = PreviousProvision()
    for _ in range(2):
        provided = provide(declared(moved=True), RUNNING, APPLYING, before=before, to_vault=to_vault)
        ((to, why),) = provided.failed
        assert (
            to == TO and "lacks the resource gitea_athens, although a commit marks the data as moved" in why
        )
        assert "gitea_athens" not in its.server.resources and provided.confirms.keys() == {OTHER}
        before = as_previous(provided)
    its.server.resources["gitea_athens"] = ["copied"]
    there = provide(declared(moved=True), RUNNING, APPLYING, before=before, to_vault=to_vault)
    assert there.failed == [] and there.confirms.keys() == {TO, OTHER}
    its.said.clear()
    assert provide(DECLARATION, RUNNING, APPLYING, before=as_previous(there), to_vault=to_vault).failed == []
    assert not [each for each in its.said if each.startswith("ensure")], "once it works there nothing changes"


@pytest.mark.rule("B11")
def test_down_backend_waits_and_keeps_confirms(its: FakeAdapter) -> None:
    its.server.state = "down"
    provided = provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    assert provided.waiting == [
        Dependency("postgres@sparta", "postgres at 127.0.0.12:5432", each) for each in (TO, OTHER)
    ]
    assert (provided.confirms, provided.failed) == ({}, [])
    its.server.state = "up"
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.server.state = "down"
    assert (
        provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault).confirms == before.confirms
    )
    newer = APPLYING | {TO: secret(1, 2, "b")}
    assert provide(DECLARATION, RUNNING, newer, before=before, to_vault=to_vault).confirms == {
        OTHER: before.confirms[OTHER]
    }


@pytest.mark.rule("G9")
def test_one_credential_that_fails_withholds_no_other(its: FakeAdapter) -> None:
    its.server.refuse.add("gitea_athens_a")
    provided = provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    assert provided.confirms.keys() == {OTHER}
    assert [each for each, _ in provided.failed] == [TO]
    assert "postgres@sparta refused the login" in provided.failed[0][1]
    assert "GMCANARY" not in provided.failed[0][1]
    its.server.state = "slow"
    slow = provide(DECLARATION, RUNNING, APPLYING, before=as_previous(provided), to_vault=to_vault)
    assert slow.failed == [("postgres@sparta", "postgres at 127.0.0.12:5432 did not respond in time")]
    assert slow.confirms == provided.confirms


@pytest.mark.rule("D2", "G9")
@pytest.mark.parametrize("trouble", [BackendDownError("no place"), BackendTimeoutError("a lock")])
def test_consumer_error_does_not_affect_other_consumers(its: FakeAdapter, trouble: Exception) -> None:
    others = tuple(consumer(OTHER, f"app{number}_athens") for number in range(5))
    store = DECLARATION.assignments["postgres@sparta"]
    provision = store.provides["postgres-database"]
    provides = {"postgres-database": replace(provision, consumers=(*provision.consumers[:1], *others))}
    declared = replace(DECLARATION, assignments={"postgres@sparta": replace(store, provides=provides)})
    before = as_previous(provide(declared, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault))
    its.server.trouble = dict.fromkeys(("gitea_athens_a", "app0_athens_a", "app1_athens_a"), trouble)
    newer = APPLYING | {OTHER: secret(2, 2, "b")}
    provided = provide(declared, RUNNING, newer, before=before, to_vault=to_vault)
    assert [to for to, _ in provided.failed] == [TO], "the others have another login by now"
    assert str(trouble) in provided.failed[0][1]
    assert provided.confirms[TO] == before.confirms[TO]
    assert provided.confirms[OTHER].version == 2 and provided.waiting == []


@pytest.mark.rule("D2")
def test_session_limit_is_only_a_remark(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.server.trouble["gitea_athens_a"] = SessionLimitError("too many connections for database")
    provided = provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault)
    assert (provided.confirms, provided.failed) == (before.confirms, [])
    assert provided.remarks == [f"postgres@sparta: {TO}: too many connections for database"]


def test_read_only_backend_fails_but_applies_credentials(
    its: FakeAdapter, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(its, "inventory", lambda _: Inventory(failures=("it takes no writes",)))
    provided = provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    assert provided.failed == [("postgres@sparta", "it takes no writes")] and provided.confirms[TO].applied


@pytest.mark.rule("D2")
def test_broken_resource_keeps_its_login_confirmed(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.server.trouble["gitea_athens_b"] = BrokenResourceError("everybody may read it")
    provided = provide(
        DECLARATION, RUNNING, APPLYING | {TO: secret(1, 2, "b")}, before=before, to_vault=to_vault
    )
    assert provided.confirms[TO].applied
    assert [to for to, why in provided.failed if "everybody may read it" in why] == [TO]


@pytest.mark.rule("D4", "G9")
def test_rejected_administrator_is_reported_once_with_a_fix(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.server.admin = Secret("GMCANARYperson")
    del its.server.logins["umami_athens_a"]
    provided = provide(DECLARATION, RUNNING, APPLYING, before=before, to_vault=to_vault)
    ((whose, why),) = provided.failed
    assert whose == "postgres@sparta" and f"gitmesh reveal {ADMIN}" in why
    assert provided.confirms == before.confirms, "who can sign in still does"
    changing = {ADMIN: replace(secret(0, 2, "b"), phase=Phase.CHANGE, beside=secret(0))}
    rotating = provide(DECLARATION, RUNNING, APPLYING | changing, before=before, to_vault=to_vault)
    assert len(rotating.failed) == 1 and f"gitmesh reveal {ADMIN}" in rotating.failed[0][1]
    assert [each.requirement for each in provided.waiting] == [OTHER]


@pytest.mark.rule("D2")
@pytest.mark.parametrize("modes", ["two in-place two", "in-place two in-place"])
def test_new_rotation_mode_keeps_both_logins_until_the_next_rotation(its: FakeAdapter, modes: str) -> None:
    one_login = replace(DECLARATION.secrets[TO], logins=("gitea_athens_a",) * 2)
    declared = {
        "two": DECLARATION,
        "in-place": replace(DECLARATION, secrets={**DECLARATION.secrets, TO: one_login}),
    }
    before, current = PreviousProvision(), APPLYING | {TO: secret(1, 2, "b")}
    if modes.startswith("two"):  # a rotation brought the value, and retired the first login
        retiring = APPLYING | {TO: replace(current[TO], phase=Phase.RETIRE)}
        before = as_previous(provide(DECLARATION, RUNNING, retiring, before=before, to_vault=to_vault))
    for number, mode in enumerate(modes.split()):
        before = as_previous(provide(declared[mode], RUNNING, current, before=before, to_vault=to_vault))
        assert not number or {"gitea_athens_a", "gitea_athens_b"} <= its.server.logins.keys()
    provide(declared[mode], RUNNING, APPLYING | {TO: secret(1, 3, "a")}, before=before, to_vault=to_vault)
    assert "gitea_athens_b" not in its.server.logins


@pytest.mark.rule("D5")
def test_single_login_does_not_shield_a_second_login_with_an_older_value(its: FakeAdapter) -> None:
    one_login = replace(DECLARATION.secrets[TO], logins=("gitea_athens_a",) * 2)
    in_place = replace(DECLARATION, secrets={**DECLARATION.secrets, TO: one_login})
    first = provide(
        DECLARATION,
        RUNNING,
        APPLYING | {TO: secret(1, 2, "b")},
        before=PreviousProvision(),
        to_vault=to_vault,
    )
    later = APPLYING | {TO: secret(2, 4, "b")}
    provided = provide(in_place, RUNNING, later, before=as_previous(first), to_vault=to_vault)
    assert "gitea_athens_a" in its.server.logins and provided.failed == []
    assert "gitea_athens_b" not in its.server.logins


@pytest.mark.rule("D5")
def test_a_restored_backup_brings_no_retired_login_back(its: FakeAdapter) -> None:
    before = as_previous(
        provide(
            DECLARATION,
            RUNNING,
            APPLYING | {TO: secret(1, 2, "b")},
            before=PreviousProvision(),
            to_vault=to_vault,
        )
    )
    its.server.logins["gitea_athens_a"] = ("gitea_athens", secret(1).value)
    its.said.clear()
    current = APPLYING | {TO: secret(1, 2, "b")}
    provided = provide(DECLARATION, RUNNING, current, before=before, to_vault=to_vault)
    assert its.said[-2:] == ["retire gitea_athens_a", "confirm umami_athens_a"]
    assert "gitea_athens_a" not in its.server.logins and provided.failed == []
    its.server.logins["gitea_athens_a"] = ("gitea_athens", secret(1).value)
    again = provide(DECLARATION, RUNNING, current, before=as_previous(provided), to_vault=to_vault)
    assert again.changes == [f"postgres@sparta: disabled an old login of {TO} that had reappeared"]
    moving = current | {TO: replace(secret(1, 3, "a"), phase=Phase.MOVE, beside=secret(1, 2, "b"))}
    provide(DECLARATION, RUNNING, moving, before=as_previous(provided), to_vault=to_vault)
    assert {"gitea_athens_a", "gitea_athens_b"} <= its.server.logins.keys(), "both work while readers move"


@pytest.mark.rule("D5")
def test_a_rotation_ends_a_login_that_the_backend_does_not_list(
    its: FakeAdapter, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After manual changes, a login may no longer be recognised as managed."""
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    monkeypatch.setattr(its, "inventory", lambda _: Inventory())
    retiring = APPLYING | {TO: replace(secret(1, 2, "b"), phase=Phase.RETIRE)}
    assert provide(DECLARATION, RUNNING, retiring, before=before, to_vault=to_vault).confirms[TO].stopped
    assert "gitea_athens_a" not in its.server.logins


@pytest.mark.rule("D5")
@pytest.mark.parametrize("urgent", [False, True])
def test_retired_login_sessions_get_a_day_of_grace(its: FakeAdapter, urgent: bool) -> None:
    hurry = {TO} if urgent else ()
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    its.server.sessions.add("gitea_athens_a")
    retiring = APPLYING | {TO: replace(secret(1, 2, "b"), phase=Phase.RETIRE)}
    for hours in (0, 1, 24, 25, 26):
        now = 1_700_000_000 + hours * 3600
        provided = provide(
            DECLARATION, RUNNING, retiring, before=before, to_vault=to_vault, now=now, urgent=hurry
        )
        assert provided.confirms[TO].stopped, "nobody signs in with it"
        assert "gitea_athens_a" not in its.server.logins
        # Open sessions are first noticed one pull after the login is retired.
        assert its.server.sessions == ({"gitea_athens_a"} if hours < 25 and not urgent else set())
        before = as_previous(provided)


@pytest.mark.rule("G9")
def test_unresponsive_backend_is_not_retried_per_consumer(its: FakeAdapter) -> None:
    many = tuple(consumer(TO, f"app{number}_athens") for number in range(9))
    store = DECLARATION.assignments["postgres@sparta"]
    provides = {"postgres-database": replace(store.provides["postgres-database"], consumers=many)}
    declared = replace(DECLARATION, assignments={"postgres@sparta": replace(store, provides=provides)})
    for state in ("slow", "down"):
        its.server.state = state
        its.said.clear()
        provided = provide(declared, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
        assert its.said == []
        assert len(provided.waiting) == 9


@pytest.mark.rule("D2")
def test_changed_parameters_rerun_ensure(its: FakeAdapter) -> None:
    before = as_previous(
        provide(DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault)
    )
    store = DECLARATION.assignments["postgres@sparta"]
    provision = store.provides["postgres-database"]
    asking = replace(provision.consumers[0], asks={"extensions": ["citext"]})
    provides = {"postgres-database": replace(provision, consumers=(asking, provision.consumers[1]))}
    declared = replace(DECLARATION, assignments={"postgres@sparta": replace(store, provides=provides)})
    its.said.clear()
    provide(declared, RUNNING, APPLYING, before=before, to_vault=to_vault)
    assert its.said == ["ensure gitea_athens_a", "confirm gitea_athens_a", "confirm umami_athens_a"]


def test_provider_is_skipped_until_ready(its: FakeAdapter) -> None:
    assert (
        provide(DECLARATION, (), APPLYING, before=PreviousProvision(), to_vault=to_vault) == ProvisionResult()
    )
    without_admin = {each: value for each, value in APPLYING.items() if each != ADMIN}
    assert (
        provide(DECLARATION, RUNNING, without_admin, before=PreviousProvision(), to_vault=to_vault)
        == ProvisionResult()
    )
    looked = provide(
        DECLARATION, RUNNING, {ADMIN: APPLYING[ADMIN]}, before=PreviousProvision(), to_vault=to_vault
    )
    assert replace(looked, inventories={}) == ProvisionResult()
    assert its.said == []


def test_unknown_adapter_is_reported_once(its: FakeAdapter) -> None:
    spec_ = AssignmentSpec("x", provides={"route": ProvisionSpec("edge"), "secret": ProvisionSpec("vault")})
    declared = Declaration("0" * 32, "hellas", "sparta", "::1", "/", assignments={"caddy@sparta": spec_})
    provided = provide(declared, {"caddy@sparta"}, {}, before=PreviousProvision(), to_vault=to_vault)
    assert provided.not_run == [
        "caddy@sparta: skipped because this node cannot run it: adapter edge of route"
    ]


# --- login checks on the consumer's node ---------------------------------------------------------------

READER = Declaration(
    "0" * 32,
    "hellas",
    "athens",
    "127.0.0.11",
    "/var/lib/mesh",
    assignments={
        "gitea@athens": AssignmentSpec(
            "gitea_athens", checks={"database": CheckSpec("postgres", TO, {"host": "sparta", "port": "1"})}
        )
    },
    secrets={
        TO: SecretSpec(
            "gitea@athens", "password", {"type": "string"}, "present", "start", by="postgres@sparta",
            logins=("gitea_athens_a", "gitea_athens_b"),
        )
    },
)  # fmt: skip


def sign_in(
    monkeypatch: pytest.MonkeyPatch,
    answer: Callable[[], None],
    before: dict[str, Confirm],
    version: int = 1,
) -> tuple[ProvisionResult, list[str | None]]:
    logins: list[str | None] = []

    def authenticate(check: str, fields: object, value: Secret, login: str | None, **_: object) -> None:
        assert check == "postgres" and fields == {"host": "sparta", "port": "1"}
        logins.append(login)
        answer()

    monkeypatch.setattr(under_test, "authenticate", authenticate)
    provided = ProvisionResult()
    values = Values({TO: secret(1, version, "b" if version == 2 else "a")})
    sign_in_all(READER, {"gitea@athens"}, values, confirmed=before, provision_result=provided)
    return provided, logins


def fails(wrong: Exception) -> Callable[[], None]:
    def answer() -> None:
        raise wrong

    return answer


@pytest.mark.rule("D2")
def test_a_reader_signs_in_once_a_version(monkeypatch: pytest.MonkeyPatch) -> None:
    first, logins = sign_in(monkeypatch, lambda: None, {})
    assert logins == ["gitea_athens_a"]
    assert first.confirms == {TO: Confirm("a", 1, authenticated=True)}
    again, logins = sign_in(monkeypatch, lambda: None, first.confirms)
    assert logins == [] and again.confirms == first.confirms
    newer, logins = sign_in(monkeypatch, lambda: None, first.confirms, version=2)
    assert logins == ["gitea_athens_b"]
    assert newer.confirms == {TO: Confirm("b", 2, authenticated=True)}


@pytest.mark.rule("B11", "G9")
def test_a_reader_that_can_not_sign_in_confirms_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    down, _ = sign_in(monkeypatch, fails(BackendDownError("no route")), {})
    assert down.waiting == [Dependency("gitea@athens", "postgres@sparta", TO)]
    assert (down.confirms, down.failed) == ({}, [])
    for wrong in (RejectedError("password authentication failed"), BackendTimeoutError("no answer")):
        provided, _ = sign_in(monkeypatch, fails(wrong), {})
        assert provided.confirms == {} and TO in provided.failed[0][1]
    gone, _ = sign_in(monkeypatch, fails(ResourceGoneError("there is no such database")), {})
    assert "there is no such database; `gitmesh status` shows when" in gone.failed[0][1]
    full, _ = sign_in(monkeypatch, fails(SessionLimitError("too many connections")), {})
    assert full.confirms[TO].authenticated and not full.failed, "it was let in, and had no room"
    later, _ = sign_in(monkeypatch, fails(NoCheckError("no check")), {})
    assert later.not_run == ["gitea@athens: skipped because this node cannot run it: check postgres"]


@pytest.mark.rule("D2")
def test_sign_in_is_repeated_until_changed_fields_work(monkeypatch: pytest.MonkeyPatch) -> None:
    tested, confirmed, attempts = {}, {}, []

    def authenticate(_check, fields, *_, **__):
        attempts.append(fields["port"])
        if fields["port"] == "2":
            raise ResourceGoneError("there is no such database")

    monkeypatch.setattr(under_test, "authenticate", authenticate)
    spec = READER.assignments["gitea@athens"]
    for port in "112233":
        checks = {name: replace(each, fields={"port": port}) for name, each in spec.checks.items()}
        declaration = replace(READER, assignments={"gitea@athens": replace(spec, checks=checks)})
        result, values = ProvisionResult(), Values({TO: secret(1)})
        sign_in_all(
            declaration, {"gitea@athens"}, values, confirmed=confirmed, provision_result=result, tested=tested
        )
        confirmed = result.confirms
        assert confirmed[TO].authenticated and bool(result.failed) == (port == "2")
    assert attempts == ["1", "2", "2", "3"]


def sign_in_with_port(port, result_before, tested, withheld=None, version=1):
    """Return the outcome for a reader with that `port`, whose requirement `withheld` holds it back."""
    spec = READER.assignments["gitea@athens"]
    checks = {name: replace(each, fields={"port": port}) for name, each in spec.checks.items()}
    declaration = replace(READER, assignments={"gitea@athens": replace(spec, checks=checks)})
    result = ProvisionResult()
    sign_in_all(
        declaration,
        {"gitea@athens"},
        Values({TO: secret(version)}),
        confirmed=result_before.confirms,
        provision_result=result,
        withheld=[WithheldValue("gitea@athens", "postgres@sparta", withheld, "why")] if withheld else [],
        tested=tested,
    )
    return result


@pytest.mark.parametrize("remembers_fields", [True, False])
@pytest.mark.parametrize("withheld", ["database", "mail"])
def test_withheld_service_tests_its_new_fields_only_once_it_uses_them(
    monkeypatch, withheld, remembers_fields
):
    ports, tested = [], {}
    monkeypatch.setattr(
        under_test, "authenticate", lambda _, fields, *__, **___: ports.append(fields["port"])
    )
    result = sign_in_with_port("1", ProvisionResult(), tested)
    if not remembers_fields:
        tested.clear()
    for requirement, expected in (
        (withheld, ["1"]),
        (withheld, ["1"]),
        (None, ["1", "2"]),
        (None, ["1", "2"]),
    ):
        result = sign_in_with_port("2", result, tested, requirement)
        assert result.confirms[TO].authenticated and ports == expected


@pytest.mark.parametrize("error", [RejectedError("no encryption"), BackendDownError("no route")])
def test_withheld_settings_do_not_also_fail_a_new_password(monkeypatch, error):
    monkeypatch.setattr(under_test, "authenticate", lambda *_, **__: fails(error)())
    result = sign_in_with_port("2", ProvisionResult(), {}, "database", version=2)
    assert (result.failed, result.waiting, result.confirms) == ([], [], {})


def test_service_that_is_withheld_for_another_requirement_confirms_a_new_password(monkeypatch):
    monkeypatch.setattr(under_test, "authenticate", lambda *_, **__: None)
    assert sign_in_with_port("1", ProvisionResult(), {}, "mail", version=2).confirms[TO].authenticated


@pytest.mark.parametrize("is_restoring", [True, False])
def test_stopped_service_may_lack_its_database_during_a_restore(
    monkeypatch: pytest.MonkeyPatch, is_restoring: bool
) -> None:
    gone = fails(ResourceGoneError("there is no such database"))
    monkeypatch.setattr(under_test, "authenticate", lambda *_, **__: gone())
    spec = replace(READER.assignments["gitea@athens"], stopped=True)
    restore = Transfer(id="r1", as_=spec.as_ if is_restoring else "other", assignment="", parts=())
    declaration = replace(READER, assignments={"gitea@athens": spec}, transfers={"r1": restore})
    result, values = ProvisionResult(), Values({TO: secret(1)})
    sign_in_all(declaration, {"gitea@athens"}, values, confirmed={}, provision_result=result)
    assert bool(result.failed) is not is_restoring and not result.confirms


@pytest.mark.rule("G12")
def test_port_of_a_stopped_provider_is_not_contacted(its: FakeAdapter) -> None:
    """Another server on that port might accept the password, for example if it trusts local clients."""
    provided = provide(
        DECLARATION, RUNNING, APPLYING, before=PreviousProvision(), to_vault=to_vault, down=RUNNING
    )
    assert not (its.said or provided.inventories or provided.confirms or provided.failed)
    assert [each.requirement for each in provided.waiting] == [TO, OTHER]


@pytest.mark.parametrize("has_old_container", [True, False])
def test_rotation_waits_for_the_old_container(
    monkeypatch: pytest.MonkeyPatch, has_old_container: bool
) -> None:
    monkeypatch.setattr(under_test, "authenticate", lambda *_, **__: None)
    values, provided = Values({TO: replace(secret(1, 2, "b"), phase=Phase.MOVE)}), ProvisionResult()
    outdated = ["gitea@athens"] if has_old_container else []
    sign_in_all(READER, {"gitea@athens"}, values, confirmed={}, provision_result=provided, outdated=outdated)
    assert (TO in provided.confirms) is not has_old_container
