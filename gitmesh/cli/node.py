"""What is run on a node: genesis on the vault's, and pulls on each (`cli.node_enrol` has enrolment)."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import click

from gitmesh import __version__
from gitmesh.cli.main import Failure, Misused
from gitmesh.cli.options import formats, repo_option
from gitmesh.cli.pull_told import FORMS, STALE, measure, tell
from gitmesh.cli.told import told_as
from gitmesh.cli.working import waits_for

if TYPE_CHECKING:
    from gitmesh.cli.genesis import Begun
    from gitmesh.host.pulled import Pulled

root_option = click.option(
    "--root",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("/"),
    show_default=True,
    help="The folder that stands for the machine's root.",
)


@click.command(epilog="Example: gitmesh genesis --repo ~/hellas")
@repo_option
@root_option
@click.option(
    "--root-key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The root's key, if there is one already: an OpenSSH key or genesis's; else one is made.",
)
@click.option(
    "--approve",
    type=click.Choice(("merge", "operators")),
    help="Who approves what runs: whoever may merge (default), or operators, who sign it.",
)
@click.option(
    "--operator",
    "operators",
    multiple=True,
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    metavar="KEY.pub",
    help="The OpenSSH public key of one who approves and signs roots.",
)
@click.option("--threshold", type=click.IntRange(1), help="How many operators have to sign; else all.")
@click.option("--show", is_flag=True, help="Only print the sha256 of the mesh's first root.")
def genesis(
    repo: Path | None,
    root: Path,
    root_key: Path | None,
    approve: str | None,
    operators: tuple[Path, ...],
    threshold: int | None,
    show: bool,
) -> None:
    """Make the mesh's first keys and its root, on the node that is to hold the vault.

    Keys are made where they are used: the vault's and the controller's stay here. The root's key and the
    recovery key are to be taken off this machine and kept safe; where operators approve, the root's keys are
    theirs, and none is made. Nothing that is there is written over.
    """
    from gitmesh.cli.genesis import begin, operator_keys, root_digest
    from gitmesh.cli.opened import open_mesh
    from gitmesh.trust.people import with_names

    opened = open_mesh(repo)
    if show:
        click.echo(root_digest(opened.folder))
        return
    by_operators = bool(operators) if approve is None else approve == "operators"
    if by_operators is not bool(operators) or (threshold is not None and not operators):
        raise Misused("operators approve with --operator KEY.pub for each, and a merge without any")
    who = operator_keys(operators, threshold) if by_operators else None
    public = [] if root_key is None else [root_key, root_key.with_name(f"{root_key.name}.pub")]
    named = with_names(opened.files, [*operators, *filter(Path.is_file, public)])
    try:
        begun = begin(opened, root, root_key, int(time.time()), who, named)
    except PermissionError as wrong:
        raise not_root(wrong, "gitmesh genesis") from None
    _tell_begun(opened.folder, root, begun, made_root=who is None and root_key is None)
    if who is None:
        # Whoever answered `operators` to `gitmesh init` and left the options out has to see it.
        click.echo(
            "a merge approves what runs; to let operators: gitmesh trust join NAME KEY.pub for each, "
            "then gitmesh trust approvers"
        )


def _tell_begun(folder: Path, root: Path, begun: Begun, made_root: bool) -> None:
    from gitmesh.cli.genesis import TOKEN_FILE
    from gitmesh.cli.node_token import enrol_line
    from gitmesh.cli.opened import open_mesh

    click.echo(f"made, on node {begun.node}:")
    for path, what in begun.files.items():
        click.echo(f"  {path}  {what}{' (it was there already)' if path in begun.kept else ''}")
    click.echo(f"the first root's sha256, which each node is enrolled with:\n  {begun.sha256}")
    away = "the root's key and the recovery key" if made_root else "the recovery key"
    click.echo(f"Take {away} off this machine now. Then commit what is new in the mesh repo.")
    also = ", and nobody can change who is trusted" if made_root else ""
    click.echo(f"BEWARE: if this machine is lost while no copy is elsewhere, every secret is lost{also}.")
    if begun.without_store:
        click.echo(
            "BEWARE: the vault's store is not on this machine, so every secret will be made anew, also keys "
            "that data is encrypted with. To keep them, before you push:\n"
            "  if the vault runs on another machine, begin anew there instead\n"
            "  or, with the old recovery key and a fresh clone: "
            "sudo gitmesh vault recover --key FILE --repo CLONE"
        )
    if begun.lacks:
        click.echo(f"The root lacks {begun.lacks} signatures: gitmesh trust sign --key ~/.ssh/id_ed25519")
    if str(root / TOKEN_FILE) in begun.files:
        here = () if root == Path("/") else ("--root", str(root))
        token = (*here, "--token-file", str(root / TOKEN_FILE))
        click.echo(
            f"next, here: {enrol_line(open_mesh(folder), begun.node, begun.sha256, token)}\n"
            f"then, in a clone: gitmesh node accept {begun.node}"
        )


def not_root(wrong: PermissionError, command: str) -> Failure:
    """What to say where only root may write."""
    return Failure(f"{wrong.filename}: {wrong.strerror}; it is root's, or choose --root", f"sudo {command}")


@click.command(epilog="Example: gitmesh pull --format json")
@root_option
@click.option("--retry", is_flag=True, help="Try again what did not work and was put back, or left alone.")
@click.option(
    "--take-over",
    "ending",
    multiple=True,
    metavar="CONTAINER",
    help="End this container of docker's or podman's once one of the mesh takes its place.",
)
@formats(*FORMS)
def pull(root: Path, retry: bool, ending: tuple[str, ...], form: str) -> None:
    """Fetch what is approved for this node, and make the node so.

    A document that does not count changes nothing: what runs keeps running, and the exit code is 75. So it is
    where another pull is at work here. `--format journal` is for the service: it says what stands once an
    hour and why it failed each time, and with nothing new says nothing.
    """
    from gitmesh.repo.transport import RepoError
    from gitmesh.trust.refused import Refused

    now = int(time.time())
    try:
        pulled = pull_once(root, retry, ending, timed=form == "journal")
    except (Refused, RepoError) as wrong:
        _end(root, Refusing(str(wrong), other_root(root, wrong)), form, now)
    except Failure as wrong:
        _end(root, wrong, form, now)
    code = tell(root, pulled, form, now)
    if pulled.gitmesh not in (None, __version__):
        _take_release(root, pulled, now)
    sys.exit(code)


def _take_release(root: Path, pulled: Pulled, now: int) -> None:
    """Let another release of gitmesh pull from now on, if that is what the node is to run. Raises Failure."""
    from gitmesh.cli import journal
    from gitmesh.host.home import StateDamaged
    from gitmesh.host.release import Unfit, take_release

    # On standard error, where the service's journal has it too, and no reader of JSON.
    try:
        for did in take_release(root, pulled.gitmesh, pulled.seq, now):
            click.echo(journal.line(journal.NOTICE, did), err=True)
    except (Unfit, StateDamaged) as wrong:
        click.echo(journal.line(journal.ERROR, f"gitmesh {pulled.gitmesh}: {wrong}"), err=True)
        sys.exit(1)


class Refusing(Failure):
    """Nothing was ever accepted that the node could go on with."""

    exit_code = STALE
    word = "refused"

    def __init__(self, why: str, command: str | None = None) -> None:
        super().__init__(f"{why}; nothing was accepted before, so nothing runs", command)
        self.why = why


def other_root(root: Path, wrong: Exception) -> str | None:
    """What tells a machine another first root, where origin has not the one that it was told."""
    import shlex

    from gitmesh.host.installed import NODE_FILE
    from gitmesh.trust.refused import Refused, Why

    if not isinstance(wrong, Refused) or wrong.why is not Why.DIGEST or not wrong.message.startswith("root:"):
        return None
    file = shlex.quote(str(root / NODE_FILE))
    return f"sudo sed -i \"s/^root_sha256: .*/root_sha256: 'HEX'/\" {file}"


def _end(root: Path, failure: Failure, form: str, now: int) -> NoReturn:
    """End a pull that could not begin, with the failure's exit code."""
    from gitmesh.cli import journal

    measure(root, None, failure.exit_code, now)
    if form == "journal":
        attempt = f" (try: {failure.command})" if failure.command else ""
        journal.say(
            root,
            (),
            [(journal.ERROR, f"{failure.word}: {failure.message}{attempt}")],
            now,
            failure.exit_code == 1,
        )
    elif form == "json" and isinstance(failure, Refusing):
        why = failure.why
        said = {"v": 1, "changed": False, "summary": f"refused: {why}", "deploy": 0, "stale": why}
        click.echo(json.dumps(said))
    else:
        with told_as(form):
            raise failure
    sys.exit(failure.exit_code)


def _now() -> int:
    return int(time.time())


def pull_once(root: Path, retry: bool = False, ending: Collection[str] = (), timed: bool = False) -> Pulled:
    """One pull of the node whose files are below `root`, after another one that is at work there. Raises
    Failure, and `Refused` or `RepoError` where nothing was ever accepted that it could go on with."""
    from gitmesh.fsops import in_turn
    from gitmesh.host.home import HOME, Busy, StateDamaged
    from gitmesh.host.installed import NotInstalled, read_installed
    from gitmesh.host.pull import pull as pull_node
    from gitmesh.host.runtimes.programs import RuntimeFailed
    from gitmesh.host.taken_over import NotThere
    from gitmesh.trust.keys import KeyRefused
    from gitmesh.vault.sops import SopsFailed, Unreadable

    try:
        while True:
            with suppress(Busy):
                return pull_node(read_installed(root), _now(), retry, ending, _now, timed)
            with in_turn(root / HOME, waits_for):
                pass
    except NotInstalled as wrong:
        raise Failure(str(wrong), "gitmesh enrol NODE --origin URL --root-sha256 HEX") from None
    except KeyRefused as wrong:
        raise Failure(wrong.message, wrong.fix) from None
    except StateDamaged as wrong:
        raise Failure(f"{wrong}; {wrong.way_out}") from None
    except NotThere as wrong:
        raise Misused(str(wrong)) from None
    except RuntimeFailed as wrong:
        raise Failure(str(wrong)) from None
    except (Unreadable, SopsFailed) as wrong:
        raise Failure(f"the vault's store: {wrong}") from None
    except PermissionError as wrong:
        raise not_root(wrong, "gitmesh pull") from None
    except OSError as wrong:
        raise Failure(f"{wrong.filename or root}: {wrong.strerror}") from None
