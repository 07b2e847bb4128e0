"""`gitmesh add`: deploy a module and show how to sign in."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import click
from msgspec import Struct, to_builtins
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.nodes.arrival import await_arrival
from gitmesh.app.nodes.quick_pulls import quick_pulls, routes_awaited
from gitmesh.app.nodes.site import Site, Visit, first_login, read_secret
from gitmesh.app.nodes.ssh_forward import Route, route_to
from gitmesh.app.workspace.add_draft import Addition, changed_paths
from gitmesh.app.workspace.assign import Wishes
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.own_commit import OwnCommit
from gitmesh.app.workspace.save_edits import write
from gitmesh.cli import completers
from gitmesh.cli.assign_options import wish_options
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.core.model.ids import node_of
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.report.plan import as_summary
from gitmesh.report.safe import safe


class Added(Struct, frozen=True, kw_only=True):
    """The result of adding a service (schemas/added.json). `next` lists commands for the operator."""

    v: int = 1
    result: str
    assignment: str | None = None
    address: str | None = None
    user: str | None = None
    secret: str | None = None
    password: str | None = None
    notes: Sequence[str] = ()
    next: Sequence[str] = ()


@click.command(epilog="Example: gitmesh add gitea --node athens --set web.name=git.example.org")
@click.argument("name", shell_complete=completers.addable)
@click.option(
    "--node", shell_complete=completers.nodes, help="Node to run the service on, if several are suitable."
)
@wish_options
@click.option("--yes", "-y", is_flag=True, help="Commit and push without asking.")
@click.option(
    "--wait",
    type=click.IntRange(0),
    default=15,
    show_default=True,
    metavar="MINUTES",
    help="Wait up to MINUTES for the service to respond.",
)
@click.option("--on", metavar="HOST", help="SSH address of the vault node, for reading the initial password.")
@click.option(
    "--no-password", is_flag=True, help="Do not print the initial password. Use this if the output is logged."
)
@repo_option
@format_option
def add(
    name: str,
    node: str | None,
    yes: bool,
    wait: int,
    on: str | None,
    no_password: bool,
    repo: Path | None,
    form: str,
    **options: tuple[str, ...],
) -> None:
    """Deploy a service and show how to sign in.

    Assigns the module NAME to a node with the public name NAME.DOMAIN, and shows the plan. If the mesh lacks
    the module, the bundled one is copied in. In a terminal, you are prompted for missing values. Nothing is
    written until you confirm; without a terminal, pass --yes.

    The command then commits only this change, pushes it, and waits until the site responds with a valid
    certificate. Local names use Caddy's own certificate authority. If you have root SSH access, the nodes
    pull immediately; otherwise they pull on their timer. The initial password (the `admin` secret) is read
    over SSH and printed once, also to pipes and in JSON.

    On main, the clone is fast-forwarded first, and unrelated unpushed commits stop the command. On another
    branch, it commits and stops. If main is protected, it pushes the branch add-NAME and stops. It also stops
    if operators must approve. After the merge, the approval or Ctrl-C, run the same command to continue.

    Exits with 1 if the deployment fails or the wait times out.
    """
    say = partial(_say, err=form == "json")
    with report_errors_as(form):
        own = OwnCommit(open_mesh(repo).with_settings().folder, name)
        branch = own.branch()
        if branch == "main" and own.catch_up():
            say("this clone was behind origin and has been fast-forwarded")
        head, tree = open_mesh(own.folder, "HEAD"), open_mesh(own.folder)
        assigned = head.assignments_of(name)
        if branch == "main" and not assigned and own.is_proposed():
            _tell(_proposed(own, None), form)
            return
        asked = is_interactive() and form == "text"
        addition = Addition(name=name, head=head, tree=tree, wishes=Wishes(**options), asked=asked, say=say)
        node, after = addition.drafted(node)
        _commit(addition, after, own, node, yes)
        added = _push(own, branch, node, addition) or _arrive(addition, after, node, wait)
        if added.secret is not None:
            added = _with_password(added, after, None if no_password else own.unshown(node), on)
        _tell(added, form)
        if added.password is not None:
            fsops.remove(own.unshown(node))


def _say(text: str, *, err: bool = False) -> None:
    click.echo("\n".join(map(safe, text.split("\n"))), err=err)


def _commit(addition: Addition, after: Checkout, own: OwnCommit, node: str, yes: bool) -> None:
    """Show what would change, and commit it once that is agreed; nothing where all is committed."""
    head, tree = addition.head, addition.tree
    if not (paths := changed_paths(head, after)):
        return
    old, refused = head.resolve()
    if not refused:
        new, _ = replace(after, record=old.record).resolve()
        addition.say(as_summary(plan_mesh(old, new)))
    addition.say(f"to commit: {', '.join(sorted(paths))}")
    if others := changed_paths(head, tree) - paths:
        addition.say(f"other changes, which will not be committed: {', '.join(sorted(others))}")
    if not (yes or addition.asked):
        raise UsageError("cannot ask for confirmation, so nothing was written\npass --yes to commit and push")
    if not (yes or click.confirm("Commit and push this?", default=True)):
        raise CommandError("nothing was written")
    write(tree, {path: after.files.get(path) for path in paths & changed_paths(tree, after)})
    if f"{own.module}@{node}" not in head.mesh.assignments:
        fsops.write(own.unshown(node), b"", 0o644)
    own.commit(node, paths)


def _push(own: OwnCommit, branch: str, node: str, addition: Addition) -> Added | None:
    """Bring the commit to origin's main; returns what is next where a person has to do that."""
    id_ = f"{own.module}@{node}"
    if branch != "main":
        return Added(
            result="awaits-merge",
            assignment=id_,
            notes=[f"{id_} is committed on the branch {branch}, and only main is deployed"],
            next=[
                f"git push -u origin {branch}",
                f"git switch main && gitmesh add {own.module}  # once merged",
            ],
        )
    if own.unpushed():
        if not own.push():
            return _proposed(own, id_)
        addition.say(f"committed and pushed: Add {id_}")
    return None


def _proposed(own: OwnCommit, id_: str | None) -> Added:
    branch = own.side_branch
    return Added(
        result="awaits-merge",
        assignment=id_,
        notes=[
            f"main is protected, so the change was pushed to the branch {branch}\n"
            "open a pull request for that branch"
        ],
        next=[f"gitmesh add {own.module}  # once merged", f"git push origin --delete {branch}  # to drop it"],
    )


def _arrive(addition: Addition, after: Checkout, node: str, minutes: int) -> Added:
    id_, resolution = f"{addition.name}@{node}", after.resolve()[0]
    site, again = Site.of(resolution, id_), f"gitmesh add {addition.name} --node {node}"
    try:
        with quick_pulls(routes_awaited(resolution, id_, after.folder) if minutes else set()):
            visit = await_arrival(after.folder, id_, site, minutes, addition.say)
    except KeyboardInterrupt:
        _say(f"\nthe change is pushed and the deployment continues\nto resume waiting: {again}", err=True)
        raise
    if visit is None:
        notes = [f"{id_} is on main and is waiting for operator approval"]
        return Added(result="awaits-approval", assignment=id_, notes=notes, next=["gitmesh approve", again])
    if site is None:
        return Added(result="running", assignment=id_)
    user, secret = first_login(resolution, id_)
    notes = list(_of_a_local_name(site, visit))
    return Added(result="running", assignment=id_, address=site.url, user=user, secret=secret, notes=notes)


def _of_a_local_name(site: Site, visit: Visit) -> Iterator[str]:
    if visit.unnamed:
        yield (
            f"this machine cannot resolve {site.name}\n"
            f"point the name to {site.address} in your DNS or /etc/hosts"
        )
    if visit.untrusted:
        yield (
            "The certificate was issued by Caddy's own authority, so browsers will warn that the "
            "connection is not private.\n"
            "Continue under Advanced, or make the browser trust caddy/pki/authorities/local/root.crt from "
            f"the `data` directory of {site.edge}."
        )


def _with_password(added: Added, after: Checkout, unshown: Path | None, on: str | None) -> Added:
    """With the first password while the file `unshown` is there, else with the command that shows it."""
    assert added.secret is not None
    reveal = f"gitmesh reveal {added.secret} --now"
    if unshown is None or not unshown.exists():
        return replace(added, next=[f"{reveal}  # shows the initial password"])
    route = Route(on) if on else route_to(node_of(after.resolve()[0].holders["mesh-vault"]), after.folder)
    if (value := read_secret(route, added.secret)) is not None:
        return replace(added, password=value.reveal().decode(errors="replace"))
    return replace(
        added,
        notes=[*added.notes, f"the initial password could not be read as root on {route.host}"],
        next=[f"{reveal} --on root@ADDRESS", f"gitmesh reveal {added.secret} --to KEY  # without ssh"],
    )


def _tell(added: Added, form: str) -> None:
    if form == "json":
        click.echo(json.dumps(to_builtins(added)))
        return
    rows = {
        "address": added.address,
        "user": added.user,
        "password" if added.user else "token": added.password,
    }
    parts = (
        list(added.notes),
        [f"{added.assignment} is running"] if added.result == "running" else [],
        [f"  {key:<9} {value}" for key, value in rows.items() if value],
        [f"next: {each}" for each in added.next],
    )
    _say("\n\n".join("\n".join(part) for part in parts if part))
