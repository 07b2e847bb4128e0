"""`gitmesh deploy`: publish a clone's edits, or run the controller from CI, a git hook or a timer."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path

import click
from click.core import ParameterSource
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.keys.controller import load_controller, run_deploy, unfinished_rollouts
from gitmesh.app.log import is_attended, warn
from gitmesh.app.workspace.checkout import find_enclosing_mesh
from gitmesh.app.workspace.deploy_hints import is_workstation
from gitmesh.assess.stages import describe_last_stage, stage_lines
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import credentials_option, format_option, restored_option, verbose_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import log_long_run, progress_line
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.deploy.pending import expiry_warning
from gitmesh.deploy.poll import poll_origin
from gitmesh.deploy.remote_state import describe_pending_root
from gitmesh.deploy.run import Controller, DeployResult
from gitmesh.deploy.standby import STATUS_TOKEN_VARIABLE, LeftToCiError
from gitmesh.text.safe import safe
from gitmesh.text.wording import MANY_NODES, join_with_and, pluralize
from gitmesh.trust.documents import node_ref, shard_ref


@click.command(epilog="Example: gitmesh deploy")
@root_option
@click.option(
    "--origin", help="URL of the mesh repository. Default: the URL that this node was enrolled with."
)
@click.option(
    "--key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Controller key file. Default: the key that genesis created.",
)
@click.option(
    "--cache",
    type=click.Path(path_type=Path, file_okay=False),
    help="Directory for the controller's copy of the repository. Created if missing.",
)
@credentials_option
@restored_option
@click.option(
    "--wait",
    type=click.IntRange(1),
    metavar="MINUTES",
    help="During a rollout, keep deploying for up to MINUTES, until the change is released to every node.",
)
@click.option(
    "--if-changed",
    is_flag=True,
    help="For frequent timers: exit silently unless origin has changed or a periodic check is due.",
)
@verbose_option
@format_option
def deploy(
    root: Path,
    origin: str | None,
    key: Path | None,
    cache: Path | None,
    credentials: Path | None,
    restored: bool,
    wait: int | None,
    if_changed: bool,
    verbose: bool,
    form: str,
) -> None:
    """Show the plan of your edits, ask, and deploy them.

    In a clone on your workstation, run it in a terminal, with no option but --verbose. It commits and pushes
    all changed mesh files and unpushed commits, or opens a pull request if main is protected, and waits until
    the deployment is healthy. Without edits, it deploys main and waits. Scripts use `gitmesh sync --commit`,
    which also has --yes, --pr and --dry-run.

    On the controller's machine, or with another option, it is the controller's command, and pushes no edits.
    It validates main and publishes each node's desired state. In CI or a git hook, pass --origin and --key.
    If nothing has changed, nothing is published until a renewal is due, one day after the last deploy. If
    main is invalid, the last approved deployment is renewed and the exit code is 3.

    If operators approve changes, the command publishes the approval that they signed with `gitmesh approve`,
    or renews the current deployment. It exits with 3 if an approval cannot be published.

    During a rollout, or a release to replicas, a deploy releases the next stage once the current one is
    healthy. See `gitmesh help canary-rollout`.
    """
    if _is_run_by_operator(root):
        from gitmesh.cli.commands.sync import deploy_edits  # imported late, because the controller runs often

        deploy_edits(verbose=verbose)
        return
    with report_errors_as(form), _exit_if_left_to_ci():
        controller = load_controller(
            root, origin=origin, key=key, cache=cache, credentials=credentials, restored=restored
        )
        poll = if_changed and poll_origin(
            controller.cache, controller.origin, controller.access, controller.now
        )
        if poll is None:
            return
        with progress_line(log_long_run()) as on_progress:
            result = _deploy(replace(controller, on_progress=on_progress), 60 * (wait or 0))
    rollouts = unfinished_rollouts(result, int(time.time()))
    if form == "json":
        document = {
            "v": 1,
            "deploy": result.seq,
            "commit": result.commit,
            "pushed": list(result.pushed),
            "not-enrolled": list(result.absent),
            "refused": [each.code.value for each in result.refusals],
            "held": None if result.held is None else result.held.message,
            "rollout": {each.module: each.rollout.reached for each in rollouts},
            "rollouts": [each.as_json() for each in rollouts],
            "unheard": None if result.unheard is None else result.unheard.message,
        }
        click.echo(json.dumps(document))
    else:
        if result.refusals:
            click.echo(refusals_text(result.refusals, result.files), nl=False)
        click.echo(_describe_result(result, verbose=verbose))
        for module, finished in sorted(result.finished.items()):
            click.echo(safe(describe_last_stage(module, finished)))
        for line in _operator_notices(result, controller.now):
            click.echo(line)
        for each in rollouts:
            click.echo(safe(f"{each.module} {each.condition.message}"))
            for line in (*stage_lines(each.rollout), *(f"try: {hint}" for hint in each.hints)):
                click.echo(f"  {line}")
        many = len(result.absent) > MANY_NODES and not verbose
        for node in ["NODE"] if many else result.absent:
            who = f"{join_with_and(result.absent)} have" if many else f"{node} has"
            click.echo(f"  {who} not enrolled: gitmesh enrol {node} --origin URL --root-sha256 HEX")
    if wait and result.rollout is not None:
        annotation = "::warning::" if "GITHUB_ACTIONS" in os.environ else "warning: "
        warn(
            f"{annotation}the rollout is unfinished, so the other nodes wait for the next deploy\n"
            "  deploy again later, or set --wait (GITMESH_WAIT in CI) above `rollout.healthy` for all stages"
        )
    if result.refusals or (result.held is not None and result.held.refused):
        sys.exit(3)
    if result.unheard is not None:
        message = f"the next step needs the node reports, which cannot be read: {result.unheard.message}"
        raise CommandError(message, result.unheard.command)
    if poll:  # only after a success, so that a failed job stays failed until its cause is fixed
        poll.save(controller.cache, is_unfinished=result.rollout is not None or _awaits_feedback(controller))


def _is_run_by_operator(root: Path) -> bool:
    """Return whether a person runs the bare command in a clone, where the controller could only fail."""
    context = click.get_current_context()
    sources = {context.get_parameter_source(name) for name in context.params if name != "verbose"}
    is_bare = sources == {ParameterSource.DEFAULT}
    return is_bare and is_attended() and find_enclosing_mesh() is not None and is_workstation(root)


@contextmanager
def _exit_if_left_to_ci() -> Iterator[None]:
    try:
        yield
    except LeftToCiError as reason:
        warn(f"{reason}, so this job leaves deploying to CI (see `gitmesh help ci`)")
        sys.exit(0)


def _deploy(controller: Controller, wait_seconds: float) -> DeployResult:
    if STATUS_TOKEN_VARIABLE not in os.environ:
        return run_deploy(controller, wait_seconds)
    from gitmesh.app.ci.feedback import deploy_with_feedback

    return deploy_with_feedback(controller, wait_seconds)


def _awaits_feedback(controller: Controller) -> bool:
    if STATUS_TOKEN_VARIABLE not in os.environ:
        return False
    from gitmesh.app.ci.feedback import has_pending_feedback

    return has_pending_feedback(controller)


def _operator_notices(result: DeployResult, now: int) -> Iterator[str]:
    """Yield notices, with fixes, about a pending trust root and a blocked or expiring approval."""
    if waits := describe_pending_root(result.files):
        yield waits
        yield "  try: gitmesh trust sign --key FILE"
    if result.held is not None:
        yield f"{'refused: ' if result.held.refused else ''}{result.held.message}"
        yield f"  try: {result.held.command}"
    soon = expiry_warning(result.expires, now) if result.expires else None
    if soon:
        yield soon
        if result.expires > now:  # after expiry, the notice above already has the command
            yield "  try: gitmesh approve --renew --key FILE"


def _describe_result(result: DeployResult, *, verbose: bool) -> str:
    """Describe what was published. A change to many nodes is summarised by the files that caused it."""
    seq, pushed, refused = result.seq, result.pushed, result.refusals
    if not seq:
        return f"nothing has been deployed yet{', and main does not resolve' if refused else ''}"
    kept = "main does not resolve; " if refused else ""
    nodes = sorted(ref.rpartition("/")[2] for ref in pushed if ref.startswith(node_ref("")))
    if not pushed:
        return f"{kept}deploy {seq} is current; no changes"
    changed = f"published for {', '.join(nodes)}" if nodes else "published with no changes for any node"
    if not nodes and (result.finished or result.rollout):
        changed = "published the rollout's progress"
    if not nodes and any(ref.startswith(shard_ref("")) for ref in pushed):
        changed = "published the addresses and peers that all nodes share"
    causes = result.changed_files if verbose else ()
    if len(nodes) > MANY_NODES and not verbose:
        changed = (
            f"published for {pluralize(len(nodes), 'node')} ({join_with_and(nodes)}; --verbose lists all)"
        )
        folders = groupby(result.changed_files, lambda path: path.partition("/")[0])
        causes = tuple(join_with_and(paths, most=2) for _, paths in folders)
    return "\n".join([f"{kept}deploy {seq}: {changed}", *(f"  because of {safe(each)}" for each in causes)])
