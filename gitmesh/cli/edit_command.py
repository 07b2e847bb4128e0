"""Run a command that edits the mesh repository, and publish its change if the operator wants that."""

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
from msgspec.structs import replace

from gitmesh.app.edits.save_edits import (
    EDIT_REFUSED,
    WriteLog,
    can_publish,
    file_action,
    next_step,
    recording_writes,
)
from gitmesh.app.errors import CommandError, DeclinedError, RefusedError
from gitmesh.app.log import if_interrupted, warn
from gitmesh.app.publish.last_edit import LastEdit, redoing, remember_edit, uncommitted_edit
from gitmesh.app.publish.titles import describe_files
from gitmesh.app.workspace.checkout import find_enclosing_mesh, open_mesh, open_settings
from gitmesh.app.workspace.clone_layout import warn_about_layout
from gitmesh.app.workspace.deploy_hints import COMMIT_AND_SYNC
from gitmesh.app.workspace.local_git import git_output, is_unpublished
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.cli.options import Command
from gitmesh.cli.output.commit_hints import INCOMPLETE, PAUSING
from gitmesh.cli.output.given_options import ChangeOptions
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.refusals import exit_refused
from gitmesh.cli.output.review import dry_run, enable_review, print_plan, review
from gitmesh.report.results.edit_result import edit_result_json
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.app.publish.base import Base
    from gitmesh.app.publish.publisher import MeshChange
    from gitmesh.app.publish.pull_requests import PushedBranch

_KEPT = "nothing was pushed; the edit stays in your working tree"
_NAME = re.compile(r"[\w@.-]{1,80}")
_INCIDENTAL_OPTIONS = ("repo", "form", "yes")
_NOUN_GROUPS = ("node", "catalogue")


class EditCommand(Struct, frozen=True):
    """One call of an editing command. The code that publishes is imported late, to keep plain edits fast.

    `node_file` is set for an enrolment. That file may have uncommitted changes from the previous step, and
    its edit is never undone, because a machine already has the matching keys or token.
    """

    command: Command
    arguments: dict[str, Any]
    node_file: str
    options: ChangeOptions

    @property
    def form(self) -> str:
        return self.options.form

    def start(self) -> None:
        options = self.options
        enrolled = ", and the machine may already be enrolled" if self.node_file else ""
        if_interrupted(f"nothing was deployed; any edit stays in your working tree{enrolled}")
        enable_review(self.arguments["repo"])
        folder = self.arguments["repo"] or find_enclosing_mesh()
        if folder and not options.is_pushing:  # the publisher refuses such a layout instead
            warn_about_layout(folder)
        if options.dry_run:
            # A command that takes `dry_run` has more to show than the plan.
            with nullcontext() if "dry_run" in self.arguments else dry_run(self._pending_paths()):
                self._call()
        elif options.is_pushing:
            self._run_and_publish()
        elif options.reviews:
            self._run_and_offer()
        else:
            self._run()

    def _pending_paths(self) -> list[str]:
        """Return the files of this command's earlier edit, if --sync or --pr would push them."""
        if not (self.options.sync or self.options.pr):
            return []
        with report_errors_as(self.form):
            repeated = self._repeated_edit(OperatorClone(open_settings(self.arguments["repo"]).folder))
        return list(repeated.after) if repeated else []

    def _call(self) -> None:
        """Call the command. If JSON is wanted and it has only text, print that on standard error."""
        if "form" in self.arguments or self.form != "json":
            self.command(**self.arguments)
            return
        with report_errors_as(self.form), redirect_stdout(sys.stderr):
            self.command(**self.arguments)

    def _run(self) -> WriteLog:
        with recording_writes() as log:
            try:
                self._call()
            except BaseException:
                if log.after and (self.options.is_pushing or self.options.reviews):
                    click.echo("nothing was pushed; the changes remain uncommitted", err=True)
                raise
            finally:
                remember_edit(log, self._digest(), _commit_title(log))
        if self.form == "json" and "form" not in self.arguments:
            after = open_mesh(self.arguments["repo"], quiet=True)
            actions = [(path, file_action(log.before[path], blob)) for path, blob in log.after.items()]
            result = edit_result_json(actions, after.resolve()[1], after.files)
            click.echo(json.dumps({**result, **self.options.extra_json}))
        return log

    def _run_and_offer(self) -> None:
        """Make the edit, show its plan, and publish it if the operator agrees. Otherwise the edit stays."""
        from gitmesh.app.publish.change_plan import ChangePlan, plan_change
        from gitmesh.app.publish.commit_check import CommitRefusedError
        from gitmesh.app.publish.edit_scope import change_to_offer
        from gitmesh.app.publish.publisher import review_change, reviewing

        clone = OperatorClone(open_settings(self.arguments["repo"]).folder)
        base, obstacle = _base_for_offer(clone)  # first, so that the edit starts from teammates' changes
        other_work = _uncommitted_paths(clone) - {self.node_file}
        log = self._run()
        title, paths = _commit_title(log), set(log.after)
        if not paths and other_work and (repeated := self._repeated_edit(clone)):
            title, paths = repeated.title, set(repeated.after)
            other_work -= paths
        if not paths and log.up_to_date and is_unpublished(clone.folder, *log.up_to_date):
            click.echo(next_step(open_mesh(clone.folder, quiet=True), (), is_new=False))
        if not (paths and self.options.reviews):
            return

        edited = open_mesh(clone.folder, quiet=True)
        if obstacle:
            warn(safe(f"warning: the edit cannot be deployed now: {obstacle}"))
        if base is None or not can_publish(edited):
            print_plan(plan_change(edited.with_files(log.before), log.after))
            click.echo(next_step(edited, [(path, "added") for path in paths]))
            return
        try:
            with reviewing(review):
                change = review_change(base, change_to_offer(base, title, paths, other_work))
        except CommitRefusedError as error:
            print_plan(ChangePlan(error.checked))
            ending = EDIT_REFUSED if edited.resolve()[1] else "this edit is refused, so it is not deployed"
            click.echo(f"{ending}; it stays in your working tree until you complete or undo it: git status")
        except DeclinedError:
            click.echo(next_step(edited, ()))
        else:
            self.options.sync = not self.options.pr
            self._finish(base, change, {}, may_undo=False)

    def _repeated_edit(self, clone: OperatorClone) -> LastEdit | None:
        """Return the uncommitted edit of an earlier run of this command line."""
        last = uncommitted_edit(clone.folder, self.node_file)
        return last if last and last.command == self._digest() else None

    def _run_and_publish(self) -> None:
        with report_errors_as(self.form):
            clone = OperatorClone(open_settings(self.arguments["repo"]).folder)
            base, change, document = self._edit(clone, pr=self.options.pr)
        # --pr alone may propose a refused change, which later commits on its branch complete.
        change = replace(change, must_resolve=bool(self.options.sync), pull_request=self.options.pr)
        self._finish(base, change, document, may_undo=True)

    def _finish(self, base: Base, change: MeshChange, document: dict[str, Any], *, may_undo: bool) -> None:
        """Publish the change, wait for it if it is to be deployed, and print the outcome."""
        from gitmesh.app.publish.edit_scope import EditScope, affected_services, has_refusals

        clone, meta, was_syncing = base.clone, click.get_current_context().meta, not self.options.pr
        with report_errors_as(self.form):
            has_commits = not may_undo and bool(clone.unpushed())
            is_refused = not change.must_resolve and has_refusals(base, change)
            proposal = self._publish(base, change, may_undo=may_undo)
            # The operator may have answered --sync's question with a pull request.
            sync = bool(self.options.sync) and not (was_syncing and self.options.pr)
            # Imported while the git host deploys.
            from gitmesh.cli.output.published import awaiting_merge
            from gitmesh.cli.output.sync import sync_with_progress

            outcome = awaiting_merge(clone, proposal) if proposal else None
            if sync and proposal is None:
                paused, minutes = meta.get(PAUSING, ""), self.options.wait
                paths = () if has_commits else change.files
                scope = EditScope([paused]) if paused else affected_services(clone, paths)
                outcome = sync_with_progress(
                    clone.folder,
                    scope.names,
                    minutes,
                    paused,
                    judges_change=True,
                    only_serving=scope.only_serving,
                )

        if self.form == "json":
            synced = {"sync": outcome.document} if sync and outcome else {}
            click.echo(json.dumps({**document, "pull_request": to_builtins(proposal), **synced}))
        elif outcome:
            click.echo(outcome.text)
        if sync and outcome:
            sys.exit(outcome.exit_code)
        if proposal and is_refused:
            click.echo(
                f"{EDIT_REFUSED}; fix it on the branch {safe(proposal.branch)} before the merge", err=True
            )
            if open_settings(clone.folder).mesh.ask_to_deploy:  # scripts of earlier meshes expect 0
                sys.exit(RefusedError.exit_code)
        if meta.get(INCOMPLETE):
            sys.exit(1)

    def _edit(self, clone: OperatorClone, *, pr: bool) -> tuple[Base, MeshChange, dict[str, Any]]:
        """Make the edit on an up-to-date clone. Return its base, the change and the command's JSON output."""
        from gitmesh.app.publish.base import prepare_clone
        from gitmesh.app.publish.edit_scope import check_separable
        from gitmesh.app.publish.publisher import MeshChange, files_on_disk

        repeated = self._repeated_edit(clone)
        if repeated and self.node_file:
            change = MeshChange(repeated.title, files_on_disk(clone.folder, repeated.after))
            return prepare_clone(clone, pull_request=pr), change, {}

        # The earlier result is not reused, because a secret on standard input or main may have changed.
        with redoing(clone, repeated) if repeated else nullcontext():
            base = prepare_clone(clone, pull_request=pr)
            other_work = clone.uncommitted() - {self.node_file}
            log, document = self._run_capturing_json()
        check_separable(clone, log, other_work)
        return base, MeshChange(_commit_title(log), log.after), document

    def _run_capturing_json(self) -> tuple[WriteLog, dict[str, Any]]:
        """Hold back JSON output, so that the outcome becomes part of the same document."""
        if self.form != "json":
            return self._run(), {}
        output = StringIO()
        try:
            with redirect_stdout(output):
                log = self._run()
        except BaseException:
            click.echo(output.getvalue(), nl=False)
            raise
        try:
            return log, json.loads(output.getvalue())
        except json.JSONDecodeError:  # some modes that edit nothing, such as a local pause, print only text
            click.echo(output.getvalue(), nl=False)
            sys.exit(0)

    def _publish(self, base: Base, change: MeshChange, *, may_undo: bool) -> PushedBranch | None:
        from gitmesh.app.publish.commit_check import CommitRefusedError
        from gitmesh.app.publish.publisher import publish, review_change, reviewing
        from gitmesh.app.publish.scratch import CompetingEditError
        from gitmesh.app.waiting.after_push import preparing_git_host

        sync = self.options.sync
        # A branch may already have the edit, which then still awaits its merge.
        if not (change.files or (sync and base.clone.unpushed())):
            click.echo("no files changed, so nothing was pushed", err=True)
            return None
        try:
            with reviewing(review):
                change = review_change(base, change)
            # After the fetch and the question, so that an agent or a hardware key asks once at a time.
            with nullcontext() if change.pull_request else preparing_git_host(base.clone.folder):
                proposal = publish(base, change)
        except DeclinedError:
            raise DeclinedError(_KEPT, COMMIT_AND_SYNC) from None
        except CommitRefusedError as error:
            effect = "nothing is pushed"
            if may_undo and self._undo(base.clone, change):
                option = "--sync" if sync else "--pr"
                effect = f"the edit was undone (to combine it with others, omit {option}), and {effect}"
            exit_refused(error.checked.refusals, error.checked.checkout.files, self.form, effect)
        except CompetingEditError as error:
            if not (may_undo and self._undo(base.clone, change)):
                raise
            advice = (
                "your edit was undone; review that change, then run the command again if you still need it"
            )
            raise CommandError(f"{error.message}\n{advice}", "git log --patch HEAD..origin/main") from None
        if proposal is None:
            # A teammate may have pushed the same edit first.
            click.echo(f"now on main: {change.title}", err=True)
        return proposal

    def _undo(self, clone: OperatorClone, change: MeshChange) -> bool:
        """Undo the edit if possible, and return whether all of it is gone."""
        from gitmesh.app.publish.publisher import discard_own_files

        if self.node_file or not change.files:
            return False
        discard_own_files(clone, change)
        return clone.uncommitted().isdisjoint(change.files)

    def _digest(self) -> str:
        """Identify the command line, so that its uncommitted edit can be repeated."""
        given = {name: value for name, value in self.arguments.items() if name not in _INCIDENTAL_OPTIONS}
        return hashlib.sha256(repr((_command_name(), sorted(given.items()))).encode()).hexdigest()


def _uncommitted_paths(clone: OperatorClone) -> set[str]:
    """Return none for a new mesh that is not in git yet."""
    return clone.uncommitted() if git_output(clone.folder, "rev-parse", "--verify", "HEAD") else set()


def _base_for_offer(clone: OperatorClone) -> tuple[Base | None, str]:
    """Update the clone, or return what prevents that. An edit must also work offline."""
    from gitmesh.app.publish.base import prepare_clone

    if not git_output(clone.folder, "rev-parse", "--verify", "--quiet", "origin/main"):
        return None, ""
    try:
        return prepare_clone(clone, with_commits=True), ""
    except CommandError as error:
        return None, " ".join(error.message.split())


def _commit_title(log: WriteLog) -> str:
    """Return the command and the names of its object, such as `Assign gitea athens`, but no value or URL."""
    if log.title:
        return log.title
    group, _, verb = _command_name().partition(" ")
    action = f"{verb} {group}" if group in _NOUN_GROUPS else _command_name()
    names, context = _named_objects(), click.get_current_context()
    # These options change what a command does, as in `set --unset` or `purge --done`.
    flags = [
        each.opts[0]
        for each in context.command.params
        if context.params.get(each.name or "") is True
        and each.name not in (*_INCIDENTAL_OPTIONS, "sync", "pr")
    ]
    title = " ".join((action.capitalize(), *names, *flags))
    return title if names else f"{title} in {describe_files(log.after)}"


def _command_name() -> str:
    context = click.get_current_context()
    return context.command_path.removeprefix(context.find_root().command_path).strip()


def _named_objects() -> list[str]:
    """Return the first two arguments, and the keys of further KEY=VALUE pairs. Others may be values."""
    context = click.get_current_context()
    arguments: list[object] = []
    for parameter in context.command.params:
        if isinstance(parameter, click.Argument):
            given = context.params[parameter.name or ""]
            arguments += given if isinstance(given, tuple) else [given]
    texts = [each for each in arguments[:2] if isinstance(each, str)]
    if texts and "=" in texts[-1]:
        texts += [each for each in arguments[2:] if isinstance(each, str) and "=" in each]
    return list(takewhile(_NAME.fullmatch, (each.partition("=")[0] for each in texts)))
