"""Use a first login as soon as a sign-in works, without waiting for the vault to relay its confirmation (D2).

The vault seals that login to the provider and the consumer together. A login that cannot be tested, or whose
database still has to be copied, waits for the relay.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.declaration import CheckSpec
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.rotation import Phase
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.fill.holes import Filler, SecretValue, UnfilledHoleError
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.outbox import last_confirms, load_outbox
from gitmesh.host.providers.login_checks import NoCheckError
from gitmesh.host.providers.sign_in import has_signed_in, sign_in
from gitmesh.host.pull.local_node import LocalNode

_EXPECTED_SECONDS = 5
"""How soon after the vault's offer a provider usually has set the login. A pull waits no longer than this."""
_PAUSE_SECONDS = 0.25
_RESPONSE_SECONDS = 2
"""The server's time for each response. The relay still serves one that is slower."""


class _Trial(Struct, frozen=True):
    """The first login `value` of the assignment `consumer`, which `check` tests."""

    consumer: str
    check: CheckSpec
    value: SecretValue
    since: int

    @property
    def wait(self) -> Dependency:
        return Dependency(self.consumer, self.value.by or "", self.check.secret)


def with_working_logins(node: LocalNode, bundle: OpenedBundle, *, timed: bool) -> OpenedBundle:
    """Return `bundle` with the first logins that work. A `timed` pull waits briefly for new ones."""
    trials = list(_trials(bundle))
    if not trials:
        return bundle
    vault = bundle.verified.trusted.root.roles.vault
    confirmed = last_confirms(load_outbox(node.root), node.name, vault.seal)
    working, untested = [], []
    for each in trials:
        last = confirmed.get(each.check.secret)
        if has_signed_in(last, each.value):
            working.append(each)  # it stays in use, even if its server is down now
        elif each.check.secret not in bundle.applying or (last is not None and last.applied):
            untested.append(each)  # a provider on this node sets it first

    deadline = time.monotonic() + (_seconds_to_wait(bundle, untested, node.now) if timed else 0)
    while True:
        accepted, untested = _try_logins(bundle, untested)
        working += accepted
        if not untested or time.monotonic() >= deadline:
            return _with_logins(bundle, {each.check.secret: each.value for each in working})
        time.sleep(_PAUSE_SECONDS)


def untested_waits(bundle: OpenedBundle) -> tuple[Dependency, ...]:
    """Return the waits that a later pull's sign-in may end, without any news in git."""
    return tuple(each.wait for each in _trials(bundle))


def _trials(bundle: OpenedBundle) -> Iterator[_Trial]:
    declaration = bundle.declaration
    transferring = {each.as_ for each in declaration.transfers.values()}
    for id_, spec in declaration.assignments.items() if bundle.untried else ():
        if spec.stopped or spec.moving or spec.bring or spec.as_ in transferring:
            continue
        for check in spec.checks.values():
            login = bundle.untried.get(check.secret)
            if login and check.check != "none" and login.value.by == declaration.secrets[check.secret].by:
                yield _Trial(id_, check, login.value, login.since)


def _seconds_to_wait(bundle: OpenedBundle, trials: list[_Trial], now: int) -> int:
    if not trials or any(each.phase is Phase.ENSURE for each in bundle.applying.values()):
        return 0  # this pull has logins to set, for which its own consumers or other nodes may be waiting
    age = abs(now - max(each.since for each in trials))
    return _EXPECTED_SECONDS if age <= _EXPECTED_SECONDS else 0


def _try_logins(bundle: OpenedBundle, trials: list[_Trial]) -> tuple[list[_Trial], list[_Trial]]:
    """Return the logins that work, and those that a responding server has rejected."""
    accepted, rejected, silent = [], [], set[str | None]()
    for each in trials:
        if each.value.by in silent:
            continue
        filler = Filler(bundle.declaration, _with_logins(bundle, {each.check.secret: each.value}).values)
        try:
            sign_in(
                filler, each.consumer, each.check, each.value, with_extensions=True, limit=_RESPONSE_SECONDS
            )
        except (BackendDownError, BackendTimeoutError):
            silent.add(each.value.by)
        except RejectedError:
            rejected.append(each)
        except (NoCheckError, UnfilledHoleError):
            continue
        else:
            accepted.append(each)
    return accepted, rejected


def _with_logins(bundle: OpenedBundle, logins: Mapping[str, SecretValue]) -> OpenedBundle:
    values = replace(bundle.values, secrets={**bundle.values.secrets, **logins})
    untried = {secret: each for secret, each in bundle.untried.items() if secret not in logins}
    return replace(bundle, values=values, untried=untried)
