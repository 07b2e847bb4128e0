"""Remember the approvals in which a site lacked a certificate, which its history must not call healthy."""

from __future__ import annotations

from collections.abc import Collection

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.revision import hosts_of
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES, ConfigOutcome, ConfigResult
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME

_FILE = f"{HOME}/uncertified.json"


class _Period(Struct, frozen=True):
    """The `outcome` of the approvals with the host names `hosts`, which is empty once they have changed."""

    hosts: str
    outcome: ConfigOutcome


def record_certificates(
    root: RootDir,
    declaration: Declaration,
    conditions: Collection[Condition],
    served: Collection[str],
    approval: int,
) -> None:
    """Extend the periods without a certificate. `served` has the routes that lack none. Raises OSError."""
    before, routed = _load(root), _routes_by_service(declaration)
    after = _former_periods(before, routed)
    waits = {each.on: each for each in conditions if each.reason is Reason.AWAITS_CERTIFICATE}
    for id_, routes in routed.items():
        if id_ not in before and id_ not in waits:
            continue
        hosts, periods = repr(sorted(routes.items())), before.get(id_, [])
        ended = [replace(each, hosts="") for each in periods if each.hosts != hosts]
        current = [each for each in periods if each.hosts == hosts]
        if wait := waits.get(id_):
            result = ConfigResult.FAILED if wait.severity.needs_attention else ConfigResult.UNKNOWN
            first = current[0].outcome.first if current else approval
            current = [_Period(hosts, ConfigOutcome(first, approval, result, wait.since, wait.reason))]
        elif all(each in served for each in routes):
            current = []  # the same configuration would work now
        if ended or current:
            after[id_] = [*ended, *current][-MAX_OUTCOMES:]
    if after != before:
        root.write(_FILE, msgspec.json.encode(after, order="sorted"), 0o600)


def _former_periods(periods: dict[str, list[_Period]], routed: Collection[str]) -> dict[str, list[_Period]]:
    """Return the ended periods of the services that last moved or left, whose entries stay in the history."""
    former = sorted(
        (id_ for id_ in periods if periods[id_] and id_ not in routed),
        key=lambda id_: periods[id_][-1].outcome.last,
    )
    return {id_: [replace(each, hosts="") for each in periods[id_]] for id_ in former[-MAX_OUTCOMES:]}


def uncertified_periods(root: RootDir) -> dict[str, tuple[ConfigOutcome, ...]]:
    return {id_: tuple(each.outcome for each in periods) for id_, periods in _load(root).items()}


def _routes_by_service(declaration: Declaration) -> dict[str, dict[str, object]]:
    """Return the host names of each route that an edge on the node serves."""
    found: dict[str, dict[str, object]] = {}
    for spec in declaration.assignments.values():
        for each in spec.provides["route"].consumers if "route" in spec.provides else ():
            found.setdefault(assignment_of(each.to), {})[each.to] = hosts_of(codec.encode(each.asks))
    return found


def _load(root: RootDir) -> dict[str, list[_Period]]:
    try:
        return msgspec.json.decode(root.read(_FILE), type=dict[str, list[_Period]])
    except (OSError, msgspec.DecodeError):
        return {}
