"""An unattended node copes with a broken gitmesh, slow images and jobs, and network faults."""

from __future__ import annotations

import json
import shutil
import sys
from base64 import b64encode

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    JobSpec,
    PublishSpec,
    RegistrySpec,
    SecretSpec,
)
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.runtimes.boot_secrets import MOUNT_NOSWAP, SEALED_COPY
from gitmesh.trust.keys import SealingKey
from gitmesh.trust.secret import Secret
from tests.host.runtimes.booted import web_service
from tests.host.runtimes.booted.benches import PodmanBench
from tests.host.runtimes.booted.full_declaration import ADDRESS, APP, HOSTS, KEY, MESH, box, secret
from tests.host.runtimes.booted.registry import MIRROR, SIGN_IN
from tests.host.runtimes.booted.settling import SERVE, Machine
from tests.host.runtimes.booted.web_service import (
    PUBLIC,
    UNIT,
    WEB,
    container,
    doctor,
    from_outside,
    sh,
    until,
)
from tests.real import PROJECT, require

pytestmark = [pytest.mark.system, pytest.mark.real]


@pytest.fixture(scope="module")
def bench(request: pytest.FixtureRequest) -> PodmanBench:
    return PodmanBench(request, "quadlet")


@pytest.fixture(scope="module")
def machine(bench: PodmanBench) -> Machine:
    return Machine(bench, {}, 1000)


def declared(bench: PodmanBench, **more) -> Declaration:
    web = box(bench.image, files={"/run/secrets/key": secret(KEY)}, **more)
    key = SecretSpec(APP, "value", {"type": "string"}, "own", "start")
    app = {APP: AssignmentSpec("app_athens", containers={"web": web})}
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", HOSTS, app, {KEY: key})


def values(version: int) -> Values:
    return Values({KEY: SecretValue("a", version, Secret(f"version-{version}-of-the-key"))})


@pytest.mark.rule("E2", "C10")
def test_boot_restores_newest_secrets_with_broken_gitmesh(bench: PodmanBench) -> None:
    on = bench.booted
    on.write("etc/gitmesh/keys/seal", SealingKey.generate().to_file().decode())
    on.write("etc/gitmesh/node.yaml", "")
    for version in (1, 2):
        assert not bench.apply(declared(bench), values(version))[APP].failed
    assert b"of-the-key" not in (on.files / SEALED_COPY).read_bytes()
    boot = on.files / "etc/systemd/system/gitmesh-boot.service"
    boot.write_text(boot.read_text().replace(sys.executable, "/usr/bin/python3.9"))
    bench.reboot()
    until(lambda: on.shell("podman ps --quiet").strip())
    assert bench.inside(APP, "web", "cat", "/run/secrets/key") == "version-2-of-the-key"
    assert bench.inside(APP, "web", "stat", "-c", "%a %u", "/run/secrets/key") == "400 1000\n"
    assert on.shell("stat -c %a /run/gitmesh/secrets") == "700\n"


PULLS = """
import time
from pathlib import Path
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.podman.download import download
from gitmesh.host.node.programs import ContainerError
try:
    with RootDir(Path("/")) as root:
        download(root, {image!r}, {login!r}, time.monotonic() + {seconds})
except ContainerError as failed:
    print(failed.reason, failed)
"""


@pytest.mark.rule("G9")
def test_slow_image_downloads_in_the_background(bench: PodmanBench) -> None:
    on, image = bench.booted, f"{MIRROR}/library/tool@{bench.hub.partition('@')[2]}"
    login = json.dumps(
        {"auths": {"127.0.0.1:5000": {"auth": b64encode(":".join(SIGN_IN).encode()).decode()}}}
    )

    def pull(seconds: int) -> str:
        given = PULLS.format(image=image, login=login.encode(), seconds=seconds)
        return on.run("env", f"PYTHONPATH={PROJECT}", sys.executable, "-", given=given).said

    on.shell(
        "systemctl is-active registry || systemd-run --unit=registry docker-registry serve /etc/registry.yaml"
    )
    on.shell("until ss -Hlnt | grep -q :5000; do sleep 0.1; done; systemctl kill --signal=STOP registry")
    assert pull(0).startswith(
        f"{Reason.AWAITS_IMAGE} {MIRROR}/library/tool is being fetched by gitmesh-image-"
    )
    assert pull(0).startswith(Reason.AWAITS_IMAGE), "it goes on, though the pull that began it has ended"
    on.shell("systemctl kill --signal=CONT registry")
    until(lambda: not on.run("podman", "image", "exists", image, check=False).status)
    assert pull(60) == "" and on.shell("ls /run/gitmesh/downloads") == ""


def beside_web(machine: Machine, others: dict[str, AssignmentSpec], **more) -> Declaration:
    web = web_service.declared(machine, **more)
    hub = {"docker.io": RegistrySpec(mirror=MIRROR, credential=":".join(SIGN_IN))}
    return replace(web, assignments={**web.assignments, **others}, registries=hub)


@pytest.mark.rule("G9", "E3")
def test_download_blocks_nothing_and_pruned_job_image_returns(machine: Machine) -> None:
    hub, has_it = machine.bench.hub, "podman images --quiet --filter=label=tool=1"
    sh(machine, f"{has_it} | sort -u | xargs -r podman rmi --force; systemctl kill --signal=STOP registry")
    slow = AssignmentSpec("slow_athens", containers={"slow": box(hub)})
    found = machine.until("works", beside_web(machine, {"slow@athens": slow}))
    assert f"{MIRROR}/library/tool is being fetched" in found["conditions"]["awaits-image"]
    sh(machine, "systemctl kill --signal=CONT registry")
    until(lambda: sh(machine, has_it))

    jobs = {"dump": JobSpec("yearly", "like", None, box(hub, command=("true",)))}
    alone = {"dump@athens": AssignmentSpec("dump_athens", jobs=jobs)}
    for declaration in (beside_web(machine, {}, jobs=jobs), beside_web(machine, alone)):
        seen = machine.until("works", declaration)["seen"]
        assert machine.still(seen)
        sh(machine, "podman image prune --all --force")
        assert not sh(machine, has_it) and not machine.still(seen)
        machine.settle()
        until(lambda: sh(machine, has_it))


# --- init jobs -----------------------------------------------------------------------------------------


@pytest.mark.rule("G9", "G10")
def test_init_jobs_run_concurrently_and_time_out(machine: Machine) -> None:
    def after(name: str, script: str, **plain: str) -> AssignmentSpec:
        job = JobSpec("init", "host", None, ContainerSpec("", command=("sh", "-c", script), plain=plain))
        return AssignmentSpec(name, containers={name: box(machine.bench.image)}, jobs={"first": job})

    others = {
        "a@athens": after("a", "until test -e /tmp/c; do sleep 0.1; done"),
        "b@athens": after("b", "sleep 4242", within="2s"),
        "c@athens": after("c", "touch /tmp/c"),
    }
    asks = box(machine.bench.image, command=("wget", "-q", "-O-", "http://db:8080/"), plain={"after": ["db"]})
    db = web_service.declared(machine).assignments[WEB].containers["web"]
    others["d@athens"] = AssignmentSpec(
        "d",
        containers={"app": box(machine.bench.image), "db": db},
        jobs={"first": JobSpec("init", "like", None, asks)},
    )
    assert "a@athens" not in machine.settle(beside_web(machine, others))["failed"]
    until(lambda: machine.settle()["failed"].keys() == {"b@athens"})
    found = machine.until("jobs", who="b@athens")
    assert found["jobs"]["b@athens"]["first"].startswith("the job was stopped at its `within` limit of 2s")
    running = sh(machine, "podman ps --format={{.Names}}")
    assert "hellas.b.b" not in running and "hellas.d.app" in running


def test_quadlet_init_jobs_rerun_on_manual_start(machine: Machine) -> None:
    web_service.check_init_jobs_rerun(machine)


# --- Quadlet's units, and podman -----------------------------------------------------------------------


@pytest.mark.rule("G7")
@pytest.mark.parametrize(
    "word",
    [
        f"systemctl stop {UNIT} && systemctl mask {UNIT}",
        f"cp /run/systemd/generator/{UNIT} /etc/systemd/system && systemctl daemon-reload",
    ],
    ids=["mask", "edit --full"],
)
def test_quadlet_manual_changes_are_respected(machine: Machine, word: str) -> None:
    web_service.check_manual_change_pauses(machine, word)


@pytest.mark.rule("E3")
def test_dead_container_that_podman_lists_as_up_is_restarted(machine: Machine) -> None:
    machine.until("works", web_service.declared(machine))
    before, careless = container(machine), f"etc/systemd/system/{UNIT}.d/careless.conf"
    machine.bench.booted.write(careless, "[Service]\nRestart=no\nExecStop=\nExecStopPost=\n")
    sh(machine, f"systemctl daemon-reload && systemctl kill --signal=KILL {UNIT}")
    until(lambda: sh(machine, f"systemctl is-active {UNIT}", check=False) == "failed")
    sh(machine, f"rm /{careless} && systemctl daemon-reload")
    assert container(machine) == before, "podman has not noticed"
    machine.until("works")
    assert container(machine) not in ("", before)


@pytest.mark.rule("C10")
def test_secrets_fall_back_to_ramfs_without_noswap(machine: Machine) -> None:
    old_kernel = 'mount() { case "$*" in *noswap*) return 32 ;; esac; command mount "$@"; }'
    script = f"mount -t tmpfs new /run\n{old_kernel}\n{MOUNT_NOSWAP}\ncd /run/gitmesh/secrets"
    output = machine.bench.machine("unshare", "--mount", "sh", "-c", f"{script}; stat -fc %T .; stat -c %a .")
    assert output.split() == ["ramfs", "700"]


# --- the network ---------------------------------------------------------------------------------------


@pytest.mark.rule("E3")
@pytest.mark.parametrize(
    ("publish", "rule"),
    [((), "masquerade"), ((PublishSpec(ADDRESS, 51820, 51820, "udp", "mesh"),), "51820")],
    ids=["nothing", "udp"],
)
def test_lost_nat_rules_are_restored_without_tcp_ports(machine: Machine, publish: tuple, rule: str) -> None:
    rules = "iptables -t nat -S; nft list ruleset"
    seen = machine.until("works", web_service.declared(machine, publish=publish))["seen"]
    assert machine.still(seen)
    sh(machine, "iptables -t nat -F && nft flush ruleset")
    assert rule not in sh(machine, rules).lower() and not machine.still(seen)
    found = machine.settle()
    assert found["drifted"] == ["podman's rules in the firewall"] and rule in sh(machine, rules).lower()
    assert machine.still(found["seen"])


@pytest.mark.rule("E3")
def test_ports_and_names_work_under_firewalld_and_after_its_reload(machine: Machine) -> None:
    require(shutil.which("firewalld", path="/usr/sbin"), "firewalld is not installed")
    machine.until("works", web_service.declared(machine, publish=PUBLIC))
    try:
        for command in ("systemctl start firewalld && firewall-cmd --state", "firewall-cmd --reload"):
            seen = machine.settle()["seen"]
            sh(machine, command)
            assert not machine.still(seen)
            assert not machine.settle()["conditions"] and from_outside(machine)
            assert doctor(machine, "name server")["verdict"] == "ok"
    finally:
        sh(machine, "systemctl stop firewalld; podman network reload --all")


@pytest.mark.rule("G10")
def test_a_podman_without_a_name_server_is_reported(machine: Machine) -> None:
    web, server = web_service.declared(machine), "/usr/lib/podman/aardvark-dns"
    two = {**web.assignments[WEB].containers, "side": box(machine.bench.image, command=SERVE)}
    machine.settle(replace(web, assignments={}))
    sh(machine, f"mv {server} {server}.away")
    try:
        found = machine.settle(replace(web, assignments={WEB: replace(web.assignments[WEB], containers=two)}))
        assert "names-unresolved" in found["conditions"]
        output = doctor(machine, "name server")
        assert output["verdict"] == "wrong" and "install netavark aardvark-dns" in output["command"]
    finally:
        sh(machine, f"mv {server}.away {server}")
