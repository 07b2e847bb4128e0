"""The identity that the mesh mints for a consumer."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gitmesh.core.model.identity import dns_label, identity_of, logins, make_identity
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.refusal import At

NAMES = st.from_regex(r"[a-z]([a-z0-9-]{0,61}[a-z0-9])?", fullmatch=True)
WORDS = st.none() | st.from_regex(r"[a-z0-9]{1,18}", fullmatch=True)


@pytest.mark.rule("B14")
def test_short_identity_is_readable() -> None:
    assert make_identity("gitea", "athens") == "gitea_athens"
    assert make_identity("gitea", "athens", "ro") == "gitea_athens_ro"
    assert len(make_identity("abcdefghij", "klmnopq")) == 18
    assert make_identity("abcdefghij", "klmnopq") == "abcdefghij_klmnopq"


@pytest.mark.rule("B14")
def test_long_or_dashed_identity_gets_digest() -> None:
    assert re.fullmatch(r"paperless_ng_[0-9a-f]{5}", make_identity("paperless-ngx", "athens"))
    assert re.fullmatch(r"a_b_c_[0-9a-f]{5}", make_identity("a-b", "c"))
    assert make_identity("a-b", "c") != make_identity("a", "b-c")
    assert make_identity("paperless-ngx", "athens") == "paperless_ng_68608", "as the example mesh has it"


@given(NAMES, NAMES, WORDS)
@pytest.mark.rule("B14")
def test_every_identity_fits_the_tightest_backend(module: str, node: str, word: str | None) -> None:
    identity = make_identity(module, node, word)
    assert re.fullmatch(r"[a-z0-9_]{1,18}", identity)
    assert identity == make_identity(module, node, word), "a pure function of the ids"
    assert all(len(each) <= 20 for each in logins(identity))
    assert dns_label(identity) == identity.replace("_", "-")


@given(st.lists(st.tuples(NAMES, NAMES), min_size=2, max_size=2, unique=True))
@pytest.mark.rule("B14")
def test_readable_identities_are_unique(ids: list[tuple[str, str]]) -> None:
    (one, on_one), (two, on_two) = ids
    first, second = make_identity(one, on_one), make_identity(two, on_two)
    if not any("-" in each or len(each) > 7 for each in (one, on_one, two, on_two)):
        assert first != second


@pytest.mark.rule("B14")
def test_as_keeps_an_identity() -> None:
    moved = Assignment("gitea", "delphi", At("assignments/delphi/gitea.yaml"), as_="gitea_athens")
    assert identity_of(moved, None) == "gitea_athens"
    assert identity_of(moved, "ro") == "gitea_athens_ro"
    assert identity_of(Assignment("gitea", "delphi", At("x")), None) == "gitea_delphi"
