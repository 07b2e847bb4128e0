"""Generate meshes as plain values and render them as files.

They model only the inputs to resolution: requirements, seats, pins, the mesh's provider choice, parameters
that some providers reject, ports, values and public names.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field

from hypothesis import strategies as st

from tests.cases.support import HERE
from tests.formats import CURRENT_RELEASE

SEATS = {"the-alpha": "alpha", "the-beta": "beta"}
CONTRACTS = ("alpha", "beta", "gamma", "delta")
NAMES = ("a.example.org", "A.Example.org", "a.example.org.", "b.example.org")


@dataclass(frozen=True)
class GeneratedRequirement:
    """A requirement with a `size` parameter. The `delta` contract also needs a public name."""

    name: str
    contract: str
    seat: str | None = None
    optional: bool = False
    size: int | None = None


@dataclass(frozen=True)
class GeneratedModule:
    """A module with its requirements and the largest size it accepts for each provided contract."""

    name: str
    wants: tuple[GeneratedRequirement, ...] = ()
    offers: tuple[tuple[str, int], ...] = ()
    seats: tuple[str, ...] = ()
    ports: int = 0
    value: str = "none"
    """The kind of operator requirement: `none`, `needed` or `default`."""


@dataclass(frozen=True)
class GeneratedNode:
    """A node with few ports, so that they run out."""

    name: str
    first: int
    last: int
    reserved: tuple[int, ...] = ()
    labels: tuple[str, ...] = ()


@dataclass(frozen=True)
class GeneratedAssignment:
    """An assignment and its settings."""

    module: str
    node: str
    pins: tuple[tuple[str, str], ...] = ()
    uses: tuple[str, ...] = ()
    holds: tuple[str, ...] = ()
    value: int | None = None
    fixed: int | None = None
    """The explicit number of the first port."""
    names: tuple[tuple[str, str], ...] = ()

    @property
    def id(self) -> str:
        """`module@node`."""
        return f"{self.module}@{self.node}"


@dataclass(frozen=True)
class GeneratedMesh:
    """One commit."""

    machines: tuple[GeneratedNode, ...]
    kinds: tuple[GeneratedModule, ...]
    places: tuple[GeneratedAssignment, ...]
    choose: tuple[tuple[str, str], ...] = ()
    for_mesh: tuple[str, ...] = ()
    """Modules that have a value for the whole mesh."""
    for_label: tuple[str, ...] = ()
    """Modules that have a value for the label `edge`."""
    drops: tuple[str, ...] = field(default=())
    """Nodes that are allowed to lose all assignments."""

    def kind(self, name: str) -> GeneratedModule:
        """Return the module with the given name."""
        return next(each for each in self.kinds if each.name == name)


# --- generated -----------------------------------------------------------------------------------------

MODULES = ("app", "base", "core-store", "dns", "edgeworksuite")
NODES = ("athens", "delphi", "sparta")
VAULT = GeneratedModule("vault", seats=("mesh-vault",), offers=(("secret", 9),))


@st.composite
def _kinds(draw: st.DrawFn, name: str) -> GeneratedModule:
    offered = draw(st.sets(st.sampled_from(CONTRACTS), max_size=2))
    wanted = draw(
        st.lists(
            st.sampled_from([each for each in (*CONTRACTS, "secret") if each not in offered]),
            max_size=3,
            unique=True,
        )
    )
    wants = tuple(_want(draw, contract) for contract in wanted)
    seats = [seat for seat, contract in SEATS.items() if contract in offered]
    return GeneratedModule(
        name,
        wants,
        tuple((each, draw(st.integers(1, 3))) for each in sorted(offered)),
        tuple(draw(st.sets(st.sampled_from(seats)))) if seats else (),
        draw(st.integers(0, 2)),
        draw(st.sampled_from(("none", "default", "needed"))),
    )


def _want(draw: st.DrawFn, contract: str) -> GeneratedRequirement:
    seat = next((seat for seat, delivers in SEATS.items() if delivers == contract), None)
    named = seat if draw(st.integers(0, 9)) == 9 else None
    size = draw(st.sampled_from((None, 1, 2, 3))) if contract == "alpha" else None
    optional = contract != "secret" and draw(st.integers(0, 4)) == 0
    return GeneratedRequirement(f"{contract[0]}x", contract, named, optional, size)


@st.composite
def _places(
    draw: st.DrawFn, kind: GeneratedModule, node: str, others: dict[str, GeneratedModule]
) -> GeneratedAssignment:
    pins = {}
    uses = []
    for want in kind.wants:
        if want.seat is None and want.contract != "secret" and draw(st.integers(0, 3)) == 0:
            able = [id_ for id_, each in others.items() if want.contract in dict(each.offers)]
            # One pin in ten may name an unsuitable provider.
            anybody = not able or draw(st.integers(0, 9)) == 9
            pins[want.name] = draw(st.sampled_from(list(others) if anybody else able))
        elif want.optional and draw(st.booleans()):
            uses.append(want.name)
    holds = tuple(each for each in kind.seats if draw(st.integers(0, 2)) > 0)
    names = tuple(
        (want.name, draw(st.sampled_from(NAMES)))
        for want in kind.wants
        if want.contract == "delta" and (not want.optional or want.name in uses or want.name in pins)
    )
    value = draw(st.one_of(st.none(), st.integers(1, 9))) if kind.value != "none" else None
    fixed = draw(st.sampled_from((None, None, 31000, 31001, 40000))) if kind.ports else None
    return GeneratedAssignment(
        kind.name, node, tuple(sorted(pins.items())), tuple(uses), holds, value, fixed, names
    )


@st.composite
def worlds(draw: st.DrawFn) -> GeneratedMesh:
    """Generate a mesh with up to three nodes and a dozen assignments."""
    machines = tuple(_machine(draw, name) for name in NODES[: draw(st.integers(1, 3))])
    kinds = tuple(draw(_kinds(name)) for name in MODULES[: draw(st.integers(1, 5))])
    pairs = [(kind, machine.name) for kind in kinds for machine in machines]
    chosen = draw(st.lists(st.sampled_from(pairs), min_size=1, max_size=9, unique_by=_pair))
    others = {f"{kind.name}@{node}": kind for kind, node in chosen}
    places = [draw(_places(kind, node, others)) for kind, node in chosen]
    if draw(st.integers(0, 9)) < 9:
        places.append(GeneratedAssignment("vault", machines[0].name, holds=("mesh-vault",)))
    with_value = [kind.name for kind in kinds if kind.value != "none"]
    modules = st.sets(st.sampled_from(with_value)) if with_value else st.just(set())
    return GeneratedMesh(
        machines,
        (*kinds, VAULT),
        tuple(places),
        _choices(draw, kinds, places),
        tuple(sorted(draw(modules))),
        tuple(sorted(draw(modules))),
    )


def _pair(pair: tuple[GeneratedModule, str]) -> tuple[str, str]:
    return pair[0].name, pair[1]


def _machine(draw: st.DrawFn, name: str) -> GeneratedNode:
    return GeneratedNode(
        name,
        31000,
        31000 + draw(st.integers(1, 8)),
        draw(st.sampled_from(((), (31002,)))),
        draw(st.sampled_from(((), ("edge",)))),
    )


def _choices(
    draw: st.DrawFn, kinds: tuple[GeneratedModule, ...], places: list[GeneratedAssignment]
) -> tuple[tuple[str, str], ...]:
    choices = {}
    offers = {kind.name: {contract for contract, _ in kind.offers} for kind in kinds}
    for contract in CONTRACTS:
        able = [each.id for each in places if contract in offers.get(each.module, ())]
        if able and draw(st.integers(0, 3)) == 0:
            choices[contract] = draw(st.sampled_from(able))
    return tuple(sorted(choices.items()))


# --- rendering as files --------------------------------------------------------------------------------


def files_of(world: GeneratedMesh) -> dict[str, bytes]:
    """Return the mesh's files, encoded as JSON, which is also valid YAML."""
    files: dict[str, object] = {
        "mesh.yaml": {
            "mesh": "hellas",
            "id": "7f0c2b9e41d84a6fb3a1c05d9e2f6a10",
            "origin": "file:///srv/hellas.git",
            "mailbox": "file:///srv/hellas.git",
            "domain": "example.org",
            "gitmesh": CURRENT_RELEASE,
            "seats": SEATS,
            "choose": dict(world.choose),
            "allow": {"drop": list(world.drops)},
        }
    }
    files |= {f"contracts/{name}.yaml": text for name, text in _CONTRACTS.items()}
    files |= {f"modules/{each.name}/module.yaml": _module(each) for each in world.kinds}
    files |= {f"nodes/{each.name}.yaml": _node(world, each) for each in world.machines}
    files |= {
        f"assignments/{each.node}/{each.module}.yaml": _assignment(world.kind(each.module), each)
        for each in world.places
    }
    for module in {*world.for_mesh, *world.for_label}:
        files[f"values/{module}.yaml"] = {
            **({"mesh": {"v": 5}} if module in world.for_mesh else {}),
            **({"labels": {"edge": {"v": 6}}} if module in world.for_label else {}),
        }
    written = {path: json.dumps(text).encode() for path, text in files.items()}
    return written | {"contracts/secret.yaml": (HERE / "base/contracts/secret.yaml").read_bytes()}


_CONTRACTS = {
    "alpha": {
        "contract": "alpha",
        "asks": {"size": {"type": "integer", "default": 1}},
        "fields": {"word": {"type": "string"}},
    },
    "beta": {
        "contract": "beta",
        "fields": {
            "word": {"type": "string"},
            "user": {"type": "string", "maxLength": 63},
            "password": {"type": "string", "secret": True},
        },
        "credential": {
            "login": "user",
            "secret": "password",
            "by": "vault",
            "rotation": "two",
            "check": "none",
        },
    },
    "gamma": {"contract": "gamma", "fields": {"site": {"type": "string"}}},
    "delta": {
        "contract": "delta",
        "unique": ["name"],
        "asks": {"name": {"type": "string", "format": "hostname", "from": "operator"}},
        "fields": {"word": {"type": "string"}},
    },
}

_IMAGE = "docker.io/library/app:1.0@sha256:" + "0" * 64


def _module(kind: GeneratedModule) -> dict[str, object]:
    if kind.name == "vault":
        return {
            "module": "vault",
            "seats": ["mesh-vault"],
            "requires": {"store": {"host": "directory", "owner": "0:0", "mode": "0700"}},
            "provides": {"secret": {"provisioner": {"adapter": "vault", "at": "store"}}},
        }
    requires: dict[str, object] = {want.name: _requirement(want) for want in kind.wants}
    requires |= {f"p{n}": {"host": "port", "listens": 3000 + n} for n in range(kind.ports)}
    if kind.value != "none":
        default = {"default": 4} if kind.value == "default" else {}
        requires["v"] = {"operator": {"type": "integer"}, **default}
    return {
        "module": kind.name,
        "seats": list(kind.seats),
        "requires": requires,
        "containers": {"main": {"image": _IMAGE}},
        "provides": {contract: _provision(contract, most) for contract, most in kind.offers},
    }


def _requirement(want: GeneratedRequirement) -> dict[str, object]:
    return {
        "module": want.contract,
        **({"seat": want.seat} if want.seat else {}),
        **({"optional": True} if want.optional else {}),
        **({"size": want.size} if want.size is not None else {}),
    }


def _provision(contract: str, most: int) -> dict[str, object]:
    provisioner = {"adapter": "exec", "in": "main", "command": ["/bin/answer"]}
    if contract == "gamma":
        return {"answers": ["site"], "provisioner": provisioner}
    if contract == "beta":
        return {"serves": {"word": "hello"}, "provisioner": provisioner}
    accepts = {"accepts": {"size": {"maximum": most}}} if contract == "alpha" else {}
    return {**accepts, "serves": {"word": "hello"}}


def _node(world: GeneratedMesh, machine: GeneratedNode) -> dict[str, object]:
    return {
        "address": f"10.7.0.{11 + world.machines.index(machine)}",
        "ports": {"from": machine.first, "to": machine.last, "reserved": list(machine.reserved)},
        "labels": list(machine.labels),
    }


def _assignment(kind: GeneratedModule, place: GeneratedAssignment) -> dict[str, object]:
    values: dict[str, object] = {f"{want}.name": name for want, name in place.names}
    if place.value is not None:
        values["v"] = place.value
    return {
        "pins": dict(place.pins),
        "uses": list(place.uses),
        "holds": list(place.holds),
        "values": values,
        "place": {"p0": place.fixed} if place.fixed is not None and kind.ports else {},
    }
