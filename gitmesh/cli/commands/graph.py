"""`gitmesh graph`: the mesh as a picture."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import click

from gitmesh.cli.errors import CommandError, unknown_name_error
from gitmesh.cli.main import colourful
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.workspace.completers import assignments
from gitmesh.cli.workspace.options import make_format_option, repo_option


@click.command(epilog="Example: gitmesh graph gitea@athens --format dot > gitea.dot")
@click.argument("assignment", required=False, shell_complete=assignments)
@repo_option
@make_format_option(
    "mermaid", "dot", "svg", "json", help_="The language of the graph; svg is drawn by Graphviz."
)
def graph(assignment: str | None, repo: Path | None, form: str) -> None:
    """Draw who requires what of whom: the whole mesh, or one ASSIGNMENT with its neighbours.

    Dashed is what comes with a credential or waits for an answer. In a large picture a module on many nodes
    is one box; JSON has everything. Exit code 3: the mesh is refused, which is said instead.
    """
    from gitmesh.cli.workspace.checkout import open_mesh, report_unreadable_files
    from gitmesh.report import graph as drawn
    from gitmesh.report import terminal
    from gitmesh.report.json import refused

    with report_errors_as(form):
        checkout = open_mesh(repo, quiet=True)
        known = checkout.mesh.assignments
        resolution, refusals = checkout.resolve()
        if assignment is not None and assignment not in known:
            report_unreadable_files(checkout)
            raise unknown_name_error("assignment", assignment, known, refusals)
    if refusals:
        if form == "json":
            click.echo(json.dumps(refused(refusals, checkout.files, checkout.commit, checkout.where)))
        click.echo(
            terminal.render(refusals, checkout.files, colour=colourful(sys.stderr)), nl=False, err=True
        )
        sys.exit(3)
    whole = drawn.graph(resolution, assignment)
    shown = drawn.simplify_graph(whole)
    if form == "mermaid" and len(shown.edges) > drawn.MERMAID_DRAWS:
        more = f"Mermaid draws {drawn.MERMAID_DRAWS} edges, and here are {len(shown.edges)}"
        click.echo(f"warning: {more}: name an assignment, or try --format svg", err=True)
    match form:
        case "json":
            text = json.dumps(drawn.as_json(whole)) + "\n"
        case "dot":
            text = drawn.as_dot(shown)
        case "svg":
            text = _svg(drawn.as_dot(shown))
        case _:
            text = drawn.as_mermaid(shown)
    click.echo(text, nl=False)


def _svg(graph: str) -> str:
    """A graph in DOT as Graphviz draws it. Its text stays text, and is that of the names of a mesh."""
    try:
        done = subprocess.run(["dot", "-Tsvg"], input=graph, capture_output=True, text=True, check=False)
    except FileNotFoundError as missing:
        raise CommandError(
            "an SVG is drawn by Graphviz, and there is no `dot` on PATH", "apt-get install graphviz"
        ) from missing
    if done.returncode:
        raise CommandError(f"Graphviz could not draw the graph: {done.stderr.strip()}")
    return done.stdout
