"""A node's local state survives a kill, and damage is reported (E2)."""

from __future__ import annotations

import json
import os
import stat
from pathlib import Path

import pytest

from gitmesh import fsops
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.state import StateStore
from tests.host.fake_node import Node, record_operations


@pytest.mark.parametrize(
    "blob", [b"", b"{", b"\xff\xfe", b"[]", b'{"assignments": 3}', b'{"x": 1}', b"[" * 99999]
)
def test_damaged_record_is_reported_with_a_fix(node: Node, blob: bytes) -> None:
    node.apply()
    path = node.path / "var/lib/gitmesh/applied.json"
    path.write_bytes(blob)
    with pytest.raises(DamagedStateError) as raised:
        node.apply()
    assert str(raised.value).startswith(f"{path}: ") and "gitmesh pull" in raised.value.fix
    assert f"rm {path}" in raised.value.fix
    path.unlink()
    assert {each.result for each in node.apply().values()} == {"applied"}


def test_bundles_are_stored_and_pruned(node: Node) -> None:
    state = StateStore(node.root)
    assert state.accepted() is None
    first = state.accept(4, {"a.json": b"1", "sealed/b.json": b"2"})
    assert state.accepted() == {"a.json": b"1", "sealed/b.json": b"2"} and first.startswith("4-")
    assert record_operations(lambda: state.accept(4, {"a.json": b"1", "sealed/b.json": b"2"})) == []
    assert stat.S_IMODE((node.path / "var/lib/gitmesh/accepted").stat().st_mode) == 0o700
    second = state.accept(5, {"a.json": b"3"}, keep=[first])
    assert state.accepted() == {"a.json": b"3"}
    assert state.accepted(first) == {"a.json": b"1", "sealed/b.json": b"2"}
    third = state.accept(6, {"a.json": b"4"})
    assert state.accepted(first) is None and state.accepted(second) is not None
    state.accept(7, {"a.json": b"5"}, keep=[third])
    assert state.accepted(second) is None
    names = [each.name for each in (node.path / "var/lib/gitmesh/accepted").iterdir()]
    assert len(names) == 5


@pytest.mark.rule("E2")
def test_a_kill_while_accepting_leaves_the_old_or_the_new_bundle(tmp_path: Path) -> None:
    number, seen = 0, set()
    while True:
        number += 1
        folder = tmp_path / str(number)
        folder.mkdir()
        with RootDir(folder) as root:
            state = StateStore(root)
            state.accept(1, {"a.json": b"old"})
            child = os.fork()
            if child == 0:
                count = 0

                def fault(operation: str, path: str, number: int = number) -> None:
                    nonlocal count
                    count += 1
                    if count == number:
                        os._exit(77)

                fsops.fault = fault
                state.accept(2, {"a.json": b"new", "b.json": b"new"})
                os._exit(0)
            status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            found = state.accepted()
            assert found in ({"a.json": b"old"}, {"a.json": b"new", "b.json": b"new"})
            seen.add(found["a.json"])
            state.accept(2, {"a.json": b"new", "b.json": b"new"})
            assert state.accepted() == {"a.json": b"new", "b.json": b"new"}
        if status == 0:
            break
    assert seen == {b"old", b"new"}


def test_a_damaged_bundle_is_reported(node: Node) -> None:
    state = StateStore(node.root)
    name = state.accept(4, {"a.json": b"1"})
    path = node.path / "var/lib/gitmesh/accepted" / name / "a.json"
    path.write_bytes(b"x")
    with pytest.raises(DamagedStateError, match="differs from the accepted") as raised:
        state.accepted()
    assert raised.value.path == str(path)
    state.accept(4, {"a.json": b"1"})
    assert state.accepted() == {"a.json": b"1"}
    json.loads((node.path / "var/lib/gitmesh/accepted/current.json").read_bytes())
