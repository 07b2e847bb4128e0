"""MkDocs hooks that build the site from pages written to be read on a forge.

MkDocs objects are typed as `Any` because MkDocs is installed only with the `docs` dependency group.
"""

import re
from pathlib import Path
from typing import Any

_LINK = re.compile(r"\[(?P<text>[^\[\]]+)\]\((?P<path>[^):#\s]+)(?:#[^)\s]*)?\)")


def on_config(config: Any) -> None:
    """Build the navigation: a section per directory, ordered by the links in docs/README.md."""
    docs = Path(config.docs_dir)
    pages = sorted(each.relative_to(docs).as_posix() for each in docs.rglob("*.md"))
    _introduction, _, index = (docs / "README.md").read_text("utf-8").partition("\n## ")
    linked = [each["path"] for each in _LINK.finditer(index)]
    sections: dict[str, list[str]] = {}
    for page in dict.fromkeys([*(each for each in linked if each in pages), *pages]):
        sections.setdefault(Path(page).parent.name.capitalize(), []).append(page)
    config.nav = [*sections.pop(""), *({title: members} for title, members in sections.items())]


def on_page_markdown(markdown: str, page: Any, config: Any, **_: Any) -> str:
    """Replace links to directories and to files outside docs/, which the site lacks, with their paths."""
    docs = Path(config.docs_dir).resolve()

    def replace(link: re.Match[str]) -> str:
        target = (Path(page.file.abs_src_path).parent / link["path"]).resolve()
        if not target.exists() or (target.is_file() and target.is_relative_to(docs)):
            return link[0]  # MkDocs converts this link, or reports it as broken.
        path = target.relative_to(docs.parent).as_posix()
        return link["text"] if path in link["text"] else f"{link['text']} (`{path}`)"

    return _LINK.sub(replace, markdown)
