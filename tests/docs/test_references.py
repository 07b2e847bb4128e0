"""Every reference in comments, docstrings, schemas and pages has a target in the project."""

import ast
import functools
import re
import sys
import tomllib
from pathlib import Path

import pytest

from tests.real import PROJECT

_READ = (
    "*.md *.toml dev hooks/* docs/**/*.md schemas/**/*.json gitmesh/**/*.md tests/*.toml tests/repo/*.toml"
)
_SOURCE = "gitmesh/**/*.py tests/**/*.py benchmarks/*.py"


def _files(patterns):
    return sorted(path for each in patterns.split() for path in PROJECT.glob(each) if path != Path(__file__))


@functools.cache
def _prose():
    """Return each file's prose. For Python, that is its comments and docstrings."""
    texts = {path: path.read_text() for path in _files(_READ + " benchmarks/*.md")}
    for path in _files(_SOURCE):
        found = re.findall(r'(?ms)^ *r?(""".*?""")|(?:^|  )(# [^\n]*)|"""(?:.*?)"""', path.read_text())
        texts[path] = "\n".join(docstring or comment for docstring, comment in found)
    return texts


@functools.cache
def _path_suffixes():
    """Return every suffix of each file's path, such as `pull/glance.py` and `glance.py`."""
    paths = [each.relative_to(PROJECT).parts for each in _files(f"{_READ} {_SOURCE} benchmarks/*.md")]
    return {"/".join(parts[start:]) for parts in paths for start in range(len(parts))}


@functools.cache
def _top_level_names(path):
    return {
        getattr(node, "name", None) or getattr(node, "id", None)
        for statement in ast.parse(path.read_text()).body
        for node in (statement, *ast.iter_child_nodes(statement))
    }


def outside_documents(_path, text):
    return re.findall(
        r"\b(?:DESIGN|SECURITY|FORMATS|RULES|[A-Z]+-NOTES)\b(?!\.md|`)|trust design|§ ?\d", text
    )


@functools.cache
def _rules():
    return tomllib.loads((PROJECT / "tests/rules.toml").read_text())["rules"]


def unknown_rule_ids(_path, text):
    brackets = " ".join(re.findall(r"\([^()]*\)", text))
    return [each for each in re.findall(r"(?<![\w+-])[A-GIST]\d{1,3}\b", brackets) if each not in _rules()]


def missing_files(_path, text):
    named = re.findall(r"(?<![\w/<>*.-])((?:\w+/)+[\w-]+\.py|\w+\.py(?=`)|docs/[\w/-]+\.md)\b", text)
    return [
        each
        for each in named
        if each not in _path_suffixes() and not (PROJECT / each).exists() and "NAME" not in each
    ]


def unknown_dotted_names(_path, text):
    """Yield unresolvable names that start with one of our packages or end in a class name."""
    for name in re.findall(r"`([a-z_]+(?:\.\w+)+)(?:\(\))?`", text):
        *module, last = parts = name.removeprefix("gitmesh.").split(".")
        if not module or last in ("py", "json", "yaml", "md", "ini"):
            continue
        is_key = len(parts) == 2 and parts[0] in ("deploy", "forge", "vault")  # a mesh.yaml key
        is_key |= name in ("core.fsync", "core.sshCommand")  # git settings
        ours = not is_key and (PROJECT / "gitmesh" / parts[0]).is_dir()
        if (ours or re.fullmatch(r"(?:[A-Z][a-z]+)+", last)) and not _resolves(parts):
            yield name


def _resolves(parts):
    if {"/".join(parts) + ".py", "/".join(parts) + "/__init__.py"} & _path_suffixes():
        return True
    return parts[0] in {*sys.stdlib_module_names, "jsonschema"} or any(
        parts[cut] in _top_level_names(path)
        for cut in range(1, len(parts))
        for path in PROJECT.glob(f"gitmesh/**/{'/'.join(parts[:cut])}.py")
    )


@functools.cache
def _words_of_code():
    code = "".join(path.read_text() for path in _files(_SOURCE))
    return set(re.findall(r"\w+", re.sub(r'(?s)""".*?"""|# [^\n]*', "", code)))


def unknown_classes(path, text):
    named = re.findall(r"`((?:[A-Z][a-z]+)+)`", text) if path.is_relative_to(PROJECT / "gitmesh") else []
    return [each for each in named if each not in _words_of_code()]


def broken_links(path, text):
    """Yield broken Markdown links, and broken page anchors mentioned in any file."""
    found = [(PROJECT, each) for each in re.findall(r"(?<![\w/])docs/[\w/-]+\.md#[\w-]+", text)]
    if path.suffix == ".md":
        found += [
            (path.parent, each)
            for each in re.findall(r"\]\(([^):\s]+)\)", re.sub("`[^`\n]*`", "", _without_code(text)))
        ]
    for folder, link in found:
        name, _, anchor = link.partition("#")
        page = folder / name if name else path
        if not page.exists() or (anchor and anchor not in _anchors(page)):
            yield link


def _without_code(text):
    return re.sub(r"(?ms)^ *```.*?^ *```", "", text)


def _anchors(page):
    headings = re.findall(r"(?m)^#+ (.*)", _without_code(page.read_text()))
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings}


@pytest.mark.parametrize(
    "dangling",
    [outside_documents, unknown_rule_ids, missing_files, unknown_dotted_names, unknown_classes, broken_links],
)
def test_no_reference_is_dangling(dangling):
    found = [
        f"{path.relative_to(PROJECT)}: {each}"
        for path, text in _prose().items()
        for each in dangling(path, text)
    ]
    assert not found, "\n".join(found)


def test_code_tour_search_terms_exist():
    page = (PROJECT / "docs/development/code-tour.md").read_text()
    section = page.partition("## Follow a pull")[2].partition("\n## ")[0]
    rows = re.findall(r"(?m)\| `([^`]+)` \| `([\w/]+\.py)`[^|]*\|$", section)
    assert len(rows) > 10
    assert [
        (words, file) for words, file in rows if words not in (PROJECT / "gitmesh" / file).read_text()
    ] == []
