"""Verify and decrypt a node's fetched or stored documents, ready for filling."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import cache, partial
from typing import TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration, SecretSpec
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.revision import secret_version
from gitmesh.core.model.rotation import Phase, SecretVersion, first_login, provider_versions, reader_version
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.node.state import KnownKey
from gitmesh.repo.conversions.deployments import may_lack_markers
from gitmesh.trust.counters import Counters
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.documents import SealedHeader, sealed_name
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SealingKey, raw_signing_key
from gitmesh.trust.parts import join_document
from gitmesh.trust.root import TrustedRoot
from gitmesh.trust.seal import open_sealed
from gitmesh.trust.secret import Secret
from gitmesh.trust.vault_index import (
    INDEX,
    INDEX_PARTS,
    IndexSecret,
    KeyOrigin,
    VaultIndex,
    index_parts,
    rotation_state_of,
)
from gitmesh.trust.verify import (
    MAX_MAILBOX_DOCUMENT,
    Bundle,
    OwnKeys,
    VerifiedBundle,
    accept_answers,
    expected_header,
    running_versions,
    verify,
    verify_answers,
    verify_index,
)
from gitmesh.trust.witness import is_bound_to_data

_DISPUTED = "disputed.txt"
"""A file stored with the bundle while the vault is behind this node. It lists the data-bound secrets for
which the vault had a different value; a higher version does not end the dispute."""
_RETAINED_PREFIX = "left/"
"""The prefix of stored data-bound secrets whose assignment left the node (`left/<version>.<slot>.<secret>`).
They are never delivered, and only reveal whether the vault has lost them."""
_VAULT_RECOVERY_HINT = (
    "the node keeps its current secrets; if the vault was restored, run on its node: gitmesh vault recover "
    "(see `gitmesh help recover-vault recover-newer-secrets`)"
)
_CONTROLLER_FILES = ("approval.json", "deploy.json", "shard.json", "slice.json", "declaration.json")
_Read = TypeVar("_Read")


class HeldSecret(Struct, frozen=True):
    """A node's copy of a secret: the highest `version` seen, the `values` (the readers' value first) and, for
    a key, when it was generated (`made`)."""

    version: int
    values: tuple[SecretValue, ...] = ()
    made: int | None = None


class OpenedBundle(Struct, frozen=True):
    """A verified bundle with its decrypted secrets and provider answers.

    - `values`: the values that services may read now.
    - `applying`: the value of each secret that provisioners must set and confirm.
    - `refused`: (source, reason) for each rejected document; `files` has the accepted documents.
    - `renewed`: whether the node's newest key decrypts every sealed value.
    - `held`: the secrets to send back to a vault that is behind this node.
    - `keys`: the origin of each key in `values`.
    - `untried`: the first logins that belong in `values` once a sign-in works (`host.pull.first_logins`).
    - `called_versions`: the version that runs, of each copy that a service on this node calls.
    """

    verified: VerifiedBundle
    declaration: Declaration
    counters: Counters
    values: Values
    applying: Mapping[str, SecretValue]
    refused: tuple[tuple[str, str], ...] = ()
    files: Mapping[str, bytes] = field(default_factory=dict)
    renewed: bool = False
    held: Mapping[str, HeldSecret] = field(default_factory=dict)
    keys: Mapping[str, KeyOrigin] = field(default_factory=dict)
    untried: Mapping[str, SecretValue] = field(default_factory=dict)
    called_versions: Mapping[str, int] = field(default_factory=dict)


def answers_file(node: str) -> str:
    """Return the path of `node`'s answers within a consumer's bundle."""
    return f"answers/{node}.json"


def open_bundle(
    files: Mapping[str, bytes],
    trusted: TrustedRoot,
    counters: Counters,
    *,
    keys: OwnKeys,
    node: str,
    seal: SealingKey,
    now: int,
    kept: Mapping[str, bytes] | None = None,
    earlier: SealingKey | None = None,
    known: Mapping[str, KnownKey] | None = None,
) -> OpenedBundle:
    """Verify and decrypt `files`. Raises `VerificationError` if the declaration fails verification.

    An invalid index, sealed value or answer is reported and affects nothing else (G9). The copy `kept` from
    the last pull replaces it if still valid, so corrupting a document cannot withdraw a value. During key
    renewal, `earlier` decrypts values sealed for the previous epoch.

    The vault's documents are rejected together if they conflict with `kept` or with `known` keys (S49).
    """
    verified = verify(Bundle.from_files(files), trusted, counters, node=node, keys=keys, now=now)
    declaration, kept = read_declaration(verified.declaration, verified.parts), kept or {}
    unseal = cache(open_sealed)  # the fetched and stored bundles share most of their values

    def open_ignoring_counters(written: Mapping[str, bytes]) -> _OpenedSecrets:
        """Decrypt the vault's documents in `written` without checking their sequence numbers."""
        unseen = replace(verified, counters=Counters(root_version=verified.counters.root_version))
        return _BundleOpener(
            without_vault(files) | only_vault(written), {}, unseen, declaration, unseal
        ).open(seal, earlier)

    opener = _BundleOpener(files, kept, verified, declaration, unseal)
    opened = opener.open(seal, earlier)
    known = known or {}
    retained = _retained_secrets(kept or files, declaration)
    retained_secrets = opener.open_retained(retained, seal, earlier)
    held_secrets = (
        {} if _read_disputed(files) is None else replace(opened, all=retained_secrets | opened.all).held()
    )
    if kept and (retained_secrets or opener.refused or not only_vault(kept).items() <= files.items()):
        stored, offered, before = (
            open_ignoring_counters(kept),
            open_ignoring_counters(files),
            _read_disputed(kept),
        )
        stored = replace(stored, all=retained_secrets | stored.all)
        conflicts = _conflicting_secrets(
            declaration, stored, offered, [*(before or ()), *offered.lost_keys(known)]
        )
        if conflicts or opener.behind or (before is not None and offered.index is None):
            reasons = [why for source, why in opener.refused if source == "vault"]
            reasons += [f"the vault has a different value, or no value, for {', '.join(conflicts)}"] * bool(
                conflicts
            )
            opener.fall_back_to(stored, f"{'; '.join(reasons)}; {_VAULT_RECOVERY_HINT}")
            lasting = (each for each in conflicts if _is_data_bound(declaration.secrets[each]))
            opener.used[_DISPUTED] = "\n".join(lasting).encode()
            opened, held_secrets = stored, offered.regressed_versions(verified.counters) | stored.held()
    opener.used |= {
        path: blob for path, blob in retained.items() if _parse_retained_path(path)[0] not in opened.reading
    }
    values = Values(opened.reading, opener.answers(), may_lack_markers(verified.deploy.formats))
    refused = tuple(dict.fromkeys(opener.refused))
    made = {each.secret: each.made for each in known.values()}
    renewed = opener.renewed and (opened.index is not None or not declaration.secrets)
    return OpenedBundle(
        verified=verified,
        declaration=declaration,
        counters=opener.counters,
        values=values,
        applying=opened.applying,
        refused=refused,
        files=opener.used,
        renewed=renewed,
        held={secret: replace(each, made=made.get(secret)) for secret, each in held_secrets.items()},
        keys=opened.keys(),
        untried=opened.untried,
        called_versions=opener.called_versions,
    )


class _OpenedSecrets(Struct):
    """Decrypted values by secret id: those for readers, those for provisioners, and `all` of them. `files`
    holds the index and sealed documents."""

    index: VaultIndex | None = None
    reading: dict[str, SecretValue] = field(default_factory=dict)
    applying: dict[str, SecretValue] = field(default_factory=dict)
    all: dict[str, tuple[SecretValue, ...]] = field(default_factory=dict)
    files: Mapping[str, bytes] = field(default_factory=dict)
    untried: dict[str, SecretValue] = field(default_factory=dict)

    def held(self) -> dict[str, HeldSecret]:
        """Return each secret's values and highest version, for vault recovery."""
        return {
            secret: HeldSecret(max(each.version for each in values), values)
            for secret, values in self.all.items()
        }

    def keys(self) -> dict[str, KeyOrigin]:
        """Return the identity and generation time of each data-bound secret (key), by secret id."""
        named = {} if self.index is None else self.index.secrets
        return {id_: each.key for id_, each in named.items() if each.key and id_ in self.reading}

    def lost_keys(self, known: Mapping[str, KnownKey]) -> list[str]:
        """Return the ids of data-bound secrets that the vault regenerated after losing their value."""
        known_keys = ((id_, key, known.get(key.identity)) for id_, key in self.keys().items())
        return [
            id_ for id_, key, was in known_keys if was and was.secret == id_ and not key.follows(was.made)
        ]

    def regressed_versions(self, counters: Counters) -> dict[str, HeldSecret]:
        """Return the highest version seen of each secret for which the index has a lower version."""
        named = {} if self.index is None else self.index.secrets
        seen = counters.secrets
        return {id_: HeldSecret(seen[id_]) for id_, each in named.items() if each.version < seen.get(id_, 0)}


def _retained_secrets(kept: Mapping[str, bytes], declaration: Declaration) -> dict[str, bytes]:
    """Return the sealed data-bound secrets in `kept` that no service uses, by storage path.

    They survive a purge, because other data, such as a remote database, may still need them.
    """
    retained = {path: blob for path, blob in kept.items() if path.startswith(_RETAINED_PREFIX)}
    names = {sealed_name(secret, slot) for secret in declaration.secrets for slot in "ab"}
    if any(path.count("/") == 1 for path in only_vault(kept).keys() - names):  # values, not the index
        with suppress(VerificationError, KeyError):
            # The index was verified when stored, and each value is verified again when decrypted.
            index = read_unverified(kept[INDEX], DocumentKind.VAULT_INDEX, MAX_MAILBOX_DOCUMENT).payload
            named = join_document(INDEX_PARTS, index, kept)["secrets"]
            for secret, spec in read_declaration(kept["declaration.json"], kept).secrets.items():
                if secret not in declaration.secrets and _is_data_bound(spec) and secret in named:
                    slot, version = named[secret]["slot"], named[secret]["version"]
                    if blob := kept.get(sealed_name(secret, slot)):
                        retained[f"{_RETAINED_PREFIX}{version}.{slot}.{secret}"] = blob
    return retained


def _parse_retained_path(path: str) -> tuple[str, SecretVersion]:
    """Return the secret id and version encoded in a retained secret's path."""
    version, slot, secret = path.removeprefix(_RETAINED_PREFIX).split(".", 2)
    return secret, SecretVersion("b" if slot == "b" else "a", int(version))


def _read_disputed(files: Mapping[str, bytes]) -> list[str] | None:
    """Return the disputed secret ids, or None if the vault is not behind this node."""
    return files[_DISPUTED].decode(errors="replace").split() if _DISPUTED in files else None


def _is_data_bound(spec: SecretSpec) -> bool:
    """Return whether lasting data depends on the secret's value, as with an encryption key."""
    return is_bound_to_data(spec.takes, spec.by) and not spec.disposable


def _conflicting_secrets(
    declaration: Declaration, stored: _OpenedSecrets, offered: _OpenedSecrets, disputed: Collection[str]
) -> list[str]:
    """Return the ids of secrets whose `offered` values cannot be successors of the `stored` values.

    A conflict is a different value for the same version or, for a data-bound secret, an older or missing
    value. A `disputed` secret conflicts until the vault has this node's value.
    """
    found = []
    for secret, have in stored.all.items():
        spec, offered_values = declaration.secrets[secret], offered.all.get(secret, ())
        conflicts = any(
            one.version == each.version and one.value != each.value for one in have for each in offered_values
        )
        if _is_data_bound(spec) and not any(
            one.value == each.value for one in have for each in offered_values
        ):
            older = any(each.version < have[0].version for each in offered_values)
            # A login is legitimately missing until its new provider has set it.
            lacks = spec.by is None and offered.index is not None and secret not in offered.index.secrets
            conflicts = conflicts or older or (lacks and secret in stored.reading) or secret in disputed
        if conflicts:
            found.append(secret)
    return found


class _BundleOpener:
    """A verifier for a bundle's vault documents and answers.

    `used` collects the accepted documents to store. `behind` is set if the vault's index is older than one
    that this node has seen.
    """

    def __init__(
        self,
        files: Mapping[str, bytes],
        kept: Mapping[str, bytes],
        verified: VerifiedBundle,
        declaration: Declaration,
        unseal: Callable[[bytes, SealedHeader, SealingKey, bytes], Secret],
    ) -> None:
        self._open_sealed = unseal
        self.verified = verified
        self.declaration = declaration
        self.counters = verified.counters
        self.refused: list[tuple[str, str]] = []
        self.used = {path: files[path] for path in (*_CONTROLLER_FILES, *verified.parts)}
        self.renewed = True
        self.behind = False
        self.called_versions: dict[str, int] = {}
        self._files = files
        self._kept = kept

    def _read_with_fallback(self, path: str, source: str, read: Callable[[bytes], _Read]) -> _Read | None:
        """Verify a document with `read`, or else its stored copy; record the outcome. None if both fail."""
        for files in (self._files, self._kept):
            try:
                if path not in files:
                    raise VerificationError(
                        VerificationReason.MISSING, f"{path}: missing because the fetch was incomplete"
                    )
                found = read(files[path])
            except VerificationError as error:
                if files is self._files:
                    self.refused.append((source, error.message))
                    self.behind |= path == INDEX and error.why in (
                        VerificationReason.ROLLBACK,
                        VerificationReason.EQUIVOCATION,
                    )
            else:
                self.used[path] = files[path]
                return found
        return None

    def open(self, seal: SealingKey, earlier: SealingKey | None) -> _OpenedSecrets:
        """Verify the vault's index and decrypt every value that this node needs."""
        index = self._verify_index()
        opened = _OpenedSecrets() if index is None else self._open_all(index, seal, earlier)
        return replace(opened, index=index, files=only_vault(self.used))

    def open_retained(
        self, retained: Mapping[str, bytes], seal: SealingKey, earlier: SealingKey | None
    ) -> dict[str, tuple[SecretValue, ...]]:
        """Decrypt the retained secrets that are approved for this node again, by secret id."""
        vault, renewed = raw_signing_key(self.verified.trusted.root.roles.vault.sign), self.renewed
        found: dict[str, tuple[SecretValue, ...]] = {}
        for path, blob in retained.items():
            secret, value = _parse_retained_path(path)
            if secret in self.declaration.secrets:
                with suppress(VerificationError):
                    plain = self._unseal(
                        blob, expected_header(self.verified, secret, value), seal, earlier, vault
                    )
                    found[secret] = (SecretValue(value.slot, value.version, plain),)
        self.renewed = renewed
        return found

    def fall_back_to(self, kept: _OpenedSecrets, why: str) -> None:
        """Discard the vault's new documents and counters, and use the `kept` documents instead."""
        self.counters, self.renewed = self.verified.counters, False
        self.used = without_vault(self.used) | dict(kept.files)
        self.refused = [("vault", why)]

    def _verify_index(self) -> VaultIndex | None:
        """Return the vault's index for this node, or None if there is no valid index.

        A restored vault writes no index for a node missing from its backup until that node needs a secret.
        """
        if INDEX not in self._files and (self.counters.vault.seq == 0 or not self.declaration.secrets):
            return None
        # The same index may be complete only in the stored bundle, so each attempt uses its own parts.
        sources, tried = (each for each in (self._files, self._kept) if INDEX in each), self._files

        def verify_with_parts(blob: bytes) -> tuple[VaultIndex, Counters]:
            nonlocal tried
            tried = next(sources)
            return verify_index(blob, self.verified, self.counters, tried)

        found = self._read_with_fallback(INDEX, "vault", verify_with_parts)
        if found is None:
            return None
        index, self.counters = found
        self.used |= index_parts(tried)
        if tried is not self._files:
            # Values sealed with a rejected index are rejected too.
            self._files = without_vault(self._files) | only_vault(self._kept)
        return index

    def _open_all(self, index: VaultIndex, seal: SealingKey, earlier: SealingKey | None) -> _OpenedSecrets:
        """Decrypt every secret that both the index and the declaration list."""
        vault = raw_signing_key(self.verified.trusted.root.roles.vault.sign)
        opened = _OpenedSecrets()

        def open_one(secret: str, value: SecretVersion) -> Secret | None:
            name = sealed_name(secret, value.slot)
            if name not in self._files and name not in self._kept:
                # Not sealed yet after a provider change. The consumer keeps running while it waits.
                self.renewed = False
                return None
            header = expected_header(self.verified, secret, value)
            opens = partial(self._unseal, header=header, seal=seal, earlier=earlier, vault=vault)
            found = self._read_with_fallback(name, secret, opens)
            self.renewed = self.renewed and found is not None
            return found

        for secret in sorted(self.declaration.secrets.keys() & index.secrets.keys()):
            try:
                self._open_secret(secret, index.secrets[secret], open_one, opened)
            except VerificationError as error:
                self.refused.append((secret, error.message))
        return opened

    def _open_secret(
        self,
        secret: str,
        entry: IndexSecret,
        open_one: Callable[[str, SecretVersion], Secret | None],
        opened: _OpenedSecrets,
    ) -> None:
        """Decrypt the versions of one secret that this node needs, and add them to `opened`."""
        spec, state = self.declaration.secrets[secret], rotation_state_of(secret, entry)
        reads, by = reader_version(state), entry.by or spec.by
        first = first_login(state)
        wanted = [reads or first]
        if _is_provisioned_here(spec):
            # The previous provider's value is never sealed to the new provider's node.
            wanted = [
                each for each in (reads, *provider_versions(state)) if each != state.current or by == spec.by
            ]
        found: dict[SecretVersion, SecretValue] = {}
        for value in dict.fromkeys(each for each in wanted if each is not None):
            to_be_issued = value == state.next and sealed_name(secret, value.slot) not in self._files
            if to_be_issued and _is_issued(self.declaration, secret):
                found[value] = SecretValue(value.slot, value.version, Secret(""), phase=state.phase)
                continue
            plain = open_one(secret, value)
            if plain is not None:
                works = by if value == state.current else spec.by
                found[value] = SecretValue(value.slot, value.version, plain, by=works, phase=state.phase)
        asked = self.verified.slice.secrets.get(secret)
        is_accepted = entry.accepted in (
            None,
            asked and secret_version(asked.generation, asked.handed_sha256),
        )
        if first in found and found[first].value.reveal():
            opened.untried[secret] = replace(found[first], by=by, is_outdated=not is_accepted)
            if not _is_provisioned_here(spec):
                return
        if real := tuple(each for each in found.values() if each.value.reveal()):
            opened.all[secret] = real
        if reads in found:
            is_outdated = not is_accepted or state.phase in (Phase.ENSURE, Phase.CHANGE)
            opened.reading[secret] = replace(found[reads], is_outdated=is_outdated)
        to_apply = [found[each] for each in provider_versions(state) if each in found]
        if to_apply:
            opened.applying[secret] = replace(to_apply[0], beside=to_apply[1] if to_apply[1:] else None)

    def _unseal(
        self, blob: bytes, header: SealedHeader, seal: SealingKey, earlier: SealingKey | None, vault: bytes
    ) -> Secret:
        """Decrypt a value with `seal`, or else with the `earlier` key, which marks renewal unfinished."""
        try:
            return self._open_sealed(blob, header, seal, vault)
        except VerificationError:
            if earlier is None:
                raise
            before = replace(header, node_epoch=header.node_epoch - 1)
            value = self._open_sealed(blob, before, earlier, vault)
            self.renewed = False
            return value

    def answers(self) -> dict[str, Mapping[str, Json]]:
        """Return the verified answers of the providers in the slice, by consumer requirement."""
        answers: dict[str, Mapping[str, Json]] = {}
        for source in sorted(self.verified.slice.answers_from):
            path = answers_file(source)
            if path not in self._files and source not in self.counters.answers:
                continue
            check = partial(verify_answers, verified=self.verified, from_node=source, counters=self.counters)
            found = self._read_with_fallback(path, source, check)
            if found is not None:
                document, self.counters = found
                expected = {to: spec for to, spec in self.declaration.answers.items() if spec.node == source}
                taken, errors = accept_answers(document, expected)
                answers |= taken
                self.called_versions |= running_versions(document)
                self.refused += [(source, error.message) for error in errors]
        return answers


def _is_issued(declaration: Declaration, secret: str) -> bool:
    """Return whether the backend of a provider on this node issues the secret (C5)."""
    return any(
        each.secret == secret and declaration.secrets[secret].field in each.answers
        for spec in declaration.assignments.values()
        for provision in spec.provides.values()
        for each in provision.consumers
    )


def _is_provisioned_here(spec: SecretSpec) -> bool:
    """Return whether a local provisioner sets the secret, for a consumer or its own administrator."""
    return spec.role.startswith("apply") or (spec.role == "own" and spec.takes == "apply")


def without_vault(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the documents except the vault's index and sealed values."""
    return {path: blob for path, blob in files.items() if path != INDEX and not path.startswith("sealed/")}


def only_vault(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return only the vault's index and sealed values."""
    return {path: blob for path, blob in files.items() if path == INDEX or path.startswith("sealed/")}
