"""Declarations, guards and the plan use the image of each assignment."""

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.commit_sequence import MESH, resolve_next
from tests.core.resolve.test_upgrades import HELD, STORE, postgres
from tests.core.resolve.transfer_setup import START

OLD, NEW = f"sha256:{'a' * 64}", f"sha256:{'b' * 64}"
FILE = "assignments/athens/tool.yaml"
TOOL = f"""\
module: tool
requires: {{data: {{host: directory, owner: '0:0', mode: '0700'}}}}
containers:
  web:
    image: docker.io/library/tool:app-1@{OLD}
    mounts: {{/data: data}}
    upgrade: {{major: automatic, version: '1'}}
  worker: {{image: 'docker.io/library/tool:app-1@{OLD}'}}
  proxy: {{image: 'docker.io/library/proxy:7@{OLD}'}}
jobs:
  migrate: {{at: release, like: web, command: [migrate]}}
  clean: {{at: daily, in: worker, command: [clean]}}
"""


def files(images=""):
    return {
        **MESH,
        "modules/tool/module.yaml": TOOL,
        FILE: f"images: {{{images}}}\n",
        "assignments/sparta/tool.yaml": "{}\n",
    }


def test_an_override_changes_one_assignment_and_is_guarded():
    first, _ = resolve_next(EMPTY, files())
    second, codes = resolve_next(first.record, files(f"web: 'app-2@{NEW}'"))
    assert not codes
    runs = build_declarations(second)["athens"].assignments["tool@athens"].runs
    assert sorted(tag_of(each.image) for each in runs) == ["7", *["app-2"] * 4]
    assert second.record.of("tool@athens").release_images == (OLD, NEW)
    assert [second.record.of(f"tool@{node}").versions["web"] for node in ("athens", "sparta")] == ["2", "1"]
    plan = plan_mesh(first, second)
    assert plan.affected == {each.module for each in plan.values} == {"tool@athens"}
    for earlier in ("", f"web: 'app-1@{OLD}'"):
        (refusal,) = resolve_next(second.record, files(earlier))[0].refusals
        assert (refusal.code, refusal.subject) == (Code.UPGRADE_UNSAID, "tool@athens")
    assert refusal.at.file == FILE


def test_an_override_upgrades_only_its_own_database_server():
    enrolled = START
    first, _ = resolve_next(EMPTY, enrolled, postgres("17.6"))
    override = {STORE: f"{HELD}images: {{postgres: '18.1@{NEW}'}}\n"}
    second, codes = resolve_next(first.record, enrolled, postgres("17.6"), override)
    assert not codes
    assert [each.spec.assignment for each in second.record.transfers.values()] == ["postgres@sparta"]


@pytest.mark.parametrize("images", ["web: app-2", f"typo: '2@{NEW}'", f"web: 'sha-4f2@{NEW}'"])
def test_an_unusable_override_is_refused(images):
    assert resolve_next(EMPTY, files(images))[1] == {Code.SCHEMA}
