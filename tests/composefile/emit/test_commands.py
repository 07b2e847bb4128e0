"""Services keep their arguments, entrypoints and start order."""

from __future__ import annotations

import json

import pytest

from gitmesh.composefile.common.ledger import Disposition, Topic
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import draft_compose, ledger_messages, refusals_for
from tests.composefile.official_parser import PROGRAM, official_services
from tests.real import require

TEXTS = [
    "up && finish", "a; b", "a 2>&1", "a b2>x", "a|b", "a <x", 'a "b;c" d\\;e', "a $$(b; c) d", "a `b; c` d",
    'a "b\\nc" d\\te', "a \"x\\\"y\" 'p\\q'", 'a "" b', "a \\\n b", 'sh -c "echo \\$$b \'c\\.d\'"',
    "a\\ b'c d'e",
]  # fmt: skip


@pytest.mark.real
def test_a_command_in_one_text_has_the_words_that_compose_gives_it(tmp_path):
    require(PROGRAM, "no docker-compose (conda-forge has it)")
    services = {f"s{number}": {"image": "a", "command": each} for number, each in enumerate(TEXTS)}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    parts = load([tmp_path / "compose.yaml"]).services
    assert {name: [each.text for each in part.map["command"].items] for name, part in parts.items()} == {
        name: each["command"] for name, each in official_services(tmp_path, ["compose.yaml"]).items()
    }


def test_what_compose_does_not_pass_on_is_named(tmp_path):
    done = draft_compose(tmp_path, "services: {app: {image: a, command: up && finish}}")
    assert "`sh -c`" in ledger_messages(done, Disposition.LEFT)[""]


@pytest.mark.parametrize("login", ["app:tulip-seven", "app"])
def test_a_user_who_is_called_as_a_service_is_no_reason_to_wait_for_that(tmp_path, login):
    variables = f"environment: {{DSN: 'postgres://{login}@db.example.net/app'}}"
    done = draft_compose(
        tmp_path,
        f"""services:
  app: {{image: a, restart: always, ports: ['80:80'], depends_on: [migrate], {variables}}}
  migrate: {{image: a, command: migrate, {variables}}}
""",
    )
    assert "after" not in done.module["jobs"]["migrate"]
    assert not ledger_messages(done, Disposition.LEFT)


@pytest.mark.parametrize(
    ("key", "is_asked"),
    [
        ("entrypoint: [serve, --masterkey, tulip-seven]", True),
        ("healthcheck: {test: [CMD, ping, --password, tulip-seven]}", True),
        ("entrypoint: [sh, -c, 'serve --masterkey tulip-seven']", False),
    ],
)
def test_a_shell_that_only_the_module_needs_is_asked_about(tmp_path, key, is_asked):
    done = draft_compose(tmp_path, f"services: {{app: {{image: a, {key}}}}}")
    assert (
        any(each.topic is Topic.NEEDS_SHELL for each in done.ledger.with_outcome(Disposition.ASKS))
        is is_asked
    )


@pytest.mark.parametrize(
    ("outer", "inner", "placed"), [(".", "./dags", "dags"), ("./data", "./data/up", "data")]
)
def test_the_places_that_are_offered_can_be_taken_together(tmp_path, outer, inner, placed):
    (tmp_path / inner).mkdir(parents=True)
    (tmp_path / inner / "kept").write_bytes(b"\0")
    done = draft_compose(
        tmp_path, f"services: {{app: {{image: a, volumes: ['{outer}:/one', '{inner}:/two']}}}}"
    )
    offered = (each.command or "" for each in done.ledger.with_outcome(Disposition.ASKS))
    place = dict(each.removeprefix("--place ").split("=") for each in offered if each.startswith("--place"))
    assert list(place) == [placed]
    assert not refusals_for(done, place=place, values={"web.name": "app.example.org"})
