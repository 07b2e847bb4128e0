"""`gitmesh deploy`: what the controller runs, from CI after a merge, a git hook, or a timer."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.workspace.clone import access_from
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import credentials_option, format_option, restored_option
from gitmesh.cli.output.approval import invalid_deploy_error
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.deploy.clock import may_be_set_yet
from gitmesh.deploy.pending import expiry_warning
from gitmesh.deploy.remote_state import describe_pending_root
from gitmesh.deploy.run import ClockNotSetError, Controller, DeployResult
from gitmesh.host.node.installation import NotEnrolledError, read_installation
from gitmesh.repo.git.transport import PushRaceError
from gitmesh.trust.documents import node_ref
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SigningKey, read_key

AGAIN = 15
"""So many seconds lie between two deploys of one that waits for a rollout."""


@click.command(
    epilog="Example: gitmesh deploy --origin ssh://git@git.example.org/hellas.git --key deploy.key"
)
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
@format_option
def deploy(
    root: Path,
    origin: str | None,
    key: Path | None,
    cache: Path | None,
    credentials: Path | None,
    restored: bool,
    wait: int | None,
    form: str,
) -> None:
    """Validate main and publish each node's desired state.

    If nothing has changed, nothing is published until a renewal is due, one day after the last deploy. If
    main is invalid, the last approved deployment is renewed and the exit code is 3.

    If operators approve changes, the command publishes the approval that they signed with `gitmesh approve`,
    or renews the current deployment. It exits with 3 if an approval cannot be published.

    If mesh.yaml sets `rollout`, a changed module first goes to the nodes with the rollout label. Once it has
    been healthy there for the configured time, the next deploy releases it to the other nodes.
    """
    with report_errors_as(form):
        key = key or root / CONTROLLER_KEY
        try:
            url = read_installation(root).origin if origin is None else origin
            signing = read_key(key, SigningKey)
        except NotEnrolledError as wrong:
            raise CommandError(
                f"no --origin was given, and {wrong}", "gitmesh deploy --origin URL --key FILE"
            ) from None
        except FileNotFoundError:
            raise CommandError(
                f"the controller key {key} does not exist\n"
                "genesis created the key on the node that holds `mesh-vault`; if it is lost, see "
                "docs/how-to/lost-keys.md",
                "gitmesh deploy --key FILE",
            ) from None
        if not url:
            raise UsageError("--origin is empty", "gitmesh deploy --origin URL")
        cache = cache or root / "var/lib/gitmesh/controller.git"
        try:
            access = access_from(Path(), credentials)
            now = int(time.time())
            controller = Controller(
                cache=cache,
                origin=url,
                key=signing,
                now=now,
                access=access,
                restored=restored,
                on_wait=announce_lock_wait,
                unset=may_be_set_yet,
            )
            done = _deployed(controller, 60 * (wait or 0))
        except PushRaceError:
            raise CommandError(
                "the deploy could not be pushed because another deploy was pushed first on every attempt",
                "gitmesh deploy",
            ) from None
        except VerificationError as wrong:
            raise invalid_deploy_error(wrong, url, "gitmesh deploy --restored") from None
    if form == "json":
        document = {
            "v": 1,
            "deploy": done.seq,
            "commit": done.commit,
            "pushed": list(done.pushed),
            "not-enrolled": list(done.absent),
            "refused": [each.code.value for each in done.refusals],
            "held": None if done.held is None else done.held.message,
            "rollout": {}
            if done.rollout is None
            else dict.fromkeys(done.rollout.modules, done.rollout.first),
            "unheard": None if done.unheard is None else done.unheard.message,
        }
        click.echo(json.dumps(document))
    else:
        if done.refusals:
            click.echo(refusals_text(done.refusals, done.files), nl=False)
        click.echo(_result_line(done.seq, done.pushed, bool(done.refusals)))
        for line in _operators(done, now):
            click.echo(line)
        if done.rollout is not None:
            first = ", ".join(done.rollout.first)
            click.echo(f"  rolling out to {first} first: {', '.join(done.rollout.modules)}")
            click.echo(
                "  once the change has proved healthy there, the next deploy releases it to the other nodes"
            )
        for node in done.absent:
            click.echo(f"  {node} has not enrolled: gitmesh enrol {node} --origin URL --root-sha256 HEX")
    if done.refusals or (done.held is not None and done.held.refused):
        sys.exit(3)
    if done.unheard is not None:
        message = f"the next step needs the node reports, which cannot be read: {done.unheard.message}"
        raise CommandError(message, done.unheard.command)


def _deployed(controller: Controller, most: float) -> DeployResult:
    """What a deploy did and, while a rollout is on its way, those after it for `most` seconds. Raises as
    `Controller.deploy` does."""
    until, pushed = time.monotonic() + most, dict[str, None]()
    while True:
        try:
            done = controller.deploy()
        except ClockNotSetError as wrong:
            click.echo(f"waiting: {wrong.message}", err=True)
        else:
            pushed |= dict.fromkeys(done.pushed)
            if done.rollout is None or done.unheard is not None or time.monotonic() + AGAIN > until:
                return replace(done, pushed=tuple(pushed))
        time.sleep(AGAIN)
        controller = replace(controller, now=int(time.time()), restored=False)


def _operators(done: DeployResult, now: int) -> Iterator[str]:
    """What operators have to do, where they approve."""
    if waits := describe_pending_root(done.files):
        yield waits
        yield "  try: gitmesh trust sign --key FILE"
    if done.held is not None:
        yield f"{'refused: ' if done.held.refused else ''}{done.held.message}"
        yield f"  try: {done.held.command}"
    soon = expiry_warning(done.expires, now) if done.expires else None
    if soon:
        yield soon
        if done.expires > now:  # else `held` has named the command
            yield "  try: gitmesh approve --renew --key FILE"


def _result_line(seq: int, pushed: tuple[str, ...], refused: bool) -> str:
    if not seq:
        return f"nothing has been deployed yet{', and main does not resolve' if refused else ''}"
    kept = "main does not resolve; " if refused else ""
    nodes = sorted(ref.rpartition("/")[2] for ref in pushed if ref.startswith(node_ref("")))
    if not pushed:
        return f"{kept}deploy {seq} is current; no changes"
    changed = f"published for {', '.join(nodes)}" if nodes else "published with no changes for any node"
    return f"{kept}deploy {seq}: {changed}"
