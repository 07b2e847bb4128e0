"""Lint a catalogue and count its exemptions (A2, A3, A5, A10).

The input is every contract and module, local or vendored, of a mesh or a standalone catalogue. Unlike
`gitmesh check`, the lint covers unassigned definitions and catalogue-wide rules.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.catalogue.image_facts import image_warnings
from gitmesh.catalogue.literals import (
    MeshLiterals,
    hard_coded_refusals,
    host_state_warnings,
    literal_warnings,
)
from gitmesh.core.definition.commands import command_flaws
from gitmesh.core.definition.containers import unpublished_upstreams
from gitmesh.core.definition.image_changes import image_flaws
from gitmesh.core.definition.podman_limits import podman_warnings
from gitmesh.core.definition.provides import provision_warnings
from gitmesh.core.definition.served_names import unread_name_warnings
from gitmesh.core.definition.unused import consumed_fields, enforced_field_warnings
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.container_settings import settings_of
from gitmesh.core.model.mesh import Container, Mesh, Module
from gitmesh.core.model.refusal import At, Refusal, relocate_refusal, sort_refusals
from gitmesh.repo.load.commit import load

DEFINITIONS = ("modules/", "contracts/", "catalogue/", "seats.yaml")
"""Path prefixes of catalogue files."""


class Exemption(Struct, frozen=True):
    """A deviation from a rule, justified by `reason` and counted by `kind`."""

    kind: str
    module: str
    what: str
    reason: str
    at: At


class LintResult(Struct, frozen=True):
    """Sorted refusals and warnings, and the exemptions."""

    refusals: tuple[Refusal, ...]
    counted: tuple[Exemption, ...]
    warnings: tuple[Refusal, ...] = ()
    """Suspicious findings that do not fail the lint."""

    @property
    def counts(self) -> dict[str, int]:
        """Return the number of exemptions of each kind."""
        return {kind: sum(each.kind == kind for each in self.counted) for kind in ("exceptions", "env-files")}


def lint(
    files: Mapping[str, bytes],
    refused: Sequence[Refusal] = (),
    also: Callable[[Mesh], Iterable[Refusal]] = lambda _: (),
) -> LintResult:
    """Lint the definitions among the `files` of a mesh or standalone catalogue.

    `refused` holds refusals from reading the files, and `also` yields extra warnings. The rest of the mesh
    supplies the names that local modules must not hard-code, and the secrets that operators set as variables.
    """
    mesh, load_refusals = load(files, unread=refused)
    refusals = [each for each in (*refused, *load_refusals) if each.at.file.startswith(DEFINITIONS)]
    warnings = list(also(mesh))
    own_names = {mesh.name, *mesh.nodes} - {""}
    given, consumed = MeshLiterals.of(mesh), consumed_fields(mesh.modules.values())
    for module in mesh.defined_modules().values():
        # A vendored module is independent of this mesh, so a matching node name is a coincidence.
        refusals += hard_coded_refusals(module, () if _is_vendored(module) else own_names)
        # Refuse even without a version tag: the next digest might start without the existing data.
        refusals += [each.refusal for each in image_flaws(module)]
        for flaw in command_flaws(module):
            (refusals if flaw.sure else warnings).append(flaw.refusal)
        warnings += literal_warnings(module, MeshLiterals() if _is_vendored(module) else given)
        warnings += host_state_warnings(module)
        warnings += enforced_field_warnings(module, consumed)
        warnings += unpublished_upstreams(module)
        warnings += provision_warnings(module, mesh.contracts)
        warnings += unread_name_warnings(module, mesh.contracts)
        warnings += podman_warnings(module)
        warnings += image_warnings(module)
    refusals = [relocate_refusal(each, mesh.dropped_in) for each in refusals]
    warnings = [relocate_refusal(each, mesh.dropped_in) for each in warnings]
    refused_at = {each.at.of_value() for each in refusals}
    warnings = [each for each in warnings if each.at not in refused_at]
    counted = [each for module in mesh.defined_modules().values() for each in _module_exemptions(module)]
    counted += _secret_settings(mesh)
    return LintResult(sort_refusals(refusals), tuple(counted), sort_refusals(warnings))


def _is_vendored(module: Module) -> bool:
    return module.at.file.startswith("catalogue/")


def _module_exemptions(module: Module) -> Iterator[Exemption]:
    for what, reason in module.exceptions.items():
        yield Exemption("exceptions", module.name, what, reason, module.at.child("exceptions", what))
    # A container inherits its env-file and reason through `like`. Count them once.
    seen: set[At] = set()
    for where, container in _containers_and_jobs(module):
        for part in container_parts(container):
            at = part.place("env-file")
            if part.of.env_file_reason and at not in seen:
                seen.add(at)
                yield Exemption("env-files", module.name, where, part.of.env_file_reason, at)


def _secret_settings(mesh: Mesh) -> list[Exemption]:
    """Return the settings that pass a secret in a variable. One that several services share counts once."""
    found: dict[At, Exemption] = {}
    for _, assignment in sorted(mesh.assignments.items()):
        for each in settings_of(mesh, assignment) if assignment.module in mesh.modules else ():
            if each.secret and not each.is_file:
                module, reason = assignment.source_module, "an operator passes this secret as a variable"
                found[each.at] = Exemption("env-files", module, each.key.text, reason, each.at)
    return list(found.values())


def _containers_and_jobs(module: Module) -> Iterator[tuple[str, Container]]:
    yield from module.containers.items()
    yield from ((f"job {name}", job.spec) for name, job in module.jobs.items())
