"""Document parsers agree with the schemas in `schemas/published`."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable, Iterator
from typing import Any

import jsonschema_rs
import pytest
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model import record
from gitmesh.core.model.codec import DecodeError, encode_document
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.node_warning import NodeWarning, WarningKind
from gitmesh.core.model.restarts import RestartTally
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.trust import canonical
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import from_payload, payload_of, read_shard, read_slice, unsigned_bytes
from gitmesh.trust.documents import (
    Answers,
    ApplyFailure,
    ApplyReport,
    Approval,
    AssignmentNote,
    Backup,
    Capacity,
    Confirms,
    Deploy,
    Enrol,
    FormerConsumer,
    Report,
    ReportedPause,
    ReportedWait,
    Root,
    RunState,
    Slice,
    Slices,
    SpaceUsage,
    shard_of,
)
from gitmesh.trust.envelope import DocumentKind
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.reveals import RevealedValue
from gitmesh.trust.seal import open_sealed
from gitmesh.trust.vault_index import VaultIndex
from tests.core.model.test_codec import DECLARATION
from tests.trust import world
from tests.trust.world import MESH, NOW, World
from tests.whole_documents import declaration_blob


def _payload(blob: bytes) -> dict[str, Json]:
    found: dict[str, Json] = canonical.decode(canonical.from_base64(canonical.decode(blob)["payload"]))
    return found


_BUNDLE = World().bundle()
_ENROL = Enrol(MESH, NOW, "athens", 1, world.SIGN["athens"].public_text, world.SEAL["athens"].public_text)
_REPORT = world.report(
    applied=ApplyReport("a" * 64, "healthy"),
    waiting=(ReportedWait("app@athens", "mesh-vault", "app@athens.cookie"),),
    failed=(ApplyFailure("app@athens/app", "its image could not be pulled"),),
    drift=("app@athens/app",),
    orphans=("old_athens",),
    remarks=("db@athens: not run here",),
    stands=(AssignmentNote("web@athens", RunState.ROLLED_BACK, NOW, "container web: HTTP 503 at /"),),
    proven=("web",),
    capacity=Capacity("/", SpaceUsage(1, 2), SpaceUsage(3, 4), 50, 2),
    warnings=(NodeWarning(WarningKind.SUPPLIED_CERTIFICATE, "a.org", "caddy@athens", "web@athens.web", NOW),),
    paused=ReportedPause("new disk", NOW, here=True),
    stale="deploy: expired",
    runs=("app@athens",),
    outcomes={"web@athens": (ConfigOutcome(3, 4, ConfigResult.FAILED, NOW, Reason.ROLLED_BACK),)},
    restarts={"web@athens": {"web": RestartTally(6, NOW, 1, 137)}},
)
_ROLLOUT = {"first": ["athens"], "healthy": 600, "modules": {"web": 4}}
_SIGNED: dict[str, tuple[type[Any], dict[str, Json]]] = {
    "root": (Root, payload_of(world.root())),
    "approval": (Approval, _payload(_BUNDLE.approval or b"")),
    "deploy": (
        Deploy,
        {**_payload(_BUNDLE.deploy or b""), "rollout": _ROLLOUT, "confirmed": ["app@athens.database"]},
    ),
    "vault-index": (VaultIndex, _payload(world.index())),
    "answers": (Answers, _payload(world.answers())),
    "confirms": (Confirms, _payload(world.confirms())),
    "report": (Report, _payload(_REPORT)),
    "enrol": (Enrol, payload_of(_ENROL)),
    "reveal": (
        RevealedValue,
        payload_of(RevealedValue(MESH, NOW, 1, "app@athens.cookie", 1, "age1" + "q" * 58, "eA==")),
    ),
    "backup": (Backup, payload_of(Backup(MESH, NOW, 1, 1, {"store/_state.json": "a" * 64}))),
}


def _reads_plain(read: Callable[[bytes], object]) -> Callable[[Json], object]:
    return lambda value: read(canonical.encode(value))


def _reads_signed(kind: type[Any]) -> Callable[[Json], object]:
    return lambda value: from_payload(kind, value)


SAMPLES: dict[str, tuple[Json, Callable[[Json], object]]] = {
    name: (payload, _reads_signed(kind)) for name, (kind, payload) in _SIGNED.items()
}
_LEFT = {"old@athens": FormerConsumer(world.SIGN["athens"].public_text, 1), "older@argos": FormerConsumer()}
_SLICE = canonical.decode(
    unsigned_bytes(replace(world.slice_of("sparta", left=_LEFT), pause=ReportedPause("new disk", NOW)))
)
SAMPLES["slice"] = (_SLICE, _reads_plain(read_slice))
SAMPLES["shard"] = (canonical.decode(World().shards()["0"]), _reads_plain(read_shard))


def _schema(name: str) -> jsonschema_rs.Draft202012Validator:
    text = (asset("schemas") / "published" / f"{name}.json").read_text()
    return jsonschema_rs.Draft202012Validator(json.loads(text))


def _accepts(read: Callable[[Json], object], value: Json) -> bool:
    try:
        read(value)
    except VerificationError as refusal:
        assert refusal.why in (VerificationReason.MALFORMED, VerificationReason.VERSION)
        return False
    return True


def test_there_is_a_schema_for_each_kind() -> None:
    there = {path.stem for path in (asset("schemas") / "published").glob("*.json")}
    assert there == {*SAMPLES, "sealed"}
    assert {*map(str, DocumentKind)} == there - {"slice", "shard"}


_DOCUMENT_TYPES = {"slice": Slice, "shard": Slices, **{name: kind for name, (kind, _) in _SIGNED.items()}}


@pytest.mark.parametrize("name", _DOCUMENT_TYPES)
def test_a_schema_names_every_field_of_its_document(name: str) -> None:
    schema = json.loads((asset("schemas") / "published" / f"{name}.json").read_text())
    fields = {each.rstrip("_") for each in _DOCUMENT_TYPES[name].__struct_fields__}
    assert set(schema["properties"]) - {"parts"} == {"v", *fields}


@pytest.mark.parametrize("name", SAMPLES)
def test_sample_round_trips(name: str) -> None:
    value, read = SAMPLES[name]
    _schema(name).validate(value)
    found = read(value)
    again = encode_document(found, strict=True)
    assert again == value


@pytest.mark.rule("S65")
@pytest.mark.parametrize("name", SAMPLES)
def test_row_65_newer_format_is_rejected_with_upgrade_hint(name: str) -> None:
    value, read = SAMPLES[name]
    with pytest.raises(
        VerificationError, match=r"format 2, but this gitmesh reads format 1; upgrade"
    ) as caught:
        read({**value, "v": 2, "later": "key"})
    assert caught.value.why is VerificationReason.VERSION
    without = {key: each for key, each in value.items() if key != "v"}
    for spoilt in ({**value, "v": True}, {**value, "v": "1"}, without):
        with pytest.raises(VerificationError, match="`v` is missing"):
            read(spoilt)


@pytest.mark.rule("S65")
def test_row_65_newer_declaration_and_record_are_rejected() -> None:
    declared = canonical.decode(declaration_blob(DECLARATION))
    assert read_declaration(canonical.encode(declared)) == DECLARATION
    with pytest.raises(
        VerificationError, match="format 2, but this gitmesh reads format 1; upgrade"
    ) as caught:
        read_declaration(canonical.encode({**declared, "v": 2, "later": "key"}))
    assert caught.value.why is VerificationReason.VERSION
    recorded = record.to_json(record.EMPTY, MESH)
    assert record.from_json(recorded) == record.EMPTY
    with pytest.raises(DecodeError, match="only reads format 1"):
        record.from_json({**recorded, "v": 2})


def _places(value: Json, at: tuple[str | int, ...] = ()) -> Iterator[tuple[str | int, ...]]:
    yield at
    entries = (
        value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    )
    for key, each in entries:
        if key != "schema":  # this key allows any JSON
            yield from _places(each, (*at, key))


def _changed(value: Json, at: tuple[str | int, ...], change: Callable[[Any, Any], None]) -> Json:
    whole = copy.deepcopy(value)
    parent = whole
    for key in at[:-1]:
        parent = parent[key]
    change(parent, at[-1])
    return whole


_CORRUPTIONS: dict[str, Callable[[Any, Any], None]] = {
    "null": lambda parent, key: parent.__setitem__(key, None),
    "a negative number": lambda parent, key: parent.__setitem__(key, -1),
    "text": lambda parent, key: parent.__setitem__(key, "é\n"),
    "an object": lambda parent, key: parent.__setitem__(key, {"x-é": 1}),
    "a list": lambda parent, key: parent.__setitem__(key, [[]]),
    "true": lambda parent, key: parent.__setitem__(key, True),
    "gone": lambda parent, key: parent.__delitem__(key),
}


@pytest.mark.parametrize("name", SAMPLES)
@pytest.mark.parametrize("spoil", _CORRUPTIONS)
def test_reader_and_schema_agree_on_corrupt_documents(name: str, spoil: str) -> None:
    value, read = SAMPLES[name]
    schema = _schema(name)
    refused = 0
    for at in _places(value):
        if at:
            spoilt = _changed(value, at, _CORRUPTIONS[spoil])
            read_accepts = _accepts(read, spoilt)
            assert read_accepts == schema.is_valid(spoilt), (at, spoil)
            refused += not read_accepts
    assert refused > 0


@pytest.mark.parametrize("name", SAMPLES)
def test_an_unknown_key_is_refused_by_both(name: str) -> None:
    value, read = SAMPLES[name]
    more = {**value, "Unknown key": 1}
    assert not _accepts(read, more)
    assert not _schema(name).is_valid(more)


def test_sealed_value_matches_schema() -> None:
    payload = _payload(world.sealed(world.header()))
    schema = _schema("sealed")
    schema.validate(payload)
    assert open_sealed(world.sealed(world.header()), world.header(), world.SEAL["athens"], world.VAULT.public)
    for key in payload:
        assert not schema.is_valid({name: each for name, each in payload.items() if name != key})
        assert not schema.is_valid({**payload, key: None})


def test_absent_fields_are_omitted() -> None:
    assert "applied" not in _payload(world.report())
    assert "for" in _SIGNED["answers"][1]


def test_error_names_field_without_quoting_value() -> None:
    value = {**_SIGNED["deploy"][1], "approval_sha256": "GMCANARY"}
    with pytest.raises(VerificationError) as caught:
        from_payload(Deploy, value)
    assert caught.value.message == "deploy.approval_sha256: expected a sha256 in lower-case hex"


def test_a_shard_is_found_by_the_nodes_name() -> None:
    # sha256("athens") mod 8, by hand: the last three bits of its last hex digit.
    assert shard_of("athens", 1) == "0"
    assert shard_of("athens", 8) == str(int(canonical.digest(b"athens")[-1], 16) % 8)
