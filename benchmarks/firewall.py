"""Measure the load time and the throughput cost of isolation: `python -m benchmarks.firewall`.

A node has 100 services with six connections each. One service sends TCP data to another's published port,
through two bridges and NAT. Both ends share one CPU, so every cycle spent on a rule lowers the throughput.
"""

from __future__ import annotations

import argparse
import os
import socket
import subprocess
import time
from pathlib import Path
from statistics import median, quantiles
from threading import Thread

from gitmesh.core.model.declaration import AssignmentSpec, Declaration, GuardSpec
from gitmesh.core.model.isolation import Destination, Isolation, NodeExposure, Port
from gitmesh.core.model.wireguard import WireGuardSpec
from gitmesh.host.runtimes.guard.script import RULES, guard_script
from gitmesh.host.runtimes.nat_rules import GUARD_TABLE
from tests.lab.enclosure import ENVIRONMENT, enclosure, in_network_of

ADDRESS, FIRST_PORT = "10.213.0.1", 31000
_SEND_SECONDS, _CHUNK = 0.05, 1 << 17
_NETWORK = f"""
echo 1 >/proc/sys/net/ipv4/ip_forward
ip address add {ADDRESS} dev lo
for n in 1 2; do
  ip netns add s$n
  ip link add podman$n up type bridge
  ip address add 10.89.$n.1/24 dev podman$n
  ip link add veth$n up master podman$n type veth peer name eth0 netns s$n
  ip -n s$n address add 10.89.$n.2/24 dev eth0
  ip -n s$n link set eth0 up
  test "$2" = True && ip -n s$n link set eth0 gso_max_segs 1
  ip -n s$n route add default via 10.89.$n.1
done
nft 'table ip podman {{ chain ports {{ type nat hook prerouting priority dstnat; dnat to 10.89.2.2; }}; }}'
for n in $(seq 0 $1); do echo bench.s$n podman$n; done >/run/networks
"""


def node_with(services: int) -> Declaration:
    """Return one of six nodes. Every tenth service has a protected route and restricted outbound traffic."""
    specs = {}
    for number in range(services):
        connects = tuple(Destination(f"n{node}", FIRST_PORT + number + node) for node in range(1, 7))
        is_strict = number % 10 == 0
        specs[f"s{number}@n1"] = AssignmentSpec(
            f"s{number}",
            connects=connects,
            guards=(GuardSpec(ADDRESS, FIRST_PORT + number, ("10.213.0.2",)),) if is_strict else (),
            outbound=("192.0.2.0/24",) if is_strict else None,
        )
    return Declaration(
        mesh="id",
        name="bench",
        node="n1",
        address=ADDRESS,
        root="/srv",
        hosts={f"n{node}.bench.internal": f"10.213.0.{node}" for node in range(1, 7)},
        assignments=specs,
        wireguard=WireGuardSpec(51830),
        isolation=Isolation.ENFORCE,
        exposure={"n2": NodeExposure(("203.0.113.2",), (Port(80), Port(443)))},
    )


def nft_milliseconds(*arguments: str) -> float:
    started = time.perf_counter()
    subprocess.run(["nft", *arguments], env=ENVIRONMENT, check=True)
    return (time.perf_counter() - started) * 1000


def discard(server: socket.socket) -> None:
    buffer = bytearray(_CHUNK)
    with server, server.accept()[0] as connection:
        while connection.recv_into(buffer):
            pass


def gigabits_per_cpu_second(client: socket.socket) -> float:
    chunk, sent, started = bytes(_CHUNK), 0, time.process_time()
    while (elapsed := time.process_time() - started) < _SEND_SECONDS:
        sent += client.send(chunk)
    return sent * 8 / elapsed / 1e9


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=100)
    parser.add_argument("--runs", type=int, default=201)
    parser.add_argument("--no-offload", action="store_true", help="send packets of 1,500 bytes")
    options = parser.parse_args()
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
    script = guard_script(node_with(options.services), podman="sh -c 'cat /run/networks'")
    loads, plain, costs = [], [], []
    with enclosure() as node, in_network_of(node.first):
        root = Path(f"/proc/{node.first}/root")
        node.run("sh", "-ec", _NETWORK, "sh", str(options.services), str(options.no_offload))
        (root / "run/script").write_text(script)
        node.run("sh", "/run/script")
        with in_network_of(root / "run/netns/s2"):
            Thread(target=discard, args=[socket.create_server(("", FIRST_PORT + 2))], daemon=True).start()
        with in_network_of(root / "run/netns/s1"):
            client = socket.create_connection((ADDRESS, FIRST_PORT + 2))
        with client:
            for _ in range(options.runs):  # in pairs, because the machine's speed drifts
                nft_milliseconds("delete", "table", "inet", GUARD_TABLE)
                plain.append(gigabits_per_cpu_second(client))
                loads.append(nft_milliseconds("-f", str(root / RULES)))
                costs.append(1 - gigabits_per_cpu_second(client) / plain[-1])
        reloads = [nft_milliseconds("-f", str(root / RULES)) for _ in range(options.runs)]
    low, middle, high = quantiles(costs)
    print(f"load: {median(loads):.0f} ms, reload: {median(reloads):.0f} ms (target: 50 ms for 100 services)")
    print(f"throughput without rules: {median(plain):.1f} Gbit per CPU second")
    print(f"cost of the rules: {middle:.1%}, quartiles {low:.1%} and {high:.1%} (target: under 5%)")


if __name__ == "__main__":
    main()
