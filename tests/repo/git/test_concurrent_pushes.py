"""Of two pushes that expect the same commit, one fails, with real git and with its in-process substitute."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from gitmesh.repo.git.objects import read_ref, write_commit
from gitmesh.repo.git.transport import PushRaceError, Update, init_bare, push
from tests import in_process_git

pytestmark = pytest.mark.integration
REF = "refs/mesh/contested"


def new_commit(repo: Path) -> str:
    init_bare(repo)
    return write_commit(repo, {"file": b""}, (), message=repo.name, when=1, author="test")


def create_ref(repo: Path, origin: Path) -> None:
    push(repo, origin.as_uri(), [Update(REF, new_commit(repo), expect="")])


def test_git_keeps_a_ref_that_is_created_during_a_push(tmp_path: Path) -> None:
    origin = tmp_path / "origin"
    first, hook = new_commit(origin), origin / "hooks/update"
    hook.parent.mkdir()
    hook.write_text(f"#!/bin/sh\ngit update-ref {REF} {first}\n")
    hook.chmod(0o755)
    with pytest.raises(PushRaceError):
        create_ref(tmp_path / "ada", origin)
    assert read_ref(origin, REF) == first


@pytest.mark.in_process_git
def test_only_one_in_process_push_creates_a_ref(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    init_bare(origin := tmp_path / "origin")
    both, copy = threading.Barrier(2), in_process_git._copy_commit

    def copy_after_both_checked(*arguments) -> None:
        with suppress(threading.BrokenBarrierError):
            both.wait(0.5)
        with writing:
            copy(*arguments)

    writing = threading.Lock()
    monkeypatch.setattr(in_process_git, "_copy_commit", copy_after_both_checked)
    with ThreadPoolExecutor(2) as pool:
        pushes = [pool.submit(create_ref, tmp_path / name, origin) for name in ("ada", "eve")]
    assert [type(each.exception()) for each in pushes if each.exception()] == [PushRaceError]
