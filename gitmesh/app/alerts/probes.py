"""Probe the other nodes and the public sites from this node.

Firewalls, NAT and private authorities hide some healthy targets. A target therefore counts as failed only if
it no longer responds in a way in which it once did.
"""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import wait
from enum import IntEnum
from functools import cache, partial
from http.client import HTTPException
from urllib.parse import urlsplit

from msgspec import Struct, field

from gitmesh.app.alerts.background import in_background
from gitmesh.app.nodes.site import request_page, tls_context
from gitmesh.assess.findings import SiteFailure
from gitmesh.assess.watchlist import WatchedSite, Watchlist
from gitmesh.core.model.request_log import PROBE_AGENT
from gitmesh.host.data.drivers.rsync import PORTS
from gitmesh.host.node.port_probe import Reply, probe_ports

NODE_PORTS = (22, 443, PORTS[-1])
"""A refusal also shows that the node is up. With ufw, gitmesh opens the last port to WireGuard peers."""
_REQUEST_SECONDS = 8
_ALL_SITES_SECONDS = 20
_context = cache(tls_context)
"""Loading the authorities takes more CPU time than a request."""


class Approach(IntEnum):
    """A way to request a site. The first is a visitor's.

    Verified ones come first, because a router without hairpin NAT may serve its own page under the name.
    """

    NAME = 0
    EDGE = 1
    NAME_UNVERIFIED = 2
    EDGE_UNVERIFIED = 3

    @property
    def is_verified(self) -> bool:
        return self in (Approach.NAME, Approach.EDGE)


_VERIFIED_TWINS = {Approach.NAME_UNVERIFIED: Approach.NAME, Approach.EDGE_UNVERIFIED: Approach.EDGE}


class Baseline(Struct, frozen=True):
    """The address at which each node has responded, and the best approach that has worked for each URL."""

    nodes: Mapping[str, str] = field(default_factory=dict)
    sites: Mapping[str, Approach] = field(default_factory=dict)


class Visit(Struct, frozen=True):
    """The result of probing a site. `approach` is None if no request got a response."""

    approach: Approach | None
    failure: SiteFailure | None


class ProbeResults(Struct, frozen=True):
    """Whether each node responded, and each site's visit."""

    nodes: Mapping[str, bool]
    sites: Mapping[WatchedSite, Visit]

    def learn(self, baseline: Baseline, watched: Watchlist) -> Baseline:
        """Return the baseline for the `watched` targets, with what has responded now."""
        nodes = {
            name: address
            for name, address in watched.nodes.items()
            if self.nodes.get(name) or baseline.nodes.get(name) == address
        }
        known = dict(baseline.sites)
        known |= {site.url: each.approach for site, each in self.sites.items() if each.approach is not None}
        return Baseline(nodes, {each.url: known[each.url] for each in watched.sites if each.url in known})

    def dead_nodes(self, baseline: Baseline) -> list[str]:
        return [name for name, is_up in self.nodes.items() if not is_up and name in baseline.nodes]

    def failed_sites(self, baseline: Baseline, watched: Watchlist) -> dict[WatchedSite, SiteFailure]:
        visits = {site: self.sites[site] for site in watched.sites if site in self.sites}
        return {
            site: each.failure for site, each in visits.items() if each.failure and site.url in baseline.sites
        }


def probe(watched: Watchlist, known: Mapping[str, Approach]) -> ProbeResults:
    """Probe everything at once. A site is requested only in ways that are as good as its `known` one."""
    deadline = time.monotonic() + _ALL_SITES_SECONDS
    visits = {
        site: in_background(partial(_visit, site, known.get(site.url, max(Approach))))
        for site in watched.sites
    }
    replies = probe_ports((address, port) for address in watched.nodes.values() for port in NODE_PORTS)
    responding = {address for (address, _), reply in replies.items() if reply is not Reply.NONE}
    wait(visits.values(), max(0, deadline - time.monotonic()))
    hung = Visit(None, SiteFailure(f"no response within {_ALL_SITES_SECONDS} seconds"))
    return ProbeResults(
        {name: address in responding for name, address in watched.nodes.items()},
        {site: each.result() if each.done() else hung for site, each in visits.items()},
    )


def _visit(site: WatchedSite, worst: Approach) -> Visit:
    """Request the front page. A redirect or a 4xx status, such as a demand to sign in, is a success.

    A failure is that of the `worst` approach, which used to work. The others may always have failed.
    """
    url, whys, untrusted = urlsplit(site.url), dict[Approach, str](), set[str]()
    for approach, host in _ways_to(site):
        if approach > worst or not host or not (approach.is_verified or host in untrusted):
            continue
        try:
            context = _context(verified=approach.is_verified)
            code = request_page(
                host, url.netloc, url.path + site.page.path, context, _REQUEST_SECONDS, agent=PROBE_AGENT
            ).status
        except ssl.SSLCertVerificationError as error:
            whys[approach] = f"its certificate is invalid: {error.verify_message}"
            untrusted.add(host)
        except (OSError, HTTPException, ValueError) as error:
            whys[approach] = _describe_error(error)
        else:
            is_failed = site.page.is_error(code)
            return Visit(approach, SiteFailure(f"HTTP {code}", has_response=True) if is_failed else None)
    # An unverified approach is tried only after a certificate's error, so it may have failed as its twin.
    twin = _VERIFIED_TWINS.get(worst, worst)
    return Visit(None, SiteFailure(whys.get(worst) or whys.get(twin) or whys[Approach.NAME]))


def _ways_to(site: WatchedSite) -> Iterator[tuple[Approach, str]]:
    """Yield each approach with its hosts. Any copy of the edge may answer."""
    for approach in Approach:
        if approach in (Approach.NAME, Approach.NAME_UNVERIFIED):
            yield approach, urlsplit(site.url).netloc
        else:
            yield from ((approach, each) for each in (site.address, *site.replica_addresses))


def _describe_error(error: Exception) -> str:
    """Describe a failed request without quoting the server."""
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake failed"
    if isinstance(error, socket.gaierror):
        return f"its name cannot be resolved ({error.strerror})"
    if isinstance(error, TimeoutError):
        return f"no response within {_REQUEST_SECONDS} seconds"
    return error.strerror if isinstance(error, OSError) and error.strerror else "the response is invalid"
