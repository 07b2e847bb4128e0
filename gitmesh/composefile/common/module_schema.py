"""Validate drafted settings against the module schema, which accepts less than Compose does."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.validate import check


def schema_problem(settings: Mapping[str, Json]) -> str:
    """Return why a container cannot have these settings, or an empty string if it can."""
    module = {"module": "app", "containers": {"app": {"like": "other", **settings}}}
    refusals = check("module", "module.yaml", module)
    return f"a module does not accept this value: {refusals[0].message}" if refusals else ""
