"""Create or update an imported module's assignments, and compare them with the Compose files."""

from __future__ import annotations

import re

from gitmesh.app.checks.git_hints import with_history
from gitmesh.app.compose_import.drafting import supplied_secrets
from gitmesh.app.edits.assignment_draft import (
    AssignmentDraft,
    set_connection_limits,
    set_default_names,
)
from gitmesh.app.edits.file_headings import add_assignment_headings
from gitmesh.app.edits.hosted_choice import unchosen_servers
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.common.ledger import Disposition, ImportAnswer, Ledger
from gitmesh.composefile.common.value import ComposeLine
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.reconcile.carry_over import note_route_names
from gitmesh.core.model.hosted import NOT_BACKED_UP
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.refusal import Code
from gitmesh.repo.yaml.document import read

_CONFLICT_CODES = (Code.AMBIGUOUS_PROVIDER, Code.NO_PROVIDER, Code.NAME_HELD, Code.PORT_HELD, Code.PLACE_HELD)


def assign_to_node(
    checkout: Checkout, module: str, node: str, drafted: ModuleDraft, changes: dict[str, bytes | None]
) -> dict[str, bytes | None]:
    """Return the assignment file for `node`, keeping its existing settings. Raises CommandError."""
    draft = AssignmentDraft.of(checkout.with_files(_with_placeholder_digests(changes, module)), module, node)
    existing = checkout.mesh.assignments.get(f"{module}@{node}")
    others = [each.id for each in checkout.assignments_of(module)]
    if existing is None and others:
        # Usually the module was moved, and the command comes from the shell history.
        message = (
            f"the module is already assigned as {others[0]}\n"
            "to update it, import without --node\n"
            "to correct its node, use `gitmesh move` or `gitmesh remove`\n"
            f"to add a second instance, run `gitmesh assign {module} {node}`\n"
            "to import a different project, pass --name"
        )
        raise UsageError(message)
    if existing is None and module in draft.checkout.mesh.modules:
        add_assignment_headings(draft, draft.checkout.mesh.modules[module])
    for key, values in drafted.assignment.items():
        present = () if existing is None else getattr(existing, key)
        draft.put_each(key, {name: value for name, value in values.items() if name not in present})
    set_default_names(draft, f"{module}@{node}")
    if existing is None:
        _refuse_hosted_servers(draft, module, node)
        set_connection_limits(draft, f"{module}@{node}")
    return {draft.path: draft.blob}


def _refuse_hosted_servers(draft: AssignmentDraft, module: str, node: str) -> None:
    """Raise RefusedError if the new assignment would use a hosted server, which `import` cannot choose."""
    for name, server, others in unchosen_servers(draft, f"{module}@{node}"):
        local = others or [f"postgres@{node}    (after `gitmesh add postgres --node {node}`)"]
        lines = (
            f"{server} would keep {module}@{node}.{name} {NOT_BACKED_UP}",
            "import without --node, choose a server with one of these commands, then repeat this import",
            *(f"  gitmesh assign {module} {node} --pin {name}={each}" for each in (server, *local)),
        )
        raise RefusedError("\n".join(lines))


def refuse_new_hosted_servers(checkout: Checkout, module: str, changes: dict[str, bytes | None]) -> None:
    """Raise RefusedError if a re-import would give an existing service a hosted server that nobody chose."""
    after = checkout.with_files(_with_placeholder_digests(changes, module))
    for each in checkout.services_running(module):
        draft = AssignmentDraft.of(after, each.module, each.node)
        for name, server, others in () if each.disposable else unchosen_servers(draft, each.id):
            # `assign --pin` cannot name a requirement that the module does not have yet.
            if name in _new_requirements(checkout, after, module):
                raise RefusedError(
                    f"{server} would keep {each.id}.{name} {NOT_BACKED_UP}\n"
                    f"to choose a server, add one of these to `pins` in {each.at.file}, then repeat this "
                    "import" + "".join(f"\n  {name}: {one}" for one in (server, *others))
                )


def _with_placeholder_digests(changes: dict[str, bytes | None], module: str) -> dict[str, bytes | None]:
    """Add dummy digests to unpinned images, or the module would be refused and get no host name."""
    path = f"modules/{module}/module.yaml"
    unpinned = re.compile(rb"(?m)^( +image: '?[\w./:-]+)('?)$")
    return changes | {path: unpinned.sub(rb"\1@sha256:" + b"0" * 64 + rb"\2", changes[path] or b"")}


def update_assignments(
    checkout: Checkout, module: str, changes: dict[str, bytes | None]
) -> dict[str, bytes | None]:
    """Return the assignment files with headings for new requirements and no pins for newly optional ones.

    A pin counts as a use, so it would keep a disabled route enabled.
    """
    after = checkout.with_files(changes)
    found: dict[str, bytes | None] = {}
    off = _optional_requirements(after, module) - _optional_requirements(checkout, module)
    for each in checkout.services_running(module):
        if each.disposable:  # a preview inherits its template's settings
            continue
        draft = AssignmentDraft.of(after, each.module, each.node)
        before = draft.blob
        for name in sorted(off & each.pins.keys() - {*each.uses}):
            draft.drop(["pins", name])
        if each.spread is None and _new_requirements(checkout, after, module):
            add_assignment_headings(draft, after.mesh.modules[module])
        if draft.blob != before:
            found[draft.path] = draft.blob
    return found


def _optional_requirements(checkout: Checkout, module: str) -> set[str]:
    found = checkout.mesh.modules.get(module)
    return {name for name, each in found.requires.items() if each.optional} if found else set()


def _new_requirements(checkout: Checkout, after: Checkout, module: str) -> set[str]:
    old, new = (each.mesh.modules.get(module) for each in (checkout, after))
    return set(new.requires if new else ()) - set(old.requires if old else ())


def drop_answered_questions(checkout: Checkout, module: str, node: str | None, ledger: Ledger) -> None:
    """Replace the questions in `ledger` that assignments or supplied secrets already answer."""
    existing = [each for each in checkout.assignments_of(module) if node in (None, each.node)]
    path = f"modules/{module}/module.yaml"
    handed = supplied_secrets(
        checkout, module, read(path, checkout.files[path])[0] if path in checkout.files else None
    )
    for entry in ledger.with_outcome(Disposition.ASKS) if existing else ():
        secret = next((each.name for each in entry.answers if each.action == "hand"), "")
        # A route that is in use has a name, even if it is not the suggested one.
        needed = [each for each in entry.answers if each.action == entry.answers[0].action]
        if needed and all(_has_answer(each, answer) for each in existing for answer in needed):
            del ledger.entries[entry]
            ledger.imported(entry.at, entry.about, f"the assignment already covers `{entry.command}`")
        elif secret and all(f"{each.id}.{secret}" in checkout.mesh.handed for each in existing):
            del ledger.entries[entry]
            why = "this secret was already supplied; supply it again if its value has changed"
            if secret not in handed:
                why = f"the supplied secret is not used; set `source: operator` for `{secret}` in the module"
            ledger.ask_for(entry.at, entry.about, why, *(entry.answers if secret in handed else ()))


def _has_answer(assignment: Assignment, answer: ImportAnswer) -> bool:
    """Return whether the assignment already has the setting that `answer` suggests. False for secrets."""
    match answer.action:
        case "place":
            return answer.name in assignment.place and answer.value in (None, assignment.place[answer.name])
        case "grant":
            return answer.name in assignment.grants
        case "use":
            return answer.name in assignment.uses or answer.name in assignment.pins
        case "set":
            return answer.name in assignment.values
        case "hand":
            return False


def compare_with_assignments(after: Checkout, module: str, draft: ModuleDraft) -> None:
    """Add a ledger question for each drafted host name or path that assignments lack or set differently."""
    existing = after.assignments_of(module)
    for each in existing[:1]:
        note_route_names(draft, each.values)
    for key in ("values", "place"):
        for name, value in draft.assignment.get(key, {}).items():
            answer = ImportAnswer("place" if key == "place" else "set", name, value)
            if not existing:
                at = ComposeLine(f"modules/{module}/module.yaml", 1)
                draft.ledger.ask_for(at, name, "this setting belongs in an assignment", answer)
            for each in (each for each in existing if getattr(each, key).get(name) != value):
                at = ComposeLine(f"assignments/{each.node}/{module}.yaml", 1)
                why = (
                    f"{each.id} keeps {getattr(each, key).get(name, 'no value')}, but the Compose files "
                    f"specify {value}"
                )
                how = (
                    f"assign {module} {each.node} {answer}"
                    if key == "place"
                    else f"set {each.id} {name}={value}"
                )
                draft.ledger.ask(at, name, f"{why}; which is correct?", f"gitmesh {how}")


def note_conflicts(after: Checkout, module: str, ledger: Ledger) -> None:
    """Add a question for each missing or ambiguous provider and each conflicting name, port or path."""
    for refusal in with_history(after, after.resolve()[1]):
        if refusal.code in _CONFLICT_CODES and module_of(refusal.subject) == module:
            first = next((each for each in refusal.answers if each.command), None)
            how = "`gitmesh check` lists all fixes" + (f"; one is to {first.text}" if first else "")
            at = ComposeLine(refusal.at.file, 1)
            ledger.ask(at, refusal.subject, f"{refusal.message}; {how}", first.command if first else None)
