"""Detect commits that undo the irreversible: a new trust root or a key revocation (F3, G14).

The controller uses verified state. `gitmesh check` uses the clone's fetched refs without verifying the
deploy, because it only gives early warning of changes that a deploy would reject.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import chain, count
from pathlib import Path

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.git.history import files_at, removed_files
from gitmesh.repo.git.origin_branches import includes
from gitmesh.repo.git.transport import DamagedRepoError
from gitmesh.trust.anchor import root_chain
from gitmesh.trust.document_bytes import read_slice_index
from gitmesh.trust.documents import NodeState, Slice
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.succession import PENDING_ROOT_PATH

_SLICES = "nodes/*/slice.json"
_REVOKED = b'"revoked"'


def find_reversals(
    clone: Path, deployed: str, tip: str | None, mesh: Mesh, files: Mapping[str, bytes], *, record: Record
) -> tuple[Refusal, ...]:
    """Return refusals for the trust roots and revocations that `files` undo or evade, as of the last fetch.

    `files` are based on the commit `tip` (default: `deployed`). Only descendants of `deployed` are checked.
    """
    from gitmesh.deploy.commit_refusals import hidden_revocations, unsigned_role_moves  # unused by status

    if not includes(clone, tip or deployed, deployed):
        return ()
    try:
        refusals = [
            *_reversal_refusals(clone, deployed, tip or deployed, mesh, files),
            *_replaced_root_refusals(clone, deployed, files),
            *hidden_revocations(clone, deployed, mesh),
        ]
        if PENDING_ROOT_PATH not in files:  # otherwise the move only waits for signatures
            refusals += unsigned_role_moves(clone, deployed, mesh, record, first_missing_root(files)[0] - 1)
    except DamagedRepoError:
        return ()  # if the history is unreadable, leave the check to the controller
    return tuple(refusals)


def _reversal_refusals(
    clone: Path, deployed: str, tip: str, mesh: Mesh, files: Mapping[str, bytes]
) -> tuple[Refusal, ...]:
    """Return refusals for removed trust roots and readmitted node keys."""
    branch, main = _origin_refs(clone, (mesh.branch, "approval.json"), ("main", "mesh.yaml"))
    refs = [branch, main] if includes(clone, tip, main) else [branch]
    paths = [f"nodes/{name}/slice.json" for name in mesh.nodes]
    blobs = files_at(clone, [f"{branch}:{path}" for path in paths])
    slices = {path: blob for path, blob in zip(paths, blobs, strict=True) if blob is not None}
    keys = (_readmission_refusal(mesh, *each) for each in readmitted_nodes(mesh, slices, clone, branch))
    spans = [f"{deployed}..{each}" for each in (*refs[1:], tip)]
    return (*_removed_root_refusals(clone, refs, spans, files, mesh.branch), *keys)


def _origin_refs(clone: Path, *wanted: tuple[str, str]) -> Iterator[str]:
    """Yield the remote-tracking ref of each (branch, path) if it has the path, or else the local ref.

    A bare origin has only local refs.
    """
    blobs = files_at(clone, [f"refs/remotes/origin/{branch}:{path}" for branch, path in wanted])
    for (branch, _), blob in zip(wanted, blobs, strict=True):
        yield f"refs/heads/{branch}" if blob is None else f"refs/remotes/origin/{branch}"


# --- roots -----------------------------------------------------------------------------------------------


def first_missing_root(files: Mapping[str, bytes]) -> tuple[int, str]:
    """Return the version and path of the first trust root that `files` lack."""
    return next((each, path) for each in count(1) if (path := f"trust/{each}.root.json") not in files)


def restore_root_command(path: str, deployed_on: str | None) -> str:
    """Return the command that restores a trust root, from the deploy branch `deployed_on` if that has it.

    The history of a shallow or rewritten main may lack the file.
    """
    if deployed_on:
        return f"git fetch origin {shlex.quote(deployed_on)} && git checkout FETCH_HEAD -- {path}"
    return f'git checkout "$(git rev-list -1 HEAD -- {path})^" -- {path}'


def missing_root_refusal(message: str, path: str, deployed_on: str | None) -> Refusal:
    """Return the refusal for a trust root that was removed from main."""
    answer = Fix(f"restore the file: {restore_root_command(path, deployed_on)}")
    return Refusal(Code.ROOT_BAD, path, message, At(path), answers=(answer,))


def has_next_root(files: Mapping[str, bytes], blobs: Iterable[bytes | None]) -> bool:
    """Return whether one of `blobs` is the fully signed successor of the trust roots in `files`.

    Broken files and the roots of a recreated mesh do not qualify, so they may be removed.
    """
    version, path = first_missing_root(files)
    for blob in filter(None, blobs) if version > 1 else ():
        with suppress(VerificationError):
            return len(root_chain({**files, path: blob})) >= version
    return False


def _removed_root_refusals(
    clone: Path, refs: list[str], spans: list[str], files: Mapping[str, bytes], branch: str
) -> Iterator[Refusal]:
    """Yield a refusal if the first root missing from `files` is in `refs` or was removed in `spans`.

    The first of `refs` is the deploy `branch`.
    """
    version, path = first_missing_root(files)
    blobs = list(files_at(clone, [f"{each}:{path}" for each in refs]))
    for span in spans:
        with suppress(DamagedRepoError):  # the range may end in a push quarantine
            blobs += [
                each for each in removed_files(clone, span, path) if each != files.get(PENDING_ROOT_PATH)
            ]
    if has_next_root(files, blobs):
        yield missing_root_refusal(
            f"trust root {version} was removed, but a trust root can only be undone by adding the next one",
            path,
            branch if blobs[0] else None,
        )


def _replaced_root_refusals(clone: Path, deployed: str, files: Mapping[str, bytes]) -> Iterator[Refusal]:
    """Yield a refusal if `files` have another trust root under a deployed version, as after a bad merge.

    Another first root is a recreated mesh, which `deploy --restored` accepts.
    """
    paths = [f"trust/{version}.root.json" for version in range(1, first_missing_root(files)[0])]
    if len(paths) < 2:
        return
    blobs = files_at(clone, [f"{deployed}:{path}" for path in paths])
    before = {path: blob for path, blob in zip(paths, blobs, strict=True) if blob}
    if all(files[path] == blob for path, blob in before.items()):
        return
    with suppress(VerificationError):
        pairs = zip(paths, root_chain(before), root_chain(files), strict=False)
        path = next((path for path, old, new in pairs if old.digest != new.digest), paths[0])
        if path != paths[0]:
            message = "this trust root differs from the deployed one, so nodes would reject it"
            restore = f"git restore --source={deployed[:12]} -- trust"
            fix = Fix("restore the trust roots, then repeat your `gitmesh trust` command", restore)
            yield Refusal(Code.ROOT_BAD, path, message, At(path), answers=(fix,))


# --- keys ------------------------------------------------------------------------------------------------


def readmitted_nodes(
    mesh: Mesh, deployed: Mapping[str, bytes], repo: Path, deploy: str
) -> Iterator[tuple[str, int]]:
    """Yield each node that has revoked or replaced keys again, with the epoch that would make them valid.

    `deployed` holds files, including the slices, of the deploy branch's commit `deploy`. The slices are not
    verified, because a forged slice cannot admit anyone. Raises `RepoError`.
    """
    arriving = {
        name: node.keys
        for name, node in sorted(mesh.nodes.items())
        if node.keys is not None
        and node.state != "revoked"
        and not _is_deployed_key(deployed, name, node.keys.sign)
    }
    revoked = list(_revoked_slices(deployed, repo, deploy)) if arriving else []
    for name, keys in arriving.items():
        ended = [each.epoch for each in revoked if each.sign == keys.sign and each.epoch >= keys.epoch]
        if (own := unverified_slice(deployed, name)) and own.epoch > keys.epoch:
            ended.append(own.epoch)
        if ended:
            yield name, max(ended) + 1


def describe_readmission(node: str) -> str:
    """Return the message for a node file that restores revoked or replaced keys."""
    return (
        f"nodes/{node}.yaml restores keys that were revoked or replaced, so anyone who has them would "
        "receive the node's secrets"
    )


def readmission_hint(epoch: int) -> str:
    """Return instructions for deliberately trusting a node's old keys again."""
    return (
        "if nobody else ever had access to that machine and it has not renewed its keys since, set `epoch: "
        f"{epoch}` under the node's `keys`"
    )


def unverified_slice(files: Mapping[str, bytes], node: str) -> Slice | None:
    """Decode the node's slice without its parts or verification. Return None if missing or malformed."""
    try:
        return read_slice_index(files.get(f"nodes/{node}/slice.json", b""))
    except VerificationError:
        return None


def _readmission_refusal(mesh: Mesh, node: str, epoch: int) -> Refusal:
    answers = (
        Fix(f"revert that change; to find it, run: git log -p nodes/{node}.yaml"),
        Fix(readmission_hint(epoch)),
    )
    return Refusal(
        Code.KEY_HELD, node, describe_readmission(node), mesh.nodes[node].at.child("keys"), answers=answers
    )


def _is_deployed_key(deployed: Mapping[str, bytes], node: str, key: str) -> bool:
    """Return whether the node's deployed slice has the public signing `key` and is not revoked.

    This searches the raw bytes, because decoding every slice of a large mesh takes seconds.
    """
    blob = deployed.get(f"nodes/{node}/slice.json", b"")
    return key.encode() in blob and _REVOKED not in blob


def _revoked_slices(deployed: Mapping[str, bytes], repo: Path, deploy: str) -> Iterator[Slice]:
    """Yield the slices of revoked nodes, including those since removed from the mesh."""
    current = (deployed[path] for path in deployed if fnmatchcase(path, _SLICES))
    for blob in chain(current, removed_files(repo, deploy, _SLICES)):
        with suppress(VerificationError):
            if _REVOKED in blob and (found := read_slice_index(blob)).state is NodeState.REVOKED:
                yield found
