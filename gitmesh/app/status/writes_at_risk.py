"""Find how many writes the loss of each node would cost, even if the reports cannot be fetched."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.status.published import PublishedMesh
from gitmesh.assess.backups import DataAtRisk, data_at_risk, declared_risks
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.errors import VerificationError


def writes_at_risk(published: PublishedMesh, credentials: Path | None) -> list[DataAtRisk]:
    """Return the risks that the nodes report, and the declared ones for all other backed-up data."""
    declared = [each.backup for each in published.outlines().values() if each.backup]
    risks = list(declared_risks(declared))
    if risks and published.main:  # otherwise origin has just failed to answer
        with suppress(CommandError, RepoError, VerificationError):
            risks += data_at_risk(collect_status(published.checkout.folder, credentials))
    return list({(each.assignment, each.requirement): each for each in risks}.values())
