"""Every text file that a user supplies is decoded by the same rule."""

import re

import pytest

from gitmesh.app.backup.storage import read_credential
from gitmesh.app.errors import UsageError
from gitmesh.app.forge_setup import ssh_access
from gitmesh.app.keys import key_file
from gitmesh.app.nodes.dns_challenge import read_dns_account
from gitmesh.composefile.common.value import ComposeProblem
from gitmesh.composefile.read.load import read_lone_env_file
from gitmesh.trust.people import new_people_files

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


def test_a_public_key_from_powershell_is_read_and_keeps_its_owner(tmp_path):
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g"
    (file := tmp_path / "ada.pub").write_text(f"{key} ada@laptop\r\n", "utf-16")
    assert key_file.read_public_key(file) == ssh_access.read_public_key(file) == key
    assert list(new_people_files({}, [file])) == ["trust/ada.pub"]


@pytest.mark.parametrize("password", ["pa$$word", "a${b}$c", "a #b", "it's", 'a"b', r"a\nb", "a b", "$(id)"])
@pytest.mark.parametrize("quote", ["", '"', "'"])
def test_a_storage_password_is_never_expanded_or_cut(tmp_path, password, quote):
    text = f"RESTIC_REST_USERNAME=ada\nexport RESTIC_REST_PASSWORD = {quote}{password}{quote} \r\n"
    (tmp_path / "login").write_text(text)
    assert read_credential("rest:https://a.test/", tmp_path / "login", None).text() == f"ada:{password}"


def test_files_of_credentials_are_refused_at_their_line(tmp_path):
    (file := tmp_path / "login").write_bytes(b"A=1\nB=tulip\xe9\n")
    for read in (
        lambda: read_credential("rest:https://a.test/", file, None),
        lambda: read_dns_account("example.org", "cloudflare", file),
        lambda: key_file.read_key_text(file),
    ):
        with pytest.raises(UsageError) as raised:
            read()
        message = raised.value.message
        assert str(file) in message and re.search(r"(:|line )2\b", message) and "UTF-16" in message
        assert "tulip" not in message
