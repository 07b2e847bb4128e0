"""A pull from a hostile or broken server terminates, reports it, keeps services and later recovers."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.repo.git import transport
from gitmesh.repo.git.transport import ResourceLimits
from tests.host.pull.test_separate_mailbox import use_separate_mailbox
from tests.host.settled_mesh import FRESH, copy_of, deployed_files, run_pull
from tests.real import PROJECT, require
from tests.repo.sshd import Server, serve
from tests.world import NODES, World, git

pytestmark = pytest.mark.integration

NODE_REF = "refs/gitmesh/node/athens"

ENDLESS = """
import sys, zlib
def line(text):
    sys.stdout.buffer.write(b"%04x" % (len(text) + 4) + text)
line(b"{commit} {ref}\\0shallow agent=git/9\\n")
sys.stdout.buffer.write(b"0000")
sys.stdout.flush()
deepens = False
while (size := sys.stdin.buffer.read(4)) != b"":
    if size == b"0000":
        if deepens:
            line(b"shallow {commit}\\n")
            sys.stdout.buffer.write(b"0000")
            sys.stdout.flush()
        deepens = False
        continue
    said = sys.stdin.buffer.read(int(size, 16) - 4)
    deepens = deepens or said.startswith(b"deepen")
    if said.startswith(b"done"):
        break
line(b"NAK\\n")
out = sys.stdout.buffer
out.write(b"PACK" + (2).to_bytes(4, "big") + (2**20).to_bytes(4, "big"))
number = 0
while True:
    out.write(b"\\xb0\\xfa\\x01" + zlib.compress(b"%04000d" % number, 0))  # a blob of 4000 bytes
    number += 1
"""
"""A protocol v0 git server that sends an endless pack of valid, distinct objects."""


def limited(patch: pytest.MonkeyPatch, **lower: int) -> None:
    """Lower the fetch limits, so that a test need not send a gigabyte."""
    patch.setattr(transport, "ResourceLimits", partial(ResourceLimits, **lower))


def assert_keeps_running(world: World, said: str) -> None:
    """Assert that a pull exits with 75, prints the pattern and leaves deployed files unchanged."""
    before = deployed_files(world.root("athens"))
    done = run_pull(world, "athens")
    assert done.exit_code == 75, done.output
    assert re.search(said, done.output), done.output
    assert deployed_files(world.root("athens")) == before
    cache = world.root("athens") / "var/lib/gitmesh/git"
    assert not [
        *cache.glob("objects/pack/tmp_*"),
        *cache.glob("objects/??/tmp_obj_*"),
        *cache.rglob("*.lock"),
    ]


@pytest.mark.rule("S31")
def test_row_31_node_recovers_from_a_pack_bomb(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    limited(monkeypatch, memory=256 << 20)
    good = world.refs()[NODE_REF]
    with (world.folder / "zeros").open("wb") as zeros:
        zeros.truncate(300 << 20)
    git(world.bare, "update-ref", NODE_REF, commit_of(world.bare, "slice.json", world.folder / "zeros"))
    assert_keeps_running(world, "keeps running deploy 1: .*Out of memory")
    git(world.bare, "update-ref", NODE_REF, good)
    assert world.pull("athens").stale == ""


def commit_of(repo: Path, name: str, content: Path) -> str:
    """Commit one file and return the commit id. 400 MB of zeros compress to half a megabyte."""
    blob = git(repo, "-c", "core.bigFileThreshold=1m", "hash-object", "-w", "--no-filters", str(content))
    entry = f"100644 blob {blob}\t{name}\n"
    made = subprocess.run(
        ["git", "mktree"], cwd=repo, input=entry, capture_output=True, text=True, check=True
    )
    return git(repo, "commit-tree", "-m", "x", made.stdout.strip())


@pytest.fixture
def hostile(world: World, tmp_path: Path) -> Iterator[tuple[Server, Path]]:
    """Yield an ssh server and the path of the program that it runs for athens."""
    program = tmp_path / "answers"
    with serve(tmp_path / "sshd", {"athens": f"exec {program};"}) as server:
        known = f"UserKnownHostsFile {server.folder / 'known_hosts'}\nGlobalKnownHostsFile none\n"
        text = f"IdentityFile {server.folder / 'athens'}\nIdentitiesOnly yes\nConnectTimeout 5\n{known}"
        (world.root("athens") / "etc/gitmesh/ssh_config").write_text(text)
        file = world.root("athens") / "etc/gitmesh/node.yaml"
        file.write_text(file.read_text().replace(world.origin, server.url(world.bare)))
        yield server, program


def write_program(program: Path, text: str) -> None:
    program.write_text(text)
    program.chmod(0o755)


@pytest.mark.real
@pytest.mark.rule("S31")
def test_row_31_endless_pack_hits_the_file_size_limit(
    world: World, hostile: tuple[Server, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, program = hostile
    limited(monkeypatch, file=4 << 20)
    served = ENDLESS.format(commit="1" * 40, ref=NODE_REF)
    write_program(program, f"#!{sys.executable}\n{served}")
    assert_keeps_running(world, "keeps running deploy 1: .*index-pack")
    write_program(program, f"#!/bin/sh\nexec git-upload-pack {world.bare}\n")
    assert world.pull("athens").stale == ""


@pytest.mark.real
@pytest.mark.rule("S31")
@pytest.mark.parametrize("where", ["at once", "after its refs"])
@pytest.mark.system(except_for=["at once"])
def test_row_31_stalled_server_times_out(
    where: str, world: World, hostile: tuple[Server, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, program = hostile
    limited(monkeypatch, seconds=2)
    refs = "" if where == "at once" else f"printf '003d{'1' * 40} refs/heads/x\\0\\n'; "
    write_program(program, f"#!/bin/sh\n{refs}exec sleep 600\n")
    assert_keeps_running(world, "no response within 2 seconds")
    monkeypatch.undo()
    write_program(program, f"#!/bin/sh\nexec git-upload-pack {world.bare}\n")
    assert world.pull("athens").stale == ""


@pytest.mark.real
@pytest.mark.rule("E2")
def test_pull_completes_after_a_transient_network_failure(world: World, hostile: tuple[Server, Path]) -> None:
    _, program = hostile
    once = world.folder / "once"
    write_program(
        program,
        f"#!/bin/sh\ntest -e {once} || {{ touch {once}; exit 1; }}\nexec git-upload-pack {world.bare}\n",
    )
    pulled = world.pull("athens")
    assert once.exists() and (pulled.stale, pulled.failed) == ("", [])


@pytest.mark.real
@pytest.mark.rule("S30")
def test_row_30_pull_runs_no_hooks_and_writes_only_own_files(world: World) -> None:
    require(shutil.which("strace"), "strace is needed")
    root, trace = world.root("athens"), world.folder / "trace"
    trap = world.folder / "trap"
    trap.write_text(f"#!/bin/sh\ntouch {world.folder / 'sprung'}\n")
    trap.chmod(0o755)
    cache = root / "var/lib/gitmesh/git"
    for name in ("post-checkout", "post-merge", "reference-transaction", "pre-auto-gc", "pre-push"):
        (cache / "hooks").mkdir(exist_ok=True)
        shutil.copy(trap, cache / "hooks" / name)
    for key in (
        "core.fsmonitor",
        "uploadpack.packObjectsHook",
        "core.sshCommand",
        "core.alternateRefsCommand",
    ):
        # The server's own receive-pack would run this command during a push.
        if key != "core.alternateRefsCommand":
            git(world.bare, "config", key, str(trap))
        git(cache, "config", key, str(trap))
    for key, value in {"mode": "all", "version": "1", "x.uri": str(world.folder / "bundle")}.items():
        git(world.bare, "config", f"bundle.{key}", value)
    git(world.bare, "config", "uploadpack.advertiseBundleURIs", "true")
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    seq = world.deploy(world.pass_time(60)).seq
    pulls = f"print(World(Path({str(world.folder)!r}), {world.now}).pull('athens').seq)"
    program = f"from pathlib import Path; from tests.world import World; {pulls}"
    watched = [
        "strace",
        "-f",
        "-qq",
        "-y",
        "-e",
        "trace=execve,open,openat,creat,rename,renameat,renameat2,link",
    ]
    done = subprocess.run(
        [*watched, "-o", trace, sys.executable, "-B", "-c", program],
        cwd=PROJECT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.stdout == f"{seq}\n", done.stderr
    assert not (world.folder / "sprung").exists()
    lines = trace.read_text(errors="replace").splitlines()
    assert not [line for line in lines if str(trap) in line and "exec" in line]
    programs = {
        Path(found[1]).name for line in lines if (found := re.search(r'execve\("([^"]+)".*= 0', line))
    }
    assert programs <= {Path(sys.executable).name, "git", "sh", "dash", "git-upload-pack", "git-receive-pack"}
    written = {
        found[2] if found[2].startswith("/") else f"{found[1]}/{found[2]}"
        for line in lines
        if re.search(r"O_(WRONLY|RDWR|CREAT)|\b(creat|rename\w*)\(", line)
        if (found := re.search(r'\((?:AT_FDCWD|[0-9]+)?<?([^>",]*)>?,? ?"([^"]+)"', line))
    }
    own = (str(root), str(world.bare), "/dev/")
    assert written
    assert not {path for path in written if not path.startswith(own)}


@pytest.mark.rule("S60", "F7")
def test_row_60_vandalised_mailbox_is_repaired(settled: World, tmp_path: Path) -> None:
    """On a forge, any node can write any mailbox ref. The owners republish and all nodes converge."""
    world = copy_of(settled, tmp_path / "world")
    mailbox = tmp_path / "world/mailbox.git"
    git(tmp_path, "clone", "-q", "--mirror", world.origin, str(mailbox))
    git(mailbox, "config", "--unset-all", "remote.origin.fetch")
    for ref in git(mailbox, "for-each-ref", "--format=%(refname)").split():
        if ref.split("/")[2] not in ("sealed", "report", "answers", "backup"):
            git(mailbox, "update-ref", "-d", ref)
    use_separate_mailbox(world, mailbox.as_uri())
    before = {node: without_backup(world.root(node)) for node in NODES}
    for node in (*NODES, *NODES):
        world.pull(node)
    refs = names(mailbox)
    for ref in refs:
        if "/athens" in ref.removeprefix("refs/gitmesh/sealed"):
            continue
        git(mailbox, "update-ref", "-d", ref)
    rubbish = mailbox / "rubbish"
    rubbish.write_bytes(os.urandom(9 << 20))
    bad = commit_of(mailbox, "index.json", rubbish)
    for ref in ("refs/gitmesh/sealed/sparta", "refs/gitmesh/confirms/athens", "refs/gitmesh/report/sparta"):
        git(mailbox, "update-ref", ref, bad)
    for number in range(1000):
        (mailbox / f"refs/gitmesh/answers/athens/n{number}").parent.mkdir(parents=True, exist_ok=True)
        (mailbox / f"refs/gitmesh/answers/athens/n{number}").write_text(f"{bad}\n")
    world.pass_time(HEARTBEAT_SECONDS)
    for node in NODES:
        assert world.pull(node).stale == ""
        assert without_backup(world.root(node)) == before[node], node
    for node in NODES:
        assert world.pull(node).failed == []
    assert refs <= names(mailbox)
    assert {node: without_backup(world.root(node)) for node in NODES} == before


def without_backup(root: Path) -> dict[str, tuple[object, ...]]:
    """Return the deployed files, ignoring the vault's backup counter and received confirms."""
    held = deployed_files(root)
    for path in [each for each in held if each.endswith("/_state.json")]:
        *kind, text = held[path]
        assert isinstance(text, bytes)
        state = json.loads(text)
        held[path] = (*kind, {name: state[name] for name in state.keys() - {"backup", "confirms"}})
    return held


def names(repo: Path) -> set[str]:
    return set(git(repo, "for-each-ref", "--format=%(refname)").splitlines())


def test_node_fetches_only_the_refs_it_needs(world: World) -> None:
    """In particular, a node fetches neither main nor the refs of other nodes."""
    cache = world.root("athens") / "var/lib/gitmesh/git"
    held = names(cache)
    assert FRESH in held and NODE_REF in held
    assert not {ref for ref in held if ref.startswith("refs/heads/")}
    assert not {
        ref for ref in held if "sparta" in ref and not ref.startswith("refs/gitmesh/answers/sparta/athens")
    }
