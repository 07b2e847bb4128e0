"""The pages of docs/ as the topics of `gitmesh help`.

A message cites a page as a command in backticks: `gitmesh help tls`, or with a section's anchor,
`gitmesh help tls without-open-ports`.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping
from functools import cache

from msgspec import Struct

from gitmesh.assets import ASSETS, asset

CITATION = re.compile(r"`gitmesh help ([a-z][\w-]*)(?: ([\w-]+))?`")
"""Matches a citation's topic and section, and also the help of a command."""
GUIDE_SUFFIX = "-guide"
CHANGELOG = "../CHANGELOG.md"
"""The path of the only page outside docs/."""
_COMMAND_NAMES = ("logs", "overview", "rollback", "trust", "upgrade")
"""The pages that are named like a command. Their topics end in `GUIDE_SUFFIX`."""

_INDEX_ENTRY = re.compile(r"- \[(?P<title>.+)\]\((?P<path>[\w./-]+\.md)\)")
_CODE_BLOCK = r"^ *```.*?^ *```"
_HEADING = re.compile(rf"{_CODE_BLOCK}|^(?P<level>#+) (?P<title>[^\n]+)", re.MULTILINE | re.DOTALL)
_MARKUP = re.compile(
    rf"{_CODE_BLOCK}|`[^`]*`|(?P<omitted><!--.*?-->\n*|!\[[^\]]*\]\([^)]*\)\n*)|(?P<line_break><br>)"
    r"|\[(?P<text>(?:`[^`]*`|[^\[\]`])+)\]\((?P<path>[^):#\s]*)(?:#(?P<anchor>[^)\s]+))?\)",
    re.MULTILINE | re.DOTALL,
)
"""Matches the markup that only a browser can show. It also matches code, so that code stays unchanged."""


class HelpTopic(Struct, frozen=True):
    """A page with its `title` and `group` in the index. `path` is relative to docs/."""

    name: str
    title: str
    group: str
    path: str

    def sections(self) -> dict[str, str]:
        """Return the Markdown of each section, including its subsections, by anchor."""
        source = self._source()
        headings = [each for each in _HEADING.finditer(source) if each["level"]]
        found: dict[str, str] = {}
        for index, heading in enumerate(headings, start=1):
            depth = len(heading["level"])
            later = (each.start() for each in headings[index:] if len(each["level"]) <= depth)
            found.setdefault(anchor_of(heading["title"]), source[heading.start() : next(later, None)])
        return found

    def read(self, section: str = "") -> str:
        """Return the page or a section as Markdown, with citations for links. Raises `KeyError`."""
        source = self.sections()[section] if section else self._source()
        return _MARKUP.sub(self._replace_markup, source).rstrip() + "\n"

    def _source(self) -> str:
        if self.path == CHANGELOG:
            return asset("CHANGELOG.md").read_text("utf-8")
        folder, file = posixpath.split(self.path)
        return (asset(f"docs/{folder}") / file).read_text("utf-8")

    def _replace_markup(self, found: re.Match[str]) -> str:
        if found["omitted"] or found["line_break"]:
            return " " if found["line_break"] else ""
        if not found["text"]:
            return found[0]
        text, anchor = found["text"], found["anchor"] or ""
        if not found["path"] and anchor == anchor_of(text):
            return text  # it already names the section
        target = posixpath.join(posixpath.dirname(self.path), found["path"]) if found["path"] else self.path
        topic = _topic_at(posixpath.normpath(target).removeprefix("../docs/"))
        return f"{text} (`{f'gitmesh help {topic.name} {anchor}'.rstrip()}`)" if topic else text


def anchor_of(heading: str) -> str:
    """Return a heading's anchor, as on a forge and on the site."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


@cache
def topics() -> Mapping[str, HelpTopic]:
    """Return the shipped pages by name, in the order of the index."""
    return {each.name: each for each in _read_index()}


def find_topic(word: str) -> tuple[HelpTopic, str] | None:
    """Return the topic and section for `NAME[#SECTION]`, where NAME may be a path in docs/."""
    page, _, section = word.partition("#")
    is_path = page.startswith("docs/")
    if topic := _topic_at(page.removeprefix("docs/")) if is_path else topics().get(page):
        return topic, section
    return None


def _topic_name(path: str) -> str:
    name = posixpath.basename(path).removesuffix(".md").lower()
    return name + GUIDE_SUFFIX if name in _COMMAND_NAMES else name


def _topic_at(path: str) -> HelpTopic | None:
    return next((each for each in topics().values() if each.path == path), None)


def _read_index() -> Iterator[HelpTopic]:
    part = group = ""
    for line in asset("docs/README.md").read_text("utf-8").splitlines():
        marker, _, text = line.partition(" ")
        if marker == "##":
            part = group = text
        elif marker == "###":
            group = f"{part}: {text}"
        elif entry := _INDEX_ENTRY.fullmatch(line):
            path = entry["path"]
            if f"docs/{posixpath.dirname(path)}" in ASSETS or path == CHANGELOG:
                yield HelpTopic(_topic_name(path), entry["title"], group, path)
