"""The script that loads the table in one transaction, without gitmesh.

podman names a bridge when it creates the network, so only the script can complete the rules.
"""

from __future__ import annotations

from pathlib import Path

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.runtimes import dual_stack
from gitmesh.host.runtimes.guard.isolation_rules import IsolationRules
from gitmesh.host.runtimes.guard.port_rules import port_chains, usable_ports
from gitmesh.host.runtimes.nat_rules import GUARD_TABLE
from gitmesh.host.runtimes.traffic_switch import RESTORE_SWITCHES
from gitmesh.host.runtimes.units import PODMAN, MeshOwner

RULES = "run/gitmesh-guard.nft"
BRIDGES = f"{RULES}.bridges"
"""The name and bridge of each of the mesh's networks, as of the loaded rules."""
LISTING = f"{RULES}.loaded"
"""The output of `LIST_RULES` just after the rules were loaded."""
LIST_RULES = ("nft", "--stateless", "--terse", "list", "table", "inet", GUARD_TABLE)
"""Lists the rules without the connections that they have recorded."""
_SCRIPT = """\
#!/bin/sh
# Written by gitmesh. Closes private ports, and isolates the mesh's services.
set -e
exec 9>/{rules}.lock
flock 9
networks=$({podman} network ls --format '{{{{.Name}}}} {{{{.NetworkInterface}}}} {{{{.Labels}}}}' 9>&-)
# A declared service also uses an existing network that lacks the label.
echo "$networks" | awk -v declared=' {declared} ' '
  NF > 1 && index(declared, " " $1 " ") || index($1, "{mesh}.") == 1 && /gitmesh[.]mesh/ {{ print $1, $2 }}
' >/{bridges}.new
mesh_bridges='' same_bridge=''
while read -r _ it; do
  mesh_bridges="$mesh_bridges\\"$it\\", " same_bridge="$same_bridge\\"$it\\" . \\"$it\\", "
done </{bridges}.new
# A flush keeps the blocked connections. They are stored by bridge, and podman reuses a bridge's name.
clear=flush
if grep -qsvxFf /{bridges}.new /{bridges}; then clear=delete; fi
awk -F '[<>]' '
  BEGIN {{ while ((getline <"/{bridges}.new") > 0) {{ split($0, it, " "); bridge[it[1]] = it[2] }} }}
  NF == 3 {{ $0 = $1 ($2 in bridge ? bridge[$2] : "none" NR) $3 }}
  {{ print }}
' >/{rules}.new <<END
table inet {table}
$clear table inet {table}
table inet {table} {{
{chains}}}
END
nft -f /{rules}.new
mv /{rules}.new /{rules}
mv /{bridges}.new /{bridges}
{list_rules} >/{listing} || true
"""


def needs_guard(declaration: Declaration) -> bool:
    """Return whether the node has any traffic to filter or switch."""
    specs = declaration.assignments.values()
    return (
        declaration.isolation is not None
        or declaration.wireguard is not None
        or any(any(usable_ports(spec)) for spec in specs)
        or has_ipv6(declaration)
        or _has_switches(declaration)
    )


def guard_script(declaration: Declaration, podman: str = PODMAN) -> str:
    """Raises OSError if a guarded port's host name does not resolve."""
    tunnel = None if declaration.wireguard is None else declaration.address
    owner = MeshOwner(declaration.mesh, declaration.name)
    chains = port_chains(owner, declaration.assignments, tunnel)
    if declaration.isolation is not None:
        chains += IsolationRules(declaration).text()
    if has_ipv6(declaration):
        chains += dual_stack.GUARD_CHAINS
    script = _SCRIPT.format(
        mesh=declaration.name,
        declared=" ".join(map(owner.unit, declaration.assignments)),
        podman=podman,
        rules=RULES,
        bridges=BRIDGES,
        list_rules=" ".join(LIST_RULES),
        listing=LISTING,
        table=GUARD_TABLE,
        chains=chains,
    )
    return script + RESTORE_SWITCHES if _has_switches(declaration) else script


def has_ipv6(declaration: Declaration) -> bool:
    # A service that is paused or held may still use IPv6 after the declaration has dropped it.
    is_forwarding = Path("/", dual_stack.OWNS_FORWARDING).exists()
    return is_forwarding or dual_stack.any_needs_ipv6(declaration.assignments.values())


def _has_switches(declaration: Declaration) -> bool:
    specs = declaration.assignments.values()
    return any(each.starts_first for spec in specs for each in spec.containers.values())
