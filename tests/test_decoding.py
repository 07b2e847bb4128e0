"""Every text file that a user supplies is decoded by the same rule."""

import pytest

from gitmesh.composefile.common.value import ComposeProblem
from gitmesh.composefile.read.load import read_lone_env_file

TEXT = "A=1\r\nB=caf\u00e9\r\n"
ACCEPTED = [
    TEXT.encode(),
    *(f"\ufeff{TEXT}".encode(each) for each in ("utf-8", "utf-16-le", "utf-16-be")),
]
REJECTED = {
    "Latin-1": (TEXT.encode("latin-1"), 2),
    "Latin-1 after a mark": (b"\xef\xbb\xbfA=1\n\xe9\n", 2),
    "UTF-16 without a mark": ("A=1\nB=2\n".encode("utf-16-le"), 1),
    "UTF-32": (TEXT.encode("utf-32"), 1),
    # U+010A contains the byte of a line feed.
    "truncated UTF-16": ("A=\u010a\nB=2".encode("utf-16")[:-1], 2),
}


@pytest.mark.parametrize("blob", ACCEPTED)
def test_an_environment_file_is_read_in_each_accepted_encoding(tmp_path, blob):
    (tmp_path / ".env").write_bytes(blob)
    found = read_lone_env_file(tmp_path / ".env", [])
    assert {name: each.text for name, each in found.items()} == {"A": "1", "B": "caf\u00e9"}


@pytest.mark.parametrize(("blob", "line"), REJECTED.values(), ids=REJECTED)
def test_another_encoding_is_refused_at_its_line_with_the_accepted_ones(tmp_path, blob, line):
    (tmp_path / ".env").write_bytes(blob)
    problems: list[ComposeProblem] = []
    assert read_lone_env_file(tmp_path / ".env", problems) == {}
    (problem,) = problems
    assert (problem.at.file, problem.at.line) == (str(tmp_path / ".env"), line)
    assert "UTF-8" in problem.message and "UTF-16" in problem.message
