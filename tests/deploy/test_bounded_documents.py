"""A node's files grow and change only with the nodes that it serves."""

from __future__ import annotations

import json
from collections.abc import Mapping
from random import Random

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model import size_limits
from gitmesh.core.model.record import EMPTY
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.deploy.changes import sensitive_changes
from gitmesh.deploy.content import bound_files, build_deploy_files
from gitmesh.deploy.oversized import describe_oversized
from gitmesh.deploy.slices import build_slices
from gitmesh.repo.load.commit import load
from gitmesh.trust import canonical
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.parts import SLICE, join_document
from tests.core.random_edits import GIT_KEY, Documents, edit_sequence, initial_mesh, node_file
from tests.whole_documents import declaration_blob


def mesh_of(nodes: int, *, wireguard: bool = False) -> Documents:
    """Return a mesh with backups. n0 has the vault and edge, n3 a file per consumer, and n4 git."""
    documents = initial_mesh(Random(1))
    assert b"backup:" in documents["mesh.yaml"]
    for number in range(nodes):
        node = documents[f"nodes/n{number}.yaml"] = documents.get(f"nodes/n{number}.yaml") or node_file(
            number
        )
        if wireguard:
            node["keys"]["wireguard"] = str(number).ljust(42, "B") + "A="
            node["wireguard"] = {"endpoint": f"n{number}.example.org:51830"}
    return documents


def resolved(documents: Documents) -> tuple[Resolution, dict[str, bytes]]:
    files = {
        path: each if isinstance(each, bytes) else json.dumps(each).encode()
        for path, each in documents.items()
    }
    mesh, refused = load(files)
    resolution = resolve(mesh, EMPTY)
    assert not [*refused, *resolution.refusals]
    return resolution, files


def published(documents: Documents) -> dict[str, bytes]:
    return build_deploy_files(*resolved(documents))


def assert_reads_back(resolution: Resolution, main: Mapping[str, bytes]) -> None:
    files, declarations = build_deploy_files(resolution, main), build_declarations(resolution)
    blobs = {node: files[f"nodes/{node}/declaration.json"] for node in declarations}
    for node, declaration in declarations.items():
        whole = read_declaration(declaration_blob(declaration))
        # Comparing text also compares the order of each mapping.
        assert repr(read_declaration(blobs[node], files, f"nodes/{node}/")) == repr(whole)
    for node, slice_ in build_slices(resolution, declarations, blobs).items():
        joined = read_slice(files[f"nodes/{node}/slice.json"], files, f"nodes/{node}/")
        assert repr(joined) == repr(read_slice(canonical.encode(slice_)))


def test_split_documents_read_back_like_whole_documents() -> None:
    assert_reads_back(*resolved(mesh_of(11, wireguard=True)))
    for _, files, resolution in edit_sequence(1, 15):
        assert_reads_back(resolution, files)


@pytest.mark.parametrize("wireguard", [False, True])
@pytest.mark.parametrize("server", ["postgres@n0", "files@n3"])
def test_a_new_node_only_adds_a_part_at_each_of_its_providers(wireguard: bool, server: str) -> None:
    before, documents = published(mesh_of(11, wireguard=wireguard)), mesh_of(12, wireguard=wireguard)
    documents["nodes/n11.yaml"]["keys"]["git"] = GIT_KEY
    documents["assignments/n11/app.yaml"] = {
        "values": {"web.name": "new.example.org"},
        "pins": {"database": server},
    }
    after = published(documents)
    providers = ("n0", "n4", server.partition("@")[2])
    indexes = {f"nodes/{node}/{name}.json" for node in providers for name in ("declaration", "slice")}
    changed = {path for path in before if before[path] != after[path]}
    assert changed == {"network.json", "record.json", "shards/0.json", *indexes}
    assert all("/n11" in path for path in after.keys() - before.keys())
    for path in indexes:
        digests = {"parts": None, "declaration_sha256": None}
        assert json.loads(before[path]) | digests == json.loads(after[path]) | digests
    unrelated = read_declaration(after["nodes/n7/declaration.json"], after, "nodes/n7/")
    assert unrelated.hosts["n11.hellas.internal"] == "10.7.0.12"
    assert bool(unrelated.wireguard and "n11" in unrelated.wireguard.peers) == wireguard


def test_approvers_see_a_changed_peer_once() -> None:
    documents = mesh_of(11, wireguard=True)
    before = published(documents)
    key = documents["nodes/n7.yaml"]["keys"]["wireguard"] = "C" * 42 + "A="
    (change,) = sensitive_changes(before, published(documents))
    assert key in repr(change)


def test_parts_of_a_node_that_is_not_enrolled_are_not_approved() -> None:
    documents = mesh_of(11)
    del documents["nodes/n0.yaml"]["keys"]
    files = published(documents)
    assert "nodes/n0/declaration/n7.json" in files
    assert not [path for path in bound_files(files) if path.startswith("nodes/n0/")]


def test_deploy_checks_the_limits_of_the_new_files() -> None:
    for path in ("network.json", "nodes/n0/slice/n1.json", "nodes/n0/declaration/n1.json"):
        assert not describe_oversized({path: bytes(size_limits.PART)})
        assert path in describe_oversized({path: bytes(size_limits.PART + 1)})
    assert not describe_oversized({"record.json": bytes(size_limits.FILE + 1)})


@pytest.mark.parametrize(
    ("node", "part"),
    [("n1", b"[]"), ("n1", b"{"), ("n1", b'{"node":"n1"}'), ("n1", b'{"left":1}'), ("../n1", b"{}")],
)
def test_a_malformed_part_is_rejected_despite_its_digest(node: str, part: bytes) -> None:
    index = {"node": "n0", "secrets": {}, "parts": {node: canonical.digest(part)}}
    with pytest.raises(VerificationError) as caught:
        join_document(SLICE, index, {SLICE.part_path(node): part})
    assert caught.value.why is VerificationReason.MALFORMED
