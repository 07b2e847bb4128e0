"""A changed answer to an unchanged requirement is held back until a commit accepts it (B12)."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AnswersSpec
from gitmesh.core.model.mesh import Json
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import fill
from gitmesh.host.node.accepted_answers import AcceptedAnswers, hold_changed_answers
from gitmesh.host.node.home import HOME, DamagedStateError
from gitmesh.host.node.state import StateStore
from tests.host.sample_declaration import DECLARATION, STATS, VALUES

pytestmark = pytest.mark.rule("B12")

SPEC = DECLARATION.answers[STATS]
CANARY = 7003


def receive_answer(
    site: int | None, before: AcceptedAnswers, spec: AnswersSpec = SPEC
) -> tuple[AcceptedAnswers, tuple[str, ...], Json]:
    """Return the accepted answers, the remarks and the site id in use (None while the site waits)."""
    answered = {} if site is None else {STATS: {"id": site}}
    taken, remarks = hold_changed_answers({STATS: spec}, answered, before)
    filled = fill(
        replace(DECLARATION, answers={STATS: spec}), replace(VALUES, answers=taken.answers(answered))
    )
    if "site@athens" not in filled.assignments:
        return taken, remarks, None
    blob = filled.assignments["site@athens"].containers["site"].files["/srv/site.yaml"].blob()
    return taken, remarks, json.loads(blob)["id"]


FIRST = hold_changed_answers({STATS: SPEC}, {STATS: {"id": 7}}, AcceptedAnswers())[0]


def test_a_first_answer_is_taken() -> None:
    assert receive_answer(7, AcceptedAnswers()) == (FIRST, (), 7)


def test_a_changed_answer_is_held_back_and_never_shown() -> None:
    taken, remarks, site = receive_answer(CANARY, FIRST)
    assert (taken, site) == (FIRST, 7)
    assert remarks == (
        "site@athens: held back: stats@sparta returned a different id for stats; "
        "to accept the change, set in rotations.yaml: {site@athens.stats: 1}",
    )
    assert receive_answer(7, taken) == (FIRST, (), 7), "the old answer again is nothing to accept"


def test_commit_accepts_only_one_answer_change() -> None:
    accepting = replace(SPEC, generation=1)
    taken, remarks, site = receive_answer(CANARY, FIRST, accepting)
    assert (remarks, site) == ((), CANARY)
    again, remarks, site = receive_answer(9, taken, accepting)
    assert (again, site) == (taken, CANARY)
    assert "{site@athens.stats: 2}" in remarks[0] and str(CANARY) not in remarks[0]


@pytest.mark.parametrize(
    "spec", [replace(SPEC, by="stats@delphi"), replace(SPEC, fields={"id": {"type": "integer"}})]
)
def test_a_commit_that_changes_the_requirement_takes_its_answer(spec: AnswersSpec) -> None:
    taken, remarks, _ = receive_answer(CANARY, FIRST, spec)
    assert remarks == () and taken.requirements[STATS].fields == {"id": CANARY}


def test_missing_answer_does_not_reset_the_accepted_one() -> None:
    taken, remarks, site = receive_answer(None, FIRST)
    assert (taken, remarks, site) == (FIRST, (), None)
    assert receive_answer(CANARY, taken)[2] == 7


def test_undeclared_answers_are_forgotten() -> None:
    assert hold_changed_answers({}, {}, FIRST) == (AcceptedAnswers(), ())


def test_accepted_answers_persist_and_reset_when_lost(tmp_path: Path) -> None:
    with RootDir(tmp_path) as root:
        root.make_directory(HOME, 0o755)
        state, file = StateStore(root), tmp_path / HOME / "answers.json"
        state.save_answers(AcceptedAnswers())
        assert not file.exists(), "a node without answers keeps nothing of them"
        state.save_answers(FIRST)
        assert StateStore(root).answers() == FIRST and file.stat().st_mode & 0o777 == 0o600
        file.write_text("{")
        with pytest.raises(DamagedStateError) as raised:
            state.answers()
        assert "accepts the providers' current answers" in raised.value.fix
        file.unlink()
        assert receive_answer(CANARY, state.answers())[2] == CANARY
