"""Run the release guide's application in production, staging and previews, from one module.

Production is under load throughout, and may lose only a connection that opens while Caddy reloads. The tests
share state and run in order. They print durations, which mean something only on an idle host.
"""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest

from tests.apps.wait import wait_until
from tests.lab.notes_project import build
from tests.lab.notes_site import notes_site
from tests.lab.notes_visitors import RATE, assert_served, start_visitors, summary, visits
from tests.lab.quick_start import SECOND, SERVER
from tests.lab.workstation import Workstation

pytestmark = [pytest.mark.soak, pytest.mark.real]
PRODUCTION, STAGING = "notes", "notes-staging"
PREVIEWS = [f"{STAGING}-pr-{number}" for number in (1, 2, 3)]
INSTANCES = [PRODUCTION, STAGING, *PREVIEWS]
TOTAL = int(os.environ.get("GITMESH_PREVIEWS", "5"))
"""The number of previews that are opened and closed."""
BATCH = 8

_SQL = "podman exec example.postgres-staging.postgres psql -U postgres -Atc"
_WEED = "podman exec -i example.seaweedfs-staging.seaweedfs weed shell -master=127.0.0.1:9333 2> /dev/null"
_RESOURCES = {
    "containers": (SECOND, "podman ps --all --format '{{.Names}}' | sed s/web_[ab]/web/"),
    "networks": (SECOND, "podman network ls --quiet"),
    "volumes": (SECOND, "podman volume ls --quiet"),
    "units": (SECOND, "systemctl list-unit-files --no-legend 'example.*' | sed 's/ .*//; s/web_[ab]/web/'"),
    "ports": (SECOND, r"{ ss -Hltn; nft --stateless list ruleset; } | grep -Eo '\b31[0-9]{3}\b'"),
    "databases": (SECOND, f"{_SQL} 'select datname from pg_database'"),
    "database logins": (SECOND, f"{_SQL} 'select rolname from pg_roles'"),
    "buckets": (SECOND, f"echo fs.ls /buckets | {_WEED} | grep -o 'notes.*'"),
    "bucket keys": (SECOND, f"echo s3.configure | {_WEED} | grep accessKey"),
    # The state file keeps only the last version number of a deleted secret.
    "secrets": (
        SERVER,
        "grep -rho --exclude=_state.json 'notes[-_@.a-z0-9]*' /var/lib/mesh/gitmesh-vault/store",
    ),
    "routes": (SERVER, "grep -o 'notes[^\"]*' /var/lib/mesh/caddy/config/caddy/autosave.json"),
}
"""The node and the command that list each kind of resource, without asking gitmesh."""


@pytest.fixture(scope="module")
def operator(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workstation]:
    with notes_site(tmp_path_factory) as made:
        if RATE:  # without load, durations are comparable, but production's requests cannot be tested
            start_visitors(made.lab, {SECOND: f"{PRODUCTION}.example.org"})
        yield made


@pytest.fixture
def no_production_request_fails(operator: Workstation) -> Iterator[None]:
    earlier = len(visits(operator.lab, SECOND))
    yield
    assert_served(visits(operator.lab, SECOND)[earlier:])


@pytest.fixture(scope="module")
def without_previews(operator: Workstation) -> dict[str, set[str]]:
    """The resources that exist when the first test asks for them."""
    found = list_resources(operator)
    # The first backup of staging may still be dumping its database, in a container with a random name.
    found["containers"] = {each for each in found["containers"] if each.startswith("example.")}
    return found


def list_resources(operator: Workstation) -> dict[str, set[str]]:
    return {
        kind: set(operator.lab[node].shell(command).splitlines())
        for kind, (node, command) in _RESOURCES.items()
    }


def running_containers(operator: Workstation) -> set[str]:
    """Return the containers of services, without those of backups."""
    command = "podman ps --filter 'name=^example[.]' --format '{{.Names}} {{.ID}} {{.StartedAt}}'"
    return {line for node in (SERVER, SECOND) for line in operator.lab[node].shell(command).splitlines()}


def visit(operator: Workstation, name: str) -> dict[str, Any]:
    """Wait for the site's certificate and route, and return the description of its server."""
    request = f"curl -fs --retry 120 --retry-delay 1 --retry-all-errors https://{name}.example.org/quick"
    return json.loads(operator.run(request))


def use_storage(operator: Workstation, name: str, *arguments: str) -> Any:
    """Run `notes_app/probe/storage.py` in the instance's web container."""
    program = shlex.join(["python", "-m", "probe.storage", *arguments])
    return json.loads(operator.run(f"gitmesh exec {name} --container web -- {program}"))


def change_previews(operator: Workstation, close: Iterable[int] = (), open_: Iterable[int] = ()) -> None:
    """Close and open previews in one pull request."""
    for number in close:
        operator.run(f"gitmesh preview {STAGING} {number} --close")
    for number in open_:
        operator.run(f"gitmesh preview {STAGING} {number} 1")
    operator.change("gitmesh sync --commit")


def start_up_seconds(operator: Workstation, name: str) -> float:
    """Return the time that a new instance spent in its migration and in loading Django for the web server."""
    times = {}
    for line in operator.lab[SECOND].shell("podman events --stream=false --format json").splitlines():
        event = json.loads(line)
        if event.get("Name", "").startswith(f"example.{name}."):
            times[event["Name"].split(".")[2], event["Status"]] = event["timeNano"] / 1e9
    migration = times["migrate", "died"] - times["migrate", "start"]
    return migration + visit(operator, name)["started"] - times["web_a", "start"]


def instances_on_version(operator: Workstation, version: int) -> set[str]:
    return {name for name in INSTANCES if visit(operator, name)["version"] == version}


def reload_times(operator: Workstation) -> list[float]:
    started = "journalctl -o cat -u example.caddy.caddy | grep -F 'admin endpoint started'"
    return [json.loads(each)["ts"] for each in operator.lab[SERVER].shell(started).splitlines()]


def was_dropped_by_reload(request: dict[str, Any], reloads: list[float]) -> bool:
    """Return whether a request got no response, and began just as Caddy added or removed a route."""
    is_dropped = "error" in request and not request["error"].startswith("<HTTPError")
    return is_dropped and any(abs(request["began"] - each) < 0.5 for each in reloads)


def test_adding_staging_restarts_nothing(operator: Workstation) -> None:
    before = running_containers(operator)
    operator.change(f"gitmesh add notes@{SECOND} --instance {STAGING} --environment staging --yes")
    assert visit(operator, STAGING)["login"] != visit(operator, PRODUCTION)["login"]
    assert running_containers(operator) > before


@pytest.mark.usefixtures("without_previews")
def test_preview_serves_at_the_printed_url(operator: Workstation) -> None:
    opened = operator.run(f"gitmesh preview {STAGING} 1 1 --pr")
    assert f"https://{PREVIEWS[0]}.example.org" in opened
    operator.merge(opened)
    operator.run("git pull -q")
    with ThreadPoolExecutor() as pool:
        began, sync = time.monotonic(), pool.submit(operator.run, "gitmesh sync")
        visit(operator, PREVIEWS[0])
        elapsed = time.monotonic() - began
        sync.result()
    start_up = start_up_seconds(operator, PREVIEWS[0])
    print(f"\nthe preview served {elapsed:.1f} s after `sync` began, including {start_up:.1f} s of start-up")


def test_one_module_runs_in_production_staging_and_three_previews(operator: Workstation) -> None:
    before = running_containers(operator)
    change_previews(operator, open_=(2, 3))
    assert len({visit(operator, name)["login"] for name in INSTANCES}) == len(INSTANCES)
    assert operator.run("ls -d modules/notes*").split() == ["modules/notes"]
    assert running_containers(operator) > before


def test_previews_have_no_backups(operator: Workstation) -> None:
    sets = operator.query("gitmesh backup list")["sets"]
    assert {each.partition("@")[0] for each in sets} & set(INSTANCES) == {PRODUCTION, STAGING}


def test_no_instance_reads_the_database_or_bucket_of_another(operator: Workstation) -> None:
    locations = {name: use_storage(operator, name, "write", name) for name in INSTANCES}
    for name in INSTANCES:
        expected = {other: [None, None] for other in INSTANCES} | {name: [[name], name]}
        assert use_storage(operator, name, "read", json.dumps(locations)) == expected


@pytest.mark.usefixtures("no_production_request_fails")
def test_version_goes_from_a_preview_to_staging(operator: Workstation) -> None:
    operator.change(f"gitmesh preview {STAGING} 1 2 --sync")
    assert instances_on_version(operator, 2) == {PREVIEWS[0]}
    operator.change(f"gitmesh image set {STAGING} --from {PREVIEWS[0]} --sync")
    assert instances_on_version(operator, 2) == {PREVIEWS[0], STAGING}


@pytest.mark.usefixtures("no_production_request_fails")
def test_version_goes_from_staging_to_production(operator: Workstation) -> None:
    operator.change(f"gitmesh image set {PRODUCTION} --from {STAGING} --sync")
    assert instances_on_version(operator, 2) == {PREVIEWS[0], STAGING, PRODUCTION}


def test_closed_previews_leave_nothing(operator: Workstation, without_previews: dict[str, set[str]]) -> None:
    for kind, found in list_resources(operator).items():
        assert found > without_previews[kind], f"the open previews' {kind} are not listed"
    lasting = {each for each in running_containers(operator) if "-pr-" not in each}

    # The last preview never starts.
    build(operator.laptop, 3, "migration")
    operator.run(f"echo 'previews: {{limit: 12}}' >> mesh.yaml && gitmesh preview {STAGING} {TOTAL} 3")
    opened = range(1, len(PREVIEWS) + 1)
    while opened.stop < TOTAL:
        closed, opened = opened, range(opened.stop, min(opened.stop + BATCH, TOTAL))
        change_previews(operator, closed, opened)
        for number in opened:
            assert use_storage(operator, f"{STAGING}-pr-{number}", "write", "disposable")
            assert visit(operator, f"{STAGING}-pr-{number}")["version"] == 1
    change_previews(operator, close=(*opened, TOTAL))

    # The vault deletes keys after `sync` has ended, once a later deployment records the purge of their data.
    with suppress(AssertionError):  # the comparison below shows what remains
        wait_until(lambda: list_resources(operator) == without_previews)
    assert list_resources(operator) == without_previews
    assert running_containers(operator) == lasting


def test_staging_gets_the_data_of_production_and_migrates_it(operator: Workstation) -> None:
    location = use_storage(operator, STAGING, "write", "replaced")
    operator.run(f"gitmesh backup run {PRODUCTION}")
    operator.change(f"gitmesh restore {STAGING} --at latest --from {PRODUCTION} --yes")
    copied = use_storage(operator, STAGING, "read", json.dumps({STAGING: location}))
    assert copied == {STAGING: [[PRODUCTION], PRODUCTION]}
    query = shlex.quote("select version from events where kind = 'migrate' order by at")
    for name, migrations in ((PRODUCTION, ["1", "2"]), (STAGING, ["1", "2", "2"])):
        assert operator.run(f"gitmesh exec {name} --db -- -Atc {query}").split() == migrations


def test_production_served_throughout(operator: Workstation) -> None:
    operator.run("podman stop --all --time 100")
    seen, reloads = visits(operator.lab, SECOND), reload_times(operator)
    served = [each for each in seen if not was_dropped_by_reload(each, reloads)]
    print(f"\nproduction served {summary(served)}")
    print(f"{len(reloads)} reloads of Caddy dropped {len(seen) - len(served)} connections")
    assert_served(served)
    assert {each["server"]["version"] for each in served} == {1, 2}
