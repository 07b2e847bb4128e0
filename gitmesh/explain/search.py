"""Find the sections of the manual that contain given words."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec import Struct

from gitmesh.explain.manual import CHANGELOG, HelpTopic, topics

_WORD = re.compile(r"\w+")
_SUBHEADING = re.compile(r"^##+ ", re.MULTILINE)
_FILLERS = frozenset(("a", "an", "the", "how", "to", "do", "i", "my", "of"))
_HEADING_WEIGHT, _TITLE_WEIGHT, _PHRASE_WEIGHT, _MAX_REPEATS = 12, 4, 5, 4
_ENDING = re.compile(r"(?<=\w{3})(?:(?<=([gnpt]))\1)?(?:ing|ed|e)$")
_CHATTER = (
    "am and any app are at be been but by can could does doesn for from get gets getting has have in is isn "
    "it keeps me no not now on or s should t that there this what when where which why will with won working"
)
"""The words of a question that say nothing about its subject."""
_TYPICAL_WORDS = 150
_SYMPTOMS, _SYMPTOM_WEIGHT = "troubleshooting", 1.2
"""A query in the user's own words usually describes a problem, so this topic is preferred."""


class SectionMatch(Struct, frozen=True):
    """A section of the manual with its own text. `anchor` is empty for a page's introduction."""

    topic: HelpTopic
    anchor: str
    heading: str
    text: str


def search_manual(query: str) -> list[SectionMatch]:
    """Return the sections with all words of `query`, best first. Ties keep the order of the index."""
    wanted, sections = _stems(query), list(_sections())
    scores = [
        _score(wanted, _stems(each.topic.title), _stems(each.heading), _stems(each.text)) for each in sections
    ]
    return _best_first(sections, scores)


def search_partially(query: str) -> list[SectionMatch]:
    """Return the sections with any word of `query` in any form, best first. Rare words count most."""
    words = [word for word in _WORD.findall(query.lower()) if word not in _CHATTER.split()]
    wanted = _roots(" ".join(words))
    if len(words) == 1 and wanted == _WORD.findall(query.lower()):
        return []  # a lone word without an ending, such as `purg`, may be a mistyped command
    sections = list(_sections())
    counts = [_count_roots(each) for each in sections]
    scores = [0.0] * len(sections)
    for root in dict.fromkeys(wanted):
        found_in = [index for index, count in enumerate(counts) if root in count]
        for index in found_in:
            # As in BM25, repeats add less and less, and a long section needs more of them.
            repeats, length = counts[index][root], counts[index].total() / _TYPICAL_WORDS
            weight = _SYMPTOM_WEIGHT if sections[index].topic.name == _SYMPTOMS else 1
            rarity = math.log(len(sections) / len(found_in))
            scores[index] += weight * rarity * repeats / (repeats + 0.5 + length / 2)
    return _best_first(sections, scores)


def _sections() -> Iterator[SectionMatch]:
    for topic in topics().values():
        if topic.path == CHANGELOG:  # it describes earlier releases
            continue
        for index, (anchor, source) in enumerate(topic.sections().items()):
            first_line, _, rest = source.partition("\n")
            heading, own_text = first_line.lstrip("# "), _SUBHEADING.split(rest)[0]
            yield SectionMatch(topic, anchor if index else "", heading, own_text)


def _best_first(sections: Sequence[SectionMatch], scores: Sequence[float]) -> list[SectionMatch]:
    ranked = sorted(zip(sections, scores, strict=True), key=lambda pair: -pair[1])
    return [section for section, score in ranked if score]


def _count_roots(section: SectionMatch) -> Counter[str]:
    """Count the section's words, and those of its heading several times."""
    return Counter(_roots(section.heading) * _MAX_REPEATS + _roots(f"{section.topic.title} {section.text}"))


def _roots(text: str) -> list[str]:
    """Return the stems of `text` without a verb's ending."""
    return [_ENDING.sub("", word) for word in _stems(text)]


def _stems(text: str) -> list[str]:
    """Return the lowercase words of `text` without a plural's ending."""
    return [word.removesuffix("s") for word in _WORD.findall(text.lower()) if word not in _FILLERS]


def _score(wanted: Sequence[str], title: Sequence[str], heading: Sequence[str], text: Sequence[str]) -> int:
    """Return how well a section matches, or 0 if it lacks a word."""
    if not wanted or not {*heading, *text}.issuperset(wanted):
        return 0
    score = _PHRASE_WEIGHT if " ".join(wanted) in " ".join([*heading, *text]) else 0
    for word in wanted:
        score += _HEADING_WEIGHT * (word in heading) + _TITLE_WEIGHT * (word in title)
        score += min(text.count(word), _MAX_REPEATS)
    return score
