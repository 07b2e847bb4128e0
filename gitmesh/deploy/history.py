"""List the recently deployed commits from the deploy branch's history."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import dropwhile, groupby

from msgspec import Struct

from gitmesh.core.model import size_limits
from gitmesh.deploy.audit import DeployCommit, verify_past_head
from gitmesh.deploy.remote_state import Origin
from gitmesh.repo.git.history import first_parents
from gitmesh.repo.git.objects import read_file
from gitmesh.trust.envelope import DocumentKind, signed_by
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.sshsig import verifying_key, verifying_keys
from gitmesh.trust.verify import Head


class PastDeploy(Struct, frozen=True):
    """A verified deploy, and the keys that signed its approval, in the trust root's notation."""

    at: DeployCommit
    head: Head
    signers: tuple[str, ...]


def deploys_by_commit(
    origin: Origin, tip: str, current: Head, roots: Mapping[str, bytes]
) -> Iterator[list[PastDeploy]]:
    """Yield the consecutive deploys of each source commit, newest first, starting with `current`.

    Renewals and rollouts publish one commit several times. The history ends before the first deploy that
    fails verification, such as one from before a trust reset. Raises `RepoError`.
    """
    deploys = _verified_deploys(origin, tip, roots)
    since = dropwhile(lambda each: each.head.deploy_sha256 != current.deploy_sha256, deploys)
    return (list(group) for _, group in groupby(since, lambda each: each.head.approval.source.commit))


def _verified_deploys(origin: Origin, tip: str, roots: Mapping[str, bytes]) -> Iterator[PastDeploy]:
    history = first_parents(origin.cache, tip)
    for commit, before in zip(history, (*history[1:], None), strict=True):
        files = {
            path: read_file(origin.cache, commit, path, size_limits.HEAD) or b""
            for path in ("deploy.json", "approval.json")
        }
        try:
            head = verify_past_head(files, roots)
        except VerificationError:
            return
        keys = head.trusted.root.roles.approver.keys
        signed = signed_by(files["approval.json"], DocumentKind.APPROVAL, verifying_keys(keys))
        signers = tuple(each for each in keys if verifying_key(each) in signed)
        yield PastDeploy(DeployCommit(commit, before), head, signers)
