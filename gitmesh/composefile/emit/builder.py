"""The mutable state of the emit stage."""

from __future__ import annotations

from dataclasses import dataclass, field

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.value import ComposeLine
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below


@dataclass(slots=True)
class ModuleBuilder:
    """The parts of a module and of its assignment, collected while they are emitted from `analysis`."""

    analysis: Analysis
    ledger: Ledger
    secrets: Secrets
    """Not part of the analysis, because rewriting a command or a file can reveal more secrets."""
    requires: dict[str, dict[str, Json]] = field(default_factory=dict)
    containers: dict[str, dict[str, Json]] = field(default_factory=dict)
    jobs: dict[str, dict[str, Json]] = field(default_factory=dict)
    files: dict[str, bytes] = field(default_factory=dict)
    """The files to copy into the module's directory."""
    values: dict[str, Json] = field(default_factory=dict)
    place: dict[str, Json] = field(default_factory=dict)
    sources: dict[str, str] = field(default_factory=dict)
    """The requirement for each volume, folder and secret file, so that services share it."""
    folders: dict[str, str] = field(default_factory=dict)
    """A digest of each directory requirement's volume or folder, which identifies it at the next import."""
    exported: dict[str, dict[str, ComposeLine]] = field(default_factory=dict)
    """Each service's secret variables that an `env-file` cannot hold, so a shell reads them from files."""
    verbatim_texts: list[str] = field(default_factory=list)
    """The contents of files that are not rewritten. Secrets in them must keep their values."""
    likely_settings: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The variables of each required secret that is probably an ordinary setting."""

    def container_of(self, service: str) -> dict[str, Json]:
        """Return the container or job emitted for a service, or {} if there is none."""
        return (
            self.containers.get(self.analysis.names[service])
            or self.jobs.get(self.analysis.names[service])
            or {}
        )

    def is_mounted(self, service: str, path: str) -> bool:
        """Return whether the container's `path` is mounted from the host rather than copied."""
        return any(is_at_or_below(path, each) for each in self.container_of(service).get("mounts", ()))

    def require(self, preferred: str, requirement: dict[str, Json], fallback: str = "") -> str:
        """Add a requirement and return its name: `preferred`, or else `fallback` or a variant."""
        name = self.secrets.naming.allocate(preferred, fallback)
        self.requires[name] = requirement
        return name
