"""The vault never replaces a key that data may need, and hands out only values that it has stored."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion
from gitmesh.trust.documents import SecretKind
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.secret import Secret
from gitmesh.vault import store_update
from gitmesh.vault.store import StoredValue, UnstorableValueError
from tests.stubs import stub

KEY = "shop@athens.key"
STORED, FIRST = StoredValue(Secret("stored"), 1, 0, "", 1), SecretVersion("a", 1)


def update_of(takes="never", *, seen=0, may_raise=False, stored=None):
    """Return an update of one secret, of which nodes have `seen` a version, and the store's entries."""
    spec = Mock(
        assignment="shop@athens", kind=SecretKind.MADE, takes=takes, applier=None, of=None, generation=0
    )
    spec.configure_mock(rotation="never" if takes == "never" else "restart", form="hex", length=32, schema={})
    approved = Mock(secrets={KEY: spec}, record=Mock(), slices={"athens": Mock()})
    state = Mock(secrets={}, left={}, keys={}, taken={}, seen=(), again=())
    state.recovered = approved.vault.epoch if may_raise else None
    incoming = Mock(held={}, signed={KEY: seen}, highest_version=lambda _: seen)
    renames = Mock(actions=[], state=state, identities={KEY: KEY})
    store = Mock(read=lambda _: {})
    update = store_update.StoreUpdate(
        approved, store, renames, incoming=incoming, key=Mock(), age_file=Path(), now=9
    )
    update._rotation_driver = Mock(
        parties=lambda _: Mock(appliers=()), requested=set(), can_wait=lambda _: False
    )
    entries = {KEY: {"a": stored}} if stored else {}
    update._load_rotation_state(KEY, entries)
    return update, spec, entries


@pytest.mark.parametrize(
    ("takes", "seen", "may_raise", "is_behind", "is_generated"),
    [
        ("never", 0, False, False, True),
        ("never", 1, False, False, False),
        ("never", 1, True, False, False),
        ("restart", 1, False, False, False),
        ("restart", 1, True, False, True),
        ("never", 0, False, True, False),
        ("restart", 0, False, True, True),
    ],
)
def test_no_value_is_generated_while_a_node_or_a_backup_may_have_the_real_one(
    monkeypatch, takes, seen, may_raise, is_behind, is_generated
):
    stub(monkeypatch, store_update, generate_secret=Secret("new"))
    update, spec, entries = update_of(takes, seen=seen, may_raise=may_raise)
    update._behind = is_behind
    update._generate_if_due(KEY, spec, entries)
    assert (KEY in entries, KEY in update.contents.waits) == (is_generated, not is_generated)


def test_an_outdated_store_starts_no_rotation():
    update, spec, entries = update_of("restart", seen=3, stored=STORED)
    update._generate_if_due(KEY, spec, entries)
    assert entries == {KEY: {"a": STORED}}


def test_the_value_of_an_interrupted_run_is_kept():
    update, _, _ = update_of(stored=STORED)
    assert update.contents.rotations[KEY] == RotationState(Phase.CURRENT, FIRST)


def test_a_value_that_could_not_be_stored_is_not_handed_out(monkeypatch):
    stub(monkeypatch, store_update, generate_secret=Secret("new"))
    update, _, _ = update_of("restart")
    update._store.write.side_effect = UnstorableValueError(KEY)
    update._update_and_store([KEY], update._generate_if_due, lambda _: None)
    assert not (update.contents.values or update.contents.rotations) and update.contents.remarks


@pytest.mark.parametrize(("takes", "version"), [("never", 3), ("restart", 4)])
def test_a_recovered_key_does_not_outrank_the_one_that_nodes_hold(takes, version):
    update, _, entries = update_of(takes, seen=3, may_raise=True, stored=STORED)
    update._catch_up_version(KEY, entries)
    assert (entries[KEY]["a"].version, KEY in update.contents.doubted) == (version, takes == "never")


@pytest.mark.parametrize("flaw", ["signature", "contract", None])
def test_a_nodes_value_is_recovered_only_if_it_is_valid_and_the_stored_key_is_retained(monkeypatch, flaw):
    calls = stub(
        monkeypatch, store_update, open_issued=Secret("held"), value_problem="short" if flaw else None
    )
    if flaw == "signature":
        calls.open_issued.side_effect = VerificationError(VerificationReason.DIGEST, "forged")
    update, _, entries = update_of(seen=2, stored=STORED)
    update._incoming.held[KEY], update._is_recovering = {"athens": Mock(version=2, made=5, slot="a")}, True
    assert update._recover_from_nodes(KEY, entries)
    value = entries[KEY]["a"]
    assert (value.value, value.replaced) == (
        (STORED.value, ()) if flaw else (Secret("held"), (STORED.value,))
    )


def test_an_issued_value_from_before_the_rotation_does_not_complete_it(monkeypatch):
    stub(monkeypatch, store_update, open_issued=Secret("revoked"), value_problem=None)
    update, spec, entries = update_of("restart", stored=STORED)
    update.contents.rotations[KEY] = RotationState(Phase.ENSURE, FIRST, SecretVersion("b", 2))
    update._incoming.issued = {KEY: Mock(sealed="sealed", version=1, slot="b")}
    update._accept_issued(KEY, spec, entries)
    assert entries == {KEY: {"a": STORED}}
