"""What a deploy writes: the deploy branch for people, and one small ref for each reader.

mesh.yaml names the branch, and so can rename it or fail to load. The next deploy and the vault therefore
find the branch's commit under a name that is always the same, `WHOLE_REF`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model import size_limits
from gitmesh.core.model.mesh import Mesh
from gitmesh.repo.git.objects import (
    descends,
    folders_of,
    read_files,
    set_refs,
    tree_of,
    trees_of,
    write_commit,
)
from gitmesh.repo.git.run import ResourceLimits
from gitmesh.repo.git.transport import (
    Access,
    DamagedRepoError,
    Update,
    fetch,
    init_bare,
    push,
    remote_refs,
    up_to_date_refs,
)
from gitmesh.trust.documents import FRESH_REF, WHOLE_REF, node_ref, shard_ref

LAST_WHOLE, LAST_MAIN = "refs/last/whole", "refs/last/main"
"""The newest deploy and main seen, in the cache of whoever saw them: a backup of origin is older."""
_ALL_REFS = ResourceLimits(seconds=1800)
"""A mesh of 10,000 nodes has as many refs, which takes git minutes."""
_MAIN = "refs/heads/main"
_ABSENT = ""
"""The lease on a ref that must not be there yet."""
_AUTHOR = "deploy"


def branch_refs(mesh: Mesh) -> tuple[str, ...]:
    """The refs that are at the deploy branch's commit. A mesh.yaml that does not load has no id, and does not
    say which branch it is: that then stays where it is."""
    return (f"refs/heads/{mesh.branch}", WHOLE_REF) if mesh.id else (WHOLE_REF,)


class FetchedRefs(Struct, frozen=True):
    """What stood on origin at the last fetch: commits by ref, and the last deploy's commit and files."""

    refs: Mapping[str, str]
    commit: str | None
    files: Mapping[str, bytes]

    @property
    def lost(self) -> bool:
        """Whether something was deployed, and its whole is gone."""
        return self.commit is None and bool(self.refs)


def fetch_main(cache: Path, origin: str, access: Access | None = None) -> str | None:
    """The tip of origin's main, fetched into the bare repo `cache`, which is made where it is missing."""
    if not cache.exists():
        init_bare(cache)
    return fetch(cache, origin, [_MAIN], access=access).get(_MAIN)


def fetch_deploy_refs(
    cache: Path, origin: str, branch: Sequence[str], access: Access | None = None, *, readers: bool = True
) -> FetchedRefs:
    """Fetch what stands of earlier deploys on `origin` into `cache`; `readers`: the refs of nodes and shards
    too."""
    patterns = (*branch, FRESH_REF, *((shard_ref("*"), node_ref("*")) if readers else ()))
    listed = remote_refs(origin, patterns, access=access)
    # All or none: one connection shows them as they stood at one moment.
    refs = (
        listed
        if up_to_date_refs(cache, listed) == listed
        else fetch(cache, origin, sorted(listed), _ALL_REFS, access)
    )
    tip = next((refs[ref] for ref in (WHOLE_REF, *branch) if ref in refs), None)
    return FetchedRefs(refs, tip, {} if tip is None else read_files(cache, tip, size_limits.RECORD))


def small_refs(files: Mapping[str, bytes]) -> dict[str, dict[str, bytes]]:
    """The files of each small ref, from those of the deploy branch."""
    refs: dict[str, dict[str, bytes]] = {}
    for path, blob in files.items():
        match path.split("/"):
            case ["approval.json" | "deploy.json"] | ["trust", _]:
                refs.setdefault(FRESH_REF, {})[path] = blob
            case ["shards", name]:
                refs[shard_ref(name.removesuffix(".json"))] = {"shard.json": blob}
            case ["nodes", node, "slice.json" | "declaration.json" as name]:
                refs.setdefault(node_ref(node), {})[name] = blob
            case _:
                pass
    # A node that has not enrolled has a declaration to look at, and no slice: nothing for it to read yet.
    return {
        ref: content
        for ref, content in refs.items()
        if not ref.startswith(node_ref("")) or "slice.json" in content
    }


def publish(
    cache: Path,
    origin: str,
    branch: Sequence[str],
    refs: FetchedRefs,
    files: Mapping[str, bytes],
    note: str,
    now: int,
    access: Access | None = None,
) -> tuple[str, ...]:
    """Push the deploy branch and every small ref that differs, all or nothing; returns the refs pushed.

    A ref whose content is as it was keeps its commit, so that a node with nothing new receives nothing. The
    cache is not synced to disk: it holds nothing that origin lacks, and a broken one is made anew.
    Raises `PushRaceError` where another deploy came first.
    """
    whole = _advance(cache, branch, refs, files, note, now)
    updates = [
        Update(ref, whole, refs.refs.get(ref, _ABSENT)) for ref in branch if refs.refs.get(ref) != whole
    ]
    wanted = small_refs(files)
    trees = trees_of(cache, {refs.refs[ref] for ref in wanted if ref in refs.refs})
    # A node's ref holds what the whole has in the node's folder, so that its tree needs no second look.
    folders = {node_ref(node): tree for node, tree in folders_of(cache, whole, "nodes").items()}
    for ref, ref_files in sorted(wanted.items()):
        old = refs.refs.get(ref, _ABSENT)
        if old and trees[old] == folders.get(ref):
            continue
        new = _commit(cache, ref_files, (), note, now)
        if not old or trees[old] != tree_of(cache, new):
            updates.append(Update(ref, new, old))
    for ref, old in sorted(refs.refs.items()):
        if ref.startswith((shard_ref(""), node_ref(""))) and ref not in wanted:
            updates.append(Update(ref, None, old))
    if updates:
        push(cache, origin, updates, atomic=True, limits=_ALL_REFS, access=access)
    keep_last(cache, whole)
    # So that the next deploy need not fetch them. One that can't be named is fetched.
    with suppress(DamagedRepoError):
        set_refs(cache, {each.ref: each.new for each in updates if each.new is not None})
    return tuple(each.ref for each in updates)


def keep_last(cache: Path, whole: str | None, main: str | None = None) -> None:
    """Let `cache` keep the newest deploy and main, whatever origin shows later. Raises DamagedRepoError."""
    set_refs(cache, {ref: at for ref, at in ((LAST_WHOLE, whole), (LAST_MAIN, main)) if at is not None})


def _advance(
    cache: Path, branch: Sequence[str], refs: FetchedRefs, files: Mapping[str, bytes], note: str, now: int
) -> str:
    """The commit of `files`, a new one where they differ, upon what is on the branch: a server may refuse
    anything else. What somebody else put there stays in its history."""
    last = refs.commit
    if last is None:
        return _commit(cache, files, (), note, now)
    there = {refs.refs[ref] for ref in branch if ref in refs.refs}
    others = sorted(each for each in there if not descends(cache, last, each))
    if not others and dict(files) == dict(refs.files):
        return last
    return _commit(cache, files, (last, *others), note, now)


def _commit(cache: Path, files: Mapping[str, bytes], parents: tuple[str, ...], note: str, now: int) -> str:
    return write_commit(cache, files, parents, note, now, _AUTHOR, durable=False)
