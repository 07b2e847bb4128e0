"""Gives a recreated container its previous address, as Docker does.

podman allocates the next free address, but programs such as nginx resolve names only at start. The address is
remembered rather than chosen, because a chosen address may be in use or never have been freed. The MAC
address is kept too, or peers would send to the old MAC for half a minute.

The bridge's MAC address is also fixed, because Linux otherwise uses the lowest MAC among the containers. udev
and netavark 1.9 or later do this themselves, but Debian 12 under LXC has neither.
"""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.host.runtimes.unit_text import optional_shell_command

LAST_ADDRESS = "$LAST_ADDRESS"
"""The address options for `podman run`. systemd expands an empty variable to no argument."""
_FOLDER = "/run/gitmesh/addresses"
"""The saved addresses. A reboot clears them, and all peers then resolve names again."""
NET_ADDR_SET = 3
"""The kernel's `addr_assign_type` for an explicitly set MAC address."""
_OPTIONS = (
    "{{range .NetworkSettings.Networks}}{{if .IPAddress}}"
    "--ip={{.IPAddress}} --mac-address={{.MacAddress}}{{end}}{{end}}"
)


def stable_address_lines(podman: str, container: str, network: str) -> Iterator[tuple[str, str]]:
    """Yield the service lines that save and reuse the address. They must precede the stop lines."""
    file = f"{_FOLDER}/{container}"
    save_address = (
        f"it=$({podman} container inspect --format='{_OPTIONS}' {container} 2>/dev/null); "
        f'test -z "$it" || {{ mkdir -p {_FOLDER} && echo "LAST_ADDRESS=$it" >{file}; }}'
    )
    yield "Environment", "LAST_ADDRESS="  # systemd warns about an unset variable; the file overrides this
    yield "EnvironmentFile", f"-{file}"
    yield "ExecStartPost", optional_shell_command(save_address)
    fix_bridge = (
        f"it=$({podman} network inspect --format='{{{{.NetworkInterface}}}}' {network}) && "
        "cd /sys/class/net/$it && "
        f"{{ grep -qx {NET_ADDR_SET} addr_assign_type || ip link set dev $it address $(cat address); }}"
    )
    yield "ExecStartPost", optional_shell_command(fix_bridge)
    # The container may have started without these lines, before it had a peer.
    yield "ExecStop", optional_shell_command(f"test -e {file} || {{ {save_address}; }}")
    # podman exits with these codes if the address is unavailable. The retry then takes any address.
    yield "ExecStopPost", optional_shell_command(f"case $EXIT_STATUS in 125|126) rm -f {file};; esac")


def forget_addresses_command(network: str) -> str:
    """Return a shell command that deletes saved addresses, as a new network may get another subnet."""
    return f"rm -f {_FOLDER}/{network}.*"
