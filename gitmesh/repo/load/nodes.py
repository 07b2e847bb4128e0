"""Load node files (docs/reference/configuration.md) and check for conflicts between nodes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from ipaddress import ip_address

from gitmesh.core.contract.string_formats import FORMATS
from gitmesh.core.definition.checker import address_fix
from gitmesh.core.model.hostname import INVALID_CHARACTER_HINT, has_invalid_character
from gitmesh.core.model.isolation import INTERFACE_ADDRESSES
from gitmesh.core.model.mesh import REVOKED_STATES, Json, Keys, Node, Pause
from gitmesh.core.model.refusal import At, Code, Cost, Drop, Fix, Refusal, RelatedPlace
from gitmesh.core.model.wireguard import PREFIX, is_endpoint, network_of


def read_node(name: str, file: str, settings: Mapping[str, Json]) -> Node:
    ports, keys, state = settings.get("ports", {}), settings.get("keys"), settings.get("state", "active")
    is_retired = state == "retired"
    if state in REVOKED_STATES:
        state = "revoked"
    listed = settings.get(INTERFACE_ADDRESSES)
    return Node(
        name=name,
        at=At(file),
        address=settings["address"],
        public=settings.get("public"),
        root=settings.get("root", "/var/lib/mesh"),
        first=ports.get("from", 31000),
        last=ports.get("to", 31999),
        reserved=frozenset(ports.get("reserved", ())),
        labels=tuple(settings.get("labels", ())),
        keys=None if keys is None else Keys(**keys),
        state=state if isinstance(state, str) else "paused",
        pause=None if isinstance(state, str) else _parse_pause(**state["paused"]),
        machine=settings.get("machine", {}),
        enrol=settings.get("enrol"),
        was=settings.get("was"),
        wireguard="wireguard" in settings,
        endpoint=settings.get("wireguard", {}).get("endpoint"),
        ipv6=settings.get("ipv6"),
        retired=is_retired,
        successor=settings.get("successor"),
        interface_addresses=None if listed is None else tuple(map(_normalise_address, listed)),
        lost_orphans_below=settings.get("lost-orphans-below", 0),
    )


def _parse_pause(reason: str, until: str) -> Pause:
    return Pause(reason, until, parse_time(until))


def parse_time(text: str) -> int:
    """Parse a UTC date or time (`2027-01-31`, `2027-01-31T18:00Z`) to Unix time. Raises `ValueError`."""
    found = datetime.fromisoformat(text.removesuffix("Z"))
    return int(found.replace(tzinfo=UTC).timestamp())


def check_node(name: str, file: str, settings: Mapping[str, Json]) -> Iterator[Refusal]:
    """Yield refusals for a node's invalid addresses, endpoint, root path, pause date or port range."""
    for key in ("address", "public"):
        if key in settings and not any(
            FORMATS[each][1](settings[key]) for each in ("hostname", "ipv4", "ipv6")
        ):
            message = (
                INVALID_CHARACTER_HINT
                if has_invalid_character(settings[key])
                else "expected an IP address or a host name"
            )
            yield _node_refusal(
                name, message, At(file, (key,), value=True), "use an address such as 10.7.0.11"
            )
    yield from _check_interface_addresses(name, file, settings.get(INTERFACE_ADDRESSES, ()))
    if _is_unusable_address(address := settings.get("address", "")):
        message = f"{address} is not a usable host address, so ports cannot be published on it"
        yield _node_refusal(
            name, message, At(file, ("address",), value=True), "use an address such as 10.7.0.11"
        )
    elif "wireguard" in settings and network_of(address) is None:
        message = "a node that uses WireGuard needs a private IPv4 address"
        yield _node_refusal(
            name, message, At(file, ("address",), value=True), "use an address such as 10.213.0.1"
        )
    if (endpoint := settings.get("wireguard", {}).get("endpoint")) and not is_endpoint(endpoint):
        at = At(file, ("wireguard", "endpoint"), value=True)
        yield _node_refusal(
            name, "expected a host and a UDP port", at, "use an endpoint such as 198.51.100.4:51830"
        )
    if {"..", "."} & set(settings.get("root", "/").split("/")):
        message = "expected an absolute path without `.` and `..`"
        yield _node_refusal(name, message, At(file, ("root",)), "use a path such as /var/lib/mesh")
    state = settings.get("state")
    if isinstance(state, Mapping):
        try:
            parse_time(state["paused"]["until"])
        except ValueError:
            at = At(file, ("state", "paused", "until"), value=True)
            yield _node_refusal(name, "this date does not exist", at, "use a date such as '2027-01-31'")
    ports = settings.get("ports")
    if ports is not None and ports["from"] > ports["to"]:
        message = "the port range ends before it begins"
        yield _node_refusal(
            name, message, At(file, ("ports",)), "use a range such as {from: 31000, to: 31999}"
        )


def _check_interface_addresses(name: str, file: str, listed: Iterable[str]) -> Iterator[Refusal]:
    for index, text in enumerate(listed):
        if not FORMATS["ipv4"][1](text) and not FORMATS["ipv6"][1](text):
            at = At(file, (INTERFACE_ADDRESSES, index), value=True)
            yield _node_refusal(name, "expected one IP address", at, "use an address such as 192.168.1.7")


def _is_unusable_address(text: str) -> bool:
    """Return whether `text` is an unspecified address or a numeric host name like `10.7.0.256`."""
    if not FORMATS["ipv4"][1](text) and not FORMATS["ipv6"][1](text):
        return bool(FORMATS["hostname"][1](text)) and text.replace(".", "").isdigit()
    return ip_address(text).is_unspecified


def check_addresses_differ(nodes: Iterable[Node]) -> Iterator[Refusal]:
    """Yield refusals for nodes that share an address and would receive each other's traffic."""
    owners: dict[str, Node] = {}
    for node in nodes:
        first = owners.setdefault(_normalise_address(node.address), node)
        if first is not node:
            yield Refusal(
                Code.ADDRESS_HELD,
                f"node {node.name}",
                f"`{first.name}` already has this address",
                node.at.child("address"),
                related=(RelatedPlace(first.at.child("address"), "the other node"),),
                answers=(address_fix(node, "give each node its own address in the private network"),),
            )


def check_one_network(nodes: Iterable[Node]) -> Iterator[Refusal]:
    """Yield refusals for WireGuard nodes outside the first one's network, which have no route."""
    members = [each for each in nodes if each.wireguard and network_of(each.address)]
    for node in members[1:]:
        if (network := network_of(members[0].address)) != network_of(node.address):
            message = (
                f"WireGuard nodes must share one /{PREFIX} network, and `{members[0].name}` is in {network}"
            )
            yield _node_refusal(
                node.name, message, node.at.child("address").of_value(), f"use an address in {network}"
            )


def check_keys_differ(nodes: Iterable[Node]) -> Iterator[Refusal]:
    """Refuse each node that reuses another's keys, and so could impersonate it or read secrets (C3, F4)."""
    owners: dict[str, Node] = {}
    for node in nodes:
        keys = _public_keys(node)
        shared = [(name, owners[key]) for name, key in keys.items() if key in owners]
        owners |= {key: node for key in keys.values() if key not in owners}
        if shared:
            name, first = shared[0]
            what = "this node's keys are" if len(shared) > 1 else f"this node's `{name}` key is"
            yield Refusal(
                Code.KEY_HELD,
                f"node {node.name}",
                f"{what} already used by `{first.name}`",
                node.at.child("keys", name),
                related=(RelatedPlace(first.at.child("keys", name), "the other node"),),
                answers=(
                    Fix(
                        f"enrol the machine with its own keys; if it is a clone of {first.name}, "
                        "run `sudo gitmesh leave` on the clone first"
                    ),
                ),
            )


def check_earlier_names(nodes: Mapping[str, Node]) -> Iterator[Refusal]:
    """Yield refusals if `was` names an existing node, or if two nodes claim one former name."""
    became: dict[str, Node] = {}
    for node in nodes.values():
        other = None if node.was is None else nodes.get(node.was) or became.setdefault(node.was, node)
        if other is not None and other is not node:
            why = (
                "a node with the old name exists"
                if node.was in nodes
                else f"it was already renamed to `{other.name}`"
            )
            yield Refusal(
                Code.RENAME_REFUSED,
                f"node {node.name}",
                f"`{node.was}` cannot be renamed to `{node.name}`: {why}",
                node.at.child("was").of_value(),
                related=(RelatedPlace(other.at, "the other node"),),
                answers=(
                    Fix(
                        f"if the rename is not deployed yet, deploy it before you reuse the name `{node.was}`"
                    ),
                    Fix(
                        "otherwise remove this line (removing it before that deploy would stop the "
                        "node's services)",
                        edits=(Drop(),),
                        cost=Cost.STOPS_SERVICE,
                    ),
                ),
            )


def _public_keys(node: Node) -> dict[str, str]:
    keys = node.keys
    if keys is None:
        return {}
    found = {"sign": keys.sign, "seal": keys.seal, "git": keys.git, "wireguard": keys.wireguard}
    return {name: key for name, key in found.items() if key is not None}


def _normalise_address(address: str) -> str:
    """Return a canonical IP address or lower-case host name for comparison."""
    try:
        return str(ip_address(address))
    except ValueError:
        return address.lower().removesuffix(".")


def _node_refusal(name: str, message: str, at: At, answer: str) -> Refusal:
    return Refusal(Code.SCHEMA, f"node {name}", message, at, answers=(Fix(answer),))
