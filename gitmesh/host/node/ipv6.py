"""The machine's IPv6 addresses. The glance uses this module, so keep its imports light."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import IPv6Address
from pathlib import Path

CONNECT_SCRIPT = "usr/local/libexec/gitmesh-connect-ipv6"
"""The script that gives a container IPv6. It exists only while the node publishes a port on IPv6."""
SETTINGS = "/proc/sys/net/ipv6/conf"
PRINT_PUBLIC_ADDRESS = (
    "ip -6 route show default | grep -q ^default && "
    "! { grep -qs ^ENABLED=yes /etc/ufw/ufw.conf && grep -qs ^IPV6=no /etc/default/ufw; } && "
    "ip -6 address show to 2000::/3 | grep -v 'temporary\\|deprecated\\|dadfailed' | "
    r"sed -n 's,.*inet6 \([^/ ]*\).*,ipv6 \1,p'"
)
"""A shell command that prints `ipv6 ADDRESS` for each address that suits an AAAA record.

With `IPV6=no`, ufw drops all IPv6 traffic.
"""


def public_address_in(output: str) -> str:
    """Return the first address that `PRINT_PUBLIC_ADDRESS` printed, or ""."""
    return next((line.removeprefix("ipv6 ") for line in output.splitlines() if line.startswith("ipv6 ")), "")


def routable_addresses(process: int | str = "self") -> dict[IPv6Address, str]:
    """Return the interface of each address of global scope in the network namespace of `process`."""
    found = {}
    with suppress(OSError):  # the kernel has no IPv6, or the process has exited
        for line in Path(f"/proc/{process}/net/if_inet6").read_text(errors="replace").splitlines():
            address, _, _, scope, _, interface = line.split()
            if scope == "00":
                found[IPv6Address(int(address, 16))] = interface
    return found


def forwards(interface: str) -> bool:
    """Return the forwarding setting of an interface, `all` or `default`."""
    with suppress(OSError):
        return Path(SETTINGS, interface, "forwarding").read_text().strip() != "0"
    return False
