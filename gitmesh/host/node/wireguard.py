"""The node's end of the mesh's WireGuard: its key, the two files that bring it up at a boot, its handshakes.

The glance of such a node imports this module, so it imports little.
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
_KEEPALIVE = 25
"""Seconds; a NAT forgets a silent sender after 30. Every node does so, and none has to know who is behind
one."""
_STALE = 200
"""Seconds. Peers that hear each other shake hands every two minutes, and a session ends after three."""

# wg-quick's own unit comes after network-online.target, beside the containers that publish at its address.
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
    """The Debian package that this machine lacks for it."""
    if not shutil.which("wg-quick"):
        return "wireguard-tools"
    if Path("/sys/module/wireguard").exists() or shutil.which("wireguard-go"):
        return None
    in_kernel = shutil.which("modprobe") and not run("modprobe", "--dry-run", "wireguard").returncode
    return None if in_kernel else "wireguard-go"


def make_key(root: RootDir) -> str:
    """The public half of the node's key, which is made where there is none. Raises OSError, and
    `ContainerError` where the file holds no key."""
    import nacl.public

    if not root.exists(KEY_FILE):
        root.write(KEY_FILE, base64.b64encode(bytes(nacl.public.PrivateKey.generate())) + b"\n", 0o600)
    private = nacl.public.PrivateKey(base64.b64decode(_private_key(root)))
    return base64.b64encode(bytes(private.public_key)).decode()


def _private_key(root: RootDir) -> str:
    text = root.read(KEY_FILE).decode(errors="replace").strip()
    if not re.fullmatch(KEY, text):
        raise ContainerError(
            f"/{KEY_FILE} does not contain a valid key; remove the file, pull, and run `gitmesh enrol "
            "--renew`"
        )
    return text


def config_text(address: str, spec: WireGuardSpec, private_key: str) -> str:
    """What wg-quick reads. Raises `ContainerError` for what is no key, address or endpoint: wg-quick runs
    lines of it, and no policy of the node would have seen them.

    Endpoints are set beside the peers, in the background. So a name that is not found keeps nothing else from
    coming up, and `wg syncconf` does not forget where a peer behind a NAT really is."""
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
        peers.append(f"PersistentKeepalive = {_KEEPALIVE}")
    return WIREGUARD_HEADER + "\n".join([*lines, *peers, ""])


def bring_up(root: RootDir, address: str, spec: WireGuardSpec, now: int) -> bool:
    """Make the interface what is declared, without cutting a tunnel that stays; whether anything had to be
    done. Below `--root` the files alone are written. Raises `ContainerError` and OSError."""
    public = make_key(root)
    config = root.update(CONFIG, config_text(address, spec, _private_key(root)).encode(), 0o600)
    unit = root.update(UNIT, _UNIT.encode())
    if not has_systemd(root.path):
        return config or unit
    if unit or not root.exists(f"etc/systemd/system/multi-user.target.wants/{SERVICE}"):
        systemctl("enable", SERVICE)
    # Held against what runs, and not against the file: a pull may have ended between the two.
    up = f" {address}/{PREFIX}" in run("ip", "-brief", "address", "show", "up", "dev", INTERFACE).stdout
    if not up and (package := missing_package()):
        raise ContainerError(f"a package is missing: apt-get install {package}")
    verb = "restart" if not up else None if _is_as_declared(public, spec) else "reload"
    if verb is not None:
        systemctl(verb, SERVICE)
    _call_silent_peers(spec, now)
    return config or unit or verb is not None


def _shown(what: str) -> list[list[str]]:
    """The words of each line that `wg show` says; none where there is no interface."""
    return [line.split() for line in run("wg", "show", INTERFACE, what).stdout.splitlines()]


def _is_as_declared(public: str, spec: WireGuardSpec) -> bool:
    peers = sorted([each.key, f"{each.address}/32"] for each in spec.peers.values())
    own = _shown("public-key") + _shown("listen-port")
    return own == [[public], [str(spec.port)]] and sorted(_shown("allowed-ips")) == peers


def _call_silent_peers(spec: WireGuardSpec, now: int) -> None:
    """Try them at their endpoints: one is new, has moved, or its name leads elsewhere by now."""
    heard = heard_peers(now) or ()
    for peer in spec.peers.values():
        if peer.endpoint is not None and peer.key not in heard:
            # A name that is not found leaves the peer silent, and that is told.
            once = ("env", "WG_ENDPOINT_RESOLUTION_RETRIES=0", "timeout", "5")
            run(*once, "wg", "set", INTERFACE, "peer", peer.key, "endpoint", peer.endpoint)


def heard_peers(now: int) -> tuple[str, ...] | None:
    """The keys of the peers with a handshake that still counts, sorted; None where there is no interface."""
    try:
        done = run("wg", "show", INTERFACE, "latest-handshakes")
    except ContainerError:
        return None
    times = (line.split() for line in done.stdout.splitlines())
    return None if done.returncode else tuple(sorted(key for key, at in times if now - int(at) < _STALE))


def silent_tunnels(node: str, spec: WireGuardSpec, heard: tuple[str, ...]) -> Iterator[Condition]:
    """A condition for each peer that is not `heard`, with what has to be open for it."""
    for name, peer in spec.peers.items():
        if peer.key not in heard:
            way = (
                f"give {node} an endpoint, because {name} has none, and allow inbound UDP port {spec.port} "
                "at that endpoint"
                if peer.endpoint is None
                else f"allow inbound UDP port {port_of(peer.endpoint)} in the firewall of "
                f"{peer.endpoint.rpartition(':')[0]}, or port {spec.port} in the firewall of {node}"
            )
            message = (
                f"has no WireGuard handshake with {name}; if this persists after both nodes have pulled, "
                f"{way}"
            )
            yield Condition(node, Reason.TUNNEL_SILENT, message, on=name)


def own_files(root: RootDir) -> list[str]:
    """Those of the two files that are there, and were not handed over."""
    return [each for each in (CONFIG, UNIT) if _is_own(root, each)]


def _is_own(root: RootDir, path: str) -> bool:
    try:
        return root.read(path).startswith(WIREGUARD_HEADER.encode())
    except OSError:  # not there, or behind a link of the machine's owner, through which nothing is written
        return False


def take_down(root: RootDir) -> bool:
    """End the interface and remove its files; whether there were any. The key stays. Raises OSError."""
    files = own_files(root)
    if files and has_systemd(root.path):
        run("systemctl", "disable", "--now", SERVICE)
        run("ip", "link", "delete", INTERFACE)  # where one of the files was gone
    for each in files:
        root.remove(each)
    return bool(files)


def hand_over(root: RootDir) -> None:
    """Leave the interface to the machine's owner, with the peers of today. Raises OSError."""
    for each in own_files(root):
        root.write(
            each, root.read(each).removeprefix(WIREGUARD_HEADER.encode()), 0o600 if each == CONFIG else 0o644
        )
