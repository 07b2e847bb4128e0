"""An assignment that needs `gitmesh pull --take-over` is reported as waiting, also in format 1."""

from __future__ import annotations

import json
import subprocess
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.assess.from_format1 import describe_wait
from gitmesh.core.adopt.inspect_output import MountPoint, PublishedPort, RunningContainer
from gitmesh.core.model.condition import Condition, Reason, Severity, with_start_times
from gitmesh.core.model.declaration import ProvisionSpec
from gitmesh.fsops import RootDir
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.holes import fill
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull.reporting import to_format1
from gitmesh.host.pull.reporting.conditions import apply_conditions, merge_errors
from gitmesh.host.pull.steps import provide
from gitmesh.host.runtimes.podman import foreign_containers
from tests.host.sample_declaration import DECLARATION, STORE, VALUES

pytestmark = pytest.mark.rule("E6", "G10")

ID = "store@athens"
SAME = RunningContainer(name="old", engine="docker", image="docker.io/postgres:17", id="1")
OTHER = replace(SAME, image="example.org/other:1")
DATA = {"/data": MountPoint(STORE.directories["data"].location)}
PORT = {(5432, "tcp"): (PublishedPort(address="", port=31004),)}
DB = STORE.containers["db"]
COMPOSED = {"com.docker.compose.project": "store", "com.docker.compose.service": "db"}


def findings_with_container(stranger, folder: Path, monkeypatch, declaration=DECLARATION, others=()):
    monkeypatch.setattr(foreign_containers, "list_local_containers", lambda: (stranger, *others))
    filled = fill(declaration, VALUES).assignments[ID]
    with RootDir(folder) as root, pytest.raises(ContainerError) as raised:
        foreign_containers.ForeignContainers(root, "ours").check(filled, "db")
    what, error = "container db", raised.value
    outcome = ApplyResult(ID, "failed", failed={what: str(error)}, reasons={what: error.reason})
    return list(apply_conditions(DECLARATION, ApplySummary((outcome,))))


@pytest.mark.parametrize(
    "stranger", [replace(OTHER, mounts=DATA), replace(SAME, ports=PORT), replace(SAME, labels=COMPOSED)]
)
def test_predecessor_causes_a_wait_with_takeover_command(stranger, tmp_path, monkeypatch):
    found = findings_with_container(stranger, tmp_path, monkeypatch)
    first = with_start_times([each.condition for each in found], [], 1000)
    (hour,), (week,) = (with_start_times(first, first, 1000 + each) for each in (3600, 7 * 86400))
    assert (hour.severity, week.severity) == (Severity.WAITING, Severity.OVERDUE)
    assert hour.message.endswith("gitmesh pull --take-over old")
    assert not to_format1.failed_entries(found, [week])
    (wait,) = to_format1.waiting_entries(found, [hour], DECLARATION, [], 4600)
    assert "gitmesh pull --take-over old" in describe_wait(ID, wait.on, wait.requirement)


@pytest.mark.parametrize(
    ("project", "running", "own", "waits"),
    [
        ("docker", "db web", "db web worker", True),
        ("docker", "db", "db", True),
        ("shop", "db web", "db web", False),
        ("docker", "db", "db web", False),
        ("docker", "db web wiki", "db web", False),
    ],
)
def test_generic_project_is_known_by_its_containers(project, running, own, waits, tmp_path, monkeypatch):
    """The importer asks for another name, so the project's name cannot match the module's."""

    def image(name):
        return SAME.image if name == "db" else f"example.org/{name}:1"

    labels = {"com.docker.compose.project": project}
    found = [
        replace(SAME, id=name, image=image(name), labels=labels | {"com.docker.compose.service": name})
        for name in running.split()
    ]
    spec = replace(
        STORE, provides={}, containers={name: replace(DB, image=image(name)) for name in own.split()}
    )
    filled = fill(replace(DECLARATION, assignments={ID: spec}), VALUES).assignments[ID]
    monkeypatch.setattr(foreign_containers, "list_local_containers", lambda: found)
    with RootDir(tmp_path) as root, pytest.raises(ContainerError) if waits else nullcontext():
        foreign_containers.ForeignContainers(root, "ours").check(filled, "db")


def test_only_directories_of_this_container_are_expected(tmp_path, monkeypatch):
    more = {**STORE.directories, "other": replace(STORE.directories["data"], location="/srv/other")}
    declared = replace(DECLARATION, assignments={ID: replace(STORE, directories=more)})
    for mounts, is_missed in ((DATA, False), ({}, True)):
        (found,) = findings_with_container(
            replace(SAME, labels=COMPOSED, mounts=mounts), tmp_path, monkeypatch, declared
        )
        assert ("without its data" in found.condition.message) == is_missed


def test_other_software_at_its_port_is_a_failure(tmp_path, monkeypatch):
    (found,) = findings_with_container(replace(OTHER, ports=PORT), tmp_path, monkeypatch)
    assert found.condition.reason is Reason.PORT_TAKEN and found.error


def test_one_command_takes_over_all_matching_project_containers(tmp_path, monkeypatch):
    two = replace(STORE, containers={**STORE.containers, "copy": STORE.containers["db"]})
    copy = {**COMPOSED, "com.docker.compose.service": "copy"}
    others = [
        replace(SAME, name="copy", id="2", labels=copy),
        replace(SAME, name="theirs", id="3", labels={**copy, "com.docker.compose.project": "shop"}),
        replace(SAME, name="extra", id="4", labels={**copy, "com.docker.compose.service": "extra"}),
    ]
    declared = replace(DECLARATION, assignments={ID: two})
    (found,) = findings_with_container(
        replace(SAME, labels=COMPOSED), tmp_path, monkeypatch, declared, others
    )
    assert found.condition.message.endswith("gitmesh pull --take-over old --take-over copy")


def test_takeover_command_excludes_unrelated_containers(tmp_path, monkeypatch):
    others = [replace(OTHER, name="theirs", id="2", ports=PORT)]
    (found,) = findings_with_container(replace(SAME, mounts=DATA), tmp_path, monkeypatch, others=others)
    assert found.condition.message.endswith("gitmesh pull --take-over old")


def test_shared_wait_is_reported_once():
    failed = {
        "container a": "old has /data",
        "container b": "old has /data",
        "container c": "other has port 1",
    }
    outcome = ApplyResult(ID, "failed", failed=failed, reasons=dict.fromkeys(failed, Reason.AWAITS_TAKE_OVER))
    found = apply_conditions(DECLARATION, ApplySummary((outcome,)))
    assert [each.condition.message.split(": ")[1] for each in found] == ["container a", "container c"]


PROVIDER = replace(
    STORE,
    provides={"postgres-database": ProvisionSpec("postgres", address="10.7.0.11", port=31004)},
    containers={**STORE.containers, "copy": replace(STORE.containers["db"], publish=())},
)


@pytest.mark.rule("G12")
@pytest.mark.parametrize(("runs", "down"), [((), [ID]), (("copy",), [ID]), (("db",), [])])
def test_a_provider_is_down_while_its_own_server_does_not_run(runs, down):
    runtime = SimpleNamespace(starts_containers=True, runs=lambda _, name: name in runs)
    assert list(provide.stopped_providers(replace(DECLARATION, assignments={ID: PROVIDER}), runtime)) == down


def test_second_writer_is_reported_for_a_paused_assignment():
    twin = Condition(ID, Reason.APPLY_FAILED, "shares /data with old of docker")
    summary = ApplySummary((), paused={ID: "left alone"}, obstacles=(twin,))
    found = merge_errors(DECLARATION, list(apply_conditions(DECLARATION, summary)), [], summary.paused)
    assert twin in [each.condition for each in found]


@pytest.mark.parametrize(("is_active", "ends"), [("true", "kill"), ("false", "stop")])
def test_second_writer_is_killed_only_if_the_service_is_active(monkeypatch, is_active, ends):
    twin = replace(SAME, labels=COMPOSED, mounts=DATA)
    others = [
        twin,
        replace(twin, name="client", id="2", mounts={}),
        replace(OTHER, name="x", labels=COMPOSED),
    ]
    monkeypatch.setattr(foreign_containers, "list_local_containers", lambda wake: others)
    filled = fill(DECLARATION, VALUES).assignments[ID]
    assert not list(foreign_containers.second_writers([filled], "/other", lambda *_: ""))
    (output,) = foreign_containers.second_writers([filled], "/other", lambda *_: "hellas.store.db")
    stand_ins = f'systemctl() {{ {is_active}; }}; docker() {{ echo "$@"; }}; gitmesh() {{ echo "$@"; }}; '
    did = subprocess.check_output(
        ["sh", "-c", stand_ins + output.message.partition("on the node: ")[2]], text=True
    )
    assert [each for each in did.splitlines() if "update" not in each] == [
        f"{ends} old",
        "stop client",
        f"restart {ID}",
    ]


@pytest.mark.parametrize("job_ends", [True, False])
def test_listing_skips_a_removed_container_but_reports_a_broken_engine(job_ends, tmp_path, monkeypatch):
    present = ["web", "job"]

    def podman(command, *arguments):
        if command == "ps":
            return "\n".join(present)
        if "job" in arguments:
            if job_ends:
                present.remove("job")
            raise ContainerError("podman container: failed")
        return json.dumps([{"Id": each, "Config": {}, "State": {"Running": True}} for each in arguments[1:]])

    monkeypatch.setattr(foreign_containers, "podman", podman)
    monkeypatch.setattr(foreign_containers, "_DOCKER_SOCKET", tmp_path / "absent")
    if job_ends:
        assert [each.id for each in foreign_containers.list_local_containers()] == ["web"]
    else:
        with pytest.raises(ContainerError):
            foreign_containers.list_local_containers()
