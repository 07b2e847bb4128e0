"""Notification timing: first notice, reminders and recovery."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from gitmesh.core.model.notices import DueNotices, NoticeHistory, NoticeTiming, due_notices

PACE = NoticeTiming(again=3600, first=60, over=600)
FAILED = {"failed gitea@athens": "no space"}


def walk(looks: Mapping[int, Mapping[str, str]], pace: NoticeTiming = PACE) -> dict[int, DueNotices]:
    """Return the notices due at each time, carrying the history forward."""
    kept: Mapping[str, NoticeHistory] = {}
    found = {}
    for now, standing in looks.items():
        found[now] = due_notices(standing, kept, now, pace)
        kept = found[now].kept
    return found


def told(looks: Mapping[int, Mapping[str, str]], pace: NoticeTiming = PACE) -> dict[int, str]:
    """Return the kinds of notice that are due, by time."""
    kinds = ("new", "again", "over")
    return {
        now: " ".join(kind for kind in kinds if getattr(each, kind))
        for now, each in walk(looks, pace).items()
        if each
    }


@pytest.mark.rule("G10")
def test_an_unchanged_failure_is_told_once_then_hourly_then_that_it_is_over() -> None:
    minutes = {60 * minute: FAILED for minute in range(1, 150)}
    after: dict[int, dict[str, str]] = {60 * minute: {} for minute in range(150, 200)}
    assert told({**minutes, **after}) == {120: "new", 3720: "again", 7320: "again", 150 * 60 + 600: "over"}


def test_one_that_is_gone_before_it_is_told_is_never_told() -> None:
    assert told({1: FAILED, 30: {}, 5000: {}}) == {}


def test_one_that_comes_and_goes_is_one_cause() -> None:
    looks = {60 * minute: FAILED if minute % 2 else {} for minute in range(1, 100)}
    assert told(looks) == {180: "new", 3780: "again"}


def test_another_text_is_the_same_cause_and_is_shown_when_it_is_told_next() -> None:
    found = walk({100: FAILED, 200: FAILED, 300: {"failed gitea@athens": "still none"}, 3900: FAILED})
    assert not found[300]
    assert found[300].kept["failed gitea@athens"] == NoticeHistory("still none", since=100, told=200)


def test_two_causes_are_told_apart() -> None:
    more = {**FAILED, "silent sparta": "no report"}
    found = walk({1: FAILED, 2: more}, NoticeTiming(again=3600))
    assert list(found[1].new) == list(FAILED) and list(found[2].new) == ["silent sparta"]


def test_a_clock_that_was_set_back_silences_nothing_for_ever() -> None:
    assert told({9000: FAILED, 5000: FAILED}, NoticeTiming(again=3600)) == {9000: "new", 5000: "again"}
