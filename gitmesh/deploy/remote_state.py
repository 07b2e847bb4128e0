"""What main says, and what stands of it on origin: where a deploy, an approval and an audit begin."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from itertools import groupby
from pathlib import Path
from typing import TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.deploy.content import approved_record, full_record
from gitmesh.deploy.irreversible import first_missing_root, has_next_root, missing_root_refusal
from gitmesh.deploy.publish import (
    FetchedRefs,
    branch_refs,
    fetch_deploy_refs,
    fetch_main,
    keep_last,
)
from gitmesh.repo.git.history import blob_ids_at, files_at, first_parents, removed_files
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.objects import tree_of
from gitmesh.repo.git.transport import Access, DamagedRepoError, RepoError, rebuild, without_credentials
from gitmesh.repo.git.tree import Tree, open_tree
from gitmesh.repo.load.commit import load
from gitmesh.trust import canonical
from gitmesh.trust.anchor import Anchor, root_chain
from gitmesh.trust.counters import FAR, SKIPPED, Counters, HighWaterMark
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import WHOLE_REF, Approval, Report, SourceCommit
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import RESTORED, VerificationError, VerificationReason
from gitmesh.trust.people import People
from gitmesh.trust.root import TrustedRoot, open_root, version_of
from gitmesh.trust.succession import NEXT, describe_missing_signatures, differences, read_pending_root
from gitmesh.trust.verify import Bundle, Head, discard_future_times, verify_head, walk_roots

T = TypeVar("T")


class RemoteState(Struct, frozen=True):
    """Main's tip `commit` as it was loaded, with what its files are refused for, and what stands on origin:
    the deploy's `head`, None before the first. `roots` are main's by path, without one that still waits to be
    signed, and `trusted` is the newest; `counters` are the newest that was ever seen here, which is more than
    `head` where an origin was `restored`. `skipped` is how many numbers the next approval leaves out after
    the one that stands, since nodes may have seen them before a restore, and `leap` how many a restore that
    is said now leaves out.

    The controller alone has the rest, by `with_reports`: the `reports` of the nodes that it has to ask, why
    they are `unheard`, what they have `confirmed`, as `Deploy` says it, and the `time` that the next deploy
    says, in seconds.

    `upon` is the record to resolve with, where that is not the one that stands.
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
        """Main's tip, as an approval names it."""
        return SourceCommit(self.commit, tree_of(self.cache, self.commit))

    @property
    def record(self) -> Record:
        """The record to resolve with: the one that was approved last. Raises `VerificationError` where
        another stands there."""
        if self.upon is not None:
            return self.upon
        if self.head is None:
            return EMPTY
        files = self.seen.files
        return full_record(approved_record(files, self.head), self.head.approval, files)

    @property
    def published(self) -> RemoteState:
        """The same under the root that stands, or one after it that only lives longer. One that changes
        anything is published with the approval of a commit that has it."""
        if self.head is None:
            return self
        return self._under(_only_roots(self.seen.files), self.head.trusted)

    def _under(self, roots: Mapping[str, bytes], trusted: TrustedRoot) -> RemoteState:
        """The same under `roots`, whose newest is `trusted`, and those of main that follow it and only live
        longer."""
        found = dict(roots)
        while blob := self.roots.get(path := f"trust/{trusted.root.version + 1}.root.json"):
            following = open_root(blob)
            if differences(trusted.root, following.root):
                break
            trusted, found[path] = following, blob
        return replace(self, roots=found, trusted=trusted)

    def at(self, commit: str, record: Record) -> RemoteState:
        """The same as main was at `commit`, upon another record. Raises `VerificationError` and RepoError
        where that has no root that counts."""
        if commit == self.commit:
            return replace(self, upon=record)
        tree = open_tree(self.cache, commit)
        mesh, refused = load(tree.files, unread=tree.refusals)
        roots = _only_roots(tree.files)
        there = self._under(roots, newest_root(roots))
        return replace(there, commit=commit, tree=tree, mesh=mesh, refused=tuple(refused), upon=record)

    @property
    def next_deploy(self) -> int:
        """The next deploy's number. Raises RepoError where there is none left."""
        return _after(self.last.deploy, "deploy", "deployer --set KEY") + self.leap

    @property
    def next_approval(self) -> int:
        """The next approval's number. Raises RepoError where there is none left."""
        return max(self.least_approval, self._after_approvals + self.leap)

    @property
    def least_approval(self) -> int:
        """The least number that the next approval may have. Raises RepoError where there is none left."""
        if self.head is None or not self.skipped:
            return self._after_approvals
        return max(self._after_approvals, self.head.approval.seq + 1 + self.skipped)

    @property
    def _after_approvals(self) -> int:
        merges = self.trusted.root.roles.merges
        change = "deployer --set KEY" if merges else "approvers --remove KEY --add FILE"
        return _after(self.last.approval, "approval", change)

    @property
    def last(self) -> Counters:
        """The last numbers that were given out. One that was run up with a stolen key is forgotten as soon as
        main has a root without that key: nodes forget it with that root too (S8)."""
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
        if self.restored and began_anew(self.seen.files, self.roots):
            return given
        _, kept, _ = walk_roots(head.trusted, Bundle.from_files(self.roots).roots, given)
        return replace(kept, deploy=deploy if deploy.seq < FAR else kept.deploy)

    def resolve(self) -> tuple[Resolution, tuple[Refusal, ...]]:
        """Main's resolution with the approved record, and everything it is refused for. Raises
        `VerificationError`."""
        resolution = resolve(self.mesh, self.record)
        return resolution, sort_refusals([*self.tree.refusals, *self.refused, *resolution.refusals])


def _after(last: HighWaterMark, what: str, change: str) -> int:
    """The number after `last`. Raises RepoError where that was the last there is, with the `change` of the
    root that begins anew."""
    if last.seq + SKIPPED >= canonical.LARGEST:
        message = f"{what} {last.seq} has exhausted the sequence numbers, which indicates a stolen key"
        raise RepoError(message, f"gitmesh trust {change} --key FILE")
    return last.seq + 1


class Origin(Struct, frozen=True):
    """A mesh repo as one person or controller sees it: their own bare repo `cache`, where it is, the time in
    seconds, and how it is reached.

    What was seen of it is kept beside the cache, not in it, since a broken cache is emptied. `restored`: it
    was restored from a backup, so that what stands there may be older than what was seen. `on_wait` hears who
    else is at work with the cache, where somebody is.
    """

    cache: Path
    url: str
    now: int
    access: Access | None = None
    restored: bool = False
    on_wait: Callable[[str], None] | None = None

    def in_turn(self) -> AbstractContextManager[None]:
        """The second of two waits: at once they would take each other's deploys for a rollback."""
        if not self.cache.parent.is_dir():
            fsops.make_directory(self.cache.parent)
        return fsops.exclusive_lock(self._beside("lock"), self.on_wait)

    def mended(self, work: Callable[[], T]) -> T:
        """What `work` returns; where it finds the cache damaged, that is made anew and it runs once more."""
        try:
            return work()
        except DamagedRepoError:
            rebuild(self.cache)
            return work()

    def look(self, *, readers: bool = True) -> RemoteState:
        """Fetch, load and verify; `readers`: the refs of nodes and shards too.

        Raises `VerificationError` where what stands there is not this mesh's, or is older than what was seen,
        and `RepoError`.
        """
        commit = fetch_main(self.cache, self.url, self.access)
        if commit is None:
            raise RepoError(f"{without_credentials(self.url)} has no branch main", "git push origin main")
        tree = open_tree(self.cache, commit)
        mesh, refused = load(tree.files, unread=tree.refusals)
        refs = fetch_deploy_refs(self.cache, self.url, branch_refs(mesh), self.access, readers=readers)
        roots, wrong = self._roots(commit, tree.files, refs.files)
        if wrong and all(each.code is not Code.ROOT_BAD for each in refused):
            # What .sops.yaml has to name follows from the roots: it is not what is wrong.
            refused = [each for each in refused if each.code is not Code.SOPS_RULES]
            refused.append(missing_root_refusal(wrong, first_missing_root(tree.files)[1]))
        trusted, counters = newest_root(roots), self._kept()
        against = Counters(root_version=1) if self.restored else counters
        if self.restored and began_anew(refs.files, roots):
            # Its own roots say who signed what stands, and the record lives on (G1).
            under = deployed_root(refs.files, refs.files, newest_root(refs.files))
        else:
            under = deployed_root(refs.files, roots, trusted)
        head = None if self.restored and refs.lost else verify_standing(refs, under, against, self.now)
        if head is not None and not self.restored:
            known = discard_future_times(refs.files.get("deploy.json"), trusted, counters, self.now).newest
            counters = replace(head.counters, newest=max(known, head.counters.newest))
            self.keep(counters)
        if not self.restored:
            keep_last(self.cache, refs.commit, commit)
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
            skipped=self._skipped(refs, head),
            leap=self._leap(head, counters),
        )

    def _leap(self, head: Head | None, counters: Counters) -> int:
        """How many numbers to leave out now. Where nothing newer than the backup was seen, one more for each
        minute of its age: the same backup may have been restored before."""
        if not self.restored:
            return 0
        if head is None or counters.deploy.seq > head.deploy.seq:
            return SKIPPED
        return SKIPPED + max(0, self.now - head.deploy.issued) // 60

    def _skipped(self, refs: FetchedRefs, head: Head | None) -> int:
        """How many numbers deploys have left out since the approval that stands was published, or do now.

        The controller is told of a restore once, and can't sign for operators: its leap tells everybody else.
        """
        if head is None or refs.commit is None or max(head.approval.seq, head.deploy.seq) >= FAR:
            return 0
        since = head.deploy.seq - first_deploy(self.cache, refs.commit) if head.deploy.seq > SKIPPED else 0
        return SKIPPED * max(since // SKIPPED, self.restored)

    def _roots(
        self, tip: str, main: Mapping[str, bytes], deployed: Mapping[str, bytes]
    ) -> tuple[dict[str, bytes], str]:
        """Main's roots, by path. Where one was broken or taken away there: those that stand, and what is
        wrong with main's, since one bad merge freezes nothing (G5).

        Raises `VerificationError` where others were seen before, and where there are none that count.
        """
        anchor = Anchor(self._beside("roots.json"))
        wrong: VerificationError | RepoError
        try:
            newest_root(main)
        except (VerificationError, RepoError) as broken:
            wrong = broken
        else:
            chain = root_chain(main)
            anchor.check(chain)
            wrong = VerificationError(VerificationReason.ROLLBACK, f"trust root {len(chain) + 1} was removed")
            if not self.restored and _only_roots(deployed) and self._reverted(tip, main, deployed, anchor):
                # It may never have been published, so that fewer stand than were seen.
                anchor.check(root_chain(deployed))
                return _only_roots(deployed), wrong.message
            if self.restored or len(chain) >= len(root_chain(deployed)):
                anchor.hold(chain, restored=self.restored)
                return _only_roots(main), ""
        if not _only_roots(deployed):
            raise wrong
        anchor.hold(root_chain(deployed), restored=self.restored)
        return _only_roots(deployed), wrong.message

    def _reverted(
        self, tip: str, main: Mapping[str, bytes], deployed: Mapping[str, bytes], anchor: Anchor
    ) -> bool:
        """Whether a commit of main took away the root that it lacks next, as no backup does: one that was
        seen here, or any since the approved commit, so that the answer is the same for whoever looks."""
        version, path = first_missing_root(main)
        if version <= anchor.count():
            return any(removed_files(self.cache, tip, path))
        approved = _approved_commit(deployed)
        if approved in ("", tip) or not is_ancestor(self.cache, approved, tip):
            return False
        gone = removed_files(self.cache, f"{approved}..{tip}", path)
        return has_next_root(main, [each for each in gone if each != main.get(NEXT)])  # that one waits again

    def keep(self, counters: Counters) -> None:
        """Keep what was seen, so that nothing older is taken again."""
        blob = canonical.encode(encode_document(counters, strict=True))
        if not self._file.exists() or self._file.read_bytes() != blob:
            fsops.write(self._file, blob, 0o600)

    @property
    def _file(self) -> Path:
        return self._beside("counters.json")

    def _beside(self, ending: str) -> Path:
        return self.cache.with_name(f"{self.cache.name.removesuffix('.git')}.{ending}")

    def _kept(self) -> Counters:
        """What was seen before. Raises RepoError for a file that is no counters."""
        try:
            return decode_document(Counters, json.loads(self._file.read_bytes()), "counters", strict=True)
        except FileNotFoundError:
            return Counters(root_version=1)
        except (ValueError, RecursionError, DecodeError):
            raise RepoError(
                f"{self._file} is damaged; it records the sequence numbers last seen on "
                f"{without_credentials(self.url)}",
                f"rm {shlex.quote(str(self._file))}",
            ) from None


def _approved_commit(deployed: Mapping[str, bytes]) -> str:
    """The commit of main that a deploy's files name, not verified; empty where they name none."""
    try:
        return unverified_document(Approval, deployed.get("approval.json", b"")).source.commit
    except VerificationError:
        return ""


def first_deploy(cache: Path, tip: str) -> int:
    """The number of the first deploy with the approval that the deploy branch has at `tip`. It is not
    verified: a forged one costs operators a signature. Raises `DamagedRepoError`."""
    history = first_parents(cache, tip)
    _, first = next(groupby(blob_ids_at(cache, history, "approval.json")))
    same = len(list(first))
    (blob,) = files_at(cache, [f"{history[same - 1]}:deploy.json"])
    try:
        seq = read_unverified(blob or b"", DocumentKind.DEPLOY).payload.get("seq")
    except VerificationError:
        return FAR
    return seq if isinstance(seq, int) and seq > 0 else FAR


def _only_roots(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {path: blob for path, blob in files.items() if version_of(path)}


def verify_standing(refs: FetchedRefs, trusted: TrustedRoot, counters: Counters, now: int) -> Head | None:
    """What stands on origin, verified; None before the first deploy. What only expired counts here, also what
    an earlier gitmesh published under a root that had.

    Raises `VerificationError`, also where what was seen is gone.
    """
    if refs.lost:
        # To begin anew would give out identities and ports anew as well (G1).
        raise VerificationError(
            VerificationReason.MISSING,
            f"{WHOLE_REF} is missing, including the record of ports, providers and data locations; run "
            f"`gitmesh deploy --restored` to rebuild it (see {RESTORED})",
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
    """What counts `now`, or did until it expired. Raises `VerificationError`."""
    try:
        return verify_head(bundle, trusted, counters, now)
    except VerificationError as refused:
        if refused.why is not VerificationReason.EXPIRED or bundle.deploy is None:
            raise
        issued = read_unverified(bundle.deploy, DocumentKind.DEPLOY).payload.get("issued")
        if not isinstance(issued, int):
            raise
    # Nor does it count here that its root had expired: no node took it, and the next one is made upon it.
    return verify_head(bundle, trusted, replace(counters, newest=0), min(issued, trusted.root.expires - 1))


def newest_root(files: Mapping[str, bytes]) -> TrustedRoot:
    """The newest root on main, reached from its first one by one. Raises `VerificationError` and
    `RepoError`."""
    roots = Bundle.from_files(files).roots
    if 1 not in roots and NEXT in files:
        raise RepoError(
            "the first trust root on main does not have enough signatures yet",
            "gitmesh trust sign --key FILE",
        )
    if 1 not in roots:
        raise RepoError("the mesh is not set up yet: main has no trust/1.root.json", "gitmesh genesis")
    trusted, _, _ = walk_roots(open_root(roots[1]), roots, Counters(root_version=1))
    return trusted


def describe_pending_root(files: Mapping[str, bytes]) -> str:
    """That a change of who is trusted waits on main to be signed, and by whom; empty where none does."""
    if NEXT not in files:
        return ""
    try:
        waits = read_pending_root(newest_root(files), files[NEXT])
    except (VerificationError, RepoError):
        return ""  # `gitmesh check` says what is wrong with it
    if not waits.lacks:
        return f"trust root {waits.root.version} is fully signed but not yet saved under its version number"
    return describe_missing_signatures(waits, People.read(files))


def began_anew(seen: Mapping[str, bytes], main: Mapping[str, bytes]) -> bool:
    """Whether main's first root is another than that of what stands. Raises `VerificationError`."""
    before, after = (root_chain(without_later_roots(files, 1)) for files in (seen, main))
    return bool(before and after) and before[0].digest != after[0].digest


def deployed_root(seen: Mapping[str, bytes], main: Mapping[str, bytes], newest: TrustedRoot) -> TrustedRoot:
    """The root that what stands was made under: main may have a newer one since, and the next deploy is made
    under that. Raises `VerificationError`."""
    deploy = seen.get("deploy.json")
    if deploy is None:
        return newest
    version = read_unverified(deploy, DocumentKind.DEPLOY).payload.get("root_version")
    if not isinstance(version, int) or not 0 < version < newest.root.version:
        return newest
    return newest_root(without_later_roots(main, version))


def without_later_roots(files: Mapping[str, bytes], version: int) -> dict[str, bytes]:
    """The files without the roots after `version`."""
    later = {f"trust/{each}.root.json" for each in Bundle.from_files(files).roots if each > version}
    return {path: blob for path, blob in files.items() if path not in later}
