"""Prepare the pages in docs/, which are written to be read on a forge, for the site generator.

Zensical has no hooks, so `./dev docs` builds from an adapted copy in build/.
"""

import json
import re
import shutil
from pathlib import Path
from typing import TypeAlias

Navigation: TypeAlias = list[dict[str, "str | Navigation"]]

_PROJECT = Path(__file__).resolve().parents[1]
_CHANGELOG = "CHANGELOG.md"
"""The only page outside docs/. The site has it beside the index."""
_LINK = re.compile(r"\[(?P<text>[^\[\]]+)\]\((?P<path>[^):#\s]+)(?:#[^)\s]*)?\)")
_EXCLUDE_FROM_SEARCH = "---\nsearch: {exclude: true}\n---\n"


def read_navigation(index: str) -> Navigation:
    """Return a section for each heading of the index, with the pages that it lists."""
    navigation: Navigation = [{"Home": "README.md"}]
    section = group = navigation
    for line in index.splitlines():
        marker, _, text = line.partition(" ")
        if marker == "##":
            section = group = []
            navigation.append({text: section})
        elif marker == "###":
            group = []
            section.append({text: group})
        elif marker == "-" and (link := _LINK.fullmatch(text)):
            group.append({link["text"]: link["path"]})
    return navigation


def replace_outside_links(markdown: str, page: Path, docs: Path) -> str:
    """Replace links to directories and to files outside `docs`, which the site lacks, with their paths."""

    def replace(link: re.Match[str]) -> str:
        target = (page.parent / link["path"]).resolve()
        if not target.exists() or (target.is_file() and target.is_relative_to(docs)):
            return link[0]  # Zensical converts this link, or reports it as broken.
        if target == docs.parent / _CHANGELOG:
            return link[0].replace(f"../{_CHANGELOG}", _CHANGELOG)
        path = target.relative_to(docs.parent).as_posix()
        return link["text"] if path in link["text"] else f"{link['text']} (`{path}`)"

    return _LINK.sub(replace, markdown)


def changelog_page(docs: Path) -> str:
    """Return the changelog with links that start from `docs`. Its history would crowd the search results."""
    source = docs.parent / _CHANGELOG
    markdown = replace_outside_links(source.read_text("utf-8"), source, docs)
    return _EXCLUDE_FROM_SEARCH + markdown.replace(f"]({docs.name}/", "](")


def main() -> None:
    docs, copy = _PROJECT / "docs", _PROJECT / "build/docs"
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(docs, copy)
    for page in docs.rglob("*.md"):
        markdown = replace_outside_links(page.read_text("utf-8"), page, docs)
        if page.is_relative_to(docs / "development") or page == docs / "README.md":
            markdown = _EXCLUDE_FROM_SEARCH + markdown
        (copy / page.relative_to(docs)).write_text(markdown, "utf-8")
    (copy / _CHANGELOG).write_text(changelog_page(docs), "utf-8")
    navigation = read_navigation((copy / "README.md").read_text("utf-8"))
    config = {"INHERIT": "../mkdocs.yml", "nav": navigation}
    (copy.parent / "mkdocs.yml").write_text(json.dumps(config), "utf-8")


if __name__ == "__main__":
    main()
