"""`gitmesh check` reports any malformed repository with a refusal or an error and a fix."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from gitmesh.cli.main import main
from tests.cli.small_mesh import FILES, commit, git, write_mesh
from tests.real import require

NODE = "nodes/athens.yaml"
BOMB = "a: &a [x,x,x,x,x,x,x,x]\n" + "".join(
    f"{name}: &{name} [{','.join([f'*{before}'] * 9)}]\n"
    for before, name in zip("abcdefg", "bcdefgh", strict=True)
)
CONTROL = "\x1b]0;owned\x07\x1b[31m\x9b2J\u202e"
"""Terminal controls: a title, a colour, a single-character CSI and a direction override."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    code: int
    output: str
    errors: str

    @property
    def said(self) -> str:
        """Standard output followed by standard error."""
        return self.output + self.errors


def gitmesh(capsys: pytest.CaptureFixture[str], *arguments: str | Path) -> CommandResult:
    """Run the console entry point in this process, so that an unhandled error fails the test."""
    with pytest.raises(SystemExit) as ended:
        main([str(each) for each in arguments])
    captured = capsys.readouterr()
    assert isinstance(ended.value.code, int)
    return CommandResult(ended.value.code, captured.out, captured.err)


def snapshot_tree(folder: Path) -> dict[str, tuple[int, bytes]]:
    """Return the mode and content of every path below `folder`, excluding `.git`."""
    found = {}
    for each in sorted(folder.rglob("*")):
        if ".git" in each.relative_to(folder).parts:
            continue
        status = each.lstat()
        content = bytes(each.readlink()) if each.is_symlink() else b""
        found[str(each.relative_to(folder))] = (
            status.st_mode,
            each.read_bytes() if each.is_file() and not each.is_symlink() else content,
        )
    return found


Spoil = Callable[[Path], None]


def with_file(path: str, content: str | bytes) -> Spoil:

    def spoil(folder: Path) -> None:
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(content.encode() if isinstance(content, str) else content)

    return spoil


def with_symlink(path: str, to: str) -> Spoil:

    def spoil(folder: Path) -> None:
        (folder / path).unlink(missing_ok=True)
        (folder / path).symlink_to(to)

    return spoil


def folder_for_file(path: str) -> Spoil:
    """Return a function that replaces a file with a directory, non-empty so that git tracks it."""

    def spoil(folder: Path) -> None:
        (folder / path).unlink()
        (folder / path).mkdir()
        (folder / path / "keep").write_text("")

    return spoil


def file_for_folder(path: str) -> Spoil:

    def spoil(folder: Path) -> None:
        shutil.rmtree(folder / path)
        (folder / path).write_text("")

    return spoil


ADDRESS = "address: 10.7.0.11\n"
REFUSED: dict[str, tuple[Spoil, str]] = {
    "bad YAML": (with_file(NODE, "address: [10.7.0.11\n"), "refused[yaml-"),
    "no YAML at all": (with_file(NODE, b"\xff\xfe\x00\x01"), "refused["),
    "a NUL": (with_file(NODE, b"address: 10.7.0.11\x00\n"), "refused["),
    "an unknown key": (with_file(NODE, "adress: 10.7.0.11\n"), "did you mean `address`"),
    "a duplicate key": (with_file(NODE, ADDRESS + ADDRESS), "refused["),
    "a wrong type": (with_file(NODE, "address: [10.7.0.11]\n"), "refused["),
    "a list at the top": (with_file(NODE, "- 10.7.0.11\n"), "refused["),
    "a second document": (with_file(NODE, ADDRESS + "---\n" + ADDRESS), "refused["),
    "a tag": (with_file(NODE, "address: !!python/object 10.7.0.11\n"), "refused["),
    "an alias bomb": (with_file(NODE, BOMB), "refused["),
    "depth": (with_file(NODE, "labels: " + "[" * 5000 + "]" * 5000 + "\n"), "refused["),
    "5 MB": (with_file(NODE, ADDRESS + "# " + "x" * 5_000_000 + "\n"), "refused[file-too-large]"),
    "5 MB beside a module": (with_file("modules/gitea/app.ini", b"x" * 5_000_000), "refused[file-too-large]"),
    "a link": (with_symlink(NODE, "sparta.yaml"), "refused[file-kind]"),
    "a link out of the repo": (with_symlink(NODE, "/etc/passwd"), "refused[file-kind]"),
    "a link that goes round": (with_symlink(NODE, "athens.yaml"), "refused[file-kind]"),
    "a linked folder": (with_symlink("assignments/troy", "athens"), "refused[file-kind]"),
    "a directory where a file should be": (folder_for_file(NODE), "refused[file-kind]"),
    "a directory for mesh.yaml's": (folder_for_file("modules/caddy/module.yaml"), "refused[file-kind]"),
    "a file where a directory should be": (file_for_folder("nodes"), "refused[file-kind]"),
    "an executable": (lambda folder: (folder / NODE).chmod(0o755), "refused[file-kind]"),
    "capitals in a name": (with_file("nodes/Athens.yaml", ADDRESS), "refused[file-name]"),
    "another ending": (with_file("nodes/troy.yml", ADDRESS), "refused[file-name]"),
    "escapes in a name": (with_file(f"nodes/a{CONTROL}.yaml", ADDRESS), "refused[file-name]"),
    "escapes in a key": (with_file(NODE, f'{ADDRESS}"a\\e]0;owned\\a{chr(0x202E)}": 1\n'), "refused["),
    "escapes in a value": (with_file(NODE, 'address: "10.7.0.11\\e[31m\\x07"\n'), "refused["),
    "raw escapes": (with_file(NODE, f"address: 10.7.0.11 # {CONTROL}\n"), "refused["),
    "an empty mesh.yaml": (with_file("mesh.yaml", ""), "refused["),
    "a mesh.yaml of comments": (with_file("mesh.yaml", "# nothing\n"), "refused["),
    "a null": (with_file("mesh.yaml", "~\n"), "refused["),
}

FINE: dict[str, Spoil] = {
    "CRLF": with_file(NODE, b"address: 10.7.0.11\r\n"),
    "a BOM": with_file(NODE, b"\xef\xbb\xbfaddress: 10.7.0.11\n"),
    "no final newline": with_file(NODE, b"address: 10.7.0.11"),
    "an empty assignment": with_file("assignments/delphi/caddy.yaml", ""),
    "files that are nobody's": with_file("notes/..hidden/README", "hello"),
}


@pytest.mark.integration
@pytest.mark.rule("S24", "S25", "S29", "B22")
@pytest.mark.parametrize("name", REFUSED)
def test_row_24_bad_input_is_refused_in_worktree_and_commit(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    spoil, expected = REFUSED[name]
    spoil(write_mesh(tmp_path))
    before = snapshot_tree(tmp_path)
    lying = gitmesh(capsys, "check", "--repo", tmp_path)
    assert_refused(lying, expected)
    commit(tmp_path)
    committed = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD")
    assert_refused(committed, expected)
    for form in ("json", "github", "markdown"):
        other = gitmesh(capsys, "check", "--repo", tmp_path, "--format", form)
        assert other.code == 3
        assert_terminal_safe(other)
    assert snapshot_tree(tmp_path) == before, "nothing was written"


def assert_refused(done: CommandResult, expected: str) -> None:
    """Assert a refusal that contains `expected` and a location, and is safe to print."""
    assert done.code == 3, done.said
    assert expected in done.output
    assert "\n --> " in done.output.replace("  -->", " -->")
    assert "Traceback" not in done.said
    assert_terminal_safe(done)


def assert_terminal_safe(done: CommandResult) -> None:
    rest = done.said.replace("\n", "")
    assert rest.isprintable(), [each for each in rest if not each.isprintable()]
    assert len(done.said) < 50_000


@pytest.mark.parametrize("name", FINE)
def test_unusual_but_valid_input_is_accepted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    FINE[name](write_mesh(tmp_path))
    assert gitmesh(capsys, "check", "--repo", tmp_path).code == 0
    commit(tmp_path)
    assert gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD").code == 0


@pytest.mark.rule("S24")
def test_row_24_alias_bomb_is_not_expanded(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert len(BOMB) < 400
    write_mesh(tmp_path, FILES, nodes__athens=BOMB)
    done = gitmesh(capsys, "check", "--repo", tmp_path)
    assert done.code == 3
    assert "nodes/athens.yaml:1:4" in done.output, "the anchor itself is what is refused"


@pytest.mark.rule("S29")
@pytest.mark.parametrize("name", ["..", ".", ".git", ".GIT", "git~1", "x\\..\\y"])
def test_row_29_unsafe_name_in_commit_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    write_mesh(tmp_path)
    commit(tmp_path)
    blob = git(tmp_path, "rev-parse", "HEAD:nodes/athens.yaml")
    root = git(tmp_path, "ls-tree", "HEAD").splitlines()
    module = git(tmp_path, "ls-tree", "HEAD:modules/gitea").splitlines()
    bad = mktree(tmp_path, [*module, f"100644 blob {blob}\t{name}"])
    modules = git(tmp_path, "ls-tree", "HEAD:modules").splitlines()
    changed = mktree(
        tmp_path, [each if "\tgitea" not in each else f"040000 tree {bad}\tgitea" for each in modules]
    )
    tree = mktree(
        tmp_path, [each if "\tmodules" not in each else f"040000 tree {changed}\tmodules" for each in root]
    )
    tip = git(tmp_path, "commit-tree", tree, "-m", "hostile")
    before = snapshot_tree(tmp_path)
    done = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", tip)
    assert done.code == 3, done.said
    assert "refused[file-name]: modules/gitea/" in done.output
    assert snapshot_tree(tmp_path) == before


def mktree(folder: Path, lines: list[str]) -> str:
    """Write a git tree object without validating entry names, and return its ID."""
    entries = b""
    for line in sorted(lines, key=lambda each: each.partition("\t")[2]):
        head, _, name = line.partition("\t")
        mode, _, oid = head.split()
        entries += f"{mode.lstrip('0')} {name}".encode() + b"\0" + bytes.fromhex(oid)
    done = subprocess.run(
        ["git", "-C", str(folder), "hash-object", "-t", "tree", "-w", "--stdin", "--literally"],
        input=entries, capture_output=True, check=True,
    )  # fmt: skip
    return done.stdout.decode().strip()


# --- Missing or unreadable repositories ---------------------------------------------------------------


def assert_error(done: CommandResult, message: str, command: str) -> None:
    """Assert exit code 1 and a single error with `message` and the suggested `command`."""
    assert done.code == 1, done.said
    assert done.output == ""
    first, *rest = done.errors.splitlines()
    assert first.startswith("error: ")
    assert message in first
    assert rest == [f"  try: {command}"]


def test_a_folder_without_a_mesh(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    done = gitmesh(capsys, "check", "--repo", tmp_path)
    assert_error(done, f"no mesh.yaml in {tmp_path}", "gitmesh check --repo FOLDER")


def test_a_repo_without_a_commit(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    git(tmp_path, "init", "-q", "-b", "main")
    done = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD")
    assert_error(done, "has no commit yet", f"git -C {tmp_path} commit")


def test_a_commit_without_a_mesh(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    commit(tmp_path)
    done = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD")
    assert done.code == 3
    assert "mesh.yaml" in done.output


def test_missing_revision_names_the_current_folder(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    commit(write_mesh(tmp_path))
    monkeypatch.chdir(tmp_path)
    assert_error(gitmesh(capsys, "check", "--revision=nope"), f"{tmp_path} has no commit", "git -C . fetch")


def test_a_folder_that_is_no_repo(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write_mesh(tmp_path)
    done = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD")
    assert_error(done, "is not a git repository", f"git init {tmp_path}")


@pytest.mark.parametrize("revision", ["nowhere", "HEAD~9", "0" * 40, ":/x", "HEAD:nodes"])
def test_no_such_revision(tmp_path: Path, capsys: pytest.CaptureFixture[str], revision: str) -> None:
    commit(write_mesh(tmp_path))
    done = gitmesh(capsys, "check", "--repo", tmp_path, f"--revision={revision}")
    assert_error(done, f"{tmp_path} has no commit ", f"git -C {tmp_path} fetch")
    assert_terminal_safe(done)
    told = gitmesh(capsys, "check", "--repo", tmp_path, f"--revision={revision}", "--format", "json")
    assert (told.code, json.loads(told.output)["result"]) == (1, "failed")


@pytest.mark.parametrize("revision", ["--help", "-n1", "", "a b", f"x{CONTROL}"])
def test_malformed_revision_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], revision: str
) -> None:
    """The revision is rejected before git runs."""
    commit(write_mesh(tmp_path))
    done = gitmesh(capsys, "check", "--repo", tmp_path, f"--revision={revision}")
    assert_error(done, "is not a valid revision", f"git -C {tmp_path} branch --all")
    assert_terminal_safe(done)
    told = gitmesh(capsys, "check", "--repo", tmp_path, f"--revision={revision}", "--format", "json")
    assert (told.code, json.loads(told.output)["result"]) == (1, "failed")


def test_a_shallow_clone(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    first = commit(write_mesh(tmp_path / "whole"))
    commit(tmp_path / "whole")
    git(tmp_path, "clone", "-q", "--depth=1", (tmp_path / "whole").as_uri(), "shallow")
    shallow = tmp_path / "shallow"
    assert gitmesh(capsys, "check", "--repo", shallow, "--revision", "HEAD").code == 0
    done = gitmesh(capsys, "check", "--repo", shallow, "--revision", first)
    assert_error(done, "is a shallow clone and does not have", f"git -C {shallow} fetch --unshallow")


@pytest.mark.real
def test_repo_owned_by_other_user_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    require(os.geteuid() == 0, "only root can give a repo to someone else")
    commit(write_mesh(tmp_path))
    for each in (tmp_path, *tmp_path.rglob("*")):
        os.chown(each, 65534, 65534)
    done = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD")
    assert_error(done, "belongs to another user", f"git config --global --add safe.directory {tmp_path}")
    assert_error(
        gitmesh(capsys, "check", "--repo", tmp_path),
        "belongs to another user",
        f"git config --global --add safe.directory {tmp_path}",
    )


@pytest.mark.rule("S30")
def test_row_30_git_config_runs_no_program(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    commit(write_mesh(tmp_path))
    for key in ("core.fsmonitor", "core.pager", "diff.external", "core.sshCommand"):
        git(tmp_path, "config", key, f"touch {tmp_path}/owned")
    (tmp_path / ".gitattributes").write_text("* filter=evil diff=evil\n")
    git(tmp_path, "config", "filter.evil.smudge", f"touch {tmp_path}/owned")
    git(tmp_path, "config", "alias.ls-tree", f"!touch {tmp_path}/owned")
    assert gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD").code == 0
    assert not (tmp_path / "owned").exists()


def test_a_broken_repo(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    commit(write_mesh(tmp_path))
    blob = git(tmp_path, "rev-parse", "HEAD:nodes/athens.yaml")
    broken = tmp_path / ".git/objects" / blob[:2] / blob[2:]
    broken.chmod(0o644)
    broken.write_bytes(b"nothing")
    done = gitmesh(capsys, "check", "--repo", tmp_path, "--revision", "HEAD")
    assert_error(done, "git cannot read", f"git -C {tmp_path} fsck --full")


def test_a_fifo_is_not_waited_for(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Opening a FIFO that has no writer would block forever."""
    write_mesh(tmp_path)
    (tmp_path / NODE).unlink()
    os.mkfifo(tmp_path / NODE)
    done = gitmesh(capsys, "check", "--repo", tmp_path)
    assert done.code == 3
    assert "refused[file-kind]: nodes/athens.yaml" in done.output


@pytest.mark.parametrize("command", ["pin", "set", "assign", "remove", "status", "genesis"])
def test_other_commands_report_missing_mesh(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    arguments = {
        "pin": ["gitea@athens", "database", "x@y"],
        "set": ["gitea@athens", "workers", "4"],
        "assign": ["gitea", "athens"],
        "remove": ["gitea@athens"],
        "status": [],
        "genesis": ["--root", str(tmp_path / "node")],
    }[command]
    done = gitmesh(capsys, command, *arguments, "--repo", tmp_path)
    typed = command if command in ("status", "genesis") else f"{command} …"
    assert_error(done, f"no mesh.yaml in {tmp_path}", f"gitmesh {typed} --repo FOLDER")
    assert list(tmp_path.iterdir()) == []


def test_real_process_exits_with_refusal(tmp_path: Path) -> None:
    write_mesh(tmp_path, FILES, nodes__athens=BOMB)
    done = subprocess.run(
        [sys.executable, "-m", "gitmesh", "check", "--repo", str(tmp_path)],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (3, "")
    assert "refused[" in done.stdout


LOOKUPS = [
    ("rotate", "gitea@athens.key"),
    ("rotate", "--all-of", "postgres@sparta"),
    ("reveal", "gitea@athens.key"),
    ("hand", "gitea@athens.relay"),
    ("explain", "forge@athens.database"),
    ("graph", "forge@athens"),
    ("schema", "contract", "mail"),
    ("assign", "forge", "athens"),
    ("assign", "postgres", "corinth"),
    ("choose", "mail", "postgres@sparta"),
]


@pytest.mark.rule("B10")
@pytest.mark.parametrize("command", LOOKUPS, ids=" ".join)
def test_failed_lookup_points_to_mesh_refusals(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: tuple[str, ...]
) -> None:
    write_mesh(tmp_path)
    (tmp_path / "modules/gitea/module.yaml").write_text("module: [\n")
    done = gitmesh(capsys, *command, "--repo", tmp_path)
    assert (done.code, done.output) == (2, "")
    assert done.errors.startswith("refused[yaml-syntax]")
    first, *rest = done.errors.splitlines()[-2:]
    assert first.startswith("the mesh does not resolve")
    assert rest == ["  try: gitmesh check"]
