"""A lab of booted machines, with a private and a simulated public network."""

from __future__ import annotations

import shutil
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from tests.lab.enclosure import CommandResult, enclosure
from tests.lab.machine import Machine
from tests.lab.network import MESH, WORLD, Network
from tests.lab.quadlet import quadlet as fetch_quadlet
from tests.real import require

OUTSIDE = "outside"
"""The network namespace of external clients."""
ORIGIN = "origin"
"""The network namespace and link of the SSH server that serves git."""
_PROGRAMS = ("systemd-nspawn", "podman", "runc", "ip", "nsenter", "unshare", "dbus-daemon")


@dataclass(frozen=True)
class Lab:
    """Booted machines, by name."""

    machines: Mapping[str, Machine]
    network: Network
    addresses: Mapping[str, str]
    """Each machine's address on the private network."""
    folder: Path
    """A working directory that is removed with the lab."""

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def outside(self, *command: str, check: bool = True) -> CommandResult:
        """Run a host program as an external client."""
        return self.network.run(OUTSIDE, *command, check=check)

    def save(self, snapshot: Path) -> None:
        """Power off all machines, and archive them in the folder `snapshot`."""
        with ThreadPoolExecutor() as together:
            list(together.map(Machine.power_off, self.machines.values()))
        for name, machine in self.machines.items():
            machine.save(snapshot / f"{name}.tar")


@contextmanager
def lab(
    folder: Path,
    names: Mapping[str, int],
    public: str = "",
    quadlet: Collection[str] = (),
    origin: str = "",
    bare: Mapping[str, Path] | None = None,
    networks: Mapping[str, str] | None = None,
    snapshot: Path | None = None,
) -> Iterator[Lab]:
    """Boot a machine for each entry of `names`, which gives the last octet of its address.

    The `public` machine also joins the public network. Machines in `quadlet` get podman's generator, and
    those in `bare` use the given root filesystem. Those in `networks` join the network with the given prefix
    instead of the private one, and a router connects them.

    The SSH server of the `origin` machine gets a separate namespace and address, so that this machine also
    reaches git over the network.

    Machines that `Lab.save` archived in `snapshot` boot with the files that they had then.

    On exit, everything stops and `folder` is removed.
    """
    for program in _PROGRAMS:
        require(shutil.which(program, path="/usr/sbin:/sbin:/usr/bin:/bin"), f"{program} is not installed")
    addresses = {name: f"{(networks or {}).get(name, MESH)}.{number}" for name, number in names.items()}
    archives = {each.stem: each for each in snapshot.iterdir()} if snapshot else {}
    try:
        with enclosure() as around:
            network = Network(around)
            network.lay()
            network.join(OUTSIDE, f"{WORLD}.2")
            hosts = dict(addresses)
            if origin:
                hosts[origin] = f"{MESH}.20"
                network.join(ORIGIN, hosts[origin])
            machines = {}
            for name, address in addresses.items():
                more = [f"{WORLD}.{names[name]}"] if name == public else []
                network.join(name, address, *more)
                generator = fetch_quadlet() if name in quadlet else None
                ssh = ORIGIN if name == origin else ""
                machines[name] = Machine(name, around, folder / name, hosts, generator, ssh)
                if bare and name in bare:
                    machines[name] = replace(machines[name], debian=bare[name], size="4g")
                machines[name].install(archives.get(name))
            if networks:
                network.route(addresses)
            with ThreadPoolExecutor() as together:
                list(together.map(Machine.boot, machines.values()))
            yield Lab(machines, network, addresses, folder)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
