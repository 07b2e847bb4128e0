"""Refuse a restore whose parts do not fit on this node's disks together."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.transfer import Part, Storage, Transfer, TransferProgress
from gitmesh.host.backup.batches import Extent
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.data.drivers.base import CompactingTarget, NoSpaceError, PointTarget, TransferError
from gitmesh.host.data.executor import Executor
from gitmesh.host.data.journal import TRANSFERS
from gitmesh.host.node.disks import mount_of
from gitmesh.host.node.programs import ContainerError

_MAX_RESERVE_BYTES = 1 << 30


class SpaceNeed(Struct, frozen=True):
    """The bytes and inodes that a part will occupy in `folder`, which may not exist yet."""

    part: Part
    folder: Path
    size: int
    entries: int


def check_restore(executor: Executor, reader: TransferProgress | None) -> None:
    """Check the space once per attempt, before the first download. Afterwards, the disks are watched.

    Only the reader can open the point, so other nodes take the sizes from its offer. The size of a
    bucket is that of its difference from the point.
    """
    receipt = f"{TRANSFERS}/{executor.transfer.id}/parts/space.checked"
    if executor.root.exists(receipt):
        return
    extents, replaced = {}, {}
    for part in (*executor.incoming, *executor.outgoing):
        if part.source.log:
            continue  # only its replay shows the size
        if part.source.node != executor.node:
            if reader is None or reader.offer is None:
                return
            extents[part] = Extent(reader.offer.sizes[part.name], 0)
            replaced = dict(reader.replaced or {})
        elif isinstance(source := executor.source(executor.context(part)), PointSource):
            if part.target.kind is Storage.BUCKET and (size := source.compare_bucket()) is not None:
                replaced[part.name] = size
            extent = extents[part] = source.extent()
            if part in executor.outgoing:
                extents[part] = Extent(source.largest_download(), 1)
            elif part.name in replaced:  # a batch is trimmed after its download
                untrimmed = sum(each.size for each in source.batches())
                peak = min(extent.size + source.largest_download(), untrimmed)
                extents[part] = Extent(peak, extent.entries)
    executor.record(replaced=replaced or None)
    needs = list(_space_needs(executor, extents))
    try:
        check_space(executor.transfer, needs)
    except NoSpaceError as shortage:
        _compact_targets(executor, shortage)
        check_space(executor.transfer, needs)
    executor.root.write(receipt, b"")


def _compact_targets(executor: Executor, shortage: NoSpaceError) -> None:
    for part in executor.incoming:
        if isinstance(target := executor.target(executor.context(part)), CompactingTarget):
            try:
                target.compact()
            except (TransferError, ContainerError) as error:
                raise NoSpaceError(f"cannot compact {part.name} ({error}); {shortage}") from None


def _space_needs(executor: Executor, extents: Mapping[Part, Extent]) -> Iterator[SpaceNeed]:
    for part, extent in extents.items():
        context = executor.context(part)
        if part in executor.outgoing:
            yield SpaceNeed(part, context.scratch, extent.size, extent.entries)
        elif isinstance(target := executor.target(context), PointTarget):
            for folder, size in target.space_needed(extent.size, extent.entries).items():
                yield SpaceNeed(part, folder, size, extent.entries)


def check_space(transfer: Transfer, needs: Iterable[SpaceNeed]) -> None:
    """Raise `NoSpaceError` with the sizes and the options if any disk is too small."""
    by_disk: dict[int, list[SpaceNeed]] = {}
    for need in needs:
        by_disk.setdefault(Path(mount_of(need.folder)).stat().st_dev, []).append(need)
    for shared in by_disk.values():
        if shortage := _describe_shortage(shared):
            raise NoSpaceError(f"{shortage}; {_describe_options(transfer, shared)}")


def _describe_shortage(needs: Sequence[SpaceNeed]) -> str | None:
    disk = mount_of(needs[0].folder)
    status, entries = os.statvfs(disk), sum(each.entries for each in needs)
    sizes: dict[str, int] = {}
    for each in needs:
        last_blocks = each.entries * min(status.f_frsize, 4096)  # larger values are transfer sizes
        sizes[each.part.name] = sizes.get(each.part.name, 0) + each.size + last_blocks
    total, free = sum(sizes.values()), status.f_bavail * status.f_frsize
    needed = total + min(total // 4, _MAX_RESERVE_BYTES)  # what `watch_restore` keeps free
    if free < needed:
        parts = ", ".join(f"{name} {max(size // 10**6, 1):,} MB" for name, size in sizes.items())
        return (
            f"the disk at {disk} has {free // 10**6:,} MB free, but the restore needs "
            f"{needed // 10**6:,} MB ({parts}, and a reserve)"
        )
    if status.f_files and status.f_favail < entries:
        return f"the disk at {disk} has {status.f_favail:,} free inodes, but the restore needs {entries:,}"
    return None


def _describe_options(transfer: Transfer, needs: Sequence[SpaceNeed]) -> str:
    largest = max(needs, key=lambda each: each.size).part
    # Backups continue after a refusal, so the newest point may soon hold the unwanted data.
    command = f"gitmesh restore {transfer.assignment} --at {largest.source.location}"
    if transfer.copy_of:
        command += f" --from {transfer.copy_of}"
    options = ["free up space there"]
    if largest.target.kind is Storage.BUCKET and not any(TRANSFERS in str(each.folder) for each in needs):
        options[0] += " (SeaweedFS needs up to 1.1 GB free to release deleted objects)"
    if largest.target.kind is Storage.DIRECTORY and not all(TRANSFERS in str(each.folder) for each in needs):
        options.append(f"use another disk with `--place {largest.name}=PATH`")
    else:
        # A provider cannot move while the restore is open.
        steps = dict.fromkeys(_describe_relocation(each) for each in needs if each.part == largest)
        options.append(f"revert the restore's commit, deploy, {', '.join(steps)}")
    if others := [f"--only {each.name}" for each in transfer.parts if each != largest]:
        options.append(f"omit {largest.name} with `{' '.join(others)}`")
    return f"{', or '.join(options)}; then repeat `{command}` with your other options"


def _describe_relocation(need: SpaceNeed) -> str:
    if f"/{TRANSFERS}/" in str(need.folder):
        return f"mount a larger disk at /{TRANSFERS}"
    command = f"gitmesh place {need.part.target.provider} data PATH --sync"
    return f"move the server to a larger disk with `{command}`"
