"""The canary search detects leaks, and a running mesh has none (S53)."""

from __future__ import annotations

import logging
import os
import shutil
import subprocess
import sys
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.canary import CANARY, SPELLINGS, LeakDetector, encodings, search
from tests.host.settled_mesh import settled_mesh
from tests.real import PROJECT
from tests.world import git

RAW = CANARY.encode()
ENCODERS: dict[str, Callable[[bytes], bytes]] = {
    "raw": bytes,
    "base64": b64encode,
    "base64 for a URL": lambda blob: urlsafe_b64encode(blob).rstrip(b"="),
    "hex": lambda blob: blob.hex().encode(),
    "hex in capitals": lambda blob: blob.hex().upper().encode(),
    "quoted": lambda blob: quote(blob).encode(),
    "quoted whole": lambda blob: "".join(f"%{each:02x}" for each in blob).encode(),
}
INNER = f"""
import logging, subprocess, sys
def test_prints(): print("{CANARY}-printed")
def test_logs(): logging.getLogger("x").warning("{CANARY}-logged")
def test_starts(): subprocess.run([sys.executable, "-c", "", "{CANARY}-started"], check=True)
def test_hands_on(): subprocess.run([sys.executable, "-c", ""], env={{"X": "{CANARY}-handed-on"}}, check=True)
def test_leaves(tmp_path): (tmp_path / "left").write_text("{CANARY}-left")
def test_is_clean(): pass
"""


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A folder that is removed before the final leak search."""
    yield tmp_path
    shutil.rmtree(tmp_path)


@pytest.mark.rule("S53")
@pytest.mark.parametrize("form", ENCODERS)
@pytest.mark.parametrize("before", range(4))
def test_row_53_the_canary_is_found_in_every_encoding(form: str, before: int) -> None:
    for after in range(4):
        assert encodings(ENCODERS[form](b"\xfe" * before + RAW + b"\xff" * after)), (before, after)
    assert encodings(ENCODERS[form](b"\xfe" * before + RAW[1:] + b"\xff")) == []


@pytest.mark.rule("S53")
def test_row_53_canary_is_found_in_files_and_git_objects(folder: Path) -> None:
    for number, encoded in enumerate(sum(SPELLINGS.values(), ())):
        (folder / f"file{number}").write_bytes(b"\0" + encoded + b"\n")
    assert {str(each.where) for each in search(folder)} == {f"file{number}" for number in range(8)}
    for name in ("loose", "packed"):
        repo = folder / name
        git(folder, "init", "-q", name)
        (repo / "gone").write_bytes(b"x" * 5000 + b64encode(RAW))
        git(repo, "add", "-A")
        git(repo, "commit", "-q", "-m", "x")
        (repo / "gone").unlink()
    git(folder / "packed", "gc", "-q")
    assert {"the objects of loose/.git", "the objects of packed/.git"} < {
        each.where for each in search(folder)
    }
    assert all("GMCANARY" not in str(each) for each in search(folder))


@pytest.mark.rule("S53", "S55")
def test_row_53_secret_is_allowed_only_in_its_private_file(folder: Path) -> None:
    secret = folder / "run/gitmesh/secrets/gitea@athens/gitea/run/secrets/password"
    key = folder / "etc/gitmesh/keys/sign"
    for path, content in ((secret, RAW), (key, b"ed25519-private:" + b64encode(RAW + bytes(24)) + b"\n")):
        path.parent.mkdir(parents=True)
        path.write_bytes(content)
        path.chmod(0o400)
    assert search(folder) == []
    secret.chmod(0o404)
    key.chmod(0o440)
    assert [each.encodings for each in search(folder)] == [("base64",), ("raw",)]
    key.chmod(0o400)
    secret.rename(folder / "run/gitmesh/secrets/password")
    assert [each.where for each in search(folder)] == ["run/gitmesh/secrets/password"]


@pytest.mark.rule("S53", "S58")
@pytest.mark.parametrize("options", [[], ["--discard-files"]], ids=["kept", "discarded"])
def test_row_53_leaking_test_fails(folder: Path, options: list[str]) -> None:
    (folder / "test_inner.py").write_text(INNER)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", "-p", "no:cacheprovider"]
    command += options
    result = subprocess.run(
        [*command, "--rootdir", str(folder), f"--basetemp={folder / 'inner'}", str(folder / "test_inner.py")],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(PROJECT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 1, result.stdout
    assert "4 failed, 2 passed" in result.stdout
    for where in ("Captured stdout call", "Captured log call", "the arguments of", "the environment of"):
        assert where in result.stdout
    assert result.stdout.count("test_leaves0/left: raw") == 1
    left = [each.name for each in (folder / "inner/test_leaves0").iterdir()]
    assert left == ([] if options else ["left"])


@pytest.mark.rule("S53")
def test_row_53_the_traceback_of_a_command_is_searched_with_its_locals() -> None:
    def fails() -> None:
        held = CANARY + "-held"
        raise RuntimeError(len(held))

    watch = LeakDetector()
    with pytest.raises(RuntimeError) as raised:
        fails()
    watch.invoked(["pull"], "nothing", raised.value)
    assert [each.where for each in watch.taken()] == ["the traceback of gitmesh pull"]
    watch.invoked(["pull"], CANARY, None)
    watch.invoked(["reveal", "x"], CANARY, None)
    assert [each.where for each in watch.taken()] == ["the output of gitmesh pull"]


@pytest.mark.integration
@pytest.mark.rule("C10", "S53")
def test_row_53_running_mesh_leaks_no_secrets(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    with settled_mesh(tmp_path) as world:
        secrets = [path for path in tmp_path.rglob("run/gitmesh/secrets/**/*") if path.is_file()]
        marked = [path for path in secrets if encodings(path.read_bytes())]
        assert len(marked) > 3 and world.refs("refs/gitmesh/sealed")
        assert search(tmp_path) == []
        loose = marked[0].read_bytes()
        assert {
            path.name for path in tmp_path.rglob("*") if path.is_file() and loose in path.read_bytes()
        } == {path.name for path in marked if loose in path.read_bytes()}
