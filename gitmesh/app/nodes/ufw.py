"""The rules that a node needs if ufw is enabled."""

from __future__ import annotations

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.host.node.firewall import UFW_ALLOW_DNS, Traffic, ufw_allow
from gitmesh.host.node.wireguard import INTERFACE

UFW_IS_ENABLED = "LC_ALL=C ufw status | grep -qx 'Status: active'"
"""A shell test. ufw's systemd unit is active even if the firewall is disabled, which is Ubuntu's default."""
UFW_LACKS_IPV6_RULE = (
    f"grep -qx -- '-A ufw-after-forward {Traffic.INBOUND.value}' /etc/ufw/after.rules"
    " && grep -q '^[*]filter' /etc/ufw/after6.rules && ! grep -q podman /etc/ufw/after6.rules"
    f" && {UFW_IS_ENABLED}"
)
"""A shell test for ufw as configured for gitmesh 0.3.0, which published ports only on IPv4."""


def has_ufw(host: str) -> bool:
    """Return whether ufw is known to be enabled on `host`."""
    try:
        output = ShellStep(host, f"{UFW_IS_ENABLED} && echo enabled").run()
    except CommandError:
        return False
    return "enabled" in output.splitlines()


def ufw_step(host: str, wireguard_port: int | None) -> ShellStep:
    """Return the step that adds the rules. They come last, so the administrator's own rules still apply."""
    # Imported late because the transfer code is slow to load.
    from gitmesh.host.data.drivers.rsync import PORTS

    # The IPv6 rule is added in any case, so that a later commit can enable IPv6.
    commands = [UFW_ALLOW_DNS, *ufw_allow().values(), ufw_allow(ipv6=True)[Traffic.INBOUND]]
    traffic = "connections from containers and to their published ports, such as 80 and 443"
    if wireguard_port is not None:
        commands.append(f"ufw allow {wireguard_port}/udp")
        commands.append(f"ufw allow in on {INTERFACE} to any port {PORTS[0]}:{PORTS[-1]} proto tcp")
        traffic = f"WireGuard, and {traffic}"
    return ShellStep(host, "\n".join([*commands, "ufw reload"]), purpose=f"Allow in ufw: {traffic}.")


def ufw_ipv6_step(route: Route) -> ShellStep:
    """Return the step that adds the IPv6 rule without `ufw reload`, which would briefly drop packets."""
    # The chain is missing if ufw does not manage IPv6.
    activate = f"ip6tables --wait -A ufw6-after-forward {Traffic.INBOUND.value} || true"
    save = ufw_allow(ipv6=True)[Traffic.INBOUND]
    return ShellStep(route, f"{activate}\n{save}", purpose="Extend ufw's rule for published ports to IPv6.")
