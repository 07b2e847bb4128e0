"""The brief plan says each fact once, and hides no change that another line does not explain."""

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.report.plans.brief import with_decisive_values
from gitmesh.report.plans.plan import as_review, as_text
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.core.plan.edited_mesh import APP, ASSIGNMENT, MESH, merged, plan_between, resolved, with_route

pytestmark = pytest.mark.rule("G2")
MOVED_HOST = {"provides": {"store": {"serves": {"host": "db.example.org"}}}}
RETITLE = {ASSIGNMENT: {"values": {"title": "Diary"}}}


def app(**settings):
    return {APP: {"containers": {"app": settings}}}


def shown_keys(plan):
    return {each.key for each in with_decisive_values(plan).differences}


def added(edit):
    after = merged(MESH, edit)
    old = resolved(merged(after, {ASSIGNMENT: None}), EMPTY)
    return plan_mesh(old, resolved(after, old.record))


def test_one_setting_takes_three_lines():
    plan = plan_between(app(env={"BANNER": "Welcome to ${title:value}"}), RETITLE)
    assert shown_keys(plan) == {"title"}
    assert len(as_review(plan).splitlines()) == 3
    assert as_markdown(plan, "").partition("<details>")[0].count("Diary") == 1
    assert all(each in as_text(plan, "", verbose=True) for each in ("env TITLE", "env BANNER", "recreate"))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (app(env={"OWN": "Notes"}), app(env={"OWN": "Diary"})),
        (app(env={"OWN": "Notes"}), app(env={"OWN": "${title:value}"})),
        ({ASSIGNMENT: {"values": {"env.OWN": "Notes"}}}, {ASSIGNMENT: {"values": {"env.OWN": "Diary"}}}),
        (app(env={"OWN": "${title:value} ${database:host}"}), {"modules/server/module.yaml": MOVED_HOST}),
    ],
    ids=["same values", "new definition", "set by the operator", "second cause"],
)
def test_variable_stays_visible_unless_the_setting_explains_it(before, after):
    assert {"title", "env OWN"} <= shown_keys(plan_between(before, after, RETITLE))


def test_new_service_has_its_address_images_providers_and_chosen_values():
    values = {"env.WORKERS": 4, "env.RELAY": {"secret": "relay"}}
    plan = added(with_route(values))
    providers = {f"provider of {each}" for each in ("database", "web")}
    chosen = {"uses", "env WORKERS", "env-file RELAY"}
    assert shown_keys(plan) == {"image", "database.connections", *providers, *chosen}
    assert "https://app.example.org (public)" in as_review(plan)
    assert {"title", "port 3000/tcp"} <= shown_keys(added(RETITLE))


def test_removal_names_the_kept_data_but_not_its_permission():
    plan = plan_between({}, {ASSIGNMENT: None, "mesh.yaml": {"allow": {"drop": ["athens"]}}})
    assert plan.differences and not shown_keys(plan)
    assert plan.kept and all(each.subject in as_review(plan) for each in plan.kept)


def test_rotation_is_stated_once_even_without_a_restart():
    plan = plan_between({ASSIGNMENT: {"stopped": True}}, {"rotations.yaml": {"app@athens.key": 1}})
    assert as_review(plan).count("app@athens.key") == 1


def test_edited_file_is_named_with_its_new_mode():
    files = ({"text": "one\n"}, {"text": "second\n", "mode": "0555"})
    review = as_review(plan_between(*(app(files={"/etc/app": each}) for each in files)))
    assert "/etc/app" in review and "0555" in review and "second" not in review


def visible_texts(plan):
    """Return the default output, and the part of the comment that is not folded."""
    return as_review(plan), as_markdown(plan, "").partition("<details>")[0]


def copies(count):
    """Return further nodes that each run the application."""
    edit = {"mesh.yaml": {"rollout": None}}
    for index, letter in enumerate("abcdefghijklmnop"[:count]):
        keys = {"sign": f"ed25519:{letter}{'A' * 42}=", "seal": f"x25519:{letter}{'A' * 41}E=", "epoch": 1}
        edit[f"nodes/n{index}.yaml"] = {"address": f"10.7.0.{20 + index}", "keys": keys}
        edit[f"assignments/n{index}/app.yaml"] = {}
    return edit


def test_only_services_with_the_same_values_share_an_entry():
    modes = ["careful"] * 5 + ["reckless"]
    edit = {f"assignments/n{i}/app.yaml": {"values": {"env.MODE": each}} for i, each in enumerate(modes)}
    for text in visible_texts(plan_between(copies(6), edit)):
        assert (text.count("careful"), text.count("reckless")) == (1, 1)


def test_comment_shows_each_of_a_dozen_values():
    plan = plan_between({}, {ASSIGNMENT: {"values": {f"env.V{i}": f"value-{i}." for i in range(12)}}})
    assert all(f"value-{i}." in text for i in range(12) for text in visible_texts(plan))


def test_folded_part_has_the_contents_of_files_in_a_large_mesh():
    before, after = (app(files={"/etc/app": {"text": f"{word}\n" * 20}}) for word in ("former", "latter"))
    plan = plan_between(merged(copies(12), before), after)
    assert "latter" in as_markdown(plan, "").partition("<details>")[2]


@pytest.mark.parametrize(
    ("edit", "fact"),
    [
        ({"mesh.yaml": {"allow": {"drop": ["athens"]}}}, "athens"),
        ({ASSIGNMENT: None, "mesh.yaml": {"allow": {"drop": ["athens", "thebes"]}}}, "thebes"),
        ({"handed/backup-storage.yaml": {"value": "ENC[z]", "sops": {"mac": "ENC[q]"}}}, "backup-storage"),
    ],
    ids=["permission alone", "further permission", "the mesh's own secret"],
)
def test_decisive_fact_outside_a_service_is_visible(edit, fact):
    assert all(fact in each for each in visible_texts(plan_between({}, edit)))


def test_new_service_with_a_site_shows_its_other_port():
    ssh = {"requires": {"ssh": {"host": "port", "listens": 22}}, **app(publish=["http", "ssh"])[APP]}
    assert "port 22/tcp" in shown_keys(added(merged(with_route({}), {APP: ssh})))


def test_new_user_is_stated_once():
    assert shown_keys(plan_between({}, app(user="5:5"))) & {"user", "reads-as"} == {"user"}


@pytest.mark.parametrize(("key", "before"), [("env.API_KEY", None), ("env.RELAY", "plain")])
def test_secret_variable_names_its_secret_and_no_internal_id(key, before):
    old, new = ({ASSIGNMENT: {"values": {key: each}}} for each in (before, {"secret": "relay"}))
    for text in visible_texts(plan_between(old if before else {}, new)):
        assert "→ the secret relay" in text.replace("`", "")
        assert "${" not in text and "supplied value" not in text
