"""`gitmesh init`: the repo of a new mesh, from the definitions that gitmesh ships and a few questions."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

import click
from msgspec import Struct
from nacl.utils import random

from gitmesh import __version__, fsops
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.keys.first_keys import operator_keys
from gitmesh.app.keys.node_token import is_name
from gitmesh.assets import asset
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import sort_refusals
from gitmesh.core.model.wireguard import free_address, free_network
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.edit import render
from gitmesh.trust.people import with_names

_A_NAME = "a name of at most 63 characters: a-z, 0-9 and inner hyphens"
REQUIREMENTS = ".github/requirements.txt"
_PARTS = ("contracts", "modules", ".vscode")
_FILES = (".gitattributes", ".gitignore", ".pre-commit-config.yaml")


class InitOptions(Struct, frozen=True):
    """What a new mesh is to be. `operators` are the files of the public keys of those who approve; without
    any, a merge does. Without an `address` the node is on the mesh's own WireGuard."""

    name: str
    domain: str
    origin: str
    mailbox: str
    forge: str
    node: str
    address: str | None
    operators: tuple[Path, ...] = ()
    threshold: int | None = None


@click.command(
    epilog="Example: gitmesh init hellas --name hellas --domain example.org --forge bare "
    "--origin ssh://git@git.example.org/srv/git/hellas.git --approve merge --node delphi --address 10.7.0.13"
)
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
@click.option("--name", help="Name of the mesh. It is part of each node's private host name.")
@click.option("--domain", help="Domain for the public names of services.")
@click.option(
    "--forge",
    type=click.Choice(("github", "bare")),
    help="Git host: GitHub, or a bare repository accessed over SSH.",
)
@click.option("--origin", help="URL of the repository that operators push to and nodes pull from.")
@click.option(
    "--mailbox",
    help="URL of the repository that nodes push reports to. On a forge, use a second repository with "
    "Actions disabled. Default with --forge bare: the origin.",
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
    name = _asked(name, "--name", "mesh name", fits=_name)
    domain = _asked(domain, "--domain", "domain for public names")
    forge = _asked(forge, "--forge", "git host", ("github", "bare"))
    origin = _asked(origin, "--origin", "URL of the mesh repository")
    mailbox = mailbox or (origin if forge == "bare" else None)
    mailbox = _asked(
        mailbox, "--mailbox", "URL of an empty repository for node reports, with Actions disabled"
    )
    if forge == "github" and mailbox == origin:
        raise UsageError(
            "on GitHub, --mailbox must be a separate repository with Actions disabled, "
            "because nodes can push workflows to it"
        )
    if operators and approve is None:
        approve = "operators"
    approve = _asked(approve, "--approve", "approval mode", ("merge", "operators"))
    if approve == "operators" and not operators and _on_a_terminal():
        operators, threshold = _asked_operators(threshold)
    if (approve == "operators") is not bool(operators):
        raise UsageError(
            "the approval options do not match\n"
            "pass --operator KEY.pub for each operator, or use --approve merge without --operator"
        )
    if operators:
        operator_keys(operators, threshold)  # refused now, and not after everything is pushed
    node = _asked(node, "--node", "name of the first node, which will hold the vault", fits=_name)
    if not wireguard:
        address = _asked(address, "--address", f"private address of {node}")
    elif address is not None:
        raise UsageError("--address cannot be used with --wireguard, which allocates addresses automatically")
    for what, value in (("--name", name), ("--node", node)):
        if not is_name(value):
            raise UsageError(f"{what} must be {_A_NAME}")
    answers = InitOptions(
        name=name,
        domain=domain,
        origin=origin,
        mailbox=mailbox,
        forge=forge,
        node=node,
        address=address,
        operators=operators,
        threshold=threshold,
    )
    files = mesh_files(answers)
    _check(files)
    _write(folder, files)
    _tell(folder, answers)


def _asked(
    value: str | None,
    option: str,
    what: str,
    among: tuple[str, ...] = (),
    fits: Callable[[str], str] | None = None,
) -> str:
    """What an option says, or a person on a terminal, who is asked again for what does not fit. Raises
    UsageError where neither does."""
    if value is not None:
        return value
    if not _on_a_terminal():
        raise UsageError(f"missing option {option} ({what})", "gitmesh init -h")
    answer: str = click.prompt(what, type=click.Choice(among) if among else None, value_proc=fits)
    return answer


def _name(text: str) -> str:
    if not is_name(text):
        raise click.BadParameter(f"expected {_A_NAME}")
    return text


def _asked_operators(threshold: int | None) -> tuple[tuple[Path, ...], int]:
    """Who approves, and how many of them have to sign, as a person on a terminal says it."""
    files: list[Path] = []
    what = "path of an operator's OpenSSH public key"
    while file := click.prompt(
        what,
        default="" if files else None,
        show_default=False,
        value_proc=lambda reply: _one_more(reply, files),
    ):
        files.append(file)
        what = "path of another operator's key (leave empty to finish)"
    if threshold is None:
        threshold = click.prompt(
            "number of operators who must sign", len(files), type=click.IntRange(1, len(files))
        )
    return tuple(files), threshold


def _one_more(reply: str, files: list[Path]) -> Path | None:
    """The file that a person named, beside the `files` before it; None where they named none."""
    if not reply:
        return None
    path = Path(reply).expanduser()
    try:
        operator_keys([*files, path], None)
    except UsageError as wrong:
        raise click.BadParameter(wrong.message) from None
    except OSError as wrong:
        raise click.BadParameter(f"{path}: {wrong.strerror}") from None
    return path


def _on_a_terminal() -> bool:
    return sys.stdin.isatty()


# --- what it writes ------------------------------------------------------------------------------------


def mesh_files(answers: InitOptions) -> dict[str, bytes]:
    """The files of the new mesh by path: the shipped definitions, and what was answered."""
    template = asset("mesh-repo-template")
    parts = [*_PARTS, *([".github"] if answers.forge == "github" else [])]
    found = [each for part in parts for each in sorted((template / part).rglob("*")) if each.is_file()]
    found += [template / name for name in _FILES]
    files = {each.relative_to(template).as_posix(): each.read_bytes() for each in found}
    if REQUIREMENTS in files:
        files[REQUIREMENTS] = _with_this_gitmesh(files[REQUIREMENTS])
    files["README.md"] = _readme(answers).encode()
    files[f"nodes/{answers.node}.yaml"] = _node(answers).encode()
    # At a forge the workflow is the controller: the key that deploys stands in CI's environment.
    for name in ("gitmesh-vault.yaml", *(["gitmesh-controller.yaml"] if answers.forge == "bare" else [])):
        files[f"assignments/{answers.node}/{name}"] = (template / "assignments/delphi" / name).read_bytes()
    files |= with_names(files, answers.operators)
    # Last, since a folder without it is no mesh repo yet.
    files["mesh.yaml"] = _mesh(answers).encode()
    return files


def _with_this_gitmesh(requirements: bytes) -> bytes:
    """What CI installs: the commit that runs here, where pip had it from a git repository; else what the
    template has, for a person to fill in."""
    from importlib.metadata import PackageNotFoundError, distribution

    try:
        source = json.loads(distribution("gitmesh").read_text("direct_url.json") or "{}")
    except PackageNotFoundError:
        return requirements
    if source.get("vcs_info", {}).get("vcs") != "git":
        return requirements
    comment, _, _ = requirements.partition(b"gitmesh @ ")
    return comment + f"gitmesh @ git+{source['url']}@{source['vcs_info']['commit_id']}\n".encode()


def _mesh(answers: InitOptions) -> str:
    return (
        "# Mesh-wide settings. Never change the id: every signed document contains it.\n"
        f"mesh: {answers.name}\nid: {render(random(16).hex())}\n\n"
        "# Nodes read origin and write only to mailbox.\n"
        "# On a forge, disable Actions and other CI in the mailbox: a node could push a workflow.\n"
        f"origin: {render(answers.origin)}\nmailbox: {render(answers.mailbox)}\n\n"
        "# The gitmesh release that nodes run. Raise it after upgrading them to enable newer features.\n"
        f"gitmesh: {render(__version__)}\n\n"
        f"domain: {render(answers.domain)}\n"
    )


def _node(answers: InitOptions) -> str:
    ports = "ports: {from: 31000, to: 31999}\n"
    if answers.address is not None:
        return f"address: {render(answers.address)}\n{ports}"
    # `gitmesh node add --on` takes another network where the machine has a use for this one.
    network = free_network(())
    assert network is not None
    return f"address: {render(free_address(network, ()))}\nwireguard: {{}}\n{ports}"


def _readme(answers: InitOptions) -> str:
    gate = (
        "`.github/workflows/check.yml` checks pull requests, and `deploy.yml` deploys them once merged."
        if answers.forge == "github"
        else "The repository's hooks check and deploy each push to main (see gitmesh's "
        "docs/how-to/bare-repository.md)."
    )
    who = (
        "Merging a change approves it, so anyone with the controller key can deploy."
        if not answers.operators
        else "After a merge, operators approve the change by signing it with `gitmesh approve`."
    )
    return f"""\
# {answers.name}

A mesh of machines, described in this repository and run by gitmesh.

| Path | Contents |
|---|---|
| `mesh.yaml` | Mesh name, repository URLs and domain |
| `nodes/<node>.yaml` | A machine's address, port range and public keys |
| `modules/<module>/module.yaml` | A service's containers and requirements, independent of any node |
| `contracts/<contract>.yaml` | The interface between consumers and providers |
| `assignments/<node>/<module>.yaml` | The settings of one module on one node |
| `trust/<N>.root.json` | Trusted keys and their roles |
| `trust/<name>.pub` | An operator's public keys |

This repository stores no secrets in plain text. {gate} {who}

```sh
gitmesh add MODULE --node NODE              # add a service: plan, commit and push
gitmesh node add NODE --on root@HOST        # add a machine, such as a fresh Debian server
gitmesh check                               # validate the mesh and suggest fixes
gitmesh plan                                # preview the changes on every node
gitmesh status                              # show running, waiting and failed services
```
"""


def _check(files: Mapping[str, bytes]) -> None:
    """Raise RefusedError, everything said, where the new mesh would not resolve."""
    visible = {path: blob for path, blob in files.items() if not path.startswith(".")}
    mesh, refused = load(visible)
    refusals = sort_refusals([*refused, *resolve(mesh, EMPTY).refusals])
    if refusals:
        click.echo(refusals_text(refusals, visible))
        raise RefusedError("nothing was written: the mesh would not resolve")


def _write(folder: Path, files: Mapping[str, bytes]) -> None:
    for path, blob in files.items():
        file = folder / path
        if not file.parent.exists():
            fsops.make_directory(file.parent)
        fsops.write(file, blob, 0o644)


def _tell(folder: Path, answers: InitOptions) -> None:
    """The commands that come next."""
    genesis = ["gitmesh", "genesis", "--approve", "operators" if answers.operators else "merge"]
    for each in answers.operators:
        genesis += ["--operator", str(each.absolute())]
    genesis += [] if answers.threshold is None else ["--threshold", str(answers.threshold)]
    click.echo(f"created the mesh `{answers.name}` in {folder}\nnext, in that directory:")
    click.echo("  git init --object-format=sha1 -b main && git add -A && git commit -m 'a new mesh'")
    click.echo(f"  git remote add origin {shlex.quote(answers.origin)} && git push -u origin main")
    click.echo(f"then create the first keys, as root in a clone on {answers.node}:")
    click.echo(f"  {shlex.join(genesis)}")
    if answers.forge == "bare":
        click.echo("on the git host, install the hooks (see docs/how-to/bare-repository.md):")
        click.echo(f"  copy {asset('hooks')}/pre-receive and post-receive into the bare repository's hooks")
    else:
        click.echo(
            "on GitHub (see docs/how-to/git-hosts.md):\n"
            "- create the mailbox repository and disable Actions in it, because nodes can push workflows\n"
            "- create the environment `deploy` with the controller key\n"
            f"- set the gitmesh version in {REQUIREMENTS}"
        )
