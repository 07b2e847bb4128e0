"""The node that hosts the repository can report even if the git account has no disk space (G10)."""

from __future__ import annotations

import errno
import os
from types import SimpleNamespace

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.node.disks import has_free_space
from gitmesh.host.node.outbox import commit_files
from gitmesh.host.pull.reporting.git_disk import copy_loose_objects
from gitmesh.repo.git.transport import init_bare
from tests.world import git

pytestmark = pytest.mark.rule("G10")
REF = "refs/gitmesh/report/delphi"
ACCOUNT = 4711 if os.geteuid() == 0 else os.geteuid()


def copy_report(tmp_path, said: bytes) -> None:
    source = tmp_path / said.decode()
    init_bare(source)
    commit = commit_files(source, REF, {"report.json": said}, "delphi", 1000)
    with RootDir(tmp_path) as root:
        copy_loose_objects(root, "/mesh.git", source, REF, commit)


def test_copied_objects_are_valid_and_owned_by_git_account(tmp_path) -> None:
    repo = tmp_path / "mesh.git"
    init_bare(repo)
    copy_report(tmp_path, b"first")
    git(repo, "gc", "--quiet")
    os.chown(repo / "objects", ACCOUNT, -1)
    before = set(repo.rglob("*"))
    copy_report(tmp_path, b"second")
    assert git(repo, "show", f"{REF}:report.json") == "second"
    git(repo, "fsck", "--strict")
    assert {each.stat().st_uid for each in set(repo.rglob("*")) - before} == {ACCOUNT}


def test_disk_reserve_is_released_incrementally(tmp_path, monkeypatch) -> None:
    repo, write = tmp_path / "mesh.git", RootDir.write
    init_bare(repo)
    (repo / "gitmesh-reserve").mkdir()
    for name in "01234":
        (repo / "gitmesh-reserve" / name).touch()

    def crowded(*arguments):
        if len(list(repo.glob("gitmesh-reserve/*"))) > 2:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(*arguments)

    monkeypatch.setattr(RootDir, "write", crowded)
    copy_report(tmp_path, b"full")
    assert git(repo, "show", f"{REF}:report.json") == "full"
    assert len(list(repo.glob("gitmesh-reserve/*"))) == 2


@pytest.mark.parametrize(("inodes", "free", "fits"), [(900, 64, True), (900, 8, False), (0, 0, True)])
def test_free_space_check_counts_inodes(tmp_path, monkeypatch, inodes, free, fits) -> None:
    room = SimpleNamespace(f_bavail=100, f_frsize=4096, f_files=inodes, f_favail=free)
    monkeypatch.setattr(os, "statvfs", lambda _: room)
    assert has_free_space(tmp_path, 4096, 64) is fits


def test_object_copy_does_not_follow_symlinks(tmp_path) -> None:
    init_bare(tmp_path / "mesh.git")
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "mesh.git/refs/gitmesh").symlink_to(tmp_path / "elsewhere")
    with pytest.raises((OSError, ValueError)):
        copy_report(tmp_path, b"first")
    assert not list((tmp_path / "elsewhere").iterdir())
