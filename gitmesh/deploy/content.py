"""Build a deploy's unsigned files from a resolution, or verify them against an approval.

The builders are imported on use, because they need the resolver and `status` only verifies.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING

from msgspec import json

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model import size_limits
from gitmesh.core.model.network import NETWORK_PATH
from gitmesh.core.model.record import Record, from_json, to_json
from gitmesh.repo.conversions.records import complete_record, is_supplement, supplement_paths
from gitmesh.repo.git.lazy_files import filter_files
from gitmesh.trust import canonical
from gitmesh.trust.declaration_bytes import declaration_files, network_blob
from gitmesh.trust.document_bytes import read_shard, unsigned_bytes
from gitmesh.trust.documents import Approval, Slice, shard_of
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.parts import DECLARATION, SLICE, Layout, split_document, verified_parts
from gitmesh.trust.verify import Head, open_record, open_slice, open_slice_among, verified_network

if TYPE_CHECKING:
    from gitmesh.core.resolve.resolver import Resolution

RECORD_PATH = "record.json"
SIGNED_PATHS = ("approval.json", "deploy.json")
"""The two signed documents, whose digests cover all other files."""
_SHARD = "shards/"


def build_deploy_files(resolution: Resolution, files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return all files of a deploy except the signed documents and trust roots, deterministically.

    `files` are main's files. Handed files that a slice references are copied from them unchanged.
    """
    node_files = build_node_files(resolution)
    return node_files | build_shared_files(resolution, files, node_files)


def build_node_files(
    resolution: Resolution, kept: Callable[[str, Layout], Mapping[str, str]] = lambda _node, _layout: {}
) -> dict[str, bytes]:
    """Return the nodes' declarations and slices. `kept` gives the digests of a document's reused parts."""
    from gitmesh.core.declare.declarations import build_declarations
    from gitmesh.deploy.slices import build_slices

    declarations = build_declarations(resolution)
    found: dict[str, bytes] = {}
    for name, declaration in declarations.items():
        found |= _in_node_folder(name, declaration_files(declaration, kept(name, DECLARATION)))
    declared = {name: found[f"nodes/{name}/declaration.json"] for name in declarations}
    for name, slice_ in build_slices(resolution, declarations, declared).items():
        found |= _in_node_folder(name, split_document(SLICE, slice_, kept(name, SLICE)))
    return found


def build_shared_files(
    resolution: Resolution, files: Mapping[str, bytes], node_files: Mapping[str, bytes]
) -> dict[str, bytes]:
    """Return the network, the shards, the record and main's referenced handed files."""
    from gitmesh.core.declare.network import published_network
    from gitmesh.deploy.slices import build_shards

    mesh, found = resolution.mesh, {NETWORK_PATH: network_blob(published_network(resolution))}
    slices = {name: node_files[f"nodes/{name}/slice.json"] for name, node in mesh.nodes.items() if node.keys}
    shards = build_shards(slices, found[NETWORK_PATH])
    found |= {f"{_SHARD}{name}.json": unsigned_bytes(each) for name, each in shards.items()}
    handed = map(_handed_path, _handed_names(node_files)) if mesh.handed else ()
    found |= {path: files[path] for path in handed if path in files}
    found[RECORD_PATH] = canonical.encode(to_json(resolution.record, mesh.id))
    return found


def _in_node_folder(node: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {f"nodes/{node}/{path}": blob for path, blob in files.items()}


def unsigned_files(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return a deploy's files without the signed documents and trust roots."""
    return {
        path: blob
        for path, blob in files.items()
        if path not in SIGNED_PATHS and not path.startswith("trust/")
    }


def bound_files(files: Mapping[str, bytes]) -> Mapping[str, bytes]:
    """Return the files that an approval binds, omitting declarations of nodes without a slice."""
    return filter_files(
        files, lambda path: not path.startswith("nodes/") or f"nodes/{path.split('/')[1]}/slice.json" in files
    )


def shard_digests(files: Mapping[str, bytes]) -> dict[str, str]:
    """Return the digest of each shard in a deploy's files, by shard name."""
    return {
        path.removeprefix(_SHARD).removesuffix(".json"): canonical.digest(files[path])
        for path in sorted(files)
        if path.startswith(_SHARD)
    }


def unverified_record(files: Mapping[str, bytes]) -> Record:
    """Decode the record in a deploy's files without checking its digest."""
    return from_json(canonical.decode(files[RECORD_PATH], size_limits.RECORD))


def approved_record(files: Mapping[str, bytes], head: Head) -> Record:
    """Return the approved record with the deploy's confirmations applied.

    Raises `VerificationError` if the record does not match the approval or has a newer format.
    """
    return apply_confirmations(
        open_record(head.approval, files.get(RECORD_PATH)), head.deploy.confirmed or ()
    )


def approved_slice(files: Mapping[str, bytes], approval: Approval, node: str) -> Slice | None:
    """Return the node's slice, or None if it is missing or does not match `approval`."""
    try:
        return open_slice_among(files, approval, node)
    except VerificationError:
        return None


def approved_files(files: Mapping[str, bytes], head: Head) -> dict[str, bytes]:
    """Return the approved record, shards, network, node files and handed files, which a renewal republishes.

    Raises `VerificationError` if a file is altered or missing. Only handed files may be missing, because
    older deploys did not include them.
    """
    approved_record(files, head)
    found = {RECORD_PATH: files[RECORD_PATH]}
    for name in head.approval.shards:
        shard = files.get(f"{_SHARD}{name}.json")
        if shard is None or canonical.digest(shard) != head.approval.shards[name]:
            raise VerificationError(
                VerificationReason.DIGEST, f"shard {name}: content does not match the approval"
            )
        found[f"{_SHARD}{name}.json"] = shard
        found |= verified_network(shard, files)
        for node in read_shard(shard).nodes:
            node_files, slice_ = _verify_node_files(files, head.approval, node, shard)
            found |= node_files
            found |= _verify_handed_files(files, slice_)
    return found


def _verify_node_files(
    files: Mapping[str, bytes], approval: Approval, node: str, shard: bytes | None
) -> tuple[dict[str, bytes], Slice]:
    """Return a node's approved files by path and its decoded slice. Raises `VerificationError`."""
    folder = f"nodes/{node}/"
    path, place = f"{folder}slice.json", f"{folder}declaration.json"
    found = {path: files.get(path, b""), place: files.get(place, b"")}
    slice_ = open_slice(approval, node, shard, found[path], files, folder=folder)
    if canonical.digest(found[place]) != slice_.declaration_sha256:
        raise VerificationError(VerificationReason.DIGEST, f"{place}: content does not match the approval")
    found |= verified_parts(SLICE, found[path], files, folder)
    found |= verified_parts(DECLARATION, found[place], files, folder)
    return found, slice_


def full_record(record: Record, approval: Approval, files: Mapping[str, bytes]) -> Record:
    """Complete an approved `record` with the details that older formats keep only in node files.

    Files that do not match the approval are ignored. The next deploy repairs them.
    """
    found: dict[str, bytes] = {}
    supplements = (path for path in supplement_paths(record) if is_supplement(files.get(path, b"")))
    for node in sorted({path.split("/")[1] for path in supplements}):
        shard = files.get(f"{_SHARD}{shard_of(node, len(approval.shards))}.json")
        try:
            found |= _verify_node_files(files, approval, node, shard)[0]
        except VerificationError:
            continue
    return complete_record(record, found)


def _verify_handed_files(files: Mapping[str, bytes], slice_: Slice) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) for each published handed file of a slice, checking its digest."""
    for secret in slice_.secrets.values():
        path = "" if secret.handed is None else _handed_path(secret.handed)
        if path not in files:
            continue
        if canonical.digest(files[path]) != secret.handed_sha256:
            raise VerificationError(VerificationReason.DIGEST, f"{path}: content does not match the approval")
        yield path, files[path]


def _handed_names(node_files: Mapping[str, bytes]) -> set[str]:
    """Return the names of the handed secrets that the slices and their parts reference."""
    return {
        secret["handed"]
        for path in node_files
        if path.split("/")[2].startswith(SLICE.name) and b'"handed"' in node_files[path]
        for secret in json.decode(node_files[path]).get("secrets", {}).values()
        if "handed" in secret
    }


def _handed_path(name: str) -> str:
    return f"handed/{name}.yaml"
