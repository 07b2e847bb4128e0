"""WireGuard connects two machines over a public network without exposing the database."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.lab.lab import lab
from tests.lab.mesh import FIRST_NODE, REPO, LabMesh
from tests.lab.network import WORLD
from tests.lab.registry import Registry
from tests.lab.software import POSTGRES, images
from tests.real import require

pytestmark = [pytest.mark.system, pytest.mark.real]
ORIGIN = f"ssh://git@delphi{REPO}"
SERVICE = "gitmesh-wireguard.service"
INIT = f"""\
gitmesh init hellas --name hellas --domain example.org --forge bare --origin {ORIGIN} --approve merge \
    --node delphi --address 10.213.0.1
cd hellas && git init --object-format=sha1 -b main && git remote add origin {ORIGIN}
echo 'wireguard: {{}}' >> nodes/delphi.yaml
gitmesh genesis
gitmesh node add delphi --on .
gitmesh node add sparta --on root@{WORLD}.12
gitmesh assign gitmesh-git delphi --hold mesh-git --place repo={REPO} --place ssh=/srv/git/.ssh
gitmesh assign postgres sparta --hold mesh-store
mkdir modules/client
"""
CLIENT = """\
module: client
requires:
  database: {module: postgres-database}
containers:
  client:
    image: IMAGE
    entrypoint: [busybox, sh, -c, 'trap exit TERM; busybox sleep 9999 & wait']
    user: '0:0'
    env: {URL: {file: '${database:url}'}}
"""
SIGN_IN = (
    """PGCONNECT_TIMEOUT=2 psql -Atc 'select inet_client_addr()' "$(busybox cat /run/secrets/url)" 2>&1"""
)


def test_database_is_reachable_only_through_the_tunnel(tmp_path: Path) -> None:
    for program in ("wg-quick", "wireguard-go"):
        require(shutil.which(program), f"{program} is not installed")
    names = {"sparta": 12, FIRST_NODE: 13}
    with lab(tmp_path / "machines", names, networks=dict.fromkeys(names, WORLD)) as booted:
        house, delphi, sparta = LabMesh(booted), booted[FIRST_NODE], booted["sparta"]

        def signs_in() -> bool:
            inside = ("podman", "exec", "hellas.client.client", "busybox", "sh", "-c", SIGN_IN)
            output = delphi.run(*inside, check=False).said.strip()
            print(output)  # shown if the test fails
            return output == "10.213.4.1"

        delphi.shell("ip route add 10.213.1.0/24 dev world")  # occupy the default subnet
        house.prepare()
        image = Registry(booted).publish(POSTGRES, images()[POSTGRES])
        house.sh(INIT, folder="~")
        house.use_image(POSTGRES, image)
        house.file("modules/client/module.yaml").write_text(CLIENT.replace("IMAGE", image))
        house.sh("gitmesh assign client delphi")
        house.sh("git add -A && git commit -qm Begin && git push -qu origin main && gitmesh deploy")
        # delphi has no endpoint, as if behind NAT, so sparta learns it from the handshake.
        house.until("the client signs in", signs_in, within=150)
        for machine in (delphi, sparta):
            machine.shell("systemctl disable --now gitmesh.timer")
        published = sparta.shell("podman port hellas.postgres.postgres")
        address, _, port = published.split()[-1].rpartition(":")
        assert address == "10.213.4.2" and delphi.reaches(address, int(port))
        assert not delphi.reaches(f"{WORLD}.12", int(port))

        def is_open_outside_the_tunnel() -> bool:
            delphi.shell(f"ip route add {address}/32 via {WORLD}.12")
            is_open = delphi.reaches(address, int(port))
            delphi.shell(f"ip route delete {address}/32")
            return is_open

        # A node from an earlier release has no guard, and gains it without restarting anything.
        assert not is_open_outside_the_tunnel()
        containers = sparta.shell("podman ps --quiet")
        sparta.shell("find /usr/local /run -xdev -name 'gitmesh-guard*' -delete && systemctl daemon-reload")
        sparta.shell("nft delete table inet gitmesh_guard && rm -f /run/gitmesh/glance.json")
        assert is_open_outside_the_tunnel()
        sparta.shell("systemctl start gitmesh.service", check=False)
        assert not is_open_outside_the_tunnel() and sparta.shell("podman ps --quiet") == containers

        # An unknown peer is removed without recreating the interface.
        index = sparta.shell("ip -oneline link show gitmesh")
        sparta.shell("wg set gitmesh peer $(wg genkey | wg pubkey) allowed-ips 10.213.4.9/32")
        sparta.shell("systemctl start gitmesh.service; rm -f /run/gitmesh/glance.json", check=False)
        sparta.shell("systemctl start gitmesh.service", check=False)
        assert len(sparta.shell("wg show gitmesh peers").split()) == 1
        assert sparta.shell("ip -oneline link show gitmesh") == index and signs_in()

        sparta.reboot()
        delphi.reboot()
        house.until("it signs in again, without a pull", signs_in, within=90)
        assert sparta.shell("systemctl show --value -p NRestarts hellas.postgres.postgres").strip() == "0"
        assert house.doctor("sparta")["WireGuard"] == "ok"
        assert not is_open_outside_the_tunnel()
        sparta.shell("systemctl unmask nftables && systemctl start nftables && systemctl reload nftables")
        assert address in sparta.shell("nft list table inet gitmesh_guard")
        sparta.shell("nft flush ruleset && systemctl start gitmesh.service", check=False)
        house.until("it signs in after a firewall reload", signs_in, within=90)
        assert not is_open_outside_the_tunnel()

        sparta.shell("gitmesh leave --yes")
        assert "gitmesh" not in sparta.shell("ip -brief link; ls /etc/wireguard /etc/systemd/system/*.wants")
        assert "gitmesh" not in sparta.shell("nft list tables")
        delphi.shell(f"systemctl restart {SERVICE}")
        assert f"UDP port 51830 in the firewall of {WORLD}.12" in delphi.shell("gitmesh doctor", check=False)
