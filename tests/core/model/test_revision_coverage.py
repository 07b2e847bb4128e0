"""Whatever makes the plan restart or reload a service for its own sake also alters its revision."""

import pytest

from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.revision import RevisionPart, altered_revisions, read_revisions
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.deploy.content import build_node_files
from tests.core.plan.edited_mesh import APP, ASSIGNMENT, resolve_sides
from tests.core.plan.key_edits import EDITS, patches_of

SERVER, PATH = "server@sparta", "/etc/users/${consumer:as}"
TEMPLATE = {"each": "store", "text": "user ${consumer:as} ${consumer:size}"}
SECOND_CONSUMER = {"assignments/thebes/app2.yaml": {"module": "app"}}
CHANGED_CONSUMER = {APP: {"requires": {"database": {"size": 2}}}}


def altered(old, new):
    return altered_revisions(*(read_revisions(build_node_files(each)) for each in (old, new)))


def restarted(old, new):
    plans = (each for planned in plan_mesh(old, new).nodes.values() for each in planned)
    verbs = (Verb.START, Verb.RECREATE, Verb.RELOAD)
    return {each.assignment for each in plans if any(step.verb in verbs for step in each.steps)}


def server_files(files):
    return {"modules/server/module.yaml": {"containers": {"server": {"files": files}}}}


@pytest.mark.parametrize(("section", "key"), EDITS)
def test_a_key_that_restarts_a_service_alters_its_revision(section, key):
    old, new = resolve_sides(*patches_of(section, key, EDITS[section, key]))
    revisions = read_revisions(build_node_files(new))
    assert restarted(old, new) <= {
        id_ for lead in altered(old, new) if lead in revisions for id_ in revisions[lead].copies
    }


@pytest.mark.parametrize("source", ["motd", "pages/"])
def test_a_source_file_alters_the_revision(source):
    path = "modules/app/" + source.replace("/", "/index.html")
    given = {path: "first", APP: {"containers": {"app": {"files": {f"/etc/{source}": {"from": source}}}}}}
    sides = resolve_sides(given, {path: "second"})
    assert restarted(*sides) == altered(*sides).keys() == {"app@athens"}


@pytest.mark.parametrize(
    "beside", [{}, SECOND_CONSUMER, CHANGED_CONSUMER], ids=["alone", "new-consumer", "changed-consumer"]
)
@pytest.mark.parametrize(
    "edit",
    [
        {PATH: {"text": "other"}},
        {PATH: {"text": f"{TEMPLATE['text']};"}},
        {PATH: {"text": None, "json": {"user": "${consumer:as}"}}},
        {PATH: {"mode": "0640"}},
        {PATH: {"owner": "5:5"}},
        {PATH: None, f"{PATH}.conf": TEMPLATE},
        {"/etc/users/${consumer:as:dns}.extra": TEMPLATE},
    ],
)
def test_a_per_consumer_template_alters_its_provider(edit, beside):
    sides = resolve_sides(server_files({PATH: TEMPLATE}), server_files(edit), beside)
    assert SERVER in restarted(*sides)
    assert altered(*sides)[SERVER] == {RevisionPart.CONFIG}


@pytest.mark.parametrize("beside", [{}, SECOND_CONSUMER], ids=["alone", "with-a-new-consumer"])
def test_a_served_value_alters_its_provider_and_its_consumer(beside):
    edit = {"modules/server/module.yaml": {"provides": {"store": {"serves": {"host": "other"}}}}}
    found = altered(*resolve_sides({}, edit, beside))
    assert found[SERVER] == {RevisionPart.SERVED} and RevisionPart.PROVIDERS in found["app@athens"]


@pytest.mark.parametrize(
    "edit",
    [SECOND_CONSUMER, {ASSIGNMENT: None}, CHANGED_CONSUMER],
    ids=["added", "removed", "changed"],
)
def test_a_consumer_does_not_alter_its_provider(edit):
    sides = resolve_sides(server_files({PATH: TEMPLATE}), edit)
    assert SERVER in restarted(*sides)
    assert SERVER not in altered(*sides)
