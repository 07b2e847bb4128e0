"""The few fields of a declaration that the mesh's status needs."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.mesh import Json


class ContainerOutline(Struct, frozen=True):
    image: str = ""
    publish: tuple[Json, ...] = ()


class ConsumerOutline(Struct, frozen=True):
    to: str
    asks: Mapping[str, Json] = field(default_factory=dict)
    connections: int = 0


class ProvisionOutline(Struct, frozen=True):
    adapter: str | None = None
    options: Mapping[str, Json] = field(default_factory=dict)
    consumers: list[ConsumerOutline] = field(default_factory=list)


class AssignmentOutline(Struct, frozen=True):
    containers: Mapping[str, ContainerOutline] = field(default_factory=dict)
    provides: Mapping[str, ProvisionOutline] = field(default_factory=dict)
    needs: tuple[str, ...] = ()
    called: tuple[str, ...] = ()
    stopped: bool = False
    lead_only: tuple[str, ...] = field(default=(), name="lead-only")
    awaits_lead: bool = field(default=False, name="awaits-lead")


class DumpOutline(Struct, frozen=True):
    engine: str
    provider: str


class BackupSetOutline(Struct, frozen=True):
    directories: Mapping[str, Json] = field(default_factory=dict)
    databases: Mapping[str, DumpOutline] = field(default_factory=dict)
    scheduled: bool = True
    schedule: str = ""


class BackupSettingsOutline(Struct, frozen=True):
    schedule: str = "02:00"


class BackupOutline(Struct, frozen=True):
    settings: BackupSettingsOutline = BackupSettingsOutline()
    sets: Mapping[str, BackupSetOutline] = field(default_factory=dict)
    logs: Mapping[str, Json] = field(default_factory=dict)
    without_log: Mapping[str, str] = field(default_factory=dict, name="without-log")


class DeclarationOutline(Struct, frozen=True):
    """A declaration or one of its parts. The decoder skips all other keys, which is most of the work."""

    assignments: Mapping[str, AssignmentOutline] = field(default_factory=dict)
    backup: BackupOutline | None = None
