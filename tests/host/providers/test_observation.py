"""A provider that skips unchanged consumers gives the same results as one that tests them all."""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import count
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.rotation import Phase
from gitmesh.host.adapters.base import Backend
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.providers import backends, observation, provision
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult, provide
from gitmesh.host.providers.served_consumers import with_new_consumers
from gitmesh.trust.secret import Secret
from gitmesh.trust.shortcuts import fingerprint
from tests.host.fake_adapter import FakeAdapter, FakeServer
from tests.host.providers.test_provision import ADMIN, DECLARATION, RUNNING, consumer, secret, spec, to_vault

NAMES = {f"app{number}@athens.database": f"app{number}" for number in range(6)}
VALUES = {ADMIN: secret(0), **{to: secret(number) for number, to in enumerate(NAMES, 1)}}
_SERVER = DECLARATION.assignments["postgres@sparta"]
_PROVIDES = {
    contract: replace(each, consumers=tuple(consumer(*one) for one in NAMES.items()))
    for contract, each in _SERVER.provides.items()
}
MANY = replace(
    DECLARATION,
    assignments={"postgres@sparta": replace(_SERVER, provides=_PROVIDES)},
    secrets={to: spec(to, as_) for to, as_ in NAMES.items()},
)


class Observing(FakeAdapter):
    def observe(self, backend: Backend) -> Mapping[str, str]:
        server = self.server
        server.answer()
        return {
            name: fingerprint(
                {login: value.reveal() for login, (to, value) in server.logins.items() if to == name},
                {login for login in server.sessions - server.logins.keys() if login[:-2] == name},
            )
            for name in server.resources
        }


@dataclass
class Provider:
    adapter: FakeAdapter
    before: PreviousProvision = field(default_factory=PreviousProvision)

    def pull(self, values: Mapping[str, SecretValue] = VALUES, now: int = 1) -> ProvisionResult:
        self.adapter.said.clear()
        before = replace(self.before, served=with_new_consumers(MANY, RUNNING, self.before.served))
        with mock.patch.object(backends, "adapter", lambda _: self.adapter):
            found = provide(MANY, RUNNING, values, before=before, to_vault=to_vault, now=now)
        self.before = PreviousProvision(found.confirms, {}, {**before.served, **found.served}, found.checked)
        return found


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Provider:
    monkeypatch.setattr(observation, "MANY_CONSUMERS", 0)
    return Provider(Observing(FakeServer(secret(0).value)))


def next_phase(value: SecretValue) -> SecretValue:
    if value.phase is Phase.CURRENT:
        new = secret(9, value.version + 1, "b" if value.slot == "a" else "a")
        return replace(new, phase=Phase.ENSURE, beside=value)
    if value.phase is Phase.ENSURE:
        return replace(value, phase=Phase.MOVE)
    return replace(value, phase=Phase.RETIRE if value.phase is Phase.MOVE else Phase.CURRENT, beside=None)


def disturb(server: FakeServer, event: str, login: str) -> None:
    server.state = event if event in ("down", "slow") else "up"
    match event:
        case "drop-role":
            server.logins.pop(login, None)
        case "set-password":
            server.logins[login] = (login[:-2], Secret("other"))
        case "drop-data":
            server.resources.pop(login[:-2], None)
        case "restore":
            server.resources.setdefault(login[:-2], [])
        case "connect":
            server.sessions.add(login)


@pytest.mark.parametrize("seed", range(5))
def test_incremental_and_full_provisioning_agree(provider: Provider, seed: int) -> None:
    chance, values, now, skipped = random.Random(seed), dict(VALUES), 1, 0
    full = Provider(FakeAdapter(FakeServer(secret(0).value)))
    events = ["down", "slow", "drop-data", "connect", *["drop-role", "set-password", "restore", "rotate"] * 4]
    for _ in range(100):
        to, event, slot = chance.choice([*NAMES]), chance.choice(events), chance.choice("ab")
        now += chance.choice([60] * 20 + [86400])
        if event == "rotate":
            values[to] = next_phase(values[to])
        outcomes = []
        for each in (provider, full):
            disturb(each.adapter.server, event, f"{NAMES[to]}_{slot}")
            result = replace(each.pull(values, now), served=each.before.served, checked=set(), steady={})
            outcomes.append((result, each.adapter.server))
        assert outcomes[0] == outcomes[1]
        skipped += len(full.adapter.said) - len(provider.adapter.said)
    assert skipped > 50


def test_unchanged_consumers_are_tested_only_periodically(provider: Provider) -> None:
    for _ in range(3):
        result = provider.pull()
    assert result.steady and provider.adapter.said == []
    provider.pull(now=1 + observation.RECHECK_SECONDS)
    assert len(provider.adapter.said) == len(NAMES)


def test_server_that_is_down_is_tried_once(provider: Provider) -> None:
    server = provider.adapter.server
    server.state = "down"
    with mock.patch.object(server, "answer", wraps=server.answer) as answer:
        assert len(provider.pull().waiting) == len(NAMES)
    assert answer.call_count == 1


def test_slow_provisioning_continues_in_the_next_pull(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = count(step=provision.SERVE_SECONDS // 2)
    monkeypatch.setattr(provision, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    results = [provider.pull() for _ in range(3)]
    assert [len(each.confirms) for each in results] == [2, 4, 6]
    assert not any(each.failed or each.steady for each in results)


def test_retired_login_is_removed_before_routine_checks(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    provider.adapter, values, last = FakeAdapter(provider.adapter.server), dict(VALUES), [*NAMES][-1]
    while values[last].phase is not Phase.RETIRE:
        provider.pull(values)
        values[last] = next_phase(values[last])
    clock = count(step=provision.SERVE_SECONDS // 2)
    monkeypatch.setattr(provision, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    provider.pull(values)
    assert f"{NAMES[last]}_a" not in provider.adapter.server.logins
