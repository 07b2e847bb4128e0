"""A model test of the vault's rotation state machine.

The vault may crash between saving and publishing. Provider and readers may see old indexes, crash before
confirming, join, leave or stay offline. Every reader's login must always work (S44). Deliberate bugs confirm
that the model detects violations.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import Phase as Part
from hypothesis import strategies as st

from gitmesh.core.model import rotation
from gitmesh.core.model.rotation import Confirmation, Parties, Phase, RotationState, SecretVersion
from gitmesh.trust.documents import Confirm

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

READERS = ("r0", "r1", "r2")
PROVIDER = "p"
EXAMPLES = int(os.environ.get("GITMESH_ROTATIONS", "2000"))
"""The number of histories. `./dev soak` raises it."""

Event = tuple[str, *tuple[Any, ...]]
"""A method name and its arguments, such as the age of the index and whether to crash."""
EVENTS: tuple[Event, ...] = (
    *[("vault_runs", killed) for killed in (False, False, False, True)],
    ("asked_for",),
    ("abandoned", True),
    ("abandoned", False),
    *[("provider_pulls", older, killed) for older in (0, 0, 0, 2) for killed in (False, True)],
    *[
        ("reader_pulls", node, older, killed)
        for node in READERS
        for older in (0, 0, 1)
        for killed in (False, True)
    ],
    *[("joins", node) for node in READERS],
    ("leaves", "r1"),
)

_ALL_PULL: tuple[Event, ...] = (
    ("vault_runs", False),
    ("provider_pulls", 0, False),
    ("vault_runs", False),
    ("reader_pulls", "r0", 0, False),
    ("reader_pulls", "r1", 0, False),
)
_ROTATING = (("asked_for",), *_ALL_PULL[:3])
_JOINED = (("joins", "r2"), ("reader_pulls", "r2", 0, False))
INITIAL_HISTORIES = ((), _ALL_PULL, (*_ALL_PULL, *_ROTATING), (*_ALL_PULL, *_JOINED, *_ROTATING))
"""Starting points: no login, a delivered login, or a rotation in progress with two or three readers."""


@dataclass(frozen=True)
class Index:
    """A published sequence number and rotation state."""

    seq: int
    stands: RotationState


@dataclass
class Reader:
    """A reading node's newest accepted index and the version that its consumer uses."""

    seen: int = 0
    has: SecretVersion | None = None


@dataclass
class Vault:
    """The vault's saved state. `passwords` maps versions to values, which survive renumbering."""

    stands: RotationState
    version: int = 1
    generation: int = 0
    passwords: dict[int, int] = field(default_factory=lambda: {1: 1})


@dataclass
class World:
    """The model's state. `approved` lists current readers, `confirmed` each node's last confirmation."""

    vault: Vault
    asked: int = 0
    abandon: bool = False
    published: list[Index] = field(default_factory=list)
    approved: set[str] = field(default_factory=lambda: {"r0", "r1"})
    confirmed: dict[str, Confirm] = field(default_factory=dict)
    backend: dict[str, int] = field(default_factory=dict)
    provider_seen: int = 0
    readers: dict[str, Reader] = field(default_factory=dict)


class Rotations:
    """The state machine with a provider and readers.

    With `checks_numbers`, nodes reject older indexes, as `Counters` enforces in production.
    """

    checks_numbers = True
    alone: tuple[Phase, ...] = (Phase.RETIRE, Phase.CURRENT)
    """The phases in which the provider removes the other login."""

    def __init__(self) -> None:
        first = SecretVersion("a", 1)
        self.world = World(Vault(rotation.initial_state(first, applied=True)))
        self.world.readers = {each: Reader() for each in self.world.approved}
        self._publish()

    def _parties(self) -> Parties:
        return Parties(frozenset({PROVIDER}), frozenset(self.world.approved))

    def _publish(self) -> None:
        last = self.world.published[-1].seq if self.world.published else 0
        if not self.world.published or self.world.published[-1].stands != self.world.vault.stands:
            self.world.published.append(Index(last + 1, self.world.vault.stands))

    def _seen(self, older: int) -> Index:
        """Return the index published `older` steps before the newest."""
        return self.world.published[max(0, len(self.world.published) - 1 - older)]

    def happens(self, event: Event) -> None:
        """Apply an event, and assert that every login still works."""
        name, *given_ = event
        getattr(self, name)(*given_)
        self.every_reader_has_a_login_that_works()

    # --- Events ---

    def vault_runs(self, killed: bool) -> None:
        world, vault = self.world, self.world.vault
        stands, fresh = vault.stands, vault.version + 1
        if stands.phase is Phase.CURRENT and stands.current and world.asked > vault.generation:
            vault.generation = world.asked
            if not world.abandon:
                vault.stands, vault.version = rotation.begin(stands.current, fresh, self._parties()), fresh
                vault.passwords[fresh] = fresh
        else:
            before = stands.current
            if world.abandon:
                stands = rotation.abandon(stands, fresh)
            vault.stands = rotation.advance(stands, self._parties(), world.confirmed)
            if before is not None and stands.current is not None and stands.current.version == fresh:
                vault.version = fresh
                vault.passwords[fresh] = vault.passwords[before.version]
        if not killed:  # otherwise the next run publishes the saved state
            self._publish()

    def asked_for(self) -> None:
        self.world.asked += 1

    def abandoned(self, abandon: bool) -> None:
        self.world.abandon = abandon

    def provider_pulls(self, older: int, killed: bool) -> None:
        index = self._seen(older)
        if self.checks_numbers and index.seq < self.world.provider_seen:
            return
        self.world.provider_seen = index.seq
        values = rotation.provider_versions(index.stands)
        alone = index.stands.phase in self.alone
        if alone:
            self.world.backend, values = {}, values[:1]
        self.world.backend |= {each.slot: each.version for each in values}
        if not killed:
            value = values[0]
            self.world.confirmed[PROVIDER] = Confirm(
                value.slot, value.version, applied=True, stopped=alone or None
            )

    def reader_pulls(self, node: str, older: int, killed: bool) -> None:
        reader, index = self.world.readers.get(node), self._seen(older)
        if reader is None or (self.checks_numbers and index.seq < reader.seen):
            return
        reader.seen = index.seq
        if node not in self.world.approved:
            del self.world.readers[node]  # its consumer is gone
            return
        value = rotation.reader_version(index.stands)
        if value is None:
            return
        reader.has = value
        if not killed and self._works(value):
            self.world.confirmed[node] = Confirm(value.slot, value.version, authenticated=True)

    def joins(self, node: str) -> None:
        if node not in self.world.readers:
            self.world.approved.add(node)
            self.world.readers[node] = Reader(seen=self.world.published[-1].seq)

    def leaves(self, node: str) -> None:
        self.world.approved.discard(node)

    # --- Invariants ---

    def _works(self, value: SecretVersion) -> bool:
        set_, passwords = self.world.backend.get(value.slot), self.world.vault.passwords
        return set_ is not None and passwords[set_] == passwords[value.version]

    def every_reader_has_a_login_that_works(self) -> None:
        for node in self.world.approved & self.world.readers.keys():
            value = self.world.readers[node].has
            assert value is None or self._works(value), (node, value, self.world)


def check_histories(machine: type[Rotations], examples: int, *, shrink: bool = True) -> None:
    """Run reproducible random histories. Shrinking is slow, and useless for an expected failure."""

    @seed(0)  # a derived seed would change with every edit of this function
    @settings(
        max_examples=examples,
        deadline=None,
        database=None,
        phases=[Part.generate, Part.shrink] if shrink else [Part.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(st.sampled_from(INITIAL_HISTORIES), st.lists(st.sampled_from(EVENTS), min_size=20, max_size=60))
    def histories(begun: tuple[Event, ...], events: list[Event]) -> None:
        rotating = machine()
        for each in (*begun, *events):
            rotating.happens(each)

    histories()


@pytest.mark.rule("S44", "D2", "D3")
def test_row_44_every_reader_always_has_a_working_login() -> None:
    check_histories(Rotations, EXAMPLES)


# --- Deliberate bugs ---


class Frozen(Rotations):
    """A bug that ignores readers who join during a rotation."""

    def _parties(self) -> Parties:
        return Parties(frozenset({PROVIDER}), frozenset({"r0", "r1"}))


class Replayed(Rotations):
    """A bug that lets nodes accept an older index."""

    checks_numbers = False


class Hasty(Rotations):
    """A bug that removes the old login while readers are still switching."""

    alone = (Phase.MOVE, Phase.RETIRE, Phase.CURRENT)


def _impatient(
    stands: RotationState, parties: Parties, confirmed: Mapping[str, Confirmation]
) -> tuple[str, ...]:
    """Do not wait for readers."""
    return () if stands.phase is Phase.MOVE else _WAITS_ON(stands, parties, confirmed)


def _readers_first(
    stands: RotationState, parties: Parties, confirmed: Mapping[str, Confirmation]
) -> tuple[str, ...]:
    """Switch readers before the provider confirms."""
    return () if stands.phase is Phase.ENSURE else _WAITS_ON(stands, parties, confirmed)


def _abandon_at_once(stands: RotationState, version: int) -> RotationState:
    """Abandon without switching readers back first."""
    return RotationState(Phase.RETIRE, stands.current) if stands.next and stands.current else stands


def _abandon_with_the_old_number(stands: RotationState, version: int) -> RotationState:
    """Treat a confirmation from before the switch as proof of switching back."""
    found = _ABANDON(stands, version)
    return RotationState(found.phase, stands.current, found.next) if found.phase is Phase.BACK else found


def _same_login(current: SecretVersion, version: int, parties: Parties) -> RotationState:
    """Change the password of the login in use."""
    return RotationState(Phase.ENSURE, current, SecretVersion(current.slot, version))


_WAITS_ON, _ABANDON = rotation.waits_on, rotation.abandon
MISTAKES: dict[str, Callable[..., object]] = {
    "waits_on": _impatient,
    "waits_on ": _readers_first,
    "abandon": _abandon_at_once,
    "abandon ": _abandon_with_the_old_number,
    "begin": _same_login,
}


@pytest.mark.rule("S44")
@pytest.mark.parametrize("name", MISTAKES, ids=lambda name: MISTAKES[name].__name__.strip("_"))
def test_row_44_model_detects_state_machine_bugs(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rotation, name.strip(), MISTAKES[name])
    with pytest.raises(AssertionError):
        check_histories(Rotations, EXAMPLES, shrink=False)


@pytest.mark.rule("S44")
@pytest.mark.parametrize("machine", [Frozen, Replayed, Hasty], ids=lambda each: each.__name__.lower())
@pytest.mark.system
def test_row_44_model_detects_participant_bugs(machine: type[Rotations]) -> None:
    with pytest.raises(AssertionError):
        check_histories(machine, EXAMPLES, shrink=False)
