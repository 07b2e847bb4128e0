"""`gitmesh add`: deploy a module and show how to sign in."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
from msgspec import to_builtins

from gitmesh.app.add.image_reference import default_service_name, is_image, split_node
from gitmesh.app.add.image_request import ImageOptions, ImageRequest
from gitmesh.app.add.run import AddRequest, add_service, mark_password_shown
from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.errors import UsageError
from gitmesh.app.log import if_interrupted
from gitmesh.app.names import with_node
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.listing import Entry, list_entries
from gitmesh.cli import completers
from gitmesh.cli.add_output import TerminalAddListener, print_added, print_lines
from gitmesh.cli.alert_prompts import TerminalAlertPrompter
from gitmesh.cli.assign_options import TerminalPrompter, assign_options
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.image_options import (
    TerminalImagePrompter,
    image_options,
    pop_image_options,
    variable_file_option,
)
from gitmesh.cli.options import repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.cli.output.screen import stdout_screen
from gitmesh.cli.secret_option import read_secret_options, secret_option


@click.command(epilog="Example: gitmesh add gitea@athens --set web.name=git.example.org")
@click.argument(
    "name", metavar="[NAME[@NODE] | IMAGE]", required=False, shell_complete=completers.addable_modules
)
@click.option(
    "--node", shell_complete=completers.nodes, help="Node to run the service on, if several are suitable."
)
@click.option(
    "--instance", metavar="INSTANCE", help="Run the module under this name, with its own data and secrets."
)
@click.option("--name", "module", metavar="NAME", help="The name for an image. Default: its last part.")
@image_options
@assign_options
@secret_option
@variable_file_option
@click.option("--on", metavar="HOST", help="SSH address of the vault node, for reading the initial password.")
@click.option(
    "--no-password", is_flag=True, help="Do not print the initial password. Use this if the output is logged."
)
@operation_options(
    "the service to respond",
    helps={"yes": "Commit and push without asking."},
    refuses={"--no-sync": "`add` deploys the service; to only edit the files, use `gitmesh assign`"},
)
@repo_option
def add(
    name: str | None,
    node: str | None,
    instance: str | None,
    module: str | None,
    secrets: tuple[str, ...],
    variable_files: tuple[Path, ...],
    yes: bool,
    wait: int,
    on: str | None,
    no_password: bool,
    pr: bool,
    repo: Path | None,
    form: str,
    auto_use: bool | None,
    **options: Any,
) -> None:
    """Deploy a service, or list the available ones.

    Without NAME, lists the bundled applications and providers with the tests that they have passed.

    Assigns the module NAME to a node with the public name NAME.DOMAIN, and shows the plan. If the mesh lacks
    the module, the bundled one is copied in, and skopeo pins its newest supported images. A missing
    database server is added too. In a terminal, you are prompted for missing values and secrets. Nothing is
    written until you confirm; without a terminal, pass --yes.

    An argument with `/` or `:` is an IMAGE: `gitmesh add ghcr.io/example/shop:1.4 --with postgres` writes
    modules/shop/module.yaml with the image's port, user, volumes and health check. The application receives
    PORT and the variables of each --with, such as DATABASE_URL. Pass others with `--set env.NAME=VALUE`,
    `--secret env.NAME=FILE` or `--from-file .env`. For later changes, edit that file.

    To run a module again, on any node, name the new service: `gitmesh add wordpress --instance blog`. Other
    commands then take that name. With `--environment staging`, staging gets its own database and bucket
    servers, and shares production's reverse proxy and sign-on.

    The command then commits only this change, pushes it, and waits until the site responds with a valid
    certificate. Local names use Caddy's own certificate authority. If you have root SSH access, the nodes
    pull immediately; otherwise they pull on their timer. The initial password (the `admin` secret) is read
    over SSH and printed once, also to pipes and in JSON.

    `gitmesh add alerts` asks for a webhook or an email address, and has the node send a test message. Run it
    again to repeat the test or change the destination. In scripts, pass `--secret webhook=FILE` or
    `--set email=ADDRESS`.

    On main, the clone is fast-forwarded first, and unrelated unpushed commits stop the command. On another
    branch, it commits and stops. If main is protected, it opens a pull request and stops. It also stops
    if operators must approve. After the merge, the approval or Ctrl-C, run the same command to continue.

    Exits with 1 if the deployment fails or the wait times out.
    """
    with report_errors_as(form):
        wanted, image = pop_image_options(options), None
        is_for_image = module is not None or wanted != ImageOptions(has_route=wanted.has_route)
        if name is None:
            if (
                node
                or instance
                or secrets
                or variable_files
                or yes
                or pr
                or is_for_image
                or any(options.values())
            ):
                raise UsageError("the module's NAME is missing", "gitmesh add  # lists the modules")
            _print_listing(list_entries(), form)
            return
        if is_image(name):
            reference, suffix = split_node(name)
            image = ImageRequest(reference=reference, options=wanted)
            name = default_service_name(reference) if module is None else module
            name += "" if suffix is None else f"@{suffix}"
        elif is_for_image:
            raise UsageError(
                f"`{name}` is read as a module, but options such as --name and --with are for images\n"
                f"for an image, add its tag, as in {name.partition('@')[0]}:latest; "
                "to name a module's service, pass --instance"
            )
        name, _, node = with_node(name, node).partition("@")
        request = AddRequest(
            folder=open_mesh(repo).require_settings().folder,
            name=name if instance is None else instance,
            instance_of=None if instance is None else name,
            node=node or None,
            wishes=AssignOptions(auto_use=auto_use, **options),
            wait_minutes=wait,
            vault_host=on,
            read_password=not no_password,
            pull_request=pr,
            secrets=read_secret_options(secrets),
            variable_files=variable_files,
            image=image,
        )
        interactive = is_interactive() and form == "text"
        listener = TerminalAddListener(yes=yes, interactive=interactive, err=form == "json")
        prompters = (TerminalPrompter(), TerminalAlertPrompter()) if interactive else (None, None)
        image_prompter = TerminalImagePrompter(yes) if interactive else None
        if_interrupted("nothing was deployed")
        added = add_service(request, listener, *prompters, image_prompter=image_prompter)
        print_added(added, form, listener.shown)
        mark_password_shown(request, added)


def _print_listing(entries: Sequence[Entry], form: str) -> None:
    if form == "json":
        click.echo(json.dumps({"v": 1, "result": "listed", "modules": to_builtins(entries)}))
        return
    screen = stdout_screen()
    for kind in ("application", "provider"):
        rows = [(each.name, each.describe_grades(), each.about) for each in entries if each.kind == kind]
        print_lines("\n".join((*screen.table((kind.upper(), "TESTED", "DESCRIPTION"), rows), "")))
    caveat = "Tests may use packages instead of the module's image; see `gitmesh help applications`."
    print_lines("\n".join(screen.wrap(caveat)))
    print_lines("next: gitmesh add NAME")
