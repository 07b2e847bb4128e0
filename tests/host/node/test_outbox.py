"""A node's outgoing documents: when they are due, how they are stored and what they contain."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.core.model.declaration import AssignmentSpec, ConsumerSpec, Declaration, ProvisionSpec
from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.core.model.mesh import Json
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.outbox import Outbox, SentDocument, is_due, load_outbox, save_outbox, send
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.pull.reporting.node_documents import answers_by_node
from gitmesh.repo.git.objects import parents_of, read_files
from gitmesh.repo.git.transport import init_bare, remote_refs

REF = "refs/gitmesh/report/athens"


@pytest.fixture
def root(tmp_path: Path) -> Iterator[RootDir]:
    with RootDir(tmp_path) as root:
        yield root


@pytest.mark.rule("E1")
@pytest.mark.parametrize(
    ("sent", "said", "now", "due"),
    [
        (SentDocument(), None, 0, False),
        (SentDocument(), {}, 0, False),
        (SentDocument(), {"a": 1}, 0, True),
        (SentDocument(1, 100, {"a": 1}, True), {"a": 1}, 100 + HEARTBEAT_SECONDS - 1, False),
        (SentDocument(1, 100, {"a": 1}, True), {"a": 1}, 100 + HEARTBEAT_SECONDS, True),
        (SentDocument(1, 100, {"a": 1}, True), {"a": 2}, 101, True),
        (SentDocument(1, 100, {"a": 1}, True), {}, 101, True),
        (SentDocument(1, 100, {"a": 1}), {"a": 1}, 101, True),
        (SentDocument(1, 34_000_000, {"a": 1}, True), {"a": 1}, 101, True),  # sent while the clock was ahead
    ],
)
def test_new_or_unpushed_document_is_due(sent: SentDocument, said: Json, now: int, due: bool) -> None:
    assert is_due(sent, said, now, lambda last: last + HEARTBEAT_SECONDS) is due


def test_outbox_round_trips(root: RootDir) -> None:
    assert load_outbox(root) == Outbox()
    outbox = Outbox({REF: SentDocument(3, 100, {"a": [1, None]}, True)})
    save_outbox(root, outbox)
    assert load_outbox(root) == outbox
    assert load_outbox(root).last_sent("refs/gitmesh/confirms/athens") == SentDocument()


@pytest.mark.rule("S42")
@pytest.mark.parametrize("blob", [b"", b"{", b"[]", b'{"refs": {"x": 1}}'])
def test_row_42_damaged_outbox_raises(root: RootDir, tmp_path: Path, blob: bytes) -> None:
    save_outbox(root, Outbox())
    path = tmp_path / "var/lib/gitmesh/mailbox.json"
    path.write_bytes(blob)
    with pytest.raises(DamagedStateError) as raised:
        load_outbox(root)
    assert str(path) in str(raised.value) and "must not decrease" in raised.value.fix


@pytest.mark.rule("F7")
def test_each_ref_is_one_commit_without_history(tmp_path: Path) -> None:
    cache, mailbox = tmp_path / "cache", tmp_path / "mailbox.git"
    for each in (cache, mailbox):
        init_bare(each)
    for number in (1, 2):
        held = {"report.json": json.dumps(number).encode()}
        send(cache, mailbox.as_uri(), {REF: held}, node="athens", now=1000 + number)
        refs = remote_refs(mailbox.as_uri())
        assert refs.keys() == {REF}
        assert read_files(mailbox, refs[REF]) == held
        assert parents_of(mailbox, refs[REF]) == ()
    send(cache, mailbox.as_uri(), {}, node="athens", now=2000)
    assert remote_refs(mailbox.as_uri()) == refs


@pytest.mark.rule("F4")
def test_answers_are_kept_only_for_current_consumers() -> None:
    consumers = tuple(
        ConsumerSpec(to, "x", node, "::1")
        for to, node in (("gitea@athens.stats", "athens"), ("wiki@delphi.stats", "delphi"))
    )
    spec = AssignmentSpec("umami", provides={"analytics-site": ProvisionSpec("exec", consumers=consumers)})
    declared = Declaration("0" * 32, "hellas", "sparta", "::1", "/", assignments={"umami@sparta": spec})
    last = {"gitea@athens": {"stats": {"site": "old"}}, "gone@athens": {"stats": {"site": "gone"}}}
    outbox = Outbox({"refs/gitmesh/answers/sparta/athens": SentDocument(1, 1, last, True)})
    kept = answers_by_node("sparta", declared, ProvisionResult(), outbox)
    assert kept == {"athens": {"gitea@athens": {"stats": {"site": "old"}}}}
    provided = ProvisionResult(answers={"wiki@delphi.stats": {"site": "new"}})
    assert answers_by_node("sparta", declared, provided, outbox) == {
        **kept,
        "delphi": {"wiki@delphi": {"stats": {"site": "new"}}},
    }
