"""The fast and slow YAML readers agree with each other and with the YAML test suite."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterator
from functools import lru_cache
from typing import Any
from unittest import mock

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from ruamel.yaml import YAML

from gitmesh.repo.yaml import document, fast_path
from gitmesh.repo.yaml.strict import strictly_equal
from tests.real import EXAMPLE_MESH, PROJECT, shared
from tests.repo.yaml.helpers import value_of
from tests.template import TEMPLATE

pytestmark = pytest.mark.integration


def is_read_fast(text: str) -> bool:
    try:
        fast_path.read_quickly(text)
    except fast_path.NeedsSlowReaderError:
        return False
    return True


def assert_readers_agree(text: str) -> None:
    """Assert that `read` gives the same result with and without the fast reader."""
    if any(pattern.search(text) for pattern in fast_path._DISPUTED):
        assert fast_path._ANY_SIGN.search(text)
    value, refusals = document.read("f.yaml", text.encode("utf-8", "surrogatepass"))
    with mock.patch.object(fast_path, "read_quickly", side_effect=fast_path.NeedsSlowReaderError):
        slow_value, slow_refusals = document.read("f.yaml", text.encode("utf-8", "surrogatepass"))
    assert strictly_equal(value, slow_value)
    assert refusals == slow_refusals


@pytest.mark.parametrize(
    "text",
    [
        *("a: [::1]", "a: {b:}", "a: |\n \tb", "--- >\nb", 'a: "b”', "a: b\n\xa0c"),
        *("a: 'it''s\nnot indented'\n", "a: [b,\nc]\n", "a: {b: c, d", "a:\n  b: [c,\n  d]\n"),
    ],
)
def test_disputed_syntax_is_refused(text):
    assert [each.code for each in document.read("f.yaml", text.encode())[1]] == ["yaml-syntax"]


@pytest.mark.parametrize(
    "text",
    [
        "a:\n  [b, c,\n   d]\n",
        "a: [no, on, y, =]\n",
        "a: 'it''s\n  indented'\n",
        json.dumps({"a": {"b": [1, "c"]}}, indent=2),
        "- {a: b}\n- [c]\n" * 1000,
    ],
    ids=["folded list", "words of YAML 1.1", "folded quotes", "JSON", "many brackets"],
)
def test_ordinary_files_are_read_fast(text):
    assert is_read_fast(text)
    assert_readers_agree(text)


@pytest.mark.parametrize("folder", ["compose", "example-mesh"])
def test_the_readers_agree_on_real_files(folder: str) -> None:
    assert real_documents(folder)
    for text in real_documents(folder):
        assert_readers_agree(text)


def test_the_template_is_read_fast() -> None:
    """Importing the slow reader would take a sixth of the time to check the template."""
    assert [text for text in real_documents("template") if not is_read_fast(text)] == []


def test_the_example_mesh_is_read_fast() -> None:
    slow = [
        file.name
        for file in sorted(EXAMPLE_MESH.rglob("*.yaml"))
        if not is_read_fast(file.read_text("utf-8"))
    ]
    assert len(slow) <= 1


PIECES = (
    *(
        "a",
        "b: ",
        "k: ",
        "- ",
        "? ",
        ": ",
        ":",
        "[",
        "]",
        "{",
        "}",
        ", ",
        ",",
        "\n",
        "\n  ",
        "\n ",
        "\n    ",
        "#",
        "\u201c",
        "\u2014",
        "\u00a0",
        "\u200b",
    ),
    *(
        " # c",
        '"',
        "'",
        "|",
        ">",
        "|-",
        ">+",
        "|2",
        "&x ",
        "*x",
        "!t ",
        "<<",
        "%",
        "---",
        "...",
        "017",
        "1.5",
    ),
    *(
        "12:30",
        "0x1F",
        "1_0",
        "-1",
        "0",
        "~",
        "null",
        "true",
        "no",
        "2026-01-01",
        "\t",
        "\\",
        "\\n",
        "\\u0041",
    ),
    *(
        "\r\n",
        "\u00e9",
        "e\u0301",
        "=",
        "@",
        "`",
        ".inf",
        "-",
        "+1",
        "-0",
        '""',
        "''",
        '"a":',
        "'b': ",
        " ",
        "x y",
    ),
    *("10.7.0.11", "\u2028", "\ufeff", "\x85", "\x00", "\\0", "?x", "$"),
)
OPENINGS = (
    *("", "k: ", "k:\n  ", "k:\n- ", "k: [", "{k: ", "k: {", 'k: "', "k: |\n", "- ", "k:\n  j: 1\n  "),
    *("k: '", "k: |\n  {\n", "k:\n  - >\n    [", "k: a\n  - |\n    ["),
)
ENDINGS = ("", "]", "}", "\n", "\nz: 1\n", '"\n', "'\n")


@settings(max_examples=400, deadline=None)
@example("k: [", [" # c", "}", "\n"], "80]")
@example("k: {", ["#true"], "\n  }")
@example("k: [", ['"a":', "true"], "]")
@example("k: [", ["null<<|-[,1e3null~", '"a":', "12:30"], "]")
@example("", ["-", ": ", "x"], "")
@example("k: [", ['"a" ', ":", "b"], "]")
@example("k: |\n  {\n", ["j: [a,", "\n"], "b]\n")
@example("k: 'a:'\n", ["j: 'a", "\n"], "b'\n")
@given(st.sampled_from(OPENINGS), st.lists(st.sampled_from(PIECES), max_size=12), st.sampled_from(ENDINGS))
def test_the_readers_agree_on_anything(opening: str, pieces: list[str], ending: str) -> None:
    assert_readers_agree(opening + "".join(pieces) + ending)


@lru_cache(maxsize=2)
def real_documents(folder: str) -> list[str]:
    """Return the YAML documents of the template, the example mesh or a public corpus."""
    base = {"template": TEMPLATE, "example-mesh": EXAMPLE_MESH}.get(folder) or shared(folder)
    return [file.read_text("utf-8") for file in sorted(base.rglob("*.yaml"))]


def mutated(data: st.DataObject, text: str) -> str:
    """Return an excerpt of `text` with a few mutations and possibly different line endings."""
    lines = text.splitlines(keepends=True)
    start = data.draw(st.integers(0, max(len(lines) - 1, 0)))
    text = "".join(lines[start : start + data.draw(st.integers(1, 40))])
    for _ in range(data.draw(st.integers(0, 4))):
        at = data.draw(st.integers(0, len(text)))
        gone = data.draw(st.sampled_from([0, 0, 0, 1, 2, 8]))
        text = text[:at] + data.draw(st.sampled_from(("", *PIECES))) + text[at + gone :]
    return data.draw(
        st.sampled_from([text, text.rstrip("\n"), text.replace("\n", "\r\n"), f"\ufeff{text}", text + text])
    )


@pytest.mark.parametrize("folder", ["compose", "example-mesh", "template"])
@settings(max_examples=150, deadline=None)
@given(data=st.data())
def test_the_readers_agree_on_real_files_with_mistakes(folder: str, data: st.DataObject) -> None:
    assert_readers_agree(mutated(data, data.draw(st.sampled_from(real_documents(folder)))))


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=60))
def test_any_bytes_are_read_or_refused(blob: bytes) -> None:
    value, refusals = document.read("f.yaml", blob)
    assert value is None or not refusals


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**53) + 1, 2**53 - 1)
    | st.text(st.characters(exclude_categories=["C", "Z"]), max_size=8),
    lambda inner: (
        st.lists(inner, max_size=4) | st.dictionaries(st.text("abc-._/é", max_size=6), inner, max_size=4)
    ),
    max_leaves=12,
)


@settings(max_examples=150, deadline=None)
@given(st.dictionaries(st.text("abcxyz", min_size=1, max_size=6), JSON, max_size=5))
def test_json_is_yaml(value: dict[str, Any]) -> None:
    assert strictly_equal(value_of(json.dumps(value, ensure_ascii=False)), value)
    assert strictly_equal(value_of(json.dumps(value, indent=2, ensure_ascii=False)), value)


# --- the YAML test suite -------------------------------------------------------------------------------


def suite() -> Iterator[tuple[str, dict[str, Any]]]:
    for file in sorted(shared("vectors/yaml/src").glob("*.yaml")):
        case: dict[str, Any] = {}
        for number, part in enumerate(YAML(typ="safe").load(file)):
            case = {key: value for key, value in case.items() if key != "fail"} | part
            if "yaml" in case and not case.get("skip"):
                yield f"{file.stem}-{number}", case


def plain(shown: str) -> str:
    """Replace the suite's visible whitespace symbols with the real characters."""
    for sign, meant in {"␣": " ", "↵": "", "∎\n": "", "∎": "", "←": "\r", "⇔": "\ufeff"}.items():
        shown = shown.replace(sign, meant)
    return re.sub("—*»", "\t", shown)


@pytest.mark.rule("S25")
def test_row_25_every_invalid_case_of_the_suite_is_refused() -> None:
    invalid = [(name, case) for name, case in suite() if case.get("fail")]
    accepted = [name for name, case in invalid if not document.read(name, plain(case["yaml"]).encode())[1]]
    assert len(invalid) > 90
    assert accepted == []


@pytest.mark.rule("S25")
def test_row_25_refused_valid_cases_match_known_list() -> None:
    listed = tomllib.loads((PROJECT / "tests/repo/yaml_refused.toml").read_text())
    assert all(each["why"] for each in listed.values())
    refused_ones = [
        name
        for name, case in suite()
        if not case.get("fail") and document.read(name, plain(case["yaml"]).encode())[1]
    ]
    assert sorted(refused_ones) == sorted(name for each in listed.values() for name in each["cases"])


def test_accepted_suite_cases_have_expected_values() -> None:
    read = 0
    for name, case in suite():
        value, refusals = document.read(name, plain(case["yaml"]).encode())
        if refusals or case.get("fail") or case.get("json") is None:
            continue
        wanted = json.loads(case["json"]) if case["json"].strip() else None
        assert strictly_equal(value, wanted), name
        read += 1
    assert read > 100
