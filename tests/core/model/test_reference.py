"""Parsing `${requirement:field}` references."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gitmesh.core.model.reference import Ref, ReferenceSyntaxError, parse, references

A = Ref("database", "host")


@pytest.mark.parametrize(
    ("text", "pieces"),
    [
        ("", ()),
        ("plain", ("plain",)),
        ("${database:host}", (A,)),
        ("x${database:host}y", ("x", A, "y")),
        ("${database:host}${database:host}", (A, A)),
        ("a $ b $c $5 $", ("a $ b $c $5 $",)),
        ("$${database:host}", ("${database:host}",)),
        ("$$${database:host}", ("$${database:host}",)),
        ("$$", ("$$",)),
        ("${objects:access-key}", (Ref("objects", "access-key"),)),
        ("${consumer:as:dns}", (Ref("consumer", "as", "dns"),)),
        ("{database:host}", ("{database:host}",)),
    ],
)
@pytest.mark.rule("A4")
def test_valid_reference_is_parsed(text: str, pieces: tuple[str | Ref, ...]) -> None:
    assert parse(text) == pieces
    assert references(parse(text)) == tuple(each for each in pieces if isinstance(each, Ref))


@pytest.mark.parametrize(
    "text",
    [
        "${",
        "${}",
        "${HOME}",
        "${database}",
        "${database:}",
        "${:host}",
        "${Database:host}",
        "${database:host:dns}",
        "${database: host}",
        "${database:host",
        "${a:b}${",
        "${X:-default}",
        "${database:host-}",
        "${datab\u00e4se:host}",
        "${database:host\n}",
        "${a:${b:c}}",
        f"${{{'a' * 64}:host}}",
    ],
)
@pytest.mark.rule("A4")
def test_malformed_reference_is_rejected(text: str) -> None:
    with pytest.raises(ReferenceSyntaxError):
        parse(text)


_NAMES = st.from_regex(r"[a-z]([a-z0-9-]{0,8}[a-z0-9])?", fullmatch=True)


@given(st.lists(st.one_of(st.text(), st.builds(Ref, _NAMES.filter(lambda name: name != "consumer"), _NAMES))))
@pytest.mark.rule("A4")
def test_references_round_trip(pieces: list[str | Ref]) -> None:
    text = "".join(str(each) if isinstance(each, Ref) else each.replace("$", "") for each in pieces)
    assert "".join(map(str, parse(text))) == text


@given(st.text(alphabet="${}ab:-"))
@pytest.mark.rule("A4")
def test_parser_raises_only_syntax_errors(text: str) -> None:
    try:
        pieces = parse(text)
    except ReferenceSyntaxError:
        assert "${" in text
    else:
        assert "${" not in text or any(isinstance(each, Ref) for each in pieces) or "$${" in text
