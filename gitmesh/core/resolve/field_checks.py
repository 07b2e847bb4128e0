"""Check that every ask and served field is readable, so that later stages cannot fail on one."""

from __future__ import annotations

from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.mesh import ProviderKind
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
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
