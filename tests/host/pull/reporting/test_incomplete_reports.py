"""A report that lacks something does not say that there is none of it (G10)."""

from __future__ import annotations

import errno
import json
import shlex
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.status.published import fetch_with_reports
from gitmesh.assess.backups import Protection, backups_of, data_at_risk
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import BackupReport, BackupStatus
from gitmesh.core.model.codec import encode
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.front_page import CallResult
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.core.model.wal import LogState, LogStatus
from gitmesh.fsops import RootDir
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.outbox import Outbox, SentDocument, mailbox_ref
from gitmesh.host.node.pause import pause_here
from gitmesh.host.pull import pipeline
from gitmesh.host.pull.pull_result import BackupFindings, PullResult
from gitmesh.host.pull.reporting.node_documents import _last_known_sections
from gitmesh.host.pull.steps import report
from gitmesh.text.wording import iso_time
from tests.cli.commands.backup_setup import APP, gitmesh, notes  # noqa: F401 - a fixture
from tests.world import World

# ruff: noqa: F811 - fixtures

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G10")]
REF = mailbox_ref("report", "athens")


def athens(world: World):
    return next(each for each in collect_status(world.mesh, None).nodes if each.node == "athens")


def pull_with_full_disk(world: World, monkeypatch) -> None:
    (world.root("athens") / "run/gitmesh").mkdir(parents=True, exist_ok=True)
    with monkeypatch.context() as patch, pytest.raises(OSError, match="full"):
        patch.setattr(pipeline, "_run_steps", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        pipeline.pull(read_installation(world.root("athens")), world.now)


def test_full_disk_keeps_backups_evidence_and_pause_in_the_report(notes: World, monkeypatch) -> None:
    notes.pull("athens")
    before = athens(notes)
    assert before.backups.sets[APP].points and before.outcomes and not before.is_incomplete
    calls, uncertified = {APP: {APP: CallResult()}}, {APP: (ConfigOutcome(1, 1, ConfigResult.FAILED, 1),)}
    monkeypatch.setattr(report, "call_results", lambda _: calls)
    monkeypatch.setattr(report, "uncertified_periods", lambda _: uncertified)

    pull_with_full_disk(notes, monkeypatch)
    after = athens(notes)
    assert Reason.DISK_FULL in {each.reason for each in after.conditions}
    assert (after.backups, after.outcomes) == (before.backups, before.outcomes)
    sent = fetch_with_reports(notes.mesh, None).last_report("athens")
    assert (sent.calls, sent.uncertified) == (calls, uncertified)
    assert after.is_incomplete and not after.confirmed.copies and not after.confirms_serving(APP)

    until = f"--until={iso_time(notes.now + 3600)}"
    paused = CliRunner().invoke(
        cli, ["node", "pause", "--reason=work", until, f"--root={notes.root('athens')}"]
    )
    assert paused.exit_code == 0, paused.output
    pull_with_full_disk(notes, monkeypatch)
    assert athens(notes).paused and athens(notes).backups == before.backups


def test_paused_node_without_a_usable_bundle_keeps_its_backups(notes: World, monkeypatch) -> None:
    notes.pull("athens")
    before = athens(notes).backups
    with RootDir(notes.root("athens")) as root:
        pause_here(root, "work", notes.now + 3600)
    monkeypatch.setattr(pipeline, "reopen", lambda *_, **__: None)
    notes.pull("athens")
    assert athens(notes).paused and before.sets[APP].points and athens(notes).backups == before


def test_repeated_sections_claim_no_ongoing_upload() -> None:
    backups = BackupReport({APP: BackupStatus()}, logs={"postgres@athens": LogStatus(state=LogState.SAVING)})
    said = {"backups": encode(backups), "orphans": ["/srv/old"], "images": ["image"], "proven": ["notes"]}

    def repeated(result: PullResult, said, when: int = 5000):
        return _last_known_sections(result, Outbox({REF: SentDocument(1, when, said)}))

    cut_short = repeated(PullResult("athens"), said)
    assert cut_short.keys() == {"backups", "orphans", "images"}
    assert 0 < cut_short["backups"]["logs"]["postgres@athens"]["unsaved-since"] <= 5000
    assert repeated(PullResult("athens"), cut_short, when=9000) == cut_short
    assert repeated(PullResult("athens", backups=BackupFindings()), said).keys() == {"orphans", "images"}
    assert not repeated(PullResult("athens", backups=BackupFindings(), serving=()), said)


def test_unread_storage_leaves_the_backups_unknown(notes: World, monkeypatch) -> None:
    monkeypatch.setattr(Repository, "ensure", Mock(side_effect=BackupError("no answer")))
    notes.pull("athens")
    status = collect_status(notes.mesh, None)
    assert backups_of(status).sets[APP].unlisted
    assert Protection.NONE not in {each.protection for each in data_at_risk(status)}


def test_repair_asks_the_storage_if_the_report_lists_no_point(notes: World, monkeypatch) -> None:
    def run(step: ShellStep) -> str:
        if not (is_vault_up and "--list-points" in step.script):
            raise HostDownError("no answer", "timed out", "ssh")
        words = [*shlex.split(step.script)[1:], f"--root={notes.root('delphi')}"]
        return CliRunner().invoke(cli, words, catch_exceptions=False).stdout

    def planned_loss():
        words = ["node", "remove", "athens", "--to", "delphi", "--lost", "--dry-run", "--format=json"]
        (loss,) = json.loads(gitmesh(notes, *words).stdout)["plan"]["losses"]
        return bool(loss["point"]), loss["missing"], loss["unlisted"]

    monkeypatch.setattr(ShellStep, "run", run)
    is_vault_up = True
    assert planned_loss() == (False, ["data"], False)
    with monkeypatch.context() as patch:
        patch.setattr(report, "_add_backups", lambda *_: ())  # as 0.7.0 does on a full disk
        notes.pull("athens")
    assert not athens(notes).backups.sets
    assert planned_loss() == (True, [], False)
    is_vault_up = False
    assert planned_loss() == (False, ["data"], True)
