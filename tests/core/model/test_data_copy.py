"""The dump commands that declarations publish."""

from __future__ import annotations

import pytest

from gitmesh.core.model.format_versions import V0_2
from tests.core.commit_sequence import (
    AT_SPARTA,
    PINNED,
    TWO_PROVIDERS,
    declared,
    deploy_first,
    resolve_next,
)
from tests.core.resolve.support import APP, base_at
from tests.formats import CURRENT_RELEASE


@pytest.mark.parametrize(("release", "added"), [(V0_2, ""), (CURRENT_RELEASE, " --quote-all-identifiers")])
def test_pg_dump_quotes_identifiers_without_changing_released_formats(release: str, added: str) -> None:
    files = {**TWO_PROVIDERS, **base_at(release)}
    resolution, _ = resolve_next(deploy_first(files, AT_SPARTA), files, {APP: PINNED})
    command = declared(resolution).assignments["app@athens"].bring["database"]
    assert f'pg_dump --username=postgres --create --no-tablespaces{added} app_athens"' in command
