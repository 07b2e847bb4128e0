"""Install the service with which the edge's former node forwards its ports."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from msgspec import DecodeError
from msgspec.json import decode, encode

from gitmesh.core.model.relay import RelaySpec
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError, has_systemd, run, systemctl
from gitmesh.host.runtimes.unit_text import quote_command, unit_text
from gitmesh.host.runtimes.units import ETC_UNITS, description_lines

RELAY_SERVICE = "gitmesh-relay.service"
RELAY_RUNNING = "/run/gitmesh-relay"
"""A directory that systemd removes when the relay exits, which the glance notices."""
_UNIT = f"{ETC_UNITS}/{RELAY_SERVICE}"
_SCRIPT = "usr/local/libexec/gitmesh-relay"
_INSTALLED = f"{_SCRIPT}.json"
_STARTED = "run/gitmesh/relay"
"""A copy of the unit that a pull last started."""


def relay_command(root: RootDir, relays: Sequence[RelaySpec]) -> list[str]:
    return [str(Path(sys.executable).resolve()), "-I", str(root.path / _SCRIPT), encode(relays).decode()]


def installed_relays(root: RootDir) -> tuple[RelaySpec, ...]:
    """Return what the node forwards now. Raises OSError."""
    try:
        return decode(root.read_if_there(_INSTALLED) or b"[]", type=tuple[RelaySpec, ...])
    except DecodeError as error:
        raise OSError(f"/{_INSTALLED} is damaged: {error}") from None


def install_relay(root: RootDir, relays: Sequence[RelaySpec]) -> None:
    """Forward exactly `relays`, now and after each boot. Raises OSError and `ContainerError`."""
    if not relays:
        _remove_relay(root)
        return
    service = (
        ("Type", "notify"),  # so that the start fails if a port is taken
        ("RuntimeDirectory", Path(RELAY_RUNNING).name),
        ("ExecStart", quote_command(relay_command(root, relays))),
        ("Restart", "always"),
        ("RestartSec", "1"),
        ("DynamicUser", "yes"),
        ("AmbientCapabilities", "CAP_NET_BIND_SERVICE"),
        ("CapabilityBoundingSet", "CAP_NET_BIND_SERVICE"),
        ("LimitNOFILE", "65536"),
    )
    unit = (*description_lines("forwards visitors to the edge's new node"), ("StartLimitIntervalSec", "0"))
    install = (("WantedBy", "multi-user.target"),)
    text = unit_text({"Unit": unit, "Service": service, "Install": install}).encode()
    root.update(_SCRIPT, Path(__file__).with_name("relay_server.py").read_bytes())
    root.update(_INSTALLED, encode(relays))
    root.update(_UNIT, text)
    if not has_systemd(root.path):
        return
    if root.read_if_there(_STARTED) != text:
        systemctl("enable", RELAY_SERVICE)  # this also reloads the unit
        systemctl("stop", RELAY_SERVICE)
        root.write(_STARTED, text)
    if run("systemctl", "start", RELAY_SERVICE).returncode:
        ports = " or ".join(str(each.port) for each in relays)
        raise ContainerError(f"another program may use port {ports}; see: journalctl -u {RELAY_SERVICE}")


def _remove_relay(root: RootDir) -> None:
    if not root.exists(_SCRIPT):
        return
    root.remove(_STARTED)
    if has_systemd(root.path):
        run("systemctl", "disable", "--now", RELAY_SERVICE)
    root.remove(_UNIT)
    root.remove(_INSTALLED)
    root.remove(_SCRIPT)
