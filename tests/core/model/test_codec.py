"""Encoding model structs as JSON and decoding them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any, get_args

import pytest
from msgspec import Struct
from msgspec.structs import fields

from gitmesh.assets import asset
from gitmesh.core.model.backup import BackupSettings
from gitmesh.core.model.codec import DecodeError, decode, decode_document, encode
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import (
    AnswerHole,
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    FileSpec,
    LoginHole,
    SecretHole,
    SecretSpec,
    TextWithHoles,
)
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record
from gitmesh.core.model.transfer import Transfer
from gitmesh.trust.counters import Counters
from gitmesh.trust.documents import Confirm

DECLARATION = Declaration(
    "7f" * 16,
    "hellas",
    "athens",
    "10.7.0.11",
    "/var/lib/mesh",
    {"athens.hellas.internal": "10.7.0.11"},
    {
        "app@athens": AssignmentSpec(
            "app_athens",
            containers={
                "app": ContainerSpec(
                    "app:1",
                    command=(
                        "run",
                        TextWithHoles(("--site=", AnswerHole("s@athens", "app@athens.stats", "site"))),
                    ),
                    env={"URL": TextWithHoles(("db://", LoginHole("app@athens.database", url=True)))},
                    files={
                        "/run/secrets/k": FileSpec("text", "0:0", "0400", TextWithHoles((SecretHole("k"),)))
                    },
                )
            },
        )
    },
    {"k": SecretSpec("app@athens", "value", {"type": "string"}, "own", "start", logins=("a", "b"))},
)


def test_declaration_round_trips() -> None:
    assert decode(Declaration, encode(DECLARATION)) == DECLARATION


@pytest.mark.rule("G2")
def test_explicit_defaults_are_omitted() -> None:
    written = ContainerSpec("app:1", env={}, publish=(), health=None)
    assert encode(written) == encode(ContainerSpec("app:1")) == {"image": "app:1"}


@pytest.mark.parametrize(
    ("change", "where"),
    [
        (lambda value: value.pop("node"), "node is missing"),
        (lambda value: value.update(more=1), "unknown key$"),
        (lambda value: value.update(hosts=[]), ".hosts: expected an object"),
        (lambda value: value["hosts"].update(x=1), r"hosts\[x\]: expected text"),
        (
            lambda value: value["secrets"]["k"].update(logins=["a"]),
            r"secrets\[k\].logins: expected a list of 2",
        ),
        (lambda value: value["assignments"]["app@athens"].update(needs={}), "needs: expected a list"),
        (
            lambda value: value["assignments"]["app@athens"]["containers"]["app"]["env"].update(
                URL=[{"secret": "k", "encode": "html"}]
            ),
            "unknown key in a hole",
        ),
    ],
)
def test_malformed_document_is_rejected(change: Callable[[Any], object], where: str) -> None:
    value = encode(DECLARATION)
    change(value)
    with pytest.raises(DecodeError, match=where):
        decode(Declaration, value)


def test_struct_supports_compact_and_strict_encoding() -> None:
    """A condition is stored both in signed reports and in the node's outbox."""
    condition = Condition("app@athens", Reason.AWAITS_VAULT, "waits")
    assert encode(condition).keys() == {"subject", "reason", "message"}
    assert encode(condition, strict=True).keys() == set(Condition.__struct_fields__) - {"run"}  # None
    with pytest.raises(DecodeError, match="is missing"):
        decode(Condition, encode(condition), strict=True)


@pytest.mark.parametrize(
    "change", [{"version": True}, {"applied": None}, {"slot": "a\n"}, {"slot": "GMCANARY"}, {"GMCANARY": 1}]
)
def test_strict_decoding_rejects_variants_without_quoting_input(change: dict[str, object]) -> None:
    with pytest.raises(DecodeError, match=r"^confirms") as caught:
        decode(
            dict[str, Confirm], {"GMCANARY": {"slot": "a", "version": 1, **change}}, "confirms", strict=True
        )
    assert "GMCANARY" not in str(caught.value)


def test_unsafe_key_is_omitted_from_error_path() -> None:
    with pytest.raises(DecodeError, match=r"^hosts: expected text$"):
        decode(dict[str, str], {"\x1b[2J": 1}, "hosts")


def test_boolean_format_version_is_rejected() -> None:
    kept = {**encode(Counters(1), strict=True), "v": True}
    with pytest.raises(DecodeError, match="v is missing"):
        decode_document(Counters, kept, "counters", strict=True)


def _objects(schema: Any) -> Iterator[set[str]]:
    """Yield the keys of each object that a schema describes."""
    if isinstance(schema, dict) and "properties" in schema:
        yield set(schema["properties"])
    for each in schema.values() if isinstance(schema, dict) else schema if isinstance(schema, list) else ():
        yield from _objects(each)


def _struct_types(kind: Any) -> Iterator[type[Struct]]:
    """Yield the struct types that appear as JSON objects within `kind`."""
    inner = get_args(kind)
    if isinstance(kind, type) and issubclass(kind, Struct) and kind is not TextWithHoles:
        yield kind
        inner = tuple(each.type for each in fields(kind))
    for each in inner:
        yield from _struct_types(each)


@pytest.mark.parametrize(
    ("kind", "embedded", "source"), [(Declaration, BackupSettings, "mesh"), (Record, Transfer, "declaration")]
)
def test_schema_lists_every_struct_field(kind: type[Struct], embedded: type[Struct], source: str) -> None:
    """Each document also contains an `embedded` type that the schema `source` describes."""
    own, other = (
        list(_objects(json.loads((asset("schemas") / f"{name}.json").read_text())))
        for name in (kind.__name__.lower(), source)
    )
    frame = {Declaration: {"v", "parts"}, Record: {"v", "mesh"}}
    for noun in _struct_types(kind):
        keys = {each.rstrip("_").replace("_", "-") for each in noun.__struct_fields__}
        if noun is Orphan:
            # `gone` is never serialised, and declarations omit `versions`.
            keys -= {"gone", "versions"} if kind is Declaration else {"gone"}
        if noun is AssignmentRecord:
            keys -= {"not-started"}  # derived from the last deploy, never stored
        if noun is Record:
            keys -= {"lacks-served-names"}  # derived from the format, never stored
        described = other if noun in _struct_types(embedded) else own
        assert keys | frame.get(noun, set()) in described, noun
