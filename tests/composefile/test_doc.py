"""The Compose guide matches the importer. GITMESH_BLESS=1 updates its generated parts."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.emit.service_keys import UNSUPPORTED_KEYS
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import AnyImageRegistry, template_mesh
from tests.real import PROJECT

GUIDE = PROJECT / "docs/how-to/import-compose.md"


def assert_current(page: Path, pattern: str, expected: str) -> None:
    """Assert that the part of `page` matched by `pattern` equals `expected`."""
    part = re.compile(pattern, re.DOTALL)
    if os.environ.get("GITMESH_BLESS") == "1":
        page.write_text(part.sub(lambda _: expected, page.read_text()))
    assert part.findall(page.read_text()) == [expected]


def test_guide_shows_the_generated_module(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path_factory.mktemp("composefile"))
    (compose,) = re.findall(r"# forge/compose.yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    Path("forge/data").mkdir(parents=True)
    Path("forge/compose.yaml").write_text(compose)
    Path("forge/.env").write_text("DB_PASSWORD=GMCANARY1\nSESSION_SECRET=GMCANARY2\n")
    done = draft_module(
        load([Path("forge/compose.yaml")]), "forge", template_mesh().mesh, images=AnyImageRegistry()
    )
    module = format_document(done.module).decode().replace("0" * 64, "…")
    assert_current(GUIDE, r"(?<=# modules/forge/module.yaml\n).*?(?=```)", module)


def test_guide_lists_the_unsupported_keys() -> None:
    keys = ", ".join(f"`{key}`" for key in sorted(UNSUPPORTED_KEYS))
    assert_current(GUIDE, r"(?<=prints any alternative:\n\n)[^\n]*", f"{keys}.")
