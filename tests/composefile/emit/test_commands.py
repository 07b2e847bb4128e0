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
def test_string_command_is_split_as_in_compose(tmp_path):
    require(PROGRAM, "no docker-compose (conda-forge has it)")
    services = {f"s{number}": {"image": "a", "command": each} for number, each in enumerate(TEXTS)}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    parts = load([tmp_path / "compose.yaml"]).services
    assert {name: [each.text for each in part.map["command"].items] for name, part in parts.items()} == {
        name: each["command"] for name, each in official_services(tmp_path, ["compose.yaml"]).items()
    }


def test_arguments_dropped_by_compose_are_reported(tmp_path):
    done = draft_compose(tmp_path, "services: {app: {image: a, command: up && finish}}")
    assert "`sh -c`" in ledger_messages(done, Disposition.LEFT)[""]


@pytest.mark.parametrize("login", ["app:tulip-seven", "app"])
def test_user_named_like_a_service_adds_no_dependency(tmp_path, login):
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
def test_added_shell_needs_review(tmp_path, key, is_asked):
    done = draft_compose(tmp_path, f"services: {{app: {{image: a, {key}}}}}")
    assert (
        any(each.topic is Topic.NEEDS_SHELL for each in done.ledger.with_outcome(Disposition.ASKS))
        is is_asked
    )


@pytest.mark.parametrize(
    ("outer", "inner", "placed"), [(".", "./dags", "dags"), ("./data", "./data/up", "data")]
)
def test_suggested_placements_are_compatible(tmp_path, outer, inner, placed):
    (tmp_path / inner).mkdir(parents=True)
    (tmp_path / inner / "kept").write_bytes(b"\0")
    done = draft_compose(
        tmp_path, f"services: {{app: {{image: a, volumes: ['{outer}:/one', '{inner}:/two']}}}}"
    )
    offered = (each.command or "" for each in done.ledger.with_outcome(Disposition.ASKS))
    place = dict(each.removeprefix("--place ").split("=") for each in offered if each.startswith("--place"))
    assert list(place) == [placed]
    assert not refusals_for(done, place=place, values={"web.name": "app.example.org"})
