"""The dump commands that declarations publish."""

from __future__ import annotations

from tests.core.commit_sequence import (
    AT_SPARTA,
    PINNED,
    TWO_PROVIDERS,
    declared,
    deploy_first,
    resolve_next,
)
from tests.core.resolve.support import APP


def test_pg_dump_quotes_identifiers() -> None:
    resolution, _ = resolve_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, {APP: PINNED})
    command = declared(resolution).assignments["app@athens"].bring["database"]
    assert (
        'pg_dump --username=postgres --create --no-tablespaces --quote-all-identifiers app_athens"' in command
    )
