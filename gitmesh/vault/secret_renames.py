"""Keep secrets with their application when it is moved or renamed (G8, D5).

A secret's id, such as `gitea@athens.key`, gives its current location. Its permanent identity, such as
`gitea_athens.key`, combines the application's identity and the requirement's first name. If the approval
gives an identity a new id, the values move to that id. An unassigned secret is kept until its data and its
backups are purged, except for a login, which its provider removes permanently.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.removed_backups import has_backups
from gitmesh.core.model.backup import PASSWORD_PREFIX, RemovedState, is_borrowed_password
from gitmesh.core.model.identity import make_identity
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.record import Orphan, Record
from gitmesh.core.model.rotation import Phase, Slot
from gitmesh.trust.vault_index import NextValue, encode_version
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.state import SecretState, VaultState
from gitmesh.vault.store import ORPHANED, Store, StoredValue

T = TypeVar("T")


class SecretRenames(Struct, frozen=True):
    """The vault `state` with current secret ids, and the approved secrets' `identities` by id.

    `renamed` maps old ids to new ids, and `actions` describes the renames.
    """

    state: VaultState
    identities: Mapping[str, str]
    renamed: Mapping[str, str]
    actions: tuple[str, ...]


def follow_secret_renames(
    approved_secrets: ApprovedSecrets, store: Store, state: VaultState
) -> SecretRenames:
    """Move the values in `store` to the ids that they have in `approved_secrets`.

    A value is copied, then recorded in the state, then deleted from its old location, so an interrupted run
    loses nothing and the next run repeats the move. Raises `SopsReadError`, `SopsEncryptError`,
    `UnstorableValueError` and `OSError`.
    """
    secrets = _backfill_identities(approved_secrets, state.secrets)
    identities = _approved_identities(
        approved_secrets, {id_: str(each.identity) for id_, each in secrets.items()}
    )
    leaving = {id_: each for id_, each in secrets.items() if identities.get(id_) != each.identity}
    state = _orphan_secrets(
        approved_secrets, store, replace(state, secrets=secrets), leaving, set(identities.values())
    )
    coming = {id_: each for id_, each in identities.items() if id_ not in state.secrets}
    state, old_ids = _adopt_orphans(approved_secrets, store, state, coming, leaving)
    orphaned = store.read(ORPHANED)
    if orphaned.keys() - state.orphans.keys():
        store.write(ORPHANED, {each: slots for each, slots in orphaned.items() if each in state.orphans})
    renamed = {old: new for new, old in old_ids.items() if old != new}
    messages = tuple(f"the vault renamed {old} to {new}" for old, new in sorted(renamed.items()))
    return SecretRenames(state, identities, renamed, messages)


# --- from one id to another ----------------------------------------------------------------------------


def _orphan_secrets(
    approved_secrets: ApprovedSecrets,
    store: Store,
    state: VaultState,
    leaving: Mapping[str, SecretState],
    wanted: Collection[str],
) -> VaultState:
    """Move the `leaving` secrets to the orphan file, then save and return the new state.

    Purged and retired orphans are dropped, unless their identity is `wanted` under a new id.
    """
    orphans, left = dict(state.orphans), dict(state.left)
    for id_, each in leaving.items():
        last = each.rotation_state.current or each.rotation_state.next
        assert last is not None
        left[id_] = NextValue(last.slot, each.version)
        before = (was for was in each.was or () if was != id_)
        orphans[str(each.identity)] = each if is_borrowed_password(id_) else replace(each, was=(*before, id_))
    orphans = _mark_purging(approved_secrets.record, orphans)
    purged = set(_unneeded_identities(approved_secrets.record, orphans))
    orphans = {
        identity: each
        for identity, each in orphans.items()
        if identity in wanted or not (identity in purged or _is_retired(each))
    }
    if leaving or orphans != state.orphans:
        orphaned = store.read(ORPHANED)
        for node, ids in _group_by_node(leaving).items():
            entries = store.read(node)
            orphaned |= {str(leaving[id_].identity): entries[id_] for id_ in ids if id_ in entries}
        store.write(ORPHANED, {each: slots for each, slots in orphaned.items() if each in orphans})
        stay = {id_: each for id_, each in state.secrets.items() if id_ not in leaving}
        state = replace(state, secrets=stay, orphans=orphans, left=left)
        store.write_state(state.to_json())
    return state


def _is_retired(secret: SecretState) -> bool:
    """Return whether an unassigned secret can be discarded: a hash, or a login that no data depends on.

    A hash can be recomputed, and a login is removed by its provider.
    """
    hashed = str(secret.identity).count(".") > 1
    return hashed or (not secret.fixed and (secret.by or secret.login) is not None)


def _mark_purging(record: Record, orphans: Mapping[str, SecretState]) -> dict[str, SecretState]:
    """Return `orphans` with `going` set if their data is being purged, so they are dropped after the data."""
    kept = _orphan_owners(record.orphans.values())
    purging_owners = _orphan_owners(record.purging.values())
    return {
        identity: replace(each, going=True)
        if _past_owners(each) & purging_owners
        else replace(each, going=None)
        if _past_owners(each) & kept
        else each
        for identity, each in orphans.items()
    }


def _unneeded_identities(record: Record, orphans: Mapping[str, SecretState]) -> Iterator[str]:
    """Yield the identities of orphaned secrets that neither data nor a restore point depends on."""
    without_data = set(_purged_identities(record, orphans))
    for identity in orphans:
        application = identity.partition(".")[0]
        is_purged = record.removed_backups.get(application) is RemovedState.PURGED
        is_unused = identity in without_data or (is_purged and _opens_backups(identity))
        if is_unused and not has_backups(record, application):
            yield identity


def _opens_backups(identity: str) -> bool:
    return identity.partition(".")[2].startswith(PASSWORD_PREFIX)


def _purged_identities(record: Record, orphans: Mapping[str, SecretState]) -> Iterator[str]:
    """Yield the identities of orphaned secrets whose data has been completely purged.

    A purge can be withdrawn until nodes confirm it, so the key is deleted last.
    """
    assigned = {each.as_ for each in record.assignments.values()}
    left = (*record.orphans.values(), *record.purging.values())
    owners = _orphan_owners(each for each in left if not each.gone)
    # 0.1.0 recorded no identity for a directory, so it may belong to any assignment of its module.
    unknown = tuple(f"{each.assignment.partition('@')[0]}@" for each in left if not (each.gone or each.as_))
    for identity, each in orphans.items():
        needed = any(
            name in assigned or name in owners or name.startswith(unknown) for name in _past_owners(each)
        )
        if (each.going or each.disposable) and not needed:
            yield identity


def _orphan_owners(orphans: Iterable[Orphan]) -> set[str]:
    """Return the orphans' assignment ids and identities. Only the latter survive a node rename."""
    return {name for each in orphans for name in (each.assignment, each.as_)}


def _past_owners(secret: SecretState) -> set[str]:
    """Return the secret's former assignments and its application's identity."""
    return {name.partition(".")[0] for name in (*(secret.was or ()), str(secret.identity))}


def _adopt_orphans(
    approved_secrets: ApprovedSecrets,
    store: Store,
    state: VaultState,
    coming: Mapping[str, str],
    leaving: Collection[str],
) -> tuple[VaultState, dict[str, str]]:
    """Give orphaned values to the new ids in `coming`. Return the saved state and each id's previous id."""
    found = _match_orphans(approved_secrets, state, coming)
    if not found:
        return state, {}
    orphaned, secrets, old_ids = store.read(ORPHANED), dict(state.secrets), {}
    for node, ids in _group_by_node(found).items():
        entries = store.read(node)
        for id_ in ids:
            each = state.orphans[found[id_]]
            old_ids[id_] = (each.was or (id_,))[-1]
            if each.by is not None and old_ids[id_] not in leaving:
                # The provider has removed this login and must set it again before consumers use it.
                value = encode_version(each.rotation_state.current or each.rotation_state.next)
                each = replace(each, phase=Phase.ENSURE, current=None, next=value)
            left = state.left.get(id_)
            if left and _is_returning_lead(approved_secrets.record, id_, each):
                # Its last version is still the same value, and a new number would restart every copy.
                left = NextValue(left.slot, left.version - 1)
            each, entries[id_] = _renumber_above(each, orphaned.get(found[id_], {}), left)
            secrets[id_] = replace(each, identity=coming[id_], going=None)
        store.write(node, {id_: slots for id_, slots in entries.items() if slots})
    reclaimed = set(coming.values())
    state = replace(
        state,
        secrets=secrets,
        orphans={identity: each for identity, each in state.orphans.items() if identity not in reclaimed},
        left={id_: each for id_, each in state.left.items() if id_ not in secrets},
        taken={**state.taken, **_rekey_entries(state.taken, old_ids)},
        revealed={**state.revealed, **_rekey_entries(state.revealed, old_ids)},
    )
    store.write_state(state.to_json())
    return state, old_ids


def _is_returning_lead(record: Record, id_: str, secret: SecretState) -> bool:
    """Return whether the secret gets an id again that it had while a replicated service's lead was there."""
    return bool(record.of(assignment_of(id_)).first_lead) and id_ in (secret.was or ())


def _match_orphans(
    approved_secrets: ApprovedSecrets, state: VaultState, coming: Mapping[str, str]
) -> dict[str, str]:
    """Map each id in `coming` to the orphaned identity whose values it inherits, if any.

    That is its own identity or, if an application returns under a new identity and adopts old data, the
    orphan that previously had the same id.
    """
    assigned = {each.as_ for each in approved_secrets.record.assignments.values()}
    claimed, data = set(coming.values()), dict[str, str]()
    without_data = set(_purged_identities(approved_secrets.record, state.orphans))
    for identity, each in state.orphans.items():
        if identity in without_data or _opens_backups(identity):
            continue  # kept only for the backups of its own identity (C3)
        if identity not in claimed and each.by is None and identity.partition(".")[0] not in assigned:
            data |= dict.fromkeys(each.was or (), identity)
    known_states = [
        *state.secrets.values(),
        *(state.orphans[each] for each in claimed & state.orphans.keys()),
    ]
    for each in known_states:  # these secrets moved on together with all their data
        for id_ in each.was or ():
            data.pop(id_, None)
    found = {id_: key for id_, key in coming.items() if key in state.orphans}
    own = {id_ for id_ in coming.keys() - found.keys() if approved_secrets.secrets[id_].applier is None}
    return found | {id_: data[id_] for id_ in own & data.keys()}


def _renumber_above(
    secret: SecretState, slots: Mapping[Slot, StoredValue], left: NextValue | None
) -> tuple[SecretState, dict[Slot, StoredValue]]:
    """Shift a secret's versions above those its id used before: to a node, a version identifies a value."""
    state = secret.rotation_state
    least = min(each.version for each in (state.current, state.next) if each is not None)
    offset = 0 if left is None else max(0, left.version + 1 - least)
    if not offset:
        return secret, dict(slots)
    current, following = (
        None if each is None else NextValue(each.slot, each.version + offset)
        for each in (state.current, state.next)
    )
    secret = replace(secret, version=secret.version + offset, current=current, next=following)
    return secret, {
        slot: replace(stored_value, version=stored_value.version + offset)
        for slot, stored_value in slots.items()
    }


def _group_by_node(ids: Iterable[str]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for id_ in sorted(ids):
        found.setdefault(node_of(id_), []).append(id_)
    return found


def _rekey_entries(entries: Mapping[str, T], old_ids: Mapping[str, str]) -> dict[str, T]:
    """Return the entries of renamed secrets under their new ids. `old_ids` maps new ids to old ones."""
    return {new: entries[old] for new, old in old_ids.items() if old in entries}


# --- secret identities ---------------------------------------------------------------------------------


def _approved_identities(approved_secrets: ApprovedSecrets, stored: Mapping[str, str]) -> dict[str, str]:
    """Return each approved secret's identity by id, given the identities of the `stored` secrets."""
    identities = {_without_hash_field(id_): _without_hash_field(each) for id_, each in stored.items()}
    taken, found = set(identities.values()), {}
    for id_, approved in approved_secrets.secrets.items():
        requirement = _without_hash_field(id_)
        known, before = approved_secrets.record.known_as(requirement), identities.get(requirement, "")
        renamed = requirement.rpartition(".")[2] in approved_secrets.record.of(approved.assignment).was
        if renamed and known not in taken and before.partition(".")[0] == known.partition(".")[0]:
            # The renamed requirement already has its own value, which the application now uses.
            known = before
        found[id_] = known + id_.removeprefix(requirement)
    return found


def _without_hash_field(name: str) -> str:
    """Return a secret id or identity without the trailing field that marks a hash."""
    return ".".join(name.split(".")[:2])


def _backfill_identities(
    approved_secrets: ApprovedSecrets, secrets: Mapping[str, SecretState]
) -> dict[str, SecretState]:
    """Return `secrets` with identities added to the entries that gitmesh 0.1.0 stored without one.

    That release kept entries from both before and after a move. The approved entry, or else the newest, gets
    the application's identity. The other uses its id as identity, because the data may depend on it.
    """
    found = {id_: each for id_, each in secrets.items() if each.identity is not None}
    if len(found) == len(secrets):
        return found
    current = _approved_identities(approved_secrets, {id_: str(each.identity) for id_, each in found.items()})
    given, applications = {str(each.identity) for each in found.values()}, _infer_app_identities(secrets)
    unidentified = [(id_, each) for id_, each in secrets.items() if each.identity is None]
    for id_, each in sorted(unidentified, key=lambda item: (item[0] not in current, -(item[1].since or 0))):
        assignment, _, rest = id_.partition(".")
        identity = current.get(id_, f"{applications[assignment]}.{rest}")
        found[id_] = replace(each, identity=id_ if identity in given else identity)
        given.add(identity)
    return found


def _infer_app_identities(secrets: Mapping[str, SecretState]) -> dict[str, str]:
    """Infer each assignment's identity from its login names, which start with the identity."""
    logins: dict[str, set[str]] = {assignment_of(id_): set() for id_ in secrets}
    for id_, each in secrets.items():
        if each.login is not None:
            logins[assignment_of(id_)].add(each.login.removesuffix("_a"))
    found = {}
    for assignment, names in logins.items():
        minted = make_identity(*assignment.split("@"))
        kept = not any(f"{each}_".startswith(f"{minted}_") for each in names)
        found[assignment] = min(names, key=len) if names and kept else minted
    return found
