"""Decide whether a variable of a `.env` file needs encryption, without a Compose project around it. Pure."""

from __future__ import annotations

import re

from gitmesh.composefile.secrets.suspected import SENSITIVE_WORDS, suspected_secrets
from gitmesh.credentials.embedded import holds_password
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import ends_as_secret, is_secret, last_word, random_words, words

_SWITCH = re.compile(r"(?i)|true|false|yes|no|on|off|none|null|[01]")
_ORIGINS = re.compile(
    r"(?:(?:https?|wss?|rediss?|smtps?|amqps?)://[\w.*-]+(?::[0-9]+)?(?:/[0-9]{0,2})?(?:[, ]+|$))+"
)
"""URLs without a login, path or query, any of which could be a credential, as could `ntfy://TOPIC`."""
_COMPOUND = re.compile(r"[=;?]|:(?![0-9]+(?:[, ]|$))|^[\w-]+\.[\w.-]+/")
"""A part of a login, a connection string or a URL without its scheme."""
_FILE_NAME = re.compile(r"[\w ~-]*[./][\w ./~-]*")
_QUANTITIES = WORD_LISTS["amounts"] | {"LENGTH", "MIN", "MINUTES", "HOURS", "DAYS", "PORT"}


def is_evidently_secret(name: str, value: str) -> bool:
    """Return whether the variable's name or the value's format shows a secret."""
    return is_secret(name, value) or holds_password(value)


def is_switch(value: str) -> bool:
    """Return whether the value is empty or means yes, no or nothing."""
    return _SWITCH.fullmatch(value) is not None


def may_be_secret(name: str, value: str) -> bool:
    """Return True unless the value is clearly a setting. Needless encryption costs little."""
    if is_switch(value):
        return False
    if is_evidently_secret(name, value) or ends_as_secret(name) or random_words(value):
        return True
    if last_word(name) == "FILE":
        return not _FILE_NAME.fullmatch(value)
    if words(name) & SENSITIVE_WORDS:
        return not (value.isdecimal() and words(name) & _QUANTITIES)
    if "://" in value:
        return not _ORIGINS.fullmatch(value)
    if _COMPOUND.search(value):
        return True
    return any(suspected_secrets(name, value, (), from_env_file=True))
