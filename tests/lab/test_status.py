"""`gitmesh status` reports exactly the root cause of failures on booted machines.

The mesh follows docs/how-to/manual-setup.md. Tests share it, so each repairs its own damage.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.lab.manual_mesh import NO_AUTHORITY, POSTGRES, deployed_lab, wait_for_causes
from tests.lab.mesh import FIRST_NODE, LabMesh
from tests.lab.registry import REGISTRY_ADDRESS

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G10")]
NO_DATABASE = "gitea@delphi has no database"


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    with deployed_lab(tmp_path_factory.mktemp("lab") / "machines") as house:
        yield house


def test_missing_certificate_is_reported(house: LabMesh) -> None:
    output = wait_for_causes(house, {"caddy@delphi": "awaits-certificate"})["caddy@delphi"]
    assert "the certificate of git.example.org" in output and "ports 80 and 443" in output
    house.edit("modules/caddy/module.yaml", NO_AUTHORITY, "local_certs")
    house.deploy("an authority of its own")
    wait_for_causes(house, {})
    assert house.sh("gitmesh status --watch").startswith("hellas: all services are healthy\n")


def test_reveal_show_logs_and_restart_work_remotely(house: LabMesh) -> None:
    password = house.sh("gitmesh reveal postgres@sparta.superuser --now --stdout")
    there = house.lab["sparta"].run("podman", "exec", POSTGRES, "cat", "/run/secrets/postgres_password_file")
    assert password == there.said
    kept = "journalctl --sync; journalctl -q -t gitmesh -o cat --grep '^revealed'"
    assert house.sh(kept) == "revealed postgres@sparta.superuser to root\n"
    shown = house.sh("gitmesh show postgres")
    assert "postgres_password_file  <-  ********" in shown and "/var/lib/mesh/postgres/data" in shown
    assert password not in shown
    before = house.sh("gitmesh logs postgres --since 1h").count("ready to accept connections")
    assert house.sh("gitmesh restart postgres").endswith("restarted postgres@sparta: postgres\n")
    here = house.lab["sparta"].run("gitmesh", "logs", "postgres", "--since", "1h").said
    assert here.count("ready to accept connections") == before + 1 > 1
    for since in ("", "--since 1h"):
        newest = house.sh(f"gitmesh logs postgres --tail 2 --format json {since}")
        assert newest.count('"__CURSOR"') == 2
    wait_for_causes(house, {})
    assert "drift" not in house.sh("gitmesh status")


def test_top_measures_both_nodes_without_a_memory_controller(house: LabMesh) -> None:
    delphi, sparta = json.loads(house.sh("gitmesh top gitea postgres --format json"))["nodes"]
    containers = [*delphi["containers"], *sparta["containers"]]
    assert [each["assignment"] for each in containers] == ["gitea@delphi", "postgres@sparta"]
    assert all(each["memory-bytes"] > 1 << 20 and each["cpu-percent"] >= 0 for each in containers)
    assert [each["requirement"] for each in sparta["databases"][0]["consumers"]] == ["gitea@delphi.database"]


def test_bad_command_missing_image_and_taken_port_are_reported(house: LabMesh) -> None:
    image = house.file("../busybox").read_text()
    serve = "command: [busybox, httpd, -f, -p, '8080'], publish: [http]"
    port = "requires: {http: {host: port, listens: 8080, number: 8099}}\n"
    modules = {
        "hello": f"containers: {{hello: {{image: '{image}', command: [busybox, respnd]}}}}",
        "absent": (
            f"containers: {{absent: {{image: '{REGISTRY_ADDRESS}/example/busybox:1@sha256:{'0' * 64}'}}}}"
        ),
        "second": f"{port}containers: {{second: {{image: '{image}', {serve}}}}}",
    }
    house.lab["sparta"].run("systemd-run", "--unit=first", "busybox", "httpd", "-f", "-p", "8099")
    for name, text in modules.items():
        house.file(f"modules/{name}").mkdir()
        house.file(f"modules/{name}/module.yaml").write_text(f"module: {name}\n{text}\n")
        house.sh(f"gitmesh assign {name} sparta")
    house.deploy("three mistakes")
    wrong = {"hello@sparta": "container-ended", "absent@sparta": "image-unavailable"}
    output = wait_for_causes(house, wrong | {"second@sparta": "port-taken"})
    assert output["hello@sparta"].endswith("exited with status 127: respnd: applet not found")
    assert "manifest unknown" in output["absent@sparta"] and ":8099" in output["second@sparta"]
    assert "drift" not in house.sh("gitmesh status", check=False), "it ends by itself"

    house.lab["sparta"].run("systemctl", "stop", "first")
    wait_for_causes(house, wrong)

    # A later failure of the same container must not be blamed on the port.
    house.edit("modules/second/module.yaml", "httpd, -f", "htpd, -f")
    house.deploy("another mistake")
    assert "status 127" in wait_for_causes(house, wrong | {"second@sparta": "rolled-back"})["second@sparta"]
    house.sh("for each in hello absent second; do gitmesh remove $each@sparta --yes; done")
    house.deploy("no mistakes")
    wait_for_causes(house, {})


def test_database_outage_is_reported(house: LabMesh) -> None:
    sparta, settings = house.lab["sparta"], "/var/lib/mesh/postgres/data/pgdata/postgresql.conf"
    sparta.shell(f"echo nonsense = 1 >> {settings} && podman kill {POSTGRES}")
    output = wait_for_causes(house, {"postgres@sparta": "container-ended"})["postgres@sparta"]
    assert "postgresql.conf" in output and output.endswith(NO_DATABASE)
    sparta.shell(f"sed -i '$d' {settings}")
    wait_for_causes(house, {})


@pytest.mark.soak
@pytest.mark.rule("E3")
def test_flushed_firewall_is_repaired_and_drops_are_reported(house: LabMesh) -> None:
    sparta = house.lab["sparta"]
    sparta.shell("iptables -t nat -F && iptables -t nat -X")
    house.until(
        "it is mended", lambda: "podman's rules in the firewall" in house.sh("gitmesh status || true")
    )
    assert "DNAT" in sparta.shell("iptables -t nat -S")
    sparta.shell("iptables -I FORWARD -i mesh -j DROP")
    output = wait_for_causes(house, {"postgres@sparta": "port-unreachable"})["postgres@sparta"]
    assert "from delphi: no response at" in output and output.endswith(NO_DATABASE)
    sparta.shell("iptables -D FORWARD -i mesh -j DROP")
    wait_for_causes(house, {})


@pytest.mark.soak
@pytest.mark.parametrize("node", ["sparta", FIRST_NODE])
def test_full_disk_is_reported_even_on_the_git_host(house: LabMesh, node: str) -> None:
    with house.lab[node].full_disk():
        assert wait_for_causes(house, {node: "disk-full"})[node].startswith(f"{node} has a full disk at /")
    wait_for_causes(house, {})


@pytest.mark.soak
def test_disk_with_only_reserved_space_is_reported_full(house: LabMesh) -> None:
    """ext4 reserves space for root. Lab disks do not, so git is configured to reject pushes."""
    delphi, config = house.lab[FIRST_NODE], "git config --file /srv/git/hellas.git/config"
    delphi.shell(f"{config} receive.hideRefs refs/gitmesh")
    with delphi.full_disk():
        wait_for_causes(house, {FIRST_NODE: "disk-full"})
    delphi.shell(f"{config} --unset receive.hideRefs")
    wait_for_causes(house, {})


@pytest.mark.soak
def test_failed_deploy_and_invalid_main_are_reported(house: LabMesh) -> None:
    key, job = "/etc/gitmesh/controller/deploy.key", "systemctl start hellas.gitmesh-controller.deploy.job"
    house.edit("modules/postgres/module.yaml", "max_connections=300", "max_connections=200")
    house.sh(f"mv {key} ~ && git commit -qam 'fewer connections' && git push -q; {job} || true")
    controller = "gitmesh-controller@delphi"
    assert wait_for_causes(house, {controller: "job-failed"})[controller].endswith("main is not deployed")
    assert key in "".join(house.causes()[controller]["lines"])
    house.sh(
        f"git rm -q assignments/sparta/postgres.yaml && git commit -qm wrong && git push -q; mv ~/*.key {key}"
    )
    assert wait_for_causes(house, {"main": "main-refused"})["main"].startswith(
        "main is 2 commits ahead and does not resolve: "
    )
    house.sh("git revert --no-edit HEAD && git push -q && gitmesh deploy")
    wait_for_causes(house, {})


@pytest.mark.soak
def test_powered_off_node_is_reported(house: LabMesh) -> None:
    house.lab["sparta"].cut_power()
    house.lab.network.cut("sparta")  # its namespace would otherwise keep responding
    output = wait_for_causes(house, {"sparta": "node-silent"})
    assert output["sparta"].endswith(f", and delphi cannot reach it: {NO_DATABASE}")
    assert house.stands("postgres@sparta") == "stale"
    lost = json.loads(house.sh("gitmesh what-if sparta --format json"))
    assert [each["where"] for each in lost["only-there"]] == [
        "gitea_delphi at postgres@sparta",
        "/var/lib/mesh/postgres/data",
    ]
    house.lab.network.restore("sparta")
    house.lab["sparta"].boot()
    wait_for_causes(house, {})
