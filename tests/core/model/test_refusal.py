"""Sorting refusals and merging those with the same root cause."""

from __future__ import annotations

from itertools import permutations

import pytest

from gitmesh.core.model.refusal import At, Code, Refusal, sort_refusals


def refusal(key: str, code: Code = Code.REFERENCE_UNKNOWN, root: str = "", said: str = "wrong") -> Refusal:
    return Refusal(code, "app", said, At("a.yaml", (key,)), root=root)


@pytest.mark.rule("B10")
def test_refusals_with_same_root_are_merged() -> None:
    (found,) = sort_refusals([refusal(key, root="app requires sql") for key in "cab"])
    assert found.at.keys == ("a",)
    assert [(each.at.keys, each.label) for each in found.related] == [
        (("b",), "also here"),
        (("c",), "also here"),
    ]


@pytest.mark.rule("B10")
def test_unknown_name_is_the_primary_refusal() -> None:
    unheld = refusal("a", Code.SEAT_UNHELD, "seat x", "nobody holds it")
    (found,) = sort_refusals([unheld, refusal("b", Code.SEAT_UNKNOWN, "seat x")])
    assert found.code is Code.SEAT_UNKNOWN
    assert [each.label for each in found.related] == ["nobody holds it"]


def test_related_locations_are_truncated() -> None:
    (found,) = sort_refusals([refusal(f"{number:03}", root="contract x") for number in range(300)])
    assert len(found.related) == 8
    assert found.related[-1].label == "and in 291 more places"


@pytest.mark.rule("B22")
def test_the_order_does_not_depend_on_the_order_of_finding() -> None:
    found = [refusal("a"), refusal("a", said="worse"), refusal("a", Code.CYCLE), refusal("b"), refusal("a")]
    assert len({sort_refusals(list(each)) for each in permutations(found)}) == 1
    assert len(sort_refusals(found)) == 4
