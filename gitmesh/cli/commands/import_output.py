"""What `gitmesh import` tells a person or a program."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NoReturn

import click
from msgspec import Struct

from gitmesh.app.nodes.ssh_forward import with_route
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.save_edits import file_actions, next_step
from gitmesh.composefile.common.ledger import Disposition, Ledger, LedgerEntry, plaintext_warning
from gitmesh.composefile.common.value import ComposeProblem
from gitmesh.composefile.reconcile.merge_edits import ComposeChange
from gitmesh.core.model.mesh import Json
from gitmesh.report import json as as_json
from gitmesh.report.edit_result import edit_result_json
from gitmesh.report.safe import safe


class ImportSummary(Struct, frozen=True, kw_only=True):
    """What a person or a program is told of an import. `waits`: for --yes, since the module is there.
    `edits` are the places where it differs from the compose files, and did so before."""

    module: str
    project: str
    node: str | None
    account: Ledger
    differences: list[ComposeChange]
    dry_run: bool
    waits: bool
    edits: Sequence[str] = ()
    is_new: bool = False
    repo: Path | None = None
    warnings: Sequence[str] = ()

    @property
    def adopting(self) -> str:
        """The next step for a project that has data."""
        node = self.node or "NODE"
        # A node waits for a running project only where it has the module's name.
        is_known = self.project.lower().replace("_", "-") == self.module
        unknown = (
            ""
            if is_known
            else f", and a node would start the service without data alongside `{safe(self.project)}`"
        )
        adopt = f"ssh {node} 'docker inspect $(docker ps -q)' | gitmesh node adopt {node} --from -"
        return (
            f"directories without a `place` start empty{unknown}\n"
            "to keep the data of the running containers, run this before you commit: "
            f"{with_route(adopt, node, self.repo)}"
        )

    def command(self, entry: LedgerEntry) -> str | None:
        """The whole command of an entry, which may know an option of `assign` alone."""
        if entry.command is None or not entry.answers:
            return entry.command
        if entry.answers[0].action == "hand":
            return entry.command.replace("MODULE@NODE", f"{self.module}@{self.node or 'NODE'}")
        return f"gitmesh assign {self.module} {self.node or 'NODE'} {entry.command}"


def end_unread(problems: Iterable[ComposeProblem], form: str) -> NoReturn:
    """End the command with the problems of files of which nothing could be read."""
    ledger = Ledger()
    ledger.leave_all(problems)
    end_without_module(ledger, form)


def end_without_module(ledger: Ledger, form: str) -> NoReturn:
    """The lists where no service is left: an empty module would only stand in the way of the next try."""
    left = Ledger(dict.fromkeys(ledger.of(Disposition.LEFT)))
    end_unwritten(left, "", "no service could be imported; nothing was written", form)


def end_unwritten(ledger: Ledger, module: str, note: str, form: str) -> NoReturn:
    """End the command with the lists, and the `note` on why nothing was written."""
    shown = ImportSummary(
        module=module, project="", node=None, account=ledger, differences=[], dry_run=False, waits=False
    )
    if form == "json":
        click.echo(as_json.dump({**as_json.failed(note), "lists": _lists(shown)}))
    else:
        _tell_lists(shown)
        click.echo(safe(note))
    sys.exit(1)


def _in_clear(shown: ImportSummary, actions: Iterable[tuple[str, str]]) -> list[str]:
    """The warnings for those of the module's files that were written, if any were."""
    folder = f"modules/{shown.module}/"
    written = (path for path, action in actions if action in ("added", "changed"))
    names = [path.removeprefix(folder) for path in written if path.startswith(folder)]
    return [plaintext_warning(shown.module, names), *shown.warnings] if names else []


def _tell_lists(shown: ImportSummary) -> None:
    for outcome in Disposition:
        entries = shown.account.of(outcome)
        click.echo(f"{outcome.value}: {len(entries) or 'nothing'}")
        for each in entries:
            about = f"{each.about}: " if each.about else ""
            click.echo(safe(f"  {each.at}  {about}{each.message}"))
            if (command := shown.command(each)) is not None:
                click.echo(safe(f"      {command}"))


def tell_person(checkout: Checkout, changes: dict[str, bytes | None], shown: ImportSummary) -> None:
    """The three lists, what differs, what was written, and what comes next."""
    if shown.dry_run:
        module = changes[f"modules/{shown.module}/module.yaml"]
        click.echo((module or b"").decode())
    _tell_lists(shown)
    for line in (*shown.edits, *(f"{each.where}: {each.outcome}" for each in shown.differences)):
        click.echo(safe(line))
    did = ("would write", "would remove") if shown.dry_run or shown.waits else ("wrote", "removed")
    actions = file_actions(checkout, checkout.differing(changes))
    for path, action in actions:
        click.echo(safe(f"{did[action == 'removed']} {path}"))
    if shown.waits and not shown.dry_run:
        click.echo(
            f"if modules/{shown.module} belongs to another project, choose a different name with --name"
        )
        click.echo("nothing was written; pass --yes to apply these changes")
    elif not actions and shown.edits:
        click.echo(
            f"no changes to import; modules/{shown.module} differs only by the edits above; nothing was "
            "written"
        )
    elif not actions:
        click.echo(f"modules/{shown.module} is up to date; nothing was written")
    elif not shown.dry_run:
        for note in _in_clear(shown, actions):
            click.echo(safe(note))
        click.echo(next_step(checkout.with_files(changes), actions))
        if shown.is_new:
            click.echo(shown.adopting)


def tell_program(checkout: Checkout, changes: dict[str, bytes | None], shown: ImportSummary) -> None:
    """As every editing command, with the three lists."""
    after = checkout.with_files(changes)
    id_ = f"{shown.module}@{shown.node}"
    refusals = [
        each
        for each in after.resolve()[1]
        if each.at.file in changes or each.subject == id_ or each.subject.startswith(f"{id_}.")
    ]
    unwritten = shown.dry_run or shown.waits
    actions = [(path, "unchanged") for path in changes] if unwritten else file_actions(checkout, changes)
    lists = _lists(shown)
    differs = [{"where": each.where, "by_hand": each.by_hand} for each in shown.differences]
    notes = [*shown.edits, *_in_clear(shown, actions)]
    notes += [shown.adopting] if shown.is_new and not unwritten else []
    click.echo(
        as_json.dump(
            {**edit_result_json(actions, refusals, after.files, notes), "lists": lists, "differs": differs}
        )
    )


def _lists(shown: ImportSummary) -> dict[str, Json]:
    return {
        outcome.name.lower(): [_entry(shown, each) for each in shown.account.of(outcome)]
        for outcome in Disposition
    }


def _entry(shown: ImportSummary, entry: LedgerEntry) -> dict[str, Json]:
    return {
        "file": entry.at.file,
        "line": entry.at.line,
        "about": entry.about,
        "said": entry.message,
        "command": shown.command(entry),
    }
