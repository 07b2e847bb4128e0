"""Which restarts are a loop, and when a loop has ended."""

import pytest

from gitmesh.core.model.restarts import Ending, Restart, are_recent, keeps_restarting, may_keep_restarting

KILLED, NO_MEMORY, ERROR, DONE = Ending(137), Ending(1, out_of_memory=True), Ending(1), Ending(0)


def every(seconds, count, ending):
    return [Restart(number, number * seconds, ending) for number in range(1, count + 1)]


@pytest.mark.parametrize(
    ("restarts", "quiet", "is_loop"),
    [
        pytest.param(every(23, 2, KILLED), 0, False, id="two kills"),
        pytest.param(every(23, 3, KILLED), 0, True, id="three kills"),
        pytest.param(every(23, 6, KILLED), 299, True, id="after the kills"),
        pytest.param(every(23, 6, KILLED), 301, False, id="five minutes after the kills"),
        pytest.param(every(1200, 3, NO_MEMORY), 1300, True, id="a leak"),
        pytest.param(every(1200, 3, NO_MEMORY), 2400, False, id="a leak that has ended"),
        pytest.param(every(7200, 9, KILLED), 0, False, id="rare kills"),
        pytest.param(every(6, 14, ERROR), 0, False, id="waiting for a database"),
        pytest.param(every(20, 5, ERROR), 0, False, id="timing out while a database reboots"),
        pytest.param(
            [Restart(1, at, ERROR) for at in (5, 11, 130, 136)], 0, False, id="two database restarts"
        ),
        pytest.param(every(45, 3, ERROR), 0, True, id="an error after 40 seconds"),
        pytest.param(every(100, 1, ERROR), 0, False, id="one error"),
        pytest.param(every(85, 2, ERROR), 0, True, id="a second error after 80 seconds"),
        pytest.param(every(150, 2, ERROR), 0, True, id="a second error after 145 seconds"),
        pytest.param(every(45, 3, DONE), 0, True, id="a normal exit after 40 seconds"),
        pytest.param(every(6, 40, ERROR), 5, True, id="never starting"),
        pytest.param(every(6, 40, ERROR), 7, False, id="started at last"),
        pytest.param(every(23, 7, ERROR), 299, True, id="errors"),
        pytest.param(every(23, 7, DONE), 20, True, id="exiting normally"),
        pytest.param(every(23, 7, ERROR), 301, False, id="five minutes after the errors"),
        pytest.param(every(1200, 4, ERROR), 0, False, id="four slow errors"),
        pytest.param(every(1200, 5, ERROR), 1300, True, id="five slow errors"),
        pytest.param(every(1200, 50, DONE), 0, False, id="a worker that recycles itself"),
    ],
)
def test_loops(restarts, quiet, is_loop):
    assert keeps_restarting(restarts, restarts[-1].time + quiet) is is_loop


@pytest.mark.parametrize(
    ("restarts", "quiet", "is_open"),
    [
        pytest.param(every(20, 1, ERROR), 0, False, id="one crash"),
        pytest.param(every(20, 2, ERROR), 0, True, id="two crashes"),
        pytest.param(every(20, 4, ERROR), 25, True, id="a slightly longer run"),
        pytest.param(every(20, 4, ERROR), 31, False, id="recovered"),
        pytest.param(every(6, 5, ERROR), 10, False, id="its database has started"),
        pytest.param(every(1200, 2, ERROR), 0, False, id="unrelated crashes"),
    ],
)
def test_repeated_restarts_are_open_until_a_longer_run(restarts, quiet, is_open):
    assert may_keep_restarting(restarts, restarts[-1].time + quiet) is is_open


def test_restarts_are_forgotten_after_a_day_or_a_clock_correction():
    restarts = every(10_000, 1, ERROR)
    assert [are_recent(restarts, now) for now in (0, 9_990, 96_399, 96_400)] == [False, True, True, False]
