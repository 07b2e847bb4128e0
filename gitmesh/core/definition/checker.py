"""What every check of a module's definition has at hand, and how it refuses."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.model.mesh import Assignment, Contract, Module, Node, ProviderKind, Requirement, Schema
from gitmesh.core.model.refusal import At, Code, Fix, Put, Refusal, RelatedPlace, Respell, as_fixes
from gitmesh.core.model.wording import first_and_more, nearest


class ModuleChecker(Struct, frozen=True):
    """One module under check. `broken` are contracts whose files were refused: what needs one is silent."""

    module: Module
    contracts: Mapping[str, Contract]
    seats: Mapping[str, str | None]
    broken: Collection[str] = ()
    refusals: list[Refusal] = field(default_factory=list)

    def contract(self, requirement: Requirement) -> Contract | None:
        """The requirement's contract, if it is known."""
        return contract_of(requirement, self.contracts)

    def host_requirements(self, contracts: Collection[str]) -> list[str]:
        """The names of what the module requires of its host by one of `contracts`."""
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
        """Add a refusal about `name` in the module (the module itself where it is empty). One mistake that
        several containers took over is one."""
        if any((each.code, each.at, each.message) == (code, at, message) for each in self.refusals):
            return
        subject = f"{self.module.name}.{name}" if name else f"module {self.module.name}"
        fixes = as_fixes(answers)
        self.refusals.append(Refusal(code, subject, message, at, related=related, answers=fixes, root=root))

    def lacks(self, requirement: str) -> str:
        """The root of what is refused since the module has no such requirement; empty where it has."""
        return "" if requirement in self.module.requires else f"{self.module.name} requires {requirement}"


def module_refusal(module: Module, code: Code, message: str, at: At, *answers: str | Fix) -> Refusal:
    """A refusal about a module as a whole."""
    return Refusal(code, f"module {module.name}", message, at, answers=as_fixes(answers))


def handed_value_fix(name: str, text: str) -> Fix:
    """The answer to a handed value that is missing or wrong; `text` says what to do."""
    return Fix(text, f"gitmesh hand {name}")


def value_fix(assignment: str, key: str, schema: Schema, text: str) -> Fix:
    """The answer to an operator's value that is missing or wrong, and has to fit `schema`."""
    return Fix(text, f"gitmesh set {assignment} {key} VALUE", types={"VALUE": schema})


def place_fix(assignment: Assignment, requirement: Requirement, text: str) -> Fix:
    """The answer to a place that is missing or wrong. A command would take one node out of a spread."""
    where = "NUMBER" if requirement.contract == "port" else "PATH"
    if assignment.spread is not None:
        return Fix(f"{text}: `place: {{{requirement.name}: {where}}}` in {assignment.at.file}")
    return Fix(text, f"gitmesh place {assignment.id} {requirement.name} {where}")


def address_fix(node: Node, text: str) -> Fix:
    """The answer to a node's address that can't stay."""
    types = {"<ADDRESS>": {"type": "string", "description": "The node's IP address in the private network."}}
    return Fix(text, edits=(Put(node.at.child("address"), "<ADDRESS>"),), types=types)


def suggest(name: str, known: Iterable[str], what: str, within: tuple[str, str] = ("", "")) -> Fix:
    """The answer to an unknown name: the nearest known one first, then all of them. `within` is what stands
    before and behind it in a reference."""
    names = list(known)
    if not names:
        return Fix(f"no {what} is available here")
    near = nearest(name, names)
    meant = f"did you mean `{near}`? " if near else ""
    shown = first_and_more([f"`{each}`" for each in names], 40)
    edits = (Respell(name.join(within), near.join(within)),) if near else ()
    return Fix(f"{meant}available: {shown}", edits=edits, is_spelling_guess=bool(near))
