"""The events, questions and result of adding a service, which `add` and `release` share."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

import click
from msgspec import Struct, field, to_builtins

from gitmesh.app.add.draft import suitability_table
from gitmesh.app.add.run import AddResult
from gitmesh.app.add.wiring import Connection
from gitmesh.app.errors import UsageError
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.prompts import read_secret_input
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.report.plans.plan import as_review
from gitmesh.report.screen import PIPE
from gitmesh.text.safe import safe
from gitmesh.trust.secret import Secret


class TerminalAddListener(Struct, frozen=True):
    """An `AddListener` that prints progress on standard error, and other events there too if `err`."""

    yes: bool
    interactive: bool
    err: bool
    shown: set[str] = field(default_factory=set)

    def fast_forwarded(self) -> None:
        self._print("this clone was behind origin and has been fast-forwarded")

    def using_bundled_module(self, module: str) -> None:
        self._print(f"the mesh has no `{module}` yet, so the bundled module will be added")

    def progress(self, activity: str) -> None:
        command_progress().update(activity)

    def ask_secret(self, name: str) -> Secret:
        return read_secret_input(name, None, False, None)

    def show_notes(self, notes: Sequence[str]) -> None:
        for note in notes:
            if note not in self.shown:
                self._print(note)
        self.shown.update(notes)

    def choose_node(self, module: str, suitable: Sequence[str], why_not: Mapping[str, str]) -> str:
        self._print(f"nodes for {module}:{suitability_table(why_not)}")
        default, *others = suitable
        return str(click.prompt("Node", default, type=click.Choice(suitable))) if others else default

    def confirm_hosted_server(self, question: str) -> bool:
        return self.yes or click.confirm(safe(question))

    def confirm_commit(
        self, plan: MeshPlan | None, paths: set[str], excluded: set[str], subject: str = ""
    ) -> bool:
        """Show the plan and ask unless --yes was passed. Raise UsageError if prompting is impossible."""
        if change_options().plans_later:
            return True
        if plan is not None:
            self._print(as_review(plan, verbose=change_options().verbose) + "\n")
        self._print(f"to push: {', '.join(sorted(paths))}")
        if excluded:
            self._print(f"other changes, which stay uncommitted: {', '.join(sorted(excluded))}")
        if not (self.yes or self.interactive):
            raise UsageError(
                "cannot ask for confirmation, so nothing was written\npass --yes to commit and push"
            )
        return self.yes or click.confirm(f"Commit and push {subject or 'this'}?", default=True)

    def pushed(self, title: str) -> None:
        self._print(f"committed and pushed: {title}")

    def waiting(self, reason: str) -> None:
        command_progress().update(reason)

    def _print(self, text: str) -> None:
        print_lines(text, err=self.err)


def print_lines(text: str, *, err: bool = False) -> None:
    click.echo("\n".join(map(safe, text.split("\n"))), err=err)


def _connection_row(connection: Connection) -> tuple[str, ...]:
    if connection.provider is None:
        return "available", connection.requirement, str(connection.command)
    return "connected", connection.requirement, connection.provider + " (automatic)" * connection.automatic


def _last_line(added: AddResult) -> str:
    if added.result != "running":
        step = "merged" if added.result == "awaits-merge" else "approved"
        return f"this change to {added.assignment} is not deployed until it is {step}"
    address = f" at {added.address}" if added.address else ""
    doubt = ", but its site is unverified" if added.unverified_sites else ""
    return f"{added.assignment} is deployed and running{address}{doubt}"


def print_added(added: AddResult, form: str, shown: set[str]) -> None:
    if form == "json":
        click.echo(json.dumps(to_builtins(added)))
        return
    rows = {
        "user": added.user,
        "password" if added.user else "token": added.password,
    }
    # A row may end in a command to paste, so it is never wrapped.
    _, *connections = PIPE.table(("STATE", "OF", "TO"), [_connection_row(each) for each in added.connections])
    parts = (
        connections,
        [each for each in added.notes if each not in shown],
        [f"  {key:<9} {value}" for key, value in rows.items() if value],
        [f"next: {each}" for each in added.next],
        [_last_line(added)],
    )
    print_lines("\n\n".join("\n".join(part) for part in parts if part))
