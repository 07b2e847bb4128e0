"""Publish a deploy: the deploy branch for people, and one small ref for each reader.

The branch name comes from mesh.yaml, which can change or fail to load. The next deploy and the vault
therefore find the branch's commit under the fixed name `WHOLE_REF`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model import size_limits
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.network import NETWORK_PATH
from gitmesh.repo.git.lazy_files import LazyFiles, StoredFile, entries_of, merge_files
from gitmesh.repo.git.objects import (
    descends,
    folders_of,
    open_files,
    read_files,
    read_ref,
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
)
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import FRESH_REF, MOVED_REF, WHOLE_REF, Approval, node_ref, shard_ref

LAST_WHOLE, LAST_MAIN = "refs/last/whole", "refs/last/main"
"""Cache refs for the newest deploy and main seen locally, which a backup of origin would lack."""
_ALL_REFS_LIMITS = ResourceLimits(seconds=1800)
"""A mesh of 10,000 nodes has as many refs, and git needs minutes to transfer them."""
_MAIN = "refs/heads/main"
_DEFAULT_BRANCH = ("refs/heads/deploy", WHOLE_REF)
_ABSENT = ""
"""The push lease for a ref that must not exist yet."""
_AUTHOR = "deploy"


def branch_refs(mesh: Mesh) -> tuple[str, ...]:
    """Return the refs that point to the complete deploy.

    If mesh.yaml failed to load, the mesh has no id and the branch name is unknown, so the branch is omitted.
    """
    return (f"refs/heads/{mesh.branch}", WHOLE_REF) if mesh.id else (WHOLE_REF,)


class FetchedRefs(Struct, frozen=True):
    """Origin's deploy refs at the last fetch, with the latest deploy's commit and files."""

    refs: Mapping[str, str]
    commit: str | None
    files: Mapping[str, bytes]

    @property
    def lost(self) -> bool:
        """Return whether reader refs exist but the complete deploy is missing."""
        return self.commit is None and bool(self.refs)


def fetch_main(cache: Path, origin: str, access: Access | None = None) -> str | None:
    """Fetch main into the bare repository `cache`, creating it if needed. Return the tip, or None."""
    if not cache.exists():
        init_bare(cache)
    return fetch(cache, origin, [_MAIN], access=access).get(_MAIN)


def fetch_with_main(
    cache: Path, origin: str, access: Access | None, *, readers: bool
) -> tuple[str | None, Mapping[str, str] | None]:
    """Return main's tip and, from the same connection, the deploy refs if the branch has its default name.

    Only an earlier deploy in `cache` can show that. Otherwise, a branch of that name may be the user's own.
    """
    deployed = {read_ref(cache, each) for each in _DEFAULT_BRANCH} if (cache / "HEAD").exists() else {None}
    if None in deployed or len(deployed) > 1:
        return fetch_main(cache, origin, access), None
    refs = fetch(cache, origin, [_MAIN, *_deploy_patterns(_DEFAULT_BRANCH, readers=readers)], access=access)
    return refs.pop(_MAIN, None), refs


def _deploy_patterns(branch: Sequence[str], *, readers: bool) -> tuple[str, ...]:
    return *branch, FRESH_REF, MOVED_REF, *((shard_ref("*"), node_ref("*")) if readers else ())


def fetch_deploy_refs(
    cache: Path,
    origin: str,
    branch: Sequence[str],
    access: Access | None = None,
    *,
    readers: bool = True,
    refs: Mapping[str, str] | None = None,
) -> FetchedRefs:
    """Fetch origin's deploy refs into `cache`, unless `fetch_with_main` has returned them as `refs`.

    Only the controller sets `readers`, for the node and shard refs. Its node files are read on access,
    because it needs few of them.
    """
    if refs is None or branch != _DEFAULT_BRANCH:
        # A single connection gives a consistent snapshot.
        refs = fetch(cache, origin, _deploy_patterns(branch, readers=readers), _ALL_REFS_LIMITS, access)
    tip = next((refs[ref] for ref in (WHOLE_REF, *branch) if ref in refs), None)
    if tip is None:
        return FetchedRefs(refs, None, {})
    if not readers:
        return FetchedRefs(refs, tip, read_files(cache, tip, size_limits.RECORD))
    files = open_files(cache, tip, size_limits.RECORD)
    shared = {path: files[path] for path in files if not path.startswith("nodes/")}
    return FetchedRefs(refs, tip, merge_files(files, shared))


def split_by_reader_ref(files: Mapping[str, bytes]) -> dict[str, Mapping[str, bytes]]:
    """Group the deploy branch's files by the head, shard or node ref that publishes them."""
    refs: dict[str, dict[str, bytes | StoredFile]] = {}
    network = {NETWORK_PATH: files[NETWORK_PATH]} if NETWORK_PATH in files else {}
    for path, blob in entries_of(files).items():
        match path.split("/"):
            case ["approval.json" | "deploy.json"] | ["trust", _]:
                refs.setdefault(FRESH_REF, {})[path] = blob
            case ["shards", name]:
                refs[shard_ref(name.removesuffix(".json"))] = {"shard.json": blob, **network}
            case ["nodes", node, "slice.json" | "declaration.json" as name]:
                refs.setdefault(node_ref(node), {})[name] = blob
            case ["nodes", node, "slice" | "declaration" as folder, name]:
                refs.setdefault(node_ref(node), {})[f"{folder}/{name}"] = blob
            case _:
                pass
    # A node that has not enrolled has only an informational declaration, so it gets no ref.
    return {
        ref: LazyFiles(content)
        for ref, content in refs.items()
        if not ref.startswith(node_ref("")) or "slice.json" in content
    }


def deploy_message(seq: int, files: Mapping[str, bytes], *trailers: str) -> str:
    """Return the commit message for a deploy's `files`, which names the approved commit of main."""
    source = unverified_document(Approval, files["approval.json"]).source.commit
    return "\n".join((f"deploy {seq}", "", f"Source: {source}", *trailers))


def publish(
    cache: Path,
    origin: str,
    branch: Sequence[str],
    *,
    refs: FetchedRefs,
    files: Mapping[str, bytes],
    message: str,
    branch_trailers: Sequence[str] = (),
    now: int,
    access: Access | None = None,
) -> tuple[str, ...]:
    """Atomically push the deploy branch and every changed reader ref. Return the pushed refs.

    An unchanged ref keeps its commit, so unaffected nodes download nothing. The cache is not synced to disk:
    origin has all of its content, and a damaged cache is rebuilt. Raises `PushRaceError` if another deploy
    was pushed first.
    """
    full_message = "\n".join((message, *branch_trailers))
    whole = _commit_deploy(cache, branch, refs, files=files, message=full_message, now=now)
    updates = [
        Update(ref, whole, refs.refs.get(ref, _ABSENT)) for ref in branch if refs.refs.get(ref) != whole
    ]
    wanted = split_by_reader_ref(files)
    trees = trees_of(cache, {refs.refs[ref] for ref in wanted if ref in refs.refs})
    # A node's ref has the same tree as its folder on the deploy branch, so comparing ids is enough.
    folders = {node_ref(node): tree for node, tree in folders_of(cache, whole, "nodes").items()}
    for ref, ref_files in sorted(wanted.items()):
        old = refs.refs.get(ref, _ABSENT)
        if old and trees[old] == folders.get(ref):
            continue
        new = _write_deploy_commit(cache, ref_files, (), message, now)
        if not old or trees[old] != tree_of(cache, new):
            updates.append(Update(ref, new, old))
    for ref, old in sorted(refs.refs.items()):
        if ref.startswith((shard_ref(""), node_ref(""))) and ref not in wanted:
            updates.append(Update(ref, None, old))
    if updates:
        # The order matters if the host splits the push. The complete deploy comes first: it decides races,
        # and the next run repairs the other refs from it. Nodes accept nothing new before `FRESH_REF`.
        updates.sort(key=lambda each: each.ref == FRESH_REF)
        push(cache, origin, updates, atomic=True, limits=_ALL_REFS_LIMITS, access=access)
    remember_tips(cache, whole)
    # Save the next deploy from fetching these refs. It still fetches any that cannot be set here.
    with suppress(DamagedRepoError):
        set_refs(cache, {each.ref: each.new for each in updates if each.new is not None})
    return tuple(each.ref for each in updates)


def remember_tips(cache: Path, whole: str | None, main: str | None = None) -> None:
    """Keep the deploy commit `whole` and `main` cached if origin loses them. Raises `DamagedRepoError`."""
    set_refs(cache, {ref: at for ref, at in ((LAST_WHOLE, whole), (LAST_MAIN, main)) if at is not None})


def _commit_deploy(
    cache: Path,
    branch: Sequence[str],
    refs: FetchedRefs,
    *,
    files: Mapping[str, bytes],
    message: str,
    now: int,
) -> str:
    """Return a deploy branch commit with `files`, reusing the last commit if nothing changed.

    Commits that others pushed to the branch become parents, because a server may accept only fast-forwards.
    """
    last = refs.commit
    if last is None:
        return _write_deploy_commit(cache, files, (), message, now)
    tips = {refs.refs[ref] for ref in branch if ref in refs.refs}
    others = sorted(each for each in tips if not descends(cache, last, each))
    if not others and entries_of(files) == entries_of(refs.files):
        return last
    return _write_deploy_commit(cache, files, (last, *others), message, now)


def _write_deploy_commit(
    cache: Path, files: Mapping[str, bytes], parents: tuple[str, ...], message: str, now: int
) -> str:
    return write_commit(cache, files, parents, message=message, when=now, author=_AUTHOR, durable=False)
