"""The container comparison that both planning and applying use."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AnswerHole, Hole
from gitmesh.core.model.mesh import Json
from gitmesh.core.plan.compare import (
    ContainerAction,
    ContainerFingerprint,
    Decision,
    container_fingerprint,
    decide_container_action,
)
from tests.host.sample_declaration import ADMIN, DATABASE, DECLARATION

WEB = DECLARATION.assignments["app@athens"].containers["web"]
DB = DECLARATION.assignments["store@athens"].containers["db"]
OLD = ContainerFingerprint({"image": "1", "file /a": "1"}, {"content /a": "1"})
EDITED = replace(OLD, content={"content /a": "2"})


def at_versions(**versions: int) -> ContainerFingerprint:
    """Return the web container's fingerprint for the given secret versions."""

    def version(hole: Hole) -> Json:
        return None if isinstance(hole, AnswerHole) else versions.get(hole.secret.partition("@")[0], 0)

    return container_fingerprint(WEB, DECLARATION.secrets, version)


@pytest.mark.rule("E8")
@pytest.mark.parametrize(
    ("there", "wanted", "reloads", "drifted", "decision"),
    [
        (None, OLD, False, False, Decision(ContainerAction.START)),
        (OLD, OLD, False, False, Decision(ContainerAction.KEEP)),
        (OLD, OLD, True, True, Decision(ContainerAction.RECREATE, ("drifted",))),
        (OLD, EDITED, False, False, Decision(ContainerAction.RECREATE, ("content /a",))),
        (OLD, EDITED, True, False, Decision(ContainerAction.RELOAD, ("content /a",))),
        (OLD, replace(EDITED, frame={"file /a": "1"}), True, False,
         Decision(ContainerAction.RECREATE, ("image", "content /a"))),
        (OLD, ContainerFingerprint({"image": "1"}), True, False,
         Decision(ContainerAction.RECREATE, ("file /a",))),
    ],
)  # fmt: skip
def test_container_action_follows_fingerprint(
    there: ContainerFingerprint | None,
    wanted: ContainerFingerprint,
    reloads: bool,
    drifted: bool,
    decision: Decision,
) -> None:
    assert decide_container_action(there, wanted, reloads=reloads, drifted=drifted) == decision


@pytest.mark.rule("E8")
def test_every_part_of_a_container_is_compared() -> None:
    parts = at_versions().frame.keys()
    assert {"image", "command", "env MODE", "env-file DB_URL", "mounts /data", "reads-as"} <= parts
    assert {f"login {DATABASE}", f"secret {DATABASE}", "file /opt/run.sh"} <= parts
    assert {"content /opt/run.sh", f"secret {DATABASE}"} <= at_versions().content.keys()


@pytest.mark.rule("E8")
def test_a_rotation_names_the_secret_and_its_login() -> None:
    decision = decide_container_action(at_versions(), at_versions(app=1), reloads=False)
    assert decision == Decision(ContainerAction.RECREATE, (f"login {DATABASE}", f"secret {DATABASE}"))


VERSIONS: tuple[Callable[[Hole], Json], ...] = (lambda _: 1, lambda _: 2)
"""Two versions of every secret."""


@pytest.mark.rule("D6")
def test_secret_applied_without_restart_keeps_fingerprint() -> None:
    one, two = (container_fingerprint(DB, DECLARATION.secrets, version) for version in VERSIONS)
    assert one == two
    taken = {**DECLARATION.secrets, ADMIN: replace(DECLARATION.secrets[ADMIN], takes="start")}
    one, two = (container_fingerprint(DB, taken, version) for version in VERSIONS)
    assert decide_container_action(one, two, reloads=False).why == (f"secret {ADMIN}",)
