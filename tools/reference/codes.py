"""The refusal and status reason references, from the pages of `gitmesh explain`."""

import re
from collections.abc import Iterator

from gitmesh import explain
from gitmesh.core.model.refusal import Code
from gitmesh.explain.manual import CITATION, topics
from tools.reference.markdown import heading_link


def refusal_blocks() -> Iterator[str]:
    """Yield an index of the refusal codes, followed by their pages."""
    codes = sorted(each.value for each in Code)
    yield "# Refusal codes"
    yield (
        "A refusal is a configuration error that prevents a commit from being deployed. `gitmesh check` "
        "reports refusals, and `gitmesh explain CODE` prints the matching section of this page."
    )
    yield (
        "The examples show changes to a small mesh: Gitea on the node `athens` uses PostgreSQL on `sparta`, "
        "and Caddy and the vault run on `delphi`. `record.json` shows the previously deployed state."
    )
    yield " · ".join(map(heading_link, codes))
    yield from (_as_section(explain.page(code)) for code in codes)


def reason_blocks() -> Iterator[str]:
    """Yield an index of the status reasons, followed by their pages."""
    pages = dict(sorted(explain.reasons().items()))
    yield "# Status reasons"
    yield (
        "`gitmesh status` reports a reason code for each failure, wait or pause. A wait is *overdue* if it "
        "lasts longer than expected. `gitmesh explain REASON` prints the matching section of this page."
    )
    yield " · ".join(map(heading_link, pages))
    yield from map(_as_section, pages.values())


def _as_section(page: str) -> str:
    """Lower a page's headings by one level and turn its citations into links."""
    section = "#" + page.strip().replace("\n## ", "\n### ")
    return CITATION.sub(_as_link, section)


def _as_link(citation: re.Match[str]) -> str:
    topic, section = topics().get(citation[1]), citation[2]
    if topic is None:  # the help of a command
        return citation[0]
    return f"[{topic.title}](../{topic.path}{f'#{section}' if section else ''})"
