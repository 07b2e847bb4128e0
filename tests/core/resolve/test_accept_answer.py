"""A generation in rotations.yaml accepts a changed answer and affects only its reader (B12)."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.bindings import generation_of
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, mesh_files

pytestmark = pytest.mark.rule("B12")

STATS = "app@athens.stats"


CASE = mesh_files(HERE / "resolved" / "a-changed-answer-accepted")
APP = CASE["modules/app/module.yaml"].decode()
ANALYTICS_WITH_LOGIN = (
    CASE["contracts/analytics-site.yaml"].decode()
    + """\
  user:     {type: string}
  password: {type: string, secret: true, minLength: 24}
credential: {login: user, secret: password, by: vault, rotation: two, check: redis}
"""
)


def with_files(changes: Mapping[str, str | None]) -> tuple[Resolution, list[Refusal]]:
    """Return (resolution, refusals) for the changed case. A change of None deletes the file."""
    files = {path: blob for path, blob in CASE.items() if path not in changes}
    files |= {path: text.encode() for path, text in changes.items() if text is not None}
    mesh, refusals = load(files)
    resolution = resolve(mesh, Record())
    return resolution, [*refusals, *resolution.refusals]


def test_answer_generation_is_declared_only_if_set() -> None:
    (without, none), (accepting, refusals) = with_files({"rotations.yaml": None}), with_files({})
    assert none == refusals == []
    before, after = build_declarations(without), build_declarations(accepting)
    assert after["athens"].answers[STATS].generation == 2
    assert "generation" not in str(encode(before["athens"]))
    assert {node for node in after if after[node] != before[node]} == {"athens"}


def test_plan_lists_accepted_answer() -> None:
    found = plan_mesh(with_files({"rotations.yaml": None})[0], with_files({})[0])
    (planned,) = found.nodes["athens"]
    assert planned.steps == (
        Step(Verb.ACCEPT_ANSWER, STATS, ("generation 0 to 2", "the new value from stats@sparta")),
    )
    assert list(found.nodes) == ["athens"] and found.secrets == ()


def test_answer_cannot_be_revealed() -> None:
    _, refusals = with_files({"reveals.yaml": f"{STATS}: age1{'q' * 58}\n"})
    assert [(each.code, each.subject) for each in refusals] == [(Code.KEY_UNKNOWN, STATS)]


@pytest.mark.parametrize(("rotation", "generation"), [("two", 2), ("never", 0)])
def test_accepting_an_answer_rotates_no_secret_that_is_never_rotated(rotation: str, generation: int) -> None:
    """One line of rotations.yaml covers both a contract's answer and its credential."""
    resolution, refusals = with_files(
        {
            "contracts/analytics-site.yaml": ANALYTICS_WITH_LOGIN.replace(
                "rotation: two", f"rotation: {rotation}"
            ),
            "modules/app/module.yaml": f"{APP}      PASSWORD_FILE: {{file: '${{stats:password}}'}}\n",
        }
    )
    assert refusals == []
    secret = resolution.secrets[STATS]
    assert (secret.rotation, generation_of(resolution.mesh, secret)) == (rotation, generation)
    assert build_declarations(resolution)["athens"].answers[STATS].generation == 2
