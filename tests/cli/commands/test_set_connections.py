"""`connects` and `outbound` through the editing commands."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.mesh import Assignment
from tests.cli.commands.test_edit_commands import files, gitmesh
from tests.cli.small_mesh import write_mesh
from tests.core.resolve.test_routes import GATE_FILE, base


@pytest.fixture(autouse=True)
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    write_mesh(
        tmp_path,
        base() | {"assignments/athens/app.yaml": "values:\n  web.name: app.example.org\n", GATE_FILE: ""},
    )
    monkeypatch.chdir(tmp_path)
    return tmp_path


def gate_after(command: str) -> Assignment:
    done = gitmesh(*command.split())
    assert done.exit_code == 0, done.output
    return open_mesh(Path.cwd()).mesh.assignments["gate@sparta"]


def test_lists_are_replaced_extended_and_removed() -> None:
    assert gate_after("set gate connects=app,caddy:metrics").connects == ("app", "caddy:metrics")
    assert gate_after("set gate connects+=app,node:athens:22").connects[1:] == (
        "caddy:metrics",
        "node:athens:22",
    )
    assert gate_after("set gate --unset connects").connects == ()
    assert gate_after("set gate outbound=none").outbound == ()
    assert gate_after("set gate outbound+=2001:db8::/32").outbound == ("2001:db8::/32",)
    assert gate_after("set gate outbound=any").outbound is None
    assert gate_after("set gate outbound+=192.0.2.7").outbound == ("0.0.0.0/0", "::/0", "192.0.2.7")


@pytest.mark.parametrize(
    "words",
    [
        "connects=ap",
        "connects=app:sql",
        "connects=",
        "connects-=app",
        "outbound-=192.0.2.7",
        "connects=node:rome:22",
        "outbound=example.org",
        "outbound=none --mesh",
    ],
)
def test_a_mistake_writes_nothing(mesh: Path, words: str) -> None:
    before = files(mesh)
    assert gitmesh("set", "gate", *words.split()).exit_code == 2
    assert files(mesh) == before


def test_entries_follow_renames_and_moves() -> None:
    gate_after("set gate connects=app@athens:http,node:athens:22")
    assert gate_after("node rename athens rome").connects == ("app@rome:http", "node:rome:22")
    assert gate_after("move app delphi").connects == ("app@delphi:http", "node:rome:22")


def test_removing_the_target_leaves_only_a_warning() -> None:
    gate_after("set gate connects=app")
    gate_after("remove app@athens")
    done = gitmesh("check", "--format", "json")
    assert done.exit_code == 0
    assert "setting-unused" in [each["code"] for each in json.loads(done.stdout)["warnings"]]


def test_overriding_a_spread_keeps_its_limits(mesh: Path) -> None:
    (mesh / GATE_FILE).unlink()
    write_mesh(mesh, {"spreads/gate.yaml": "module: gate\nevery: true\noutbound: []\nconnects: [app]\n"})
    gate = gate_after("set gate@sparta env.TZ=UTC")
    assert (gate.spread, gate.connects, gate.outbound) == (None, ("app",), ())


def test_single_entries_are_removed() -> None:
    gate_after("set gate connects=app,caddy outbound=192.0.2.7")
    gate_after("remove app@athens")
    assert gate_after("set gate connects-=app").connects == ("caddy",)
    assert gate_after("set gate outbound-=192.0.2.7").outbound == ()


@pytest.mark.parametrize(
    ("words", "warns"),
    [("caddy outbound=none", True), ("gate outbound+=192.0.2.7", True), ("gate outbound=none", False)],
)
def test_surprising_outbound_limits_are_pointed_out(mesh: Path, words: str, warns: bool) -> None:
    with (mesh / "mesh.yaml").open("a") as settings:
        settings.write("\nisolation: enforce\n")
    assert ("warning:" in gitmesh("set", *words.split()).output) is warns


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("connects+=caddy:2019", "`metrics`"),
        ("connect=app", "`connects`"),
        ("connect+=app", "`connects`"),
        ("isolation=enforce", "mesh.yaml"),
    ],
)
def test_a_near_miss_names_the_alternative(words: str, hint: str) -> None:
    done = gitmesh("set", "gate", words)
    assert done.exit_code == 2 and hint in done.output
