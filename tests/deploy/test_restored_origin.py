"""An origin that was restored from a backup does not take the mesh back to that backup."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from gitmesh.deploy import restore
from gitmesh.repo.git.transport import PushRaceError, RepoError
from gitmesh.trust.counters import IMPLAUSIBLE_SEQ
from tests.stubs import stub


@pytest.fixture
def state():
    """Origin has deploy 5, of its newest commit. This machine has seen deploy 7."""
    made = Mock(commit="main", restored=True, skipped=False)
    made.head.deploy.seq, made.head.deploy_sha256, made.head.approval.source.commit = 5, "five", "main"
    made.counters.deploy.seq, made.counters.deploy.digest = 7, "seven"
    made.mesh.nodes = {"athens": Mock(keys=Mock(epoch=2), state="active")}
    made.seen.files = {"nodes/athens/declaration.json": b""}
    return made


def report(seq, digest="other", epoch=2):
    return Mock(node="athens", deploy_seq=seq, deploy_sha256=digest, epoch=epoch)


@pytest.mark.parametrize(
    ("reported", "was_overtaken", "error"),
    [
        (report(5, "five"), False, None),
        (report(4), False, None),
        (report(5), False, RepoError),
        (report(6), False, RepoError),
        (report(6), True, PushRaceError),
        (report(6, epoch=1), False, None),
        (report(IMPLAUSIBLE_SEQ), False, None),
    ],
)
def test_nothing_is_published_while_a_node_has_a_deploy_that_origin_lacks(
    monkeypatch, state, reported, was_overtaken, error
):
    monkeypatch.setattr(restore, "fetch_verified_reports", lambda *_, only: filter(only, [reported]))
    origin = Mock(fetch_state=lambda **_: Mock() if was_overtaken else state)
    with pytest.raises(RepoError) if error else nullcontext() as raised:
        restore.check_not_behind(origin, state)
    assert (raised and raised.type) is error


@pytest.mark.parametrize(
    ("digest", "has_source", "is_published"),
    [("seven", True, True), ("six", True, False), ("seven", False, False)],
)
def test_only_the_newest_cached_deploy_returns_and_only_with_its_source(
    monkeypatch, state, digest, has_source, is_published
):
    cached = {"read_ref": "cached", "read_files": {"deploy.json": b"", "approval.json": b""}}
    documents = {"read_unverified": Mock(digest=digest), "unverified_document": state.head.approval}
    publishing = dict.fromkeys(["replace", "branch_refs", "deploy_message", "publish"], ("deploy",))
    stub(monkeypatch, restore, is_ancestor=has_source, **cached, **documents, **publishing)
    with nullcontext() if has_source else pytest.raises(RepoError):
        assert bool(restore.restore_deploy(Mock(url="/origin"), state)) == is_published


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize(
    ("seq", "is_applied", "is_refused"), [(6, False, True), (6, True, False), (5, False, False)]
)
def test_an_old_main_is_not_deployed_over_what_a_node_runs(
    monkeypatch, state, is_first, seq, is_applied, is_refused
):
    state.head.approval.prev = None if is_first else "earlier"
    nothing = dict.fromkeys(["active_nodes", "base_of_premature_deploy", "first_deployed_command", "replace"])
    calls = stub(
        monkeypatch,
        restore,
        fetch_verified_reports=[report(seq)],
        is_applied=is_applied,
        replay_record=None,
        **nothing,
    )
    with pytest.raises(RepoError) if is_refused else nullcontext():
        restore.with_replayed_record(Mock(), state)
        assert calls.replay_record.call_args.args[1] is (restore.EMPTY if is_first else state.record)
