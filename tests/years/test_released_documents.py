"""Documents written by earlier releases decode and encode to identical bytes.

Signatures and digests cover bytes, and nodes may run different releases. Encryption is randomised, so
ciphertexts are compared by content. The fast-pull cache, which is specific to a release, and runtime files
that gitmesh never reads are excluded.
"""

from __future__ import annotations

import json
from base64 import b64decode
from itertools import filterfalse
from pathlib import Path, PurePath

import pytest
from msgspec.structs import replace

from gitmesh.core.data.record_format import read_datasets, write_datasets
from gitmesh.core.model import record
from gitmesh.core.model.ids import node_of
from gitmesh.deploy.remote_state import Origin
from gitmesh.fsops import RootDir
from gitmesh.host.node import state
from gitmesh.host.node.outbox import load_outbox, save_outbox
from gitmesh.host.pull.trust_state import COUNTERS, load_counters, save_counters
from gitmesh.trust import canonical, documents, seal
from gitmesh.trust.declaration_bytes import declaration_files, network_blob, read_declaration, read_network
from gitmesh.trust.document_bytes import (
    from_payload,
    read_shard,
    read_slice,
    sign_document,
    unsigned_bytes,
)
from gitmesh.trust.envelope import DocumentKind, sign
from gitmesh.trust.keys import SealingKey, SigningKey, read_key
from gitmesh.trust.parts import SLICE, split_document
from gitmesh.trust.vault_index import VaultIndex
from gitmesh.vault import sops, store
from gitmesh.vault.state import VaultState
from tests.trust.confirms import seal_confirms
from tests.years.released import RELEASES, unpack

HOME = "var/lib/gitmesh"
SIGNED = {
    kind.KIND.type: kind
    for kind in (
        documents.Root,
        documents.Approval,
        documents.Deploy,
        documents.Confirms,
        documents.Report,
        documents.Backup,
        VaultIndex,
    )
}
STATE_FILES = {
    "applied.json": state.AppliedState,
    "health.json": state._RunHistories,
    "served.json": state.ServedConsumers,
    "accepted/*.json": state.AcceptedBundle,
}


@pytest.fixture(scope="module", params=RELEASES)
def world(request, tmp_path_factory):
    return unpack(request.param, tmp_path_factory.mktemp("released"))


def is_part(path):
    """Return whether the file is a part, which is checked together with its index."""
    return PurePath(path).parent.name in ("declaration", "slice")


def read_node_key(world, node, path, kind):
    return read_key(world.root(node) / "etc/gitmesh" / path, kind)


def signer_of(world, envelope):
    """Return the key that signed the envelope. Ed25519 signatures are deterministic."""
    patterns = ("keys/sign", "vault/sign", "root.key", "controller/deploy.key")
    files = (file for each in patterns for file in world.folder.glob(f"nodes/*/etc/gitmesh/{each}"))
    keys = (read_key(file, SigningKey) for file in files)
    (signature,) = envelope["signatures"]
    return next(
        key
        for key in keys
        if json.loads(sign(DocumentKind.ROOT, {}, [key]))["signatures"][0]["keyid"] == signature["keyid"]
    )


def decrypt_payload(payload, key):
    return seal._unpad(key.open(b64decode(payload["ct"])))


def reencode_envelope(world, blob):
    envelope = json.loads(blob)
    payload, signer = json.loads(b64decode(envelope["payload"])), signer_of(world, envelope)
    if envelope["payloadType"] == DocumentKind.SEALED.type:
        header = documents.SealedHeader(
            **{key: payload[key] for key in documents.SealedHeader.__struct_fields__}
        )
        key = read_node_key(world, header.node, "keys/seal", SealingKey)
        anew = seal.seal(header, seal.open_sealed(blob, header, key, signer.public), key.public, signer)
    elif envelope["payloadType"] == DocumentKind.CONFIRMS.type:
        key = read_node_key(world, "delphi", "vault/seal", SealingKey)
        of = read_slice(world.joined()[f"nodes/{payload['node']}/slice.json"])
        header = {each: payload[each] for each in ("mesh", "issued", "node", "epoch", "seq")}
        opened = seal.open_confirms(blob, of, payload["mesh"], key)
        anew = seal_confirms(opened.confirms, **header, key=signer, vault=key.public)
    else:
        return sign_document(from_payload(SIGNED[envelope["payloadType"]], payload), [signer])
    written = json.loads(b64decode(json.loads(anew)["payload"]))
    assert decrypt_payload(written, key) == decrypt_payload(payload, key)
    kind = next(each for each in DocumentKind if each.type == envelope["payloadType"])
    return sign(kind, {**written, "ct": payload["ct"]}, [signer])


def assert_node_document_round_trips(world, path, files):
    """Assert that a declaration or slice encodes to the same files. An unsplit one is only read."""
    name = PurePath(path).name
    folder = path.removesuffix(name)
    if name == "declaration.json":
        again = declaration_files(read_declaration(files[path], files, folder))
    else:
        again = split_document(SLICE, json.loads(unsigned_bytes(read_slice(files[path], files, folder))))
    if "network.json" in world.deployed():
        assert again == {each: files[folder + each] for each in again}, path


def assert_round_trip(world, path, files):
    """Assert that a document encodes to its original bytes. Unknown kinds fail."""
    blob = files[path]
    if path.startswith("handed/"):  # the controller copies a supplied secret as the operator sealed it
        assert blob == (world.mesh / path).read_bytes()
        return
    value, name = json.loads(blob), PurePath(path).name
    if "sops" in value:
        node, key = PurePath(path).stem, world.root("delphi") / "etc/gitmesh/vault/age"
        again = store._encode_entries(node, store.Store(Path(), key, ()).open(node, blob)).reveal()
        blob = json.dumps(sops.decrypt(blob, key)).encode()
    elif "payloadType" in value:
        again = reencode_envelope(world, blob)
    elif name in ("declaration.json", "slice.json"):
        assert_node_document_round_trips(world, path, files)
        return
    elif name == "network.json":
        again = network_blob(read_network(blob))
    elif name == "record.json":
        decoded = record.from_json(value)
        entries = {
            id_: write_datasets(entry, read_datasets(entry, node_of(id_)))
            for id_, entry in decoded.assignments.items()
        }
        again = canonical.encode(record.to_json(replace(decoded, assignments=entries), value["mesh"]))
    elif name == store.STATE:
        again = canonical.encode(VaultState.from_json(value).to_json())
    else:
        again = unsigned_bytes(read_shard(blob))
    assert again == blob, path


def test_documents_on_origin_round_trip(world):
    refs = [*world.refs("refs/gitmesh"), "refs/heads/deploy"]
    assert len(refs) > 10
    network = {path: blob for path, blob in world.deployed().items() if path == "network.json"}
    for ref in refs:
        files = world.files(ref)
        for path in filterfalse(is_part, files):
            assert_round_trip(world, path, network | files)


@pytest.mark.parametrize(
    "pattern",
    [
        "mesh/trust/*.json",
        f"nodes/*/{HOME}/trust/root.json",
        f"nodes/*/{HOME}/accepted/*/**/*.json",
        "nodes/*/var/lib/mesh/gitmesh-vault/store/**/*.json",
    ],
)
def test_local_documents_round_trip(world, pattern):
    files = list(world.folder.glob(pattern))
    assert files
    for file in filterfalse(is_part, files):
        nearby = {
            str(each.relative_to(file.parent)): each.read_bytes() for each in file.parent.rglob("*.json")
        }
        assert_round_trip(world, file.name, nearby)


@pytest.mark.parametrize("pattern", STATE_FILES)
def test_node_state_round_trips(world, pattern, tmp_path):
    files = list(world.folder.glob(f"nodes/*/{HOME}/{pattern}"))
    assert files
    for file in files:
        with RootDir(file.parent) as old, RootDir(tmp_path) as new:
            noun = state.StateStore(old)._load_if_exists(file.name, STATE_FILES[pattern], "")
            state.StateStore(new)._save(file.name, noun)
        assert (tmp_path / file.name).read_bytes() == file.read_bytes(), file


@pytest.mark.parametrize("node", ["athens", "delphi", "sparta"])
def test_counters_and_outbox_round_trip(world, node, tmp_path):
    (tmp_path / COUNTERS).parent.mkdir(parents=True)
    with RootDir(world.root(node)) as old, RootDir(tmp_path) as new:
        save_counters(new, load_counters(old))
        save_outbox(new, load_outbox(old))
        for path in (COUNTERS, f"{HOME}/mailbox.json"):
            assert new.read(path) == old.read(path), path


def test_controller_counters_round_trip(world, tmp_path):
    old = world.root("delphi") / HOME / "controller.git"
    Origin(tmp_path / old.name, "", 0).save_counters(Origin(old, "", 0)._load_counters())
    name = "controller.counters.json"
    assert (tmp_path / name).read_bytes() == old.with_name(name).read_bytes()
