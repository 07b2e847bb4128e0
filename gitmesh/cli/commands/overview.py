"""`gitmesh overview`: write or serve a read-only website about the mesh."""

from __future__ import annotations

import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line


@click.command(epilog="Example: gitmesh overview --serve")
@click.argument("folder", metavar="[DIR]", required=False, type=click.Path(path_type=Path, file_okay=False))
@click.option("--serve", is_flag=True, help="Serve the site on 127.0.0.1 and keep it current until Ctrl-C.")
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=8420,
    show_default=True,
    metavar="PORT",
    help="Port for --serve. 0 selects a free port.",
)
@click.option(
    "--interval",
    type=click.IntRange(1, 86400),
    default=30,
    show_default=True,
    metavar="SECONDS",
    help="Time between refreshes with --serve.",
)
@click.option("--as-node", is_flag=True, help="On a node, read git with the node's key instead of a clone.")
@repo_option
@credentials_option
@format_option
def overview(
    folder: Path | None,
    serve: bool,
    port: int,
    interval: int,
    as_node: bool,
    repo: Path | None,
    credentials: Path | None,
    form: str,
) -> None:
    """Write or serve a read-only website about the mesh.

    Shows problems, services, nodes and recent deploys. The data comes from git, so no node is contacted.

    Pass DIR to write static files, --serve to run a local server, or both. Rebuilding removes stale pages
    from DIR and keeps all other files. Exits with 0 once the site is written, even if services have failed.
    """
    from gitmesh.app.overview.collect import collect_snapshot
    from gitmesh.app.overview.serve import OverviewServer
    from gitmesh.app.overview.write import write_site
    from gitmesh.report.web.pages import SiteRenderer

    def announce(url: str, text: str) -> None:
        result = {"v": 1, "url": url, "written": len(files), "removed": removed}
        click.echo(json.dumps(result) if form == "json" else f"{text}\nopen {url}")

    with report_errors_as(form), ExitStack() as stack:
        if folder is None and not serve:
            raise UsageError("pass a directory to write the site to, or --serve", "gitmesh overview --serve")
        if as_node:
            from gitmesh.app.status.node_clone import node_clone

            if repo or credentials:
                raise UsageError("--as-node cannot be combined with --repo or --credentials")
            repo, credentials = stack.enter_context(node_clone(Path("/"), "overview"))
        with progress_line() as on_progress:
            snapshot = collect_snapshot(repo, credentials, on_progress=on_progress)
            on_progress("rendering pages")
            files = SiteRenderer(snapshot).render_all() if folder else {}
            removed = write_site(folder, files) if folder else []
        if serve:
            with OverviewServer(port, snapshot, folder, interval) as server:
                announce(
                    server.url, f"serving the overview, refreshed every {interval} s; press Ctrl-C to stop"
                )
                server.run(partial(collect_snapshot, repo, credentials))
        elif folder:
            stale = f" and removed {len(removed)}" if removed else ""
            announce((folder.resolve() / "index.html").as_uri(), f"wrote {len(files)} files{stale}")
