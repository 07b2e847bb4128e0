"""Ask a remote for only some of its refs.

`git ls-remote` receives every ref before it applies its patterns, and forges keep a ref for each pull request
forever. Only `git fetch` sends the server a list of prefixes. A fetch that then excludes every ref downloads
nothing and changes nothing in its repository, and git's packet trace shows what the server has listed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase

TRACE_VARIABLES = {"GIT_TRACE_PACKET": "1", "GIT_TRACE_BARE": "1"}
RECEIVED = "^packet: +(fetch|git)< "
"""The start of a trace line with a packet from the server. This is also valid for `sed -E`."""
LISTED_REF = RECEIVED + r"([0-9a-f]{40}) (refs/[^ \\^]+)( .*|\\0.*)?$"
"""A received ref with its commit. Attributes or the capabilities of protocol 0 may follow it."""
END_OF_LIST = RECEIVED + "0000$"
_EXCLUDE_ALL = "^refs/*"


def listing_arguments(url: str, patterns: Sequence[str]) -> list[str]:
    """Return git's arguments to list the refs that start like `patterns`."""
    prefixes = sorted({each.partition("*")[0] for each in patterns})
    options = ["--no-tags", "--no-prune", "--no-write-fetch-head", "--no-auto-maintenance"]
    refspecs = [f"{each}*:{each}*" for each in prefixes]
    return ["fetch", *options, "--no-recurse-submodules", "--", url, *refspecs, _EXCLUDE_ALL]


def is_listing(arguments: Sequence[str]) -> bool:
    return _EXCLUDE_ALL in arguments


def traced_refs(trace: str, patterns: Sequence[str]) -> dict[str, str] | None:
    """Return the commits of the refs that match `patterns`, or None if `trace` shows no listing."""
    after_capabilities = trace.rpartition("command=ls-refs")[2]
    if not re.search(END_OF_LIST, after_capabilities, re.MULTILINE):
        return None
    listed = {found[3]: found[2] for line in trace.splitlines() if (found := re.match(LISTED_REF, line))}
    return {ref: at for ref, at in listed.items() if any(fnmatchcase(ref, each) for each in patterns)}


def without_trace(errors: str) -> str:
    return "".join(line for line in errors.splitlines(keepends=True) if not line.startswith("packet: "))
