"""Keep loading the settings that earlier releases accepted."""

from __future__ import annotations

from gitmesh.repo.conversions.releases import predates


def limits_preview_lifetime(named: str | None) -> bool:
    return not predates(named, "0.5.0")
