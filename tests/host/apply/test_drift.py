"""Apply detects, reports and repairs manual changes (E3)."""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from gitmesh import fsops
from tests.host.fake_node import FILES, PASSWORD_FILE, Node, overwrite, record_operations


def edit(path: Path) -> None:
    path.chmod(0o600)
    path.write_bytes(b"edited")


@pytest.mark.rule("E3")
@pytest.mark.parametrize(
    "spoil",
    [
        edit,
        Path.unlink,
        lambda path: path.chmod(0o644),
        lambda path: (path.unlink(), path.symlink_to("/etc/hostname")),
    ],
    ids=["edited", "removed", "mode", "link"],
)
@pytest.mark.parametrize(
    "name", [PASSWORD_FILE, f"{FILES}/app@athens/web/opt/run.sh", f"{FILES}/app@athens/web.json"]
)
def test_file_drift_is_reported_and_repaired(node: Node, name: str, spoil: Callable[[Path], object]) -> None:
    node.apply()
    before = node.tree()
    spoil(node.path / name)
    node.runtime.take()
    outcome = node.apply()["app@athens"]
    assert outcome.drifted == (node.shown(name), "container web") and outcome.result == "applied"
    assert node.tree() == before
    # A container sees a replaced file only after it is recreated.
    assert node.runtime.take() == ["stop web", "start web"]
    assert node.apply()["app@athens"].drifted == ()


@pytest.mark.rule("E2", "E3")
@pytest.mark.parametrize("end", [KeyboardInterrupt(), OSError(errno.EIO, "Input/output error")])
def test_interrupted_repair_still_recreates_the_container(node: Node, end: BaseException) -> None:
    node.apply()
    node.runtime.take()
    script = node.path / f"{FILES}/app@athens/web/opt/run.sh"
    overwrite(script, "edited")

    def fault(operation: str, path: str) -> None:
        if (operation, path) == ("fsyncdir", str(script)):
            raise end

    fsops.fault = fault
    with suppress(KeyboardInterrupt):
        node.apply()
    fsops.fault = fsops._no_fault
    assert node.runtime.take() == [] and script.read_text() != "edited"
    node.apply()
    assert node.runtime.take() == ["stop web", "start web"]
    assert record_operations(node.apply) == []


@pytest.mark.rule("E3")
def test_directory_and_container_drift_is_repaired(node: Node) -> None:
    node.apply()
    (node.path / "var/lib/mesh/app/data").chmod(0o777)
    del node.runtime.running["store@athens"]["db"]
    outcomes = node.apply()
    assert outcomes["app@athens"].drifted == (node.shown("var/lib/mesh/app/data"),)
    assert stat.S_IMODE((node.path / "var/lib/mesh/app/data").stat().st_mode) == 0o750
    assert outcomes["store@athens"].drifted == ("container db",)
    assert outcomes["store@athens"].started == ("db",)


def test_secrets_restored_after_boot_are_not_drift(node: Node) -> None:
    node.apply()
    before = node.tree()
    for path in sorted((node.path / "run").rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    assert {each.drifted for each in node.apply().values()} == {()}
    assert node.tree() == before


@pytest.mark.rule("G7")
def test_resumed_container_is_not_drift(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.apply()
    del node.runtime.running["store@athens"]["db"]
    monkeypatch.setattr(node.runtime, "is_resumed", lambda *_: True, raising=False)
    outcome = node.apply()["store@athens"]
    assert (outcome.started, outcome.drifted) == (("db",), ())
