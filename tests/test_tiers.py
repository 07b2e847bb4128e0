"""Tier selection, checked with real pytest collections."""

import subprocess
import sys

import pytest

from tests.real import PROJECT
from tests.rules import all_proofs, case_proofs, listed_proofs

MARKED = """
import pytest
def test_plain(): ...
@pytest.mark.real
def test_real(): ...
@pytest.mark.system
class TestSystem:
    @pytest.mark.real
    def test_inherited(self): ...
    @pytest.mark.smoke
    def test_overridden(self): ...
    @pytest.mark.parametrize("size", [pytest.param("large", marks=pytest.mark.soak)])
    def test_variant(self, size): ...
"""


def collect(*arguments):
    command = [sys.executable, "-m", "pytest", "-p", "tests.tiers", "--collect-only", "-q", *arguments]
    result = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=True)
    return {line.partition("[")[0] for line in result.stdout.splitlines() if "::test_" in line}


@pytest.mark.parametrize(
    ("tier", "name"),
    [
        ("unit", "plain"),
        ("smoke", "overridden"),
        ("integration", "real"),
        ("system", "inherited"),
        ("soak", "variant"),
    ],
)
def test_the_closest_marker_selects_the_tier(tmp_path, tier, name):
    (tmp_path / "test_marked.py").write_text(MARKED)
    (selected,) = collect(tmp_path, f"--tier={tier}")
    assert selected.endswith(f"::test_{name}")


@pytest.mark.integration
def test_every_tested_rule_has_a_test_in_ci():
    in_ci = collect("--tier=unit", "--tier=smoke", "--tier=integration")
    in_ci |= {case.test for case in (*case_proofs(), *listed_proofs())}
    proofs = all_proofs()
    assert {each.rule for each in proofs if each.test in in_ci} == {each.rule for each in proofs}
