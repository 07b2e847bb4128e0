"""What the vault made goes on with its application, wherever that stands and whatever it is called (G8, D5).

An id says where a secret is by now: `gitea@athens.key`. For ever it is known by the identity of its
application and the first name of its requirement: `gitea_athens.key`. Where the approval has that under
another id, its values go on there. What no assignment has any more is kept for the data that it was made for,
until that is purged; but for a login, which its provider removes, and which never comes back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.format_versions import FIRST, V0_2, can_read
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
    """The `state` in which every secret has the id of now, and by that the `identities` of the approval's.
    `renamed` says what each that changed its id is called now; `did` tells it in words."""

    state: VaultState
    identities: Mapping[str, str]
    renamed: Mapping[str, str]
    did: tuple[str, ...]


def follow_secret_renames(
    approved_secrets: ApprovedSecrets, store: Store, state: VaultState
) -> SecretRenames:
    """Let the values in `store` go on under the ids that `approved_secrets` have for them.

    A value is copied before the state says where it is, and taken away after that: a killed run loses none,
    and the next one does the same again. Raises `SopsReadError`, `SopsEncryptError`, `UnstorableValueError`
    and OSError.
    """
    secrets = _identified(approved_secrets, state.secrets)
    identities = _identities(approved_secrets, {id_: str(each.identity) for id_, each in secrets.items()})
    leaving = {id_: each for id_, each in secrets.items() if identities.get(id_) != each.identity}
    state = _leave(
        approved_secrets, store, replace(state, secrets=secrets), leaving, set(identities.values())
    )
    coming = {id_: each for id_, each in identities.items() if id_ not in state.secrets}
    state, came = _come(approved_secrets, store, state, coming, leaving)
    orphaned = store.read(ORPHANED)
    if orphaned.keys() - state.orphans.keys():
        store.write(ORPHANED, {each: slots for each, slots in orphaned.items() if each in state.orphans})
    renamed = {old: new for new, old in came.items() if old != new}
    did = tuple(f"the vault renamed {old} to {new}" for old, new in sorted(renamed.items()))
    return SecretRenames(state, identities, renamed, did)


# --- from one id to another ----------------------------------------------------------------------------


def _leave(
    approved_secrets: ApprovedSecrets,
    store: Store,
    state: VaultState,
    leaving: Mapping[str, SecretState],
    wanted: Collection[str],
) -> VaultState:
    """Put by what no longer has its id: for the id that `wanted` has it under, or for its data."""
    orphans, left = dict(state.orphans), dict(state.left)
    for id_, each in leaving.items():
        last = each.stands.current or each.stands.next
        assert last is not None
        left[id_] = NextValue(last.slot, each.version)
        before = (was for was in each.was or () if was != id_)
        orphans[str(each.identity)] = replace(each, was=(*before, id_))
    orphans = _going(approved_secrets.record, orphans)
    purged = set(_purged(approved_secrets.record, orphans))
    orphans = {
        identity: each
        for identity, each in orphans.items()
        if identity in wanted or not (identity in purged or _is_retired(each))
    }
    if leaving or orphans != state.orphans:
        orphaned = store.read(ORPHANED)
        for node, ids in _by_node(leaving).items():
            entries = store.read(node)
            orphaned |= {str(leaving[id_].identity): entries[id_] for id_ in ids if id_ in entries}
        store.write(ORPHANED, {each: slots for each, slots in orphaned.items() if each in orphans})
        stay = {id_: each for id_, each in state.secrets.items() if id_ not in leaving}
        state = replace(state, secrets=stay, orphans=orphans, left=left)
        store.write_state(state.to_json())
    return state


def _is_retired(secret: SecretState) -> bool:
    """Whether a secret that left is gone for good: a login, which its provider removes, unless it lies in the
    data of an application that takes no other; and a hash, which is made anew."""
    hashed = str(secret.identity).count(".") > 1
    return hashed or (not secret.fixed and (secret.by or secret.login) is not None)


def _going(record: Record, orphans: Mapping[str, SecretState]) -> dict[str, SecretState]:
    """`orphans`, each with a note where its data is being purged: once no orphan is left of that, it is gone.
    Older formats forget an orphan whose purge was taken back, so that nothing follows from it there."""
    kept = _owners(record.orphans.values())
    tells = can_read(record.formats or FIRST, V0_2)
    going = _owners(each for each in record.purging.values() if tells or each.gone)
    return {
        identity: replace(each, going=True)
        if _had(each) & going
        else replace(each, going=None)
        if _had(each) & kept
        else each
        for identity, each in orphans.items()
    }


def _purged(record: Record, orphans: Mapping[str, SecretState]) -> Iterator[str]:
    """The orphaned secrets whose data was purged, and of which none is left: a purge may be taken back until
    the nodes have said that it is done, so the key goes last."""
    standing = {each.as_ for each in record.assignments.values()}
    left = (*record.orphans.values(), *record.purging.values())
    there = _owners(each for each in left if not each.gone)
    # 0.1.0 kept no identity with a directory: it may be of any assignment of its module.
    unknown = tuple(f"{each.assignment.partition('@')[0]}@" for each in left if not (each.gone or each.as_))
    for identity, each in orphans.items():
        needed = any(name in standing or name in there or name.startswith(unknown) for name in _had(each))
        if each.going and not needed:
            yield identity


def _owners(orphans: Iterable[Orphan]) -> set[str]:
    """Whose they are, by assignment and by identity: the first changes when their machine is renamed."""
    return {name for each in orphans for name in (each.assignment, each.as_)}


def _had(secret: SecretState) -> set[str]:
    """The assignments that a secret was of, and the identity of their application."""
    return {name.partition(".")[0] for name in (*(secret.was or ()), str(secret.identity))}


def _come(
    approved_secrets: ApprovedSecrets,
    store: Store,
    state: VaultState,
    coming: Mapping[str, str],
    leaving: Collection[str],
) -> tuple[VaultState, dict[str, str]]:
    """Let what was put by go on under the ids in `coming`; returns also what each was called before."""
    found = _sources(approved_secrets, state, coming)
    if not found:
        return state, {}
    orphaned, secrets, came = store.read(ORPHANED), dict(state.secrets), {}
    for node, ids in _by_node(found).items():
        entries = store.read(node)
        for id_ in ids:
            each = state.orphans[found[id_]]
            came[id_] = (each.was or (id_,))[-1]
            if each.by is not None and came[id_] not in leaving:
                # Its provider removed it meanwhile, and sets it before anybody signs in.
                value = encode_version(each.stands.current or each.stands.next)
                each = replace(each, phase=Phase.ENSURE, current=None, next=value)
            each, entries[id_] = _above(each, orphaned.get(found[id_], {}), state.left.get(id_))
            secrets[id_] = replace(each, identity=coming[id_], going=None)
        store.write(node, {id_: slots for id_, slots in entries.items() if slots})
    taken_up = set(coming.values())
    state = replace(
        state,
        secrets=secrets,
        orphans={identity: each for identity, each in state.orphans.items() if identity not in taken_up},
        left={id_: each for id_, each in state.left.items() if id_ not in secrets},
        taken={**state.taken, **_renamed(state.taken, came)},
        revealed={**state.revealed, **_renamed(state.revealed, came)},
    )
    store.write_state(state.to_json())
    return state, came


def _sources(
    approved_secrets: ApprovedSecrets, state: VaultState, coming: Mapping[str, str]
) -> dict[str, str]:
    """By id, the orphaned identity whose values a secret goes on with: its own; else, where an application
    came back under another identity, that of what was called as it is now, whose data it takes up."""
    standing = {each.as_ for each in approved_secrets.record.assignments.values()}
    mine, data = set(coming.values()), dict[str, str]()
    for identity, each in state.orphans.items():
        if identity not in mine and each.by is None and identity.partition(".")[0] not in standing:
            data |= dict.fromkeys(each.was or (), identity)
    went = [*state.secrets.values(), *(state.orphans[each] for each in mine & state.orphans.keys())]
    for each in went:  # with all that it had
        for id_ in each.was or ():
            data.pop(id_, None)
    found = {id_: key for id_, key in coming.items() if key in state.orphans}
    own = {id_ for id_ in coming.keys() - found.keys() if approved_secrets.secrets[id_].applier is None}
    return found | {id_: data[id_] for id_ in own & data.keys()}


def _above(
    secret: SecretState, slots: Mapping[Slot, StoredValue], left: NextValue | None
) -> tuple[SecretState, dict[Slot, StoredValue]]:
    """The secret with numbers above those that its id had before: for a node, one number is one value."""
    state = secret.stands
    least = min(each.version for each in (state.current, state.next) if each is not None)
    more = 0 if left is None else max(0, left.version + 1 - least)
    if not more:
        return secret, dict(slots)
    current, following = (
        None if each is None else NextValue(each.slot, each.version + more)
        for each in (state.current, state.next)
    )
    secret = replace(secret, version=secret.version + more, current=current, next=following)
    return secret, {
        slot: replace(stored_value, version=stored_value.version + more)
        for slot, stored_value in slots.items()
    }


def _by_node(ids: Iterable[str]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for id_ in sorted(ids):
        found.setdefault(node_of(id_), []).append(id_)
    return found


def _renamed(entries: Mapping[str, T], came: Mapping[str, str]) -> dict[str, T]:
    return {new: entries[old] for new, old in came.items() if old in entries}


# --- what a secret is known by -------------------------------------------------------------------------


def _identities(approved_secrets: ApprovedSecrets, stand: Mapping[str, str]) -> dict[str, str]:
    """The identity of every secret of the approval, by id; `stand` has it of those that the vault has."""
    mine = {_requirement(id_): _requirement(each) for id_, each in stand.items()}
    taken, found = set(mine.values()), {}
    for id_, approved in approved_secrets.secrets.items():
        asked = _requirement(id_)
        known, before = approved_secrets.record.known_as(asked), mine.get(asked, "")
        renamed = asked.rpartition(".")[2] in approved_secrets.record.of(approved.assignment).was
        if renamed and known not in taken and before.partition(".")[0] == known.partition(".")[0]:
            # It has had a value of its own since, which its application has by now.
            known = before
        found[id_] = known + id_.removeprefix(asked)
    return found


def _requirement(name: str) -> str:
    """An id or an identity without the field of a hash."""
    return ".".join(name.split(".")[:2])


def _identified(
    approved_secrets: ApprovedSecrets, secrets: Mapping[str, SecretState]
) -> dict[str, SecretState]:
    """`secrets` with the identity of those that were kept without one, as gitmesh 0.1.0 did.

    It left those of before a move beside those of after it. The application's is the one that the mesh has,
    else the newest; the other has its id as its identity, since it may be what the data was made with.
    """
    found = {id_: each for id_, each in secrets.items() if each.identity is not None}
    if len(found) == len(secrets):
        return found
    current = _identities(approved_secrets, {id_: str(each.identity) for id_, each in found.items()})
    given, applications = {str(each.identity) for each in found.values()}, _applications(secrets)
    unsaid = [(id_, each) for id_, each in secrets.items() if each.identity is None]
    for id_, each in sorted(unsaid, key=lambda item: (item[0] not in current, -(item[1].since or 0))):
        assignment, _, rest = id_.partition(".")
        identity = current.get(id_, f"{applications[assignment]}.{rest}")
        found[id_] = replace(each, identity=id_ if identity in given else identity)
        given.add(identity)
    return found


def _applications(secrets: Mapping[str, SecretState]) -> dict[str, str]:
    """By assignment, its identity as far as its logins tell it: they begin with that."""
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
