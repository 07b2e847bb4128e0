"""The vault never replaces a value silently, regardless of its name."""

from __future__ import annotations

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.emit.module_yaml import format_document
from tests.composefile.drafts import compose_text, draft_compose, ledger_messages


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("CALLS_SECRET_KEY", "GMCANARY1"),
        ("CLOUD_APP_SECRET", "GMCANARY1"),
        ("ROUTER_ADMIN_PASSWORD", "GMCANARY1"),
        ("PHOTOS_SESSION_TOKEN", "GMCANARY1"),
        ("ROUTER_PASSWORD", "${OF_THE_SHELL}"),
        ("RESTIC_PASSWORD", "GMCANARY1"),
        ("ENCRYPTION_KEY", "GMCANARY1"),
        ("SECRET_KEY", "GMCANARY1"),
        ("WEB_JWT_SECRET", "GMCANARY1"),
        ("ADMIN_PASSWORD", "GMCANARY1"),
    ],
)
def test_a_value_that_may_be_needed_again_is_asked_about(folder, name, value):
    done = draft_compose(folder, compose_text(f"environment: {{{name}: '{value}'}}"))
    assert name in ledger_messages(done, Disposition.ASKS)


@pytest.mark.parametrize("name", ["USER_PASSWORDS", "LOGIN_SECRETS", "RESET_TOKEN", "FILE_ENCRYPTION_KEY"])
def test_secret_suffix_counts_with_any_prefix(folder, name):
    done = draft_compose(
        folder, compose_text(f"environment: {{{name}: 'gmcanary,tulip', USER_ID_KEY: subject}}")
    )
    assert b"tulip" not in format_document(done.module) and b"subject" in format_document(done.module)
