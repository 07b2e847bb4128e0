"""Malformed, oversized or stalled responses from a remote cause no local damage."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from gitmesh.repo.git.objects import write_commit
from gitmesh.repo.git.transport import OWN_CONFIG, Access, RemoteError, ResourceLimits, fetch
from tests.real import PROJECT, require
from tests.repo.git import test_transport
from tests.repo.git.test_objects import raw_commit, raw_object, raw_tree
from tests.repo.git.test_transport import ATHENS, commit, git

served, own = test_transport.served, test_transport.own


@pytest.mark.rule("F6")
@pytest.mark.rule("S29")
@pytest.mark.parametrize(
    ("mode", "name"), [("100644", b".."), ("100644", b".git"), ("100644", b"a/b"), ("120000", b".gitmodules")]
)
def test_row_29_hostile_tree_is_not_fetched(served: Path, own: Path, mode: str, name: bytes) -> None:
    bad = raw_commit(served, raw_tree(served, (mode, name, raw_object(served, "blob", b"/etc/shadow"))))
    git(served, "update-ref", ATHENS, bad)
    with pytest.raises(RemoteError):
        fetch(own, str(served), [ATHENS])
    assert fetch(own, str(served), ["refs/heads/deploy"])
    assert git(own, "for-each-ref", "--format=%(refname)") == "refs/heads/deploy"


@pytest.mark.integration
@pytest.mark.rule("F6")
@pytest.mark.rule("S31")
def test_row_31_pack_bomb_is_stopped_and_next_fetch_works(served: Path, own: Path) -> None:
    good = git(served, "rev-parse", ATHENS)
    with (served / "zeros").open("wb") as zeros:
        zeros.truncate(300 << 20)
    name = git(
        served, "-c", "core.bigFileThreshold=1m", "hash-object", "-w", "--no-filters", str(served / "zeros")
    )
    bomb = raw_commit(served, raw_tree(served, ("100644", b"slice.json", name)))
    git(served, "update-ref", ATHENS, bomb)
    with pytest.raises(RemoteError):
        fetch(own, str(served), [ATHENS], ResourceLimits(memory=256 << 20))
    assert not [*own.glob("objects/pack/tmp_*"), *own.glob("objects/??/tmp_obj_*")]
    git(served, "update-ref", ATHENS, good)
    assert fetch(own, str(served), [ATHENS], ResourceLimits(memory=256 << 20)) == {ATHENS: good}


@pytest.mark.rule("S31")
def test_row_31_fetch_stops_at_file_size_limit(served: Path, own: Path) -> None:
    git(served, "update-ref", ATHENS, commit(served, os.urandom(3 << 20)))
    with pytest.raises(RemoteError):
        fetch(own, str(served), [ATHENS], ResourceLimits(file=1 << 20))
    assert not [*own.glob("objects/pack/tmp_*"), *own.glob("objects/??/tmp_obj_*")]
    assert ATHENS in fetch(own, str(served), [ATHENS])


@pytest.mark.rule("S31")
def test_row_31_silent_server_times_out(own: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/mesh.git"
        with pytest.raises(RemoteError, match=r"no response within 0\.5 seconds"):
            fetch(own, url, [ATHENS], ResourceLimits(seconds=0.5), Access(plain_http=True))


@pytest.mark.rule("S30")
@pytest.mark.real
def test_row_30_nothing_of_the_served_repository_runs(served: Path, own: Path, tmp_path: Path) -> None:
    require(shutil.which("strace"), "strace is needed")
    tricks = {
        ".gitmodules": b'[submodule "x"]\n\tpath = x\n\turl = ./x\n',
        ".gitattributes": b"* filter=x\n",
    }
    git(served, "update-ref", ATHENS, write_commit(served, tricks, [], message="x", when=1, author="x"))
    trap = tmp_path / "trap"
    trap.write_text(f"#!/bin/sh\ntouch {tmp_path / 'sprung'}\n")
    trap.chmod(0o755)
    for name in ("post-checkout", "post-merge", "reference-transaction", "pre-auto-gc", "post-rewrite"):
        for repo in (served, own):
            (repo / "hooks").mkdir(exist_ok=True)
            shutil.copy(trap, repo / "hooks" / name)
    for key in ("core.fsmonitor", "uploadpack.packObjectsHook", "core.sshCommand", "filter.x.smudge"):
        git(served, "config", key, str(trap))
    git(served, "config", "uploadpack.advertiseBundleURIs", "true")
    git(served, "config", "bundle.version", "1")
    git(served, "config", "bundle.mode", "all")
    git(served, "config", "bundle.x.uri", str(tmp_path / "bundle"))
    call = f"fetch(Path({str(own)!r}), {str(served)!r}, [{ATHENS!r}])"
    program = f"from pathlib import Path; from gitmesh.repo.git.transport import *; print({call})"
    done = subprocess.run(
        [
            "strace",
            "-f",
            "-qq",
            "-e",
            "trace=execve",
            "-o",
            tmp_path / "trace",
            sys.executable,
            "-c",
            program,
        ],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ATHENS in done.stdout, done.stderr
    ran = (tmp_path / "trace").read_text()
    assert "git" in ran
    assert str(trap) not in ran
    assert "hooks/" not in ran
    assert not (tmp_path / "sprung").exists()
    assert not list(tmp_path.glob("own.git/bundle*"))
    assert {path.name for path in own.iterdir()} <= {
        *("HEAD", "config", "objects", "refs", "hooks", "branches", "info", "packed-refs", OWN_CONFIG)
    }
