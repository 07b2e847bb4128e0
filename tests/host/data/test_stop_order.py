"""The order in which a group stops must not prolong the outage."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.fsops import RootDir
from gitmesh.host.data import stop_order
from gitmesh.host.data.journal import TransferJournal, save_journal
from tests.host.data.test_joint_cutover import NEW, OLD, member


@pytest.fixture
def root(tmp_path: Path) -> Iterator[RootDir]:
    with RootDir(tmp_path) as opened:
        yield opened


def writer(root: RootDir, name: str, phase: Phase = Phase.READY) -> TransferJournal:
    journal, is_provider = member(root, name, phase), name != "gitea"
    journal = replace(
        journal,
        transfer=replace(journal.transfer, holds=(f"gitea@{NEW}",) if is_provider else ()),
        writers=(journal.transfer.writer,),
        routes={} if is_provider else {f"caddy@{OLD}/route": ()},
    )
    save_journal(root, journal)
    return journal


def must_wait(root: RootDir, journal: TransferJournal) -> bool:
    met: list[bool] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stop_order, "_wait_until", lambda condition: met.append(condition()))
        stop_order.await_turn(root, journal)
    return not all(met)


def test_edge_stops_first_and_providers_last(root: RootDir) -> None:
    edge, application, provider = (writer(root, name) for name in ("caddy", "gitea", "postgres"))
    assert all(must_wait(root, each) for each in (edge, application, provider))
    assert not must_wait(root, edge) and must_wait(root, application)
    writer(root, "caddy", Phase.STOPPED)
    assert not must_wait(root, application) and must_wait(root, provider)


def test_absent_worker_is_not_awaited_once_services_are_down(root: RootDir) -> None:
    """That worker may be waiting for the lock which the others hold."""
    writer(root, "caddy", Phase.STOPPED)
    writer(root, "gitea")
    assert not must_wait(root, writer(root, "postgres"))
