"""Absolute paths that a module's scripts use as defaults for environment variables (A3)."""

from __future__ import annotations

import pytest

from gitmesh.core.definition.fallbacks import Fallback, find_fallback_paths
from gitmesh.core.model.mesh import Module
from gitmesh.core.model.refusal import At, Span


def _fallbacks(code: str) -> tuple[Fallback, ...]:
    return find_fallback_paths(Module("app", At("modules/app/module.yaml"), sources={"run": code.encode()}))


@pytest.mark.rule("A3")
@pytest.mark.parametrize(
    "code",
    [
        'cd "${DATA:-/srv/app}"',
        ': "${DATA:=/srv/app}"',
        "cd ${DATA-/srv/app}",
        'cd ${DATA:-"/srv/app"}',
        'os.environ.get("DATA", "/srv/app")',
        "os.getenv('DATA', '/srv/app')",
        'os.environ.get("DATA") or "/srv/app"',
        "const d = process.env.DATA || '/srv/app'",
        "const d = process.env['DATA'] ?? `/srv/app`",
        'ENV.fetch("DATA", "/srv/app")',
        "ENV['DATA'] || '/srv/app'",
        "getenv('DATA') ?: '/srv/app'",
    ],
)
def test_fallback_path_is_found(code: str) -> None:
    assert [(each.variable, each.path) for each in _fallbacks(code)] == [("DATA", "/srv/app")]


@pytest.mark.rule("A3")
@pytest.mark.parametrize(
    "code",
    ["cd /srv/app", "${DATA:?}", "${NAME:-app/x}", 'os.environ["DATA"]', "process.env.DATA || 'x'"],
)
def test_other_paths_and_other_fallbacks_are_left_alone(code: str) -> None:
    assert _fallbacks(code) == ()


@pytest.mark.rule("A3")
def test_fallbacks_are_located_in_source_order() -> None:
    found = _fallbacks("#!/bin/sh\nA=${A:-/a}\n  B=${B:-/bc}\n")
    assert [each.at for each in found] == [
        At("modules/app/run", span=Span(2, 8, 2, 10)),
        At("modules/app/run", span=Span(3, 10, 3, 13)),
    ]
