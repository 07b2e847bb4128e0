"""Conformance tests for every runtime, each on its own machine.

One declaration uses every container and job setting. Fixtures apply, change, damage, rename and remove it in
turn, and each test checks one property after one of these steps.
"""

from __future__ import annotations

import json
import re
import shlex
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from gitmesh.core.model.codec import decode, encode
from gitmesh.core.model.declaration import AssignmentSpec, Declaration, MountSpec
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.runtime_table import RUNTIMES
from tests.host.runtimes.booted.benches import BENCHES, Bench, FolderBench, bench_of
from tests.host.runtimes.booted.full_declaration import (
    ADDRESS,
    APP,
    DATA,
    HOSTS,
    OTHER,
    SHARED,
    TRICKY_ARGUMENTS,
    TRICKY_VARIABLES,
    box,
    containers,
    declaration,
    full_declaration,
    text,
    values,
)
from tests.lab.network import MESH
from tests.real import PROJECT

NEED_NO_CONTAINER = ("test_everything_starts", "test_a_second_apply_does_nothing")
"""The only tests for a runtime that starts no containers."""


@dataclass
class Step:
    """A bench and the results of its last apply, by assignment."""

    bench: Bench
    outcomes: Mapping[str, ApplyResult]

    def inside(self, container: str, *command: str, assignment: str = APP) -> str:
        return self.bench.inside(assignment, container, *command)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test on the runtimes that it applies to."""
    in_folders = [name for name in RUNTIMES if BENCHES.get(name) is FolderBench]
    # CI has time for one machine, and the booted quick start runs podman without Quadlet.
    marks = {"podman": [pytest.mark.real, pytest.mark.system]}
    if "changed" in metafunc.fixturenames:  # CI tests the later steps with a simulated runtime
        marks = dict.fromkeys(RUNTIMES, marks["podman"])
    booted = [name for name in RUNTIMES if name not in in_folders]
    runtimes = [pytest.param(name, marks=marks.get(name, pytest.mark.real)) for name in booted]
    if metafunc.function.__name__ in NEED_NO_CONTAINER:
        # These come last, because pytest groups the tests of a machine by the parameter's position.
        runtimes += map(pytest.param, in_folders)
    metafunc.parametrize("bench", runtimes, indirect=True, scope="module")


@pytest.fixture(scope="module")
def bench(request: pytest.FixtureRequest) -> Bench:
    return bench_of(request.param)(request)


# --- as declared ---------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def applied(bench: Bench) -> Step:
    shared = bench.root / SHARED.lstrip("/")
    shared.mkdir(parents=True)
    (shared / "theirs").write_text("theirs\n")
    return Step(bench, bench.apply(full_declaration(bench.image), values()))


def test_everything_starts(applied: Step) -> None:
    assert {each.result for each in applied.outcomes.values()} == {"applied"}, [
        each.failed for each in applied.outcomes.values()
    ]
    assert set(applied.outcomes[APP].started) == containers("").keys()


@pytest.mark.rule("E1")
def test_a_second_apply_does_nothing(applied: Step) -> None:
    for each in applied.bench.apply(full_declaration(applied.bench.image), values()).values():
        assert (each.changed, each.drifted, each.started, each.stopped, each.removed) == ((), (), (), (), ())


def test_arguments_are_passed_unchanged(applied: Step) -> None:
    assert applied.inside("peer", "cat", "/proc/1/cmdline").split("\0")[4:-1] == list(TRICKY_ARGUMENTS)


def test_environment_is_passed_unchanged(applied: Step) -> None:
    found = dict(
        each.partition("=")[::2] for each in applied.inside("web", "cat", "/proc/1/environ").split("\0")
    )
    assert {name: found.get(name) for name in TRICKY_VARIABLES} == TRICKY_VARIABLES
    assert (found["KEY"], found["PLAIN"]) == ("GMCANARYkey", """ "a=b" $HOME 'c' `d` \\n #e """)


def test_entrypoint_command_and_user(applied: Step) -> None:
    assert applied.inside("web", "cat", "/proc/1/cmdline") == "httpd\0-f\0-p\0008080\0-h\0/srv\0"
    assert "\nUid:\t1000\t1000\t1000\t1000\nGid:\t1000\t" in applied.inside("web", "cat", "/proc/1/status")


def test_c38_files_with_their_owner_and_mode(applied: Step) -> None:
    assert applied.inside("web", "cat", "/run/secrets/key") == "GMCANARYkey"
    seen = applied.inside("web", "stat", "-c", "%a %u:%g", "/run/secrets/key", "/srv/index.html", "/etc/own")
    assert seen.splitlines() == ["400 1000:1000", "444 0:0", "440 1000:1000"]


def test_directory_mounts_and_read_only_flags(applied: Step) -> None:
    applied.inside("web", "touch", "/data/kept")
    assert (applied.bench.root / DATA.lstrip("/") / "kept").exists()
    denied = applied.inside("web", "sh", "-c", "touch /logs/x 2>&1 || touch /etc/own 2>&1 || true")
    assert denied.count("Read-only file system") == 2
    assert applied.inside("trusted", "cat", "/host/theirs") == "theirs\n"


def test_published_ports(applied: Step) -> None:
    for address in (f"{ADDRESS}:31000", "127.0.0.1:31001"):
        assert applied.bench.machine("wget", "-qO-", f"http://{address}/") == "hello\n"
    listens = applied.bench.machine("ss", "-Hlntu")
    assert re.search(r"udp .* 127\.0\.0\.1:31001 ", listens)
    assert not re.search(r" (0\.0\.0\.0|\*):3100[01] ", listens)


def test_port_range(applied: Step) -> None:
    assert applied.bench.machine("wget", "-qO-", f"http://{ADDRESS}:31902/") == "hello\n"
    reserved = re.findall(r":(3190\d) ", applied.bench.machine("ss", "-Hlnu"))
    assert sorted(reserved) == ["31900", "31901", "31902"]


def test_supplementary_groups(applied: Step) -> None:
    assert re.search(r"\nGroups:.*\b44\b", applied.inside("web", "cat", "/proc/1/status"))


def test_directory_of_files(applied: Step) -> None:
    assert applied.inside("web", "cat", "/opt/site/css/main.css") == "body {}\n"
    assert applied.inside("web", "grep", "-c", " /opt/site", "/proc/1/mounts").strip() == "1"


def test_a_user_may_listen_at_port_80(applied: Step) -> None:
    applied.bench.machine(
        "podman", "exec", "--user=1000", "hellas.app.web", "httpd", "-p", "80", "-h", "/srv"
    )
    assert applied.inside("web", "cat", "/proc/sys/net/ipv4/ping_group_range").split() == ["0", "65534"]


def test_names_in_the_assignments_network(applied: Step) -> None:
    for name in ("web", "old_broker", "peer"):
        applied.inside("asked", "nslookup", name)
    assert applied.inside("asked", "wget", "-qO-", "http://web:8080/") == "hello\n"
    assert [applied.inside(each, "hostname").strip() for each in ("web", "peer")] == ["web", "old_broker"]


def test_other_assignments_do_not_resolve(applied: Step) -> None:
    output = applied.inside("web", "sh", "-c", "nslookup peer || echo not there", assignment=OTHER)
    assert "not there" in output


def test_hosts_file_lists_mesh_nodes(applied: Step) -> None:
    hosts = applied.inside("web", "cat", "/etc/hosts")
    for name, address in HOSTS.items():
        assert f"{address} {name}\n" in hosts


def test_working_directory(applied: Step) -> None:
    assert applied.inside("bounded", "sh", "-c", "cd -P /proc/1/cwd && pwd").strip() == "/cache"


def test_shm_and_tmpfs_sizes(applied: Step) -> None:
    output = applied.inside("bounded", "grep", "-E", " (/dev/shm|/scratch) ", "/proc/mounts")
    assert "size=8192k" in output and "size=4096k" in output


@pytest.mark.system
def test_volumes_outlive_their_container(applied: Step) -> None:
    applied.inside("bounded", "touch", "/cache/kept")
    applied.bench.machine("systemctl", "restart", "hellas.app.bounded.service")
    assert applied.inside("bounded", "ls", "/cache") == "kept\n"


def test_granted_privileges_take_effect(applied: Step) -> None:
    assert ADDRESS in applied.inside("trusted", "cat", "/proc/net/fib_trie")
    assert "systemd" in applied.inside("trusted", "cat", "/proc/1/comm")
    assert applied.inside("trusted", "head", "-c", "2", "/dev/gpu") == "\0\0"
    granted = {}
    for name in ("trusted", "mighty"):
        status = f"/proc/{applied.bench.first(APP, name)}/status"
        granted[name] = int(applied.bench.machine("grep", "CapEff", status).split()[1], 16)
    assert granted["trusted"] >> 12 & 1 and not granted["trusted"] >> 21 & 1
    assert granted["mighty"] >> 21 & 1


def test_stop_signal_and_timeout(applied: Step) -> None:
    output = applied.bench.machine(
        "podman", "inspect", "--format={{.Config.StopSignal}} {{.Config.StopTimeout}}", "hellas.app.bounded"
    )
    assert output.strip() in ("10 3", "SIGUSR1 3")


def test_health_by_port_by_command_and_by_none(applied: Step) -> None:
    health = applied.bench.health
    assert health[f"{APP}/web"] == "healthy"
    assert health[f"{APP}/asked"] in ("starting", "healthy"), "no check: that it runs is what tells"
    for _ in range(60):
        output = applied.bench.machine(
            "podman", "ps", "--filter=name=hellas.app.bounded", "--format={{.Status}}"
        )
        if "(healthy)" in output:
            return
        time.sleep(1)
    pytest.fail(output)


# --- jobs ----------------------------------------------------------------------------------------------


def lines(step: Step, name: str) -> list[str]:
    """Wait for a job's output file and return its lines, or an empty list on timeout."""
    path = step.bench.root / DATA.lstrip("/") / name
    for _ in range(200):
        if path.exists() and path.read_text():
            return path.read_text().splitlines()
        time.sleep(0.1)
    return []


def test_init_job_finishes_before_containers_start(applied: Step) -> None:
    assert lines(applied, "first")[0] == "100% 1000"
    assert "GMCANARYadmin1" in lines(applied, "first")[1]


def test_recurring_job_runs_in_its_container(applied: Step) -> None:
    assert lines(applied, "often")[0] == "in $x 1000"


def test_calendar_job_is_scheduled(applied: Step) -> None:
    output = applied.bench.machine(
        "systemctl", "show", "--property=TimersCalendar", "hellas.app.nightly.job.timer"
    )
    assert "OnCalendar=*-*-* 02:30:00" in output
    applied.bench.machine("systemctl", "start", "hellas.app.nightly.job.service")
    assert lines(applied, "nightly") == ["0"]


def test_host_job_gets_secrets_and_environment(applied: Step) -> None:
    applied.bench.machine("systemctl", "start", "hellas.app.outside.job.service")
    assert lines(applied, "outside") == ["GMCANARYkey 50% $x"]


# --- changed -------------------------------------------------------------------------------------------

MISSING = "/srv/missing"
BROKEN = "broken@athens"
PULLED = "pulled@athens"


@dataclass
class Changed(Step):
    """A step that also records the previous container ids, by name."""

    ids: Mapping[str, str]

    def anew(self) -> set[str]:
        """Return the names of new or recreated containers."""
        return {name for name, id_ in ids(self.bench).items() if self.ids.get(name) != id_}


def ids(bench: Bench) -> dict[str, str]:
    """Return the ids of running containers, by name."""
    output = bench.machine("podman", "ps", "--format={{.Names}} {{.ID}}")
    return dict(line.split() for line in output.splitlines() if not line.startswith("hellas.app.first.job"))


def changed_declaration(image: str, hub: str) -> Declaration:
    """Return a declaration with changed files, variables and hosts, a missing folder and image."""
    was = containers(image)
    conf = {"/etc/app.conf": text("two\n")}
    first = full_declaration(
        image,
        told=replace(was["told"], files={**conf, "/etc/consumers/two": text("")}),
        asked=replace(was["asked"], files=conf),
        peer=replace(was["peer"], env={"MORE": "1"}),
    )
    missing = box(image, mounts={"/x": MountSpec(MISSING, kind="access")})
    more = {
        OTHER: AssignmentSpec("other_athens", containers={"web": box(f"{image[:-64]}{'1' * 64}")}),
        BROKEN: AssignmentSpec("broken_athens", containers={"lacks": missing, "whole": box(image)}),
        PULLED: AssignmentSpec("pulled_athens", containers={"tool": box(hub)}),
    }
    return replace(
        first,
        assignments={**first.assignments, **more},
        hosts={**HOSTS, "delphi.hellas.internal": "10.77.0.13"},
        renamed={"pytho": "delphi"},
    )


@pytest.fixture(scope="module")
def changed(applied: Step) -> Changed:
    bench, before = applied.bench, ids(applied.bench)
    return Changed(bench, bench.apply(changed_declaration(bench.image, bench.hub), values(admin=2)), before)


@pytest.mark.rule("E8")
def test_only_changed_containers_are_recreated(changed: Changed) -> None:
    app = changed.outcomes[APP]
    assert (app.stopped, app.started, set(app.reloaded)) == (("peer",), ("peer",), {"told", "asked"})
    assert changed.anew() == {"hellas.app.peer", "hellas.broken.whole", "hellas.pulled.tool"}


def test_c46_reload_updates_file_and_notifies_the_program(changed: Changed) -> None:
    for container in ("told", "asked"):
        assert changed.inside(container, "cat", "/etc/app.conf") == "two\n"
        for _ in range(50):
            if changed.inside(container, "sh", "-c", "cat /tmp/told || true") == "two\n":
                break
        else:
            pytest.fail(f"{container} was not told")


def test_consumer_files_are_added_and_removed(changed: Changed) -> None:
    assert changed.inside("told", "ls", "/etc/consumers") == "two\n"


def test_an_applied_secret_is_seen_without_a_restart(changed: Changed) -> None:
    assert changed.inside("web", "cat", "/run/secrets/admin") == "GMCANARYadmin2"
    assert changed.inside("web", "cat", "/run/secrets/key") == "GMCANARYkey"


def test_a_machine_that_joins_is_known_without_a_restart(changed: Changed) -> None:
    assert f"{MESH}.13 delphi.hellas.internal\n" in changed.inside("web", "cat", "/etc/hosts")


def test_a_renamed_machine_is_known_by_its_earlier_name_too(changed: Changed) -> None:
    assert f"{MESH}.13 pytho.hellas.internal\n" in changed.inside("web", "cat", "/etc/hosts")


@pytest.mark.rule("G9")
def test_c47_a_missing_folder_fails_its_container_alone(changed: Changed) -> None:
    failed = changed.outcomes[BROKEN].failed
    assert failed.keys() == {"container lacks"} and MISSING in failed["container lacks"]
    assert not (changed.bench.root / MISSING.lstrip("/")).exists()


def test_missing_image_leaves_the_assignment_unchanged(changed: Changed) -> None:
    other = changed.outcomes[OTHER]
    assert other.failed.keys() == {"container web"} and (other.changed, other.stopped) == ((), ())
    assert "hellas.other.web" in ids(changed.bench)


def test_an_image_comes_from_the_mirror_with_its_credential(changed: Changed) -> None:
    assert changed.outcomes[PULLED].failed == {}
    assert "hellas.pulled.tool" in ids(changed.bench)
    assert not changed.bench.machine("find", "/run/gitmesh/downloads", "-name", "*.json")


# --- drift ---------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def spoilt(changed: Changed) -> Changed:
    """Apply after stopping a container and a timer, editing files and adding unmanaged resources."""
    bench = changed.bench
    for command in (
        "systemctl stop hellas.app.asked.service hellas.app.nightly.job.timer",
        f"podman run --detach --name hellas.theirs.web --label gitmesh.mesh=6 {bench.image} sleep inf",
        "podman network create hellas.theirs",
        "podman network rm --force hellas.other",
        "sh -c 'echo [Service] >> $(ls /etc/*/*/hellas.app.bounded.* /usr/*/lib/*/*/*.bounded.*)'",
        "sh -c 'printf \"[Service]\\nExecStart=sleep inf\" > /etc/systemd/system/hellas.theirs.service'",
    ):
        bench.machine(*shlex.split(command))
    edited = bench.root / "var/lib/gitmesh/files/app@athens/web/srv/index.html"
    edited.chmod(0o644)
    edited.write_text("edited")
    before = ids(bench)
    return Changed(bench, bench.apply(changed_declaration(bench.image, bench.hub), values(admin=2)), before)


@pytest.mark.rule("E3")
def test_drift_is_repaired_and_reported(spoilt: Changed) -> None:
    app = spoilt.outcomes[APP]
    assert any(each.endswith("index.html") for each in app.drifted)
    assert set(app.started) == {"asked", "bounded", "web"}
    anew = {each for each in spoilt.anew() if each.startswith("hellas.app.")}
    assert anew == {"hellas.app.asked", "hellas.app.bounded", "hellas.app.web"}
    assert "container asked" in app.drifted and any("hellas.app.bounded." in each for each in app.drifted)
    timer = spoilt.bench.machine(
        "systemctl", "show", "--value", "-pActiveState", "hellas.app.nightly.job.timer"
    )
    assert timer == "inactive\n", "a person's word stands"


def test_removed_network_is_recreated(spoilt: Changed) -> None:
    for _ in range(60):
        if "hellas.other.web" in ids(spoilt.bench):
            return
        time.sleep(0.5)
    pytest.fail("its container does not come back")


_BOOT = """\
[Service]
ExecStart=
ExecStart=/bin/cp --archive /root/secrets/. /run/gitmesh/secrets
"""
"""A drop-in that restores the secrets, since this machine has no bundle for `gitmesh boot`."""


def test_a_boot_brings_everything_back(spoilt: Changed) -> None:
    bench = spoilt.bench
    dropped_in = bench.root / "etc/systemd/system/gitmesh-boot.service.d/test.conf"
    for path, output in {dropped_in: _BOOT, bench.root / "etc/gitmesh/node.yaml": ""}.items():
        path.parent.mkdir(parents=True)
        path.write_text(output)
    bench.machine("cp", "--archive", "/run/gitmesh/secrets", "/root/secrets")
    before = ids(bench).keys() - {"hellas.theirs.web"}
    bench.reboot()
    for _ in range(60):
        if ids(bench).keys() == before:
            break
        time.sleep(1)
    assert ids(bench).keys() == before
    # The first pull runs while one unit's start is still queued.
    late = f"{max(before)}.service"
    bench.machine("systemctl", "stop", late)
    bench.machine("systemd-run", "--no-block", "-pType=oneshot", f"-pBefore={late}", "sleep", "5")
    bench.machine("systemctl", "start", "--no-block", late)
    for each in bench.apply(changed_declaration(bench.image, bench.hub), values(admin=2)).values():
        assert (each.changed, each.started, each.drifted) == ((), (), ())


# --- node rename ---------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def renamed(spoilt: Changed) -> Changed:
    bench = spoilt.bench
    before = ids(bench)
    output = json.dumps(encode(changed_declaration(bench.image, bench.hub))).replace("@athens", "@corinth")
    given = values(admin=2).secrets.items()
    secrets = {id_.replace("@athens", "@corinth"): each for id_, each in given}
    return Changed(bench, bench.apply(decode(Declaration, json.loads(output)), Values(secrets)), before)


@pytest.mark.rule("G8")
def test_node_rename_keeps_volumes_without_duplicates(renamed: Changed) -> None:
    assert ids(renamed.bench).keys() == renamed.ids.keys()
    assert "hellas.app.web" in renamed.anew() and "hellas.other.web" not in renamed.anew(), (
        "it lacks its image"
    )
    assert "hellas.app.cache.volume" in renamed.bench.machine("podman", "volume", "ls", "--quiet").split()


# --- dropped -------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def dropped(renamed: Changed) -> Step:
    return Step(renamed.bench, renamed.bench.apply(declaration({}), values()))


@pytest.mark.rule("E5")
@pytest.mark.rule("G12")
def test_unassignment_removes_everything_but_data(dropped: Step) -> None:
    assert {each.result for each in dropped.outcomes.values()} == {"left"}
    root = dropped.bench.root
    assert (root / DATA.lstrip("/")).is_dir() and (root / SHARED.lstrip("/") / "theirs").exists()
    for folder in ("var/lib/gitmesh/files", "run/gitmesh/secrets", "etc/containers/systemd"):
        assert not [each for each in (root / folder).glob("*") if "hellas" in each.name or "@" in each.name]
    made = dropped.bench.machine(
        "sh", "-c", "podman ps -a --format {{.Names}}; podman network ls -q; podman volume ls -q; "
        "systemctl list-units --all --plain --no-legend 'hellas.*' | cut -d ' ' -f 1; ls /etc/systemd/system"
    )  # fmt: skip
    found = sorted(each for each in made.split() if each.startswith("hellas."))
    assert found == ["hellas.theirs", "hellas.theirs.service", "hellas.theirs.web"]


_LATER = """\
from pathlib import Path
from time import time
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.podman.images import IMAGE_RETENTION_SECONDS, remove_unused_images
with RootDir(Path("/")) as root:
    remove_unused_images(root, {}, int(time()) + IMAGE_RETENTION_SECONDS * int("LATER"))
"""


def test_unused_image_is_removed_after_retention(dropped: Step) -> None:
    def images(later: int) -> set[str]:
        program = _LATER.replace("LATER", str(later))
        dropped.bench.machine("env", f"PYTHONPATH={PROJECT}", sys.executable, "-c", program)
        return set(dropped.bench.machine("podman", "images", "--quiet", "--no-trunc").split())

    before, after = images(later=0), images(later=1)
    assert len(before - after) == 1 and len(after) >= 1
