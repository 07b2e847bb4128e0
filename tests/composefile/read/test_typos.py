"""Typos in a Compose file get a specific message."""

from __future__ import annotations

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import draft_compose


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        ("volumes: ['C:\\Users\\me\\data:/data']", "Windows paths"),
        ("volumes: ['C:/Users/me/data:/data:ro']", "Windows paths"),
        ("ports: [“80:80”]", "curly quotes"),
    ],
)
def test_typo_is_reported_by_name(tmp_path, lines, told):
    done = draft_compose(tmp_path, f"services:\n  a:\n    image: a/b:1\n    {lines}\n")
    assert any(told in each.message for each in done.ledger.with_outcome(Disposition.LEFT))


def test_a_profile_that_no_service_has_is_named(tmp_path):
    (tmp_path / "c.yaml").write_text("services: {a: {image: a/b:1, profiles: [tools]}}")
    assert not load([tmp_path / "c.yaml"], ["tools"]).problems
    assert "`nope`" in load([tmp_path / "c.yaml"], ["tools", "nope"]).problems[0].message


@pytest.mark.parametrize("item", ["APP_KEY-${KEY}", "APP_KEY${KEY}", "APP_KEY-Tulip4Ever9x", "${KEY}"])
def test_a_variable_without_its_equals_sign_is_left_out_with_its_value(tmp_path, item):
    (tmp_path / ".env").write_text("KEY=Tulip4Ever9x\n")
    done = draft_compose(
        tmp_path, f"services:\n  a:\n    image: a/b:1\n    environment: [A=b, C, '{item}']\n"
    )
    assert not done.leaked_secret_at and "tulip" not in repr(done).lower()
    assert [each.at.line for each in done.ledger.with_outcome(Disposition.LEFT)] == [4]
    assert done.module["containers"]["a"]["env"]["A"] == "b"


def test_leaked_secret_is_reported_by_line(tmp_path):
    lines = "    environment:\n      PASSWORD: Tulip4Ever9x\n      A-Tulip4Ever9x: b\n"
    assert draft_compose(tmp_path, f"services:\n  a:\n    image: a/b:1\n{lines}").leaked_secret_at.endswith(
        ":5"
    )


@pytest.mark.parametrize(
    ("keys", "answer"),
    [
        ("environment: [A=1, B: 2]", "list items as `NAME=value`"),
        ("environment: [A=1], volumes: [./data: /data]", "remove the space after `:`"),
        ("environment: [A=1], volumes: [./data/data]", "`./folder:/path`"),
    ],
)
def test_mistyped_item_is_left_out_with_a_correction(tmp_path, keys, answer):
    done = draft_compose(tmp_path, f"services: {{web: {{image: a/b:1, {keys}}}}}")
    (left,) = done.ledger.with_outcome(Disposition.LEFT)
    assert answer in left.message and done.module["containers"]["web"]["env"] == {"A": "1"}


@pytest.mark.parametrize("dash", ["-", "\u2013"])
@pytest.mark.parametrize(("key", "items"), [("volumes", ("./a:/a", "/b")), ("environment", ("A=1", "B=2"))])
def test_an_item_that_is_indented_too_far_is_no_part_of_the_one_above(tmp_path, key, items, dash):
    lines = f"    {key}:\n      - {items[0]}\n        {dash} {items[1]}\n"
    done = draft_compose(tmp_path, f"services:\n  a:\n    image: a/b:1\n{lines}")
    (left,) = done.ledger.with_outcome(Disposition.LEFT)
    assert left.at.line == 6 and "indented further than line 5" in left.message
    assert not done.module["containers"]["a"].keys() & {"env", "mounts"}


@pytest.mark.parametrize("end", [",", "#my data", ";ro", " ro", " ./b:/b", " /b", ":readonly"])
def test_a_mount_whose_path_runs_on_is_left_out(tmp_path, end):
    done = draft_compose(
        tmp_path, f"services: {{a: {{image: a/b:1, volumes: ['./a:/a{end}', './c:/c - d e:z']}}}}"
    )
    (left,) = done.ledger.with_outcome(Disposition.LEFT)
    assert "extra text follows" in left.message
    assert list(done.module["containers"]["a"]["mounts"]) == ["/c - d e"]


@pytest.mark.parametrize("name", ["TZ", "SITE"])
def test_a_variable_without_its_dash_is_asked_about(tmp_path, name):
    lines = f"    environment:\n      - {name}=UTC\n        DEBUG=1\n"
    done = draft_compose(tmp_path, f"services:\n  a:\n    image: a/b:1\n{lines}")
    assert any("a missing `-`" in each.message for each in done.ledger.with_outcome(Disposition.ASKS))


def test_typographic_dash_is_reported(tmp_path):
    lines = "    volumes:\n      - ./a:/a\n      \u2013 ./b:/b\n"
    (left,) = draft_compose(tmp_path, f"services:\n  a:\n    image: a/b:1\n{lines}").ledger.with_outcome(
        Disposition.LEFT
    )
    assert left.at.line == 6 and "must start with `-`" in left.message
