"""A hub's limits on time and size must not hide or postpone work."""

from __future__ import annotations

import pytest

from gitmesh.host.providers import provision
from gitmesh.host.providers.peer_reports import PeerReports
from gitmesh.host.pull.reporting import node_documents, summaries
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Report
from tests.host.fake_adapter import FakeServer
from tests.vault.test_hub import server
from tests.vault.test_shared_hash import IMAGE
from tests.world import DAY, World

__all__ = ["server"]
pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
OTHER = """\
module: other
requires: {db: {module: postgres-database}}
containers: {main: {image: IMAGE, env: {URL_FILE: {file: '${db:url}'}}}}
""".replace("IMAGE", IMAGE)


def test_removed_consumer_loses_its_login_despite_a_backlog(
    world: World, server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.write("modules/other/module.yaml", OTHER)
    world.write("assignments/delphi/other.yaml", "{}\n")
    world.commit_push()
    assert not world.deploy().refusals
    world.pull("delphi")
    world.pull("sparta")
    assert len(server.logins) == 2
    (world.mesh / "assignments/delphi/other.yaml").unlink()
    world.commit_push()
    assert not world.deploy().refusals
    monkeypatch.setattr(provision, "SERVE_SECONDS", -1)
    monkeypatch.setattr(PeerReports, "has_stopped", lambda *_: True)
    assert world.pull("sparta").waiting and len(server.logins) == 1


def test_report_lists_every_entry_unless_it_is_too_large(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reported_waits() -> int:
        return len(
            unverified_document(Report, world.files("refs/gitmesh/report/athens")["report.json"]).waiting
        )

    monkeypatch.setattr(summaries, "MAX_REPORTED", 1)
    waits = len(world.pull("athens").waiting)
    assert reported_waits() == waits
    monkeypatch.setattr(node_documents, "_MAX_COMPLETE_REPORT", 0)
    world.pull("athens", world.pass_time(DAY))
    assert reported_waits() < waits
