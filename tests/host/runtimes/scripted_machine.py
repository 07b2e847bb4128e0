"""Stand-ins for systemd, podman and nft that record the programs which the podman runtime starts.

They show how much work a pull does. The booted tests show that the real programs behave like this.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import Health, HealthState
from gitmesh.fsops import RootDir
from gitmesh.host.node import polling, programs
from gitmesh.host.runtimes import traffic_switch
from gitmesh.host.runtimes.guard import install
from gitmesh.host.runtimes.guard.script import BRIDGES, LISTING
from gitmesh.host.runtimes.nat_rules import GUARD_TABLE
from gitmesh.host.runtimes.podman import health_prober
from gitmesh.host.runtimes.podman import state as podman_state
from gitmesh.host.runtimes.units import QUADLETS, UNITS

NETWORK, ADDRESS = "hellas.app", "10.89.0.2"
RELOAD, GUARD, SWITCH = "reload", "guard", "switch"


class ScriptedMachine:
    """A machine with one network. `events` lists its reloads, scripts, starts and stops."""

    def __init__(self, root: RootDir, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root = root
        self.events: list[str] = []
        self.commands: list[tuple[str, ...]] = []
        self.containers: dict[str, dict[str, str]] = {}
        self.tables: dict[str, str] = {}
        self.loads_on_demand = True
        self.slept = 0.0
        self.start_seconds = self.drain_seconds = 0.0
        self.started_at = 0
        self._healthy_at = self._drained_at = 0.0
        monkeypatch.setattr(programs, "subprocess", Mock(run=self._run))
        monkeypatch.setattr(polling, "time", Mock(sleep=self._sleep, monotonic=lambda: self.slept))
        monkeypatch.setattr("shutil.which", lambda name: name)
        monkeypatch.setattr(install, "has_systemd", lambda _: True)
        monkeypatch.setattr(podman_state, "has_name_server", lambda: False)
        monkeypatch.setattr("gitmesh.host.runtimes.podman.network_repair.firewall_drops", lambda *_: ())
        monkeypatch.setattr(health_prober, "probe", self._probe)
        monkeypatch.setattr(health_prober, "probe_site", lambda *_, **__: PageResponse(200))
        monkeypatch.setattr(
            traffic_switch, "has_inbound_connections", lambda _: self.slept < self._drained_at
        )

    def _sleep(self, seconds: float) -> None:
        self.slept += seconds

    def _probe(self, *_: object) -> Health:
        return Health(HealthState.HEALTHY if self.slept >= self._healthy_at else HealthState.UNHEALTHY)

    def _run(self, command: tuple[str, ...], **_: object) -> subprocess.CompletedProcess[str]:
        self.commands.append(command)
        output = ""
        match command:
            case "systemctl", "daemon-reload":
                self.events.append(RELOAD)
            case "systemctl", "show", "--property=LoadState,NeedDaemonReload", _:
                output = f"LoadState={'loaded' if self.loads_on_demand else 'not-found'}\nNeedDaemonReload=no"
            case "systemctl", "show", "--property=ActiveState,Job", _:
                output = "ActiveState=inactive"
            case "systemctl", "start", "--no-block", job:
                self.events.append("job")
                self.root.write(f"var/lib/gitmesh/succeeded-jobs/{job}", b"")
            case "systemctl", "start", unit:
                self._start(unit.removesuffix(".service"))
            case "systemctl", "stop", unit if self.containers.pop(unit.removesuffix(".service"), None):
                self.events.append(f"stop {unit.split('.')[2]}")
            case "podman", "ps", "--all", _, "--format=json":
                output = json.dumps([self._listed(name) for name in self.containers])
            case "podman", "container", "inspect", *names:
                settings = {"Networks": {NETWORK: {"IPAddress": ADDRESS, "Gateway": ""}}}
                output = json.dumps(
                    [{"Id": each, "Config": {}, "NetworkSettings": settings} for each in names]
                )
            case "podman", "image", "inspect", *_:
                output = "[]"
            case "podman", "network", "inspect", *_:
                output = "podman1\n"
            case "nft", *_, "inet", table:
                output = self.tables.get(table, "")
            case "sh", script, "up", container:
                self.events.append(SWITCH)
                output = self._switch(script, container)
            case "sh", _:
                self.events.append(GUARD)
                self.tables[GUARD_TABLE] = "accept"
                self.root.write(LISTING, b"accept")
                self.root.write(BRIDGES, f"{NETWORK} podman1\n".encode())
        return subprocess.CompletedProcess(command, 0, output, "")

    def _start(self, name: str) -> None:
        self.events.append(f"start {name.split('.')[2]}")
        unit = self.root.read_if_there(f"{UNITS}/{name}.service") or self.root.read(
            f"{QUADLETS}/{name}.container"
        )
        self.containers[name] = dict(re.findall(r"(gitmesh\.\w+)=([\w@-]+)", unit.decode()))
        self._healthy_at = self.slept + self.start_seconds
        for script in re.findall(r"(\S+\.switch) up", unit.decode()):
            self._switch(script, name)

    def _listed(self, name: str) -> dict[str, object]:
        state = {"State": "running", "Status": "Up", "Pid": os.getpid(), "StartedAt": self.started_at}
        return {"Id": name, "Names": [name], "Labels": self.containers[name], **state}

    def _switch(self, script: str, container: str) -> str:
        text, table = self.root.read(script), f"gitmesh.{NETWORK}.{Path(script).stem}"
        listing = f"{container} {ADDRESS}\n"
        if f"= {container} ".encode() not in text or self.tables.get(table) == listing:
            return ""
        self.tables[table], self._drained_at = listing, self.slept + self.drain_seconds
        loaded = b"lo\n1\n" + text + listing.encode()
        self.root.write(f"{traffic_switch.SWITCH_RULES}/{table}.nft.loaded", loaded)
        return "changed"
