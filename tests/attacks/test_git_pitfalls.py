"""Pitfalls from other tools' issue trackers: git hosts, clones and clocks."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.deploy.remote_state import RESTORE_GAP
from gitmesh.repo.git.transport import rebuild
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from tests.host.settled_mesh import copy_of, deployed_files, run_pull
from tests.real import require
from tests.world import DAY, World, git

pytestmark = pytest.mark.integration

CLONE = "var/lib/gitmesh/git"
LONG_HISTORY_COMMITS = 300_000


@pytest.fixture
def mesh(settled: World, tmp_path: Path) -> World:
    return copy_of(settled, tmp_path / "world")


def published(mesh: World) -> dict[str, str]:
    """Return the commit of every ref on origin except main."""
    return {ref: commit for ref, commit in mesh.refs().items() if ref != "refs/heads/main"}


def set_refs(mesh: World, refs: dict[str, str]) -> None:
    for ref, commit in refs.items():
        git(mesh.bare, "update-ref", ref, commit)


def deploy_web_name(mesh: World, name: str) -> None:
    mesh.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
    mesh.commit_push()
    mesh.pass_time(60)
    assert mesh.deploy().refusals == ()


def environment(root: Path) -> str:
    return (root / "var/lib/gitmesh/files/gitea@athens/gitea.environment").read_text()


def clone_inode(root: Path) -> int:
    """Return an inode number that changes if the clone is recreated."""
    return (root / CLONE / "HEAD").stat().st_ino


# --- Rolled-back refs ---


def test_c67_rollback_is_rejected_without_recreating_the_clone(mesh: World) -> None:
    athens = mesh.root("athens")
    old = published(mesh)
    deploy_web_name(mesh, "forge.example.org")
    assert mesh.pull("athens").stale == ""
    before, clone, new = deployed_files(athens), clone_inode(athens), published(mesh)
    set_refs(mesh, old)
    result = run_pull(mesh, "athens")
    assert result.exit_code == 75 and "rollback" in result.output and deployed_files(athens) == before
    set_refs(mesh, new)
    deploy_web_name(mesh, "code.example.org")
    assert mesh.pull("athens").stale == ""
    assert "code.example.org" in environment(athens) and clone_inode(athens) == clone


@pytest.mark.rule("F1")
def test_c68_restored_accepts_an_older_branch_only_once(mesh: World) -> None:
    old = published(mesh)
    deploy_web_name(mesh, "forge.example.org")
    assert mesh.pull("athens").stale == ""
    set_refs(mesh, old)
    restored = replace(mesh.controller(), restored=True)
    for _ in range(2):
        with pytest.raises(VerificationError) as refused:
            mesh.deploy()
        assert refused.value.why is VerificationReason.ROLLBACK
    rebuild(restored.cache)
    assert restored.deploy().seq > RESTORE_GAP
    assert mesh.pull("athens").stale == "" and "forge.example.org" in environment(mesh.root("athens"))
    set_refs(mesh, old)
    with pytest.raises(VerificationError):
        mesh.deploy()


# --- Clocks ---


@pytest.mark.rule("S6", "S7")
def test_c70_wrong_clock_is_reported_and_affects_only_expiry(
    mesh: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    athens = mesh.root("athens")
    before, years = deployed_files(athens), 3650 * DAY
    # The accepted deploy expires even if origin and the clone are unchanged.
    ahead = mesh.pull("athens", mesh.now + years)
    assert "expired" in ahead.stale and any("clock shows 2037-" in each for each in ahead.remarks)
    behind = mesh.pull("athens", mesh.now - years)
    assert behind.stale == "" and any("clock shows 2017-" in each for each in behind.remarks)
    assert deployed_files(athens) == before
    assert not any("clock" in each for each in mesh.pull("athens").remarks)
    # Commit dates and clock changes during a pull have no effect.
    for when in ("1980-01-01T00:00:00Z", "2090-01-01T00:00:00Z"):
        for ref in published(mesh):
            tree = git(mesh.bare, "rev-parse", f"{ref}^{{tree}}")
            monkeypatch.setenv("GIT_COMMITTER_DATE", when)
            git(mesh.bare, "update-ref", ref, git(mesh.bare, "commit-tree", "-m", "x", tree))
        monkeypatch.setattr("time.time", lambda: float(mesh.now + years))
        pulled = mesh.pull("athens")
        assert (pulled.stale, pulled.failed) == ("", []) and deployed_files(athens) == before


# --- Clones ---


@pytest.mark.rule("E7")
@pytest.mark.system
def test_c76_a_long_history_costs_a_node_nothing(mesh: World) -> None:
    athens = mesh.root("athens")
    commit = "commit refs/heads/long\ncommitter x <x@example.org> 1 +0000\ndata 1\nx\n"
    subprocess.run(
        ["git", "fast-import", "--quiet"],
        cwd=mesh.bare,
        input=commit * LONG_HISTORY_COMMITS,
        text=True,
        check=True,
    )
    for ref in ("refs/heads/main", "refs/heads/deploy", "refs/gitmesh/whole"):
        git(mesh.bare, "update-ref", ref, "refs/heads/long")
    before = deployed_files(athens)
    shutil.rmtree(athens / CLONE)
    pulled = mesh.pull("athens")
    assert (pulled.stale, pulled.failed) == ("", []) and deployed_files(athens) == before
    objects = git(athens / CLONE, "cat-file", "--batch-all-objects", "--batch-check")
    assert len(objects.splitlines()) < 100


@pytest.mark.rule("E2", "S32")
@pytest.mark.parametrize("harm", ["a corrupt object", "a fetch that was killed"])
def test_c86_damaged_clone_is_rebuilt_without_affecting_services(mesh: World, harm: str) -> None:
    athens = mesh.root("athens")
    before, clone = deployed_files(athens), athens / CLONE
    for pack in clone.glob("objects/pack/*.pack"):
        blob = pack.read_bytes()
        pack.unlink()  # do not overwrite a pack that may still be mapped
        if harm == "a corrupt object":
            pack.write_bytes(blob[:20] + b"\xff" * (len(blob) - 20))
        else:
            pack.with_name("tmp_pack_killed").write_bytes(blob[: len(blob) // 2])
            (clone / "packed-refs.lock").touch()
    pulled = mesh.pull("athens")
    assert (pulled.stale, pulled.failed) == ("", []) and deployed_files(athens) == before
    assert not list(clone.rglob("tmp_pack*")) and not list(clone.rglob("*.lock"))
    git(clone, "fsck", "--full")


@pytest.mark.rule("E2", "S32", "S39")
@pytest.mark.real
def test_c86_services_survive_a_full_disk_under_the_clone(mesh: World) -> None:
    athens = mesh.root("athens")
    before, clone = deployed_files(athens), athens / CLONE
    shutil.rmtree(clone)
    clone.mkdir()
    small = ["mount", "-t", "tmpfs", "-o", "size=1m", "none", str(clone)]
    mounted = subprocess.run(small, capture_output=True).returncode == 0
    require(mounted, "no small disk can be mounted here: that needs root, and most containers forbid it")
    try:
        for name in ("forge.example.org", "code.example.org"):  # without a clone, and with one
            fill_disk(clone / "ballast")
            deploy_web_name(mesh, name)
            result = run_pull(mesh, "athens")
            full = f"{clone.parent}, on this machine: No space left on device"
            assert result.exit_code == 75 and f": {full}" in result.output, result.output
            assert deployed_files(athens) == before
            report = mesh.files("refs/gitmesh/report/athens")["report.json"]
            assert read_unverified(report, DocumentKind.REPORT).payload["stale"] == full, "status says it too"
            (clone / "ballast").unlink()
            assert mesh.pull("athens").stale == "" and name in environment(athens)
            before = deployed_files(athens)
    finally:
        subprocess.run(["umount", "--lazy", str(clone)], check=True)  # a pack may still be mapped


def fill_disk(file: Path) -> None:
    with contextlib.suppress(OSError), file.open("wb", buffering=0) as ballast:
        while ballast.write(b"x" * 4096):
            pass
