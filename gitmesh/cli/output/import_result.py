"""Render the result of `gitmesh import`."""

from __future__ import annotations

from collections.abc import Iterable

import click
from msgspec.structs import replace

from gitmesh.app.compose_import.result import ImportResult, NothingImportedError
from gitmesh.app.edits.save_edits import file_actions, next_step
from gitmesh.app.remote.access import with_route
from gitmesh.cli.output.commit_hints import print_commit_hint
from gitmesh.composefile.common.grouping import group_by_key
from gitmesh.composefile.common.ledger import (
    Disposition,
    ImportAnswer,
    Ledger,
    LedgerEntry,
    Topic,
    plaintext_warning,
)
from gitmesh.core.model.mesh import Json
from gitmesh.report.refusals import json as as_json
from gitmesh.report.results.edit_result import edit_result_json
from gitmesh.text.safe import safe
from gitmesh.text.wording import pluralize


def print_text(result: ImportResult, *, verbose: bool) -> None:
    """Print each Compose setting's outcome, the differences, the written files and the next step."""
    checkout, changes = result.checkout, result.changes
    if result.dry_run:
        module = changes[f"modules/{result.module}/module.yaml"]
        click.echo((module or b"").decode())
    _print_ledger(result.ledger, result.module, result.node, verbose=verbose)
    for line in (*result.edits, *(f"{each.where}: {each.outcome}" for each in result.differences)):
        click.echo(safe(line))
    verbs = (
        ("would write", "would remove")
        if result.dry_run or result.needs_confirmation
        else ("wrote", "removed")
    )
    actions = file_actions(checkout, checkout.differing(changes))
    for path, action in actions:
        click.echo(safe(f"{verbs[action == 'removed']} {path}"))
    if result.needs_confirmation and not result.dry_run:
        click.echo(
            f"if modules/{result.module} belongs to another project, choose a different name with --name"
        )
        click.echo("nothing was written; pass --yes to apply these changes")
    elif not actions and result.edits:
        click.echo(
            f"no changes to import; modules/{result.module} differs only by the edits above; nothing was "
            "written"
        )
    elif not actions:
        click.echo(f"modules/{result.module} is up to date; nothing was written")
    elif not result.dry_run:
        for note in _plaintext_warnings(result, actions):
            click.echo(safe(note))
        print_commit_hint(next_step(checkout.with_files(changes), actions))
        if result.is_new:
            click.echo(_adopt_hint(result))


def print_json(result: ImportResult) -> None:
    """Print an editing command's JSON result, plus each Compose setting's outcome and the differences."""
    checkout, changes = result.checkout, result.changes
    after = checkout.with_files(changes)
    id_ = f"{result.module}@{result.node}"
    refusals = [
        each
        for each in after.resolve()[1]
        if each.at.file in changes or each.subject == id_ or each.subject.startswith(f"{id_}.")
    ]
    unwritten = result.dry_run or result.needs_confirmation
    actions = [(path, "unchanged") for path in changes] if unwritten else file_actions(checkout, changes)
    lists = _ledger_json(result.ledger, result.module, result.node)
    differs = [{"where": each.where, "by_hand": each.by_hand} for each in result.differences]
    notes = [*result.edits, *_plaintext_warnings(result, actions)]
    notes += [_adopt_hint(result)] if result.is_new and not unwritten else []
    click.echo(
        as_json.dump(
            {**edit_result_json(actions, refusals, after.files, notes), "lists": lists, "differs": differs}
        )
    )


def print_failure(error: NothingImportedError, form: str) -> None:
    """Print each Compose setting's outcome and the reason why nothing was written."""
    if form == "json":
        lists = _ledger_json(error.ledger, error.module, None)
        click.echo(as_json.dump({**as_json.failed_result(error.message), "lists": lists}))
    else:
        _print_ledger(error.ledger, error.module, None)
        click.echo(safe(error.message))


def _adopt_hint(result: ImportResult) -> str:
    """Return the instructions for keeping the data of a running project."""
    node = result.node or "NODE"
    # A node is certain to wait only for a running project that has the module's name.
    is_known = result.project.lower().replace("_", "-") == result.module
    unknown = (
        ""
        if is_known
        else f", and a node would start the service without data alongside `{safe(result.project)}`"
    )
    adopt = f"ssh {node} 'docker inspect $(docker ps -q)' | gitmesh node adopt {node} --from -"
    return (
        f"directories without a `place` start empty{unknown}\n"
        "to keep the data of the running containers, run this before you commit: "
        f"{with_route(adopt, node, result.checkout.folder)}"
    )


def _plaintext_warnings(result: ImportResult, actions: Iterable[tuple[str, str]]) -> list[str]:
    """Return the warnings about plaintext secrets, or [] if no module file was written."""
    folder = f"modules/{result.module}/"
    written = (path for path, action in actions if action in ("added", "changed"))
    names = [path.removeprefix(folder) for path in written if path.startswith(folder)]
    return [plaintext_warning(result.module, names), *result.warnings] if names else []


def _print_ledger(ledger: Ledger, module: str, node: str | None, *, verbose: bool = False) -> None:
    for outcome in Disposition:
        entries = _by_urgency(_merge_unset_variables(ledger.with_outcome(outcome)))
        click.echo(f"{outcome.value}: {len(entries) or 'nothing'}")
        for each in entries if verbose else _summarise_variables(entries):
            about = f"{each.about}: " if each.about else ""
            click.echo(safe(f"  {each.at}  {about}{each.message}"))
            if (command := _full_command(each, module, node)) is not None:
                click.echo(safe(f"      {command}"))


def _summarise_variables(entries: list[LedgerEntry]) -> list[LedgerEntry]:
    """Replace the entries for each service's unchanged variables with their number."""
    unchanged = (each for each in entries if each.topic is Topic.UNCHANGED_VARIABLE)
    by_service = group_by_key((each.about.partition(".environment.")[0], each) for each in unchanged)
    counts = [
        replace(
            own[0],
            about=f"{service}.environment",
            message=f"{pluralize(len(own), 'unchanged variable')}, which --verbose lists",
        )
        for service, own in by_service.items()
    ]
    return [each for each in entries if each.topic is not Topic.UNCHANGED_VARIABLE] + counts


def _merge_unset_variables(entries: list[LedgerEntry]) -> list[LedgerEntry]:
    """Replace the questions about variables that stay unset with one that names them all."""
    unset = [each for each in entries if each.topic is Topic.UNSET_VARIABLE]
    names = dict.fromkeys(each.about for each in unset)
    if not names:
        return entries
    merged = replace(unset[0], about=", ".join(names))
    if len(names) > 1:
        how = "if your shell set any of them, add those to `.env` and import again with --yes"
        merged = replace(merged, message=f"no file sets these variables, so they stay unset; {how}")
    return [*(each for each in entries if each.topic is not Topic.UNSET_VARIABLE), merged]


def _by_urgency(entries: list[LedgerEntry]) -> list[LedgerEntry]:
    """Put the entries that need a command first and notices last, with one notice for generated secrets."""
    generated = [each for each in entries if each.topic is Topic.GENERATED_SECRET]
    others = [each for each in entries if each.topic is not Topic.GENERATED_SECRET]
    if len(generated) > 1:
        about = ", ".join(f"{each.about} (`{each.answers[0].name}`)" for each in generated)
        message = (
            "the vault generates new values; if existing data or another system needs an old value, set "
            "`source: operator` for that secret in the module and supply the value"
        )
        generated = [
            replace(generated[0], about=about, message=message, command=str(ImportAnswer("hand", "NAME")))
        ]
    return sorted(others, key=lambda each: (not each.command, each.topic is Topic.NEWLY_PUBLIC)) + generated


def _ledger_json(ledger: Ledger, module: str, node: str | None) -> dict[str, Json]:
    return {
        outcome.name.lower(): [
            {
                "file": entry.at.file,
                "line": entry.at.line,
                "about": entry.about,
                "said": entry.message,
                "command": _full_command(entry, module, node),
            }
            for entry in ledger.with_outcome(outcome)
        ]
        for outcome in Disposition
    }


def _full_command(entry: LedgerEntry, module: str, node: str | None) -> str | None:
    """Return the command that answers `entry`, completed with the module and the node."""
    if entry.command is None or not entry.answers:
        return entry.command
    if entry.answers[0].action == "hand":
        return entry.command.replace("MODULE@NODE", f"{module}@{node or 'NODE'}")
    return f"gitmesh assign {module} {node or 'NODE'} {entry.command}"
