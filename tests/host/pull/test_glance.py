"""The idle-pull shortcut (glance) applies only if a full pull would change nothing."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import Struct

from gitmesh.cli import main as cli_main
from gitmesh.cli.entry_point import main, parse_plain_pull
from gitmesh.cli.output.pull_output import FORMS
from gitmesh.core.model.health import Health
from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.home import CACHE, ETC, HOME, REPORT_REQUEST, apply_lock
from gitmesh.host.node.pause import pause_here
from gitmesh.host.node.runtime_table import RUNTIMES, RuntimeEntry
from gitmesh.host.providers import sign_in
from gitmesh.host.pull import glance as module
from gitmesh.host.pull.glance import GLANCE_FILE, glance
from gitmesh.host.runtimes.files import FilesRuntime
from tests.host.settled_mesh import (
    SITE,
    flipped,
    origin_offline,
    publish_answers,
    recording_operations,
    run_pull,
)
from tests.real import require
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.rule("E1")]
FILE = "var/lib/gitmesh/files/gitea@athens/gitea.environment"
SECRET = "run/gitmesh/secrets/gitea@athens/gitea/run/secrets/gitea__database__passwd__file"
DATA = "var/lib/mesh/gitea/data"


@pytest.fixture
def world(world: World) -> World:
    """Return the converged mesh after an idle pull on athens."""
    require(os.geteuid() == 0, "this mesh reaches the idle-pull shortcut only as root")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sign_in, "authenticate", lambda *_, **__: None)
        world.pull("athens")
    assert world.pull("athens").new == []
    return world


def needs_full_pull(world: World) -> bool:
    return glance(world.root("athens"), world.now) is None


@pytest.mark.parametrize("form", FORMS)
def test_glance_matches_full_pull_output_and_writes_nothing(
    world: World, form: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    run_pull(world, "athens", "--format", "journal")  # this format repeats ongoing problems hourly
    whole = run_pull(world, "athens", "--format", form)
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setattr(
        "sys.argv", ["gitmesh", "pull", "--root", str(world.root("athens")), "--format", form]
    )
    monkeypatch.delattr(cli_main, "main")
    with recording_operations() as operations, pytest.raises(SystemExit) as ended:
        main()
    assert (capsys.readouterr().out, ended.value.code) == (whole.output, 0) and operations == []


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ("pull", ("/", "text")),
        ("pull --format journal", ("/", "journal")),
        ("pull --root /a --format json", ("/a", "json")),
        ("pull --retry", None),
        ("pull --root", None),
        ("pull --root /a --root /b", None),
        ("pull --format xml", None),
        ("pull -h", None),
        ("status", None),
        ("", None),
    ],
)
def test_only_a_plain_pull_begins_with_a_glance(words: str, asked: tuple[str, str] | None) -> None:
    found = parse_plain_pull(words.split())
    assert (found and (str(found[0]), found[1])) == asked


def _edit(world: World) -> None:
    (world.root("athens") / FILE).chmod(0o644)
    (world.root("athens") / FILE).write_text("GITEA__security__INSTALL_LOCK=false\n")


def _pause(world: World) -> None:
    with RootDir(world.root("athens")) as root:
        pause_here(root, "a new disk", world.now + DAY)


def _deploy(world: World) -> None:
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    world.deploy()


CHANGES: dict[str, Callable[[World], object]] = {
    "a file is edited": _edit,
    "a secret is gone": lambda world: (world.root("athens") / SECRET).unlink(),
    "a mode is changed": lambda world: (world.root("athens") / FILE).chmod(0o600),
    "a file comes": lambda world: (world.root("athens") / FILE).with_name("more").touch(),
    "a directory's mode is changed": lambda world: (world.root("athens") / DATA).chmod(0o777),
    "a directory is gone": lambda world: shutil.rmtree(world.root("athens") / DATA),
    "a link leads to the directory": lambda world: _linked(world.root("athens") / DATA),
    "the machine chose something": lambda world: (world.root("athens") / ETC / "settings.yaml").touch(),
    "it is paused here": _pause,
    "there is a new deploy": _deploy,
    "the same is signed anew": lambda world: world.deploy(world.now + DAY),
    "a provider answers something else": lambda world: publish_answers(world, {"site": SITE[::-1]}, 2),
    "an hour has passed": lambda world: world.pass_time(HEARTBEAT_SECONDS),
    "the clock went back": lambda world: world.pass_time(-DAY),
    "a boot": lambda world: shutil.rmtree(world.root("athens") / "run"),
    "the copy of the refs is damaged": lambda world: (world.root("athens") / CACHE / "HEAD").write_text("?"),
}


def _linked(path: Path) -> None:
    elsewhere = path.rename(path.with_name("elsewhere"))
    path.symlink_to(elsewhere)


@pytest.mark.rule("E3")
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.integration
def test_any_change_triggers_a_full_pull(world: World, change: str) -> None:
    assert not needs_full_pull(world)
    CHANGES[change](world)
    assert needs_full_pull(world)


def test_service_data_change_needs_no_full_pull(world: World) -> None:
    (world.root("athens") / DATA / "gitea.db").write_text("rows")
    assert not needs_full_pull(world)


def test_version_change_triggers_a_full_pull(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "__version__", "99.0")
    assert needs_full_pull(world)


def test_a_late_log_upload_triggers_a_full_pull(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "late_uploaders", lambda *_: ("postgres_athens-log",))
    assert needs_full_pull(world)


def test_runtime_change_triggers_a_full_pull(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "detect_runtime", lambda root: "podman")
    assert needs_full_pull(world)


class FlagSnapshot(Struct, frozen=True):
    """A runtime snapshot that is valid while the file at `path` exists."""

    path: str

    def still(self) -> bool:
        return Path(self.path).exists()


def test_configured_runtime_uses_its_own_snapshot(world, monkeypatch, tmp_path):
    flag = tmp_path / "runs"
    flag.touch()
    monkeypatch.setitem(RUNTIMES, "other", RuntimeEntry("files:create", "files:FlagSnapshot"))
    monkeypatch.setattr("gitmesh.host.runtimes.files.FlagSnapshot", FlagSnapshot, raising=False)
    monkeypatch.setattr(FilesRuntime, "snapshot", lambda self: FlagSnapshot(str(flag)))
    with (world.root("athens") / ETC / "node.yaml").open("a") as settings:
        settings.write("runtime: other\n")
    for _ in range(2):
        world.pull("athens")
    assert not needs_full_pull(world)
    flag.unlink()
    assert needs_full_pull(world)


def test_unreachable_origin_or_held_lock_triggers_a_full_pull(world: World) -> None:
    with origin_offline(world):
        assert needs_full_pull(world)
    with apply_lock(world.root("athens") / HOME):
        assert needs_full_pull(world)
    assert not needs_full_pull(world)


def test_blocking_error_under_lock_is_not_reported_as_busy(tmp_path: Path) -> None:
    with pytest.raises(BlockingIOError), apply_lock(tmp_path):
        raise BlockingIOError  # as fork() does at the process limit


def test_damaged_note_gives_no_wrong_result(world: World) -> None:
    note = world.root("athens") / GLANCE_FILE
    whole = note.read_bytes()
    for blob in (*flipped(whole, 40), b"", b"[]", b"{}", b"\xff", whole[:-1]):
        note.write_bytes(blob)
        output = glance(world.root("athens"), world.now)
        assert output is None or output.new == []


@pytest.mark.parametrize("node", ["delphi", "sparta"])
def test_small_provider_nodes_always_pull_fully(world: World, node: str) -> None:
    world.pull(node)
    assert not (world.root(node) / GLANCE_FILE).exists()


def test_change_during_a_pull_is_found_by_the_next(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = FilesRuntime.health

    def edited_meanwhile(runtime: FilesRuntime, filled: FilledAssignment, container: str) -> Health:
        _edit(world)
        return seen(runtime, filled, container)

    with monkeypatch.context() as patch:
        patch.setattr(FilesRuntime, "health", edited_meanwhile)
        assert world.pull("athens").new == []
    assert needs_full_pull(world)
    assert "gitea@athens: repaired" in str(world.pull("athens").new)


def test_waiting_node_always_pulls_fully(world: World) -> None:
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: news.example.org}\n")
    world.commit_push()
    world.deploy()
    for _ in range(2):
        assert world.pull("athens").waiting
    assert needs_full_pull(world)


def test_report_request_needs_a_full_pull(world: World) -> None:
    assert not needs_full_pull(world)
    (world.root("athens") / REPORT_REQUEST).touch()
    assert needs_full_pull(world)
