"""The findings of the node that watches the alerting node. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.assess.findings import SiteFailure, dead_node_findings, site_findings
from gitmesh.assess.incidents import AlertFinding
from gitmesh.assess.watchlist import WatchedSite, Watchlist

_UNREPORTED = "\nit sends the alerts, so no other problem is reported until it returns or they move"
_ISOLATED = "\n{0} reaches no other node either, so first check whether {0} is cut off or revoked"


def watcher_findings(
    watched: Watchlist,
    dead: Collection[str],
    failures: Mapping[WatchedSite, SiteFailure],
    own_node: str,
    lead: str,
    *,
    is_isolated: bool = False,
) -> Iterator[AlertFinding]:
    """Yield a finding for each `dead` node. Failed sites only add to those, and are never due themselves."""
    doubt = _ISOLATED.format(own_node) if is_isolated else ""
    for node in dead:
        for found in dead_node_findings(watched, [node], own_node):
            yield replace(found, text=found.text + doubt + (_UNREPORTED if node == lead else ""))
    yield from (replace(each, patience=None) for each in site_findings(watched, failures, (), ()))
