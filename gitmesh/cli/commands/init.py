"""`gitmesh init`: create a mesh repository, prompting for missing options."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

import click

from gitmesh.app.ci_files.generate import ci_files
from gitmesh.app.errors import UsageError
from gitmesh.app.keys.first_keys import read_operator_keys
from gitmesh.app.keys.new_mesh import InitOptions, InvalidNewMeshError, create_mesh
from gitmesh.app.keys.node_token import is_valid_name
from gitmesh.assets import asset
from gitmesh.cli.output.refusals import refusals_text

_FORGES = ("github", "gitlab", "gitea", "forgejo", "bare")
_NAME_RULE = "a name of at most 63 characters: a-z, 0-9 and inner hyphens"
_PROMPTS = {
    "--name": "mesh name",
    "--domain": "domain for public names",
    "--forge": "git host",
    "--origin": "URL of the mesh repository",
    "--approve": "approval mode",
    "--node": "name of the first node, which will hold the vault",
    "--address": "private address of the first node",
}


@click.command(
    epilog="Example: gitmesh init hellas --name hellas --domain example.org --forge bare "
    "--origin ssh://git@git.example.org/srv/git/hellas.git --approve merge --node delphi --address 10.7.0.13"
)
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
@click.option("--name", help="Name of the mesh. It is part of each node's private host name.")
@click.option("--domain", help="Domain for the public names of services.")
@click.option(
    "--forge",
    type=click.Choice(_FORGES),
    help="Git host: a forge, for which CI files are written, or a bare repository accessed over SSH.",
)
@click.option(
    "--controller",
    type=click.Choice(("node", "ci")),
    default="node",
    help="Where deployments are signed: on the first node (default), or in CI on GitHub or GitLab.",
)
@click.option("--origin", help="URL of the repository that operators push to and nodes pull from.")
@click.option(
    "--mailbox",
    help="URL of the repository that nodes push reports to. On a forge, use a second repository with "
    "Actions disabled. Default: ORIGIN-mailbox, or the origin with --forge bare.",
)
@click.option(
    "--approve",
    type=click.Choice(("merge", "operators")),
    help="How changes are approved: by merging to main, or by operator signatures.",
)
@click.option(
    "--operator",
    "operators",
    multiple=True,
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    metavar="KEY.pub",
    help="OpenSSH public key of an operator who approves changes. Repeat for each operator.",
)
@click.option("--threshold", type=click.IntRange(1), help="Number of operators who must sign. Default: all.")
@click.option("--node", help="Name of the first node, which will hold the vault.")
@click.option("--address", help="Address of the first node on your private network.")
@click.option(
    "--wireguard", is_flag=True, help="Let gitmesh create a private WireGuard network. Replaces --address."
)
def init(
    folder: Path,
    name: str | None,
    domain: str | None,
    forge: str | None,
    controller: str,
    origin: str | None,
    mailbox: str | None,
    approve: str | None,
    operators: tuple[Path, ...],
    threshold: int | None,
    node: str | None,
    address: str | None,
    wireguard: bool,
) -> None:
    """Create a new mesh repository.

    Writes the configuration and the bundled modules to DIR, which must be new or empty. In a terminal, you
    are prompted for missing options. The command commits nothing and generates no keys; it prints the next
    steps.
    """
    if folder.exists() and any(folder.iterdir()):
        raise UsageError(f"{folder} is not empty", f"gitmesh init {shlex.quote(str(folder))}-2 …")
    if not _on_a_terminal():
        given = {"--name": name, "--domain": domain, "--forge": forge, "--origin": origin, "--node": node}
        given["--approve"] = "operators" if operators else approve
        given["--address"] = "" if wireguard else address
        _require_options(given)
    name = _option_or_prompt(name, "--name", validate=_validate_name)
    domain = _option_or_prompt(domain, "--domain")
    forge = _option_or_prompt(forge, "--forge", _FORGES)
    # GitHub's deploy workflow does nothing until it gets the controller key, so a mesh can switch later.
    ci = ci_files(forge, deploy=controller == "ci" or forge == "github")
    origin = _option_or_prompt(origin, "--origin")
    mailbox = mailbox or (
        origin if forge == "bare" else f"{origin.rstrip('/').removesuffix('.git')}-mailbox.git"
    )
    for option, url in (("--origin", origin), ("--mailbox", mailbox)):
        scheme, separator, _ = url.partition("://")
        if separator and scheme not in ("ssh", "git+ssh", "ssh+git", "https", "file"):
            raise UsageError(f"{option} uses {scheme}://, which nodes do not accept\nuse an SSH or HTTPS URL")
    if forge != "bare" and mailbox == origin:
        raise UsageError(
            "on a forge, --mailbox must be a separate repository with Actions disabled, "
            "because nodes can push workflows to it"
        )
    if operators and approve is None:
        approve = "operators"
    approve = _option_or_prompt(approve, "--approve", ("merge", "operators"))
    if approve == "operators" and not operators and _on_a_terminal():
        operators, threshold = _prompt_operators(threshold)
    if (approve == "operators") is not bool(operators):
        raise UsageError(
            "the approval options do not match\n"
            "pass --operator KEY.pub for each operator, or use --approve merge without --operator"
        )
    if operators:
        read_operator_keys(operators, threshold)  # fail now rather than after the repository is pushed
    node = _option_or_prompt(node, "--node", validate=_validate_name)
    if not wireguard:
        address = _option_or_prompt(address, "--address")
    elif address is not None:
        raise UsageError("--address cannot be used with --wireguard, which allocates addresses automatically")
    for what, value in (("--name", name), ("--node", node)):
        if not is_valid_name(value):
            raise UsageError(f"{what} must be {_NAME_RULE}")
    options = InitOptions(
        name=name,
        domain=domain,
        origin=origin,
        mailbox=mailbox,
        forge=forge,
        node=node,
        address=address,
        operators=operators,
        threshold=threshold,
        controller=controller,
    )
    try:
        create_mesh(folder, options, ci.files)
    except InvalidNewMeshError as error:
        click.echo(refusals_text(error.refusals, error.files))
        raise
    _print_next_steps(folder, options)


def _require_options(given: Mapping[str, str | None]) -> None:
    """Raise UsageError with every option that has no value."""
    if missing := [f"\n  {option:<10} {what}" for option, what in _PROMPTS.items() if given[option] is None]:
        raise UsageError(
            f"without a terminal, these options are required:{''.join(missing)}", "gitmesh init -h"
        )


def _option_or_prompt(
    value: str | None,
    option: str,
    choices: tuple[str, ...] = (),
    validate: Callable[[str], str] | None = None,
) -> str:
    """Return `value`, or prompt until the answer is valid."""
    if value is not None:
        return value
    kind = click.Choice(choices) if choices else None
    answer: str = click.prompt(_PROMPTS[option], type=kind, value_proc=validate)
    return answer


def _validate_name(text: str) -> str:
    if not is_valid_name(text):
        raise click.BadParameter(f"expected {_NAME_RULE}")
    return text


def _prompt_operators(threshold: int | None) -> tuple[tuple[Path, ...], int]:
    """Prompt for the operators' public key files and, unless given, the signature threshold."""
    files: list[Path] = []
    what = "path of an operator's OpenSSH public key"
    while file := click.prompt(
        what,
        default="" if files else None,
        show_default=False,
        value_proc=lambda reply: _parse_operator_path(reply, files),
    ):
        files.append(file)
        what = "path of another operator's key (leave empty to finish)"
    if threshold is None:
        threshold = click.prompt(
            "number of operators who must sign", len(files), type=click.IntRange(1, len(files))
        )
    return tuple(files), threshold


def _parse_operator_path(reply: str, files: list[Path]) -> Path | None:
    """Validate a key path against the earlier `files` and return it, or None for an empty reply."""
    if not reply:
        return None
    path = Path(reply).expanduser()
    try:
        read_operator_keys([*files, path], None)
    except UsageError as error:
        raise click.BadParameter(error.message) from None
    except OSError as error:
        raise click.BadParameter(f"{path}: {error.strerror}") from None
    return path


def _on_a_terminal() -> bool:
    return sys.stdin.isatty()


def _print_next_steps(folder: Path, options: InitOptions) -> None:
    """Print the commands that publish the new repository and create its keys."""
    genesis = ["gitmesh", "genesis", "--approve", "operators" if options.operators else "merge"]
    for each in options.operators:
        genesis += ["--operator", str(each.absolute())]
    genesis += [] if options.threshold is None else ["--threshold", str(options.threshold)]
    click.echo(f"created the mesh `{options.name}` in {folder}\nnext, in that directory:")
    commit = "  git init --object-format=sha1 -b main && git add -A && git commit -m 'a new mesh'"
    if options.forge == "bare":
        click.echo(commit)
        click.echo(f"  git remote add origin {shlex.quote(options.origin)} && git push -u origin main")
        click.echo(f"then create the first keys, as root in a clone on {options.node}:")
        click.echo(f"  {shlex.join(genesis)}")
        click.echo("on the git host, install the hooks (see `gitmesh help manual-setup install-the-hooks`):")
        click.echo(f"  copy {asset('hooks')}/pre-receive and post-receive into the bare repository's hooks")
    else:
        click.echo(
            f"  {shlex.join(genesis)} --on root@HOST --keys ~/{options.name}-keys  # HOST is {options.node}"
        )
        click.echo(commit)
        click.echo("then create and protect the repository, and a mailbox with Actions disabled:")
        click.echo("  gitmesh forge setup WEB_URL  # see `gitmesh help git-hosts`")
    if options.controller == "ci":
        click.echo("store the controller key in CI as GITMESH_DEPLOY_KEY (see `gitmesh help ci`)")
