"""`gitmesh help TOPIC` prints the manual, wherever gitmesh is installed."""

import io
import os
import pty
import re
import subprocess
import sys
import tomllib
from zipfile import ZipFile

import pytest
from click import unstyle
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from gitmesh.app.nodes.own_wheel import build_wheel
from gitmesh.assets import ASSETS
from gitmesh.cli.main import cli
from gitmesh.core.model.frozen_text import has_command_for_node
from gitmesh.explain.manual import CITATION, HelpTopic, topics
from gitmesh.report.explain import page
from tests.real import PROJECT

SECTION = "without-open-ports"


def help_(*words):
    return CliRunner().invoke(cli, ["help", *words])


def test_list_has_every_topic():
    assert set(re.findall(r"(?m)^  (\S+)", help_("topics").stdout)) == set(topics())


@pytest.mark.parametrize(
    "words",
    [f"tls {SECTION}", "tls Without open ports", f"tls#{SECTION}", f"docs/how-to/tls.md#{SECTION}"],
)
def test_section_is_a_part_of_its_page(words):
    done, whole = help_(*words.split()), help_("tls").stdout
    assert done.exit_code == 0 and done.stdout == topics()["tls"].read(SECTION)
    assert done.stdout in whole and len(re.findall("(?m)^## ", done.stdout)) == 1


def test_links_become_citations_and_code_stays(monkeypatch):
    code = "`[a](tls.md)`\n\n```sh\n# comment\n[b](tls.md)\n```\n"
    links = "[c\nd](upgrade.md#e) [f](#g) [H](#h) [i](../development/rules.md) [j](https://example.org/k.md)"
    monkeypatch.setattr(HelpTopic, "_source", lambda _: f"# A\n<!-- note -->\n{links}\n### B\n{code}## C\n")
    topic = topics()["tls"]
    assert CITATION.findall(topic.read()) == [("upgrade-guide", "e"), ("tls", "g")]
    assert re.findall(r"\]\((.*?)\)", topic.read()) == ["https://example.org/k.md", "tls.md", "tls.md"]
    assert list(topic.sections()) == ["a", "b", "c"] and topic.read("b") == f"### B\n{code}"


def test_no_page_keeps_a_link_to_a_file():
    assert [
        name for name, each in topics().items() if re.search(r"\]\((?!http)\S*(\.md|#)", each.read())
    ] == []


def test_command_wins_and_points_to_its_guide():
    done = help_("upgrade")
    assert done.stdout == CliRunner().invoke(cli, ["upgrade", "--help"]).stdout
    assert CITATION.findall(done.stderr) == [("upgrade-guide", "")]
    assert help_("upgrade-guide").stdout == help_("docs/how-to/upgrade.md").stdout != ""


@pytest.mark.parametrize(
    ("words", "suggestion"),
    [("firewal", "firewall"), ("topic", "topics"), ("tls without-ports", SECTION), ("docs/../LICENSE", None)],
)
def test_typo_is_a_usage_error_with_a_suggestion(words, suggestion):
    done = help_(*words.split())
    assert (done.exit_code, done.stdout) == (2, "")
    assert suggestion is None or f"`{suggestion}`" in done.stderr


@pytest.mark.parametrize(
    ("words", "first"),
    [
        ("zero downtime", "canary-rollout zero-downtime-releases"),
        ("Zero-Downtime", "canary-rollout zero-downtime-releases"),
        ("how to install security update", "upgrade-guide install-security-updates"),
        ("cron", "configure-service run-scheduled-jobs-cron"),
        ("firewall rules for a node", "firewall rules-for-a-nodes-own-firewall"),
    ],
)
def test_other_words_search_the_manual(words, first):
    done = help_(*words.split())
    found = re.findall(r"(?m)^  gitmesh help (.*)", done.stdout)
    assert (done.exit_code, found[0]) == (0, first)
    assert all(help_(*each.split()).stdout.startswith("#") for each in found)


@pytest.mark.parametrize("words", ["zero xylophones", "the", "(*"])
def test_search_without_a_result_is_a_usage_error(words):
    done = help_(*words.split())
    assert (done.exit_code, done.stdout) == (2, "")


@pytest.mark.parametrize(
    ("words", "first"),
    [
        ("container keeps crashing", "troubleshooting a-service-crashes-or-cannot-connect"),
        ("502 bad gateway", "troubleshooting a-site-is-down-or-slow"),
        ("my app cannot connect to its xylophone", "troubleshooting a-service-crashes-or-cannot-connect"),
        ("forgot admin password", "single-sign-on recover-the-administrators-account"),
    ],
)
def test_search_falls_back_to_partial_matches(words, first):
    done = help_(*words.split())
    found = re.findall(r"(?m)^  gitmesh help (.*)", done.stderr)
    assert (done.exit_code, found[0]) == (2, first) and "partial matches" in done.stderr
    assert all(help_(*each.split()).stdout.startswith("#") for each in found)


def test_search_says_that_it_found_nothing():
    done = help_("xylophone", "quartet")
    assert done.exit_code == 2 and "found nothing for `xylophone quartet`" in done.stderr


def test_changelog_is_a_topic_that_cites_the_manual():
    text = help_("changelog").stdout
    assert text.startswith("# Changelog") and ("upgrade-guide", "") in CITATION.findall(text)


@pytest.mark.parametrize(
    ("typed", "start", "expected"),
    [
        ([], "upgrade", {"upgrade", "upgrade-guide", "upgrade-database"}),
        (["tls"], "without-o", {SECTION}),
        (["node"], "ren", {"rename"}),
        (["tls", SECTION], "", set()),
        (["nothing"], "", set()),
    ],
)
def test_completion(typed, start, expected):
    offered = ShellComplete(cli, {}, "gitmesh", "").get_completions(["help", *typed], start)
    assert {each.value for each in offered} == expected


def test_wide_table_loses_no_text():
    name, shown = "a-very-long-name-" * 2, io.StringIO()
    page.show(f"| A | B | C |\n|---|---|---|\n| {name}1 | {name}2 | `x \\| y` |\n", shown, columns=60)
    assert all(each in shown.getvalue() for each in (f"{name}1", f"{name}2", "x | y"))


@pytest.mark.parametrize("margin", ["", "    "])
def test_long_command_stays_on_one_line(margin):
    command, shown = "gitmesh" + " word" * 30, io.StringIO()
    block = f"{margin}```sh\n{margin}{command}\n{margin}```"
    page.show(f"1. Run:\n\n{block}\n\n{margin}Then `wait`.\n", shown, columns=40)
    text = unstyle(shown.getvalue())
    assert f" {command}\n" in text and "`" not in text


def test_here_document_can_be_pasted():
    script, shown = "cat <<END\ntext\nEND\n", io.StringIO()
    page.show(f"```sh\n{script}```\n", shown, columns=40)
    assert unstyle(shown.getvalue()) == script


def test_citation_is_not_a_command_for_a_node():
    assert not has_command_for_node("see `gitmesh help recover-vault`", "vault")


@pytest.mark.integration
@pytest.mark.parametrize(("rows", "is_paged"), [(10, True), (5000, False)])
def test_terminal_gets_a_pager_for_a_long_page(tmp_path, rows, is_paged):
    pager = tmp_path / "pager"
    pager.write_text(f"#!/bin/sh\ncat > {tmp_path}/paged\n")
    pager.chmod(0o755)
    environment = {"PATH": os.environ["PATH"], "PAGER": str(pager), "LINES": str(rows), "TERM": "xterm"}
    ours, terminal = pty.openpty()
    command = [sys.executable, "-m", "gitmesh", "help", "tls", SECTION]
    with open(ours), open(terminal):  # noqa: PTH123 - these are descriptors
        subprocess.run(command, stdin=terminal, stdout=terminal, env=environment, check=True, timeout=60)
    assert (tmp_path / "paged").exists() is is_paged


def test_released_wheel_has_the_same_assets_as_the_wheel_for_nodes():
    targets = tomllib.loads((PROJECT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]
    assert targets["wheel"]["force-include"] == {each: f"gitmesh/_assets/{each}" for each in ASSETS}


@pytest.mark.integration
def test_nodes_get_the_manual(tmp_path):
    ZipFile(io.BytesIO(build_wheel())).extractall(tmp_path)
    command = [sys.executable, "-m", "gitmesh", "help", "tls"]
    copy = tmp_path / "gitmesh/_assets/docs/how-to/tls.md"
    copy.write_text(copy.read_text() + "\nThe node's copy\n")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == topics()["tls"].read() + "\nThe node's copy\n", done.stderr
