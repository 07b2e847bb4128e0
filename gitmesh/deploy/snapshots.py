"""Read the recent deployments from the deploy branch, so that a rollout can recognise reverts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from itertools import islice
from pathlib import Path

from gitmesh.core.model import size_limits
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.plan.service_changes import Snapshot
from gitmesh.core.plan.stages import Deployed
from gitmesh.deploy.content import RECORD_PATH
from gitmesh.repo.git.objects import MalformedCommitError, parents_of, read_file, read_ref
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust import canonical
from gitmesh.trust.declaration_bytes import read_declaration_index
from gitmesh.trust.document_bytes import from_payload, read_shard, read_slice_index
from gitmesh.trust.documents import Approval, Deploy, NodeState, shard_of
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.rollout_state import decode_rollouts
from gitmesh.trust.verify import open_record

_MAX_DEPLOYS = 100
_Reader = Callable[[str], bytes | None]


def read_deployed(repo: Path, tip: str) -> Deployed | None:
    """Return the deployment at the commit `tip`, or None if it is unreadable.

    The caller verifies that deployment's signature. Its digests cover everything else that is read.
    """
    chain = _read_chain(repo, tip)
    for deploy, current in chain:
        rollouts = decode_rollouts(deploy.rollout, current.record().assignments) if deploy.rollout else {}
        return Deployed(current, rollouts, cache(lambda: [e for _, e in islice(chain, _MAX_DEPLOYS)][::-1]))
    return None


def read_fetched(clone: Path, branch: str) -> Deployed | None:
    """Return the deployment that a clone last fetched, for a preview. Its signature is not verified."""
    with suppress(RepoError, VerificationError):
        if tip := read_ref(clone, f"refs/remotes/origin/{branch}") or read_ref(clone, f"refs/heads/{branch}"):
            return read_deployed(clone, tip)
    return None


def _read_chain(repo: Path, tip: str) -> Iterator[tuple[Deploy, Snapshot]]:
    """Yield deployments, newest first, until the history ends, is shallow or was altered."""
    commits: tuple[str, ...] = (tip,)
    expected = None
    with suppress(MalformedCommitError, RepoError, VerificationError):
        while commits and expected != "":
            read = partial(read_file, repo, commits[0], limit=size_limits.RECORD)
            signed = read_unverified(read("deploy.json") or b"", DocumentKind.DEPLOY)
            approved = read_unverified(read("approval.json") or b"", DocumentKind.APPROVAL)
            deploy = from_payload(Deploy, signed.payload)
            if expected in (None, signed.digest) and approved.digest == deploy.approval_sha256:
                expected = deploy.prev
                yield deploy, _snapshot(read, deploy, from_payload(Approval, approved.payload))
            commits = parents_of(repo, commits[0])


def _snapshot(read: _Reader, deploy: Deploy, approval: Approval) -> Snapshot:
    def verified(path: str, digest: str) -> bytes:
        if canonical.digest(blob := read(path) or b"") != digest:
            raise VerificationError(VerificationReason.DIGEST, f"{path}: content does not match the approval")
        return blob

    shard = cache(lambda name: read_shard(verified(f"shards/{name}.json", approval.shards[name])))

    @cache
    def assignments(node: str) -> Mapping[str, AssignmentSpec] | None:
        try:
            digest = shard(shard_of(node, len(approval.shards))).nodes.get(node)
            slice_ = read_slice_index(verified(f"nodes/{node}/slice.json", digest)) if digest else None
            if slice_ is None or slice_.state is NodeState.REVOKED:
                return None
            blob = verified(f"nodes/{node}/declaration.json", slice_.declaration_sha256)
            return read_declaration_index(blob).assignments
        except (MalformedCommitError, VerificationError):
            return {}  # an altered file must not exempt the node from the stages

    record = cache(lambda: open_record(approval, read(RECORD_PATH)))
    return Snapshot(assignments, record, deploy.rollout.modules if deploy.rollout else ())
