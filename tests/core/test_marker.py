"""Classifying directory content by the decision table in `core.model.marker`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.marker import (
    AwaitedContent,
    ContentVerdict,
    DirectoryContent,
    ExpectedContent,
    FreshStart,
    Marker,
    classify_content,
)

MINE = Marker("1" * 32, "gitea_athens", "data")
FRESH = replace(MINE, begun=1)
NOTHING, ALONE, WHOLE, BARE = (
    DirectoryContent(),
    DirectoryContent(MINE),
    DirectoryContent(MINE, more=True),
    DirectoryContent(more=True),
)
BEGINS, GOES_ON, UNMARKED, GONE, DOUBTED = (
    ContentVerdict.BEGINS,
    ContentVerdict.GOES_ON,
    ContentVerdict.UNMARKED,
    ContentVerdict.GONE,
    ContentVerdict.DOUBTED,
)

TABLE: dict[
    str, tuple[ExpectedContent, tuple[ContentVerdict, ContentVerdict, ContentVerdict, ContentVerdict]]
] = {
    "it was never here": (None, (BEGINS, GOES_ON, GOES_ON, UNMARKED)),
    "it began": (FreshStart(), (BEGINS, GOES_ON, GOES_ON, BEGINS)),
    "its content is to come": (AwaitedContent(), (GONE, GOES_ON, GOES_ON, DOUBTED)),
    "its marker": (MINE, (GONE, GOES_ON, GOES_ON, DOUBTED)),
}


@pytest.mark.rule("G8")
@pytest.mark.parametrize("expected", TABLE)
def test_what_is_expected_and_what_is_found(expected: str) -> None:
    is_expected, row = TABLE[expected]
    assert tuple(classify_content(is_expected, MINE, each) for each in (NOTHING, ALONE, WHOLE, BARE)) == row


@pytest.mark.rule("G8")
@pytest.mark.parametrize("expected", TABLE)
def test_anothers_content_is_nobodys_beginning(expected: str) -> None:
    is_expected, _ = TABLE[expected]
    for other in (
        replace(MINE, mesh="2" * 32),
        replace(MINE, as_="vaultwarden_athens"),
        replace(MINE, directory="config"),
    ):
        for lying in (DirectoryContent(other), DirectoryContent(other, more=True)):
            assert classify_content(is_expected, MINE, lying, others={"config"}) is ContentVerdict.ANOTHERS


def test_a_marker_of_before_a_rename_is_its_own() -> None:
    """An older mesh does not declare a requirement's previous name."""
    earlier = replace(MINE, directory="files")
    assert classify_content(earlier, MINE, DirectoryContent(earlier, more=True), others={"config"}) is GOES_ON


@pytest.mark.rule("G8")
def test_fresh_lets_it_begin_once() -> None:
    assert [classify_content(MINE, FRESH, each) for each in (NOTHING, ALONE, WHOLE)] == [
        BEGINS,
        BEGINS,
        GOES_ON,
    ]
    assert classify_content(AwaitedContent(), FRESH, NOTHING) is BEGINS
    assert classify_content(FRESH, FRESH, NOTHING) is GONE


@pytest.mark.rule("G8")
def test_a_disk_of_before_it_began_anew_is_an_old_one() -> None:
    assert classify_content(FRESH, FRESH, WHOLE) is ContentVerdict.OLDER
    assert classify_content(FRESH, FRESH, ALONE) is ContentVerdict.OLDER


def test_who_takes_the_marker_away_from_what_runs_takes_nothing_else() -> None:
    assert classify_content(MINE, MINE, replace(BARE, runs=True)) is UNMARKED
    assert classify_content(MINE, MINE, replace(NOTHING, runs=True)) is UNMARKED
