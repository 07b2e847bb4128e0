"""Node commands wrapped for remote use. A shell replaces ssh here; `tests/lab` uses real ssh."""

from __future__ import annotations

import os
import shlex
import shutil
import struct
import subprocess
from pathlib import Path

import pytest

from gitmesh.assess.hint import Hint
from gitmesh.core.data.command_guard import GUARDED, guarded_by
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import RootDir
from gitmesh.host.data.copy_hints import guarded, rsync
from gitmesh.host.data.store import allow_commands
from gitmesh.report.status.ssh_commands import hint_with_ssh, with_ssh
from tests.real import require

pytestmark = pytest.mark.rule("G8")
ACL = struct.pack("<I" + "HHi" * 5, 2, 1, 6, -1, 2, 4, 1, 4, 4, -1, 16, 4, -1, 32, 0, -1)
"""An ACL that gives read access to UID 1."""


def by_address(node: str) -> str:
    return f"ssh root@{node}.example.org"


@pytest.fixture
def copy(tmp_path: Path) -> str:
    """Return the command that copies `old's` to `at/$new one` for a waiting node."""
    require(shutil.which("rsync"), "no rsync is installed here (Debian: rsync)")
    (old := tmp_path / "old's").mkdir(0o750)
    (old / "file").write_bytes(os.urandom(100_000))
    (old / "hard").hardlink_to(old / "file")
    (old / "soft").symlink_to("nowhere")
    (old / "sparse").touch()
    os.truncate(old / "sparse", 1 << 22)
    os.setxattr(old / "file", "system.posix_acl_access", ACL)
    if os.geteuid() == 0:
        os.chown(old / "file", 4321, 1234)
        os.setxattr(old / "file", "trusted.note", b"kept")
    with RootDir(tmp_path) as root:
        said = rsync(root, DataOrigin("delphi", str(old)), f"{tmp_path}/at/$new one")
        allow_commands(root, [said])
    return with_ssh(said, "athens", lambda _: "sh -c")


def run_shell(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=False)


def snapshot(folder: Path) -> dict[str, object]:
    """Return the content and metadata that a copy must preserve."""
    found: dict[str, object] = {}
    for each in (folder, *folder.iterdir()):
        its = each.lstat()
        names = () if each.is_symlink() else os.listxattr(each)
        found[str(each.relative_to(folder))] = (
            (its.st_mode, its.st_uid, its.st_gid, its.st_nlink, its.st_mtime_ns, its.st_blocks == 0),
            {name: os.getxattr(each, name) for name in names},
            each.is_file() and each.read_bytes(),
        )
    return found


@pytest.mark.real
@pytest.mark.parametrize("older", [False, True])
def test_copy_is_exact_and_keeps_replaced_data(tmp_path: Path, copy: str, older: bool) -> None:
    new = tmp_path / "at/$new one"
    if older:
        new.mkdir(parents=True)
        for name in ("file", "deleted"):
            (new / name).write_text("older")
    assert (done := run_shell(copy)).returncode == 0, done.stderr
    assert snapshot(new) == snapshot(tmp_path / "old's")
    kept = {each.name: each.read_text() for each in new.parent.glob("*.until-*/*")}
    assert kept == ({"file": "older", "deleted": "older"} if older else {})
    assert not list(new.parent.glob("*.coming-*"))


@pytest.mark.real
@pytest.mark.parametrize(
    ("whole", "broken"),
    [
        (" | sh -c ", " | head -c 50000 | sh -c "),
        (" | sh -c ", " | head -c 0 | sh -c "),
        (" . || ", " . unreadable || "),  # tar writes a complete archive but fails
        ("/awaited/", "/awaited/no-longer-"),
    ],
)
def test_a_copy_that_fails_changes_nothing(tmp_path: Path, copy: str, whole: str, broken: str) -> None:
    (new := tmp_path / "at/$new one").mkdir(parents=True)
    (new / "older").touch()
    assert whole in copy and run_shell(copy.replace(whole, broken)).returncode
    assert set(new.parent.rglob("*")) == {new, new / "older"}


@pytest.mark.real
@pytest.mark.parametrize("empty", [False, True])
def test_empty_source_fails_and_leaves_target_intact(tmp_path: Path, copy: str, empty: bool) -> None:
    (tmp_path / "at").mkdir()
    new = (tmp_path / "old's").rename(tmp_path / "at/$new one")
    if empty:
        (tmp_path / "old's/lost+found").mkdir(parents=True)
    done = run_shell(copy)
    assert done.returncode and "the source has no files" in done.stderr
    assert list(new.parent.iterdir()) == [new] and (new / "file").exists()


def test_remote_command_is_quoted_as_one_argument(tmp_path: Path) -> None:
    with RootDir(tmp_path) as root:
        said = guarded(root, "touch 'a b' $(reboot)")
    ssh, host, there = shlex.split(with_ssh(said, "athens", by_address))
    assert (ssh, host) == ("ssh", "root@athens.example.org") and "; then touch 'a b' $(reboot); " in there


def test_database_copy_uses_each_nodes_ssh_address() -> None:
    said = guarded_by("athens", 'ssh root@sparta "dump" | ssh root@delphi "load"')
    assert GUARDED.fullmatch(said)
    assert with_ssh(said, "athens", by_address).count(".example.org ") == 3


def test_whole_command_runs_under_sudo() -> None:
    def through_sudo(node: str) -> str:
        return f"ssh admin@{node} sudo sh -c"

    programs = 'ssh() { shift; eval "$*"; }; sudo() { WHO=root "$@"; }\n'
    hint = hint_with_ssh(Hint("true; echo 'as' $WHO", "sparta"), through_sudo)
    copy = guarded_by("athens", r"""ssh root@sparta "true; echo 'as' \$WHO" | ssh root@delphi "cat" """)
    for command in (hint, with_ssh(copy, "athens", through_sudo).replace("test -e", "test ! -e")):
        assert subprocess.check_output(["sh", "-c", programs + command], text=True) == "as root\n"


def test_hint_uses_ssh_unless_node_is_local() -> None:
    hint = Hint("gitmesh pull --retry", "sparta", remark="unless a commit has to mend it")
    there = "ssh root@sparta.example.org 'gitmesh pull --retry'  # unless a commit has to mend it"
    assert hint_with_ssh(hint, by_address) == there
    assert hint_with_ssh(hint, lambda _: "sh -c") == f"{hint.command}  # as root on sparta, {hint.remark}"
    recover = Hint("gitmesh vault recover --key RECOVERY.age", "delphi", needs_key_file=True)
    assert hint_with_ssh(recover, by_address).endswith("to connect: ssh root@delphi.example.org")


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("gitmesh pull --retry", "gitmesh pull --retry"),
        ("cd /srv && ls *", """sh -c "'cd /srv && ls *'\""""),
        ("A=b env", """sh -c "'A=b env'\""""),
    ],
)
def test_sudo_hint_has_no_needless_quotes(command: str, expected: str) -> None:
    hint = hint_with_ssh(Hint(command, "sparta"), lambda node: f"ssh {node} sudo sh -c")
    assert hint == f"ssh sparta sudo {expected}"
