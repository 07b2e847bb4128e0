"""`gitmesh start`: set up a one-node mesh on a fresh machine."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
from msgspec import Struct

from gitmesh.app.errors import CommandError, DeclinedError, UsageError
from gitmesh.app.keys.dns_credentials import LEGO
from gitmesh.app.nodes.dns_challenge import read_dns_account
from gitmesh.app.nodes.install import VENV, Survey
from gitmesh.app.nodes.preflight import (
    FirstMachine,
    bare_repo,
    can_clone,
    check_undo,
    is_restored,
    setup_warnings,
)
from gitmesh.app.nodes.proxy_setup import edge_url, proxy_instructions
from gitmesh.app.nodes.ufw import ufw_step
from gitmesh.app.remote.access import HERE
from gitmesh.app.remote.shell_steps import ShellStep, run_steps
from gitmesh.app.roles.start_steps import start_steps, undo_steps, wait_step
from gitmesh.app.start.existing_mesh import adopt_clone, clone_steps
from gitmesh.app.start.images import PinImagesStep
from gitmesh.app.start.plan import StartOptions, inspect_machine, plan_first_node
from gitmesh.app.status.webhook import is_web_url
from gitmesh.assess.status import ALERTS
from gitmesh.cli.commands.add import add
from gitmesh.cli.options import shell_commands_option
from gitmesh.cli.output.node_setup import offer_firewall_step, preview_step, print_step
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.cli.output.terminal import print_error
from gitmesh.cli.secret_option import read_secret_options
from gitmesh.core.model import wireguard
from gitmesh.core.model.isolation import Isolation
from gitmesh.text.safe import safe


class _AlertOptions(Struct, frozen=True):
    webhook: Path | None
    are_refused: bool

    def check(self) -> None:
        """Raise `CommandError` now for what would otherwise fail only after the whole setup."""
        if self.webhook is None:
            return
        if self.are_refused:
            raise UsageError("--alert-webhook and --no-alerts cannot be combined\nomit one")
        # A pipe would be empty when `add` reads it again.
        secrets = read_secret_options((f"webhook={self.webhook}",)) if self.webhook.is_file() else {}
        if not (secrets and is_web_url(secrets["webhook"].reveal().decode(errors="replace"))):
            raise UsageError(
                "--alert-webhook needs a regular file with one URL that starts with https:// or http://"
            )


class _SuggestsResume(click.Command):
    """A command that is easily mistaken for the opposite of `stop`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Add a hint to a usage error, unless an argument looks like a domain."""
        has_domain = any("." in each for each in args)
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as error:
            if has_domain:
                raise
            ctx.fail(f"{error.format_message()}\nTo start a stopped service: gitmesh resume NAME")


@click.command(cls=_SuggestsResume, epilog="Example: gitmesh start example.org root@203.0.113.7")
@click.argument("domain")
@click.argument("host")
@click.option("--name", help="The mesh's name. Default: the first part of DOMAIN.")
@click.option("--node", help="The node's name. Default: the machine's host name.")
@click.option("--public", help="The node's public host name or address. Default: taken from HOST.")
@click.option("--address", help="The node's address in an existing private network.")
@click.option("--email", help="The contact address for certificate authorities. Default: hostmaster@DOMAIN.")
@click.option(
    "--folder", type=click.Path(path_type=Path), help="The folder for the mesh repository. Default: ./NAME."
)
@click.option(
    "--copy-keys",
    "copy",
    type=click.Path(path_type=Path, exists=True, file_okay=False, writable=True),
    help="Copy the root key and the recovery key to this folder, which should be on another disk.",
)
@click.option(
    "--dns-check/--no-dns-check",
    default=True,
    help="Stop if *.DOMAIN does not resolve to the machine. Default: enabled.",
)
@click.option(
    "--behind-proxy",
    metavar="RANGES",
    help="Serve one HTTP port to your own reverse proxy or tunnel, instead of ports 80 and 443. RANGES are "
    "the addresses or networks that it connects from, separated by commas, such as 127.0.0.1.",
)
@click.option(
    "--dns-provider",
    metavar="CODE",
    help="Obtain a wildcard certificate through this DNS provider, so that no port must be open to the "
    "internet. CODE is lego's name for it, such as cloudflare.",
)
@click.option(
    "--dns-credentials",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="A file with the DNS provider's variables as NAME=value lines. It is encrypted for the vault.",
)
@click.option(
    "--isolation",
    type=click.Choice([each.value for each in Isolation]),
    help="Block or only report the connections that no service has declared. Default: enforce, but report "
    "with --yes or without a terminal.",
)
@click.option(
    "--alert-webhook",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Send alerts to the Slack, Mattermost, Discord or ntfy webhook whose URL is in this file.",
)
@click.option("--no-alerts", is_flag=True, help="Do not set up alerts. `gitmesh add alerts` does so later.")
@click.option("--dry-run", is_flag=True, help="Run the checks and print the commands without running them.")
@click.option("--undo", is_flag=True, help="Uninstall gitmesh from the machine, keeping data and packages.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@shell_commands_option
def start(domain: str, copy: Path | None, dry_run: bool, undo: bool, yes: bool, **settings: Any) -> None:
    """Set up a new mesh on a Debian or Ubuntu server.

    HOST is a fresh Debian or Ubuntu machine, or `.` for this machine. Its SSH user must be root or have
    passwordless sudo. If you have no DOMAIN, use `home.arpa`; Caddy then issues certificates from its own
    authority.

    It is tested with Debian 12 and 13 on x86-64, Debian 13 on emulated arm64, and a Debian server with parts
    of Ubuntu 26.04. Real Ubuntu is untested; see `gitmesh help node-settings tested-platforms`.

    Checks the machine, lists any problems and asks for confirmation. Then installs packages, gitmesh, the
    mesh's git remote, the vault, Caddy and PostgreSQL, and creates the mesh repository in a local folder.
    If ufw is enabled, offers to open the node's ports; --yes accepts. Finally, offers to set up alerts; with
    --yes, a new mesh needs --alert-webhook or --no-alerts.

    Run the command again to resume after an interruption or `--undo`, or to correct DOMAIN. To install a new
    version, use `gitmesh upgrade`. To replace a lost first node, use `gitmesh recover`.

    If HOST already hosts a mesh and you have no clone, offers to authorise your SSH key and clone it instead;
    --yes declines.
    """
    domain = domain.lower().removesuffix(".")
    account = read_dns_account(domain, settings.pop("dns_provider"), settings.pop("dns_credentials"))
    alerts = _AlertOptions(settings.pop("alert_webhook"), settings.pop("no_alerts"))
    alerts.check()
    is_attended = is_interactive() and not yes
    may_clone = is_attended or (dry_run and not yes)
    options = StartOptions(
        domain=domain, dns_account=account, is_attended=is_attended, may_clone=may_clone, **settings
    )
    survey = inspect_machine(options)
    if undo:
        _undo(survey, options.mesh_name, dry_run, yes)
        return
    first, survey = plan_first_node(options, survey)
    if can_clone(first, survey):
        _offer_clone(first, survey, dry_run)
    else:
        _run_setup(first, survey, copy, alerts, dry_run=dry_run, yes=yes)


def _offer_clone(first: FirstMachine, survey: Survey, dry_run: bool) -> None:
    """Offer access to the mesh that the machine already runs."""
    click.echo(safe(f"{first.host} already runs the mesh `{first.name}`, which is not in {first.folder}."))
    click.echo("Every unrestricted SSH key of that login will get push access. No service changes.")
    if not dry_run:
        _confirm("Authorise the keys and clone the mesh?")
    _run_or_preview(list(clone_steps(first)), dry_run)
    if dry_run:
        return
    adopt_clone(first, survey)
    click.echo(f"\nnext:\n  cd {shlex.quote(str(first.folder))} && gitmesh status")
    click.echo("if a computer was lost, revoke its keys:\n  gitmesh help lost-keys")


def _run_setup(
    first: FirstMachine, survey: Survey, copy: Path | None, alerts: _AlertOptions, *, dry_run: bool, yes: bool
) -> None:
    """Confirm and run the first node's setup, or only print it if `dry_run`. Back up keys to `copy`."""
    is_new = not (survey.one("main") or is_restored(survey))
    if yes and is_new and not (alerts.webhook or alerts.are_refused or _has_alerts(first)):
        raise UsageError(
            "without alerts, nobody learns that a service or its backups have failed; nothing was changed\n"
            "pass --alert-webhook FILE with a webhook's URL, or --no-alerts\n"
            "for email, pass --no-alerts, and run `gitmesh add alerts` afterwards"
        )
    _print_plan(first, survey)
    for each in setup_warnings(first, survey):
        click.echo(f"note: {each}")
    if not (dry_run or yes):
        _confirm("Continue?")
        copy = copy or (_ask_backup_folder() if is_new else None)
    if survey.one("ufw") and not survey.is_node():
        rules = ufw_step(first.host, None if first.address else wireguard.PORT)
        if dry_run:
            preview_step(rules)
        else:
            offer_firewall_step(rules, yes=yes)
    pin_images = PinImagesStep(place=first.folder, host=first.host)
    _run_or_preview(list(start_steps(first, survey, copy and copy.absolute(), pin_images)), dry_run)
    if is_restored(survey) and not dry_run:
        # Do not wait: status reports other nodes as failed until they agree with the vault again.
        click.echo(f"\n{first.node} is restored. Other nodes may be reported as failed for a few pulls.")
        click.echo("next, in a few minutes: gitmesh status")
        if alerts.webhook:
            click.echo("its alerts are as in the backup; to change them: gitmesh add alerts")
        return
    _run_or_preview([wait_step(first)], dry_run)
    if not dry_run:
        _print_next_steps(first, copy)
        if alerts.webhook:
            _add_alerts(first, "--yes", f"--secret=webhook={alerts.webhook}")
        else:
            _offer_alerts(first, can_ask=is_interactive() and not (yes or alerts.are_refused))


def _has_alerts(first: FirstMachine) -> bool:
    mesh = first.existing_mesh()
    return mesh is not None and bool(
        mesh.notify or any(each.source_module == ALERTS for each in mesh.assignments.values())
    )


def _add_alerts(first: FirstMachine, *options: str) -> None:
    # Parsing also runs the options' callbacks, which `Context.invoke` would skip.
    arguments = [ALERTS, "--repo", str(first.folder), *options]
    with add.make_context("add", arguments, parent=click.get_current_context()) as context:
        add.invoke(context)


def _offer_alerts(first: FirstMachine, *, can_ask: bool) -> None:
    """Offer to run `gitmesh add alerts`. The mesh works without alerts, so a failure is only printed."""
    if first.existing_mesh() is None or _has_alerts(first):
        return
    try:
        if can_ask and click.confirm("\nSet up alerts by webhook or email now?", default=True):
            _add_alerts(first)
            return
    except CommandError as error:
        print_error(error)
    except click.Abort:
        click.echo()
    click.echo("to be told when something breaks:\n  gitmesh add alerts")


def _print_next_steps(first: FirstMachine, copy: Path | None) -> None:
    click.echo(f"\n{first.name} runs on {first.node}, and each push to main is deployed.")
    mesh = first.existing_mesh()
    if mesh is not None and (url := edge_url(mesh)):
        click.echo(proxy_instructions(f"*.{first.domain}", url))
    if mesh is not None and not all(each.holds or each.module == LEGO for each in mesh.assignments.values()):
        return  # the mesh has applications, so this was an upgrade
    click.echo(f"The root key and the recovery key are in {first.keys}.")
    if copy is None:
        click.echo("warning: back up both keys. Without them, losing the node means losing every secret.")
    if first.host == HERE:
        click.echo("warning: these keys should not be stored on a server. Move them off this machine.")
        if "SUDO_USER" in os.environ:
            click.echo("The mesh repository belongs to root. Run `sudo -i` before the commands below.")
    click.echo(f"next:\n  cd {shlex.quote(str(first.folder))} && gitmesh add gitea")
    click.echo("to turn on nightly backups:\n  gitmesh backup enable URL")
    click.echo("to review changes in pull requests:\n  gitmesh forge setup URL")


def _print_plan(first: FirstMachine, survey: Survey) -> None:
    ports = f"port {first.proxy_port}, for your proxy" if first.proxy_port else "ports 80 and 443"
    lines = [
        f"{'Updating' if first.existing_mesh() else 'Creating'} the mesh `{first.name}` for {first.domain}.",
        f"{first.public} will be the node `{first.node}`, with:",
        *([f"  the packages {', '.join(survey.all('lacks'))}"] if survey.all("lacks") else []),
        *([f"  this version of gitmesh, in {VENV}"] if survey.needs_gitmesh() else []),
        f"  a `git` account and {first.repo}, to which the login user's SSH keys can push",
        f"  the vault (which generates passwords), PostgreSQL, and Caddy on {ports}",
        f"On this machine, the mesh repository is {first.folder} and its two keys are in {first.keys}.",
    ]
    if first.isolation is Isolation.ENFORCE:
        lines.append(
            "A firewall blocks undeclared connections from services to each other and to the server."
        )
    if first.dns_account:
        lines.append(
            f"lego will accept Let's Encrypt's terms, and obtain a certificate for *.{first.domain} "
            f"through {first.dns_account.provider}."
        )
    if is_restored(survey):
        lines.append(
            "The server has a backup of that node. The recovery key is copied there "
            "temporarily to restore it."
        )
    click.echo("\n".join(map(safe, lines)))


def _confirm(question: str) -> None:
    """Ask for confirmation. Raise `CommandError` if the operator declines or there is no terminal."""
    if not is_interactive():
        raise UsageError(
            "cannot ask for confirmation without a terminal, so nothing was changed\n  pass --yes"
        )
    if not click.confirm(question):
        raise DeclinedError("nothing was changed")


def _ask_backup_folder() -> Path | None:
    """Prompt for a folder for the backup of the keys. Return None if the operator skips it."""
    folder = click.Path(exists=True, file_okay=False, writable=True)
    reply = click.prompt(
        "Folder on another disk for a backup of the keys (press Enter to copy them yourself)",
        default="",
        show_default=False,
        value_proc=lambda typed: typed and folder.convert(str(Path(typed).expanduser()), None, None),
    )
    return Path(str(reply)) if reply else None


def _run_or_preview(steps: Sequence[ShellStep], dry_run: bool) -> None:
    """Run the steps, or only print them if `dry_run` is set. After a failure, explain how to resume."""
    if dry_run:
        for step in steps:
            preview_step(step)
        return
    again = shlex.join(["gitmesh", *sys.argv[1:]])
    try:
        run_steps(steps, print_step)
    except CommandError as error:
        raise CommandError(
            error.message, error.command or f"{again}  # continues from the failed step"
        ) from None
    except KeyboardInterrupt:
        click.echo(f"\ninterrupted before all steps finished; to continue, run: {again}", err=True)
        raise


def _undo(survey: Survey, name: str, dry_run: bool, yes: bool) -> None:
    """Describe the uninstall of the mesh `name`, ask for confirmation and run it."""
    check_undo(survey, name)
    click.echo(
        "will stop: every mesh service on that machine, including deployments and the vault for all nodes"
    )
    click.echo("will remove: gitmesh, its systemd units and its git hooks")
    click.echo(
        f"will keep: /var/lib/mesh and other data, {bare_repo(name)} and its account, system packages,"
    )
    click.echo("  the keys in /etc/gitmesh, and your local mesh repository and its keys")
    click.echo("running `gitmesh start` again reuses everything that is kept")
    if not (dry_run or yes):
        _confirm("Uninstall gitmesh from that machine?")
    _run_or_preview(list(undo_steps(survey, name)), dry_run)
