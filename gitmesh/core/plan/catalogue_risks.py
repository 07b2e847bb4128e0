"""Find the risks of a catalogue's author gaining control over what other modules rely on."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.contract.meaning import have_same_meaning
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.resolve.bind_requirements import used_requirements


def catalogue_risks(old: Mesh, new: Mesh) -> Iterator[PlanRisk]:
    yield from _contract_risks(old, new)
    for name in old.catalogues.keys() & new.catalogues.keys():
        before, after = old.catalogues[name], new.catalogues[name]
        if "tag" in after and before.get("tag") == after["tag"] and before["commit"] != after["commit"]:
            yield PlanRisk(RiskKind.TAG_MOVED, name, after["tag"])


def _contract_risks(old: Mesh, new: Mesh) -> Iterator[PlanRisk]:
    for name, after in new.contracts.items():
        before = old.contracts.get(name)
        if before is None or not (catalogue := catalogue_of(after.at.file)):
            continue
        # A catalogue cannot change a contract while another definition remains, because they must be equal.
        if {before.at.file, *old.contract_files.get(name, ())} - {*new.contract_files[name]}:
            yield PlanRisk(RiskKind.CONTRACT_HANDED_OVER, name, catalogue)
        if not have_same_meaning(before, after) and (users := sorted(_outside_users(new, name, catalogue))):
            yield PlanRisk(RiskKind.CONTRACT_FROM_CATALOGUE, name, first_and_more(users, 6))


def _outside_users(mesh: Mesh, contract: str, catalogue: str) -> Iterator[str]:
    """Yield the services that require or provide `contract`, and whose module is not from `catalogue`."""
    for id_, assignment in mesh.assignments.items():
        module = mesh.modules[assignment.module]
        required = {each.contract for each in used_requirements(mesh, assignment)}
        if contract in {*required, *module.provides} and catalogue_of(module.at.file) != catalogue:
            yield id_
