"""Five imported Compose projects of real applications run in one mesh.

Three ran under Docker Compose on the same machine and keep their data. Two start empty. The tests share
state, run in order, and follow gitmesh's instructions.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import pytest

from tests.composefile.official_parser import PROGRAM as COMPOSE
from tests.lab.enclosure import Done
from tests.lab.lab import lab
from tests.lab.mesh import FIRST, House, start_lines
from tests.lab.network import WORLD
from tests.lab.registry import PLACE, Registry
from tests.lab.software import applications
from tests.real import require

pytestmark = [pytest.mark.system, pytest.mark.real]
PROJECTS = Path(__file__).parent / "projects"
RAN = {"forge": "3000/api/healthz", "calendar": "5232/.web/", "counter": "7379/PING"}
"""The port and path at which each project responds under Docker."""
CURL = ("curl", "--silent", "--show-error", "--fail-with-body", "--max-time", "60")
TIMED_OUT = 28
ADA = ("--user", "ada:her-own-password")
ISSUES = "api/v1/repos/ada/notes/issues"
EVENT = (
    "BEGIN:VCALENDAR\nVERSION:2.0\nBEGIN:VEVENT\nUID:1\nDTSTART:20300101T100000Z\nSUMMARY:Dentist\n"
    "END:VEVENT\nEND:VCALENDAR\n"
)


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """One machine with the projects, and an undeployed mesh with PostgreSQL and Caddy."""
    require(COMPOSE, "no docker-compose (conda-forge has it)")
    require(shutil.which("dockerd", path="/usr/sbin:/usr/bin"), "no Docker here (Debian: docker.io)")
    require(shutil.which("skopeo"), "skopeo is not installed")
    images = applications()
    with lab(tmp_path_factory.mktemp("lab") / "machines", {FIRST: 13}, public=FIRST) as booted:
        house = House(booted)
        house.prepare()
        Registry(booted).publish_all(images)
        with ThreadPoolExecutor() as beside:
            running = beside.submit(run_by_compose, house)
            lines = [each for each in start_lines()[:-1] if "add sparta" not in each and "gitea" not in each]
            house.sh("\n".join(lines).replace("sparta", FIRST), folder="~")
            mirror = f"registries: {{docker.io: {{mirror: '{PLACE}'}}}}"
            house.edit("mesh.yaml", "mesh: hellas\n", f"mesh: hellas\n{mirror}\n")
            house.fit_caddy()
            house.sh("gitmesh image pin postgres && gitmesh image pin caddy")
            house.sh("git config push.autoSetupRemote true")
            running.result()
        yield house


def run_by_compose(house: House) -> None:
    """Start three of the projects with Docker Compose, and give each some data."""
    machine = house.lab[FIRST]
    shutil.copytree(PROJECTS, machine.files / "srv", dirs_exist_ok=True)
    machine.write("srv/forge/.env", "DB_PASSWORD=GMCANARYforge1\n")
    machine.write("srv/images/.env", "HTTP_SECRET=GMCANARYimages1\n")
    layers = {"storage-driver": "vfs", "data-root": "/var/lib/containers/docker"}
    machine.write("etc/docker/daemon.json", json.dumps({**layers, "registry-mirrors": [f"http://{PLACE}"]}))
    # Docker sets a DROP policy only if forwarding was disabled, as on a fresh Debian.
    machine.shell("echo 0 >/proc/sys/net/ipv4/ip_forward && systemctl start docker")
    for name, where in RAN.items():
        answers = f"{' '.join(CURL)} --retry 90 --retry-delay 1 --retry-all-errors http://127.0.0.1:{where}"
        script = f"cd /srv/{name} && {COMPOSE} up --detach --quiet-pull && {answers} || ! {COMPOSE} logs"
        machine.run("sh", "-c", script, within=400)
    account = (
        "--username ada --password her-own-password --email ada@example.org --must-change-password=false"
    )
    machine.shell(f"docker exec forge-server-1 gitea admin user create {account}")
    for where, *how in (
        ("3000/api/v1/user/repos", *ADA, "--json", '{"name": "notes", "auto_init": true}'),
        (f"3000/{ISSUES}", *ADA, "--json", '{"title": "before"}'),
        ("5232/ada/dates/", *ADA, "--request", "MKCALENDAR"),
        ("5232/ada/dates/1.ics", *ADA, "--request", "PUT", "--data-binary", EVENT),
        ("7379/SET/visits/41",),
    ):
        machine.run(*CURL, *how, f"http://127.0.0.1:{where}")


def visit(house: House, name: str, path: str, *how: str, check: bool = True) -> Done:
    """Request a project's public URL as an external client."""
    way = ("--insecure", "--resolve", f"{name}.hellas.net:443:{WORLD}.13")
    return house.lab.outside(*CURL, *way, *how, f"https://{name}.hellas.net/{path}", check=check)


def comes_up(house: House, name: str, path: str, says: str, *how: str) -> None:
    """Wait until the response contains `says`."""
    house.until(f"{name} says {says}", lambda: says in visit(house, name, path, *how, check=False).said)


def command(pattern: str, said: str) -> str:
    found = re.search(pattern, said)
    assert found is not None, said
    return found[1]


def in_docker(house: House) -> set[str]:
    return set(house.sh("docker ps --format '{{.Names}}'").split())


def test_nothing_that_has_data_begins_without_it(house: House) -> None:
    before = in_docker(house)
    for name in ("calendar", "counter", "images", "metrics", "site"):
        house.sh(f"gitmesh import compose /srv/{name} --node {FIRST}")
    house.sh(f"gitmesh assign images {FIRST} --set web.name=images.hellas.net")
    house.deploy("all but the forge")
    for name in ("calendar", "counter"):
        house.until(f"{name} waits", lambda name=name: "gitmesh node adopt" in house.why(f"{name}@{FIRST}"))
    assert not house.runs(FIRST, "hellas.(calendar|counter).*")
    assert in_docker(house) == before


def test_doctor_has_the_command_that_opens_dockers_firewall(house: House) -> None:
    house.until("Caddy answers on the machine", lambda: house.lab[FIRST].reaches(f"{WORLD}.13", 443))
    assert visit(house, "images", "v2/", "--max-time", "1", check=False).status == TIMED_OUT
    said = house.sh("gitmesh doctor", check=False)
    house.sh(command(r"firewall: .*\n *try: (.*)", said).replace("sudo ", ""))
    comes_up(house, "images", "v2/", "{}")


def test_radicale_and_webdis_go_on_with_their_folder_and_volume(house: House) -> None:
    said = house.sh(f"gitmesh import compose /srv/forge --node {FIRST}")
    said = house.sh(command("before you commit: (.*)", said))
    assert "the image changes from" not in said and "sudo gitmesh doctor" in said
    house.deploy("adopt them")
    house.sh(command("(gitmesh pull --take-over .*)", said), check=False)
    comes_up(house, "calendar", "ada/dates/1.ics", "SUMMARY:Dentist", *ADA)
    comes_up(house, "counter", "GET/visits", '{"GET":"41"}')
    assert in_docker(house) == {"forge-server-1", "forge-db-1"}


def test_gitea_starts_once_its_database_is_loaded(house: House) -> None:
    forge = f"forge@{FIRST}"
    house.until("it waits for its database", lambda: "copy the data:" in house.why(forge))
    assert not house.runs(FIRST, "hellas.forge.server")
    house.lab[FIRST].run(*CURL, *ADA, "--json", '{"title": "meanwhile"}', f"http://127.0.0.1:3000/{ISSUES}")
    said = house.sh("gitmesh status", check=False)
    house.sh(command(r"copy the data:\n +(.*)", said))
    assert not in_docker(house)
    house.sh(command("(gitmesh assign forge .*--moved .*)", said))
    house.deploy("its database is there")
    comes_up(house, "forge", "ada/notes/raw/branch/main/README.md", "# notes")
    house.until("all runs as it was deployed", house.is_settled)
    visit(house, "forge", ISSUES, *ADA, "--json", '{"title": "after"}')
    issues = json.loads(visit(house, "forge", ISSUES).said)
    assert {each["number"]: each["title"] for each in issues} == {1: "before", 2: "meanwhile", 3: "after"}


def test_the_registry_keeps_what_is_pushed_in_its_directory(house: House) -> None:
    digest = sha256(b"a layer").hexdigest()
    begun = visit(house, "images", "v2/notes/blobs/uploads/", "--request", "POST", "--include").said
    upload = command(r"(?i)location: https://images.hellas.net/(\S+)", begun)
    layer = ("--request", "PUT", "--header", "Content-Type: application/octet-stream", "--data", "a layer")
    visit(house, "images", f"{upload}&digest=sha256:{digest}", *layer)
    assert visit(house, "images", f"v2/notes/blobs/sha256:{digest}").said == "a layer"
    assert list((house.lab[FIRST].files / "var/lib/mesh/images/data").rglob(digest))


def test_prometheus_scrapes_what_its_mounted_file_names(house: House) -> None:
    comes_up(house, "metrics", "api/v1/query?query=up==1", '"job":"itself"')


def test_a_new_directory_begins_with_what_the_image_has_there(house: House) -> None:
    comes_up(house, "site", "index.html", "of the image")


def test_a_job_runs_after_the_container_that_it_needs(house: House) -> None:
    comes_up(house, "site", "migrated", "of the image")


def test_a_container_starts_when_the_one_that_it_depends_on_is_healthy(house: House) -> None:
    comes_up(house, "site", "worked", "of the image")


def test_when_docker_starts_again_nothing_old_comes_back_and_the_firewall_is_open(house: House) -> None:
    house.sh("iptables --flush DOCKER-USER && systemctl restart docker")
    assert not in_docker(house)
    assert house.doctor(FIRST)["firewall"] == "ok"
    assert visit(house, "counter", "INCR/visits").said == '{"INCR":42}'
