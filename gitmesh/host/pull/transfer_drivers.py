"""Choose the drivers for the two ends of a transfer's part."""

from __future__ import annotations

from gitmesh.core.model.transfer import Storage
from gitmesh.host.data.drivers.base import PartContext, SourceDriver, TargetDriver, TransferError
from gitmesh.host.data.drivers.database import databases_of
from gitmesh.host.data.drivers.database_target import DatabaseTarget
from gitmesh.host.data.drivers.directory import DirectorySource, DirectoryTarget
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.pull.local_node import LocalNode


def source_driver(node: LocalNode, bundle: OpenedBundle, context: PartContext) -> SourceDriver | None:
    """Return the driver that exports the part, or None if its target reads the data itself."""
    match context.part.source.kind:
        case Storage.DIRECTORY:
            return DirectorySource(context, node.applied_declaration(context.transfer.writer))
        case other:
            raise TransferError(f"this node cannot export a {other}")


def target_driver(node: LocalNode, bundle: OpenedBundle, context: PartContext) -> TargetDriver:
    """Return the driver that receives the part."""
    end = context.part.target
    match end.kind:
        case Storage.DIRECTORY:
            return DirectoryTarget(context, bundle.declaration)
        case Storage.DATABASE:
            for each in databases_of(bundle.declaration):
                if (each.provider, each.name) == (end.provider, end.location):
                    return DatabaseTarget(context, each)
    raise TransferError(f"{node.name} has no {end.kind} {end.location}")
