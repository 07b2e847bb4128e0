"""`gitmesh schema`: what each file of a mesh repo may say, for people and for editors."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import click
from click.shell_completion import CompletionItem

from gitmesh.app.errors import CommandError, UsageError, did_you_mean, unknown_name_error
from gitmesh.app.workspace.assignment_draft import known_module, known_node
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.options import repo_option
from gitmesh.core.contract.json_schema import contract_schema
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.fsops import RootDir
from gitmesh.repo.git.tree import would_commit
from gitmesh.repo.load import editor_schemas
from gitmesh.repo.yaml import validate


def _whats(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
    kinds = [each for each in validate.KINDS if each.startswith(incomplete)]
    try:
        mesh = open_mesh(ctx.params.get("repo")).mesh
    except Exception:  # a mesh repo that does not load offers nothing: Tab is no place for an error
        return [CompletionItem(each) for each in kinds]
    return [CompletionItem(each) for each in (*kinds, *mesh.assignments) if each.startswith(incomplete)]


@click.command(epilog="Example: gitmesh schema gitea@athens")
@click.argument("what", required=False, metavar="[KIND|ASSIGNMENT|FILE]", shell_complete=_whats)
@click.argument("name", required=False, metavar="[CONTRACT]")
@click.option("--write", is_flag=True, help="Write all of the mesh's schemas for use in an editor.")
@repo_option
def schema(what: str | None, name: str | None, write: bool, repo: Path | None) -> None:
    """Print JSON Schemas for the mesh's files.

    Without arguments, lists the kinds of file. With KIND, prints the schema for that kind.

    The schema for an ASSIGNMENT (module@node) or a FILE in the mesh repository includes this mesh's types,
    providers and names. `contract CONTRACT` prints the schema of a contract's parameters and results.
    """
    if write:
        if what is not None:
            raise UsageError("--write writes every schema and takes no arguments", "gitmesh schema --write")
        _write(repo)
    elif what is None:
        _list()
    else:
        click.echo(json.dumps(_named(repo, what, name), indent=2, ensure_ascii=False))


def _list() -> None:
    width = max(map(len, validate.KINDS))
    for each in validate.KINDS:
        click.echo(f"{each:<{width}}  {validate.schema(each)['title']}")


def _named(repo: Path | None, what: str, name: str | None) -> Mapping[str, Json]:
    if name is not None:
        if what != "contract":
            raise UsageError("only `contract` takes a second argument", "gitmesh schema contract NAME")
        return _contract(open_mesh(repo).mesh, name)
    if what in validate.KINDS:
        return validate.schema(what)
    if "@" in what:
        return _assignment(open_mesh(repo).mesh, what)
    if "/" in what or what.endswith(".yaml"):
        found = editor_schemas.schema_of_file(open_mesh(repo).mesh, what)
        if found is None:
            raise UsageError(f"`{what}` is not a file that gitmesh reads", "gitmesh schema")
        return found
    message = f"unknown file kind `{what}`{did_you_mean(what, validate.KINDS)}"
    raise UsageError(message, "gitmesh schema")


def _contract(mesh: Mesh, name: str) -> Mapping[str, Json]:
    if name in mesh.contracts:
        return contract_schema(mesh.contracts[name])
    if f"contracts/{name}" in mesh.broken:
        raise CommandError(f"contract `{name}` is invalid", "gitmesh check")
    raise unknown_name_error("contract", name, mesh.contracts, mesh.broken)


def _assignment(mesh: Mesh, id_: str) -> Mapping[str, Json]:
    module, _, node = id_.partition("@")
    known_module(mesh, module)
    known_node(mesh, node)
    return editor_schemas.schema_of_assignment(mesh, module, node)


def _write(repo: Path | None) -> None:
    """Write what has changed, and remove the schemas of modules that are no more."""
    checkout = open_mesh(repo)
    schemas = editor_schemas.editor_schemas(checkout.mesh)
    schemas += editor_schemas.file_schemas(checkout.mesh, checkout.record, checkout.files)
    with RootDir(checkout.folder) as root:
        for each in schemas:
            root.write(each.path, each.blob)
        for path in _written(root) - {each.path for each in schemas}:
            root.remove(path)
        click.echo(f"wrote {len(schemas)} schemas to {editor_schemas.FOLDER}/")
        _settle(root, schemas)
    if would_commit(checkout.folder, editor_schemas.SETTINGS):
        click.echo(
            f"{editor_schemas.SETTINGS} lists every module, which causes merge conflicts; keep it out of git:"
        )
        untrack = f"git rm --cached --ignore-unmatch {editor_schemas.SETTINGS}"
        click.echo(f"  {untrack} && echo /{editor_schemas.SETTINGS} >> .gitignore")


def _written(root: RootDir) -> set[str]:
    folders = [
        editor_schemas.FOLDER,
        *(f"{editor_schemas.FOLDER}/{each}" for each in ("assignment", "values", "file")),
    ]
    names = {f"{folder}/{name}" for folder in folders for name in root.entries(folder)}
    return {each for each in names if each.endswith(".json")}


def _settle(root: RootDir, schemas: list[editor_schemas.EditorSchema]) -> None:
    """Let the workspace's settings name the schemas; those with comments are a person's to edit."""
    before = root.read_if_there(editor_schemas.SETTINGS)
    after = editor_schemas.with_schemas(before, schemas)
    if after is None:
        click.echo(
            f"{editor_schemas.SETTINGS} is not plain JSON and was not changed; add this setting to it:"
        )
        click.echo(json.dumps({"yaml.schemas": {each.path: each.files for each in schemas}}, indent=2))
    elif after != before:
        root.write(editor_schemas.SETTINGS, after)
        click.echo(f"wrote {editor_schemas.SETTINGS}")
