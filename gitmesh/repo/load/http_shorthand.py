"""Expand a container's `http: 8080/health` into a port, a route, `publish` and `health`."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Put, Refusal, RelatedPlace

PORT, ROUTE = "http", "web"
"""The names of the generated requirements."""


def expand_http(at: At, module: Mapping[str, Json]) -> tuple[Mapping[str, Json], list[Refusal]]:
    """Return the expanded module and any refusals. Explicit `web` and `health` settings win."""
    requires, containers = dict(module.get("requires", {})), dict(module.get("containers", {}))
    refusals, first = [], at.child("requires", PORT)
    for name, container in containers.items():
        if "http" not in container:
            continue
        here = at.child("containers", name, "http")
        if PORT in requires:
            refusals.append(_port_conflict_refusal(module["module"], here, first))
            continue
        if ROUTE in requires and "module" not in requires[ROUTE]:
            refusals.append(_route_conflict_refusal(module["module"], here, at.child("requires", ROUTE)))
        first = here
        number, slash, path = str(container["http"]).partition("/")
        if path in ("tcp", "udp"):
            refusals.append(_protocol_suffix_refusal(here, int(number), path))
        requires[PORT] = {"host": "port", "listens": int(number)}
        requires.setdefault(ROUTE, {"module": "route", "upstream": f"${{{PORT}:address}}"})
        containers[name] = {
            "health": {"http": {"port": PORT, "path": slash + path}} if slash else {"tcp": PORT},
            **container,
            "publish": list(dict.fromkeys((*container.get("publish", ()), PORT))),
        }
    return {**module, "requires": requires, "containers": containers}, refusals


def requirement_at(at: At, module: Mapping[str, Json], name: str) -> At:
    """Return a requirement's source location in the unexpanded `module`."""
    if name in module.get("requires", {}):
        return at.child("requires", name)
    container = next(key for key, each in module["containers"].items() if "http" in each)
    return at.child("containers", container, "http")


def _port_conflict_refusal(module: str, at: At, first: At) -> Refusal:
    return Refusal(
        Code.DEFINED_TWICE,
        f"module {module}",
        f"the `http` shorthand defines a port named `{PORT}`, but the module already uses that name",
        at,
        related=(RelatedPlace(first, "here"),),
        answers=(
            Fix("remove one of the two definitions"),
            Fix("for a second port, require `api: {host: port, listens: 9000}` and `publish` it"),
        ),
    )


def _route_conflict_refusal(module: str, at: At, other: At) -> Refusal:
    return Refusal(
        Code.DEFINED_TWICE,
        f"module {module}",
        f"the `http` shorthand defines a route named `{ROUTE}`, but another requirement has that name",
        at,
        related=(RelatedPlace(other, "here"),),
        answers=(Fix("rename that requirement"),),
    )


def _protocol_suffix_refusal(at: At, number: int, protocol: str) -> Refusal:
    """Refuse Docker's `8080/tcp` syntax, which would fail every health check if read as a path."""
    message = f"`http` expects a health check path after the port, but `/{protocol}` is a protocol"
    answer = Fix(f"write `http: {number}`", edits=(Put(at, number),))
    return Refusal(Code.SCHEMA, at.file, message, at, answers=(answer,))
