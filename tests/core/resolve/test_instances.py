"""Named instances, from their files to the declarations."""

import pytest

from gitmesh.catalogue.lint import lint
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.cases.support import mesh_files
from tests.core.resolve.support import APP, BASE_CASE, resolved

BASE = mesh_files(BASE_CASE)
MODULE = "modules/app/module.yaml"
DEFINITION = BASE[MODULE].decode()
BLOG = "assignments/athens/blog.yaml"
WIKI = {"modules/wiki/module.yaml": DEFINITION.replace("module: app", "module: wiki")}


def instance(name, module="app", node="athens"):
    text = f"module: {module}\nvalues: {{web.name: {name}.{node}.example.org}}\n"
    return {f"assignments/{node}/{name}.yaml": text}


def accepted(changes, record=None):
    resolution, refusals = resolved(changes, record)
    assert refusals == ()
    return resolution


def codes(changes, record=None):
    return [each.code for each in resolved(changes, record)[1]]


def test_similar_long_names_share_nothing():
    names = [f"shop-staging-pr-{number}" for number in range(10, 30)]
    resolution = accepted({path: text for name in names for path, text in instance(name).items()})
    entries = [resolution.record.of(f"{name}@athens") for name in ("app", *names)]
    assert len({each.resources["database"].as_ for each in entries}) == 21
    assert len({each.places["data"] for each in entries}) == 21
    assert len({each.ports["http"] for each in entries}) == 21
    assert {f"{name}@athens.key" for name in names} <= resolution.secrets.keys()


@pytest.mark.parametrize(
    ("changes", "code", "file"),
    [
        (WIKI | instance("wiki"), Code.DEFINED_TWICE, "assignments/athens/wiki.yaml"),
        (WIKI | instance("blog", "wiki", "sparta"), Code.DEFINED_TWICE, "assignments/sparta/blog.yaml"),
        ({"assignments/sparta/blog.yaml": ""}, Code.DEFINED_TWICE, "assignments/sparta/blog.yaml"),
        (instance("blog", "news"), Code.MODULE_UNKNOWN, BLOG),
        (instance("blog", "ap") | instance("news", "ap"), Code.MODULE_UNKNOWN, BLOG),
        (instance("mesh"), Code.SCHEMA, "assignments/athens/mesh.yaml"),
        ({"values/blog.yaml": "mesh: {workers: 3}"}, Code.MODULE_UNKNOWN, "values/blog.yaml"),
        ({"values/app.yaml": "mesh: {web.name: a.example.org}"}, Code.KEY_UNKNOWN, "values/app.yaml"),
        ({BLOG: "module: app\nstopped: 3\n"}, Code.SCHEMA, BLOG),
        ({MODULE: DEFINITION + "seats: 3\n"}, Code.SCHEMA, MODULE),
    ],
)
def test_one_mistake_gives_one_refusal(changes, code, file):
    _, refusals = resolved(instance("blog") | instance("news") | changes)
    assert [(each.code, each.at.file) for each in refusals] == [(code, file)]


def test_lint_reports_a_module_once():
    files = {**BASE, MODULE: DEFINITION.replace("${web:url}", "https://athens/").encode()}
    found = lint(files)
    assert found.refusals or found.warnings
    assert lint({**files, BLOG: b"module: app\n"}) == found


def test_instance_reads_the_values_of_its_module():
    resolution = accepted(instance("blog") | {"values/app.yaml": "mesh: {workers: 7}"})
    assert resolution.bindings["blog@athens", "workers"].fields["value"] == 7


@pytest.mark.parametrize(
    "change", [{MODULE: DEFINITION.replace("app:1.0", "app:1.1")}, {"values/app.yaml": "mesh: {env.A: b}"}]
)
def test_shared_files_affect_the_node_of_an_instance(change):
    files = instance("blog") | {APP: None}
    before, after = accepted(files), accepted(files | change)
    assert "athens" in affected_nodes(digest_inputs(before), digest_inputs(after))
    (shared,) = plan_mesh(before, after).causes
    assert [each.assignment for each in shared.touches] == ["blog@athens"]


def test_data_stays_with_its_module_even_after_removal():
    deployed = accepted(instance("blog")).record
    for record in (deployed, accepted({}, deployed).record):
        assert codes(WIKI | instance("blog", "wiki"), record) == [Code.MODULE_CHANGED]
        assert codes(instance("blog"), record) == []


def test_copied_module_becomes_an_instance_with_its_data():
    copied = accepted(WIKI | instance("wiki", "wiki")).record
    assert not accepted(instance("wiki"), copied).record.orphans


def test_only_the_same_module_can_be_a_renamed_instance():
    deployed = accepted(instance("blog")).record
    assert codes(instance("news"), deployed) == [Code.MOVE_UNSAID]
    assert codes(WIKI | instance("news", "wiki"), deployed) == []


def test_deployed_service_keeps_its_fixed_port():
    fixed = {MODULE: DEFINITION.replace("listens: 3000", "listens: 3000, number: 3000")}
    _, refusals = resolved(fixed | instance("album"), accepted(fixed).record)
    assert [(each.code, each.subject) for each in refusals] == [(Code.PORT_HELD, "album@athens.http")]
