"""A plan shows values and line differences, but no credential that someone wrote into the repository."""

import json

import pytest
from msgspec.json import encode

from benchmarks.synthetic import mesh_files
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.report.plans.plan import as_json, as_review, as_text, as_tree, outline
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.core.plan.edited_mesh import APP, ASSIGNMENT, MESH, merged, plan_between, resolved

WORD = "sunshine"
"""A password that only its context gives away."""
TOKEN = "q7Zk2vXw9Lp4Rt8Ys1Nb"
TEXTS = [
    f"postgres://app:{WORD}@db.example.org/app",
    f"redis://:{WORD}@cache:6379",
    f"https://api.example.org/v1?user=a&password={WORD}",
    f"https://hooks.slack.com/services/T0/B0/{WORD}",
    f"Server=db;User Id=app;Password={WORD};",
    f"serve --password={WORD}",
    f"serve --api-token {WORD} --quiet",
    f"mysql -uroot -p{WORD} app",
    f"curl -u admin:{WORD} https://example.org",
    f"curl -H 'Authorization: Bearer {WORD}' https://example.org",
    f"export DB_PASSWORD={WORD}",
    f"echo $${{DB_PASSWORD:-{WORD}}}",
    f'{{"client_secret": "{WORD}"}}',
    f"smtp_password: {WORD}",
    f"machine git.example.org login app password {WORD}",
    f"ldapsearch -D cn=admin -w {WORD} -b dc=org",
    f"postgres://app:p@ss/{WORD}#9@db/app",
    f"requirepass {WORD}",
    f"CREATE USER app PASSWORD '{WORD}'",
    f"licence {TOKEN}",
    f"{'x' * 990} redis://:{WORD}{'y' * 20}@cache",
]
BLOCKS = [
    f"-----BEGIN PRIVATE KEY-----\n{WORD}\n-----END PRIVATE KEY-----",
    f"password: |\n  {WORD}\nport: 1",
]


def container(**settings):
    return {APP: {"containers": {"app": settings}}}


def file(text, path="/etc/app"):
    return container(files={path: {"text": text}})


def every_format(plan):
    texts = as_text(plan, ""), as_tree(plan, "", 2000), as_markdown(plan, ""), as_review(plan)
    return "\n".join([*texts, json.dumps(as_json(plan, None, None, ""))])


def assert_hidden(edit):
    added, kept = plan_between({}, edit), plan_between(edit, container(command=["other"]), file("other"))
    assert added.differences
    for output in map(every_format, (added, kept)):
        assert WORD not in output and TOKEN not in output


@pytest.mark.rule("C10")
@pytest.mark.parametrize("text", TEXTS, ids=lambda text: text[:30])
def test_credential_in_a_text_is_hidden_wherever_it_is_written(text):
    assert_hidden({ASSIGNMENT: {"values": {"title": text, "env.NOTE": text}}})
    assert_hidden(container(command=["sh", "-c", text]))
    assert_hidden(file(f"first\n{text}\nlast\n"))
    assert_hidden({APP: {"jobs": {"trim": {"at": "daily", "host": ["sh", "-c", text]}}}})


@pytest.mark.rule("C10")
@pytest.mark.parametrize(
    "edit",
    [
        *map(file, BLOCKS),
        file(WORD, "/etc/app/password"),
        container(env={"ADMIN_PASSWORD": WORD}),
        container(env={"ADMIN_PASSWORD": f"${WORD}"}),
        container(env={"BASIC_AUTH": f"admin:{WORD}"}),
        container(env={"NEO4J_AUTH": f"neo4j/{WORD}"}),
        container(env={"SFTP_USERS": f"ada:{WORD}:1001"}),
        container(env={"TOKEN_FILE": {"file": WORD}}),
        container(command=["serve", "--password", WORD]),
        container(files={"/etc/more": {"json": {"db": {"password": WORD}}}}),
        {"mesh.yaml": {"notify": f"https://ntfy.example.org/{WORD}"}},
        {
            APP: {
                "requires": {"db-password": {"operator": {"type": "string"}, "default": WORD}},
                "containers": {"app": {"command": ["-x${db-password:value}"]}},
            }
        },
    ],
)
def test_value_with_the_name_of_a_credential_is_hidden(edit):
    assert_hidden(edit)


@pytest.mark.parametrize(
    "text",
    [
        "https://example.org/docs?page=2",
        "serve --workers 4 --password-file /run/secrets/password",
        "reverse_proxy app:3000",
        "https://example.org:8443/@team",
        "serve --user 1000:1000",
        'psql --password "$PASSWORD"',
    ],
)
def test_ordinary_text_is_shown(text):
    (difference,) = as_json(plan_between({}, {ASSIGNMENT: {"values": {"env.NOTE": text}}}), None, None, "")[
        "differences"
    ]
    assert (difference["key"], difference["old"], difference["new"]) == ("env NOTE", None, text)


def test_pin_is_hidden_in_the_released_values():
    plan = plan_between(container(env={"DB_PASS": "1234"}), container(env={"DB_PASS": "5678"}))
    assert plan.values and "5678" not in every_format(plan)


def test_file_shows_changed_lines_even_if_only_a_password_changes():
    lines = [f"line {number}" for number in range(20)]
    old, new = ("\n".join([*lines, f"password = {each}", *lines]) for each in (WORD, "moonlight"))
    (difference,) = as_json(plan_between(file(old), file(new)), None, None, "")["differences"]
    changed = ["- password = ********", "+ password = ********"]
    assert difference["lines"] == ["  line 18", "  line 19", *changed, "  line 0", "  line 1"]


def test_outline_without_free_text_keeps_numbers_and_names():
    values = {"title": "Diary", "env.WORKERS": 4711, "env.NOTE": "private"}
    job = {APP: {"jobs": {"trim": {"at": "daily", "host": ["fstrim"]}}}}
    plan = plan_between({}, {ASSIGNMENT: {"values": values}, "mesh.yaml": {"domain": "example.net"}}, job)
    full, limited = (encode(outline(plan, free_text=each)).decode() for each in (True, False))
    for word in ("Diary", "private", "fstrim"):
        assert word in full and word not in limited
    assert "4711" in limited and "example.net" in limited


def test_new_service_shows_the_operators_variables_and_limits_above_the_details():
    values = {"env.WORKERS": 4711, "app.limits.memory": "768m"}
    old = resolved(merged(MESH, {ASSIGNMENT: None}), EMPTY)
    new = resolved(merged(MESH, {ASSIGNMENT: {"values": values}}), old.record)
    above, _, details = as_markdown(plan_mesh(old, new), "").partition("<details>")
    assert "4711" in above and "768m" in above
    assert "KEY_FILE" in details and "KEY_FILE" not in above


@pytest.mark.rule("C10")
@pytest.mark.parametrize("password", [f'{WORD}"\\x', f"{WORD} it's", f"{WORD}/+@"])
def test_password_stays_hidden_where_the_module_escapes_it(password):
    uses = {
        "command": ["-x ${db-password:value}"],
        "files": {"/etc/more": {"json": {"x": "${db-password:value}"}}},
    }
    requires = {"db-password": {"operator": {"type": "string"}, "default": password}}
    assert_hidden({APP: {"requires": requires, "containers": {"app": uses}}})


def test_text_from_the_repository_stays_inside_code():
    text = "`` @team <img src=x> [a](b)"
    above = as_markdown(plan_between({}, {ASSIGNMENT: {"values": {"title": text}}}), "").partition(
        "<details>"
    )[0]
    assert above.count(text) == above.count(f"``` {text} ```") == 1


@pytest.mark.system
def test_comment_about_a_thousand_nodes_fits_and_states_each_risk_once():
    files = dict(mesh_files(1000, assignments=1, modules=80))
    edited = {}
    for path, blob in files.items():
        if path.startswith("modules/app"):
            edited[path] = blob.replace(b"\n    publish:", b"\n    privileged: true\n    publish:")
        else:
            edited[path] = blob.replace(b".example.org", b".example.net")
    old = resolve(load(files)[0], EMPTY)
    plan = plan_mesh(old, resolve(load(edited)[0], old.record, validate=False))
    assert len(plan.risks) > 1900
    for verbose in (False, True):
        comment = as_markdown(plan, "", verbose=verbose)
        above, _, details = comment.partition("<details>")
        assert len(comment) < 65_000 and details.endswith("</details>\n")
        assert above.count("privileged, with") == 1 and "gitmesh plan --verbose" in above


def test_short_change_of_a_file_is_shown_inside_a_block_that_it_cannot_close():
    plan = plan_between(file("one\ntwo\n"), file("one\n```\n@team\n"))
    above = as_markdown(plan, "").partition("<details>")[0].splitlines()
    start = above.index("    ````diff")
    assert above[start:].index("    + @team") < above[start:].index("    ````")


def test_summary_names_the_secret_whose_rotation_restarts_a_service():
    plan = plan_between({}, {"rotations.yaml": {"app@athens.database": 1}})
    assert {each.id: each.rotated for each in plan.services}["app@athens"] == ("app@athens.database",)


def test_changed_lines_never_displace_the_summary_of_a_service():
    text = f"{'word ' * 30}\n" * 15
    plan = plan_between({}, container(files={f"/etc/{number}": {"text": text} for number in range(8)}))
    above = as_markdown(plan, "").partition("<details>")[0]
    assert "app@athens" in above and "/etc/7" in above


def file_difference(before, after):
    plan = plan_between(*(container(files={"/etc/new": each}) if each else {} for each in (before, after)))
    differences = as_json(plan, None, None, "")["differences"]
    return next(each for each in differences if each["key"] == "file /etc/new")


@pytest.mark.parametrize(("content", "count"), [({"text": "one\n"}, 1), ({"json": {"a": 1}}, 3)])
def test_owner_and_mode_are_shown_but_are_no_line_of_the_file(content, count):
    header, *lines = file_difference(None, content)["lines"]
    assert "0444" in header and [each[0] for each in (header, *lines)] == [" ", *"+" * count]
    changed = file_difference(content, content | {"mode": "0555"})
    assert "0444" in changed["old"] and "0555" in changed["new"]


def test_new_mode_is_shown_beside_changed_lines():
    header = file_difference({"text": "one\n"}, {"text": "two\n", "mode": "0555"})["lines"][0]
    assert "0444" in header and "0555" in header


def test_a_review_omits_the_registrys_lists_of_images():
    plan = plan_between(*(file(f"first\n{each}\n", "/opt/mesh/deployed") for each in ("older", "newer")))
    assert "newer" in as_text(plan, "") and "newer" not in as_review(plan)


def test_a_review_names_a_changed_file_whose_lines_the_full_plan_shows():
    plan = plan_between({}, file("first\nsecond line\n"))
    assert "second line" in as_text(plan, "")
    assert "second line" not in as_review(plan) and "/etc/app" in as_review(plan)


def test_a_review_lists_every_secret_but_not_their_steps():
    names = [f"key-{number}" for number in range(10, 20)]
    secrets = {name: {"module": "secret"} for name in names}
    files = {f"/run/{name}": {"text": f"${{{name}:value}}"} for name in names}
    plan = plan_between({}, {APP: {"requires": secrets}}, container(files=files))
    review, last = as_review(plan), f"wait app@athens.{names[-1]}"
    assert all(each in review for each in files)
    assert last in as_text(plan, "") and last not in review
