"""What is recorded of an assignment from a commit on: whom it leaves, what is under way, what began anew."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.definition.unused import unused_requirements
from gitmesh.core.model.confirmations import local_moves, with_latest
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment, Contract, Mesh, Module, ProviderKind, Requirement
from gitmesh.core.model.record import Arrival, AssignmentRecord, DataOrigin


def is_fixed_secret(requirement: Requirement) -> bool:
    """Whether a secret of a module's own is made once, for as long as the data lives that goes by it."""
    handed = requirement.asks.get("source") in ("operator", ("operator",))
    once = requirement.takes is not None and requirement.takes.once
    return requirement.contract == "secret" and once and not handed


def with_content(module: Module, contracts: Mapping[str, Contract]) -> tuple[str, ...]:
    """The requirements of a module that have content of their own: its directories, what providers keep, and
    the secrets that last as long."""
    return tuple(
        name
        for name, each in module.requires.items()
        if (each.kind is ProviderKind.HOST and each.contract == "directory")
        or is_fixed_secret(each)
        or (
            each.kind is ProviderKind.MODULE
            and each.contract in contracts
            and contracts[each.contract].supports_fresh
        )
    )


class RecordUpdate(Struct, frozen=True, dict=True):
    """What a commit says, against what was kept. `counts`: the formats say where the data of a resource is,
    and how often any began anew. `followed` are the assignments that had another name, and `elsewhere` those
    and all others that had another id, since their machine is called otherwise."""

    mesh: Mesh
    counts: bool
    followed: Collection[str]
    elsewhere: Collection[str] = ()

    @cached_property
    def _unused(self) -> dict[str, set[str]]:
        """By module, since one may have a thousand assignments."""
        return {name: unused_requirements(each) for name, each in self.mesh.modules.items()}

    def settled(self, id_: str, before: AssignmentRecord, after: AssignmentRecord) -> AssignmentRecord:
        """An assignment's entry `after`, with the providers that are being left, the data that is
        under way and what began anew."""
        assignment = self.mesh.assignments[id_]
        again = repeated_moves(self.mesh, before, after)
        moving = _moving(assignment, before, after, id_ in self.followed)
        data_at = previous_providers(self.mesh, before, after) if self.counts else {}
        arrived = {name for name in (*moving, *data_at) if assignment.has_moved(name) and name not in again}
        data_at = {name: each for name, each in data_at.items() if name not in arrived}
        had = self._had(before, after) | _came(assignment, before, after) | _doubted(before, after, data_at)
        found = replace(
            after,
            leaving=_leaving(self.mesh, before, after),
            moving={name: each for name, each in moving.items() if name not in arrived},
            data_at=data_at,
            moved=assignment.moved if self.counts else bool(assignment.moved),
            had=had if self.counts else {},
            came=_arrivals(assignment, before, after, moving, arrived) if self.counts else {},
        )
        if not self.counts:
            return replace(found, secrets={})
        found = replace(
            found,
            awaited={name: each.where for name, each in assignment.awaited.items()},
            unused=_never_used(self._unused[assignment.module], before, found),
            ran_as=_ran_as(self.mesh, before, found),
            unconfirmed=_unconfirmed(id_, before, after, moving, arrived),
            returns={
                name: each
                for name, each in before.returns.items()
                if name in found.leaving and each.provider in (found.providers[name], found.leaving[name])
            },
        )
        return _with_dropped(
            self.mesh.modules[assignment.module],
            before,
            self._counted(assignment, before, found),
        )

    def _had(self, before: AssignmentRecord, after: AssignmentRecord) -> dict[str, int]:
        """What its providers have for it since before they got another machine or name: the one that is there
        now does not know of it, and is not to take it for new."""
        found = {}
        for name in after.resources:
            provider = after.providers[name]
            if (
                name in before.resources
                and before.providers.get(name) == provider
                and name not in before.data_at
            ):
                if provider in self.elsewhere:
                    found[name] = before.begun.get(name, 0)
                elif name in before.had:
                    found[name] = before.had[name]
        return found

    def _counted(
        self, assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord
    ) -> AssignmentRecord:
        """With what it says begins anew, which counts once: of that nothing is under way any more."""
        module = self.mesh.modules[assignment.module]
        able = with_content(module, self.mesh.contracts) if assignment.fresh else ()
        there = (
            name for name in able if name in after.places or name in after.resources or name in after.secrets
        )
        fresh = tuple(name for name in there if self._begins_anew(assignment, before, after, name))
        anew = [name for name in fresh if name not in before.fresh]
        return replace(
            after,
            moving={name: origin for name, origin in after.moving.items() if name not in anew},
            data_at={name: provider for name, provider in after.data_at.items() if name not in anew},
            unconfirmed={name: places for name, places in after.unconfirmed.items() if name not in anew},
            returns={name: each for name, each in after.returns.items() if name not in anew},
            secrets={
                name: secret if name in anew else before.secrets.get(name, secret)
                for name, secret in after.secrets.items()
            },
            fresh=fresh,
            begun={
                **before.begun,
                **{name: before.begun.get(name, 0) + 1 for name in anew},
            },
        )

    @staticmethod
    def _begins_anew(
        assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord, name: str
    ) -> bool:
        """Whether it says so of a requirement. Of a secret it has to name that, once it stands: `fresh: true`
        is of its beginning, which no older record counted, and would else have its data lose the key."""
        counts = name not in after.secrets or name in before.fresh or not before.as_
        return assignment.is_fresh(name) and (counts or not isinstance(assignment.fresh, bool))


def _never_used(unused: set[str], before: AssignmentRecord, after: AssignmentRecord) -> tuple[str, ...]:
    """The directories and keys that nothing has used yet."""
    names = {*after.places, *after.secrets} - ({*before.places, *before.secrets} - {*before.unused})
    return tuple(sorted(names & unused))


def _with_dropped(module: Module, before: AssignmentRecord, after: AssignmentRecord) -> AssignmentRecord:
    """With what is known of requirements that it has no more, since their secrets and data are kept. One that
    comes back needs its first name; a new secret may be an old one renamed over two commits."""
    names = {*module.requires, *after.was.values()}
    was = {name: first for name, first in before.was.items() if names.isdisjoint((name, first))}
    replaced = after.secrets.keys() - before.secrets.keys()
    secrets = {
        name: secret
        for name, secret in before.secrets.items()
        if not replaced and name not in module.requires
    }
    return replace(after, was={**was, **after.was}, secrets={**secrets, **after.secrets})


def _came(assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord) -> dict[str, int]:
    """The directories that it had on another machine, with how often they had begun anew by then. Its node
    may never see a deploy in which they are still moving."""
    away = (name for name, origin in before.moving.items() if origin.node != assignment.node)
    had = {**before.had, **{name: before.begun.get(name, 0) for name in away}}
    return {name: begun for name, begun in had.items() if name in after.places}


def _arrivals(
    assignment: Assignment,
    before: AssignmentRecord,
    after: AssignmentRecord,
    moving: Mapping[str, DataOrigin],
    moved: Collection[str],
) -> dict[str, Arrival]:
    """By directory its last arrival from another machine, with those of `moving` that just `moved` here."""
    came = {name: each for name, each in before.came.items() if name in after.places}
    for name, origin in moving.items():
        if name in moved and origin.node != assignment.node:
            came[name] = Arrival(origin.node, origin.location, came[name].moves + 1 if name in came else 1)
    return came


def _ran_as(mesh: Mesh, before: AssignmentRecord, after: AssignmentRecord) -> tuple[str, ...]:
    """The ids under which it may still write to its data. Nobody waits for a machine that is revoked or gone,
    nor for the end of what is assigned again."""
    found = []
    for id_ in dict.fromkeys(before.ran_as if after.places or after.resources else ()):
        node = mesh.nodes.get(node_of(id_))
        if node is not None and node.state != "revoked" and id_ not in mesh.assignments:
            found.append(id_)
    return tuple(found)


def _unconfirmed(
    id_: str,
    before: AssignmentRecord,
    after: AssignmentRecord,
    moving: Mapping[str, DataOrigin],
    arrived: Collection[str],
) -> dict[str, tuple[DataOrigin, ...]]:
    """By directory the places that its data may never have left, with those of `moving` that just `arrived`:
    the word may be too early, which only its node can tell (`core.model.confirmations`). A move on one
    machine needs no word, so that the place which it gives up again is among them too."""
    found = {name: places for name, places in before.unconfirmed.items() if name in after.places}
    given_up = {
        name: DataOrigin(node_of(id_), before.places[name])
        for name in local_moves(id_, before)
        if name in before.places and after.places.get(name) not in (None, before.places[name])
    }
    said = {name: origin for name, origin in moving.items() if name in arrived}
    return with_latest(with_latest(found, given_up), said)


def _doubted(before: AssignmentRecord, after: AssignmentRecord, data_at: Mapping[str, str]) -> dict[str, int]:
    """The resources whose move is taken back after `moved`, and before a deploy heard that it worked. The
    word may have come too early, so that either provider may have the data: neither is to make it anew."""
    return {
        name: before.begun.get(name, 0)
        for name in data_at
        if after.providers[name] in possible_data_holders(before, name)
    }


def possible_data_holders(entry: AssignmentRecord, name: str) -> tuple[str, ...]:
    """The two providers of which nobody knows which has the data of a resource, its own first; else none."""
    other = entry.leaving[name] if has_arrived(entry, name) else entry.data_at.get(name)
    open_ = has_arrived(entry, name) or may_never_have_left(entry, name)
    return (entry.providers[name], str(other)) if open_ else ()


def may_never_have_left(entry: AssignmentRecord, name: str) -> bool:
    """Whether a resource that is to come back to its provider may never have left it."""
    return name in entry.data_at and name in entry.had


def has_moved_in(entry: AssignmentRecord, name: str) -> bool:
    """Whether a directory's data was said to have come from another machine, and did not begin anew since."""
    return name not in entry.moving and entry.had.get(name) == entry.begun.get(name, 0)


def previous_providers(mesh: Mesh, before: AssignmentRecord, after: AssignmentRecord) -> dict[str, str]:
    """By requirement that has another provider, the one where its data is."""
    found = {}
    for name in after.resources:
        resource = before.resources.get(name)
        contract = None if resource is None else mesh.contracts.get(resource.contract)
        if resource is not None and (contract is None or contract.keeps_content):
            provider = before.data_at.get(name, before.providers.get(name))
            if provider not in (None, after.providers[name]):
                found[name] = str(provider)
    return found


def has_arrived(entry: AssignmentRecord, name: str) -> bool:
    """Whether a resource was said to be at the provider that it moved to, with which nobody works yet."""
    return name in entry.leaving and name not in entry.data_at and name not in entry.fresh


def _leaving(mesh: Mesh, before: AssignmentRecord, after: AssignmentRecord) -> dict[str, str]:
    """A provider is being left until the consumer works with the new one (`core.model.confirmations`), or is
    back (D9). Of two moves in a row the first one counts, since nothing reads from the second provider yet;
    but where the data was brought over to that one, it is the one that still has it."""
    left, data = {}, previous_providers(mesh, before, after)
    for name in before.resources:
        provider = data.get(name, before.leaving.get(name, before.providers.get(name)))
        current = after.providers.get(name)
        if may_never_have_left(before, name) and current == before.data_at[name]:
            provider = before.providers[name]  # the move stands again, with the word that may have been early
        if None not in (provider, current) and provider != current:
            left[name] = str(provider)
    return left


def _moving(
    assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord, followed: bool
) -> dict[str, DataOrigin]:
    """Where the data of each directory still is, if that is not where the directory is now."""
    moving = {}
    for name, location in after.places.items():
        here = DataOrigin(assignment.node, location)
        last = DataOrigin(assignment.node, before.places.get(name, location))
        origin = before.moving.get(name, last)
        if origin == here and followed:
            # It is back before anybody said that its data moved. Under its other name it may have begun at
            # the last place, of which the node knows nothing under this one.
            origin = last
        if origin != here:
            moving[name] = origin
    return moving


def repeated_moves(mesh: Mesh, before: AssignmentRecord, after: AssignmentRecord) -> tuple[str, ...]:
    """The requirements whose data moves, of which `moved` speaks since an earlier move."""
    if not before.moved:
        return ()
    left = previous_providers(mesh, before, after)
    elsewhere = [name for name, where in before.places.items() if after.places.get(name, where) != where]
    # On another machine it has no places yet (`core.resolve.successors`).
    elsewhere += [name for name in after.places if name in before.moving and name not in before.places]
    elsewhere += [name for name in left if after.providers[name] != before.providers.get(name)]
    return tuple(filter(before.has_moved, elsewhere))
