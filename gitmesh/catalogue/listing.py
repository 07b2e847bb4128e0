"""Describe the bundled applications and providers, with the grades that their tests earned."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh.catalogue.bundled import definitions, release_files
from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.document import read

_LABELS = {"runs": "runs", "single-sign-on": "sign-on", "restores": "restores"}
"""The keys of grades.json that need a running service, with their labels."""
_APPLICATION_APIS = {"analytics-site", "forge-api"}
"""The contracts whose providers are mainly used by people, and so are listed as applications."""


class Entry(Struct, frozen=True, kw_only=True):
    """A bundled module (schemas/added.json)."""

    name: str
    kind: str
    about: str
    provides: Sequence[str]
    grades: Mapping[str, Json]

    def describe_grades(self) -> str:
        earned = ", ".join(label for key, label in _LABELS.items() if key in self.grades)
        return earned or ("resolves only" if "resolves" in self.grades else "no")


def list_entries() -> list[Entry]:
    """Return the bundled modules by name, except gitmesh's own and those that come with another module."""
    files, grades = release_files(), json.loads(Path(__file__).with_name("grades.json").read_bytes())
    modules = {
        name: read(main, files[main])[0]
        for main, name in definitions(files).items()
        if main.startswith("modules/") and not name.startswith("gitmesh-")
    }
    companions = {Path(path).stem for path in files if Path(path).parent.name == "spreads"}
    return [
        Entry(
            name=name,
            kind="provider" if set(module.get("provides", ())) - _APPLICATION_APIS else "application",
            about=module["about"],
            provides=list(module.get("provides", ())),
            grades=grades.get(name, {}),
        )
        for name, module in sorted(modules.items())
        if name not in companions
    ]
