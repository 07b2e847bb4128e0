"""Scripts that worked with 0.4.0, and which 0.5.0 refused, work again."""

from __future__ import annotations

import pytest

from gitmesh.core.model.format_versions import V0_4
from tests.real import PROJECT
from tests.years.record_recipes import find_breaks, read_recording, recipes_of
from tests.years.replay import replaying

pytestmark = [pytest.mark.system, pytest.mark.real]


@pytest.fixture(scope="module")
def replay(tmp_path_factory):
    with replaying(V0_4, PROJECT, tmp_path_factory.mktemp("replay")) as made:
        yield made


@pytest.mark.parametrize("name", recipes_of(V0_4))
def test_script_succeeds_as_it_did(replay, name):
    recorded = read_recording(V0_4)[name]
    assert {each["exit"] for each in recorded} == {0}
    assert find_breaks(recorded, replay.run(recipes_of(V0_4)[name])) == [], replay.transcript()
