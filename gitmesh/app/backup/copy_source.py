"""Find the service that `restore --from` names, and take its keys along."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.app.edits.assignment_draft import open_assignment
from gitmesh.app.edits.save_edits import Changes
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.data_copies import ADMIN, copy_problem, data_keys, describe_key


def require_copy_source(checkout: Checkout, id_: str, name: str) -> Assignment:
    """Return the service `name`, or raise RefusedError if `id_` may not have its data."""
    mesh, source = checkout.mesh, require_assignment(checkout, name)
    if problem := copy_problem(mesh, source, mesh.assignments[id_]):
        hint = f"gitmesh explain {Code.RESTORE_REFUSED}"
        if copy_problem(mesh, mesh.assignments[id_], source) is None:
            hint = f"gitmesh restore {source.id} --from {id_}  # if you meant the other direction"
        raise RefusedError(f"cannot copy {source.id} to {id_}: {problem}", hint)
    return source


def borrow_keys(checkout: Checkout, id_: str, source: Assignment, names: Sequence[str]) -> Changes:
    """Return the changes that make `id_` use the keys `names` of `source`. Raises UsageError."""
    draft, module = open_assignment(checkout, id_)
    known = [name for name in data_keys(module) if name != ADMIN]
    for name in names:
        if name not in known:
            raise UsageError(
                f"{source.id} has no key `{name}`\n--with-key accepts: {', '.join(known) or 'none'}"
            )
        draft.put(["keys-from", name], source.keys_from.get(name) or identity_of(source, None))
    return {draft.path: draft.blob} if names else {}


def describe_copy(checkout: Checkout, id_: str, source: Assignment) -> Iterator[str]:
    """Yield what the operator must know before confirming the copy."""
    target = checkout.mesh.assignments[id_]
    yield f"copies {source.environment} data into {target.environment}, with any accounts and tokens in it"
    yield "keeps the images, and repeats any release jobs"
    for name in data_keys(checkout.mesh.modules[source.module]):
        is_shared, effect = describe_key(checkout.mesh, source, target, name)
        yield f"{'shares' if is_shared else 'withholds'} {source.id}.{name}: {effect}"
