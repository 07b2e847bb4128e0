"""Build a deploy from the published files of unaffected nodes, and compose only the others.

A local file maps a digest of this program and of the node files that it built to the inputs that it used. An
upgrade, another controller's deploy or an altered branch gives a different digest, and thus a full build.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from hashlib import sha256
from pathlib import Path

import msgspec

from gitmesh import __version__, fsops
from gitmesh.core.declare.inputs import Inputs, affected_nodes, digest_inputs, select_nodes
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.content import build_node_files, build_shared_files
from gitmesh.repo.git.lazy_files import LazyFiles, filter_files, id_of, merge_files
from gitmesh.trust.parts import Layout, part_digests


def update_deploy_files(
    resolution: Resolution,
    files: Mapping[str, bytes],
    published: Mapping[str, bytes],
    memo: Path,
    on_progress: Callable[[str], None],
) -> Mapping[str, bytes]:
    """Return the result of `build_deploy_files`, reusing the `published` files if `memo` has their inputs."""
    nodes, inputs = resolution.mesh.nodes.keys(), digest_inputs(resolution)
    published = filter_files(published, lambda path: path.startswith("nodes/"))
    known, key = _read_memo(memo), _memo_key(published)
    same = nodes - affected_nodes(known[key], inputs) if key in known else set()
    on_progress(f"composing {len(nodes) - len(same)} of {len(nodes)} nodes")

    def kept_parts(node: str, layout: Layout) -> dict[str, str]:
        index = published.get(f"nodes/{node}/{layout.name}.json", b"") if same else b""
        return {consumer: digest for consumer, digest in part_digests(index).items() if consumer in same}

    node_files = merge_files(
        filter_files(published, lambda path: _is_kept(path, same)),
        build_node_files(select_nodes(resolution, nodes - same), kept_parts),
    )
    # The published files stay known, because the new ones may be blocked or wait for approval.
    entries = ({key: known[key]} if key in known else {}) | {_memo_key(node_files): inputs}
    if not entries.items() <= known.items():
        with suppress(OSError):
            fsops.write(memo, msgspec.json.encode(entries), 0o600)
    return merge_files(node_files, build_shared_files(resolution, files, node_files))


def _is_kept(path: str, same: set[str]) -> bool:
    """Return whether a file belongs to an unaffected node, or is the part that a provider holds for one."""
    _, node, *rest = path.removesuffix(".json").split("/")
    return not same.isdisjoint((node, *rest[1:]))


def _read_memo(memo: Path) -> dict[str, Inputs]:
    try:
        return msgspec.json.decode(memo.read_bytes(), type=dict[str, Inputs])
    except (OSError, ValueError, msgspec.DecodeError):
        return {}


def _memo_key(files: LazyFiles) -> str:
    ids = sorted((path, id_of(each)) for path, each in files.entries.items())
    return sha256(msgspec.json.encode((_program_digest(), ids))).hexdigest()


@cache
def _program_digest() -> bytes:
    """Hash the builders' source too, because installations from git share a version number."""
    digest = sha256(repr((__version__, sys.version, msgspec.__version__)).encode())
    for package in ("core", "trust", "deploy"):
        for source in sorted((Path(__file__).parents[1] / package).rglob("*.py")):
            digest.update(source.read_bytes())
    return digest.digest()
