"""A converged mesh that is copied for each test, and helpers to inspect its nodes."""

from __future__ import annotations

import os
import shutil
import signal
import stat
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh import fsops
from gitmesh.cli.main import cli
from gitmesh.core.model.mesh import Json
from gitmesh.host import adapters
from gitmesh.host.adapters.base import Adapter, BackendDownError
from gitmesh.host.node.outbox import mailbox_ref
from gitmesh.host.providers import backends, sign_in
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import Answers
from gitmesh.trust.secret import Secret
from tests.host.fake_adapter import FakeAdapter, FakeServer
from tests.world import DATABASE, World, git

STATS = "gitea@athens.stats"
"""The requirement of gitea on athens that umami on sparta satisfies."""
SITE = "0f0e0d0c-0b0a-4090-8807-060504030201"
FRESH = "refs/gitmesh/fresh"
UMAMI = "pins: {database: postgres@sparta}\nvalues: {web.name: stats.example.org}\n"
GITEA = "uses: [stats]\npins: {database: postgres@sparta}\nvalues: {web.name: git.example.org}\n"


@contextmanager
def settled_mesh(folder: Path) -> Iterator[World]:
    """Yield a converged mesh whose database servers are unreachable, whatever runs on this host."""
    with servers_down():
        yield settle(folder)


@contextmanager
def servers_down() -> Iterator[None]:
    """Make every database server of the mesh unreachable."""
    with pytest.MonkeyPatch.context() as patch:
        down = FakeAdapter(FakeServer(Secret(""), state="down"))
        patch.setattr(backends, "adapter", partial(_adapter, down))
        patch.setattr(sign_in, "authenticate", _down)
        yield


def _adapter(its: FakeAdapter, name: str) -> Adapter:
    return its if name == "postgres" else adapters.adapter(name)


def _down(*_: object, **__: object) -> None:
    raise BackendDownError("the server can't be reached")


def settle(folder: Path) -> World:
    """Create a fully deployed mesh, simulating sparta's confirms and answers."""
    world = World.begin(folder)
    world.write("assignments/sparta/umami.yaml", UMAMI)
    world.write("assignments/athens/gitea.yaml", GITEA)
    world.commit_push()
    world.deploy()
    world.round()
    world.confirm("sparta", {DATABASE: 1, "umami@sparta.database": 1})
    publish_answers(world, {"site": SITE}, 1)
    world.round()
    world.round()
    world.pass_time(60)
    return world


def publish_answers(
    world: World, fields: Mapping[str, Json], seq: int, by: str = "sparta", epoch: int = 1, **other: str
) -> bytes:
    """Sign, publish and return sparta's answers to athens. `other` overrides header fields."""
    document = Answers(
        other.get("mesh", world.trusted_root().mesh),
        world.now,
        other.get("node", "sparta"),
        epoch,
        seq,
        1,
        other.get("for_", "athens"),
        {"gitea@athens": {"stats": fields}},
    )
    blob = sign_document(document, [world.installed(by).sign()])
    world.send("refs/gitmesh/answers/sparta/athens", {"answers.json": blob})
    return blob


def copy_of(world: World, folder: Path) -> World:
    """Copy the mesh to `folder`, preserving owners and modes."""
    folder.mkdir(exist_ok=True)
    subprocess.run(["cp", "-a", f"{world.folder}/.", str(folder)], check=True)
    copied = World(folder, world.now)
    for file in folder.glob("nodes/*/etc/gitmesh/node.yaml"):
        file.write_text(file.read_text().replace(world.origin, copied.origin))
    git(copied.mesh, "remote", "set-url", "origin", copied.origin)
    return copied


def file_tree(root: Path, *below: str) -> dict[str, tuple[object, ...]]:
    """Return the type, mode, owner and content of each path under `below` (default: all of `root`)."""
    return {
        str(path.relative_to(root)): _content(path)
        for part in below or ("",)
        for path in sorted((root / part).rglob("*"))
    }


def _content(path: Path) -> tuple[object, ...]:
    found = path.lstat()
    held = path.read_bytes() if stat.S_ISREG(found.st_mode) else None
    return stat.S_IFMT(found.st_mode), stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid, held


def deployed_files(root: Path) -> dict[str, tuple[object, ...]]:
    """Return the file tree of the node's container files, secrets and data directories."""
    return file_tree(root, "var/lib/gitmesh/files", "run/gitmesh/secrets", "var/lib/mesh")


def file_stamps(root: Path) -> dict[str, tuple[int, ...]]:
    """Return each path's inode, timestamps and size, to detect any write."""
    return {
        str(path): (found.st_ino, found.st_mtime_ns, found.st_ctime_ns, found.st_size)
        for path in sorted(root.rglob("*"))
        for found in [path.lstat()]
    }


def reboot(root: Path) -> None:
    """Simulate a reboot by deleting /run."""
    shutil.rmtree(root / "run")


def run_pull(world: World, node: str, *more: str) -> Result:
    """Run `gitmesh pull` through the CLI at the world's current time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: float(world.now))
        return CliRunner().invoke(cli, ["pull", "--root", str(world.root(node)), *more])


def flipped(blob: bytes, count: int = 8) -> Iterator[bytes]:
    """Yield `count` copies of `blob`, each with one bit flipped, at evenly spaced offsets."""
    for number in range(count):
        place = number * (len(blob) - 1) // (count - 1)
        yield blob[:place] + bytes([blob[place] ^ 1]) + blob[place + 1 :]


def update_ref_files(world: World, ref: str, **changed: bytes | None) -> None:
    """Republish a ref with changed files. In names, `__` is `/` and `_json` is `.json`. None deletes."""
    held: dict[str, bytes] = dict(world.files(ref))
    for key, blob in changed.items():
        name = key.replace("__", "/").replace("_json", ".json")
        held.pop(name, None)
        if blob is not None:
            held[name] = blob
    world.send(ref, held)


@contextmanager
def origin_offline(world: World) -> Iterator[None]:
    """Make origin unreachable within the block."""
    away = world.bare.with_name("away.git")
    world.bare.rename(away)
    try:
        yield
    finally:
        away.rename(world.bare)


@contextmanager
def recording_operations() -> Iterator[list[str]]:
    """Yield a list that collects durable operations, such as `rename /path`."""
    seen: list[str] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(fsops, "fault", partial(_note, seen))
        yield seen


def _note(seen: list[str], operation: str, path: str) -> None:
    seen.append(f"{operation} {path}")


def report_ref(node: str) -> str:
    return mailbox_ref("report", node)


class Faults:
    """An `fsops.fault` hook that sends SIGKILL or raises KeyboardInterrupt at operation `at`."""

    def __init__(self, at: int, killed: bool) -> None:
        self.left = at
        self.killed = killed

    def __call__(self, operation: str, path: str) -> None:
        self.left -= 1
        if self.left == 0:
            if self.killed:
                os.kill(os.getpid(), signal.SIGKILL)
            raise KeyboardInterrupt
