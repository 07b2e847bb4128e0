"""Draft the change that `gitmesh add` commits: the module, its node and its assignment. Writes nothing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from gitmesh.app.errors import RefusedError, UsageError, did_you_mean
from gitmesh.app.workspace.arguments import check_node_exists
from gitmesh.app.workspace.assign import (
    AssignOptions,
    AssignPrompter,
    assignable_module,
    complete_assignment,
    draft_assignment,
)
from gitmesh.app.workspace.assignment_draft import set_default_names
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import contract_paths, shipped_files, shipped_modules
from gitmesh.core.model.mesh import Module, Node
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.report.terminal import render

_NODE_INDEPENDENT_CODES = (Code.VALUE_MISSING, Code.AMBIGUOUS_PROVIDER)
"""Refusals that the operator must fix on any node, so they do not make a node unsuitable."""


class DraftListener(Protocol):
    """The events and questions that arise while an addition is drafted."""

    def using_bundled_module(self, module: str) -> None:
        """Report that the mesh lacks the module, so the bundled one is copied in."""

    def assignment_completed(self, notes: Sequence[str]) -> None:
        """Report the notes about the choices and values that were filled in."""

    def choose_node(self, module: str, suitable: Sequence[str], why_not: Mapping[str, str]) -> str:
        """Return one of the `suitable` nodes. `why_not` maps every node to its problem, or to ""."""


class Addition(Struct, frozen=True):
    """A request to add the module `name`. Its methods raise `CommandError`.

    `head` is the last commit and `tree` the working tree. `prompter` is None if nobody can be asked.
    """

    name: str
    head: Checkout
    tree: Checkout
    wishes: AssignOptions
    prompter: AssignPrompter | None
    listener: DraftListener

    def prepare(self, node: str | None) -> tuple[str, Checkout]:
        """Return the chosen node, and HEAD with only this addition applied. Raise if that is refused."""
        base = self._with_module()
        module = assignable_module(base, self.name)
        node = self._select_node(base, module, node)
        id_, path = f"{self.name}@{node}", f"assignments/{node}/{self.name}.yaml"
        base = base.with_files({path: self.tree.files.get(path, base.files.get(path))})
        if id_ not in self.head.mesh.assignments or self.wishes != AssignOptions():
            draft, _ = draft_assignment(base, module, node, self.wishes)
            self.listener.assignment_completed(complete_assignment(draft, module, id_, self.prompter))
            base = draft.after()
        if refusals := base.resolve()[1]:
            raise self._refusal_error(base, id_, refusals)
        return node, base

    def _with_module(self) -> Checkout:
        """Return HEAD with the module from the working tree, or the bundled module if the mesh lacks it."""
        own = {path: blob for path, blob in self.tree.files.items() if path.startswith(self._module_folder)}
        if own or self.name in self.head.mesh.modules:
            gone = dict.fromkeys(
                path for path in self.head.files if own and path.startswith(self._module_folder)
            )
            new = set(contract_paths(self.tree.mesh.modules.get(self.name))) - self.head.files.keys()
            return self.head.with_files({**gone, **own, **{path: self.tree.files.get(path) for path in new}})
        if self.name in shipped_modules():
            self.listener.using_bundled_module(self.name)
            return self.head.with_files(shipped_files(self.head, self.name))
        if self.name in self.tree.mesh.modules:
            raise UsageError(f"`{self.name}` belongs to a catalogue that is not committed", "git status")
        known = sorted({*self.tree.mesh.modules, *shipped_modules()})
        hint = did_you_mean(self.name, known)
        raise UsageError(
            f"unknown module `{self.name}`{hint}\navailable modules: {', '.join(known)}",
            "gitmesh import compose FILE  # for any other application",
        )

    @property
    def _module_folder(self) -> str:
        return f"modules/{self.name}/"

    def _select_node(self, base: Checkout, module: Module, requested: str | None) -> str:
        """Return the `requested` node, the node that already has the module, or a suitable node."""
        nodes = base.mesh.nodes
        assigned = sorted(each.node for each in self.tree.assignments_of(self.name))
        if requested is None and assigned[1:]:
            raise UsageError(
                f"{self.name} is already assigned to {', '.join(assigned)}\nselect a node with --node"
            )
        node = requested or next(iter(assigned or (nodes if len(nodes) == 1 else ())), None)
        if node is None:
            return self._choose_node(
                {name: self._why_unsuitable(base, module, nodes[name]) for name in sorted(nodes)}
            )
        check_node_exists(base.mesh, node)
        if node in nodes and (why := _why_unavailable(nodes[node])):
            raise RefusedError(f"{node} cannot run {self.name}: {why}", f"gitmesh status {node}")
        return node

    def _why_unsuitable(self, base: Checkout, module: Module, node: Node) -> str:
        """Return the reason why the node cannot run the module, or an empty string if it can."""
        if why := _why_unavailable(node):
            return why
        draft, _ = draft_assignment(base, module, node.name, self.wishes)
        set_default_names(draft, f"{self.name}@{node.name}")
        refusals = (each for each in draft.after().resolve()[1] if each.code not in _NODE_INDEPENDENT_CODES)
        return next((f"{each.subject}: {each.message}" for each in refusals), "")

    def _choose_node(self, why_not: Mapping[str, str]) -> str:
        """Return a node whose entry in `why_not` is empty, asking the operator if there are several."""
        suitable, table = [node for node, why in why_not.items() if not why], suitability_table(why_not)
        if not suitable:
            answers = f"gitmesh add {self.name} --node NODE  # shows the fixes for that node"
            raise RefusedError(f"no node can run {self.name}:{table}", answers)
        if suitable[1:] and self.prompter is None:
            command = f"gitmesh add {self.name} --node {suitable[0]}"
            raise UsageError(f"several nodes can run {self.name}:{table}", command)
        return self.listener.choose_node(self.name, suitable, why_not)

    def _refusal_error(self, after: Checkout, id_: str, refusals: Sequence[Refusal]) -> RefusedError:
        """Return an error for the refusals. Suggest --set, because `gitmesh set` has no file to edit yet."""
        missing = [e for e in refusals if e.code is Code.VALUE_MISSING and e.subject.startswith(f"{id_}.")]
        flags = "".join(f" --set {each.subject.removeprefix(f'{id_}.')}=VALUE" for each in missing)
        again = f"gitmesh add {self.name} --node {id_.partition('@')[2]}{flags}" if missing else None
        if len(missing) == len(refusals):
            lines = [f"{each.subject}: {each.message}" for each in missing]
            return RefusedError("\n".join((*lines, "nothing was written")), again)
        report = render(refusals, after.files, colour=False, effect="the service cannot be added").rstrip()
        report += "\n`gitmesh add` accepts --set, --pin, --place, --use, --hold and --grant, like `assign`"
        if others := changed_paths(self.head, self.tree) - changed_paths(self.head, after):
            report += f"\nuncommitted changes were ignored: {', '.join(sorted(others))}"
        return RefusedError(f"the mesh would not resolve:\n\n{report}", again)


def suitability_table(why_not: Mapping[str, str]) -> str:
    """Format each node and the reason why it is unsuitable, if any. Each row starts with a newline."""
    width = max(map(len, why_not), default=0)
    return "".join(
        f"\n  {node:<{width}}  " + (f"unsuitable: {why}" if why else "suitable")
        for node, why in why_not.items()
    )


def _why_unavailable(node: Node) -> str:
    """Return the reason why the node cannot run any service, or an empty string if it can."""
    if node.state != "active":
        return f"the node is {node.state}"
    return "the node has not enrolled" if node.keys is None else ""


def changed_paths(before: Checkout, after: Checkout) -> set[str]:
    return {path for path in {*before.files, *after.files} if before.files.get(path) != after.files.get(path)}
