"""`gitmesh graph`: draw the dependencies between services."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import click

from gitmesh.app.errors import CommandError, install_command
from gitmesh.app.names import matching_ids, select_id
from gitmesh.cli.completers import assignments
from gitmesh.cli.options import make_format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.terminal import supports_colour


@click.command(epilog="Example: gitmesh graph gitea --format dot > gitea.dot")
@click.argument("assignment", metavar="[NAME[@NODE]]", required=False, shell_complete=assignments)
@repo_option
@make_format_option("mermaid", "dot", "svg", "json", help_="Output format. The svg format requires Graphviz.")
def graph(assignment: str | None, repo: Path | None, form: str) -> None:
    """Draw the dependencies between services.

    Draws the whole mesh, or one service with its neighbours. A dashed line marks a dependency that
    includes a credential or waits for a value from its provider. In a large graph, a module on many nodes is
    drawn as one box; JSON output is always complete.

    If the mesh does not resolve, the command prints the refusals and exits with 3.
    """
    from gitmesh.app.workspace.checkout import open_mesh, report_unreadable_files
    from gitmesh.report.explain import graph as drawn
    from gitmesh.report.refusals import terminal
    from gitmesh.report.refusals.json import refused_result

    with report_errors_as(form):
        checkout = open_mesh(repo, quiet=True)
        known = checkout.mesh.assignments
        resolution, refusals = checkout.resolve()
        if assignment is not None and assignment not in known:
            if not matching_ids(assignment, known):
                report_unreadable_files(checkout)
            assignment = select_id(assignment, known, "service", refused=refusals)
    if refusals:
        if form == "json":
            click.echo(json.dumps(refused_result(refusals, checkout.files, checkout.commit, checkout.where)))
        click.echo(
            terminal.render(refusals, checkout.files, colour=supports_colour(sys.stderr)), nl=False, err=True
        )
        sys.exit(3)
    whole = drawn.build_graph(resolution, assignment)
    shown = drawn.simplify_graph(whole)
    if form == "mermaid" and len(shown.edges) > drawn.MERMAID_MAX_EDGES:
        more = f"Mermaid draws at most {drawn.MERMAID_MAX_EDGES} edges, but this graph has {len(shown.edges)}"
        click.echo(f"warning: {more}\nspecify an assignment, or use --format svg", err=True)
    match form:
        case "json":
            text = json.dumps(drawn.as_json(whole)) + "\n"
        case "dot":
            text = drawn.as_dot(shown)
        case "svg":
            text = _dot_to_svg(drawn.as_dot(shown))
        case _:
            text = drawn.as_mermaid(shown)
    click.echo(text, nl=False)


def _dot_to_svg(graph: str) -> str:
    """Convert DOT to SVG with Graphviz. The labels, which are names from the mesh, remain text."""
    try:
        done = subprocess.run(["dot", "-Tsvg"], input=graph, capture_output=True, text=True, check=False)
    except FileNotFoundError as missing:
        raise CommandError(
            "SVG output requires Graphviz, but `dot` was not found on PATH", install_command("graphviz")
        ) from missing
    if done.returncode:
        raise CommandError(f"Graphviz could not draw the graph: {done.stderr.strip()}")
    return done.stdout
