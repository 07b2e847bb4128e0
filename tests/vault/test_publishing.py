"""The vault's pushes: one for the backup and the secrets, and no secret waits for a failing backup."""

from __future__ import annotations

import pytest

from gitmesh.repo.git.transport import PushDeclinedError
from gitmesh.vault import mailbox
from gitmesh.vault.mailbox import BACKUP
from tests.vault.helpers import OWN, sealed_secret_ids
from tests.world import DATABASE, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def record_pushes(monkeypatch, declined=None):
    pushes, push = [], mailbox.push

    def recording(repo, url, updates, **options):
        pushes.append({each.ref for each in updates})
        if declined in pushes[-1]:
            raise PushDeclinedError("too large")
        push(repo, url, updates, **options)

    monkeypatch.setattr(mailbox, "push", recording)
    return pushes


def test_backup_and_secrets_share_a_push(world: World, monkeypatch):
    pushes = record_pushes(monkeypatch)
    world.pull("delphi")
    assert pushes == [{BACKUP, "refs/gitmesh/sealed/athens", "refs/gitmesh/sealed/sparta"}]


def test_secrets_precede_a_backup_that_has_failed_before(world: World, monkeypatch):
    pushes = record_pushes(monkeypatch, declined=BACKUP)
    world.pull("delphi")
    assert sealed_secret_ids(world, "athens") >= OWN and not world.refs(BACKUP)
    pushes.clear()
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert BACKUP not in pushes[0] and pushes[1:] == [{BACKUP}]


def test_backup_is_pushed_although_a_node_s_secrets_are_declined(world: World, monkeypatch):
    record_pushes(monkeypatch, declined="refs/gitmesh/sealed/athens")
    assert world.pull("delphi").failed and world.refs(BACKUP)
