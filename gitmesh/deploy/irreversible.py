"""What no commit undoes, as a revert would: a root that main had, and the end of a node's keys (F3, G14).

The controller asks what it has verified. A check asks what its clone has fetched, and verifies no deploy: it
only tells early what no deploy would take.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import chain, count
from pathlib import Path

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.git.history import files_at, removed_files
from gitmesh.repo.git.run import ask_git
from gitmesh.repo.git.transport import DamagedRepoError
from gitmesh.trust.anchor import root_chain
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import NodeState, Slice
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.succession import NEXT

_SLICES = "nodes/*/slice.json"
_REVOKED = b'"revoked"'


def find_reversals(
    clone: Path, deployed: str, tip: str | None, mesh: Mesh, files: Mapping[str, bytes]
) -> tuple[Refusal, ...]:
    """What `files`, which go on from the commit `tip`, undo of origin as `clone` last fetched it. A commit
    that is only older than what stands undoes nothing; None stands for the `deployed` one."""
    if not _descends(clone, tip or deployed, deployed):
        return ()
    try:
        return _undone(clone, deployed, tip or deployed, mesh, files)
    except DamagedRepoError:
        return ()  # a clone whose history can't be read leaves it to the controller


def _descends(clone: Path, tip: str, commit: str) -> bool:
    """As `is_ancestor`, but `tip` may lie in the quarantine of a push."""
    return ask_git(clone, "merge-base", "--is-ancestor", commit, tip).returncode == 0


def _undone(
    clone: Path, deployed: str, tip: str, mesh: Mesh, files: Mapping[str, bytes]
) -> tuple[Refusal, ...]:
    branch = _fetched(clone, mesh.branch, "approval.json")
    main = _fetched(clone, "main", "mesh.yaml")
    had = [branch, main] if _descends(clone, tip, main) else [branch]
    paths = [f"nodes/{name}/slice.json" for name in mesh.nodes]
    blobs = files_at(clone, [f"{branch}:{path}" for path in paths])
    slices = {path: blob for path, blob in zip(paths, blobs, strict=True) if blob is not None}
    keys = (_keys_back(mesh, *each) for each in readmitted_nodes(mesh, slices, clone, branch))
    return (*_roots_taken_away(clone, had, [f"{deployed}..{each}" for each in (*had[1:], tip)], files), *keys)


def _fetched(clone: Path, branch: str, path: str) -> str:
    """The ref of origin's `branch`, which has the file `path`; a bare repository is an origin itself."""
    ref = f"refs/remotes/origin/{branch}"
    (found,) = files_at(clone, [f"{ref}:{path}"])
    return f"refs/heads/{branch}" if found is None else ref


# --- roots -----------------------------------------------------------------------------------------------


def first_missing_root(files: Mapping[str, bytes]) -> tuple[int, str]:
    """The number and the path of the first root that is not among `files`."""
    return next((each, path) for each in count(1) if (path := f"trust/{each}.root.json") not in files)


def missing_root_refusal(wrong: str, path: str) -> Refusal:
    """That main lacks the root in `path`, which it had."""
    answer = Fix(f"restore the file: git checkout $(git rev-list -1 HEAD -- {path})^ -- {path}")
    return Refusal(Code.ROOT_BAD, path, wrong, At(path), answers=(answer,))


def has_next_root(files: Mapping[str, bytes], blobs: Iterable[bytes | None]) -> bool:
    """Whether one of `blobs` is the root that `files` lack next, signed by enough: a broken file may go, and
    so may the roots of a mesh that begins anew."""
    version, path = first_missing_root(files)
    for blob in filter(None, blobs) if version > 1 else ():
        with suppress(VerificationError):
            return len(root_chain({**files, path: blob})) >= version
    return False


def _roots_taken_away(
    clone: Path, had: list[str], spans: list[str], files: Mapping[str, bytes]
) -> Iterator[Refusal]:
    """That one of the commits `had` has the root which `files` lack next, or one in `spans` removed it."""
    version, path = first_missing_root(files)
    blobs = list(files_at(clone, [f"{each}:{path}" for each in had]))
    for span in spans:
        with suppress(DamagedRepoError):  # it may end in the quarantine of a push
            blobs += [each for each in removed_files(clone, span, path) if each != files.get(NEXT)]
    if has_next_root(files, blobs):
        yield missing_root_refusal(
            f"trust root {version} was removed, but a trust root can only be undone by adding the next one",
            path,
        )


# --- keys ------------------------------------------------------------------------------------------------


def readmitted_nodes(
    mesh: Mesh, deployed: Mapping[str, bytes], repo: Path, deploy: str
) -> Iterator[tuple[str, int]]:
    """Each node that has keys again which were revoked or replaced, and the epoch with which they would
    count. `deployed` are files of the commit `deploy` of the deploy branch in `repo`, the nodes' slices among
    them. No slice is verified: one that is forged lets nobody in. Raises RepoError."""
    arriving = {
        name: node.keys
        for name, node in sorted(mesh.nodes.items())
        if node.keys is not None and node.state != "revoked" and not _counts(deployed, name, node.keys.sign)
    }
    revoked = list(_revoked(deployed, repo, deploy)) if arriving else []
    for name, keys in arriving.items():
        ended = [each.epoch for each in revoked if each.sign == keys.sign and each.epoch >= keys.epoch]
        if (own := slice_in(deployed, name)) and own.epoch > keys.epoch:
            ended.append(own.epoch)
        if ended:
            yield name, max(ended) + 1


def describe_readmission(node: str) -> str:
    """What is wrong with the file of a node that is let back in."""
    return (
        f"nodes/{node}.yaml restores keys that were revoked or replaced, so anyone who has them would "
        "receive the node's secrets"
    )


def readmission_hint(epoch: int) -> str:
    """How its keys count again all the same."""
    return (
        "if nobody else ever had access to that machine and it has not renewed its keys since, set `epoch: "
        f"{epoch}` under the node's `keys`"
    )


def slice_in(files: Mapping[str, bytes], node: str) -> Slice | None:
    """The slice of `node` among a deploy's files, not verified."""
    try:
        return read_slice(files.get(f"nodes/{node}/slice.json", b""))
    except VerificationError:
        return None


def _keys_back(mesh: Mesh, node: str, epoch: int) -> Refusal:
    answers = (
        Fix(f"revert that change; to find it, run: git log -p nodes/{node}.yaml"),
        Fix(readmission_hint(epoch)),
    )
    return Refusal(
        Code.KEY_HELD, node, describe_readmission(node), mesh.nodes[node].at.child("keys"), answers=answers
    )


def _counts(deployed: Mapping[str, bytes], node: str, key: str) -> bool:
    """Whether `key` plainly stands as that of `node`: to open every slice of a large mesh takes seconds."""
    blob = deployed.get(f"nodes/{node}/slice.json", b"")
    return key.encode() in blob and _REVOKED not in blob


def _revoked(deployed: Mapping[str, bytes], repo: Path, deploy: str) -> Iterator[Slice]:
    """The slices of nodes that are revoked, or were when they left the mesh."""
    standing = (blob for path, blob in deployed.items() if fnmatchcase(path, _SLICES))
    for blob in chain(standing, removed_files(repo, deploy, _SLICES)):
        with suppress(VerificationError):
            if _REVOKED in blob and (found := read_slice(blob)).state is NodeState.REVOKED:
                yield found
