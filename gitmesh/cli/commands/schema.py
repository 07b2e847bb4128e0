"""`gitmesh schema`: print or write the JSON Schemas of the mesh's files."""

from __future__ import annotations

import json
from pathlib import Path

import click
from click.shell_completion import CompletionItem

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.schemas import find_schema, register_schemas, write_schemas
from gitmesh.cli.options import repo_option
from gitmesh.repo.git.tree import would_commit
from gitmesh.repo.load import editor_schemas
from gitmesh.repo.yaml import validate


def _complete_subjects(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
    kinds = [each for each in validate.KINDS if each.startswith(incomplete)]
    try:
        mesh = open_mesh(ctx.params.get("repo")).mesh
    except Exception:  # shell completion must never print an error
        return [CompletionItem(each) for each in kinds]
    return [CompletionItem(each) for each in (*kinds, *mesh.assignments) if each.startswith(incomplete)]


@click.command(epilog="Example: gitmesh schema gitea@athens")
@click.argument("what", required=False, metavar="[KIND|NAME[@NODE]|FILE]", shell_complete=_complete_subjects)
@click.argument("name", required=False, metavar="[CONTRACT]")
@click.option("--write", is_flag=True, help="Write all of the mesh's schemas for use in an editor.")
@repo_option
def schema(what: str | None, name: str | None, write: bool, repo: Path | None) -> None:
    """Print JSON Schemas for the mesh's files.

    Without arguments, lists the kinds of file. With KIND, prints the schema for that kind.

    The schema for a service or a FILE in the mesh repository includes this mesh's types,
    providers and names. `contract CONTRACT` prints the schema of a contract's parameters and results.
    """
    if write:
        if what is not None:
            raise UsageError("--write writes every schema and takes no arguments", "gitmesh schema --write")
        _write_editor_schemas(repo)
    elif what is None:
        _print_kinds()
    else:
        click.echo(json.dumps(find_schema(repo, what, name), indent=2, ensure_ascii=False))


def _print_kinds() -> None:
    width = max(map(len, validate.KINDS))
    for each in validate.KINDS:
        click.echo(f"{each:<{width}}  {validate.schema(each)['title']}")


def _write_editor_schemas(repo: Path | None) -> None:
    checkout = open_mesh(repo)
    schemas = write_schemas(checkout)
    click.echo(f"wrote {len(schemas)} schemas to {editor_schemas.FOLDER}/")
    changed = register_schemas(checkout.folder, schemas)
    if changed is None:
        click.echo(
            f"{editor_schemas.SETTINGS} is not plain JSON and was not changed; add this setting to it:"
        )
        click.echo(json.dumps({"yaml.schemas": {each.path: each.files for each in schemas}}, indent=2))
    elif changed:
        click.echo(f"wrote {editor_schemas.SETTINGS}")
    if would_commit(checkout.folder, editor_schemas.SETTINGS):
        click.echo(
            f"{editor_schemas.SETTINGS} lists every module, which causes merge conflicts; keep it out of git:"
        )
        untrack = f"git rm --cached --ignore-unmatch {editor_schemas.SETTINGS}"
        click.echo(f"  {untrack} && echo /{editor_schemas.SETTINGS} >> .gitignore")
