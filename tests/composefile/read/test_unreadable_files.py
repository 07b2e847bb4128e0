"""An unreadable file is reported with its real cause and line."""

import pytest

from gitmesh.composefile.common.value import ComposeSyntaxError
from gitmesh.composefile.read.load import load

VALID = "services:\n  web:\n    image: a/b:1\n"


def problems(folder, text, env=""):
    (folder / "compose.yaml").write_text(text)
    (folder / ".env").write_text(env, newline="")
    try:
        return load([folder / "compose.yaml"]).problems
    except ComposeSyntaxError as error:
        return [error.problem]


@pytest.mark.parametrize(
    ("lines", "line", "character"),
    [
        (["image:\u00a0a/b:1", "user: ann"], 3, "U+00A0"),
        (["image:\u00a0a/b:1"], 2, "U+00A0"),
        (["image: a/b:1", "user:\u202fann", "tty: true"], 4, "U+202F"),
        (["image: a/b:1", "user: a\x1b"], 4, "U+001B"),
    ],
)
def test_an_invisible_character_is_named(tmp_path, lines, line, character):
    (problem,) = problems(tmp_path, "\n    ".join(("services:\n  web:", *lines)))
    assert problem.at.line == line and character in problem.message + problem.fix


def test_deep_nesting_names_the_limit_even_if_the_parser_overflows(tmp_path):
    deep, deeper = (problems(tmp_path, f"{VALID}x-a:\n{'- ' * depth}a")[0] for depth in (110, 600))
    assert deep.message == deeper.message and "100" in deep.message


def test_an_oversized_env_file_names_the_limit(tmp_path):
    (problem,) = problems(tmp_path, VALID, "#" * (5 << 20))
    assert problem.at.file.endswith(".env") and "4 MiB" in problem.message


@pytest.mark.parametrize("first", ["# comment", "A=1", "A='1'"])
def test_carriage_returns_do_not_hide_variables_silently(tmp_path, first):
    assert not problems(tmp_path, VALID, f"{first}\r\nB=2\r\n")
    (problem,) = problems(tmp_path, VALID, f"{first}\rB=2\r")
    assert problem.hides_value
