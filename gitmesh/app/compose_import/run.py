"""The operation behind `gitmesh import compose`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gitmesh.app.checks.git_hints import gitignore_warnings
from gitmesh.app.compose_import.arguments import ImportArguments
from gitmesh.app.compose_import.assignments import (
    assign_to_node,
    compare_with_assignments,
    drop_answered_questions,
    note_conflicts,
    refuse_new_hosted_servers,
    update_assignments,
)
from gitmesh.app.compose_import.drafting import draft_for_mesh, existing_module_files, module_changes
from gitmesh.app.compose_import.inputs import input_files, load_project, note_unread_files
from gitmesh.app.compose_import.naming import choose_module_name
from gitmesh.app.compose_import.plain_settings import check_variables_exist, offer_plain_settings
from gitmesh.app.compose_import.result import ImportResult, no_services_error
from gitmesh.app.edits.save_edits import exposed_input_warnings, write_changes
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.workspace.arguments import check_node_exists
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import unused_starter_files
from gitmesh.composefile.common.value import ComposeLine
from gitmesh.composefile.emit.module_yaml import UnwritableModuleError
from gitmesh.composefile.reconcile.merge_edits import missing_env_file, why_damaged
from gitmesh.repo.git.path_grammar import IMPORT_RECORD


@contextmanager
def _report_unwritable_module() -> Iterator[None]:
    try:
        yield
    except UnwritableModuleError as error:
        raise CommandError(str(error)) from None


@_report_unwritable_module()
def import_compose(
    checkout: Checkout,
    arguments: ImportArguments,
    *,
    dry_run: bool = False,
    confirmed: bool = False,
    progress: Callable[[str], None] = lambda text: None,
) -> ImportResult:
    """Convert Compose files into a module, optionally assign it to a node, and write the files.

    Changes to an existing module are written only if `confirmed`. Raises CommandError.
    """
    checkout, files, node = checkout.require_settings(), arguments.files, arguments.node
    if node is not None:
        check_node_exists(checkout.mesh, node)
    progress("reading the Compose files")
    project = load_project(files, arguments.profiles)
    check_variables_exist(project, arguments.plain)
    module = choose_module_name(checkout, project, arguments)
    if any(each.instance_of for each in checkout.assignments_of(module)):
        raise UsageError(
            f"`{module}` is already the name of an instance", "gitmesh import compose … --name NAME"
        )
    before = checkout
    replaced: dict[str, bytes | None] = dict.fromkeys(unused_starter_files(checkout, module))
    if replaced:
        checkout = checkout.with_files(replaced)
    broken = next((each for each in project.problems if each.is_syntax or each.hides_value), None)
    if broken is not None and f"modules/{module}/module.yaml" in checkout.files:
        # A broken file turns its routes off, or its settings into their defaults.
        raise CommandError(f"{broken.at}: {broken.message}; modules/{module} was not changed")
    existing = existing_module_files(checkout, module, project)
    if why := why_damaged(existing):
        raise CommandError(f"modules/{module}/{why}")
    if why := missing_env_file(project, existing.get(IMPORT_RECORD, b"")):
        raise CommandError(f"{why}; modules/{module} was not changed")
    draft = draft_for_mesh(
        project, module, node, checkout, existing, plain=arguments.plain, progress=progress
    )
    progress("checking the module")
    note_unread_files(files, project, draft.ledger)
    if not draft.module["containers"] and "jobs" not in draft.module:
        raise no_services_error(draft.ledger)
    changes, differences, edits = module_changes(existing, module, draft)
    if differences:
        changes |= update_assignments(checkout, module, changes)
    drop_answered_questions(
        checkout.with_files(changes) if differences else checkout, module, node, draft.ledger
    )
    offer_plain_settings(draft, arguments)
    if node is not None:
        changes |= assign_to_node(checkout, module, node, draft, changes)
    if differences:
        refuse_new_hosted_servers(checkout, module, changes)
    after = checkout.with_files(changes)
    compare_with_assignments(after, module, draft)
    note_conflicts(after, module, draft.ledger)
    changes = replaced | changes
    needs_confirmation = bool(differences) and not confirmed
    if not dry_run and not needs_confirmation:
        write_changes(before, before.differing(changes))
    for ignored in gitignore_warnings(after):
        draft.ledger.ask(ComposeLine(ignored.subject, 1), "", ignored.message, ignored.answers[0].command)
    nodes = [each.node for each in checkout.assignments_of(module)]
    return ImportResult(
        checkout=before,
        changes=changes,
        module=module,
        project=project.name,
        node=node or (nodes[0] if len(nodes) == 1 else None),
        ledger=draft.ledger,
        differences=differences,
        edits=edits,
        warnings=exposed_input_warnings(checkout, input_files(project)),
        dry_run=dry_run,
        needs_confirmation=needs_confirmation,
    )
