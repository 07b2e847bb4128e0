"""A group of transfers must not stay half stopped, or end on different nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock, create_autospec

import pytest

from gitmesh.core.data.handover import AwaitPeers, Enter
from gitmesh.core.model.transfer import Participant, Transfer, TransferProgress
from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.fsops import RootDir
from gitmesh.host.data.joint_cutover import await_group, is_starting, next_step
from gitmesh.host.data.journal import TransferJournal, begin_journal
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.backups.backup_worker import BackupWorker
from gitmesh.host.pull.local_node import LocalNode

OLD, NEW, FOLLOWER = "delphi", "sparta", "athens"
NOW = 10_000


@pytest.fixture
def root(tmp_path: Path) -> Iterator[RootDir]:
    with RootDir(tmp_path) as opened:
        yield opened


def progress(phase: Phase, attempt: int = 1, alive: int = NOW) -> TransferProgress:
    return TransferProgress(phase=phase, attempt=attempt, alive=alive)


def member(root: RootDir, name: str, phase: Phase, attempt: int = 1) -> TransferJournal:
    transfer = Transfer(
        id=name,
        as_=name,
        assignment=f"{name}@{NEW}",
        writer=f"{name}@{OLD}",
        parts=(),
        nodes=dict.fromkeys((OLD, NEW, FOLLOWER), Participant("", "", "", 1)),
        group=tuple({"caddy", "gitea", "postgres"} - {name}),
    )
    journal = TransferJournal(transfer=transfer, started=0, progress=progress(phase, attempt))
    begin_journal(root, journal)
    return journal


def test_silent_follower_cannot_halt_a_switch_that_has_begun(root: RootDir) -> None:
    postgres = member(root, "postgres", Phase.READY)
    peers = {NEW: progress(Phase.READY), FOLLOWER: progress(Phase.READY, alive=0)}
    assert isinstance(next_step(root, OLD, postgres, peers, NOW), AwaitPeers)
    member(root, "caddy", Phase.STAGED)
    assert next_step(root, OLD, postgres, peers, NOW) == Enter(Phase.STOPPED)


def test_stopped_member_resumes_if_one_with_fewer_attempts_fails(root: RootDir) -> None:
    member(root, "gitea", Phase.ABORTED)
    step = next_step(root, NEW, member(root, "caddy", Phase.STAGED, 2), {OLD: progress(Phase.STAGED, 2)}, NOW)
    assert isinstance(step, Enter) and step.phase is Phase.ABORTED


@pytest.mark.parametrize("phase", [Phase.COMMITTED, Phase.DONE])
def test_member_follows_a_commit_rather_than_a_later_failure(root: RootDir, phase: Phase) -> None:
    member(root, "postgres", phase)
    member(root, "caddy", Phase.ABORTED)
    gitea = member(root, "gitea", Phase.STAGED)
    assert next_step(root, NEW, gitea, {OLD: progress(Phase.STAGED)}, NOW) == Enter(Phase.COMMITTED)
    await_group(root, NEW, gitea, Phase.COMMITTED, NOW)


def test_unhealthy_arrival_delays_backups_only_for_a_while(root: RootDir) -> None:
    await_group(root, NEW, member(root, "gitea", Phase.STAGED), Phase.COMMITTED, NOW)
    member(root, "gitea", Phase.DONE)
    assert is_starting(root, (), NOW + 30)
    assert not is_starting(root, [f"gitea@{NEW}"], NOW + 30)
    assert not is_starting(root, (), NOW + 3600)


@pytest.mark.parametrize(("age", "continues"), [(30, False), (3600, True)])
def test_running_backup_worker_yields_to_an_arrival(
    root: RootDir, monkeypatch: pytest.MonkeyPatch, age: int, continues: bool
) -> None:
    await_group(root, NEW, member(root, "gitea", Phase.STAGED), Phase.COMMITTED, NOW)
    member(root, "gitea", Phase.DONE)
    load_jobs = Mock(return_value=[])
    monkeypatch.setattr(BackupWorker, "_load_jobs", load_jobs)
    BackupWorker(create_autospec(LocalNode, root=root, state=StateStore(root), now=NOW + age)).run_due()
    assert load_jobs.called == continues
