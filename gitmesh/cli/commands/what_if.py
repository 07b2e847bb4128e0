"""`gitmesh what-if`: show the impact of losing a node, and how to recover."""

from __future__ import annotations

import json
from pathlib import Path

import click

from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.cli import completers
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as


@click.command("what-if", epilog="Example: gitmesh what-if delphi")
@click.argument("node", required=False, shell_complete=completers.nodes)
@repo_option
@credentials_option
@format_option
def what_if(node: str | None, repo: Path | None, credentials: Path | None, form: str) -> None:
    """Show the impact of losing a node.

    Lists the services that would stop or wait if NODE were lost, the data stored only there, how many of
    its writes the backups lack, and the recovery steps. Changes nothing and does not query the nodes.

    Also names each site's remaining single points of failure, such as its database or sign-on. Without NODE,
    shows only those, and what each application can lose.

    Describes the current deployment, without your undeployed edits. If origin is unreachable, for example
    because it was on the lost node, uses the newest verified deployment that this clone has fetched.
    """
    from msgspec.structs import replace

    from gitmesh.app.status.published import fetch_published
    from gitmesh.app.status.writes_at_risk import writes_at_risk
    from gitmesh.assess.single_points import site_exposures
    from gitmesh.assess.uses import uses_of
    from gitmesh.assess.what_if import private_queues
    from gitmesh.core.model.codec import encode
    from gitmesh.core.model.declaration import stopped_assignments
    from gitmesh.report.status.what_if import as_json, render, render_sites

    with report_errors_as(form):
        published = fetch_published(repo, credentials, mail=["report"] if node else [])
        declared = published.declarations()
        if node is not None and node not in declared:
            raise UsageError(f"no deployed node is named `{node}`{did_you_mean(node, list(declared))}")
    if published.has_undeployed_edits():
        click.echo("note: this describes the current deployment, from which your files differ", err=True)
    uses = uses_of(declared.values(), published.record)
    stopped = {id_ for each in declared.values() for id_ in stopped_assignments(each)}
    risks = [each for each in writes_at_risk(published, credentials) if node in (None, each.node)]
    sites = [each for each in site_exposures(published.record, uses, node) if each.service not in stopped]
    document = {"v": 1, "sites": [each.as_json() for each in sites], "can-lose": encode(risks, strict=True)}
    if node is None:
        click.echo(json.dumps(document) + "\n" if form == "json" else render_sites(sites, risks), nl=False)
        return
    loss = published.losses([node], uses, stopped)[node]
    loss = replace(loss, kept=[*loss.kept, *private_queues(declared[node].assignments)])
    has_storage = any(each.backup and each.backup.settings.url for each in declared.values())
    if form == "json":
        click.echo(json.dumps(as_json(loss) | document | {"remote-storage": has_storage}))
    else:
        click.echo(render(loss, sites, risks, has_storage=has_storage), nl=False)
