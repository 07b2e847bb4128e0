"""Read `FIRST-LAST` in the `number` and `listens` of a module's ports."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.model.isolation import MAX_PORT
from gitmesh.core.model.mesh import Module, ProviderKind, Requirement, Tree
from gitmesh.core.model.port_range import COUNT, MAX_RANGE_PORTS
from gitmesh.core.model.refusal import Code, Refusal

_KEYS = ("number", "listens")


def read_port_ranges(module: Module) -> tuple[Module, list[Refusal]]:
    """Return the module with each range as its first port and a count, and refusals for invalid ranges."""
    requires, refusals, total = dict(module.requires), [], 0
    for port in filter(_has_range, module.requires.values()):
        ranges = {key: _parse_range(port.asks[key]) for key in _KEYS if key in port.asks}
        number = ranges.get("number", ranges.get("listens", range(0)))
        total += len(number)
        if problem := _range_problem(ranges, total):
            key, message, fix = problem
            refusals.append(module_refusal(module, Code.SCHEMA, message, port.at.child(key).of_value(), fix))
        firsts = {key: each.start for key, each in {**ranges, "number": number}.items()}
        asks = {**port.asks, **firsts, COUNT: max(len(number), 1)}
        requires[port.name] = replace(port, asks=asks)
    return replace(module, requires=requires), refusals


def _has_range(requirement: Requirement) -> bool:
    is_port = requirement.kind is ProviderKind.HOST and requirement.contract == "port"
    return is_port and any(isinstance(requirement.asks.get(key), str) for key in _KEYS)


def _parse_range(value: Tree) -> range:
    first, _, last = str(value).partition("-")
    return range(int(first), int(last or first) + 1)


def _range_problem(ranges: Mapping[str, range], total: int) -> tuple[str, str, str] | None:
    """Return the key, cause and fix of a port's first problem. `total` counts the module's ports so far."""
    for key, ports in ranges.items():
        if not ports or ports[-1] > MAX_PORT:
            return key, f"a port range must ascend and end at {MAX_PORT} or below", "write `FIRST-LAST`"
    key = next(iter(ranges))
    if len({len(each) for each in ranges.values()}) > 1:
        return key, "`number` and `listens` must have the same number of ports", "remove one of the two"
    if total > MAX_RANGE_PORTS:
        message = f"a module's ranges may have {MAX_RANGE_PORTS:,} ports in total, but these have {total:,}"
        return key, message, "use a smaller range, or `network: host` without a port requirement"
    return None
