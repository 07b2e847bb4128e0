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
def test_classification_matches_table(expected: str) -> None:
    is_expected, row = TABLE[expected]
    assert tuple(classify_content(is_expected, MINE, each) for each in (NOTHING, ALONE, WHOLE, BARE)) == row


@pytest.mark.rule("G8")
@pytest.mark.parametrize("expected", TABLE)
def test_foreign_marker_is_never_accepted(expected: str) -> None:
    is_expected, _ = TABLE[expected]
    for other in (
        replace(MINE, mesh="2" * 32),
        replace(MINE, as_="vaultwarden_athens"),
        replace(MINE, directory="config"),
    ):
        for lying in (DirectoryContent(other), DirectoryContent(other, more=True)):
            assert classify_content(is_expected, MINE, lying, others={"config"}) is ContentVerdict.ANOTHERS


def test_marker_from_before_rename_is_accepted() -> None:
    """An older mesh does not declare a requirement's previous name."""
    earlier = replace(MINE, directory="files")
    assert classify_content(earlier, MINE, DirectoryContent(earlier, more=True), others={"config"}) is GOES_ON


@pytest.mark.rule("G8")
def test_fresh_allows_one_empty_start() -> None:
    assert [classify_content(MINE, FRESH, each) for each in (NOTHING, ALONE, WHOLE)] == [
        BEGINS,
        BEGINS,
        GOES_ON,
    ]
    assert classify_content(AwaitedContent(), FRESH, NOTHING) is BEGINS
    assert classify_content(FRESH, FRESH, NOTHING) is GONE


@pytest.mark.rule("G8")
def test_content_from_before_fresh_is_outdated() -> None:
    assert classify_content(FRESH, FRESH, WHOLE) is ContentVerdict.OLDER
    assert classify_content(FRESH, FRESH, ALONE) is ContentVerdict.OLDER


def test_running_service_without_marker_is_unmarked() -> None:
    assert classify_content(MINE, MINE, replace(BARE, runs=True)) is UNMARKED
    assert classify_content(MINE, MINE, replace(NOTHING, runs=True)) is UNMARKED
