"""Use a first login as soon as a sign-in works, without waiting for the vault to relay its confirmation (D2).

The vault seals that login to the provider and the consumer together. A login that cannot be tested, or whose
database still has to be copied, waits for the relay.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Mapping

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
from gitmesh.host.providers.sign_in import TESTED_FIELDS, fields_mark, has_signed_in, sign_in
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.trust.documents import Confirm, sealed_name
from gitmesh.trust.shortcuts import load_shortcut

_WAIT_SECONDS = 5
"""How long the pull that receives a login waits for its provider, which receives it at the same time."""
_PAUSE_SECONDS = 0.25
_RESPONSE_SECONDS = 2
"""The server's time for each response. The relay still serves one that is slower."""


class _Trial(Struct, frozen=True):
    """The first login `value` of the assignment `consumer`, which `check` tests."""

    consumer: str
    check: CheckSpec
    value: SecretValue

    @property
    def wait(self) -> Dependency:
        return Dependency(self.consumer, self.value.by or "", self.check.secret)


def with_working_logins(
    node: LocalNode, bundle: OpenedBundle, *, earlier_files: Collection[str], timed: bool
) -> OpenedBundle:
    """Return `bundle` with the first logins that work.

    A `timed` pull waits briefly for those that are not among the `earlier_files` of the previous bundle.
    """
    if not bundle.untried:
        return bundle
    bundle = with_tested_logins(node, bundle)
    # A provider on this node sets a login first, once it knows that the server on its port is its own.
    confirmed = _last_confirms(node, bundle)
    unset = {id_ for id_ in bundle.applying if id_ not in confirmed or not confirmed[id_].applied}
    untested = [each for each in _trials(bundle) if each.check.secret not in unset]

    has_news = any(sealed_name(each.check.secret, each.value.slot) not in earlier_files for each in untested)
    # Logins that this pull must set come first, or two nodes could wait for each other.
    has_own_work = any(bundle.applying[id_].phase is Phase.ENSURE for id_ in unset)
    deadline = time.monotonic() + (_WAIT_SECONDS if timed and has_news and not has_own_work else 0)
    while True:
        accepted, untested = _try_logins(bundle, untested)
        bundle = _with_logins(bundle, accepted)
        if not untested or time.monotonic() >= deadline:
            return bundle
        time.sleep(_PAUSE_SECONDS)


def with_tested_logins(node: LocalNode, bundle: OpenedBundle) -> OpenedBundle:
    """Return `bundle` with the first logins that an earlier pull has used, even if their server is down."""
    if not bundle.untried:
        return bundle
    confirmed = _last_confirms(node, bundle)
    marks = load_shortcut(node.root.path / TESTED_FIELDS, dict[str, str]) or {}

    def is_tested(trial: _Trial) -> bool:
        # A login that cannot be rotated keeps its version at a new provider.
        is_same_server = marks.get(trial.check.secret) == fields_mark(trial.check)
        return is_same_server and has_signed_in(confirmed.get(trial.check.secret), trial.value)

    return _with_logins(bundle, filter(is_tested, _trials(bundle)))


def _last_confirms(node: LocalNode, bundle: OpenedBundle) -> Mapping[str, Confirm]:
    return last_confirms(load_outbox(node.root), node.name, bundle.verified.trusted.root.roles.vault.seal)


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
            if login and check.check != "none" and login.by == declaration.secrets[check.secret].by:
                yield _Trial(id_, check, login)


def _try_logins(bundle: OpenedBundle, trials: list[_Trial]) -> tuple[list[_Trial], list[_Trial]]:
    """Return the logins that work, and those that a responding server has rejected."""
    accepted, rejected, silent = [], [], set[str | None]()
    for each in trials:
        if each.value.by in silent:
            continue
        filler = Filler(bundle.declaration, _with_logins(bundle, [each]).values)
        try:
            sign_in(
                filler,
                each.consumer,
                each.check,
                each.value,
                with_extensions=True,
                as_owner=True,
                limit=_RESPONSE_SECONDS,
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


def _with_logins(bundle: OpenedBundle, trials: Iterable[_Trial]) -> OpenedBundle:
    logins = {each.check.secret: each.value for each in trials}
    values = replace(bundle.values, secrets={**bundle.values.secrets, **logins})
    untried = {secret: each for secret, each in bundle.untried.items() if secret not in logins}
    return replace(bundle, values=values, untried=untried)
