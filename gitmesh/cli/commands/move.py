"""`gitmesh move`: an assignment goes on elsewhere, or under another name of its module."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from gitmesh.cli.errors import CommandError, UsageError, did_you_mean
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.workspace import completers
from gitmesh.cli.workspace.assignment_draft import (
    known_assignment,
    known_module,
    known_node,
)
from gitmesh.cli.workspace.behind_main import open_to_edit
from gitmesh.cli.workspace.checkout import Checkout
from gitmesh.cli.workspace.options import format_option, repo_option
from gitmesh.cli.workspace.rename_edits import Changes, assignment_renames, rename_in_files
from gitmesh.cli.workspace.save_edits import edit_errors, save_and_check
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Json, ProviderKind
from gitmesh.core.resolve.next_record import is_fixed_secret, with_content
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put


@click.command(epilog="Example: gitmesh move gitea@athens delphi")
@click.argument("assignment", metavar="ASSIGNMENT|MODULE", shell_complete=completers.assignments_and_modules)
@click.argument("to", metavar="NODE|NAME", shell_complete=completers.nodes)
@repo_option
@format_option
def move(assignment: str, to: str, repo: Path | None, form: str) -> None:
    """Move an ASSIGNMENT to NODE, with its identity, its values and its consumers; or let all that is said of
    a MODULE be said of the NAME that it has now.

    Databases and logins stay what they are, since it keeps its identity. Its directories have to be copied to
    another node: there it waits until they are there. Where files were renamed already, by hand, it writes
    what is missing. All of it is one commit.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo, fetch=True)
        if "@" not in assignment:
            _rename_module(checkout, assignment, to, form)
            return
        new = to if "@" in to else f"{assignment.partition('@')[0]}@{to}"
        _check_move(checkout, assignment, new)
        changes = rename_in_files(checkout, {assignment: new})
        save_and_check(
            checkout, changes, [new], form, _to_do(checkout, checkout.with_files(changes), assignment, new)
        )


def _check_move(checkout: Checkout, old: str, new: str) -> None:
    """Raise UsageError and CommandError where `old` is nothing that could go on as `new`."""
    mesh = checkout.mesh
    module, _, node = new.partition("@")
    known_node(mesh, node)
    if old == new:
        raise UsageError(f"{old} is on `{node}` already")
    if old not in mesh.assignments:
        if old not in checkout.record.assignments:
            known_assignment(checkout, old)
        if new not in mesh.assignments:
            raise UsageError(
                f"{old} is gone, and {new} is not there either", f"gitmesh assign {module} {node}"
            )
        return
    known_module(mesh, module)
    if new in mesh.assignments:
        raise UsageError(f"`{module}` is assigned to `{node}` already, and is at most once on a node")
    standing = mesh.assignments[old]
    if standing.spread is not None:
        raise CommandError(f"{old} comes from {standing.at.file}; edit that, or the nodes' labels")


def _rename_module(checkout: Checkout, old: str, new: str, form: str) -> None:
    """Let everything that was said of a module be said of it under its new name, by itself too."""
    there, changes = f"modules/{new}/module.yaml", Changes()
    if _module_of(checkout, there) == old:
        with edit_errors(there):
            changes[there] = put(checkout.files[there], ["module"], new)
    before, checkout = checkout, checkout.with_files(changes)
    mesh = checkout.mesh
    if new not in mesh.modules:
        if old not in mesh.modules and (old in mesh.nodes or new in mesh.nodes):
            raise UsageError(
                f"`{old}` is no module; a node is renamed otherwise", f"gitmesh node rename {old} {new}"
            )
        if new in mesh.nodes and there not in checkout.files:
            ids = [id_ for id_ in mesh.assignments if module_of(id_) == old]
            id_ = ids[0] if len(ids) == 1 else f"{old}@NODE"
            raise UsageError(f"`{new}` is a node; say where `{old}` is now", f"gitmesh move {id_} {new}")
        fix = (
            f"gitmesh check, for {there}"
            if there in checkout.files
            else f"git mv modules/{old} modules/{new}"
        )
        raise UsageError(f"no module is called `{new}` yet: its folder and its `module:` come first", fix)
    names = assignment_renames(checkout, lambda id_: _renamed(id_, old, new))
    changes |= rename_in_files(checkout, names)
    for path, blob in checkout.files.items():
        if path.startswith("spreads/") and _module_of(checkout, path) == old:
            with edit_errors(path):
                changes[path] = put(changes.get(path) or blob, ["module"], new)
    values = f"values/{old}.yaml"
    if values in checkout.files:
        changes |= {values: None, f"values/{new}.yaml": checkout.files[values]}
    if not changes:
        raise UsageError(f"nothing speaks of a module `{old}`{did_you_mean(old, list(mesh.modules))}")
    save_and_check(
        before, changes, list(names.values()), form, ["its identities, databases and directories stay"]
    )


def _module_of(checkout: Checkout, path: str) -> Json:
    """What a file says at `module`; None where it says nothing, or can't be read."""
    value, _ = read(path, checkout.files.get(path, b""))
    return value.get("module") if isinstance(value, dict) else None


def _renamed(id_: str, old: str, new: str) -> str:
    module, _, node = id_.partition("@")
    return f"{new}@{node}" if module == old else id_


def _to_bring(after: Checkout, old: str, new: str, directories: list[str]) -> Iterator[str]:
    """Where its directories are by the record, which knows of moves that were never made, and what to do."""
    kept = after.resolve()[0].record.of(new)
    known = any(each.as_ == kept.as_ for each in after.record.assignments.values())
    by_node: dict[str, list[str]] = {}
    for name in directories:
        if name in kept.moving:
            by_node.setdefault(kept.moving[name].node, []).append(name)
        elif not known:
            by_node.setdefault(node_of(old), []).append(name)
    for node, names in by_node.items():
        listed, target = ", ".join(names), after.mesh.nodes.get(node)
        if target is not None and target.state == "revoked":
            yield f"its directories were on {node}, which is revoked: {listed}; restore them from a backup,"
        else:
            ran = "" if known else ", if it ran there"
            yield f"its directories are on {node}{ran}: {listed}; copy them while it is stopped,"
    away = [name for names in by_node.values() for name in names]
    if away:
        done = f"gitmesh assign {new.replace('@', ' ')}" + "".join(f" --moved {name}" for name in away)
        if known:
            yield f"then say so: {done}; until then it waits there"
        else:
            yield "and BEFORE you deploy: what was never deployed does not wait, and would begin empty;"
            yield f"if it was deployed, which this clone does not know of, say after the copy: {done}"
    here = [name for name in directories if name not in away]
    if here:
        yield f"there already: {', '.join(here)}"


def _to_do(checkout: Checkout, after: Checkout, old: str, new: str) -> list[str]:
    """What is left for a person: the data that no commit moves, as it is `after` the edit."""
    notes = ["it keeps its identity there, so that its databases and logins stay"]
    node, there = node_of(old), node_of(new)
    module = checkout.mesh.modules.get(module_of(new))
    standing = checkout.mesh.assignments.get(old) or checkout.mesh.assignments[new]
    if node == there or module is None:
        return notes
    requires = module.requires.values()
    kept, now = checkout.record.of(old), after.mesh.assignments.get(new, standing)
    unsaid = [
        name
        for name in with_content(module, checkout.mesh.contracts)
        if standing.has_moved(name)
        and not (kept.has_moved(name) or now.has_moved(name) or is_fixed_secret(module.requires[name]))
    ]
    if unsaid:
        notes.append(
            f"`moved` is taken out for {', '.join(unsaid)}: it spoke of {node}, and was not deployed"
        )
    provisioners = [each.provisioner for each in module.provides.values() if each.provisioner is not None]
    stores = {each.at for each in provisioners if each.adapter == "vault"}
    directories = [
        each.name
        for each in requires
        if each.kind is ProviderKind.HOST and each.contract == "directory" and each.name not in stores
    ]
    if stores:
        notes.append(
            "its store comes from its backup, once a root of this same commit names the vault there:"
        )
        notes.append("gitmesh explain seat-break-glass")
    if directories:
        notes += _to_bring(after, old, new, directories)
    if standing.place:
        notes.append(f"see whether its placements are right for the new node: {', '.join(standing.place)}")
    return notes
