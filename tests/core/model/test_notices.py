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


def notice_kinds(looks: Mapping[int, Mapping[str, str]], pace: NoticeTiming = PACE) -> dict[int, str]:
    """Return the kinds of notice that are due, by time."""
    kinds = ("new", "back", "again", "over")
    return {
        now: " ".join(kind for kind in kinds if getattr(each, kind))
        for now, each in walk(looks, pace).items()
        if each
    }


@pytest.mark.rule("G10")
def test_failure_notifies_once_then_hourly_then_on_recovery() -> None:
    minutes = {60 * minute: FAILED for minute in range(1, 150)}
    after: dict[int, dict[str, str]] = {60 * minute: {} for minute in range(150, 200)}
    assert notice_kinds({**minutes, **after}) == {
        120: "new",
        3720: "again",
        7320: "again",
        150 * 60 + 600: "over",
    }


def test_brief_failure_sends_no_notice() -> None:
    assert notice_kinds({1: FAILED, 30: {}, 5000: {}}) == {}


def test_flapping_failure_is_notified_ever_more_rarely() -> None:
    looks = {60 * minute: FAILED if minute % 2 else {} for minute in range(1, 24 * 60)}
    found = notice_kinds(looks, NoticeTiming(again=86_400, over=600))
    assert {now // 60: kind for now, kind in found.items()} == {1: "new"} | dict.fromkeys(
        (3, 19, 79, 319), "back"
    )


def test_return_during_the_pause_is_notified_after_it() -> None:
    looks = {60 * minute: {} if minute in (2, 4) else FAILED for minute in range(1, 50)}
    assert notice_kinds(looks, NoticeTiming(again=3600, over=600)) == {60: "new", 180: "back", 1080: "back"}


def test_changed_message_waits_for_next_reminder() -> None:
    changed = {"failed gitea@athens": "still none"}
    found = walk({100: FAILED, 200: FAILED, 300: changed, 3900: changed})
    assert not found[300] and found[3900].again["failed gitea@athens"].text == "still none"
    assert found[300].kept["failed gitea@athens"] == NoticeHistory("no space", since=100, told=200)


def test_causes_are_tracked_separately() -> None:
    more = {**FAILED, "silent sparta": "no report"}
    found = walk({1: FAILED, 2: more}, NoticeTiming(again=3600))
    assert list(found[1].new) == list(FAILED) and list(found[2].new) == ["silent sparta"]


def test_clock_rollback_does_not_suppress_notices() -> None:
    assert notice_kinds({9000: FAILED, 5000: FAILED}, NoticeTiming(again=3600)) == {
        9000: "new",
        5000: "again",
    }
