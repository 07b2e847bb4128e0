"""The vault's decisions about one secret: when its value changes, and whom a rotation awaits."""

from unittest.mock import Mock

import pytest

from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.rotation import Parties, Phase, RotationState, SecretVersion, advance
from gitmesh.trust.documents import Confirm, NodeState, Recipient, SecretRole
from gitmesh.trust.vault_index import encode_version
from gitmesh.vault.rotate import RotationDriver, slots_to_keep
from gitmesh.vault.state import SecretState

SECRET, SERVER, NOW = "shop@lead.login", "postgres@server", 100_000
A1, B2 = SecretVersion("a", 1), SecretVersion("b", 2)
OWN = {"applier": None, "recipients": (Recipient("lead", SecretRole.OWN),)}
KEY = {**OWN, "rotation": "never", "takes": "never"}


def driver(before=None, *, requested=False, revoked=(), entry=None, **changes):
    """Return the driver for the login of a service with two replicas. `changes` apply to its slice entry."""
    roles = dict.fromkeys(("lead", "one", "two"), SecretRole.PRESENT) | {"server": SecretRole.APPLY}
    spec = {
        "assignment": "shop@lead",
        "applier": SERVER,
        "rotation": "two",
        "takes": "restart",
        "generation": 0,
    }
    spec |= {"recipients": [Recipient(*each) for each in roles.items()]}
    spec |= dict.fromkeys(("cut_off", "abandon", "max_age"))
    shop = AssignmentRecord(as_="shop", replicas={"one": {}, "two": {}}, **entry or {})
    approved = Mock(
        secrets={SECRET: Mock(**spec | changes)},
        record=Record(assignments={"shop@lead": shop}),
        slices={
            node: Mock(state=NodeState.REVOKED if node in revoked else NodeState.ACTIVE) for node in roles
        },
    )
    states, wanted = {SECRET: before} if before else {}, {SECRET} if requested else set()
    return RotationDriver(approved, {SECRET: "shop.login"}, states, Mock(confirmed={}), NOW, wanted)


def state(phase=Phase.CURRENT, **changes):
    fields = {"current": encode_version(A1), "by": SERVER, "since": NOW}
    if phase not in (Phase.CURRENT, Phase.RETIRE):
        fields |= {"next": encode_version(B2), "next_by": SERVER}
    return SecretState(2, phase, **fields | changes)


@pytest.mark.rule("B26", "D3")
@pytest.mark.parametrize(
    ("options", "readers"),
    [
        ({}, "lead one two"),
        ({"revoked": ["one"]}, "lead two"),
        ({"cut_off": ("one",)}, "lead one two"),  # left from an earlier rotation
        ({"cut_off": ("one",), "requested": True}, "lead two"),
        ({"cut_off": ("lead",), "requested": True}, "one two"),
        ({"cut_off": ("lead", "one", "two"), "requested": True}, ""),
        ({"cut_off": ("former",), "requested": True}, ""),
        ({"cut_off": ("lead",), "requested": True, "entry": {"leaving": {"login": "old@a"}}}, "lead one two"),
    ],
)
def test_every_trusted_copy_is_awaited_unless_it_is_cut_off(options, readers):
    assert driver(**options).parties(SECRET) == Parties(frozenset({"server"}), frozenset(readers.split()))


@pytest.mark.parametrize(
    ("phase", "node", "fact"),
    [
        (Phase.ENSURE, "server", "applied"),
        (Phase.CHANGE, "server", "applied"),
        (Phase.MOVE, "one", "authenticated"),
        (Phase.BACK, "one", "authenticated"),
        (Phase.RETIRE, "server", "stopped"),
    ],
)
def test_phase_ends_only_with_each_nodes_confirmation_of_that_value(phase, node, fact):
    def advances(confirm):
        everyone = dict.fromkeys(("server", "lead", "one"), Confirm(value.slot, value.version, **facts))
        confirmed = {name: each for name, each in (everyone | {node: confirm}).items() if each}
        return (
            advance(before, Parties(frozenset({"server"}), frozenset({"lead", "one"})), confirmed) != before
        )

    before = RotationState(phase, A1, None if phase is Phase.RETIRE else B2)
    value = A1 if phase in (Phase.BACK, Phase.RETIRE) else B2
    facts = dict.fromkeys(("applied", "authenticated", "stopped"), True)
    assert advances(Confirm(value.slot, value.version, **{fact: True}))
    assert not advances(None)
    assert not advances(Confirm(value.slot, value.version, **facts | {fact: None}))
    assert not advances(Confirm(value.slot, value.version + 2, **facts))
    assert not advances(Confirm("b" if value is A1 else "a", value.version, **facts))


@pytest.mark.parametrize(
    ("options", "is_due"),
    [
        ({}, False),
        ({"generation": 1}, True),
        ({"generation": 1, "abandon": True}, False),
        ({"generation": 1, "abandon": True, "cut_off": ("lead",), "requested": True}, True),
        ({"max_age": 1000}, True),
        ({"max_age": 1200}, False),
        ({"applier": "postgres@other"}, True),
        ({**KEY, "generation": 1, "max_age": 1}, False),
    ],
)
def test_value_is_replaced_only_when_due(options, is_due):
    stored = Mock(generation=0, made_at=NOW - 1000)
    assert bool(driver(state(), **options).rotation_reason(SECRET, stored)) == is_due


@pytest.mark.parametrize(("begun", "fresh", "is_due"), [(0, True, True), (1, True, False), (0, False, False)])
def test_data_key_is_replaced_once_for_a_fresh_start_that_main_still_requests(begun, fresh, is_due):
    entry = {"secrets": {"login": Mock()}, "begun": {"login": 1}, "fresh": ("login",) * fresh}
    found = driver(state(by=None, begun=begun), entry=entry, **KEY).rotation_reason(SECRET, Mock())
    assert bool(found) == is_due


@pytest.mark.parametrize(
    ("phase", "changes", "is_discarded"),
    [
        (Phase.ENSURE, {}, True),
        (Phase.ENSURE, {"since": NOW - 10}, False),
        (Phase.ENSURE, {"tries": 2}, False),
        (Phase.ENSURE, {"waits_on": {"server": ""}}, False),
        (Phase.CHANGE, {}, False),  # it may be the only one that works
        (Phase.MOVE, {}, False),
        (Phase.MOVE, {"next_by": "postgres@other"}, True),
    ],
)
def test_next_value_is_discarded_only_if_nothing_can_be_using_it(phase, changes, is_discarded):
    before = state(phase, **{"since": NOW - 3600, "waits_on": {"server": "rejected"}} | changes)
    assert bool(driver(before).restart_reason(SECRET)) == is_discarded


def test_exposed_secret_never_waits_for_a_joint_restart_and_others_wait_briefly():
    assert driver(requested=True, **OWN).can_wait(SECRET)
    assert not driver(requested=True, cut_off=("lead",), **OWN).can_wait(SECRET)
    for waited, is_awaited in ((10, True), (3600, False), (-3600, False)):
        login = driver(state(Phase.ENSURE, since=NOW - waited), requested=True)
        assert login.is_about_to_move(SECRET, RotationState(Phase.ENSURE, A1, B2)) == is_awaited


def test_state_remembers_a_key_the_old_provider_and_a_preview():
    def stored(before, rotation, **options):
        return driver(before, **options).state_to_store(SECRET, rotation, 2, 0)

    current = RotationState(Phase.CURRENT, A1)
    assert stored(state(by=None, fixed=True), current, **OWN).is_key  # although its module has changed
    assert not stored(state(by=None), current, **OWN).is_key
    moving = stored(state(), RotationState(Phase.ENSURE, A1, B2), applier="postgres@other")
    assert (moving.by, moving.next_by) == (SERVER, "postgres@other")
    assert (
        stored(None, current, entry={"disposable": True}).disposable and not stored(None, current).disposable
    )


def test_store_keeps_the_values_of_both_states():
    finished = RotationState(Phase.CURRENT, B2)
    assert slots_to_keep(RotationState(Phase.MOVE, A1, B2), finished) == {"a", "b"}
    assert slots_to_keep(None, RotationState(Phase.ENSURE, A1, B2)) == {"a", "b"}
    assert slots_to_keep(finished, finished) == {"b"}
