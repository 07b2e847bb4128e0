"""The vault's instructions from the current approval: node keys, secrets and their recipients.

The vault takes no other instructions. Each slice is verified against the approval's digests, and the store's
location comes from the approved declaration of the vault's node.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model import size_limits
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import Record
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.transport import Access, fetch, up_to_date_refs
from gitmesh.trust.counters import Counters
from gitmesh.trust.declaration_bytes import read_declaration_index
from gitmesh.trust.documents import WHOLE_REF, NodeState, SecretRole, Slice, SliceSecret, VaultRole
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import raw_signing_key
from gitmesh.trust.root import TrustedRoot, open_root
from gitmesh.trust.verify import Bundle, Head, open_record, open_slices, verify_head, walk_roots


class ApprovedSecrets(Struct, frozen=True):
    """The vault's view of an approval: all `secrets` of the mesh, and the `record` of their owners.

    `handed` has the handed files on the deploy branch by name, not yet verified. `signers` has the raw
    signing keys of this and earlier vaults, whose indexes show which versions nodes may have seen.
    """

    head: Head
    slices: Mapping[str, Slice]
    secrets: Mapping[str, SliceSecret]
    record: Record
    handed: Mapping[str, bytes]
    signers: tuple[bytes, ...]

    @property
    def mesh(self) -> str:
        return self.head.trusted.root.mesh

    @property
    def vault(self) -> VaultRole:
        """Return the vault role in the newest trust root."""
        return self.head.trusted.root.roles.vault

    def readers(self) -> dict[str, Slice]:
        """Return the slices of the nodes that may receive secrets (all but revoked ones), by name."""
        return {node: of for node, of in sorted(self.slices.items()) if of.state is not NodeState.REVOKED}

    def roles(self, secret: str, node: str) -> tuple[SecretRole, ...]:
        """Return the node's roles for `secret`. Empty if the node is not an approved recipient."""
        return tuple(each.role for each in self.secrets[secret].recipients or () if each.node == node)

    def appliers(self, secret: str) -> tuple[str, ...]:
        """Return the nodes that set `secret` at its backend or have the backend issue it."""
        found = self.secrets[secret].recipients or ()
        return tuple(each.node for each in found if each.role is SecretRole.APPLY)


def fetch_deploy_commit(cache: Path, origin: str, access: Access | None, listed: str | None) -> str:
    """Return the deploy branch's commit, fetching unless `cache` has the commit that origin just `listed`.

    Raises `RepoError`, and `VerificationError` if origin has no deploy.
    """
    known = {} if listed is None else up_to_date_refs(cache, {WHOLE_REF: listed})
    commit = (known or fetch(cache, origin, [WHOLE_REF], access=access)).get(WHOLE_REF)
    if commit is None:
        raise VerificationError(VerificationReason.MISSING, f"{WHOLE_REF} is not on origin")
    return commit


def read_approved_secrets(
    cache: Path, commit: str, head: Head, roots: Mapping[int, bytes]
) -> ApprovedSecrets | None:
    """Read the approved secrets from a deploy `commit`. Return None if the vault's node is not approved.

    Raises `RepoError`, and `VerificationError` if the files do not match `head`.
    """
    files = read_files(cache, commit, size_limits.RECORD)
    slices = open_slices(files, head.approval)
    own_slice = slices.get(head.trusted.root.roles.vault.node)
    if own_slice is None:
        return None
    record = apply_confirmations(
        open_record(head.approval, files.get("record.json")), head.deploy.confirmed or ()
    )
    return ApprovedSecrets(
        head=head,
        slices=slices,
        secrets=own_slice.secrets,
        record=record,
        handed=_handed_files(files),
        signers=vault_signers(roots, head.trusted),
    )


def is_later_deploy(cache: Path, commit: str, head: Head, now: int) -> bool:
    """Return whether `commit` has a valid deploy newer than `head`. Raises `RepoError`."""
    bundle = Bundle.from_files(read_files(cache, commit, size_limits.RECORD))
    try:
        found = verify_head(bundle, head.trusted, head.counters, now)
    except VerificationError:
        return False
    return found.deploy.seq > head.deploy.seq


def _handed_files(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {
        path.removeprefix("handed/").removesuffix(".yaml"): blob
        for path, blob in files.items()
        if path.startswith("handed/") and path.endswith(".yaml")
    }


def all_roots(roots: Mapping[int, bytes], newest: TrustedRoot) -> tuple[TrustedRoot, ...]:
    """Return all trust roots, newest first, or only `newest` if `roots` are not a valid chain to it."""
    try:
        first = open_root(roots[1])
        reached, _, after = walk_roots(first, roots, Counters(root_version=1))
    except (KeyError, VerificationError):
        return (newest,)
    return tuple(reversed([first, *after])) if reached.digest == newest.digest else (newest,)


def vault_signers(roots: Mapping[int, bytes], newest: TrustedRoot) -> tuple[bytes, ...]:
    """Return the raw signing keys of all the mesh's past and present vaults, newest first."""
    keys = dict.fromkeys(each.root.roles.vault.sign for each in all_roots(roots, newest))
    return tuple(raw_signing_key(each) for each in keys)


def store_location(root_folder: Path, files: Mapping[str, bytes]) -> Path | None:
    """Return the store's path from the node's declaration in `files`, or None if it declares no vault."""
    return store_locations(root_folder, files)[0]


def store_locations(root_folder: Path, files: Mapping[str, bytes]) -> tuple[Path | None, Path | None]:
    """Return the store's declared path and the local path it is moving from. Either may be None."""
    try:
        declaration = read_declaration_index(files.get("declaration.json", b""))
    except VerificationError:
        return None, None
    for id_, spec in declaration.assignments.items():
        for provision in spec.provides.values():
            if provision.adapter == "vault" and provision.location is not None:
                origins = {each.location: each.moving for each in spec.directories.values()}
                old, node = origins.get(provision.location), node_of(id_)
                previous = root_folder / old.location.lstrip("/") if old and old.node == node else None
                return root_folder / provision.location.lstrip("/"), previous
    return None, None


def roots_of(files: Mapping[str, bytes]) -> Mapping[int, bytes]:
    """Return the trust root envelopes in `files`, by version."""
    return Bundle.from_files(files).roots
