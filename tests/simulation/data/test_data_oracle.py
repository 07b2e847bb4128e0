"""Each check of the data oracle accepts a true history, and notices a planted lie."""

import pytest

from tests.simulation.data.oracle import DataLedger, Part, Return, Risk, Writes

ROWS = Part("orders", "database")


@pytest.fixture
def ledger():
    """The database has taken writes at 0, 10, 20 and 30."""
    made = DataLedger()
    for second in (10, 20, 30):
        made.use(ROWS, second, {"orders@delphi": made.current(ROWS)})
    return made


def find(ledger, now, *writes):
    ledger.use(ROWS, now, {"orders@delphi": Writes(writes)})
    ledger.review()


def names(ledger):
    ledger.review()
    return [each.name for each in ledger.violations]


def test_writes_alone_violate_nothing(ledger):
    assert names(ledger) == []


def test_loss_that_nothing_has_announced(ledger):
    find(ledger, 40, 0, 10, 20)
    assert names(ledger) == ["loss.unannounced"]


@pytest.mark.parametrize(
    ("kept", "expected"),
    [
        ((0, 10, 20), []),
        ((0, 10, 20, 30), []),
        ((0, 10), ["loss.beyond-plan"]),
        ((0, 20, 30), ["loss.beyond-plan"]),
        ((), ["loss.beyond-plan"]),
    ],
)
def test_repair_keeps_what_its_plan_promises(ledger, kept, expected):
    ledger.returns.append(Return(ROWS, 35, 25, is_exact=False))
    find(ledger, 40, *kept)
    assert names(ledger) == expected


def test_announcement_excuses_one_loss(ledger):
    ledger.returns.append(Return(ROWS, 35, 25, is_exact=False))
    find(ledger, 40, 0, 10, 20)
    find(ledger, 50, 0, 10, 20)
    assert names(ledger) == ["loss.unannounced"]


@pytest.mark.parametrize(
    ("safe_until", "offered", "expected"),
    [(19, 0, []), (20, 0, ["loss.beyond-status"]), (20, 20, []), (30, 20, ["loss.beyond-status"])],
)
def test_repair_keeps_what_status_called_safe(ledger, safe_until, offered, expected):
    risk = Risk(ROWS, safe_until, ledger.current(ROWS))
    ledger.returns.append(Return(ROWS, 35, 15, is_exact=False))
    find(ledger, 40, 0, 10)
    ledger.judge_risks([risk], {ROWS: offered})
    assert names(ledger) == expected


@pytest.mark.parametrize(
    ("second", "found", "is_right"),
    [(20, (0, 10, 20), True), (19, (0, 10), True), (19, (0, 10, 20), False), (20, (0, 10), False)],
)
def test_restore_returns_exactly_its_second(ledger, second, found, is_right):
    ledger.returns.append(Return(ROWS, 35, second, is_exact=True))
    find(ledger, 40, *found)
    assert names(ledger) == ([] if is_right else ["restore.wrong-rows"])


def test_accepted_restore_happens(ledger):
    ledger.returns.append(Return(ROWS, 35, 20, is_exact=True))
    find(ledger, 40, 0, 10, 20, 30)
    ledger.judge_restored(ledger.returns, "never-ends", "the restore was accepted")
    assert names(ledger) == ["restore.never-ends"]


@pytest.mark.parametrize(
    ("may_share", "seen", "expected"),
    [(False, {40}, ["writers.two"]), (True, set(), ["writers.two"]), (True, {40}, [])],
)
def test_two_copies_write(ledger, may_share, seen, expected):
    rows = ledger.current(ROWS)
    ledger.use(ROWS, 40, {"orders@delphi": rows, "orders@athens": rows | seen}, may_share=may_share)
    assert names(ledger) == expected


@pytest.mark.parametrize(
    ("now", "problems", "expected"),
    [(30, [], []), (40, [], ["repair.down"]), (30, ["a move is stuck"], ["repair.unhealthy"])],
)
def test_repair_brings_every_service_back(ledger, now, problems, expected):
    ledger.judge_services([ROWS], now, problems)
    assert names(ledger) == expected


@pytest.mark.parametrize(("codes", "expected"), [([], []), (["transfer-pending"], ["next-command.refused"])])
def test_finished_move_refuses_no_command(ledger, codes, expected):
    ledger.judge_next_command("upgrade", codes)
    assert names(ledger) == expected
