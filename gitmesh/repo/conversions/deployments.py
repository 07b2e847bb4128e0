"""Tell a node what the declaration of an old deployment cannot say. `formats` is that of the deployment."""

from __future__ import annotations

from gitmesh.core.model.mesh import Json
from gitmesh.repo.conversions.releases import predates


def may_lack_markers(formats: str | None) -> bool:
    """Return whether moved data may come from a node of 0.1.0, which wrote no markers."""
    return predates(formats, "0.2.0")


def declares_sites(formats: str | None) -> bool:
    """Return whether a service without a declared site has none."""
    return not predates(formats, "0.6.0")


def without_page_state(log: Json) -> Json:
    """Drop what 0.6.0 and 0.7.0 kept about front pages from a node's log of outcomes."""
    for config in (each for configs in log.get("services", {}).values() for each in configs):
        for key in ("site-failing-since", "site-unanswered-at", "served-path"):
            config.pop(key, None)
    return log
