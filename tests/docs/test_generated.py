"""The generated reference is current and complete, and the site preserves pages and broken links."""

import re
from difflib import unified_diff

import click
import pytest

from gitmesh.cli.main import cli
from gitmesh.repo.yaml import validate
from tests.repo.yaml.test_schemas import walk
from tools import docs_site
from tools.reference import FOLDER, PAGES, render


@pytest.mark.parametrize("name", PAGES)
def test_page_is_up_to_date(name: str) -> None:
    stored, current = (FOLDER / name).read_text("utf-8"), render(name)
    if diff := "".join(unified_diff(stored.splitlines(True), current.splitlines(True), n=1)):
        pytest.fail(f"docs/reference/{name} is stale.\nRun: .venv/bin/python -m tools.reference\n{diff}")


def test_every_command_and_subcommand_has_a_section() -> None:
    page = render("cli.md")
    for name, command in (
        click.Context(cli, **cli.context_settings).to_info_dict()["command"]["commands"].items()
    ):
        for path in [name, *(f"{name} {each}" for each in command.get("commands", ()))]:
            assert f"\n### gitmesh {path}\n" in page


def test_command_reference_does_not_depend_on_the_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "50")
    narrow = render("cli.md")
    monkeypatch.setenv("COLUMNS", "200")
    assert render("cli.md") == narrow


def test_every_described_key_is_in_the_configuration_reference() -> None:
    page = render("configuration.md")
    descriptions = [
        value["description"]
        for kind in validate.KINDS
        for part in walk(validate.schema(kind))
        if isinstance(part, dict)
        for value in part.get("properties", {}).values()
        if isinstance(value, dict) and "description" in value
    ]
    assert descriptions
    assert [each for each in descriptions if " ".join(each.split()) not in page] == []


def test_shared_key_is_described_once_and_linked_from_its_other_sections() -> None:
    page = render("configuration.md")
    assert page.count("The requirement's previous name.") == 1
    volume = page.partition("### Volume requirement")[2].partition("###")[0]
    assert "**`was`**: see [Module requirement](#module-requirement)" in volume


def test_configuration_reference_has_no_table_to_scroll_on_a_phone() -> None:
    assert not re.search(r"(?m)^\|", render("configuration.md"))


def test_navigation_follows_the_headings_of_the_index() -> None:
    index = "- See [a](a.md)\n## Guides\n### Deploy\n- [B](b.md)\n## Reference\n- [A](a.md)"
    assert docs_site.read_navigation(index) == [
        {"Home": "README.md"},
        {"Guides": [{"Deploy": [{"B": "b.md"}]}]},
        {"Reference": [{"A": "a.md"}]},
    ]


def test_navigation_includes_every_page() -> None:
    """Decision records are one level deeper, and have their own index."""
    docs = FOLDER.parent
    navigation = str(docs_site.read_navigation((docs / "README.md").read_text()))
    pages = [page.relative_to(docs).as_posix() for page in docs.glob("*/*.md")]
    assert [page for page in pages if page not in navigation] == []


def test_site_has_the_changelog_and_its_links_resolve() -> None:
    docs = FOLDER.parent
    index = docs_site.replace_outside_links((docs / "README.md").read_text(), docs / "README.md", docs)
    assert "{'Changelog': 'CHANGELOG.md'}" in str(docs_site.read_navigation(index))
    links = re.findall(r"\]\(([^):#\s]+)[#)]", docs_site.changelog_page(docs))
    assert links
    assert [each for each in links if not (docs / each).is_file()] == []


def test_only_valid_links_that_leave_the_site_become_paths() -> None:
    page = FOLDER / "cli.md"
    kept = "[page](refusals.md#cycle) [broken](../../missing.md) [web](https://example.org)"
    result = docs_site.replace_outside_links(f"{kept} [terms](../../LICENSE)", page, FOLDER.parent)
    assert result == f"{kept} terms (`LICENSE`)"
