"""A node compares its node file with its real interfaces, in a network namespace."""

import shlex
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import Isolation, NodeExposure
from gitmesh.fsops import RootDir
from gitmesh.host.doctor.machine_checks import CHECKS
from gitmesh.host.node.interfaces import PRINT_INTERFACES
from gitmesh.host.node.programs import run
from gitmesh.host.pull.node_network import address_remarks
from gitmesh.host.pull.reporting.address_drift import address_drift
from tests.real import require

pytestmark = pytest.mark.real
LAN, IPV6, FORMER = "192.168.1.7", "2001:db8::7", "192.168.1.6"
MACHINE = f"""
for each in br-lan podman1 gitmesh; do ip link add $each up type bridge; done
echo 2 >/proc/sys/net/ipv6/conf/br-lan/use_tempaddr
ip address add {LAN}/24 dev br-lan
ip address add {IPV6}/64 dev br-lan nodad mngtmpaddr
ip address add 2001:db8:1::7/64 dev br-lan nodad preferred_lft 0
ip address add 10.89.1.1/24 dev podman1
ip address add 10.213.0.1/24 dev gitmesh
ip route add default via 192.168.1.1
ip address | grep -q temporary
{PRINT_INTERFACES}
"""
HOSTS = {"athens.hellas.internal": "10.213.0.1", "sparta.hellas.internal": "10.213.0.2"}
MESH = Declaration("id", "hellas", "athens", "10.213.0.1", "/srv", hosts=HOSTS, isolation=Isolation.ENFORCE)


@pytest.fixture
def root(tmp_path, monkeypatch):
    require(run("unshare", "-n", "ip", "link").returncode == 0, "needs ip and network namespaces")
    in_namespace = shlex.join(["unshare", "-n", "sh", "-ec", MACHINE])
    monkeypatch.setattr("gitmesh.host.pull.reporting.address_drift.PRINT_INTERFACES", in_namespace)
    with RootDir(tmp_path) as found:
        yield found


def listing(addresses):
    return replace(MESH, exposure={"athens": NodeExposure(interface_addresses=addresses)})


def test_a_new_lease_changes_only_one_stable_address(root):
    drift = address_drift(root, listing((FORMER, IPV6)))
    assert (drift.current, drift.unlisted, drift.lost) == ([LAN, IPV6], [LAN], [FORMER])


@pytest.mark.parametrize(
    ("declaration", "notes", "warnings"),
    [
        pytest.param(MESH, 1, 1, id="no list"),
        pytest.param(listing((FORMER, IPV6)), 1, 1, id="outdated"),
        pytest.param(listing((LAN,)), 1, 1, id="gained an address"),
        pytest.param(listing(()), 0, 1, id="omitted on purpose"),
        pytest.param(listing((LAN, IPV6)), 0, 0, id="complete"),
        pytest.param(replace(MESH, exposure={"athens": NodeExposure((LAN, IPV6))}), 0, 0, id="other keys"),
        pytest.param(replace(MESH, isolation=Isolation.REPORT), 0, 0, id="not enforced"),
    ],
)
def test_status_and_doctor_show_the_drift(root, declaration, notes, warnings):
    assert len(address_remarks(Mock(root=root), declaration)) == notes
    context = Mock(root=root.path, declaration=lambda: declaration)
    assert len(list(CHECKS["interfaces"](context))) == warnings
