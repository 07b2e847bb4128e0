"""Perform git's fetch, push and ls-remote between local directories in this process, with libgit2.

Starting git dominates the time of scenarios with many pulls. Real git still handles every operation that it
might reject or truncate, and every repository that is damaged or has hooks.
"""

from __future__ import annotations

import os
import subprocess
import threading
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import pygit2
import pytest

from gitmesh.repo.git import transport
from gitmesh.repo.git.ref_listing import is_listing
from gitmesh.repo.git.run import run_git


@contextmanager
def in_process_git() -> Iterator[None]:
    """Handle gitmesh's git transport in this process for the duration of the context."""
    lock = threading.Lock()  # like git, a push must compare and update a ref in one step

    def run(arguments: Sequence[str], url: str, repo: Path | None, *more) -> subprocess.CompletedProcess[str]:
        play, output = _listing if is_listing(arguments) else _HANDLERS.get(arguments[0]), None
        if play is not None and url.startswith("file://"):
            end = arguments.index("--")
            with lock, suppress(pygit2.GitError, KeyError, OSError):
                origin = pygit2.Repository(url.removeprefix("file://"))
                here = repo and pygit2.Repository(str(repo))
                if not _has_hooks(origin):
                    output = play(origin, here, arguments[1:end], arguments[end + 2 :])
        if output is None:
            return run_git(arguments, url, repo, *more)
        return subprocess.CompletedProcess(arguments, 0, output, output)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(transport, "run_git", run)
        yield


def _has_hooks(repo) -> bool:
    hooks = Path(repo.path).glob("hooks/*")
    return "core.hooksPath" in repo.config or any(each.suffix != ".sample" for each in hooks)


def _ls_remote(origin, _here, _options, patterns: Sequence[str]) -> str:
    refs = _refs(origin).items()
    return "".join(
        f"{commit}\t{ref}\n"
        for ref, commit in refs
        if not patterns or any(_map_ref(ref, each) for each in patterns)
    )


def _listing(origin, _here, _options, _specs: Sequence[str]) -> str:
    packets = [*(f"{commit} {ref}" for ref, commit in _refs(origin).items()), "0000"]
    return "".join(f"packet: fetch< {each}\n" for each in packets)


def _fetch(origin, here, options: Sequence[str], specs: Sequence[str]) -> str | None:
    pairs = [each[1:].split(":") for each in specs if each[0] == "+"]
    never = tuple(each[1:-1] for each in specs if each[0] == "^")
    theirs, ours = _refs(origin), _refs(here)
    wanted = {
        to: ref
        for ref in theirs
        for pair in pairs
        if (to := _map_ref(ref, *pair)) and not ref.startswith(never)
    }
    if not wanted or any("*" not in source and source not in theirs for source, _ in pairs):
        return None
    has_depth = any(each.startswith("--depth=") for each in options)
    if has_depth and any(origin[theirs[ref]].parent_ids for ref in wanted.values()):
        return None
    if "--prune" in options:
        for name in ours.keys() - wanted.keys():
            sources = (_map_ref(name, target, source) for source, target in pairs)
            if any(each and not each.startswith(never) for each in sources):
                here.references.delete(name)
    for to, ref in wanted.items():
        if ours.get(to) != theirs[ref]:
            _copy_commit(origin, here, to, theirs[ref])
    return "".join(f" * [new ref] {transport._short_ref_name(ref)} -> {to}\n" for to, ref in wanted.items())


def _push(origin, here, options: Sequence[str], specs: Sequence[str]) -> str | None:
    theirs, leases = _refs(origin), (each.partition("--force-with-lease=")[2] for each in options)
    expected = dict(each.split(":") for each in leases if each)
    updates = {ref: new for new, ref in (each.removeprefix("+").split(":") for each in specs)}
    for ref, new in updates.items():
        old = theirs.get(ref, "")
        if not new or expected.get(ref, old) != old:
            return None
        # Branches are protected.
        forced = not ref.startswith("refs/heads/") and (ref in expected or f"+{new}:{ref}" in specs)
        if old and not forced and old not in map(str, here[new].parent_ids):
            return None
    for ref, new in updates.items():
        _copy_commit(here, origin, ref, new)
    return ""


_HANDLERS = {"ls-remote": _ls_remote, "fetch": _fetch, "push": _push}
"""Functions that return a git command's output, or None to fall back to real git."""


def _refs(repo) -> dict[str, str]:
    return {ref.name: str(ref.target) for ref in repo.references.iterator()}


def _map_ref(name: str, source: str, target: str = "") -> str | None:
    """Map a ref through a refspec, or return None if it does not match."""
    head, star, tail = source.partition("*")
    if not (name.startswith(head) and name.endswith(tail) if star else name == source):
        return None
    return (target or source).replace("*", name[len(head) : len(name) - len(tail)])


def _copy_commit(source, target, ref: str, commit: str) -> None:
    """Copy a commit and all reachable objects to `target`, and point `ref` at it."""
    waiting, objects = [pygit2.Oid(hex=commit)], f"{target.path}/objects"
    # For a missing object, libgit2 searches every backend twice.
    has_packs = any(Path(objects).glob("pack/*.pack")) or Path(objects, "info/alternates").exists()
    while waiting:
        oid = waiting.pop()
        name = f"{objects}/{str(oid)[:2]}/{str(oid)[2:]}"
        if os.path.exists(name) or (has_packs and target.odb.exists(oid)):  # noqa: PTH110 - faster
            continue
        file = Path(name)
        found = source[oid]
        raw = found.read_raw()
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(zlib.compress(b"%s %d\0%s" % (found.type_str.encode(), len(raw), raw), 1))
        if found.type_str == "commit":
            waiting += [found.tree_id, *found.parent_ids]
        elif found.type_str == "tree":
            waiting += [each.id for each in found]
    target.references.create(ref, commit, force=True)
