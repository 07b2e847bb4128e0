"""The release guide's application on three nodes, with two edges, a balancer and a hosted database.

The first node has git, the vault and the leads. The second has the other edge and sends the alerts. The third
has only a replica. WireGuard connects them.
"""

from __future__ import annotations

import json
import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import pytest

from gitmesh.core.model.wireguard import PORT
from tests.apps.wait import wait_until
from tests.lab.alert_receivers import AlertReceivers
from tests.lab.backup_site import CREDENTIAL, SPARES, STORAGE, serve_storage
from tests.lab.enclosure import in_network_of
from tests.lab.hosting_provider import (
    ADMINISTRATOR,
    BALANCER,
    DATABASE_HOST,
    Balancer,
    HostedDatabase,
    hosted_database,
)
from tests.lab.lab import Lab
from tests.lab.notes_project import build, create_project, module_for_replicas
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, in_clone, run_on_laptop
from tests.lab.request_ledger import RequestLedger, client_command
from tests.lab.snapshots import add_second_node, started_mesh

THIRD, REPLACEMENT = SPARES[:2]
NODES = frozenset((SERVER, SECOND, THIRD))
EDGES = (SERVER, SECOND)
SITE = "notes.example.org"
_PASSWORD = "GMCANARYhosted"
_DROP = """\
table inet outage {{
  chain incoming {{ type filter hook prerouting priority raw; {0} drop; }}
  chain outgoing {{ type filter hook postrouting priority raw; {0} drop; }}
}}
"""
# A container's namespace outlives it while its sockets await replies, and would answer for its successor.
_RESET_NETWORK = """\
nft flush ruleset
for each in $(ip -brief link show type bridge | cut -d ' ' -f 1); do ip link delete "$each"; done
"""


@dataclass
class ReplicatedSite:
    """`live` are the nodes that work, and `version` is the release that they should serve."""

    lab: Lab
    database: HostedDatabase
    balancer: Balancer
    alerts: AlertReceivers
    requests: RequestLedger
    live: set[str] = field(default_factory=lambda: set(NODES))
    version: int = 1
    newest: int = 1
    bad_versions: set[int] = field(default_factory=set)

    # --- The operator ---

    def run(self, line: str) -> str:
        return in_clone(self.lab, line)

    def query(self, line: str) -> tuple[int, dict[str, Any]]:
        """Return the exit status and the JSON result of a command."""
        ran = run_on_laptop(self.lab, f"cd example && {line} --format json > ~/result", check=False)
        text = (self.lab[LAPTOP].home / "result").read_text()
        assert text, ran.said
        return ran.status, json.loads(text)

    def deploy(self, edit: str, expected: str = "") -> None:
        """Run a command and deploy its edit. By default, only a dead node may keep that from completing."""
        self.run(edit)
        _, synced = self.query("gitmesh sync --commit --wait 8")
        expected = expected or ("healthy" if self.live == NODES else "incomplete")
        assert synced["result"] == expected, json.dumps(synced)

    def release(self, fault: str = "") -> int:
        """Build and deploy the next version, and return its number. See `build` for the faults."""
        self.newest += 1
        image = build(self.lab[LAPTOP], self.newest, fault)
        if fault:
            self.bad_versions.add(self.newest)
        else:
            self.version = self.newest
        self.deploy(f"gitmesh image set notes {image}", "failed" if fault else "")
        return self.newest

    # --- Observations ---

    def await_serving(self, within: float = 30) -> None:
        """Wait until exactly the live nodes answer requests, all with the expected version."""
        expected, deadline = {node: {self.version} for node in self.live}, time.monotonic() + within
        while (seen := self.requests.servers("version")) != expected:
            assert time.monotonic() < deadline, (seen, expected)

    def logins(self) -> set[str]:
        """Return the database logins with which the copies answer requests."""
        return set().union(*self.requests.servers("login").values())

    def events(self, kind: str) -> list[dict[str, Any]]:
        """Return the version, node and time of each event that the application recorded, oldest first."""
        statement = f"select to_json(events) from events where kind = '{kind}' order by at"
        return [row for (row,) in self._query_application(statement)]

    def stored_writes(self) -> list[int]:
        statement = "select split_part(kind, ' ', 2)::int from events where kind like 'write %'"
        return [number for (number,) in self._query_application(statement)]

    def _query_application(self, statement: str) -> list[list[Any]]:
        (name,) = self.database.databases()
        return self.database.query(name, statement)

    def await_certificate(self, machine: str) -> str:
        """Return the serial number of the site's certificate from pebble, once the machine serves one."""
        tls = ssl.create_default_context(cafile=self.lab[LAPTOP].home / "authority.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

        def serial_number() -> str:
            with (
                in_network_of(self.lab.network.enclosure.first),
                suppress(OSError),
                socket.create_connection((self.lab.addresses[machine], 443), 5) as plain,
                tls.wrap_socket(plain, server_hostname=SITE) as secured,
            ):
                return secured.getpeercert()["serialNumber"]
            return ""

        return wait_until(serial_number, within=200)

    def await_alert(self, node: str, fault: float) -> float:
        """Wait for an alert about the node, and return its delay in seconds."""

        def times() -> list[int]:
            notices = (*self.alerts.arrivals(), *self.alerts.arrivals("again"))
            return [at for key, at in notices if key.startswith(f"incident: {node} (") and at > fault]

        return min(wait_until(times, within=400)) - fault

    # --- Faults ---

    def cut_power(self, node: str) -> float:
        """Switch a node off, and return the time. Its packets stop first, or the kernel would say goodbye."""
        began = self._drop_packets(node, "")
        self.lab[node].cut_power()
        self.live.remove(node)
        return began

    def power_on(self, node: str) -> None:
        self.lab.network.run(node, "sh", "-ec", _RESET_NETWORK)
        self.lab[node].boot()
        self.live.add(node)

    def cut_private_network(self, node: str) -> float:
        """Drop the node's WireGuard packets, and return the time. Its public address keeps working."""
        self.live.remove(node)
        return self._drop_packets(node, f"udp dport {PORT}")

    def restore_private_network(self, node: str) -> None:
        self.lab[node].run("nft", "delete", "table", "inet", "outage")
        self.live.add(node)

    def _drop_packets(self, node: str, match: str) -> float:
        # Debian 12's nft can crash on the rules of Debian 13's, so the node runs its own.
        self.lab[node].run("nft", "-f", "-", given=_DROP.format(match))
        # A request can fail a moment before the command returns, and is then still running at this time.
        self.requests.faults.append(time.time())
        return self.requests.faults[-1]


def _add_hosted_database(site: ReplicatedSite) -> None:
    laptop = site.lab[LAPTOP]
    laptop.run("sh", "-c", "umask 077 && cat > ~/database.password", given=_PASSWORD)
    (laptop.home / "database.crt").write_text(site.database.authority.read_text())
    values = f'--set host={DATABASE_HOST} --set login={ADMINISTRATOR} --set "authority=$(cat ~/database.crt)"'
    secret = "--secret password=/root/database.password"
    site.run(
        f"gitmesh add postgres-external --node {SERVER} --yes {values} {secret} && rm ~/database.password"
    )


def _deploy_application(site: ReplicatedSite) -> None:
    laptop = site.lab[LAPTOP]
    create_project(laptop)
    build(laptop, 1)
    laptop.shell("mkdir -p ~/example/modules/notes")
    (laptop.home / "example/modules/notes/module.yaml").write_text(module_for_replicas())
    options = f"--pin database=postgres-external@{SERVER} --replicas {SECOND},{THIRD}"
    site.deploy(f"gitmesh image pin && gitmesh assign notes@{SERVER} {options}")


def _start_client(site: ReplicatedSite) -> None:
    for node in EDGES:
        site.await_certificate(node)
    site.run(f"curl -fsS --retry 8 --retry-all-errors https://{SITE}/health")
    site.requests.log.touch()
    command = client_command(f"https://{SITE}", f"/root/{site.requests.log.name}")
    site.run(f"systemd-run --unit=client -E SSL_CERT_FILE {command}")


@contextmanager
def replicated_site(temporary: pytest.TempPathFactory) -> Iterator[ReplicatedSite]:
    """Boot the machines, deploy version 1 and start the client. `REPLACEMENT` stays unused."""
    with (
        started_mesh(temporary, add_second_node, spares=(THIRD, REPLACEMENT)) as lab,
        hosted_database(lab.network.enclosure, _PASSWORD) as database,
    ):
        balancer = Balancer(lab.network.enclosure, lab.folder, {each: lab.addresses[each] for each in EDGES})
        requests = RequestLedger(lab[LAPTOP].home / "requests.jsonl")
        site = ReplicatedSite(lab, database, balancer, AlertReceivers(lab), requests)
        lab[LAPTOP].shell(f"echo {BALANCER} {SITE} >> /etc/hosts")  # also for pebble
        site.alerts.start()  # while the second node is the only candidate
        site.run(f"gitmesh node add {THIRD} --on root@{lab.addresses[THIRD]} --yes && gitmesh sync")
        site.deploy(f"gitmesh assign caddy@{SERVER} --replicas {SECOND}")
        _add_hosted_database(site)
        _deploy_application(site)
        serve_storage(lab)
        site.run(f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off")
        _start_client(site)
        site.alerts.run_job()  # it reports only the nodes that have once responded
        yield site
