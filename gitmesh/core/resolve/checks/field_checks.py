"""Check that every ask and served field is readable, so that later stages cannot fail on one, and valid."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress

from gitmesh.core.contract.values import check_value
from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.declaration import LoginHole, TextWithHoles
from gitmesh.core.model.mesh import Json, ProviderKind
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace, drop_fix
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError, Value
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_readable(draft: ResolutionDraft) -> list[Refusal]:
    """Return the refusals from reading the asks and fields of all module requirements (A4, A9, B5).

    Most are equally readable for all assignments of a module that share a provider and set the same keys
    under `values`, so they are read only for the first.
    """
    refusals: list[Refusal] = []
    left: dict[tuple[str, str, str, bool, tuple[str, ...]], list[str]] = {}
    for (assignment, name), binding in draft.bindings.items():
        if binding.requirement.kind is not ProviderKind.MODULE:
            continue
        own_node = draft.mesh.assignments[binding.by].node == binding.consumer.node
        alike = (binding.consumer.module, name, binding.by, own_node, tuple(binding.consumer.values))
        if alike in left:
            for each in left[alike]:
                _try_read(draft.reader, assignment, name, each, refusals)
        else:
            left[alike] = [
                each
                for each in _asks_and_fields(binding)
                if not _try_read(draft.reader, assignment, name, each, refusals)
                or not _is_assignment_independent(binding, each)
            ]
    return refusals


def _asks_and_fields(binding: Binding) -> list[str]:
    """Return the contract's asks and fields, except derived fields, whose inputs are read anyway."""
    fields = binding.contract.fields.items()
    return [*binding.contract.asks, *(each for each, declared in fields if declared.derived is None)]


def _try_read(
    reader: FieldReader, assignment: str, requirement: str, part: str, refusals: list[Refusal]
) -> bool:
    """Return whether the ask or field `part` is readable, appending any new refusal to `refusals`."""
    try:
        reader.field(assignment, requirement, part)
    except UnreadableFieldError as unread:
        if unread.refusal is not None:
            refusals.append(unread.refusal)
        return False
    return True


def _is_assignment_independent(binding: Binding, part: str) -> bool:
    """Return whether one successful read of `part` holds for every assignment that sets the same keys.

    That is true of literal and unset asks, and of all fields, which can depend only on the consumer's name.
    """
    ask = binding.contract.asks.get(part)
    if ask is None:
        return True
    if ask.from_operator:
        return f"{binding.requirement.name}.{part}" not in binding.consumer.values
    return not tree_references(binding.requirement.asks.get(part))


def check_narrowed(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse served and derived values that violate the consumer's `narrow` (A6).

    The vault and the nodes check secrets and answers, which are not known here.
    """
    for binding, name, value in _narrowed_fields(draft):
        if isinstance(value, TextWithHoles):
            continue
        declared = binding.contract.fields[name]
        if isinstance(value, str) and declared.schema.get("type") in ("integer", "boolean"):
            with suppress(ValueError):  # `serves` holds even numbers as text
                value = json.loads(value)
        if problem := check_value(binding.requirement.narrow[name], value):
            yield _narrow_refusal(binding, name, value, problem)


def check_narrowed_logins(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a new binding that violates the consumer's `narrow` with either alternating login (A6)."""
    return _unmet_by_logins(draft, deployed=False)


def narrowed_login_warnings(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Yield the same for deployed bindings, which earlier releases accepted and which may work."""
    return _unmet_by_logins(draft, deployed=True)


def _unmet_by_logins(draft: ResolutionDraft, *, deployed: bool) -> Iterator[Refusal]:
    for binding, name, value in _narrowed_fields(draft):
        recorded = draft.record.of(binding.consumer.id).providers.get(binding.requirement.name)
        if not isinstance(value, TextWithHoles) or deployed != (recorded == binding.by):
            continue
        for text in _texts_by_login(draft, value):
            if problem := check_value(binding.requirement.narrow[name], text):
                yield _narrow_refusal(binding, name, text, problem)
                break


def _narrowed_fields(draft: ResolutionDraft) -> Iterator[tuple[Binding, str, Value]]:
    """Yield the binding, name and value of each narrowed field that is readable and no secret."""
    for binding in draft.bindings.values():
        for name in binding.requirement.narrow:
            declared = binding.contract.fields.get(name)
            if declared is not None and not declared.secret:
                with suppress(UnreadableFieldError):
                    yield (
                        binding,
                        name,
                        draft.reader.field(binding.consumer.id, binding.requirement.name, name),
                    )


def _texts_by_login(draft: ResolutionDraft, text: TextWithHoles) -> Iterator[str]:
    """Yield `text` with each login that its consumer can get, or nothing if it has other unknown parts."""
    holes = [each for each in text.pieces if not isinstance(each, str)]
    secret_ids = {each.secret if isinstance(each, LoginHole) else "" for each in holes}
    secret = draft.secrets.get(secret_ids.pop()) if len(secret_ids) == 1 else None
    # A provider that issues the credential also chooses its login.
    if secret is None or secret.logins is None or secret.kind == "issued":
        return
    for login in secret.logins:
        yield "".join(each if isinstance(each, str) else login for each in text.pieces)


def _narrow_refusal(binding: Binding, name: str, value: Json, problem: str) -> Refusal:
    consumer, requirement = binding.consumer, binding.requirement
    return Refusal(
        Code.NARROW_UNMET,
        f"{consumer.id}.{requirement.name}.{name}",
        f"{binding.by} serves `{value}` as `{name}`, but `narrow` excludes that: {problem}",
        requirement.at.child("narrow", name),
        related=(RelatedPlace(consumer.at, f"{consumer.id} is assigned here"),),
        answers=(
            Fix(f"use a provider whose `{name}` satisfies the constraint"),
            drop_fix("or remove the constraint, if the service works with this value"),
        ),
        root=f"narrow {consumer.source_module}.{requirement.name}.{name} {binding.by}",
    )
