"""Every row of the attack table has a test with the matching name and marker."""

from __future__ import annotations

import pytest

from tests.attacks.rows import row_tests
from tests.rules import rules

ROWS = sorted(int(each.removeprefix("S")) for each in rules() if each.startswith("S"))
TESTS = row_tests()


def test_rows_are_numbered_1_to_70() -> None:
    assert list(range(1, 71)) == ROWS


@pytest.mark.parametrize("row", ROWS)
def test_a_row_has_a_test_with_its_number(row: int) -> None:
    assert [each.place for each in TESTS if each.row == row], f"no test is called test_row_{row:02d}_…"


def test_numbered_tests_have_the_matching_marker() -> None:
    assert [each.place for each in TESTS if f"S{each.row}" not in each.marks] == []


def test_numbered_tests_refer_to_existing_rows() -> None:
    assert {each.row for each in TESTS} <= set(ROWS)
