"""A placeholder copied from a suggested fix is rejected."""

from __future__ import annotations

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.refusal import Code
from tests.template import TEMPLATE


def test_placeholder_is_rejected_as_public_name() -> None:
    files = {"assignments/athens/gitea.yaml": b"values: {web.name: VALUE}\n"}
    [refusal] = open_mesh(TEMPLATE).with_files(files).resolve()[1]
    assert refusal.code is Code.VALUE_TYPE and "placeholder" in refusal.message
