"""Fetch the deployment and the nodes' reports from origin, and verify them against the trust root (G10)."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.status.missed_deploys import HistoryReader, fetch_missed, read_missed
from gitmesh.app.status.missing_inputs import read_vault_index
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.fetch_cache import with_fetch_cache
from gitmesh.app.workspace.local_git import (
    clone_origin_url,
    git_output,
    has_uncommitted,
    state_folder,
)
from gitmesh.app.workspace.origin import moved_origin_error, operator_access
from gitmesh.core.model import size_limits
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.deploy.content import approved_record, approved_slice
from gitmesh.deploy.remote_state import Origin, RemoteState, newest_root, verify_deployment
from gitmesh.repo.git.approved_commit import approved_commit
from gitmesh.repo.git.objects import CommitReader, MalformedCommitError, commit_reader
from gitmesh.repo.git.run import Access, RemoteError, RepoError
from gitmesh.repo.git.transport import fetch, is_shallow, without_credentials
from gitmesh.text.safe import safe
from gitmesh.trust.canonical import digest
from gitmesh.trust.declaration_bytes import read_outline
from gitmesh.trust.documents import MOVED_REF, NodeState, Report, Slice
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.vault_index import VaultIndex
from gitmesh.trust.verify import Head, open_declaration_among, open_slice_among, verify_report

if TYPE_CHECKING:
    from gitmesh.assess.uses import Use
    from gitmesh.assess.what_if import Loss
    from gitmesh.core.data.writers import ReportedTransfers
    from gitmesh.core.model.service_outcomes import ConfigOutcome

Files = Mapping[str, bytes]
_MAIN = "refs/heads/main"
_MAX_TRIED_LOSSES = 10
"""Repairs of more nodes at once are not tried out, because each trial resolves the whole mesh."""
STATUS_MAIL = ("report", "sealed", "answers")
"""The kinds of mailbox refs that a status needs."""


class MailboxError(RemoteError):
    """Origin is readable, but its separate mailbox is not."""


class PublishedMesh(Struct, frozen=True, dict=True):
    """The state of origin, as fetched from the clone `checkout` at the time `now`.

    `branch` holds the deploy branch's files, from which `head` and `record` are verified. `main` is a commit.
    `mail` maps each mailbox ref, without the `refs/gitmesh/` prefix, to its files.
    """

    checkout: Checkout
    branch: Files
    head: Head
    record: Record
    main: str
    mail: Mapping[str, Files]
    now: int
    history: HistoryReader | None = None
    recent_enough: Collection[str] = ()
    """The nodes that count as up to date, because their earlier deployment has the change in question."""

    @cached_property
    def state_folder(self) -> Path | None:
        git = self.checkout.folder / ".git"  # which saves a process, except in a worktree
        return git / "gitmesh" if git.is_dir() else state_folder(self.checkout.folder)

    def slice(self, node: str) -> Slice | None:
        """Return the node's approved slice, or None if the approval does not include the node."""
        if node not in self._slices:
            self._slices[node] = approved_slice(self.branch, self.head.approval, node)
        return self._slices[node]

    def has_undeployed_edits(self) -> bool:
        """Return whether the clone's services or nodes differ from the deployed ones."""
        folder, paths = self.checkout.folder, ("assignments", "modules", "nodes")
        deployed = self.head.approval.source.commit
        changed = git_output(folder, "diff", "--name-only", deployed, "HEAD", "--", *paths)
        return bool(changed) or has_uncommitted(folder, *paths)

    def check_slice(self, node: str) -> None:
        """Raise `VerificationError` if the node may be approved, but its slice cannot be read."""
        try:
            open_slice_among(self.branch, self.head.approval, node)
        except VerificationError as error:
            if error.why is not VerificationReason.NOT_IN_MESH:
                raise

    @cached_property
    def _slices(self) -> dict[str, Slice | None]:
        """The slices verified so far. A status needs each slice several times."""
        return {}

    def is_active(self, node: str) -> bool:
        """Return whether the node is approved and neither revoked nor paused."""
        return (found := self.slice(node)) is not None and found.state not in (
            NodeState.REVOKED,
            NodeState.PAUSED,
        )

    def losses(
        self, lost: Sequence[str], uses: Sequence[Use] = (), stopped: Collection[str] = ()
    ) -> dict[str, Loss]:
        """Return what `what-if`, status and alerts say about the loss of each of the `lost` nodes."""
        from gitmesh.app.edits.takeover_trial import can_take_over  # lazy: rarely needed
        from gitmesh.assess.what_if import losses_of

        # A status reads the clone's services only now.
        main = self.checkout if self.checkout.mesh.assignments else open_readable(self.checkout.folder)
        checkout = replace(main, record=self.record)

        @cache
        def fits(old: str, new: str) -> bool:
            if (report := self.last_report(new)) and self.now - report.issued > SILENT_AFTER_SECONDS:
                return False
            return len(lost) > _MAX_TRIED_LOSSES or can_take_over(checkout, old, new)

        active = [name for name in self.nodes() if self.is_active(name)]
        return losses_of(lost, active, self.record, uses, stopped, mesh=checkout.mesh, fits=fits)

    def repairs(self, lost: Sequence[str]) -> dict[str, str]:
        """Return the command that brings back the services of each of the `lost` nodes, if there is one."""
        losses = self.losses(lost) if lost else {}
        return {node: each.repair for node, each in losses.items() if each.repair}

    def declaration(self, slice_: Slice) -> Declaration:
        """Return the declaration that the slice approves. Raises `VerificationError`."""
        return open_declaration_among(self.branch, self.head.approval, slice_)

    def declarations(self) -> dict[str, Declaration]:
        """Return the declarations that pass verification, by node."""
        found = {}
        for node in sorted(self.nodes()):
            with suppress(VerificationError):
                if (slice_ := self.slice(node)) is not None:
                    found[node] = self.declaration(slice_)
        return found

    def nodes(self) -> set[str]:
        """Return the names of the nodes on the deploy branch."""
        return {path.split("/")[1] for path in self.branch if path.startswith("nodes/")}

    def outlines(self) -> dict[str, DeclarationOutline]:
        """Return the outlines of the declarations that match their approved digests, by node."""
        found = {}
        for slice_ in filter(None, map(self.slice, sorted(self.nodes()))):
            folder = f"nodes/{slice_.node}/"
            blob = self.branch.get(f"{folder}declaration.json", b"")
            if digest(blob) == slice_.declaration_sha256:
                with suppress(VerificationError):
                    found[slice_.node] = read_outline(blob, self.branch, folder)
        return found

    @cached_property
    def indexes(self) -> dict[str, VaultIndex | None]:
        """The vault index of each unrevoked node, or None if it has none. Invalid ones are left out."""
        found = {}
        for slice_ in filter(None, map(self.slice, sorted(self.nodes()))):
            if slice_.state is not NodeState.REVOKED:
                with suppress(VerificationError):  # reported under its node
                    sealed = self.mail.get(f"sealed/{slice_.node}", {})
                    found[slice_.node] = read_vault_index(slice_, self.head, sealed)
        return found

    def reports(self, nodes: Collection[str]) -> dict[str, Report]:
        """Return the verified reports of the unrevoked `nodes`."""
        found = {}
        for slice_ in filter(None, map(self.slice, sorted(nodes))):
            if slice_.state is not NodeState.REVOKED and (report := self.last_report(slice_.node)):
                found[slice_.node] = report
        return found

    def last_report(self, node: str) -> Report | None:
        """Return the node's verified report, even if the node is revoked."""
        slice_, blob = self.slice(node), self.mail.get(f"report/{node}", {}).get("report.json")
        if blob and slice_ is not None:
            with suppress(VerificationError):
                return verify_report(blob, slice_, self.head.trusted.root.mesh)[0]
        return None

    def inboxes(self) -> dict[str, int]:
        """Return a hash of the unverified secrets, answers and confirmations that each node receives."""
        vault, found = self.head.trusted.root.roles.vault.node, dict[str, int]()
        for ref, files in sorted(self.mail.items()):
            if not ref.startswith("report/"):
                reader = vault if ref.startswith("confirms/") else ref.rpartition("/")[2]
                found[reader] = hash((found.get(reader, 0), *files.values()))
        return found

    def answers(self, slice_: Slice) -> dict[str, bytes]:
        """Return the unverified answer documents from the node's current providers, by providing node."""
        refs = {node: f"answers/{node}/{slice_.node}" for node in slice_.answers_from}
        return {
            node: self.mail[ref].get("answers.json", b"") for node, ref in refs.items() if ref in self.mail
        }


def open_readable(repo: Path | None) -> Checkout:
    """Open the clone, falling back to the last deployed mesh if mesh.yaml is invalid.

    A bad merge must not disable the commands that report it. Raises `CommandError` and `RepoError`.
    """
    checkout = open_mesh(repo)
    if not checkout.mesh.id and (commit := approved_commit(checkout.folder, checkout.mesh.branch)):
        with suppress(RepoError):
            return replace(checkout, mesh=open_mesh(repo, commit).mesh)
    return checkout


def fetch_published(
    repo: Path | None, credentials: Path | None, *, mail: Sequence[str] = ()
) -> PublishedMesh:
    """Fetch and verify the deployment, and only the kinds of `mail`. Raises `CommandError` and `RepoError`.

    This is needed most during outages, so if origin is unreachable, warn and use the newest known one.
    """
    checkout = open_readable(repo)
    try:
        try:
            return fetch_verified(checkout, credentials, mail=mail)
        except RemoteError as error:
            from gitmesh.app.workspace.known_deployments import known_deployments  # only outages need it

            known = known_deployments(checkout.folder, checkout.mesh.branch, checkout.files)
            if not known:
                raise
            warn(safe(f"warning: {error.message}; using {known[0]}, the newest that this clone has fetched"))
            return _verify_published(checkout, known[0].files, "", {})
    except VerificationError as error:
        raise CommandError(f"the current deploy failed verification: {error}", "gitmesh status") from None


def fetch_with_reports(repo: Path | None, credentials: Path | None) -> PublishedMesh:
    """Fetch and verify the current deployment and the mailbox. Raises like `collect_status`."""
    return fetch_verified(open_readable(repo), credentials)


def fetch_verified(
    checkout: Checkout, credentials: Path | None, *, mail: Sequence[str] = STATUS_MAIL
) -> PublishedMesh:
    """Fetch and verify the deployment, and fetch the kinds of mailbox refs in `mail`.

    Raises `CommandError`, `VerificationError` and `RepoError`.
    """
    mesh = checkout.mesh
    if not mesh.id:
        raise CommandError(
            "cannot determine the origin and mailbox because mesh.yaml is invalid", "gitmesh check"
        )
    newest_root(checkout.files)  # report a missing genesis instead of a missing deployment
    origin = clone_origin_url(checkout.folder) or mesh.origin
    mailbox = origin if mesh.mailbox == mesh.origin else mesh.mailbox
    access = operator_access(checkout.folder, credentials)
    fetched = with_fetch_cache(
        checkout.folder, lambda cache: _fetch_refs(cache, origin, mailbox, mesh.branch, access, mail=mail)
    )
    history = partial(fetch_missed, checkout.folder, origin, f"refs/heads/{mesh.branch}", access=access)
    published = replace(_verify_published(checkout, *fetched), history=history)
    if "report" in mail and published.record.transfers:
        _save_receipts(published)
    return published


def _save_receipts(published: PublishedMesh) -> None:
    from gitmesh.app.workspace.seen_receipts import save_receipts  # lazy: rarely needed
    from gitmesh.deploy.confirmed_facts import new_receipts

    record = published.record
    reports = published.reports({node for each in record.transfers.values() for node in each.spec.nodes})
    save_receipts(published.checkout.folder, record, new_receipts(record, reports, ()))


def _verify_published(
    checkout: Checkout, branch: Files, main: str, mail: Mapping[str, Files]
) -> PublishedMesh:
    """Verify the deploy branch against the clone's trust root. An altered record counts as empty."""
    now = int(time.time())
    head = verify_deployment(branch, checkout.files, now)
    try:
        record = approved_record(branch, head)
    except VerificationError as error:
        if error.why is not VerificationReason.DIGEST:
            raise
        record = EMPTY
    return PublishedMesh(
        checkout=checkout, branch=branch, head=head, record=record, main=main, mail=mail, now=now
    )


def _fetch_refs(
    cache: Path, origin: str, mailbox: str, branch: str, access: Access, *, mail: Sequence[str]
) -> tuple[Files, str, dict[str, Files]]:
    """Return the deploy branch's files, main's commit, and the files of each mailbox ref.

    Raises `RepoError`, and `CommandError` before the first deployment.
    """
    ref = f"refs/heads/{branch}"
    heads, patterns = [ref, _MAIN, MOVED_REF], [f"refs/gitmesh/{kind}/*" for kind in mail]
    # The fetch that makes the cache shallow would mark every mailbox ref, which slows down all later ones.
    together = patterns if mailbox == origin and is_shallow(cache) else []
    tips = fetch(cache, origin, [*heads, *together], access=access, newest=True)
    if mail and MOVED_REF in tips:  # reports would be compared with an outdated deployment
        raise moved_origin_error(cache, tips[MOVED_REF])
    if ref not in tips:
        shown = without_credentials(origin)
        raise CommandError(
            f"{shown} has no branch `{branch}`: the mesh is not deployed yet, or the branch was deleted",
            "gitmesh deploy",
        )
    if together:
        refs = {name: commit for name, commit in tips.items() if name not in heads}
    else:
        try:
            refs = fetch(cache, mailbox, patterns, access=access)
        except RemoteError as error:
            raise (error if mailbox == origin else MailboxError(error.message, error.command)) from None
    with commit_reader(cache) as read:
        return read(tips[ref], size_limits.RECORD), tips.get(_MAIN, ""), _read_mailbox(read, refs)


def _read_mailbox(read: CommitReader, refs: Mapping[str, str]) -> dict[str, Files]:
    """Return the files of each ref. A malformed commit has none, so one node cannot hide the others."""
    mail: dict[str, Files] = {}
    for ref, commit in refs.items():
        name = ref.removeprefix("refs/gitmesh/")
        try:
            mail[name] = read(commit, size_limits.FILE)
        except MalformedCommitError:
            mail[name] = {}
    return mail


def fetch_into_cache(origin: Origin, state: RemoteState) -> PublishedMesh:
    """Add the mailbox to `state`, in the controller's locked cache instead of a clone. Raises `RepoError`."""
    cache = origin.cache
    mesh, head, record = state.mesh, state.head, state.record
    if head is None:
        raise RepoError("the mesh is not deployed yet")
    mailbox = origin.url if mesh.mailbox == mesh.origin else mesh.mailbox
    refs = fetch(cache, mailbox, ["refs/gitmesh/report/*", "refs/gitmesh/sealed/*"], access=origin.access)
    with commit_reader(cache) as read:
        mail = _read_mailbox(read, refs)
    checkout = Checkout(
        folder=cache,
        files=state.tree.files,
        commit=state.commit,
        mesh=mesh,
        refused=state.refused,
        record=record,
        where="",
    )
    return PublishedMesh(
        checkout=checkout,
        branch=state.seen.files,
        head=head,
        record=record,
        main=state.commit,
        mail=mail,
        now=origin.now,
        history=partial(read_missed, cache, state.seen.commit) if state.seen.commit else None,
    )


def fetch_remarks(checkout: Checkout) -> list[str]:
    """Return the remarks in verified reports. Raises `CommandError`, `VerificationError` and `RepoError`."""
    published = fetch_verified(checkout, None)
    return [remark for each in published.reports(published.nodes()).values() for remark in each.remarks or ()]


def reported_transfers(published: PublishedMesh) -> ReportedTransfers:
    reports = {node: published.last_report(node) for node in published.nodes()}
    return {node: each.transfers or {} for node, each in reports.items() if each}


def reported_outcomes(published: PublishedMesh) -> list[Mapping[str, Sequence[ConfigOutcome]]]:
    reports = (published.last_report(node) for node in published.nodes())
    return [each.outcomes or {} for each in reports if each]
