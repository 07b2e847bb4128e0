"""Protected routes on booted machines: closed ports, an own certificate and the published overview.

The edge runs on delphi and Prometheus on sparta. Both nodes have a protected site and an unrelated container.
The sign-in server is a mock that accepts one cookie.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.certificates import self_signed
from tests.lab.image import Image
from tests.lab.lab import lab
from tests.lab.mesh import FIRST_NODE, LabMesh, manual_setup_commands
from tests.lab.network import WORLD
from tests.lab.registry import Registry
from tests.lab.software import CADDY, images
from tests.template import bundled_module

pytestmark = [pytest.mark.system, pytest.mark.real]
NODES = {"sparta": 12, FIRST_NODE: 13}
SESSION = ("--cookie", "__Host-gitmesh=ada")
PROTECTED = {"site@sparta": 8001, "site@delphi": 8001, "hosted@sparta": 8002}
SITE = """\
requires:
  http:    {host: port, listens: 8080}
  web:     {module: route, upstream: '${http:address}'}
  scraped: {module: scrape, address: '${http:address}'}
containers:
  main:
    image: CADDY
    command: [busybox, httpd, -f, -p, '${http:listens}', -h, /srv]
    files: {/srv/metrics: "visits 1\\n", /srv/index.html: hello}
    publish: [http]
    health: {http: {port: http, path: /}, within: 60s}
"""
MODULES = {
    "site": SITE,
    "other": SITE,
    "hosted": SITE.replace(", listens: 8080", "") + "    network: host\n",
    "gate": """\
requires:
  http: {host: port, listens: 8080}
containers:
  main:
    image: CADDY
    command: [caddy, run, --config, /Caddyfile, --adapter, caddyfile]
    files:
      /Caddyfile: |
        :8080
        @known header Cookie __Host-gitmesh=ada
        respond @known 202
        respond 401
    publish: [http]
provides: {forward-auth: {serves: {address: '${http:address}'}}}
""",
    "strict": """\
requires:
  http: {host: port, listens: 8080}
  web:  {module: route, upstream: '${http:address}'}
containers:
  main:
    image: CADDY
    command: [caddy, run, --config, /Caddyfile, --adapter, caddyfile]
    files:
      # The mesh settles only if the health check sends the route's name.
      /Caddyfile: |
        :8080
        @public host strict.example.org
        respond @public 200
        respond 400
    publish: [http]
    health: {http: {port: http, path: /}, within: 60s}
""",
    "monitor": """\
containers:
  main:
    image: PROMETHEUS
    command: [prometheus, --config.file=/config.yml, --storage.tsdb.path=/data]
    files:
      /config.yml: |
        scrape_configs: [{job_name: mesh, scrape_interval: 2s, file_sd_configs: [{files: [/etc/sd/*.yml]}]}]
      /etc/sd/${consumer:as}.yml: {each: scrape, text: '[{targets: ["${consumer:address}"]}]'}
provides: {scrape: {serves: {}}}
""",
}


@contextmanager
def booted_mesh(folder: Path) -> Iterator[LabMesh]:
    with lab(folder, NODES, public=FIRST_NODE, quadlet=["sparta"]) as booted:
        house = LabMesh(booted)
        house.prepare()
        yield house


def deploy_sites(house: LabMesh) -> None:
    prometheus = Image(programs=("/usr/bin/prometheus",), changes=("ENV PATH=/usr/bin",))
    published = Registry(house.lab).publish_all({CADDY: images()[CADDY], "prom/prometheus:2": prometheus})
    *setup, deploy = manual_setup_commands()
    house.sh("\n".join(each for each in setup if "postgres" not in each and "gitea" not in each), folder="~")
    files = {path: text.decode() for path, text in bundled_module("overview").items()}
    files |= {f"modules/{name}/module.yaml": f"module: {name}\n{text}" for name, text in MODULES.items()}
    for path, text in files.items():
        house.file(path).parent.mkdir(exist_ok=True)
        house.file(path).write_text(
            text.replace("CADDY", published[CADDY]).replace("PROMETHEUS", published["prom/prometheus:2"])
        )
    house.use_image(CADDY, published[CADDY])
    house.fit_caddy()
    house.sh("gitmesh assign gate sparta && gitmesh assign monitor sparta")
    house.sh("gitmesh assign strict sparta --set web.name=strict.example.org")
    for id_, port in (PROTECTED | {f"other@{node}": 8003 for node in NODES}).items():
        grant = "--grant host-network" if id_.startswith("hosted") else ""
        options = f"--set web.name={name_of(id_)} --place http={port} {grant}"
        house.sh(f"gitmesh assign {id_.replace('@', ' ')} {options}")
    house.sh(deploy)
    house.until("the sites run", house.is_settled)


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    with booted_mesh(tmp_path_factory.mktemp("lab") / "machines") as house:
        deploy_sites(house)
        yield house


def name_of(id_: str) -> str:
    return f"{id_.replace('@', '-')}.example.org"


def visit(house: LabMesh, id_: str, *options: str) -> str:
    """Return the front page as an outside client sees it, followed by the HTTP status."""
    name = name_of(id_)
    curl = ("curl", "-sk", "--noproxy", "*", "-m", "20", "-w", "%{http_code}", *options)
    return house.lab.outside(
        *curl, "--resolve", f"{name}:443:{WORLD}.13", f"https://{name}/", check=False
    ).said


def fetch_in(house: LabMesh, id_: str, address: str) -> str:
    module, _, node = id_.partition("@")
    command = f"podman exec hellas.{module}.main busybox timeout 10 busybox wget -qO- http://{address}"
    return house.lab[node].shell(command, check=False)


def bypasses(house: LabMesh) -> list[bool]:
    """Return whether the unrelated containers reach each published port, and their local site's container."""
    found = []
    for node in NODES:
        inspect = "podman inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'"
        targets = [f"{id_.partition('@')[2]}.hellas.internal:{port}" for id_, port in PROTECTED.items()]
        targets.append(house.lab[node].shell(f"{inspect} hellas.site.main").strip() + ":8080")
        (remote,) = NODES.keys() - {node}
        assert fetch_in(house, f"other@{node}", f"{remote}.hellas.internal:8003") == "hello"
        found += [fetch_in(house, f"other@{node}", each) == "hello" for each in targets]
    return found


def assert_protected(house: LabMesh) -> None:
    def is_scraped() -> bool:
        targets = fetch_in(house, "monitor@sparta", "127.0.0.1:9090/api/v1/targets")
        return targets.count('"health":"up"') == len(PROTECTED) + len(NODES)

    sites = (*PROTECTED, "other@sparta", "other@delphi")
    house.until(
        "the sites answer", lambda: {visit(house, each, *SESSION) for each in sites} == {"hello200"}, 200
    )
    assert {visit(house, each) for each in PROTECTED} == {"401"}
    assert not any(bypasses(house))
    house.until("Prometheus scrapes every site", is_scraped, 90)


def set_sign_in(house: LabMesh, required: bool) -> None:
    house.sh("\n".join(f"gitmesh set {each} web.sign-in {json.dumps(required)}" for each in PROTECTED))
    house.deploy("Change sign-in")
    house.until("the change is applied", house.is_settled)


def test_sign_in_closes_the_ports(house: LabMesh) -> None:
    assert all(bypasses(house))
    set_sign_in(house, required=True)
    assert_protected(house)
    assert not house.causes()


def test_ports_stay_closed_after_a_reboot_without_any_pull(house: LabMesh) -> None:
    for machine in house.lab.machines.values():
        machine.shell("systemctl disable --now gitmesh.timer")
        machine.reboot()
    assert_protected(house)
    for machine in house.lab.machines.values():
        assert not machine.shell("systemctl show --value -p InvocationID gitmesh.service").strip()
        machine.shell("systemctl enable --now gitmesh.timer")


def test_rules_return_after_a_firewall_reload(house: LabMesh) -> None:
    sparta = house.lab["sparta"]
    sparta.shell(
        "systemctl unmask nftables && systemctl restart nftables && nft list table inet gitmesh_guard"
    )
    assert_protected(house)
    house.until("the mesh is idle", house.is_settled)
    house.next_minute()
    sparta.shell("nft delete table inet gitmesh_guard")
    house.until("a pull restores the rules", lambda: not any(bypasses(house)), 90)


def test_status_names_a_stopped_sign_in_server(house: LabMesh) -> None:
    house.lab["sparta"].shell("systemctl stop hellas.gate.main")
    assert [visit(house, each, *SESSION) for each in ("site@delphi", "other@delphi")] == ["502", "hello200"]
    house.until("status names it", lambda: "site@delphi" in str(house.causes().get("gate@sparta")), 120)
    house.lab["sparta"].shell("systemctl start hellas.gate.main")
    house.until("the mesh recovers", house.is_settled)


@pytest.mark.soak
def test_wildcard_certificate_reaches_only_the_edge_and_is_renewed(house: LabMesh) -> None:
    file = house.file("../own.pem")
    for _ in range(2):
        file.write_bytes(self_signed(name_of("other@sparta"), "*.wild.example.org"))
        house.sh("gitmesh set other@sparta web.certificate --secret < ~/own.pem")
        house.sh("gitmesh set other@sparta web.aliases '*.wild.example.org'")
        house.deploy("Use our certificate")
        verify = ("--no-insecure", "--cacert", str(file))
        house.until(
            "the certificate is served",
            lambda verify=verify: (
                {visit(house, each, *verify) for each in ("a.wild", "other@sparta")} == {"hello200"}
            ),
            200,
        )
    search = "grep -rl 'BEGIN PRIVATE KEY' /run/gitmesh"
    assert [bool(house.lab[each].shell(search, check=False)) for each in NODES] == [False, True]
    house.sh("gitmesh set other@sparta web.aliases --unset; gitmesh set other@sparta web.certificate --unset")
    house.deploy("Return to automatic certificates")
    house.until("the change is applied", house.is_settled)
    assert visit(house, "other@sparta") == "hello200"


@pytest.mark.soak
def test_overview_is_published_behind_sign_in_and_kept_current(house: LabMesh) -> None:
    house.sh("gitmesh add overview --node sparta --wait 0 --yes", check=False)  # 1: not deployed yet
    house.sh("gitmesh deploy")
    house.until("the overview is built", lambda: "hosted" in visit(house, "overview", *SESSION))
    assert visit(house, "overview") == "401"
    house.sh(f"gitmesh set overview web.allow {WORLD}.2 && gitmesh set site@sparta web.allow {WORLD}.3")
    house.deploy("Admit one address")
    house.until("the overview is rebuilt", lambda: "Admit one address" in visit(house, "overview", *SESSION))
    assert visit(house, "site@sparta", *SESSION) == "403"


@pytest.mark.soak
def test_ports_reopen_when_the_protection_is_removed(house: LabMesh) -> None:
    house.sh("gitmesh remove overview@sparta && gitmesh set site@sparta web.allow --unset")
    set_sign_in(house, required=False)
    assert all(bypasses(house))
