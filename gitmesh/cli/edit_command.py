"""Run a command that edits the mesh repository, and finish its change for `--sync` or `--pr`."""

from __future__ import annotations

import hashlib
import json
import re
import sys
from contextlib import nullcontext, redirect_stdout
from io import StringIO
from itertools import takewhile
from typing import TYPE_CHECKING, Any

import click
from msgspec import Struct, to_builtins

from gitmesh.app.edits.save_edits import WriteLog, recording_writes
from gitmesh.app.publish.last_edit import redoing, remember_edit, uncommitted_edit
from gitmesh.app.workspace.checkout import open_settings
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.cli.options import Command
from gitmesh.cli.output.commit_hints import PAUSING, PROPOSING, SYNCING, is_proposing
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.refusals import exit_refused

if TYPE_CHECKING:
    from gitmesh.app.publish.pull_requests import PushedBranch

_WAIT_MINUTES = 15
_NAME = re.compile(r"[\w@.-]{1,80}")
_INCIDENTAL_OPTIONS = ("repo", "form", "yes")


class EditCommand(Struct, frozen=True):
    """One call of an editing command. The code that publishes is imported late, to keep plain edits fast.

    `node_file` is set for an enrolment. That file may have uncommitted changes from the previous step, and
    its edit is never undone, because a machine already has the matching keys or token.
    """

    command: Command
    options: dict[str, Any]
    node_file: str

    @property
    def form(self) -> str:
        return str(self.options.get("form", "text"))

    def run(self) -> WriteLog:
        with recording_writes() as log:
            try:
                self.command(**self.options)
            except BaseException:
                if log.after and is_proposing():
                    click.echo("nothing was pushed; the changes remain uncommitted", err=True)
                raise
            finally:
                remember_edit(log, self._digest(), _commit_title())
        return log

    def run_and_publish(self, *, sync: bool, pr: bool) -> None:
        from gitmesh.app.publish.publish import affected_services
        from gitmesh.cli.output.published import awaiting_merge
        from gitmesh.cli.output.sync import sync_with_progress

        meta = click.get_current_context().meta
        meta.update({PROPOSING: True, SYNCING: sync})
        with report_errors_as(self.form):
            clone = OperatorClone(open_settings(self.options["repo"]).folder)
            paths, document = self._edit(clone, pr=pr)
            proposal = self._publish(clone, paths, sync=sync, pr=pr)
            outcome = awaiting_merge(clone, proposal) if proposal else None
            if sync and proposal is None:
                paused = meta.get(PAUSING, "")
                names = [paused] if paused else affected_services(clone, paths)
                outcome = sync_with_progress(clone.folder, names, _WAIT_MINUTES, paused)

        if self.form == "json":
            synced = {"sync": outcome.document} if sync and outcome else {}
            click.echo(json.dumps({**document, "pull_request": to_builtins(proposal), **synced}))
        elif outcome:
            click.echo(outcome.text)
        if sync and outcome:
            sys.exit(outcome.exit_code)

    def _edit(self, clone: OperatorClone, *, pr: bool) -> tuple[set[str], dict[str, Any]]:
        """Make the edit on an up-to-date clone. Return its paths and the command's JSON output."""
        from gitmesh.app.publish.publish import check_separable, prepare_clone

        last = uncommitted_edit(clone.folder, self.node_file)
        repeated = last if last and last.command == self._digest() else None
        if repeated and self.node_file:
            prepare_clone(clone, pull_request=pr)
            return set(repeated.after), {}

        # The earlier result is not reused, because a secret on standard input or main may have changed.
        with redoing(clone, repeated) if repeated else nullcontext():
            prepare_clone(clone, pull_request=pr)
            other_work = clone.uncommitted() - {self.node_file}
            log, document = self._run_capturing_json()
        check_separable(clone, log, other_work)
        return set(log.after), document

    def _run_capturing_json(self) -> tuple[WriteLog, dict[str, Any]]:
        """Hold back JSON output, so that the outcome becomes part of the same document."""
        if self.form != "json":
            return self.run(), {}
        output = StringIO()
        try:
            with redirect_stdout(output):
                log = self.run()
        except BaseException:
            click.echo(output.getvalue(), nl=False)
            raise
        try:
            return log, json.loads(output.getvalue())
        except json.JSONDecodeError:  # some modes that edit nothing, such as a local pause, print only text
            click.echo(output.getvalue(), nl=False)
            sys.exit(0)

    def _publish(self, clone: OperatorClone, paths: set[str], *, sync: bool, pr: bool) -> PushedBranch | None:
        from gitmesh.app.publish.publish import CommitRefusedError, publish_edit

        # A branch may already have the edit, which then still awaits its merge.
        if not paths and not (sync and clone.unpushed()):
            click.echo("no files changed, so nothing was pushed", err=True)
            return None
        title = _commit_title()
        try:
            # --pr alone may propose a refused change, which later commits on its branch complete.
            proposal = publish_edit(clone, title, paths, check=sync, pull_request=pr)
        except CommitRefusedError as error:
            effect = "nothing was pushed"
            if paths and not self.node_file:
                clone.discard(paths)
                effect = "the edit was undone; to combine it with other edits, omit --sync"
            exit_refused(error.checked.refusals, error.checked.checkout.files, self.form, effect)
        if proposal is None:
            click.echo(f"committed and pushed: {title}", err=True)
        return proposal

    def _digest(self) -> str:
        given = {name: value for name, value in self.options.items() if name not in _INCIDENTAL_OPTIONS}
        return hashlib.sha256(repr((_commit_title(), sorted(given.items()))).encode()).hexdigest()


def _commit_title() -> str:
    """Return the command and the names of its object, such as `Assign gitea athens`, but no value or URL."""
    context = click.get_current_context()
    command = context.command_path.removeprefix(context.find_root().command_path).strip()
    arguments: list[object] = []
    for parameter in context.command.params:
        if isinstance(parameter, click.Argument):
            given = context.params[parameter.name or ""]
            arguments += given if isinstance(given, tuple) else [given]
    keys = [each.partition("=")[0] for each in arguments[:2] if isinstance(each, str)]
    return " ".join((command.capitalize(), *takewhile(_NAME.fullmatch, keys)))
