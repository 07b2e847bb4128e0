"""Step 1: fetch this node's documents from git. They are not trusted yet."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.pull.backoff import Backoff, load_backoff
from gitmesh.host.pull.fetch_documents import FetchedDocuments, fetch_documents
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.repo.git.transport import DamagedRepoError, RepoError, init_bare, rebuild


class FetchResult(Struct, frozen=True):
    """The fetched `documents`, the fetch `error`, or the `backoff` that prevented the fetch.

    `accepted` is the last accepted bundle. It is empty if there is none or it is `damaged`.
    """

    accepted: Mapping[str, bytes]
    damaged: DamagedStateError | None = None
    documents: FetchedDocuments | None = None
    error: RepoError | None = None
    backoff: Backoff | None = None


def fetch(node: LocalNode, *, timed: bool) -> FetchResult:
    """Fetch the node's documents, unless the timer started the pull (`timed`) during a backoff."""
    kept = last_accepted(node)
    backoff = load_backoff(node.root, node.name)
    if timed and backoff is not None and backoff.should_wait(node.now):
        return replace(kept, backoff=backoff)
    try:
        return replace(kept, documents=_fetch_with_cache_repair(node, kept.accepted))
    except RepoError as error:
        return replace(kept, error=error)


def last_accepted(node: LocalNode) -> FetchResult:
    """Return only the last accepted bundle, without contacting git."""
    try:
        return FetchResult(node.state.accepted() or {})
    except DamagedStateError as damaged:
        return FetchResult({}, damaged)


def _fetch_with_cache_repair(node: LocalNode, accepted: Mapping[str, bytes]) -> FetchedDocuments:
    init_bare(node.cache)
    try:
        return fetch_documents(node.cache, node.installed, accepted)
    except DamagedRepoError:
        # Everything in the cache can be fetched again.
        rebuild(node.cache)
        return fetch_documents(node.cache, node.installed, accepted)
