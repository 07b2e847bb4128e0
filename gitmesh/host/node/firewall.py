"""Detect firewall rules that block traffic between podman's containers and other machines.

Blocked ports still respond locally, so this module reads the rules instead of probing. Traffic is certainly
blocked if a chain drops by default and no rule could accept it, and possibly blocked if no rule certainly
accepts it. A chain drops by default through its policy, or through a rule that drops or rejects everything.
The glance uses this module, so keep its imports light.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct

from gitmesh.host.node.ipv6 import CONNECT_SCRIPT
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.node.routes import ROUTES, default_interfaces

_ACCEPT = "ACCEPT"
_Chains = Mapping[str, Sequence[str]]
"""The targets (`_ACCEPT` or a chain name) to which each chain may send a given packet."""
_LOCAL_INTERFACES = ("lo", "podman", "cni-", "docker", "br-", "virbr")
"""Name prefixes of interfaces that carry no traffic from other machines."""
SAVED_RULES, _SAVED_RULES_IPV6 = Path("/etc/iptables/rules.v4"), Path("/etc/iptables/rules.v6")
"""The files that netfilter-persistent loads at boot, for example on Oracle Cloud's Ubuntu images."""
_COMMENT = r'--comment (?:"(?:\\.|[^"\\])*"|\S+)'
_DNS_RULES = tuple(f"INPUT -i podman+ -p {each} --dport 53 -j ACCEPT" for each in ("udp", "tcp"))


class Traffic(Enum):
    """A kind of forwarded traffic. The value is the iptables rule that accepts exactly that traffic."""

    INBOUND = "-o podman+ -m conntrack --ctstate DNAT -j ACCEPT"
    OUTBOUND = "-i podman+ -j ACCEPT"
    REPLIES = "-o podman+ -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"


_STATES = {Traffic.INBOUND: ("NEW", "DNAT"), Traffic.OUTBOUND: ("NEW",), Traffic.REPLIES: ("ESTABLISHED",)}

UFW_ALLOW_DNS = "ufw allow in on podman+ to any port 53"


def ufw_allow(*, ipv6: bool = False) -> dict[Traffic, str]:
    """Return the command that lets each kind of traffic pass ufw. Replies pass by default."""
    chain, file = ("ufw6-after-forward", "after6.rules") if ipv6 else ("ufw-after-forward", "after.rules")
    # `route allow out` would also open unpublished ports, and a line in before.rules would override the
    # administrator's `route deny`.
    edit = _sed_append(f"-A {chain} {Traffic.INBOUND.value}")
    return {
        Traffic.INBOUND: f"sed -i '{edit}' /etc/ufw/{file}",
        Traffic.OUTBOUND: "ufw route allow in on podman+",
    }


def _sed_append(line: str) -> str:
    """Return an idempotent sed script that adds `line`. It relies only on lines that every rules file has."""
    return rf"/^{line}$/d; /^\*filter/,/^COMMIT/s/^COMMIT/{line}\n&/"


def _insert_command(rules: Iterable[str], *, is_saved: bool, ipv6: bool = False) -> str:
    """Return the command that puts `rules` first in their chains, also in the saved rules if `is_saved`."""
    program, file = ("ip6tables", _SAVED_RULES_IPV6) if ipv6 else ("iptables", SAVED_RULES)
    if not is_saved:
        inserts = " && ".join(f"sudo {program} -I {each}" for each in rules)
        return f"{inserts}  # also add this to your saved rules"
    # `netfilter-persistent save` would also store podman's chains, with addresses that change.
    save = f'sudo sed -i "{_sed_append("-I $rule")}" {file}'
    return f"for rule in {' '.join(map(repr, rules))}; do sudo {program} -I $rule && {save}; done"


class BlockingRule(Struct, frozen=True):
    """A firewall that drops container traffic, and the command that allows the traffic."""

    firewall: str
    command: str
    traffic: frozenset[Traffic]
    """The traffic that is certainly dropped; empty if published ports are only possibly blocked."""
    by: str = ""
    """The default route's interfaces, if traffic on other interfaces may be accepted."""

    @property
    def blocks_outbound(self) -> bool:
        """Return whether containers cannot reach other machines."""
        return bool(self.traffic - {Traffic.INBOUND})


class _PacketQuery(Struct, frozen=True):
    """The packet to match against rules: `traffic` on one of the interfaces `by` (default: any).

    With `surely`, a rule matches only if it covers all traffic to published ports.
    """

    traffic: Traffic
    by: Sequence[str] = ()
    surely: bool = False


def blocking_rules(*, doubts: bool = False) -> tuple[BlockingRule, ...]:
    """Return each firewall that blocks container traffic and, with `doubts`, each that might."""
    routes = ""
    with suppress(OSError):
        routes = Path(ROUTES).read_text(errors="replace")
    uplinks = default_interfaces(routes)
    ruleset = _stdout_or_empty("nft", "-j", "list", "ruleset")
    # Debian 12's podman allows outbound traffic in iptables' FORWARD chain. Debian 13's uses its own nftables
    # table, which cannot override a drop in another table.
    own_table = any(each["name"] == "netavark" for each in _nft_objects(ruleset, "table"))
    needed = tuple(Traffic) if own_table else (Traffic.INBOUND,)
    listed = _stdout_or_empty("iptables", "--wait", "--list-rules")
    found = [
        *iptables_blockers(listed, needed, uplinks, doubts=doubts, is_saved=_has_filter_table(SAVED_RULES)),
        *nft_blockers(ruleset, uplinks, doubts=doubts),
    ]
    if Path("/", CONNECT_SCRIPT).exists():
        listed = _stdout_or_empty("ip6tables", "--wait", "--list-rules")
        is_saved = _has_filter_table(_SAVED_RULES_IPV6)
        found += iptables_blockers(listed, needed, doubts=doubts, ipv6=True, is_saved=is_saved)
        found += nft_blockers(ruleset, doubts=doubts, families=("ip6",))
    return tuple(found)


def allow_dns_command() -> str:
    """Return the command that opens this machine's firewall for containers' DNS queries."""
    listed = _stdout_or_empty("iptables", "--wait", "--list-rules")
    lines, closed = _iptables_reachable(listed)
    if "-N ufw-user-input" in lines and "-P INPUT DROP" in lines and "INPUT" not in closed:
        return f"sudo {UFW_ALLOW_DNS}"
    if "running" in _stdout_or_empty("firewall-cmd", "--state").split()[:1]:
        return "sudo podman network reload --all"
    for where, _ in _nft_dropping_chains(_stdout_or_empty("nft", "-j", "list", "ruleset"), "input"):
        return _nft_allow_dns(where)
    return _insert_command(_DNS_RULES, is_saved=_has_filter_table(SAVED_RULES))


def allow_dns_commands(listed: str, ruleset: str, *, is_saved: bool) -> Iterator[str]:
    """Yield the fix for each input chain that drops by default and has no rule for DNS, except ufw's.

    This is an estimate for machines without containers. On a node, real queries decide.
    """
    lines, closed = _iptables_reachable(listed)
    drops = "INPUT" in closed or ("-P INPUT DROP" in lines and "-N ufw-user-input" not in lines)
    if drops and not _may_accept_dns(lines):
        yield _insert_command(_DNS_RULES, is_saved=is_saved)
    for where, rules in _nft_dropping_chains(ruleset, "input"):
        own = json.dumps([each for each in rules if each["chain"] == where[2]])
        if not re.search(r'"right": (53}|"podman)', own):
            yield _nft_allow_dns(where)


def _may_accept_dns(lines: Sequence[str]) -> bool:
    """Return whether INPUT leads to a rule for DNS. Oracle Cloud has one only for outbound queries."""
    chains: dict[str, list[str]] = {}
    for line in lines:
        rule = re.fullmatch(r"-A (\S+).* -[jg] (\S+).*", line)
        if rule and (rule[2] != _ACCEPT or re.search(r"--dport 53 |INPUT (-i podman|-j)", line)):
            chains.setdefault(rule[1], []).append(rule[2])
    return _can_reach_accept(chains, "INPUT")


def _has_filter_table(saved_rules: Path) -> bool:
    """Return whether the file has the section to which a fix adds its rules."""
    with suppress(OSError):
        return b"*filter" in saved_rules.read_bytes().splitlines()
    return False


def _nft_allow_dns(where: Sequence[str]) -> str:
    return _nft_insert_command(where, ['iifname "podman*" th dport 53 accept'])


def _nft_insert_command(chain: Sequence[str], rules: Iterable[str]) -> str:
    """Return the command that puts `rules` first in a chain, now and whenever nftables.service loads it.

    A mistake in an edit of nftables.conf would leave the machine without a firewall, so this adds a drop-in.
    """
    script = "; ".join(f"insert rule {' '.join(chain)} {each}" for each in rules)
    folder = "/etc/systemd/system/nftables.service.d"
    drop_in = r"[Service]\nExecStartPost=-nft '%s'\nExecReload=-nft '%s'\n"
    save = f'printf "{drop_in}" "$rules" "$rules" | sudo tee {folder}/podman-{"-".join(chain)}.conf'
    return (
        f"""rules='{script}'; sudo nft "$rules" && sudo mkdir -p {folder} && {save} """
        "&& sudo systemctl daemon-reload"
    )


def _iptables_reachable(output: str) -> tuple[list[str], set[str]]:
    """Return the lines without unreachable rules, and the chains that end by dropping everything."""
    lines, closed = [], set[str]()
    if "-N FORWARD_direct" in output:  # firewalld's chains end in REJECT, but it admits podman's traffic
        return output.splitlines(), closed
    for line in output.splitlines():
        if final := re.fullmatch(rf"-A (\S+)( -m comment {_COMMENT})? -j (DROP|REJECT)( .*)?", line):
            closed.add(final[1])
        elif not line.startswith("-A ") or line.split()[1] not in closed:
            lines.append(line)
    return lines, closed


def _nft_dropping_chains(
    output: str, hook: str, families: Sequence[str] = ("ip", "inet")
) -> Iterator[tuple[tuple[str, str, str], list[Any]]]:
    """Yield each chain at `hook` that drops by default, and its table's reachable rules.

    A chain is given as (family, table, name). The chains of iptables' filter table are omitted.
    """
    rules, closed = [], set()
    for rule in _nft_objects(output, "rule"):
        where = (rule["family"], rule["table"], rule["chain"])
        actions = {key for each in rule["expr"] for key in each} - {"counter", "log"}
        # firewalld's chains end in `reject`, but it admits podman's traffic.
        if actions in ({"drop"}, {"reject"}) and rule["table"] != "firewalld":
            closed.add(where)
        elif where not in closed:
            rules.append(rule)
    for chain in _nft_objects(output, "chain"):
        where = (chain["family"], chain["table"], chain["name"])
        is_native = where[0] == "inet" or where[1:] != ("filter", hook.upper())
        drops = chain.get("policy") == "drop" or where in closed
        if chain.get("hook") == hook and where[0] in families and is_native and drops:
            yield where, [each for each in rules if (each["family"], each["table"]) == where[:2]]


def _nft_objects(output: str, kind: str) -> list[Any]:
    """Return the tables, chains or rules in nft's JSON output; empty if there is no output."""
    with suppress(ValueError):
        return [each[kind] for each in json.loads(output)["nftables"] if kind in each]
    return []


def _stdout_or_empty(*command: str) -> str:
    with suppress(ContainerError):  # not installed
        return run(*command, limit=20).stdout
    return ""


def _can_reach_accept(chains: _Chains, first: str) -> bool:
    reached, waiting = {first}, [first]
    while waiting:
        new = set(chains.get(waiting.pop(), ())) - reached
        reached |= new
        waiting += new
    return _ACCEPT in reached


def _evaluate_chain(
    chains: Callable[[_PacketQuery], _Chains], first: str, needed: Sequence[Traffic], uplinks: Sequence[str]
) -> tuple[frozenset[Traffic], str, bool]:
    """Evaluate the chain `first`, which drops by default.

    Return the dropped traffic, the interfaces to which the drop is limited (or ""), and whether published
    ports are certainly reachable.
    """
    dropped = frozenset(each for each in needed if not _can_reach_accept(chains(_PacketQuery(each)), first))
    if Traffic.INBOUND not in dropped and not _can_reach_accept(
        chains(_PacketQuery(Traffic.INBOUND, uplinks)), first
    ):
        return dropped | {Traffic.INBOUND}, " or ".join(uplinks), False
    return dropped, "", _can_reach_accept(chains(_PacketQuery(Traffic.INBOUND, surely=True)), first)


def iptables_blockers(
    output: str,
    needed: Sequence[Traffic],
    uplinks: Sequence[str] = (),
    *,
    doubts: bool = False,
    ipv6: bool = False,
    is_saved: bool = False,
) -> Iterator[BlockingRule]:
    """Yield a `BlockingRule` if the output of `iptables --list-rules` blocks `needed` traffic."""
    lines, closed = _iptables_reachable(output)
    if "-P FORWARD DROP" not in lines and "FORWARD" not in closed:
        return
    dropped, by, allows_inbound = _evaluate_chain(
        partial(_iptables_targets_by_chain, lines), "FORWARD", needed, uplinks
    )
    doubted = {Traffic.INBOUND} if doubts and not allows_inbound else set()
    if not dropped and not doubted:
        return
    six, for_family = ("6", " for IPv6") if ipv6 else ("", "")
    program = f"ip{six}tables"
    # Neither ufw nor Docker adds a final drop to this chain, and it may precede their own rules.
    if "FORWARD" not in closed and f"-N ufw{six}-user-forward" in lines:
        commands = ufw_allow(ipv6=ipv6)
        steps = [f"sudo {command}" for traffic, command in commands.items() if traffic in dropped | doubted]
        yield BlockingRule(f"ufw{for_family}", " && ".join([*steps, "sudo ufw reload"]), dropped, by)
    elif "FORWARD" not in closed and "-N DOCKER-USER" in lines:
        rules = [f"{program} -I DOCKER-USER {each.value}" for each in needed]
        at_start = "".join(f"ExecStartPost=-{each}\\n" for each in rules)
        # Ubuntu's Rust `install` cannot replace a file from a pipe.
        folder = "/etc/systemd/system/docker.service.d"
        kept = (
            f"sudo mkdir -p {folder} && printf '[Service]\\n{at_start}' | sudo tee {folder}/podman{six}.conf"
        )
        inserts = " && ".join(f"sudo {each}" for each in rules)
        yield BlockingRule(
            f"Docker's firewall{for_family}",
            f"{inserts} && {kept} && sudo systemctl daemon-reload",
            dropped,
            by,
        )
    else:
        command = _insert_command((f"FORWARD {each.value}" for each in needed), is_saved=is_saved, ipv6=ipv6)
        yield BlockingRule(f"{program} chain FORWARD", command, dropped, by)


def _iptables_targets_by_chain(lines: Sequence[str], query: _PacketQuery) -> _Chains:
    chains: dict[str, list[str]] = {}
    for line in lines:
        rule = re.fullmatch(r"-A (\S+)(.*) -[jg] (\S+).*", line)
        if rule is not None and (
            _iptables_always_matches(rule[2])
            if query.surely
            else _iptables_may_match(rule[1], f"{rule[2]} ", query)
        ):
            chains.setdefault(rule[1], []).append(rule[3])
    return chains


def _iptables_always_matches(matches: str) -> bool:
    """Return whether an iptables rule matches every new connection to a published port."""
    bare = re.sub(rf" {_COMMENT}| -m (comment|conntrack|state)\b", "", matches)
    for negated, option, value in re.findall(r"( !)? (\S+) ?(\S*)", bare):
        if option in ("-i", "-o"):
            holds = _interface_always_matches(value, "+", inner=option == "-o", negated=bool(negated))
        else:
            is_state = option in ("--state", "--ctstate") and not negated
            holds = is_state and not set(value.split(",")).isdisjoint(_STATES[Traffic.INBOUND])
        if not holds:
            return False
    return True


def _interface_always_matches(interface: str, wildcard: str, *, inner: bool, negated: bool) -> bool:
    """Return whether an interface condition holds for all traffic to published ports.

    `inner` means that the condition is about the container's side.
    """
    if negated:
        return (
            not _may_be_podman_interface(interface, wildcard)
            if inner
            else interface.startswith(_LOCAL_INTERFACES)
        )
    return inner and _interface_matches(interface, wildcard, "podman")


def _interface_matches(interface: str, wildcard: str, name: str) -> bool:
    """Return whether the pattern `interface`, which may end in `wildcard`, matches `name`."""
    return name.startswith(interface[:-1]) if interface.endswith(wildcard) else name == interface


def _may_be_uplink(interface: str, wildcard: str, uplinks: Sequence[str]) -> bool:
    """Return whether `interface` matches one of the `uplinks` or, if there are none, may be external."""
    if uplinks:
        return any(_interface_matches(interface, wildcard, each) for each in uplinks)
    return not interface.startswith(_LOCAL_INTERFACES)


def _iptables_may_match(chain: str, matches: str, query: _PacketQuery) -> bool:
    def value_of(option: str) -> str:
        found = re.search(rf"(?<!!) {option} (\S+) ", matches)
        return "" if found is None else found[1]

    traffic = query.traffic
    outbound, states = traffic is Traffic.OUTBOUND, value_of("--(?:ct)?state")
    inner, outer = ("-i", "-o") if outbound else ("-o", "-i")
    return not (
        not _may_be_uplink(value_of(outer) or "+", "+", query.by)
        or not _may_be_podman_interface(value_of(inner) or "+", "+")
        or (states and not any(each in states for each in _STATES[traffic]))
        or value_of("-p") in ("icmp", "ipv6-icmp", "58")
        # Podman's own rule for outbound traffic.
        or (value_of("-s") and chain.startswith(("NETAVARK", "CNI-")) and not outbound)
    )


def _may_be_podman_interface(interface: str, wildcard: str) -> bool:
    begins = interface.removesuffix(wildcard)
    return "podman" in interface or (begins != interface and "podman".startswith(begins))


def nft_blockers(
    output: str,
    uplinks: Sequence[str] = (),
    *,
    doubts: bool = False,
    families: Sequence[str] = ("ip", "inet"),
) -> Iterator[BlockingRule]:
    """Yield a `BlockingRule` per blocking chain in `nft -j list ruleset`, except iptables' FORWARD."""
    for chain, rules in _nft_dropping_chains(output, "forward", families):
        dropped, by, allows_inbound = _evaluate_chain(
            partial(_nft_targets_by_chain, rules), chain[2], tuple(Traffic), uplinks
        )
        if dropped or (doubts and not allows_inbound):
            missing = (
                'iifname "podman*" accept',
                'oifname "podman*" ct status dnat accept',
                "ct state established,related accept",
            )
            command = _nft_insert_command(chain, missing)
            yield BlockingRule(f"nftables chain {' '.join(chain)}", command, dropped, by)


def _nft_targets_by_chain(rules: Sequence[Mapping[str, Any]], query: _PacketQuery) -> _Chains:
    chains: dict[str, list[str]] = {}
    for rule in rules:
        if all(
            _nft_always_matches(each) if query.surely else _nft_may_match(each, query)
            for each in rule["expr"]
        ):
            chains.setdefault(rule["chain"], []).extend(filter(None, map(_nft_target, rule["expr"])))
    return chains


def _nft_always_matches(statement: Mapping[str, Any]) -> bool:
    """Return whether an nft statement matches every new connection to a published port."""
    match statement.get("match"):
        case {"op": "==" | "in", "left": {"ct": {"key": "state" | "status"}}, "right": states}:
            return any(f'"{each.lower()}"' in json.dumps(states) for each in _STATES[Traffic.INBOUND])
        case {"op": op, "left": {"meta": {"key": "iifname" | "oifname" as side}}, "right": str(interface)}:
            return _interface_always_matches(interface, "*", inner=side == "oifname", negated=op == "!=")
    return statement.keys() <= {"accept", "jump", "goto", "counter", "log"}


def _nft_may_match(statement: Mapping[str, Any], query: _PacketQuery) -> bool:
    """Return whether an nft statement may match the queried traffic."""
    traffic = query.traffic
    inner = "iif" if traffic is Traffic.OUTBOUND else "oif"
    match statement.get("match") or statement.get("vmap"):
        case {"op": "!="}:
            return True
        case {"left": {"ct": {"key": "state"}}, "right": states} | {
            "key": {"ct": {"key": "state"}},
            "data": states,
        }:
            return _STATES[traffic][0].lower() in json.dumps(states) or "jump" in json.dumps(states)
        case {"left": {"ct": {"key": "status"}}, "right": "dnat"}:
            return traffic is Traffic.INBOUND
        case {
            "left": {"meta": {"key": "iifname" | "iif" | "oifname" | "oif" as side}},
            "right": str(interface),
        }:
            if side.startswith(inner):
                return _may_be_podman_interface(interface, "*")
            # `@name` is a set, whose members are not evaluated.
            return interface.startswith("@") or _may_be_uplink(interface, "*", query.by)
        case {"right": "icmp" | "ipv6-icmp"} | {"left": {"payload": {"protocol": "icmp" | "icmpv6"}}}:
            return False
    return True


def _nft_target(statement: Mapping[str, Any]) -> str:
    """Return an nft statement's target chain, `_ACCEPT` if it may accept, or an empty string."""
    match statement:
        case {"jump": {"target": str(chain)}} | {"goto": {"target": str(chain)}}:
            return chain
        case {"accept": _} | {"vmap": _} | {"queue": _}:
            return _ACCEPT
    return ""
