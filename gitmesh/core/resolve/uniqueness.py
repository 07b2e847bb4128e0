"""Check that public names (B9) and directory paths on a node (S37) are unique."""

from __future__ import annotations

import json
from collections.abc import Iterator

from gitmesh.core.definition.checker import place_fix, value_fix
from gitmesh.core.model.declaration import TextWithHoles
from gitmesh.core.model.format_versions import V0_2, can_read
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json, Mesh, ProviderKind
from gitmesh.core.model.record import DataOrigin, Record
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
from gitmesh.core.resolve.ports import had_same_place
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def normalise_name(value: Json) -> Json:
    """Normalise a public name's case, trailing dot, IDN encoding and default port for comparison."""
    return canonical_hostname(value.removesuffix(":443")) if isinstance(value, str) else value


def _comparable_ask(reader: FieldReader, binding: Binding, name: str) -> str:
    """Return an ask's value as comparable text. Only host names are case-insensitive."""
    value = reader.ask(binding, name)
    if isinstance(value, str):
        hostname = binding.contract.asks[name].schema.get("format") == "hostname"
        return str(normalise_name(value)) if hostname else value
    return json.dumps(value.encode_json() if isinstance(value, TextWithHoles) else value, sort_keys=True)


def check_names(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse duplicate `unique` asks. The newer consumer is refused, so a running one keeps its name."""
    owners: dict[tuple[str, ...], Binding] = {}
    asking = (
        each
        for each in draft.bindings.values()
        if each.requirement.kind is ProviderKind.MODULE and each.contract.unique
    )
    for binding in sorted(asking, key=lambda each: _seniority(each, draft.record, draft.earlier)):
        try:
            asked = [_comparable_ask(draft.reader, binding, name) for name in binding.contract.unique]
        except UnreadableFieldError:
            continue
        first = owners.setdefault((binding.contract.name, *asked), binding)
        if first is not binding:
            yield _name_held_refusal(binding, first, asked)


def _seniority(binding: Binding, record: Record, earlier: Mesh | None) -> tuple[bool, bool, str, str]:
    """Return a sort key that puts unchanged and deployed consumers first."""
    consumer = binding.consumer
    was = None if earlier is None else earlier.assignments.get(consumer.id)
    key = "" if was is None else _operator_key(binding) or ""
    changed = was is None or was.values.get(key) != consumer.values.get(key)
    return changed, consumer.id not in record.assignments, consumer.id, binding.requirement.name


def _name_held_refusal(binding: Binding, first: Binding, asked: list[str]) -> Refusal:
    name = _operator_key(binding)
    subject = f"{binding.consumer.id}.{binding.requirement.name}"
    return Refusal(
        Code.NAME_HELD,
        subject if name is None else f"{binding.consumer.id}.{name}",
        f"`{' '.join(asked)}` is already used by {first.consumer.id}",
        _unique_ask_location(binding).of_value(),
        related=(RelatedPlace(_unique_ask_location(first), "already used here"),),
        answers=(
            Fix("change the value for one of the two consumers")
            if name is None
            else value_fix(
                binding.consumer.id,
                name,
                binding.contract.asks[name.partition(".")[2]].schema,
                "set another value",
            ),
        ),
    )


def _operator_key(binding: Binding) -> str | None:
    """Return the `values` key of the first unique ask that an operator sets, or None."""
    asks = binding.contract.asks
    keys = (each for each in binding.contract.unique if asks[each].from_operator)
    return next((f"{binding.requirement.name}.{each}" for each in keys), None)


def _unique_ask_location(binding: Binding) -> At:
    name = _operator_key(binding)
    return binding.requirement.at if name is None else binding.consumer.at.child("values", name)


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
    """Refuse a new directory at a path that another assignment's data has not left yet.

    This applies only from 0.2.0 formats, because `audit` must still resolve the deploys of 0.1.0.
    """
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
    by_node = _directories_by_node(draft) if left and can_read(draft.formats, V0_2) else {}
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
