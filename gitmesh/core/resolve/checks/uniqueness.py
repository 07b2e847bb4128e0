"""Check that public names (B9) and directory paths on a node (S37) are unique."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress

from gitmesh.core.definition.checker import place_fix, value_fix
from gitmesh.core.model.declaration import TextWithHoles
from gitmesh.core.model.hostname import normalise_name
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh, ProviderKind
from gitmesh.core.model.preview import preview_number
from gitmesh.core.model.record import DataOrigin, Record
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.model.route import has_options
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.routes import ask_location, route_claims
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
from gitmesh.core.resolve.ports import had_same_place
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def _comparable_ask(reader: FieldReader, binding: Binding, name: str) -> str:
    """Return an ask's value as comparable text. Only host names are case-insensitive."""
    value = reader.ask(binding, name)
    if isinstance(value, str):
        hostname = binding.contract.asks[name].schema.get("format") == "hostname"
        return str(normalise_name(value)) if hostname else value
    return json.dumps(value.encode_json() if isinstance(value, TextWithHoles) else value, sort_keys=True)


def check_names(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse duplicate `unique` asks. The newer consumer is refused, so a running one keeps its name."""
    owners: dict[tuple[str, ...], tuple[Binding, str]] = {}
    asking = (
        each
        for each in draft.bindings.values()
        if each.requirement.kind is ProviderKind.MODULE and each.contract.unique
    )
    for binding in sorted(asking, key=lambda each: _seniority(each, draft.record, draft.earlier)):
        with suppress(UnreadableFieldError):
            if has_options(binding.contract):
                yield from _claim_route(draft.reader, binding, owners)
                continue
            contract = binding.contract
            asked = [_comparable_ask(draft.reader, binding, name) for name in contract.unique]
            ask = next((each for each in contract.unique if contract.asks[each].from_operator), "")
            first = owners.setdefault((contract.name, *asked), (binding, ask))
            if first[0] is not binding:
                yield _name_held_refusal(binding, ask, first, f"`{' '.join(asked)}` is already used")


def _claim_route(
    reader: FieldReader, route: Binding, owners: dict[tuple[str, ...], tuple[Binding, str]]
) -> Iterator[Refusal]:
    """Add the route's addresses to `owners`, and refuse the first that is taken or overlaps a wildcard."""
    for ask, name, path in route_claims(reader, route):
        label, _, domain = name.partition(".")
        if first := owners.get(("route", name, path)):
            yield _name_held_refusal(route, ask, first, f"`{name}{path}` is already used")
            return
        rivals = (
            (
                each
                for key, each in owners.items()
                if (key[0], key[1].partition(".")[2], *key[2:]) == ("route", domain, path)
            )
            if label == "*"
            else [owners.get(("route", f"*.{domain}", path))]
        )
        if first := next((each for each in rivals if each and each[0] is not route), None):
            yield _name_held_refusal(route, ask, first, f"`{name}{path}` overlaps a name that is used")
            return
        owners["route", name, path] = route, ask


def check_shared_hosts(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a host name whose paths belong to several environments or previews, which would share cookies.

    Production keeps its names. Two claims to the same path are left to `check_names`.
    """
    if len({_audience(each) for each in draft.demand.assignments}) < 2:
        return
    routes = [each for each in draft.bindings.values() if has_options(each.contract)]
    routes.sort(key=lambda each: _seniority(each, draft.record, draft.earlier))
    routes.sort(key=lambda each: (each.consumer.environment != PRODUCTION, bool(each.consumer.disposable)))
    exact: dict[str, list[tuple[Binding, str, str]]] = {}
    covered: dict[str, list[tuple[Binding, str, str]]] = {}  # by the wildcard that would cover the name
    for route in routes:
        with suppress(UnreadableFieldError):
            for ask, name, path in route_claims(draft.reader, route):
                wildcard = f"*.{name.partition('.')[2]}"
                overlapping = covered.get(name, ()) if name == wildcard else exact.get(wildcard, ())
                claims = (*exact.get(name, ()), *overlapping)
                rivals = [each for each in claims if _audience(each[0].consumer) != _audience(route.consumer)]
                if rivals:
                    if all(taken != path for _, _, taken in claims):
                        problem = f"environments and previews cannot share a host name, but `{name}` is used"
                        yield _name_held_refusal(route, ask, rivals[0][:2], problem)
                    break
                exact.setdefault(name, []).append((route, ask, path))
                covered.setdefault(wildcard, []).append((route, ask, path))


def _audience(assignment: Assignment) -> tuple[str, object]:
    """Return the environment and any preview number. Only services that agree on both may share a name."""
    return assignment.environment, assignment.disposable and preview_number(assignment.module)


def _seniority(binding: Binding, record: Record, earlier: Mesh | None) -> tuple[bool, bool, str, str]:
    """Return a sort key that puts unchanged and deployed consumers first."""
    consumer = binding.consumer
    was = None if earlier is None else earlier.assignments.get(consumer.id)
    keys = (
        f"{binding.requirement.name}.{each}" for each in (*binding.contract.unique, "aliases", "redirects")
    )
    changed = was is None or any(was.values.get(key) != consumer.values.get(key) for key in keys)
    return changed, consumer.id not in record.assignments, consumer.id, binding.requirement.name


def _name_held_refusal(binding: Binding, ask: str, first: tuple[Binding, str], problem: str) -> Refusal:
    """Return the refusal for `ask`, which is empty if the operator sets none of the unique asks."""
    key = f"{binding.requirement.name}.{ask}".rstrip(".")
    return Refusal(
        Code.NAME_HELD,
        f"{binding.consumer.id}.{key}",
        f"{problem} by {first[0].consumer.id}",
        ask_location(binding, ask).of_value(),
        related=(RelatedPlace(ask_location(*first), "already used here"),),
        answers=(
            value_fix(binding.consumer.id, key, binding.contract.asks[ask].schema, "set another value")
            if ask
            else Fix("change the value for one of the two consumers"),
        ),
    )


def check_places(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse directories on one node that are identical or nested."""
    for places in _directories_by_node(draft).values():
        places.sort(key=lambda each: (each[0], each[1].consumer.id, each[1].requirement.name))
        outer, first = places[0]
        for inner, second in places[1:]:
            if not inner.startswith(outer):
                outer, first = inner, second
            elif _claim_priority(draft, second) > _claim_priority(draft, first):
                yield _overlap_refusal(second, first, "contains")
            else:
                yield _overlap_refusal(first, second)


def check_vacated_places(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a new directory at a path that another assignment's data has not left yet."""
    entries = {**draft.record.assignments, **draft.next_record.assignments}  # includes removed assignments
    left = [(id_, entry.as_, *each) for id_, entry in entries.items() for each in entry.moving.items()]
    # `check_places` covers the end of a transfer that its application is assigned to.
    assigned = {
        entry.as_: [DataOrigin(node_of(id_), path) for path in entry.places.values()]
        for id_, entry in draft.next_record.assignments.items()
        if entry.transferring
    }
    copies = (copy for each in draft.next_record.transfers.values() for copy in each.copies)
    left += [
        (each.assignment, each.as_, each.requirement, each.at)
        for each in copies
        if not each.contract and each.at not in assigned.get(each.as_, ())
    ]
    by_node = _directories_by_node(draft) if left else {}
    for id_, identity, name, origin in dict.fromkeys(left):
        old = origin.location.rstrip("/") + "/"
        for place, new in by_node.get(origin.node, ()):
            is_another = identity_of(new.consumer, None) != identity and new.consumer.id != id_
            if (
                (place.startswith(old) or old.startswith(place))
                and is_another
                and not _is_deployed(draft, new)
            ):
                yield Refusal(
                    Code.PLACE_HELD,
                    f"{new.consumer.id}.{new.requirement.name}",
                    f"no deploy has recorded yet that the data of {id_}.{name} has left {origin.location}",
                    new.consumer.at.child("place", new.requirement.name).of_value(),
                    answers=(
                        place_fix(new.consumer, new.requirement, "choose another path"),
                        _use_path_later_fix(draft, id_),
                    ),
                )


def _use_path_later_fix(draft: ResolutionDraft, holder: str) -> Fix:
    if holder not in draft.mesh.assignments:
        return Fix(f"or first deploy the removal of {holder}, then purge or reuse its data")
    return Fix(
        f"or use this path later: when `gitmesh status` reports {holder} as healthy, deploy and run "
        "`git fetch`"
    )


def _directories_by_node(draft: ResolutionDraft) -> dict[str, list[tuple[str, Binding]]]:
    """Return (path with trailing slash, binding) for every directory, by node."""
    by_node: dict[str, list[tuple[str, Binding]]] = {}
    for binding in draft.bindings.values():
        if binding.requirement.kind is ProviderKind.HOST and binding.requirement.contract == "directory":
            location = str(binding.fields["location"]).rstrip("/") + "/"
            by_node.setdefault(binding.consumer.node, []).append((location, binding))
    return by_node


def _claim_priority(draft: ResolutionDraft, directory: Binding) -> tuple[bool, bool, bool]:
    """Rank a claim to a path: deployed, then unchanged, then at its default path. The higher wins."""
    name, owner = directory.requirement.name, directory.consumer
    return _is_deployed(draft, directory), had_same_place(draft.earlier, owner, name), name not in owner.place


def _is_deployed(draft: ResolutionDraft, directory: Binding) -> bool:
    """Return whether the directory has the same path as in the last deploy."""
    was = draft.record.of(directory.consumer.id).places.get(directory.requirement.name, "")
    return was.rstrip("/") == str(directory.fields["location"]).rstrip("/")


def _overlap_refusal(first: Binding, second: Binding, how: str = "is inside") -> Refusal:
    name, other = second.requirement.name, first.requirement.name
    answers = [place_fix(second.consumer, second.requirement, "choose another path")]
    if name in second.consumer.place and second.consumer.id != first.consumer.id:
        access = f"`{name}: {{host: access, allow: write}}`"
        answers.append(Fix(f"or, to share the files, set {access} in {second.requirement.at.file}"))
    return Refusal(
        Code.PLACE_HELD,
        f"{second.consumer.id}.{name}",
        f"this directory {how} or is the same as the directory of {first.consumer.id}.{other}",
        second.consumer.at.child("place", name).of_value(),
        related=(RelatedPlace(first.consumer.at.child("place", other), "the other directory"),),
        answers=tuple(answers),
    )
