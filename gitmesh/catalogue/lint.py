"""What the definitions of a whole catalogue are refused for, and what of them is counted (A2, A3, A5, A10).

A catalogue is every contract and module of a mesh repo, its own and the vendored ones, or of a folder that
holds nothing else. What can be said of one definition by itself, `gitmesh check` says as well; here it is
said of those that nobody has assigned, and of what only a catalogue can tell.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.catalogue.image_facts import image_warnings
from gitmesh.catalogue.literals import MeshLiterals, literal_warnings, written_out
from gitmesh.core.definition.commands import command_flaws
from gitmesh.core.definition.containers import unpublished_upstreams
from gitmesh.core.definition.image_changes import image_flaws
from gitmesh.core.definition.podman_limits import podman_warnings
from gitmesh.core.definition.provides import provision_warnings
from gitmesh.core.definition.unused import consumed_fields, needed_yet_unused
from gitmesh.core.definition.variables import parts
from gitmesh.core.model.mesh import Container, Mesh, Module
from gitmesh.core.model.refusal import At, Refusal, relocate_refusal, sort_refusals
from gitmesh.repo.load.commit import load

DEFINITIONS = ("modules/", "contracts/", "catalogue/", "seats.yaml")
"""Where the files of a catalogue lie."""


class Exemption(Struct, frozen=True):
    """Something that a definition may do with a `reason`, and that is counted by its `kind`."""

    kind: str
    module: str
    what: str
    reason: str
    at: At


class LintResult(Struct, frozen=True):
    """What a lint says: the refusals in order, and what is counted of the `kinds` that it looked for."""

    refusals: tuple[Refusal, ...]
    counted: tuple[Exemption, ...]
    warnings: tuple[Refusal, ...] = ()
    """What looks wrong and may work: they leave a catalogue clean."""
    kinds: tuple[str, ...] = ("exceptions", "env-files")

    @property
    def counts(self) -> dict[str, int]:
        """How many there are of each kind."""
        return {kind: sum(each.kind == kind for each in self.counted) for kind in self.kinds}


def lint(
    files: Mapping[str, bytes],
    refused: Sequence[Refusal] = (),
    also: Callable[[Mesh], Iterable[Refusal]] = lambda _: (),
) -> LintResult:
    """What the definitions among `files` (a mesh repo's, or a catalogue's own) say against the rules.

    `refused` is what reading the files was refused for already. What else a mesh says is no matter here,
    but for the names of its nodes and its own, which its own modules may not write out, and for what
    `also` warns of.
    """
    mesh, wrong = load(files, unread=refused)
    refusals = [each for each in (*refused, *wrong) if each.at.file.startswith(DEFINITIONS)]
    warnings = list(also(mesh))
    own_names = {mesh.name, *mesh.nodes} - {""}
    given, consumed = MeshLiterals.of(mesh), consumed_fields(mesh.modules.values())
    for module in mesh.modules.values():
        # One that was vendored knows no mesh, so that a node's name in it is a word like any other.
        refusals += written_out(module, () if _is_vendored(module) else own_names)
        # Also where no tag tells the version: the next digest may be one that begins without the data.
        refusals += [each.refusal for each in image_flaws(module)]
        for flaw in command_flaws(module):
            (refusals if flaw.sure else warnings).append(flaw.refusal)
        warnings += literal_warnings(module, MeshLiterals() if _is_vendored(module) else given)
        warnings += needed_yet_unused(module, consumed)
        warnings += unpublished_upstreams(module)
        warnings += provision_warnings(module)
        warnings += podman_warnings(module)
        warnings += image_warnings(module)
    refusals = [relocate_refusal(each, mesh.dropped_in) for each in refusals]
    warnings = [relocate_refusal(each, mesh.dropped_in) for each in warnings]
    refused_at = {each.at.of_value() for each in refusals}
    warnings = [each for each in warnings if each.at not in refused_at]
    counted = [each for module in mesh.modules.values() for each in _counted(module)]
    return LintResult(sort_refusals(refusals), tuple(counted), sort_refusals(warnings))


def _is_vendored(module: Module) -> bool:
    return module.at.file.startswith("catalogue/")


def _counted(module: Module) -> Iterator[Exemption]:
    for what, reason in module.exceptions.items():
        yield Exemption("exceptions", module.name, what, reason, module.at.child("exceptions", what))
    # A container that is like another takes its env-file over, and the reason with it: that is one.
    seen: set[At] = set()
    for where, container in _containers(module):
        for part in parts(container):
            at = part.place("env-file")
            if part.of.env_file_reason and at not in seen:
                seen.add(at)
                yield Exemption("env-files", module.name, where, part.of.env_file_reason, at)


def _containers(module: Module) -> Iterator[tuple[str, Container]]:
    yield from module.containers.items()
    yield from ((f"job {name}", job.spec) for name, job in module.jobs.items())
