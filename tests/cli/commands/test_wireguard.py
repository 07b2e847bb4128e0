"""`node add` and `node replace --on` in a WireGuard mesh, with directories as nodes."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import pytest

from gitmesh.app.remote.access import Route, route_to
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.wireguard import PeerSpec, WireGuardSpec
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.wireguard import CONFIG, KEY_FILE, UNIT, config_text, tunnel_conditions
from gitmesh.repo.yaml.edit import put
from tests.cli.mesh_setup import MeshSetup, file_contents, gitmesh
from tests.cli.small_mesh import FILES

KEY = "A" * 43 + "="
# Each host is a directory. `clash` has a route to 10.213.4.0/24, and delphi to 10.213.0.0/24.
SSH = """\
#!/bin/sh
[ "$1" = -G ] && exec echo "hostname ${{3#*@}}"
until [ "$1" = -- ]; do shift; done
case "$*" in
*next@*uname*) exec echo aarch64 ;;
*delphi@*uname*) exit 255 ;;
*uname*) exec echo x86_64 ;;
*inet6*) exit ;;
esac
case "$2 $3" in
*clash*cat*) printf 'eth1\\t0004D50A\\t00000000\\t0001\\t0\\t0\\t0\\t00FFFFFF\\t0\\t0\\t0\\n' ;;
*.13\\ *\\ cat\\ *) printf 'eth1\\t0000D50A\\t00000000\\t0001\\t0\\t0\\t0\\t00FFFFFF\\t0\\t0\\t0\\n' ;;
*\\ cat\\ * | *command\\ -v* | */dev/tcp/*) ;;
*) exec sh -c "{python} -m gitmesh ${{3#* gitmesh }} --root {folder}/${{2%@*}}" ;;
esac
"""


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> MeshSetup:
    """Of delphi alone, which is on WireGuard."""
    kept = ("contracts/", "modules/")
    files = {path: text for path, text in FILES.items() if path.startswith(kept) or "vault" in path}
    files["mesh.yaml"] = FILES["mesh.yaml"]
    files["nodes/delphi.yaml"] = "address: 10.213.0.1\nwireguard: {}\n"
    begun = MeshSetup.make(tmp_path, files)
    assert (done := begun.genesis()).exit_code == 0, done.output
    (ssh := tmp_path / "ssh").write_text(SSH.format(python=sys.executable, folder=tmp_path / "nodes"))
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    node(begun, "add", "delphi", "--on", "delphi@203.0.113.13")
    return begun


def node(mesh: MeshSetup, *words: str, code: int = 0) -> str:
    done = gitmesh("node", *words, "--repo", mesh.mesh)
    assert done.exit_code == code, done.output
    return done.output


def deploy_wireguard_config(mesh: MeshSetup) -> str:
    """Deploy, pull, and return delphi's wg-quick configuration."""
    mesh.push()
    assert (done := mesh.deploy()).exit_code == 0, done.output
    mesh.pull("delphi")
    return (mesh.root("delphi") / CONFIG).read_text()


@pytest.mark.integration
def test_ssh_route_uses_remembered_host_then_node_file(mesh: MeshSetup) -> None:
    node(mesh, "add", "athens", "--on", "athens@198.51.100.4")
    node(mesh, "rename", "athens", "corinth")
    assert route_to("corinth", mesh.mesh) == Route("athens@198.51.100.4")
    file = mesh.mesh / "nodes/corinth.yaml"
    # Simulate a colleague replacing the machine.
    text = re.sub(r"ed25519:\S{44}", f"ed25519:{KEY}", file.read_text())
    text = text.replace("public: 198.51.100.4\n", "")
    file.write_text(text)
    assert route_to("corinth", mesh.mesh) == Route("root@198.51.100.4")
    file.write_text(f"{text}public: corinth.example.org\n")
    assert route_to("corinth", mesh.mesh) == Route("root@corinth.example.org")
    file.write_text(text.replace("endpoint: 198.51.100.4:51830", ""))
    assert route_to("corinth", mesh.mesh).command_line == "ssh -J delphi@203.0.113.13 root@10.213.4.2"
    (mesh.mesh.parent / "ssh").write_text("#!/bin/sh\necho hostname 192.0.2.1\n")
    assert route_to("delphi", mesh.mesh) == Route("delphi"), "the user's own configuration comes first"


@pytest.mark.integration
def test_enrolment_records_architecture(mesh: MeshSetup) -> None:
    assert "machine" not in (mesh.mesh / "nodes/delphi.yaml").read_text(), "it did not say"
    node(mesh, "add", "athens", "--on", "athens@198.51.100.4")
    file = mesh.mesh / "nodes/athens.yaml"
    file.write_bytes(put(file.read_bytes(), ["machine", "cpus"], 2))
    assert open_mesh(mesh.mesh).mesh.nodes["athens"].machine == {"cpus": 2, "arch": "x86_64"}
    node(mesh, "replace", "athens", "--on", "next@198.51.100.5")
    assert open_mesh(mesh.mesh).mesh.nodes["athens"].machine == {"cpus": 2, "arch": "aarch64"}


@pytest.mark.system
def test_peers_are_added_replaced_and_removed(mesh: MeshSetup) -> None:
    alone = deploy_wireguard_config(mesh)
    assert "Address = 10.213.4.1/22" in alone and "[Peer]" not in alone
    assert (mesh.root("delphi") / CONFIG).stat().st_mode & 0o777 == 0o600

    before = file_contents(mesh.mesh)
    assert "has a route to 10.213.4.0/24" in node(mesh, "add", "athens", "--on", "athens@clash", code=1)
    assert "share one /22" in node(mesh, "add", "zakros", "--address", "10.7.0.11", code=3)
    assert file_contents(mesh.mesh) == before

    assert "gitmesh sync --commit" in node(mesh, "add", "athens", "--on", "athens@198.51.100.4")
    assert "public: 198.51.100.4\n" in (mesh.mesh / "nodes/athens.yaml").read_text()
    assert "10.213.4.2 at 198.51.100.4:51830" in gitmesh("plan", "--repo", mesh.mesh).output
    first = deploy_wireguard_config(mesh)
    assert "AllowedIPs = 10.213.4.2/32" in first and "endpoint '198.51.100.4:51830'" in first
    private = (mesh.root("athens") / KEY_FILE).read_bytes().strip()
    assert not any(private in each for each in file_contents(mesh.mesh).values())

    assert "revoked or replaced" in node(mesh, "replace", "athens", "--on", "athens@198.51.100.4", code=3)
    node(mesh, "replace", "athens", "--on", "next@198.51.100.5")
    assert "public: 198.51.100.5\n" in (mesh.mesh / "nodes/athens.yaml").read_text()
    assert "a new key, 10.213.4.2 at 198.51.100.5" in gitmesh("plan", "--repo", mesh.mesh).output
    assert "endpoint '198.51.100.5:51830'" in deploy_wireguard_config(mesh)
    node(mesh, "revoke", "athens")
    assert deploy_wireguard_config(mesh) == alone

    assert gitmesh("leave", "--root", mesh.root("delphi"), "--yes").exit_code == 0
    assert not any((mesh.root("delphi") / each).exists() for each in (CONFIG, UNIT, KEY_FILE))


def test_mesh_without_wireguard_requires_address(tmp_path: Path) -> None:
    assert "your own private network" in node(MeshSetup.make(tmp_path), "add", "thebes", code=2)


def test_check_warns_of_private_ports_at_a_public_address(tmp_path: Path) -> None:
    files = {path: text.replace("10.7.0.", "203.0.113.") for path, text in FILES.items()}
    files = {path: text for path, text in files.items() if "assignments/" not in path or "vault" in path}
    mesh = MeshSetup.make(tmp_path, files | {"assignments/sparta/postgres.yaml": ""})
    done = gitmesh("check", "--repo", mesh.mesh)
    assert done.exit_code == 0 and "ports of postgres@sparta are open to the internet" in done.stderr


@pytest.mark.parametrize(
    "peer",
    [
        PeerSpec(KEY, "10.213.0.2", "a';id;':1"),
        PeerSpec("x\nPostUp = id", "10.213.0.2"),
        PeerSpec(KEY, "8.8.8.8"),
    ],
)
def test_unsafe_peer_values_are_rejected(peer: PeerSpec) -> None:
    with pytest.raises(ContainerError):
        config_text("10.213.0.1", WireGuardSpec(51830, {"athens": peer}), KEY)


def test_unreachable_peer_suggests_port_to_open() -> None:
    spec = WireGuardSpec(51830, {"athens": PeerSpec(KEY, "10.213.0.2", "198.51.100.4:4500")})
    (silent,) = tunnel_conditions("delphi", spec, ())
    assert "have pulled, allow inbound UDP port 4500 in the firewall of 198.51.100.4" in silent.message
    assert not list(tunnel_conditions("delphi", spec, (KEY,)))
