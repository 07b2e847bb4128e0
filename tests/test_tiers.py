"""Tier selection, checked with real pytest collections."""

import re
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


@pytest.mark.parametrize(("pattern", "selected"), [("sm*", ["small"]), ("renamed", [])])
def test_excepted_cases_keep_their_tier_and_must_exist(tmp_path, pattern, selected):
    (tmp_path / "test_a.py").write_text(
        "import pytest\n"
        f"@pytest.mark.system(except_for=['{pattern}'])\n"
        "@pytest.mark.parametrize('size', ['small', 'large'])\n"
        "def test_variant(size): ..."
    )
    command = [sys.executable, "-m", "pytest", "-p", "tests.tiers", "--co", "-q", "--tier=unit", tmp_path]
    result = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False)
    assert re.findall(r"::test_variant\[(\w+)", result.stdout) == selected
    assert result.returncode == (pytest.ExitCode.OK if selected else pytest.ExitCode.INTERRUPTED)


def test_only_the_files_of_the_selected_tier_are_imported(tmp_path):
    (tmp_path / "test_marked.py").write_text(MARKED)
    (tmp_path / "test_slow.py").write_text("pytestmark = [pytest.mark.real]\nraise ImportError")
    assert len(collect(tmp_path, "--tier=unit")) == 1


def test_an_imported_tier_marker_fails_its_test(tmp_path):
    (tmp_path / "marks.py").write_text("import pytest\nslow = pytest.mark.system")
    (tmp_path / "test_a.py").write_text("from marks import slow\n@slow\ndef test_hidden(): ...")
    command = [sys.executable, "-m", "pytest", "-p", "tests.tiers", "--tier=unit", tmp_path]
    result = subprocess.run(command, cwd=PROJECT, capture_output=True, check=False)
    assert result.returncode == pytest.ExitCode.TESTS_FAILED


def test_support_modules_put_no_test_into_ci():
    """`possible_tiers` would not see their markers, and CI might never import the marked test."""
    support = [each for each in (PROJECT / "tests").rglob("*.py") if not each.match("test_*.py")]
    marker = re.compile(r"pytest\.mark\.(smoke|integration)\b")
    assert [each for each in support if marker.search(each.read_text())] == []


@pytest.mark.integration
def test_every_tested_rule_has_a_test_in_ci():
    in_ci = collect("--tier=unit", "--tier=smoke", "--tier=integration")
    in_ci |= {case.test for case in (*case_proofs(), *listed_proofs())}
    proofs = all_proofs()
    assert {each.rule for each in proofs if each.test in in_ci} == {each.rule for each in proofs}
