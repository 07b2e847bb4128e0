"""Classifying directory content by the decision table in `core.data.admission`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.data.admission import ContentVerdict, DirectoryContent, classify_content
from gitmesh.core.data.admission_types import DirectoryReason
from gitmesh.core.data.marker import AwaitedContent, ExpectedContent, FreshStart, Marker

MINE = Marker("1" * 32, "gitea_athens", "data")
FRESH = replace(MINE, begun=1)
NOTHING, ALONE, WHOLE, BARE = (
    DirectoryContent(),
    DirectoryContent(MINE),
    DirectoryContent(MINE, has_content=True),
    DirectoryContent(has_content=True),
)
NEW, CURRENT, UNMARKED, MISSING, NO_MARKER = (
    ContentVerdict.NEW,
    ContentVerdict.CURRENT,
    ContentVerdict.UNMARKED,
    DirectoryReason.MISSING,
    DirectoryReason.NO_MARKER,
)

TABLE: dict[str, tuple[ExpectedContent, tuple[ContentVerdict | DirectoryReason, ...]]] = {
    "never here": (None, (NEW, CURRENT, CURRENT, UNMARKED)),
    "fresh start": (FreshStart(), (NEW, CURRENT, CURRENT, NEW)),
    "awaited": (AwaitedContent(), (MISSING, CURRENT, CURRENT, NO_MARKER)),
    "marker": (MINE, (MISSING, CURRENT, CURRENT, NO_MARKER)),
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
        for content in (DirectoryContent(other), DirectoryContent(other, has_content=True)):
            assert classify_content(is_expected, MINE, content, others={"config"}) is DirectoryReason.FOREIGN


def test_marker_from_before_rename_is_accepted() -> None:
    """An older mesh does not declare a requirement's previous name."""
    earlier = replace(MINE, directory="files")
    assert (
        classify_content(earlier, MINE, DirectoryContent(earlier, has_content=True), others={"config"})
        is CURRENT
    )


@pytest.mark.rule("G8")
def test_fresh_allows_one_empty_start() -> None:
    assert [classify_content(MINE, FRESH, each) for each in (NOTHING, ALONE, WHOLE)] == [
        NEW,
        NEW,
        CURRENT,
    ]
    assert classify_content(AwaitedContent(), FRESH, NOTHING) is NEW
    assert classify_content(FRESH, FRESH, NOTHING) is MISSING


@pytest.mark.rule("G8")
def test_content_from_before_fresh_is_outdated() -> None:
    assert classify_content(FRESH, FRESH, WHOLE) is DirectoryReason.OLD_GENERATION
    assert classify_content(FRESH, FRESH, ALONE) is DirectoryReason.OLD_GENERATION


def test_running_service_without_marker_is_unmarked() -> None:
    assert classify_content(MINE, MINE, replace(BARE, in_use=True)) is UNMARKED
    assert classify_content(MINE, MINE, replace(NOTHING, in_use=True)) is UNMARKED
