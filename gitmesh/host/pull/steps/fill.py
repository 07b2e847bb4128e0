"""Step 3: fill the declaration's holes with secrets and provider answers."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.host.fill import holes
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.accepted_answers import hold_changed_answers
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.trust.documents import ApplyFailure


class FillResult(Struct, frozen=True):
    """The bundle with its accepted answers, and the filled declaration, which must still pass `admit`."""

    bundle: OpenedBundle
    declaration: FilledDeclaration
    notes: Notes


def fill(node: LocalNode, bundle: OpenedBundle) -> FillResult:
    """Fill the declaration, keeping a provider's previous answer until a commit accepts a change (B12).

    The accepted answers are saved before anything is applied with them.
    """
    received = bundle.values.answers
    accepted, remarks = hold_changed_answers(bundle.declaration.answers, received, node.state.answers())
    node.state.save_answers(accepted)
    bundle = replace(bundle, values=replace(bundle.values, answers=accepted.answers(received)))
    declaration = holes.fill(bundle.declaration, bundle.values)
    # Steps 1 and 2 rejected these documents; this step only passes the failures on.
    failed = [ApplyFailure(subject, message) for subject, message in bundle.refused]
    return FillResult(bundle, declaration, Notes(failed=failed, remarks=list(remarks)))
