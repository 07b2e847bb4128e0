"""Shared state of the module checks, and builders of common refusals and fixes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.model.mesh import Assignment, Contract, Module, Node, ProviderKind, Requirement, Schema
from gitmesh.core.model.refusal import At, Code, Fix, Put, Refusal, RelatedPlace, Respell, as_fixes
from gitmesh.core.model.wording import closest_match, first_and_more


class ModuleChecker(Struct, frozen=True):
    """A module being checked and its refusals. Checks that need a `broken` contract are skipped."""

    module: Module
    contracts: Mapping[str, Contract]
    seats: Mapping[str, str | None]
    broken: Collection[str] = ()
    refusals: list[Refusal] = field(default_factory=list)

    def contract(self, requirement: Requirement) -> Contract | None:
        """Return the requirement's contract, or None if it is unknown."""
        return contract_of(requirement, self.contracts)

    def host_requirements(self, contracts: Collection[str]) -> list[str]:
        """Return the names of the module's host requirements that use any of `contracts`."""
        requires = self.module.requires.values()
        return [
            each.name for each in requires if each.kind is ProviderKind.HOST and each.contract in contracts
        ]

    def refuse(
        self,
        code: Code,
        name: str,
        message: str,
        at: At,
        *answers: str | Fix,
        related: tuple[RelatedPlace, ...] = (),
        root: str = "",
    ) -> None:
        """Add a refusal about `name` (the whole module if empty), once even if containers inherit it."""
        if any((each.code, each.at, each.message) == (code, at, message) for each in self.refusals):
            return
        subject = f"{self.module.name}.{name}" if name else f"module {self.module.name}"
        fixes = as_fixes(answers)
        self.refusals.append(Refusal(code, subject, message, at, related=related, answers=fixes, root=root))

    def missing_requirement_cause(self, requirement: str) -> str:
        """Return the root-cause key for a missing requirement, or an empty string if it exists."""
        return "" if requirement in self.module.requires else f"{self.module.name} requires {requirement}"


def module_refusal(module: Module, code: Code, message: str, at: At, *answers: str | Fix) -> Refusal:
    return Refusal(code, f"module {module.name}", message, at, answers=as_fixes(answers))


def handed_value_fix(name: str, text: str) -> Fix:
    """Return a fix that runs `gitmesh hand` for a missing or invalid secret."""
    return Fix(text, f"gitmesh hand {name}")


def value_fix(assignment: str, key: str, schema: Schema, text: str) -> Fix:
    """Return a fix that runs `gitmesh set` with a value that satisfies `schema`."""
    return Fix(text, f"gitmesh set {assignment} {key} VALUE", types={"VALUE": schema})


def place_fix(assignment: Assignment, requirement: Requirement, text: str) -> Fix:
    """Return a fix that sets a path or port. Spreads get no command, which would detach one node."""
    where = "NUMBER" if requirement.contract == "port" else "PATH"
    if assignment.spread is not None:
        return Fix(f"{text}: `place: {{{requirement.name}: {where}}}` in {assignment.at.file}")
    return Fix(text, f"gitmesh place {assignment.id} {requirement.name} {where}")


def address_fix(node: Node, text: str) -> Fix:
    types = {"<ADDRESS>": {"type": "string", "description": "The node's IP address in the private network."}}
    return Fix(text, edits=(Put(node.at.child("address"), "<ADDRESS>"),), types=types)


def suggest(name: str, known: Iterable[str], noun: str, within: tuple[str, str] = ("", "")) -> Fix:
    """Return a fix that suggests known names. `within` is the (prefix, suffix) in a reference."""
    names = list(known)
    if not names:
        return Fix(f"no {noun} is available here")
    near = closest_match(name, names)
    meant = f"did you mean `{near}`? " if near else ""
    shown = first_and_more([f"`{each}`" for each in names], 40)
    edits = (Respell(name.join(within), near.join(within)),) if near else ()
    return Fix(f"{meant}available: {shown}", edits=edits, is_spelling_guess=bool(near))
