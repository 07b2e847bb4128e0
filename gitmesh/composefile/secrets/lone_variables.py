"""Decide whether a variable of a `.env` file needs encryption, without a Compose project around it. Pure."""

from __future__ import annotations

import re

from gitmesh.composefile.common.words import ends_as_secret, is_secret, random_words
from gitmesh.composefile.secrets.collect import holds_password
from gitmesh.composefile.secrets.suspected import suspected_secrets

_SWITCH = re.compile(r"(?i)true|false|yes|no|on|off|none|null|[01]")
_ORIGINS = re.compile(r"(?:[a-z][a-z0-9+]*://[\w.*-]+(?::[0-9]+)?(?:/[0-9]{0,2})?(?:[, ]+|$))+")
"""URLs without a login, path or query, any of which could be a credential."""


def is_evidently_secret(name: str, value: str) -> bool:
    """Return whether the variable's name or the value's format shows a secret."""
    return is_secret(name, value) or holds_password(value)


def may_be_secret(name: str, value: str) -> bool:
    """Return True unless the value is clearly a setting. Needless encryption costs little."""
    if not value or _SWITCH.fullmatch(value):
        return False
    if is_evidently_secret(name, value) or ends_as_secret(name) or random_words(value):
        return True
    if "://" in value:
        return not _ORIGINS.fullmatch(value)
    return any(suspected_secrets(name, value, (), from_env_file=True))
