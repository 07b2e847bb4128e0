"""The idle-pull shortcut (glance) applies only if a full pull would change nothing."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import Struct

from gitmesh.cli import main as cli_main
from gitmesh.cli.entry_point import main, plain_pull
from gitmesh.cli.output.pull_output import FORMS
from gitmesh.core.model.health import Health
from gitmesh.core.model.heartbeat import REPORT_EVERY
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.home import CACHE, ETC, HOME, apply_lock
from gitmesh.host.node.pause import pause_here
from gitmesh.host.node.runtime_table import RUNTIMES, RuntimeEntry
from gitmesh.host.providers import sign_in
from gitmesh.host.pull import glance as module
from gitmesh.host.pull.glance import NOTE, glance
from gitmesh.host.runtimes.files import FilesRuntime
from tests.host.settled import SITE, answer, command, counting, flipped, gone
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


def is_new(world: World) -> bool:
    return glance(world.root("athens"), world.now) is None


@pytest.mark.parametrize("form", FORMS)
def test_it_says_what_a_whole_pull_says_and_writes_nothing(
    world: World, form: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    command(world, "athens", "--format", "journal")  # this format repeats ongoing problems hourly
    whole = command(world, "athens", "--format", form)
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setattr(
        "sys.argv", ["gitmesh", "pull", "--root", str(world.root("athens")), "--format", form]
    )
    monkeypatch.delattr(cli_main, "main")
    with counting() as operations, pytest.raises(SystemExit) as ended:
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
    found = plain_pull(words.split())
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
    "a provider answers something else": lambda world: answer(world, {"site": SITE[::-1]}, 2),
    "an hour has passed": lambda world: world.pass_time(REPORT_EVERY),
    "the clock went back": lambda world: world.pass_time(-DAY),
    "a boot": lambda world: shutil.rmtree(world.root("athens") / "run"),
    "the copy of the refs is damaged": lambda world: (world.root("athens") / CACHE / "HEAD").write_text("?"),
}


def _linked(path: Path) -> None:
    elsewhere = path.rename(path.with_name("elsewhere"))
    path.symlink_to(elsewhere)


@pytest.mark.rule("E3")
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.smoke
def test_whatever_has_changed_is_left_to_a_whole_pull(world: World, change: str) -> None:
    assert not is_new(world)
    CHANGES[change](world)
    assert is_new(world)


def test_what_belongs_to_a_service_is_no_change(world: World) -> None:
    (world.root("athens") / DATA / "gitea.db").write_text("rows")
    assert not is_new(world)


def test_another_gitmesh_looks_at_everything(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "__version__", "99.0")
    assert is_new(world)


def test_another_runtime_looks_at_everything(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "detect_runtime", lambda root: "podman")
    assert is_new(world)


class FlagSnapshot(Struct, frozen=True):
    """A runtime snapshot that is valid while the file at `path` exists."""

    path: str

    def still(self) -> bool:
        return Path(self.path).exists()


def test_a_runtime_that_the_node_names_is_asked_by_its_own_snapshot(world, monkeypatch, tmp_path):
    flag = tmp_path / "runs"
    flag.touch()
    monkeypatch.setitem(RUNTIMES, "other", RuntimeEntry("files:create", "files:FlagSnapshot"))
    monkeypatch.setattr("gitmesh.host.runtimes.files.FlagSnapshot", FlagSnapshot, raising=False)
    monkeypatch.setattr(FilesRuntime, "snapshot", lambda self: FlagSnapshot(str(flag)))
    with (world.root("athens") / ETC / "node.yaml").open("a") as settings:
        settings.write("runtime: other\n")
    for _ in range(2):
        world.pull("athens")
    assert not is_new(world)
    flag.unlink()
    assert is_new(world)


def test_without_origin_and_beside_another_pull_it_leaves_it_to_a_whole_one(world: World) -> None:
    with gone(world):
        assert is_new(world)
    with apply_lock(world.root("athens") / HOME):
        assert is_new(world)
    assert not is_new(world)


def test_what_a_pull_has_to_wait_for_is_not_taken_for_another_pull(tmp_path: Path) -> None:
    with pytest.raises(BlockingIOError), apply_lock(tmp_path):
        raise BlockingIOError  # as fork() does at the process limit


def test_a_damaged_note_says_nothing_wrong(world: World) -> None:
    note = world.root("athens") / NOTE
    whole = note.read_bytes()
    for blob in (*flipped(whole, 40), b"", b"[]", b"{}", b"\xff", whole[:-1]):
        note.write_bytes(blob)
        said = glance(world.root("athens"), world.now)
        assert said is None or said.new == []


@pytest.mark.parametrize("node", ["delphi", "sparta"])
def test_the_vault_and_whoever_serves_others_look_at_everything(world: World, node: str) -> None:
    world.pull(node)
    assert not (world.root(node) / NOTE).exists()


def test_what_is_changed_while_a_pull_looks_is_found_by_the_next(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = FilesRuntime.health

    def edited_meanwhile(runtime: FilesRuntime, filled: FilledAssignment, container: str) -> Health:
        _edit(world)
        return seen(runtime, filled, container)

    with monkeypatch.context() as patch:
        patch.setattr(FilesRuntime, "health", edited_meanwhile)
        assert world.pull("athens").new == []
    assert is_new(world)
    assert "gitea@athens: repaired" in str(world.pull("athens").new)


def test_who_waits_looks_at_everything(world: World) -> None:
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: news.example.org}\n")
    world.commit_push()
    world.deploy()
    for _ in range(2):
        assert world.pull("athens").waiting
    assert is_new(world)
