"""Compose files are read as the official parser reads them."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from gitmesh.composefile.common.value import ComposeSyntaxError
from gitmesh.composefile.read.load import default_files, load
from tests.composefile.official_parser import PROGRAM, official_services, our_services

CASES = sorted(each for each in (Path(__file__).parent / "cases").iterdir() if each.is_dir())


@pytest.mark.real
@pytest.mark.parametrize("folder", CASES, ids=lambda each: each.name)
def test_project_matches_the_official_parser(folder: Path) -> None:
    """`official.json` records docker-compose's output, which is checked again if it is installed."""
    files = default_files(folder)
    kept = folder / "official.json"
    if PROGRAM is not None:
        said = official_services(folder, [each.name for each in files])
        if os.environ.get("GITMESH_BLESS") == "1":
            kept.write_text(json.dumps(said, indent=1, sort_keys=True) + "\n")
        assert json.loads(kept.read_text()) == said
    project = load(files)
    assert project.problems == ()
    assert our_services(project) == json.loads(kept.read_text())


def test_disabled_profile_leaves_its_services_inactive() -> None:
    files = default_files(Path(__file__).parent / "cases/layers")
    assert list(load(files).inactive) == ["debug"]
    assert not load(files, ["debug"]).inactive


MANY = "a: &a [x, x]\n" + "".join(
    f"{name}: &{name} [{', '.join([f'*{before}'] * 9)}]\n"
    for before, name in zip("abcdefg", "bcdefgh", strict=True)
)
"""A few lines whose aliases expand to millions of values."""

BROKEN = [
    ("", "compose.yaml:1: this file is empty"),
    (
        "- a\n",
        "compose.yaml:1: this is not a Compose file; start the file with a mapping, such as `services:`",
    ),
    ("a: 1\nb: c: d\n", "compose.yaml:2: unexpected `: `; quote the text that contains it"),
    ("services:\n  a: *b\n", "compose.yaml:2: an alias (`*`) has no earlier anchor (`&`)"),
    (MANY, "100,000"),
]


@pytest.mark.parametrize(("text", "said"), BROKEN, ids=lambda each: each[-30:])
def test_read_error_reports_its_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, said: str
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("compose.yaml").write_text(text)
    with pytest.raises(ComposeSyntaxError) as wrong:
        load([Path("compose.yaml")])
    assert said in str(wrong.value)


def test_only_the_invalid_key_is_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("compose.yaml").write_text("""\
services:
  a:
    image: b
    comand: x
    ports: {a: 1}
    env_file: gone.env
    environment: ["A=${", B=1, "C=${D:?say it}"]
  b:
    image: c
    command: 'echo "x'
    extends: nobody
    ports: ["1-2:3-5", "x:y:z:1:2"]
include: [https://example.org/compose.yaml]
""")
    project = load([Path("compose.yaml")])
    assert [f"{each.at}: {each.message}" for each in project.problems] == [
        "compose.yaml:7: invalid `${` interpolation",
        "compose.yaml:5: `services.a.ports`: the value does not match the Compose specification",
        "compose.yaml:4: `services.a.comand`: unknown Compose key",
        "compose.yaml:10: a quote in this command is never closed",
        "compose.yaml:12: the host and container port ranges differ in length",
        "compose.yaml:12: invalid port",
        "compose.yaml:13: `include`: https sources are not fetched; download the file and use its local path",
        "compose.yaml:11: `extends`: the service `nobody` does not exist",
        "compose.yaml:6: `env_file`: gone.env does not exist",
    ]
    assert project.problems[2].fix == "did you mean `command`?"
    assert sorted(project.services) == ["a", "b"]
    assert project.services["a"].map["environment"].map["B"].text == "1"


@pytest.mark.filterwarnings("error")
def test_no_message_quotes_a_value(tmp_path_factory: pytest.TempPathFactory) -> None:
    folder = tmp_path_factory.mktemp("composefile")
    (folder / ".env").write_text("A='GMCANARY1\nGMCANARY2 b\n")
    (folder / "compose.yaml").write_text(
        "services: {a: {image: b, ports: [GMCANARY3:4:5:6:7]}}\nx-a: &a GMCANARY4\nx-b: &a GMCANARY5\n"
    )
    project = load([folder / "compose.yaml"])
    assert len(project.problems) == 3
    assert "GMCANARY" not in str(project.problems)
