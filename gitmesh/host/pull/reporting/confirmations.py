"""State which revisions a pull has found running and routed."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model import codec
from gitmesh.core.model.confirmation import Confirmations, CopyConfirmation, CopyState
from gitmesh.core.model.declaration import secrets_read
from gitmesh.core.model.revision import copy_digest, request_digest
from gitmesh.host.apply.outcome_log import WorkingCopy
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.providers.provision import ProvisionResult


def confirm_revisions(
    bundle: OpenedBundle,
    filled: FilledDeclaration,
    summary: ApplySummary,
    provided: ProvisionResult,
    working: Mapping[str, WorkingCopy],
) -> Confirmations:
    """Return the confirmations. `working` has the state of each copy whose newest version is healthy."""
    copies, failed = {}, {each.assignment for each in summary.outcomes if each.failed}
    for id_, spec in bundle.declaration.assignments.items():
        version = filled.assignments.get(id_)
        if id_ in summary.stopped and id_ not in failed:
            copies[id_] = CopyConfirmation(copy_digest(codec.encode(spec)), CopyState.STOPPED)
        elif version and id_ not in summary.paused:
            copy = working.get(id_)
            copies[id_] = CopyConfirmation(
                revision=copy_digest(codec.encode(spec)),
                state=copy.state if copy else CopyState.TRIED,
                secrets={
                    each: bundle.values.secrets[each].version for each in sorted(secrets_read(version.spec))
                },
                site_status=copy.site_status if copy else None,
            )
    edges = (
        spec.provides["route"] for spec in bundle.declaration.assignments.values() if "route" in spec.provides
    )
    served = (each for edge in edges for each in edge.consumers if each.to in provided.passed)
    return Confirmations(copies, {each.to: request_digest(codec.encode(each)) for each in served})
