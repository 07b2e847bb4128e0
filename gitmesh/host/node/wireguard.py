"""Manage the node's WireGuard key, configuration, systemd unit and handshakes.

The glance uses this module, so keep its imports light.
"""

from __future__ import annotations

import base64
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.frozen_text import WIREGUARD_HEADER
from gitmesh.core.model.wireguard import KEY, PREFIX, WireGuardSpec, is_endpoint, network_of, port_of
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import ETC
from gitmesh.host.node.programs import ContainerError, has_systemd, run, systemctl

INTERFACE = "gitmesh"
SERVICE = "gitmesh-wireguard.service"
KEY_FILE = f"{ETC}/keys/wireguard"
CONFIG = f"etc/wireguard/{INTERFACE}.conf"
UNIT = f"etc/systemd/system/{SERVICE}"
_KEEPALIVE_SECONDS = 25
"""A NAT drops idle mappings after 30 seconds. Every node sends keepalives, so none needs to know which nodes
are behind a NAT."""
_STALE_SECONDS = 200
"""Connected peers handshake every two minutes, and a session expires after three."""

# The stock wg-quick unit starts after network-online.target, racing containers that bind to its address.
_UNIT = f"""\
{WIREGUARD_HEADER}[Unit]
Description=WireGuard between the nodes of the mesh
After=network.target
Before=network-online.target

[Service]
Type=oneshot
RemainAfterExit=yes
Environment=WG_ENDPOINT_RESOLUTION_RETRIES=infinity
ExecStart=wg-quick up {INTERFACE}
ExecReload=bash -c 'wg syncconf {INTERFACE} <(wg-quick strip {INTERFACE})'
ExecStop=-wg-quick down {INTERFACE}

[Install]
WantedBy=multi-user.target
"""


def missing_package() -> str | None:
    """Return the Debian package that must be installed for WireGuard, or None."""
    if not shutil.which("wg-quick"):
        return "wireguard-tools"
    if Path("/sys/module/wireguard").exists() or shutil.which("wireguard-go"):
        return None
    in_kernel = shutil.which("modprobe") and not run("modprobe", "--dry-run", "wireguard").returncode
    return None if in_kernel else "wireguard-go"


def ensure_key(root: RootDir) -> str:
    """Return the node's public WireGuard key, generating the private key if it is missing.

    Raises OSError, and `ContainerError` if the key file is invalid.
    """
    import nacl.public

    if not root.exists(KEY_FILE):
        root.write(KEY_FILE, base64.b64encode(bytes(nacl.public.PrivateKey.generate())) + b"\n", 0o600)
    private = nacl.public.PrivateKey(base64.b64decode(_read_private_key(root)))
    return base64.b64encode(bytes(private.public_key)).decode()


def _read_private_key(root: RootDir) -> str:
    text = root.read(KEY_FILE).decode(errors="replace").strip()
    if not re.fullmatch(KEY, text):
        raise ContainerError(
            f"/{KEY_FILE} does not contain a valid key; remove the file, pull, and run `gitmesh enrol "
            "--renew`"
        )
    return text


def config_text(address: str, spec: WireGuardSpec, private_key: str) -> str:
    """Return the wg-quick configuration.

    Raises `ContainerError` for an invalid key, address or endpoint, because wg-quick executes lines of this
    file outside the node's policy. Endpoints are set in the background, so an unresolvable name blocks no
    other peer and `wg syncconf` keeps the learned address of a peer behind a NAT.
    """
    network = network_of(address)
    if network is None:
        raise ContainerError("the node's address is not a private IPv4 address")
    lines = ["[Interface]", f"Address = {address}/{PREFIX}", f"ListenPort = {spec.port}"]
    lines.append(f"PrivateKey = {private_key}")
    peers = []
    for name, peer in spec.peers.items():
        named = re.fullmatch(r"[a-z0-9-]+", name) and re.fullmatch(KEY, peer.key)
        placed = network_of(peer.address) == network and (peer.endpoint is None or is_endpoint(peer.endpoint))
        if not (named and placed):
            raise ContainerError(f"peer {name!r} has an invalid name, key, address or endpoint")
        if peer.endpoint is not None:
            lines.append(f"PostUp = wg set %i peer {peer.key} endpoint '{peer.endpoint}' &")
        peers += ["", f"# {name}", "[Peer]", f"PublicKey = {peer.key}", f"AllowedIPs = {peer.address}/32"]
        peers.append(f"PersistentKeepalive = {_KEEPALIVE_SECONDS}")
    return WIREGUARD_HEADER + "\n".join([*lines, *peers, ""])


def bring_up(root: RootDir, address: str, spec: WireGuardSpec, now: int) -> bool:
    """Configure the interface without interrupting unchanged tunnels; return whether anything changed.

    A simulated node only writes the files. Raises `ContainerError` and OSError.
    """
    public = ensure_key(root)
    config = root.update(CONFIG, config_text(address, spec, _read_private_key(root)).encode(), 0o600)
    unit = root.update(UNIT, _UNIT.encode())
    if not has_systemd(root.path):
        return config or unit
    if unit or not root.exists(f"etc/systemd/system/multi-user.target.wants/{SERVICE}"):
        systemctl("enable", SERVICE)
    # Compare with the live interface, because a pull may have been killed after writing the file.
    up = f" {address}/{PREFIX}" in run("ip", "-brief", "address", "show", "up", "dev", INTERFACE).stdout
    if not up and (package := missing_package()):
        raise ContainerError(f"a package is missing: apt-get install {package}")
    verb = "restart" if not up else None if _interface_matches_spec(public, spec) else "reload"
    if verb is not None:
        systemctl(verb, SERVICE)
    _refresh_endpoints(spec, now)
    return config or unit or verb is not None


def _wg_show(field: str) -> list[list[str]]:
    """Return the words of each line of `wg show` for `field`; empty without an interface."""
    return [line.split() for line in run("wg", "show", INTERFACE, field).stdout.splitlines()]


def _interface_matches_spec(public: str, spec: WireGuardSpec) -> bool:
    peers = sorted([each.key, f"{each.address}/32"] for each in spec.peers.values())
    own = _wg_show("public-key") + _wg_show("listen-port")
    return own == [[public], [str(spec.port)]] and sorted(_wg_show("allowed-ips")) == peers


def _refresh_endpoints(spec: WireGuardSpec, now: int) -> None:
    """Set the endpoint of each unresponsive peer again, since it may be new or have a new address."""
    connected = connected_peers(now) or ()
    for peer in spec.peers.values():
        if peer.endpoint is not None and peer.key not in connected:
            # If the name does not resolve, the peer is reported as unresponsive.
            once = ("env", "WG_ENDPOINT_RESOLUTION_RETRIES=0", "timeout", "5")
            run(*once, "wg", "set", INTERFACE, "peer", peer.key, "endpoint", peer.endpoint)


def connected_peers(now: int) -> tuple[str, ...] | None:
    """Return the sorted keys of peers with a recent handshake, or None without an interface."""
    try:
        done = run("wg", "show", INTERFACE, "latest-handshakes")
    except ContainerError:
        return None
    times = (line.split() for line in done.stdout.splitlines())
    return (
        None if done.returncode else tuple(sorted(key for key, at in times if now - int(at) < _STALE_SECONDS))
    )


def tunnel_conditions(node: str, spec: WireGuardSpec, connected: tuple[str, ...]) -> Iterator[Condition]:
    """Yield a condition with firewall advice for each peer that is not `connected`."""
    for name, peer in spec.peers.items():
        if peer.key not in connected:
            fix = (
                f"give {node} an endpoint, because {name} has none, and allow inbound UDP port {spec.port} "
                "at that endpoint"
                if peer.endpoint is None
                else f"allow inbound UDP port {port_of(peer.endpoint)} in the firewall of "
                f"{peer.endpoint.rpartition(':')[0]}, or port {spec.port} in the firewall of {node}"
            )
            message = (
                f"has no WireGuard handshake with {name}; if this persists after both nodes have pulled, "
                f"{fix}"
            )
            yield Condition(node, Reason.TUNNEL_SILENT, message, on=name)


def managed_files(root: RootDir) -> list[str]:
    """Return the WireGuard configuration and unit files that gitmesh still manages."""
    return [each for each in (CONFIG, UNIT) if _is_managed_file(root, each)]


def _is_managed_file(root: RootDir, path: str) -> bool:
    try:
        return root.read(path).startswith(WIREGUARD_HEADER.encode())
    except OSError:  # missing, or behind an administrator's symlink, which gitmesh never follows
        return False


def take_down(root: RootDir) -> bool:
    """Remove the interface and its files, but not the key. Return whether files existed. Raises OSError."""
    files = managed_files(root)
    if files and has_systemd(root.path):
        run("systemctl", "disable", "--now", SERVICE)
        run("ip", "link", "delete", INTERFACE)  # in case one of the files was missing
    for each in files:
        root.remove(each)
    return bool(files)


def keep_until_reboot(root: RootDir) -> None:
    """Remove the interface's files, but leave it up. Raises OSError."""
    files = managed_files(root)
    if files and has_systemd(root.path):
        run("systemctl", "disable", SERVICE)
    for each in files:
        root.remove(each)


def stop_managing(root: RootDir) -> None:
    """Remove gitmesh's header from the WireGuard files, leaving the interface up. Raises OSError."""
    for each in managed_files(root):
        root.write(
            each, root.read(each).removeprefix(WIREGUARD_HEADER.encode()), 0o600 if each == CONFIG else 0o644
        )
