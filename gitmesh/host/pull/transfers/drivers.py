"""Choose the drivers for the two ends of a transfer's part."""

from __future__ import annotations

from functools import partial

from gitmesh.core.model.transfer import Endpoint, Storage, Transfer
from gitmesh.host.adapters.base import Backend
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.data.drivers.base import NotYetError, PartContext, SourceDriver, TargetDriver, TransferError
from gitmesh.host.data.drivers.cluster import ClusterTarget
from gitmesh.host.data.drivers.database import Database, database_at
from gitmesh.host.data.drivers.database_source import DatabaseSource
from gitmesh.host.data.drivers.database_target import DatabaseTarget
from gitmesh.host.data.drivers.directory import DirectorySource, DirectoryTarget
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.providers.backends import backend_of
from gitmesh.host.pull.backups.point_inputs import await_image
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.steps.admit import fill_allowed
from gitmesh.host.runtimes.podman.images import image_exists


def source_driver(node: LocalNode, bundle: OpenedBundle, context: PartContext) -> SourceDriver | None:
    """Return the driver that exports the part, or None if its target reads the data itself."""
    match context.part.source.kind:
        case Storage.POINT if log := context.part.source.log:
            from gitmesh.host.backup.wal.log_source import LogSource  # most pulls replay nothing

            return LogSource(context, bundle, log, partial(await_image, node, bundle))
        case Storage.POINT:
            return PointSource(context, bundle)
        case Storage.DIRECTORY:
            return DirectorySource(context, node.applied_declaration(context.transfer.writer))
        case Storage.DATABASE:
            return DatabaseSource(context, _database(bundle, context, context.part.source))
        case Storage.BUCKET:
            from gitmesh.host.data.drivers.bucket import BucketSource  # load the client only if needed

            return BucketSource(context, _bucket_server(node, bundle, context.part.source))
        case Storage.CLUSTER:
            return None
        case other:
            raise TransferError(f"this node cannot export a {other}")


def target_driver(node: LocalNode, bundle: OpenedBundle, context: PartContext) -> TargetDriver:
    """Return the driver that receives the part."""
    end = context.part.target
    match end.kind:
        case Storage.DIRECTORY:
            applied = node.applied_declaration(context.transfer.writer)
            return DirectoryTarget(context, bundle.declaration, applied)
        case Storage.DATABASE:
            return DatabaseTarget(context, _database(bundle, context, end), context.part.saved_as)
        case Storage.BUCKET:
            from gitmesh.host.data.drivers.bucket import BucketTarget  # as above

            return BucketTarget(context, _bucket_server(node, bundle, end), _bucket_container(bundle, end))
        case Storage.CLUSTER:
            source = DirectorySource(context, node.applied_declaration(context.transfer.writer))
            versions = partial(_old_and_new_version, node, bundle, context.transfer)
            return ClusterTarget(context, source, DirectoryTarget(context, bundle.declaration), versions)
    raise TransferError(f"{node.name} has no {end.kind} {end.location}")


def _database(bundle: OpenedBundle, context: PartContext, end: Endpoint) -> Database:
    return database_at(bundle.declaration, end, f"{context.transfer.assignment}.{context.part.name}")


def _bucket_server(node: LocalNode, bundle: OpenedBundle, end: Endpoint) -> Backend:
    spec = bundle.declaration.assignments.get(end.provider)
    provision = spec.provides.get("bucket") if spec else None
    if provision is None or provision.adapter != "s3":
        raise TransferError(f"{end.provider} is not a SeaweedFS server on this node")
    backend = backend_of(
        bundle.declaration, end.provider, provision, applying=bundle.applying, enter=None, root=node.root.path
    )
    if backend is None:
        raise TransferError(f"the vault has not delivered {provision.admin}")
    return backend


def _bucket_container(bundle: OpenedBundle, end: Endpoint) -> str | None:
    """Return the server's container, or None if a custom module has renamed it."""
    spec, module = bundle.declaration.assignments[end.provider], end.provider.partition("@")[0]
    if "seaweedfs" not in spec.containers:
        return None
    return f"{bundle.declaration.name}.{module}.seaweedfs"


def _old_and_new_version(
    node: LocalNode, bundle: OpenedBundle, transfer: Transfer
) -> tuple[FilledAssignment, FilledAssignment]:
    old = last_applied(node).get(transfer.writer)
    new = fill_allowed(node, bundle).assignments.get(transfer.assignment)
    if old is None:
        raise TransferError("this node no longer has the old version's configuration; revert the upgrade")
    if new is None or not all(image_exists(each.spec.image) for each in new.containers.values()):
        raise NotYetError("waiting for the new version's image and secrets")
    return old, new
