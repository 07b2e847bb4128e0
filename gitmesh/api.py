"""The public Python API: check, plan, inspect and edit a mesh (docs/reference/python-api.md).

The names in `__all__` stay compatible between releases, so no internal model or error may leave this module.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from os import PathLike
from pathlib import Path
from types import MappingProxyType

from gitmesh.app import errors
from gitmesh.app.status import read_status
from gitmesh.app.workspace.arguments import validate_value
from gitmesh.app.workspace.assign import AssignOptions, assign_module
from gitmesh.app.workspace.assignment_edits import pin_provider, set_assignment_value, unassign_module
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.check import check_checkout
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.move import move_assignment
from gitmesh.app.workspace.plan import UnresolvedCommitError, plan_checkout
from gitmesh.app.workspace.save_edits import MeshEdit, save_edit
from gitmesh.core.model.mesh import Assignment, ProviderKind
from gitmesh.core.model.plan_steps import Step
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.report import json as refusal_report
from gitmesh.report import plan as plan_report
from gitmesh.report.overview import describe_cause

__all__ = [
    "AssignmentInfo",
    "ChangeRefusedError",
    "CheckReport",
    "Diagnostic",
    "GitmeshError",
    "InvalidArgumentError",
    "MeshInfo",
    "NodeInfo",
    "PlanReport",
    "PlanStep",
    "SaveConflictError",
    "StatusProblem",
    "StatusReport",
    "Workspace",
]


class GitmeshError(Exception):
    """An operation failed. `command` is a shell command that may fix the problem."""

    def __init__(self, message: str, command: str | None = None) -> None:
        super().__init__(message)
        self.command = command


class InvalidArgumentError(GitmeshError):
    """A name is unknown or a value is invalid."""


class ChangeRefusedError(GitmeshError):
    """The mesh does not resolve, or its rules forbid the edit."""


class SaveConflictError(GitmeshError):
    """An edited file changed on disk after it was read. Nothing was written."""


@dataclass(frozen=True, kw_only=True)
class Diagnostic:
    """A refusal or warning. `file` is relative to the mesh repository."""

    code: str
    subject: str
    message: str
    file: str
    line: int | None

    def __str__(self) -> str:
        location = f"{self.file}:{self.line}" if self.line else self.file
        return f"{location}: {self.message} [{self.code}]"


@dataclass(frozen=True, kw_only=True)
class CheckReport:
    """The result of `Workspace.check`. `ok` means that there are no refusals."""

    ok: bool
    refusals: tuple[Diagnostic, ...]
    warnings: tuple[Diagnostic, ...]


@dataclass(frozen=True, kw_only=True)
class NodeInfo:
    """A node as configured. `state` is active, paused or revoked."""

    name: str
    address: str
    public: str | None
    labels: tuple[str, ...]
    state: str


@dataclass(frozen=True, kw_only=True)
class AssignmentInfo:
    """A module on a node. `providers` and `public_names` are keyed by requirement."""

    id: str
    module: str
    node: str
    images: tuple[str, ...]
    grants: tuple[str, ...]
    seats: tuple[str, ...]
    providers: Mapping[str, str]
    public_names: Mapping[str, str]


@dataclass(frozen=True, kw_only=True)
class MeshInfo:
    """A resolved mesh, with nodes by name and assignments by ID."""

    name: str
    nodes: Mapping[str, NodeInfo]
    assignments: Mapping[str, AssignmentInfo]


@dataclass(frozen=True, kw_only=True)
class PlanStep:
    """One action of a plan. `assignment` is None for mesh-wide steps, such as purging data."""

    action: str
    subject: str
    assignment: str | None


@dataclass(frozen=True, kw_only=True)
class PlanReport:
    """The result of `Workspace.plan`. `changes` maps assignment IDs to new, changed or left."""

    changes: Mapping[str, str]
    steps: tuple[PlanStep, ...]
    markdown: str


@dataclass(frozen=True, kw_only=True)
class StatusProblem:
    """A root cause of failures or waits. `severity` is failed, overdue, waiting or paused."""

    subject: str
    reason: str
    severity: str
    message: str


@dataclass(frozen=True, kw_only=True)
class StatusReport:
    """The result of `Workspace.status`. `ok` means that nothing has failed, is overdue or has expired."""

    ok: bool
    summary: str
    deploy: int
    commit: str
    states: Mapping[str, str]
    problems: tuple[StatusProblem, ...]


class Workspace:
    """A snapshot of a mesh repository's working tree, plus unsaved edits.

    Editing methods return notes for the operator. An edit that raises leaves the workspace unchanged.
    """

    def __init__(self, path: str | PathLike[str] = ".", *, fetch: bool = True) -> None:
        """Open the mesh in the directory `path`. With `fetch`, get the latest deployment from origin."""
        with _public_errors():
            self._saved = self._edited = open_to_edit(Path(path).resolve(), fetch=fetch, quiet=True)
        self.fetch_failed: bool = self._saved.fetch_failed

    def check(self) -> CheckReport:
        """Validate the mesh with its unsaved edits."""
        with _public_errors():
            checked = check_checkout(self._edited)
            warnings = checked.warnings(working_tree=True)
        return CheckReport(
            ok=not checked.refusals,
            refusals=_diagnostics(checked.refusals, self._edited),
            warnings=_diagnostics(warnings, self._edited),
        )

    def resolve(self) -> MeshInfo:
        """Return the nodes and assignments, with unsaved edits.

        Raises ChangeRefusedError if `check` fails, so that no policy passes on a partly loaded mesh.
        """
        with _public_errors():
            checked = check_checkout(self._edited)
        if checked.refusals:
            raise _unresolved_error("the mesh", checked.refusals, self._edited)
        mesh = checked.resolution.mesh
        nodes = {
            name: NodeInfo(
                name=name, address=node.address, public=node.public, labels=node.labels, state=node.state
            )
            for name, node in mesh.nodes.items()
        }
        assignments = {
            id_: _assignment_info(each, checked.resolution) for id_, each in mesh.assignments.items()
        }
        return MeshInfo(
            name=mesh.name, nodes=MappingProxyType(nodes), assignments=MappingProxyType(assignments)
        )

    def plan(self, base: str | None = None) -> PlanReport:
        """Compare the mesh and its unsaved edits with the revision `base` (default: the deployed commit)."""
        with _public_errors():
            change = plan_checkout(self._edited, base)
        plan = change.plan
        assignments = [each for on_node in plan.nodes.values() for each in on_node]
        mesh_wide = (*plan.everywhere, *(each.step for each in plan.secrets), *plan.kept)
        return PlanReport(
            changes=MappingProxyType({each.assignment: each.change for each in assignments}),
            steps=(
                *(_plan_step(step, each.assignment) for each in assignments for step in each.steps),
                *(_plan_step(step, None) for step in mesh_wide),
            ),
            markdown=plan_report.as_markdown(plan, change.base.where),
        )

    def status(self, *, credentials: str | PathLike[str] | None = None) -> StatusReport:
        """Fetch the nodes' reports. `credentials` is a git-credential-store file for an HTTPS origin."""
        with _public_errors():
            overview = read_status(self._saved.folder, None if credentials is None else Path(credentials))
        status = overview.status
        states = {id_: state for node in status.nodes for id_, state in node.assignments.items()}
        problems = tuple(
            StatusProblem(
                subject=cause.condition.subject,
                reason=cause.condition.reason.value,
                severity=cause.condition.severity.value,
                message=describe_cause(cause),
            )
            for cause in overview.causes
        )
        return StatusReport(
            ok=not (overview.wrong or status.stale),
            summary=overview.summary,
            deploy=status.seq,
            commit=status.commit,
            states=MappingProxyType(states),
            problems=problems,
        )

    def assign(
        self,
        module: str,
        node: str,
        *,
        values: Mapping[str, object] | None = None,
        pins: Mapping[str, str] | None = None,
        places: Mapping[str, str | int] | None = None,
        uses: Sequence[str] = (),
        seats: Sequence[str] = (),
        grants: Sequence[str] = (),
        fresh: Sequence[str] = (),
        moved: Sequence[str] = (),
    ) -> tuple[str, ...]:
        """Assign a module to a node, or edit the assignment. The keywords match `gitmesh assign`."""
        with _public_errors():
            options = AssignOptions(
                pins=tuple(f"{name}={provider}" for name, provider in (pins or {}).items()),
                places=tuple(f"{name}={place}" for name, place in (places or {}).items()),
                uses=tuple(uses),
                seats=tuple(seats),
                grants=tuple(grants),
                fresh=tuple(fresh),
                moved=tuple(moved),
            )
            edit, _ = assign_module(self._edited, module, node, options, typed_values=values)
            return self._apply(edit)

    def unassign(self, module: str, node: str) -> tuple[str, ...]:
        """Remove an assignment and keep its data. Raises ChangeRefusedError if other assignments use it."""
        with _public_errors():
            return self._apply(unassign_module(self._edited, module, node))

    def set(self, assignment: str, key: str, value: object) -> tuple[str, ...]:
        """Set a configuration value, or remove it if `value` is None. Strings are not parsed as YAML."""
        with _public_errors():
            return self._apply(set_assignment_value(self._edited, assignment, key, value, validate_value))

    def pin(self, assignment: str, requirement: str, provider: str | None) -> tuple[str, ...]:
        """Pin a requirement to a provider, or remove the pin if `provider` is None."""
        with _public_errors():
            return self._apply(pin_provider(self._edited, [(assignment, requirement)], provider))

    def move(self, assignment: str, node: str) -> tuple[str, ...]:
        """Move an assignment to another node. The notes list the data that must be copied."""
        with _public_errors():
            return self._apply(move_assignment(self._edited, assignment, node))

    def save(self) -> tuple[str, ...]:
        """Write all unsaved edits or none, and return the relative paths that were written or removed."""
        paths = sorted({*self._saved.files, *self._edited.files})
        changes = self._saved.differing({path: self._edited.files.get(path) for path in paths})
        with _public_errors():
            save_edit(MeshEdit(self._saved, changes))
            self._saved = self._edited = open_to_edit(self._saved.folder, quiet=True)
        return tuple(changes)

    def _apply(self, edit: MeshEdit) -> tuple[str, ...]:
        """Apply an edit in memory and return its notes."""
        self._edited = self._edited.preview(edit.final_changes()).require_settings()
        return tuple(edit.notes)


@contextmanager
def _public_errors() -> Iterator[None]:
    """Convert the application layer's errors to this module's."""
    try:
        with errors.expected_errors():
            yield
    except errors.UsageError as error:
        raise InvalidArgumentError(error.message, error.command) from None
    except errors.RefusedError as error:
        raise ChangeRefusedError(error.message, error.command) from None
    except errors.CommandError as error:
        raise GitmeshError(error.message, error.command) from None
    except errors.ConcurrentEditError as error:
        raise SaveConflictError(f"{error} changed after it was read; nothing was written") from None
    except UnresolvedCommitError as error:
        raise _unresolved_error(f"the {error.side} of the plan", error.refusals, error.checkout) from None


def _unresolved_error(subject: str, refusals: Iterable[Refusal], checkout: Checkout) -> ChangeRefusedError:
    lines = "".join(f"\n  {each}" for each in _diagnostics(refusals, checkout))
    return ChangeRefusedError(f"{subject} does not resolve:{lines}")


def _diagnostics(refusals: Iterable[Refusal], checkout: Checkout) -> tuple[Diagnostic, ...]:
    """Convert refusals through their JSON form, so that they match `gitmesh check --format json`."""
    return tuple(
        Diagnostic(
            code=each["code"],
            subject=each["subject"],
            message=each["message"],
            file=each["at"]["file"],
            line=each["at"].get("line"),
        )
        for each in refusal_report.refused(refusals, checkout.files)["refusals"]
    )


def _plan_step(step: Step, assignment: str | None) -> PlanStep:
    return PlanStep(action=step.verb.value, subject=step.subject, assignment=assignment)


def _assignment_info(assignment: Assignment, resolution: Resolution) -> AssignmentInfo:
    module = resolution.mesh.modules[assignment.module]
    providers, public_names = {}, {}
    for name, requirement in module.requires.items():
        binding = resolution.bindings.get((assignment.id, name))
        if binding is None or requirement.kind is not ProviderKind.MODULE:
            continue
        providers[name] = binding.by
        if requirement.contract == "route" and "name" in binding.contract.asks:
            public_names[name] = str(resolution.reader.ask(binding, "name"))
    return AssignmentInfo(
        id=assignment.id,
        module=assignment.module,
        node=assignment.node,
        images=tuple(dict.fromkeys(each.image for each in module.runs if each.image)),
        grants=assignment.grants,
        seats=assignment.holds,
        providers=MappingProxyType(providers),
        public_names=MappingProxyType(public_names),
    )
