"""Pulls on a small real mesh: idle pulls, drift, outages, reboots, clocks, pauses and local state."""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
from base64 import b64decode
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME, BusyError, DamagedStateError
from gitmesh.host.node.pause import pause_here
from gitmesh.host.pull import pipeline
from gitmesh.host.pull.steps import fetch as fetch_step
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SealingKey
from tests.host.settled_mesh import (
    SITE,
    STATS,
    deployed_files,
    file_stamps,
    file_tree,
    origin_offline,
    publish_answers,
    reboot,
    recording_operations,
    report_ref,
    run_pull,
)
from tests.world import DATABASE, DAY, World

pytestmark = pytest.mark.integration

SECRET = "run/gitmesh/secrets/gitea@athens/gitea/run/secrets"


@pytest.mark.smoke
def test_everything_is_delivered(athens: Path) -> None:
    names = {path.name for path in (athens / SECRET).iterdir()}
    assert "gitea__database__passwd__file" in names
    assert (athens / "var/lib/gitmesh/files/gitea@athens/gitea.json").exists()


# --- idle pulls ----------------------------------------------------------------------------------------


@pytest.mark.smoke
@pytest.mark.rule("E1")
@pytest.mark.parametrize("node", ["delphi", "sparta", "athens"])
def test_idle_pull_writes_and_pushes_nothing(world: World, node: str) -> None:
    if os.geteuid() != 0:
        # The report lists files whose owner could not be set, and copying the mesh changed their paths.
        world.pull(node)
    world.pull(node)  # writes the note for the idle-pull shortcut
    before, refs = file_stamps(world.root(node)), world.refs()
    with recording_operations() as operations:
        pulled = world.pull(node)
    assert (pulled.new, pulled.stale, pulled.seq) == ([], "", 1)
    assert operations == []
    assert file_stamps(world.root(node)) == before
    assert world.refs() == refs


@pytest.mark.rule("E1")
def test_report_is_resent_hourly(world: World) -> None:
    world.now += 600
    world.pull("athens")  # reports that its wait is overdue
    output = world.refs()
    world.now += HEARTBEAT_SECONDS - 120
    world.pull("athens")
    assert world.refs() == output
    world.now += 120
    assert world.pull("athens").new == []
    now = world.refs()
    assert {ref for ref in now if now[ref] != output.get(ref)} == {report_ref("athens")}


@pytest.mark.rule("E1")
def test_idle_pull_prints_no_changes(world: World) -> None:
    done = run_pull(world, "athens", "--format", "json")
    assert done.exit_code == 0 and '"changed": false' in done.output and '"no changes' in done.output


# --- answers from other nodes --------------------------------------------------------------------------


@pytest.mark.smoke
@pytest.mark.rule("B12")
def test_changed_answer_is_held_until_a_commit_accepts_it(world: World, athens: Path) -> None:
    before, other = deployed_files(athens), SITE.replace("7", "8")
    publish_answers(world, {"site": other}, 2)
    for _ in range(2):
        done = run_pull(world, "athens")
        assert "gitea@athens: held back: umami@sparta returned a different site for stats; " in done.output
        assert f"set in rotations.yaml: {{{STATS}: 1}}" in done.output
        assert done.exit_code == 0 and other not in done.output and deployed_files(athens) == before
    assert b"held back: umami@sparta" in b64decode(
        json.loads(world.files(report_ref("athens"))["report.json"])["payload"]
    )
    world.write("rotations.yaml", f"{STATS}: 1\n")
    world.commit_push()
    world.deploy()
    pulled = world.pull("athens")
    assert "held back" not in str(pulled.remarks) and pulled.failed == [] and deployed_files(athens) != before
    assert other in json.dumps(json.loads((athens / HOME / "answers.json").read_bytes()))
    assert world.pull("athens").new == []


# --- drift, no network, a reboot -----------------------------------------------------------------------


@pytest.mark.smoke
@pytest.mark.rule("E3", "G10")
@pytest.mark.parametrize("offline", [False, True])
def test_drift_is_repaired_and_reported(world: World, athens: Path, offline: bool) -> None:
    before = deployed_files(athens)
    edited = athens / "var/lib/gitmesh/files/gitea@athens/gitea.environment"
    edited.chmod(0o644)
    edited.write_text("GITEA__security__INSTALL_LOCK=false\n")
    lost = next((athens / SECRET).iterdir())
    lost.unlink()
    if offline:
        with origin_offline(world):
            pulled = world.pull("athens")
        assert "origin.git" in pulled.stale and pulled.seq == 1
    else:
        pulled = world.pull("athens")
        assert pulled.stale == ""
    assert {str(edited), str(lost)} <= {path for each in pulled.outcomes for path in each.drifted}
    assert deployed_files(athens) == before


@pytest.mark.smoke
@pytest.mark.rule("E2", "I4")
@pytest.mark.parametrize("node", ["delphi", "sparta", "athens"])
def test_offline_pull_restores_files_after_reboot(world: World, node: str) -> None:
    root = world.root(node)
    before = deployed_files(root)
    if (root / "run").exists():
        reboot(root)
    with origin_offline(world):
        done = run_pull(world, node)
    assert done.exit_code == 75 and "keeps running deploy 1" in done.output
    assert deployed_files(root) == before


@pytest.mark.rule("E2")
def test_node_recovers_from_lost_state_with_only_its_keys(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    shutil.rmtree(athens / "var/lib/gitmesh")
    reboot(athens)
    assert world.pull("athens").stale == ""
    assert deployed_files(athens) == before


def test_new_offline_node_reports_no_deployment(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    with origin_offline(world):
        done = run_pull(world, "athens")
    assert done.exit_code == 75
    assert "has never accepted a deployment" in done.output


def test_pull_before_first_deploy_explains_the_next_step(tmp_path: Path) -> None:
    done = run_pull(World.begin(tmp_path), "athens")
    assert done.exit_code == 75
    assert "nothing has been deployed yet; run gitmesh deploy" in done.output


# --- time ----------------------------------------------------------------------------------------------


@pytest.mark.smoke
@pytest.mark.rule("S4", "F1", "I4")
def test_row_04_expired_deploy_is_stale_and_keeps_services(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    world.pass_time(15 * DAY)
    done = run_pull(world, "athens", "--format", "json")
    assert done.exit_code == 75 and "deploy: expired" in done.output
    assert deployed_files(athens) == before
    assert world.deploy().seq == 2
    pulled = world.pull("athens")
    assert (pulled.stale, pulled.seq) == ("", 2)
    assert deployed_files(athens) == before


@pytest.mark.rule("S6")
def test_row_06_a_clock_set_back_does_not_revive_an_older_deploy(world: World) -> None:
    old = world.files("refs/gitmesh/fresh")
    world.pass_time(20 * DAY)
    world.deploy()
    world.pull("athens")
    world.send("refs/gitmesh/fresh", old)
    pulled = world.pull("athens", world.now - 20 * DAY)
    assert "deploy" in pulled.stale and pulled.seq == 2


@pytest.mark.rule("S7")
def test_row_07_a_clock_ten_years_ahead_is_stale_and_recovers_by_itself(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    pulled = world.pull("athens", world.now + 3650 * DAY)
    assert "expired" in pulled.stale
    assert deployed_files(athens) == before
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S7", "G10")
def test_node_reports_again_after_clock_correction(world: World) -> None:
    ref = report_ref("athens")
    world.pull("athens", world.now + 10 * DAY)
    ahead = world.files(ref)["report.json"]
    assert read_unverified(ahead, DocumentKind.REPORT).payload["issued"] == world.now + 10 * DAY
    world.pull("athens")
    assert (
        read_unverified(world.files(ref)["report.json"], DocumentKind.REPORT).payload["issued"] == world.now
    )


# --- a paused node -------------------------------------------------------------------------------------


@pytest.mark.smoke
@pytest.mark.rule("G7")
def test_paused_node_applies_nothing_new(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    text = (world.mesh / "nodes/athens.yaml").read_text()
    world.write("nodes/athens.yaml", text + "state: {paused: {reason: disk swap, until: '2099-01-01'}}\n")
    world.write(
        "assignments/athens/gitea.yaml",
        "pins: {database: postgres@sparta}\nvalues: {web.name: forge.example.org}\n",
    )
    world.commit_push()
    deployed = world.deploy()
    assert deployed.refusals == ()
    done = run_pull(world, "athens")
    assert done.exit_code == 0 and "paused" in done.output
    assert deployed_files(athens) == before
    reboot(athens)
    world.pull("athens")
    assert deployed_files(athens) == before
    output = world.files(report_ref("athens"))["report.json"]
    assert b"report" in output
    world.write("nodes/athens.yaml", text)
    world.commit_push()
    world.deploy()
    pulled = world.pull("athens")
    assert pulled.remarks == [
        each for each in pulled.remarks if "paused" not in each.replace(str(world.folder), "")
    ]
    assert (
        b"forge.example.org" in (athens / "var/lib/gitmesh/files/gitea@athens/gitea.environment").read_bytes()
    )


@pytest.mark.rule("G7")
def test_local_pause_suspends_drift_repair(world: World, athens: Path) -> None:
    environment = athens / "var/lib/gitmesh/files/gitea@athens/gitea.environment"
    edited = environment.read_bytes() + b"DEBUG=1\n"
    environment.chmod(0o644)
    environment.write_bytes(edited)
    with RootDir(athens) as root:
        pause_here(root, "looking into it", world.now + 600)
    done = run_pull(world, "athens")
    assert (
        done.exit_code == 0 and "paused on the machine until" in done.output and "looking into" in done.output
    )
    assert environment.read_bytes() == edited, "what somebody works on is not repaired"
    with origin_offline(world):
        run_pull(world, "athens")
    assert environment.read_bytes() == edited
    report = json.loads(b64decode(json.loads(world.files(report_ref("athens"))["report.json"])["payload"]))
    assert report["paused"] == {"here": True, "reason": "looking into it", "until": world.now + 600}
    world.pass_time(600)
    pulled = world.pull("athens")
    assert pulled.paused is None and environment.read_bytes() != edited, "it ended by itself"


@pytest.mark.rule("G7")
def test_git_pause_applies_offline_and_expires(world: World, athens: Path) -> None:
    day = datetime.fromtimestamp(world.now + 2 * DAY, UTC).strftime("%Y-%m-%d")
    world.edit("nodes/athens.yaml", ["state"], {"paused": {"reason": "disk swap", "until": day}})
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: news.example.org}\n")
    world.commit_push()
    assert world.deploy().refusals == ()
    world.pull("athens")
    with origin_offline(world):
        assert world.pull("athens").paused is not None
    world.pass_time(2 * DAY)
    pulled = world.pull("athens")
    assert pulled.paused is None and [each for each in pulled.waiting if each.assignment == "miniflux@athens"]


# --- node identity -------------------------------------------------------------------------------------


@pytest.mark.rule("F1")
def test_removed_node_keeps_its_services(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    lines = (world.mesh / "nodes/athens.yaml").read_text().splitlines(keepends=True)
    world.write("nodes/athens.yaml", "".join(each for each in lines if not each.startswith("keys:")))
    world.commit_push()
    world.deploy()
    done = run_pull(world, "athens")
    assert done.exit_code == 75
    assert deployed_files(athens) == before


@pytest.mark.system
def test_removed_node_backs_off_and_can_rejoin(
    world: World, athens: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = (world.mesh / "nodes/athens.yaml").read_text()
    world.write("nodes/athens.yaml", re.sub(r"^keys:.*\n", "", file, flags=re.MULTILINE))
    world.commit_push()
    world.deploy()
    asked, fetch, since = [], fetch_step.fetch_documents, world.now
    monkeypatch.setattr(fetch_step, "fetch_documents", lambda *given: asked.append(hour) or fetch(*given))
    for hour in range(0, 100, 4):
        pulled = pipeline.pull(world.installed("athens"), world.now + 3600 * hour, timed=True)
        assert pulled.stale and any(each.endswith("sudo gitmesh leave") for each in pulled.remarks)
    assert asked == [0, 4, 8, 16, 32, 56, 80]
    for hour in (24 * 29, 24 * 30, 24 * 31, 24 * 60):
        world.pass_time(3600 * hour - (world.now - since))
        world.deploy()
        pulled = pipeline.pull(world.installed("athens"), world.now, timed=True)
    assert asked[7:] == [24 * 29, 24 * 30] and "pulls only when" in str(pulled.remarks)
    world.write("nodes/athens.yaml", file)
    world.commit_push()
    world.deploy()
    pulled = world.pull("athens")
    assert not pulled.stale and "leave" not in str(pulled.remarks), "a person's pull asks at once"


@pytest.mark.rule("F1")
def test_backoff_survives_a_timeout_and_a_reboot(
    world: World, athens: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def answered(day: int, error: str) -> str:
        def fetch(*_: object) -> None:
            raise fetch_step.RepoError(error)

        monkeypatch.setattr(fetch_step, "fetch_documents", fetch)
        return str(pipeline.pull(world.installed("athens"), world.now + 86_400 * day, timed=True).remarks)

    file = (world.mesh / "nodes/athens.yaml").read_text()
    world.write("nodes/athens.yaml", re.sub(r"^keys:.*\n", "", file, flags=re.MULTILINE))
    world.commit_push()
    world.deploy()
    world.pull("athens")
    assert "no longer in the mesh" in answered(5, "Connection timed out")
    shutil.rmtree(athens / "run")
    assert "pulls only when" in answered(30, "Permission denied (publickey)")


@pytest.mark.rule("F1")
def test_node_with_mismatched_keys_keeps_its_services(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    world.edit("nodes/athens.yaml", ["keys", "seal"], SealingKey.generate().public_text)
    world.commit_push()
    world.deploy()
    done = run_pull(world, "athens")
    assert done.exit_code == 75 and "keys or epoch do not match" in done.output
    assert deployed_files(athens) == before


@pytest.mark.rule("F1")
def test_another_mesh_on_origin_is_refused(world: World, athens: Path, tmp_path: Path) -> None:
    before = deployed_files(athens)
    other = World.begin(tmp_path)
    other.deploy()
    shutil.rmtree(world.bare)
    shutil.copytree(other.bare, world.bare)
    done = run_pull(world, "athens")
    assert done.exit_code == 75
    assert deployed_files(athens) == before


# --- local state ---------------------------------------------------------------------------------------


@pytest.mark.rule("E1")
def test_concurrent_pull_is_refused(world: World, athens: Path) -> None:
    descriptor = os.open(athens / "var/lib/gitmesh", os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    try:
        with pytest.raises(BusyError):
            world.pull("athens")
    finally:
        os.close(descriptor)
    assert world.pull("athens").new == []


@pytest.mark.rule("S42")
def test_row_42_lost_counters_are_anchored_again_with_an_alarm(world: World, athens: Path) -> None:
    path = athens / "var/lib/gitmesh/trust/state.json"
    kept = path.read_bytes()
    path.unlink()
    pulled = world.pull("athens")
    assert any("were lost" in each for each in pulled.remarks)
    assert path.read_bytes() == kept
    assert not any("were lost" in each for each in world.pull("athens").remarks)


@pytest.mark.rule("S42")
@pytest.mark.parametrize("blob", [b"", b"{", b"[]", b'{"v":1}', b"\xff"])
def test_row_42_corrupt_counters_are_treated_as_lost(world: World, athens: Path, blob: bytes) -> None:
    path = athens / "var/lib/gitmesh/trust/state.json"
    kept, before = path.read_bytes(), deployed_files(athens)
    path.write_bytes(blob)
    pulled = world.pull("athens")
    assert pulled.stale == "" and any("were lost" in each for each in pulled.remarks)
    assert (path.read_bytes(), deployed_files(athens)) == (kept, before)


@pytest.mark.rule("S40", "S32")
@pytest.mark.parametrize("name", ["declaration.json", "index.json"])
def test_row_40_a_damaged_bundle_is_fetched_again(world: World, athens: Path, name: str) -> None:
    before = deployed_files(athens)
    folder = athens / "var/lib/gitmesh/accepted"
    # The directory may also contain the previous bundle.
    bundle = folder / json.loads((folder / "current.json").read_bytes())["name"] / name
    kept = bundle.read_bytes()
    bundle.write_bytes(kept[:-1])
    pulled = world.pull("athens")
    assert pulled.stale == "" and any("differs from the accepted" in each for each in pulled.remarks)
    assert bundle.read_bytes() == kept
    assert deployed_files(athens) == before
    bundle.write_bytes(b"")
    with origin_offline(world), pytest.raises(DamagedStateError):
        world.pull("athens")
    assert deployed_files(athens) == before


def _of_cache(root: Path) -> Iterator[Path]:
    for path in sorted((root / "var/lib/gitmesh/git").rglob("*")):
        if path.is_file() and path.name != "gitmesh.config":
            yield path


@pytest.mark.rule("S32")
def test_row_32_a_damaged_cache_heals_by_itself(world: World, athens: Path) -> None:
    before = deployed_files(athens)
    cache = athens / "var/lib/gitmesh/git"
    for path in list(_of_cache(athens)):
        if not path.exists():
            continue
        left = path.read_bytes()[:7]
        # Replace the file, because truncating one that is still memory-mapped would crash this process.
        path.unlink()
        path.write_bytes(left)
        pulled = world.pull("athens")
        if pulled.stale:
            pulled = world.pull("athens")
        assert (pulled.stale, pulled.failed) == ("", []), path.relative_to(cache)
        assert deployed_files(athens) == before


# --- reports -------------------------------------------------------------------------------------------


@pytest.mark.rule("G9")
def test_failed_push_is_retried_by_the_next_pull(world: World, athens: Path) -> None:
    (world.bare / "hooks/pre-receive").write_text("#!/bin/sh\necho nobody pushes now >&2\nexit 1\n")
    (world.bare / "hooks/pre-receive").chmod(0o755)
    world.now += HEARTBEAT_SECONDS
    refs = world.refs()
    done = run_pull(world, "athens")
    assert done.exit_code == 1 and "mailbox: the push failed: nobody pushes now" in done.output
    assert world.refs() == refs
    (world.bare / "hooks/pre-receive").unlink()
    assert world.pull("athens").failed == []
    assert world.refs()[report_ref("athens")] != refs[report_ref("athens")]
    refs = world.refs()
    world.pull("athens")
    assert world.refs() == refs


@pytest.mark.rule("F1")
def test_first_root_must_match_the_pinned_digest(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    path = world.root("athens") / "etc/gitmesh/node.yaml"
    path.write_text(path.read_text().replace(world.installed("athens").root_sha256, "f" * 64))
    with pytest.raises(VerificationError):
        world.pull("athens")
    done = run_pull(world, "athens", "--format", "json")
    assert done.exit_code == 75 and '"deploy": 0' in done.output
    assert not (world.root("athens") / "var/lib/gitmesh/accepted").exists()
    assert DATABASE not in str(file_tree(world.root("athens")))


@pytest.mark.rule("B11")
def test_wait_keeps_its_start_time(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    begun = world.now
    first = world.pull("athens").waiting
    later = world.pull("athens", begun + 7200).waiting
    assert first and first == later, "a wait that goes on keeps its beginning"
    assert {each.since for each in first} == {begun}
