"""Fetch main and the current deploy from origin: the first step of `deploy`, `approve` and `audit`."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.deploy.content import approved_record, full_record
from gitmesh.deploy.irreversible import first_missing_root, has_next_root, missing_root_refusal
from gitmesh.deploy.publish import (
    FetchedRefs,
    branch_refs,
    fetch_deploy_refs,
    fetch_with_main,
    remember_tips,
)
from gitmesh.deploy.resolve_commit import resolve_commit
from gitmesh.repo.git.cached_tree import open_cached_tree
from gitmesh.repo.git.history import blob_ids_at, files_at, first_parents, removed_files
from gitmesh.repo.git.lazy_files import filter_files
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.objects import tree_of
from gitmesh.repo.git.origin_branches import describe_missing_main
from gitmesh.repo.git.transport import (
    Access,
    DamagedRepoError,
    RepoError,
    rebuild,
    remote_refs,
    without_credentials,
)
from gitmesh.repo.git.tree import Tree
from gitmesh.repo.load.commit import load_or_refuse
from gitmesh.trust import canonical
from gitmesh.trust.anchor import Anchor, root_chain
from gitmesh.trust.counters import IMPLAUSIBLE_SEQ, RESTORE_GAP, Counters, HighWaterMark
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import WHOLE_REF, Approval, Report, SourceCommit
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationError, VerificationReason
from gitmesh.trust.people import People
from gitmesh.trust.root import TrustedRoot, open_root, root_version_of
from gitmesh.trust.succession import (
    PENDING_ROOT_PATH,
    describe_missing_signatures,
    read_pending_root,
    root_differences,
)
from gitmesh.trust.verify import Bundle, Head, discard_future_times, verify_head, walk_roots

if TYPE_CHECKING:
    from gitmesh.core.resolve.resolver import Resolution

T = TypeVar("T")


class RemoteState(Struct, frozen=True):
    """Main at `commit`, with its load refusals, and the verified current deploy.

    - `head`: the deploy's signed documents, or None before the first deploy.
    - `roots`, `trusted`: main's signed trust roots by path, and the newest of them.
    - `counters`: the highest values seen locally, which may exceed `head` if origin was `restored`.
    - `skipped`: sequence numbers that the next approval skips, since nodes may have seen them before a
      restore.
    - `leap`: sequence numbers to skip for a restore that is declared in this run.
    - `upon`: a record to resolve with instead of the deployed one.

    Only the controller sets the rest, through `with_reports`: the relevant node `reports`, the error that
    prevented fetching them (`unheard`), and the next deploy's `confirmed` facts and issue `time` in seconds.
    """

    cache: Path
    commit: str
    tree: Tree
    roots: Mapping[str, bytes]
    trusted: TrustedRoot
    mesh: Mesh
    refused: tuple[Refusal, ...]
    seen: FetchedRefs
    head: Head | None
    counters: Counters
    restored: bool = False
    skipped: int = 0
    leap: int = 0
    reports: Mapping[str, Report] = field(default_factory=dict)
    unheard: RepoError | None = None
    confirmed: tuple[str, ...] = ()
    time: int = 0
    upon: Record | None = None

    @property
    def source(self) -> SourceCommit:
        """Return the commit and tree ids of main, as recorded in an approval."""
        return SourceCommit(self.commit, tree_of(self.cache, self.commit))

    @property
    def record(self) -> Record:
        """Return the record to resolve with. Raise `VerificationError` if the deployed record was altered."""
        if self.upon is not None:
            return self.upon
        if self.head is None:
            return EMPTY
        files = self.seen.files
        return full_record(approved_record(files, self.head), self.head.approval, files)

    @property
    def published(self) -> RemoteState:
        """Return this state under the deployed trust root, or a successor that only extends its expiry.

        Any other new root is published only with the approval of a commit that contains it.
        """
        if self.head is None:
            return self
        return self._with_roots(_root_files(self.seen.files), self.head.trusted)

    def _with_roots(self, roots: Mapping[str, bytes], trusted: TrustedRoot) -> RemoteState:
        """Return this state under `roots` (newest: `trusted`) plus main's expiry-only successors."""
        found = dict(roots)
        while blob := self.roots.get(path := f"trust/{trusted.root.version + 1}.root.json"):
            following = open_root(blob)
            if root_differences(trusted.root, following.root):
                break
            trusted, found[path] = following, blob
        return replace(self, roots=found, trusted=trusted)

    def at_commit(self, commit: str, record: Record) -> RemoteState:
        """Return this state with main at `commit`, to be resolved with `record`.

        Raises `VerificationError` or `RepoError` if that commit has no valid trust root.
        """
        if commit == self.commit:
            return replace(self, upon=record)
        tree = open_cached_tree(self.cache, commit)
        mesh, refused = load_or_refuse(tree.files, unread=tree.refusals)
        roots = _root_files(tree.files)
        state = self._with_roots(roots, newest_root(roots))
        return replace(state, commit=commit, tree=tree, mesh=mesh, refused=tuple(refused), upon=record)

    @property
    def next_deploy(self) -> int:
        """Return the next deploy's sequence number. Raise `RepoError` if the numbers are exhausted."""
        return _next_seq(self.last.deploy, "deploy", "deployer --set KEY") + self.leap

    @property
    def next_approval(self) -> int:
        """Return the next approval's sequence number. Raise `RepoError` if the numbers are exhausted."""
        return max(self.least_approval, self._seq_after_last_approval + self.leap)

    @property
    def least_approval(self) -> int:
        """Return the lowest valid number for the next approval. Raise `RepoError` if none is left."""
        if self.head is None or not self.skipped:
            return self._seq_after_last_approval
        return max(self._seq_after_last_approval, self.head.approval.seq + 1 + self.skipped)

    @property
    def _seq_after_last_approval(self) -> int:
        merges = self.trusted.root.roles.merges
        change = "deployer --set KEY" if merges else "approvers --remove KEY --add FILE"
        return _next_seq(self.last.approval, "approval", change)

    @property
    def last(self) -> Counters:
        """Return the highest sequence numbers issued so far.

        A number inflated with a stolen key is dropped once main has a trust root without that key, because
        nodes drop it with that root too (S8).
        """
        head, seen = self.head, self.counters
        if head is None:
            return seen
        deploy = max(
            seen.deploy, HighWaterMark(head.deploy.seq, head.deploy_sha256), key=lambda each: each.seq
        )
        approval = max(
            seen.approval, HighWaterMark(head.approval.seq, head.approval_sha256), key=lambda each: each.seq
        )
        newest = max(seen.newest, head.counters.newest)
        given = replace(
            seen, root_version=head.trusted.root.version, approval=approval, deploy=deploy, newest=newest
        )
        if self.restored and was_mesh_recreated(self.seen.files, self.roots):
            return given
        _, kept, _ = walk_roots(head.trusted, Bundle.from_files(self.roots).roots, given)
        return replace(kept, deploy=deploy if deploy.seq < IMPLAUSIBLE_SEQ else kept.deploy)

    def resolve(self) -> tuple[Resolution, tuple[Refusal, ...]]:
        """Resolve main with `record`. Return the resolution and all refusals. Raises `VerificationError`."""
        refused = [*self.tree.refusals, *self.refused]
        resolution = resolve_commit(self.mesh, self.record, self.tree.files, is_refused=bool(refused))
        return resolution, sort_refusals([*refused, *resolution.refusals])


def _next_seq(last: HighWaterMark, kind: str, change: str) -> int:
    """Return the number after `last`. If none is left, raise `RepoError` suggesting the trust `change`."""
    if last.seq + RESTORE_GAP >= canonical.MAX_INTEGER:
        message = f"{kind} {last.seq} has exhausted the sequence numbers, which indicates a stolen key"
        raise RepoError(message, f"gitmesh trust {change} --key FILE")
    return last.seq + 1


class Origin(Struct, frozen=True):
    """A mesh repository at `url`, accessed through the local bare repository `cache` at time `now` (seconds).

    Counters and root digests are stored beside the cache, because a damaged cache is emptied. `restored`
    means that origin comes from a backup and may be older than previously seen. `on_wait` is called with the
    lock's holder if the cache is in use.
    """

    cache: Path
    url: str
    now: int
    access: Access | None = None
    restored: bool = False
    on_wait: Callable[[str], None] | None = None

    def lock(self) -> AbstractContextManager[None]:
        """Lock the cache. Concurrent runs would mistake each other's deploys for a rollback."""
        if not self.cache.parent.is_dir():
            fsops.make_directory(self.cache.parent)
        return fsops.exclusive_lock(self._path_beside_cache("lock"), self.on_wait)

    def with_cache_repair(self, work: Callable[[], T]) -> T:
        """Return the result of `work`. If the cache is damaged, rebuild it and retry once."""
        try:
            return work()
        except DamagedRepoError:
            rebuild(self.cache)
            return work()

    def _missing_main_error(self) -> RepoError:
        shown = without_credentials(self.url)
        if branches := remote_refs(self.url, ["refs/heads/*"], access=self.access):
            return RepoError(describe_missing_main(shown, branches))
        return RepoError(f"{shown} has no branch main", "git push origin main")

    def fetch_state(self, *, readers: bool = True) -> RemoteState:
        """Fetch and load main and verify the current deploy. `readers` also fetches node and shard refs.

        Also pins new trust roots and, unless `restored`, saves the counters. Raises `RepoError`, and
        `VerificationError` if the deploy is not this mesh's or was rolled back.
        """
        commit, fetched = fetch_with_main(self.cache, self.url, self.access, readers=readers)
        if commit is None:
            raise self._missing_main_error()
        tree = open_cached_tree(self.cache, commit)
        mesh, refused = load_or_refuse(tree.files, unread=tree.refusals)
        refs = fetch_deploy_refs(
            self.cache, self.url, branch_refs(mesh), self.access, readers=readers, refs=fetched
        )
        roots, root_error = self._select_roots(commit, tree.files, refs.files)
        # Without mesh.yaml, the whole mesh was moved or removed, which restoring one file would not repair.
        if (
            root_error
            and "mesh.yaml" in tree.files
            and all(each.code is not Code.ROOT_BAD for each in refused)
        ):
            # The required .sops.yaml recipients derive from the roots, so that refusal is only a symptom.
            refused = [each for each in refused if each.code is not Code.SOPS_RULES]
            path = first_missing_root(tree.files)[1]
            refused.append(
                missing_root_refusal(root_error, path, mesh.branch if path in refs.files else None)
            )
        trusted, counters = newest_root(roots), self._load_counters()
        against = Counters(root_version=1) if self.restored else counters
        if self.restored and was_mesh_recreated(refs.files, roots):
            # Verify the deploy against its own roots, so that the record survives (G1).
            under = deployed_root(refs.files, refs.files, newest_root(refs.files))
        else:
            under = deployed_root(refs.files, roots, trusted)
        head = None if self.restored and refs.lost else verify_current_deploy(refs, under, against, self.now)
        if head is not None and not self.restored:
            known = discard_future_times(refs.files.get("deploy.json"), trusted, counters, self.now).newest
            counters = replace(head.counters, newest=max(known, head.counters.newest))
            self.save_counters(counters)
        if not self.restored:
            remember_tips(self.cache, refs.commit, commit)
        return RemoteState(
            cache=self.cache,
            commit=commit,
            tree=tree,
            roots=roots,
            trusted=trusted,
            mesh=mesh,
            refused=tuple(refused),
            seen=refs,
            head=head,
            counters=counters,
            restored=self.restored,
            skipped=self._gap_since_approval(refs, head),
            leap=self._restore_gap(head, counters),
        )

    def _restore_gap(self, head: Head | None, counters: Counters) -> int:
        """Return how many sequence numbers to skip for a restore declared in this run.

        If nothing newer than the backup was seen, add one per minute of its age, because the same backup may
        have been restored before.
        """
        if not self.restored:
            return 0
        if head is None or counters.deploy.seq > head.deploy.seq:
            return RESTORE_GAP
        return RESTORE_GAP + max(0, self.now - head.deploy.issued) // 60

    def _gap_since_approval(self, refs: FetchedRefs, head: Head | None) -> int:
        """Return how many deploy numbers restores have skipped under the current approval, including now.

        The gap informs operators: only the controller is told of a restore, once, and cannot sign for them.
        """
        if head is None or refs.commit is None or max(head.approval.seq, head.deploy.seq) >= IMPLAUSIBLE_SEQ:
            return 0
        since = (
            head.deploy.seq - first_deploy_of_approval(self.cache, refs.commit)
            if head.deploy.seq > RESTORE_GAP
            else 0
        )
        return RESTORE_GAP * max(since // RESTORE_GAP, self.restored)

    def _select_roots(
        self, tip: str, main: Mapping[str, bytes], deployed: Mapping[str, bytes]
    ) -> tuple[dict[str, bytes], str]:
        """Return the trust roots to use, by path, and the problem with main's roots (or ""). Pins new roots.

        If a root on main is broken or removed, use the deployed roots, so one bad merge cannot freeze the
        mesh (G5). Raises `VerificationError` if the roots differ from those seen before or none are valid.
        """
        anchor = Anchor(self._path_beside_cache("roots.json"))
        failure: VerificationError | RepoError
        try:
            newest_root(main)
        except (VerificationError, RepoError) as broken:
            failure = broken
        else:
            chain = root_chain(main)
            anchor.check(chain)
            failure = VerificationError(
                VerificationReason.ROLLBACK, f"trust root {len(chain) + 1} was removed"
            )
            if (
                not self.restored
                and _root_files(deployed)
                and self._was_root_reverted(tip, main, deployed, anchor)
            ):
                # The removed root may be unpublished, so fewer roots may be deployed than were seen.
                anchor.check(root_chain(deployed))
                return _root_files(deployed), failure.message
            if self.restored or len(chain) >= len(root_chain(deployed)):
                anchor.pin_chain(chain, restored=self.restored)
                return _root_files(main), ""
        if not _root_files(deployed):
            raise failure
        anchor.pin_chain(root_chain(deployed), restored=self.restored)
        return _root_files(deployed), failure.message

    def _was_root_reverted(
        self, tip: str, main: Mapping[str, bytes], deployed: Mapping[str, bytes], anchor: Anchor
    ) -> bool:
        """Return whether a commit, as opposed to a restored backup, removed main's next trust root.

        This covers roots seen locally and any root removed since the approved commit, so all readers agree.
        """
        version, path = first_missing_root(main)
        if version <= anchor.count():
            return any(removed_files(self.cache, tip, path))
        approved = _approved_commit(deployed)
        if approved in ("", tip) or not is_ancestor(self.cache, approved, tip):
            return False
        gone = removed_files(self.cache, f"{approved}..{tip}", path)
        # A root that is pending again was not removed.
        return has_next_root(main, [each for each in gone if each != main.get(PENDING_ROOT_PATH)])

    def save_counters(self, counters: Counters) -> None:
        """Store `counters` so that older documents are rejected from now on."""
        blob = canonical.encode(encode_document(counters, strict=True))
        if not self._counters_path.exists() or self._counters_path.read_bytes() != blob:
            fsops.write(self._counters_path, blob, 0o600)

    @property
    def _counters_path(self) -> Path:
        return self._path_beside_cache("counters.json")

    def _path_beside_cache(self, ending: str) -> Path:
        return self.cache.with_name(f"{self.cache.name.removesuffix('.git')}.{ending}")

    def _load_counters(self) -> Counters:
        """Return the stored counters, or initial ones. Raise `RepoError` if the file is damaged."""
        try:
            return decode_document(
                Counters, json.loads(self._counters_path.read_bytes()), "counters", strict=True
            )
        except FileNotFoundError:
            return Counters(root_version=1)
        except (ValueError, RecursionError, DecodeError):
            raise RepoError(
                f"{self._counters_path} is damaged; it records the sequence numbers last seen on "
                f"{without_credentials(self.url)}",
                f"rm {shlex.quote(str(self._counters_path))}",
            ) from None


def _approved_commit(deployed: Mapping[str, bytes]) -> str:
    """Return the unverified source commit of a deploy, or "" if its approval is unreadable."""
    try:
        return unverified_document(Approval, deployed.get("approval.json", b"")).source.commit
    except VerificationError:
        return ""


def first_deploy_of_approval(cache: Path, tip: str) -> int:
    """Return the number of the first deploy that used the approval at `tip`.

    The number is not verified: a forgery only costs operators another signature. An unreadable number gives
    `IMPLAUSIBLE_SEQ`. Raises `DamagedRepoError`.
    """
    history = first_parents(cache, tip)
    _, first = next(groupby(blob_ids_at(cache, history, "approval.json")))
    same = len(list(first))
    (blob,) = files_at(cache, [f"{history[same - 1]}:deploy.json"])
    try:
        seq = read_unverified(blob or b"", DocumentKind.DEPLOY).payload.get("seq")
    except VerificationError:
        return IMPLAUSIBLE_SEQ
    return seq if isinstance(seq, int) and seq > 0 else IMPLAUSIBLE_SEQ


def _root_files(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {path: files[path] for path in files if root_version_of(path)}


def verify_current_deploy(
    refs: FetchedRefs, trusted: TrustedRoot, counters: Counters, now: int
) -> Head | None:
    """Verify origin's current deploy and return its head, or None before the first deploy.

    An expired deploy is accepted, as is one that an older release published under an expired root. Raises
    `VerificationError`, including when a previously seen deploy is gone.
    """
    if refs.lost:
        # Starting over would reallocate identities and ports (G1).
        raise VerificationError(
            VerificationReason.MISSING,
            f"{WHOLE_REF} is missing, including the record of ports, providers and data locations; run "
            f"`gitmesh deploy --restored` to rebuild it (see {RESTORE_GUIDE})",
        )
    if not refs.files:
        if counters.deploy.seq:
            raise VerificationError(
                VerificationReason.ROLLBACK,
                f"deploy: origin has no deploy, but deploy {counters.deploy.seq} was seen earlier",
            )
        return None
    return last_valid_head(
        Bundle.from_files(without_later_roots(refs.files, trusted.root.version)), trusted, counters, now
    )


def last_valid_head(bundle: Bundle, trusted: TrustedRoot, counters: Counters, now: int) -> Head:
    """Verify the head as of `now`, or as of its issue time if expired. Raises `VerificationError`."""
    try:
        return verify_head(bundle, trusted, counters, now)
    except VerificationError as refused:
        if refused.why is not VerificationReason.EXPIRED or bundle.deploy is None:
            raise
        issued = read_unverified(bundle.deploy, DocumentKind.DEPLOY).payload.get("issued")
        if not isinstance(issued, int):
            raise
    # Also tolerate an expired root: no node accepted that deploy, but the next one is based on it.
    return verify_head(bundle, trusted, replace(counters, newest=0), min(issued, trusted.root.expires - 1))


def verify_deployment(branch: Mapping[str, bytes], main: Mapping[str, bytes], now: int) -> Head:
    """Verify the deploy branch against the trust root in `main`. Raises `VerificationError`, `RepoError`."""
    trusted = deployed_root(branch, main, newest_root(main))
    counters = Counters(root_version=trusted.root.version)
    return last_valid_head(Bundle.from_files(branch), trusted, counters, now)


def newest_root(files: Mapping[str, bytes]) -> TrustedRoot:
    """Verify the chain from trust root 1 and return the newest. Raises `VerificationError`, `RepoError`."""
    roots = Bundle.from_files(files).roots
    if 1 not in roots and PENDING_ROOT_PATH in files:
        raise RepoError(
            "the first trust root on main does not have enough signatures yet",
            "gitmesh trust sign --key FILE",
        )
    if 1 not in roots:
        raise RepoError("the mesh is not set up yet: main has no trust/1.root.json", "gitmesh genesis")
    trusted, _, _ = walk_roots(open_root(roots[1]), roots, Counters(root_version=1))
    return trusted


def describe_pending_root(files: Mapping[str, bytes]) -> str:
    """Describe the pending trust root and its missing signatures, or return "" if none is pending."""
    if PENDING_ROOT_PATH not in files:
        return ""
    try:
        waits = read_pending_root(newest_root(files), files[PENDING_ROOT_PATH])
    except (VerificationError, RepoError):
        return ""  # `gitmesh check` reports the problem
    if not waits.lacks:
        return f"trust root {waits.root.version} is fully signed but not yet saved under its version number"
    return describe_missing_signatures(waits, People.read(files))


def was_mesh_recreated(seen: Mapping[str, bytes], main: Mapping[str, bytes]) -> bool:
    """Return whether main's first trust root differs from the deploy's. Raises `VerificationError`."""
    before, after = (root_chain(without_later_roots(files, 1)) for files in (seen, main))
    return bool(before and after) and before[0].digest != after[0].digest


def deployed_root(seen: Mapping[str, bytes], main: Mapping[str, bytes], newest: TrustedRoot) -> TrustedRoot:
    """Return the current deploy's trust root, which may predate `newest`. Raises `VerificationError`."""
    deploy = seen.get("deploy.json")
    if deploy is None:
        return newest
    version = read_unverified(deploy, DocumentKind.DEPLOY).payload.get("root_version")
    if not isinstance(version, int) or not 0 < version < newest.root.version:
        return newest
    return newest_root(without_later_roots(main, version))


def without_later_roots(files: Mapping[str, bytes], version: int) -> Mapping[str, bytes]:
    later = {f"trust/{each}.root.json" for each in Bundle.from_files(files).roots if each > version}
    return filter_files(files, lambda path: path not in later)
