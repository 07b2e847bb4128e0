"""What the approval that stands orders of the vault: whose keys, which secrets, how made, who receives them.

Nothing else tells the vault what to do: each slice is held against the approval's digests, and
where the store is says the approved declaration of the vault's own node.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import DecodeError, decode_document
from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import Record
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.transport import Access, fetch, up_to_date_refs
from gitmesh.trust import canonical
from gitmesh.trust.counters import Counters
from gitmesh.trust.documents import WHOLE_REF, NodeState, SecretRole, Slice, SliceSecret, VaultRole
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import raw_sign
from gitmesh.trust.root import TrustedRoot, open_root
from gitmesh.trust.verify import Bundle, Head, open_record, open_slices, verify_head, walk_roots


class ApprovedSecrets(Struct, frozen=True):
    """One approval, as the vault reads it. `secrets` are all of the mesh, and `record` says whose they are;
    `handed` the files of operators on the deploy branch, by name, held against no digest yet; `signers` the
    raw signing keys of this vault and of those before it, which say what nodes may have seen."""

    head: Head
    slices: Mapping[str, Slice]
    secrets: Mapping[str, SliceSecret]
    record: Record
    handed: Mapping[str, bytes]
    signers: tuple[bytes, ...]

    @property
    def mesh(self) -> str:
        """The mesh's id."""
        return self.head.trusted.root.mesh

    @property
    def vault(self) -> VaultRole:
        """The vault as the newest root has it."""
        return self.head.trusted.root.roles.vault

    def readers(self) -> dict[str, Slice]:
        """The slices of the nodes that may have something sealed to them, by name: a revoked one may not."""
        return {node: of for node, of in sorted(self.slices.items()) if of.state is not NodeState.REVOKED}

    def roles(self, secret: str, node: str) -> tuple[SecretRole, ...]:
        """What `node` does with a secret; nothing where the approval does not give it to that node."""
        return tuple(each.role for each in self.secrets[secret].recipients or () if each.node == node)

    def appliers(self, secret: str) -> tuple[str, ...]:
        """The nodes that set a secret at its backend, or have it issued there."""
        found = self.secrets[secret].recipients or ()
        return tuple(each.node for each in found if each.role is SecretRole.APPLY)


def fetch_approved_secrets(cache: Path, origin: str, access: Access | None, listed: str | None) -> str:
    """The deploy branch's commit, fetched into `cache` unless that has the one which origin has just
    `listed`. Raises `VerificationError` where there is none, `RepoError`."""
    known = {} if listed is None else up_to_date_refs(cache, {WHOLE_REF: listed})
    commit = (known or fetch(cache, origin, [WHOLE_REF], access=access)).get(WHOLE_REF)
    if commit is None:
        raise VerificationError(VerificationReason.MISSING, f"{WHOLE_REF} is not on origin")
    return commit


def read_approved_secrets(
    cache: Path, commit: str, head: Head, roots: Mapping[int, bytes]
) -> ApprovedSecrets | None:
    """The orders in the deploy branch's `commit`; None where the approval does not name the vault's node.

    Raises `VerificationError` where that is not the deploy that `head` verified, and `RepoError`.
    """
    files = read_files(cache, commit, size_limits.RECORD)
    slices = open_slices(files, head.approval)
    mine = slices.get(head.trusted.root.roles.vault.node)
    if mine is None:
        return None
    record = confirm_provider_moves(
        open_record(head.approval, files.get("record.json")), head.deploy.confirmed or ()
    )
    return ApprovedSecrets(
        head=head,
        slices=slices,
        secrets=mine.secrets,
        record=record,
        handed=_handed(files),
        signers=vault_signers(roots, head.trusted),
    )


def is_later_deploy(cache: Path, commit: str, head: Head, now: int) -> bool:
    """Whether the deploy branch's `commit` has a valid deploy that follows `head`. Raises `RepoError`."""
    bundle = Bundle.from_files(read_files(cache, commit, size_limits.RECORD))
    try:
        found = verify_head(bundle, head.trusted, head.counters, now)
    except VerificationError:
        return False
    return found.deploy.seq > head.deploy.seq


def _handed(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {
        path.removeprefix("handed/").removesuffix(".yaml"): blob
        for path, blob in files.items()
        if path.startswith("handed/") and path.endswith(".yaml")
    }


def all_roots(roots: Mapping[int, bytes], newest: TrustedRoot) -> tuple[TrustedRoot, ...]:
    """Every root that a mesh had, by the `roots` that lead to its `newest` one, which comes first; where they
    don't lead there, that one alone."""
    try:
        first = open_root(roots[1])
        reached, _, after = walk_roots(first, roots, Counters(root_version=1))
    except (KeyError, VerificationError):
        return (newest,)
    return tuple(reversed([first, *after])) if reached.digest == newest.digest else (newest,)


def vault_signers(roots: Mapping[int, bytes], newest: TrustedRoot) -> tuple[bytes, ...]:
    """The raw signing keys of every vault that a mesh had, the newest first."""
    keys = dict.fromkeys(each.root.roles.vault.sign for each in all_roots(roots, newest))
    return tuple(raw_sign(each) for each in keys)


def store_location(root_folder: Path, files: Mapping[str, bytes]) -> Path | None:
    """Where the declaration in `files`, the vault's own node's, places the vault's store."""
    return store_places(root_folder, files)[0]


def store_places(root_folder: Path, files: Mapping[str, bytes]) -> tuple[Path | None, Path | None]:
    """That place, and the one on the same node that the store is moving from."""
    try:
        value = canonical.decode(files.get("declaration.json", b""), size_limits.DECLARATION)
        declaration = decode_document(Declaration, value, "declaration")
    except (canonical.NotCanonicalError, DecodeError):
        return None, None
    for id_, spec in declaration.assignments.items():
        for provision in spec.provides.values():
            if provision.adapter == "vault" and provision.location is not None:
                origins = {each.location: each.moving for each in spec.directories.values()}
                old, node = origins.get(provision.location), node_of(id_)
                left = root_folder / old.location.lstrip("/") if old and old.node == node else None
                return root_folder / provision.location.lstrip("/"), left
    return None, None


def roots_of(files: Mapping[str, bytes]) -> Mapping[int, bytes]:
    """The roots among fetched files, by version."""
    return Bundle.from_files(files).roots
