"""Run the steps of the analysis in order."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.external_logins import keep_external_values
from gitmesh.composefile.analyse.jobs import find_jobs
from gitmesh.composefile.analyse.provided_servers import find_servers
from gitmesh.composefile.analyse.routes import find_routes
from gitmesh.composefile.analyse.start_order import name_jobs
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.core.model.mesh import Mesh


def analyse_project(analysis: Analysis, mesh: Mesh, secrets: Secrets, ledger: Ledger) -> Analysis:
    """Add all decisions to the result of `index_project`, and explain them in `ledger`."""
    keep_external_values(analysis, secrets)
    # Running containers keep their database, which holds their data, and the ports that clients use.
    if not analysis.project.is_running:
        analysis = find_servers(analysis, mesh, secrets, ledger)
        analysis = find_routes(analysis, ledger)
    analysis = replace(analysis, run_once=find_jobs(analysis, ledger))
    return replace(analysis, names=name_jobs(analysis))
