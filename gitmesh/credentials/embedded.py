"""Recognise a secret inside a longer value, by its format. The Compose importer replaces these matches."""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.credentials import patterns
from gitmesh.credentials.words import (
    PUBLIC_KEY,
    URL_CREDENTIAL,
    is_reference,
    is_scrambled,
    is_secret,
    looks_generated,
)

ADDRESS = re.compile(
    rf"(?P<head>[A-Za-z][A-Za-z0-9+.-]{{0,63}}://[^:/@\s]*:)(?P<value>{URL_CREDENTIAL})(?=@)"
)
ACCOUNT = re.compile(
    r"(?P<head>(?:^| )[a-z_][\w.-]*(?P<between>[:;]))"
    r"(?P<value>(?![0-9]+\b)[^\s:;/]{3,})(?=(?P=between)(?:[0-9]+|e|)(?:(?P=between)| |$)|(?<=[^:])$)"
)
"""A login in the format of SFTP and Samba servers: `ann:x:1001`, `ann;x`."""
WITH_UID = re.compile(
    r"[a-z_][\w.-]*:[^\s:/]{3,}:(?:e:)?(?:[0-9]{4}|:)(?::\S*)?|[a-z_][\w.-]*;[^\s;/]{3,}(?:;\w*)*"
)
"""An account of that format that is recognisable regardless of its variable."""
_OPTION_NAME = r"[\w-]*(?:password|passwd|requirepass|secret|token|PASSWORD|PWD|SECRET|TOKEN)"
OPTION = re.compile(
    rf"(?P<head>(?:^|(?<=[\s\"']))(?:-p|-a\s+|-pw\s+|(?:--?|(?=[A-Z]))(?P<name>{_OPTION_NAME})[= ])[\"']?)"
    r"(?P<value>(?!-|:'|=>?\s)[^\s\"'|;&)]+)"
)
"""The value of a command option or inline variable that is named like a secret."""
MEMBER = re.compile(
    r"""(?P<head>["'](?P<name>[\w.-]+)["']\s*(?::|=>|\]\s*=)\s*(?P<quote>["']))"""
    r"(?P<value>(?:\\.|(?!(?P=quote))[^\\\n])+)(?=(?P=quote))"
)
"""A quoted key and string value in JSON, Python, PHP or Ruby."""
TOKEN = re.compile(
    r"(?<![A-Za-z0-9:/.-])[A-Za-z0-9+_]{16,}={0,2}(?![A-Za-z0-9/.-])|(?<=[a-z]:)[A-Za-z0-9+_]{16,}={0,2}(?![A-Za-z0-9/.-])"
)
"""A word that could be random and is not part of a path, digest or name."""
SCRAMBLED = re.compile(
    r"""(?<![^\s"'=:])(?!\$)(?:(?=[\w+-]*+[!@#$%^&*?~])[\w!@#$%^&*?~+-]{17,}+|[\w+/]{16,}+==?"""
    r"""|[\w+]*+[.-][\w+.-]*+={0,2})(?![^\s"',;])"""
    r"""|(?<=\w/)[\w+/]{16,}+==?(?![^\s"',;?])"""
)
"""A password-manager password, base64 (also at the end of a path) or a signed token. The whole word is secret
even if only part of it looks random."""
_WINDOW = 4096
"""The number of characters that `holds_password` searches at once."""


def has_random_part(text: str) -> bool:
    return is_scrambled(text) or any(map(looks_generated, TOKEN.findall(text)))


def holds_password(text: str) -> bool:
    """Return whether an import would recognise part of `text` as a secret by its format."""
    # Several patterns take quadratic time, so overlapping windows keep the cost linear. A public key would
    # look like a secret once a window has cut off its heading.
    if len(text) > _WINDOW:
        text = re.sub(PUBLIC_KEY, " ", text)
    step = _WINDOW // 2
    windows = (text[start : start + _WINDOW] for start in range(0, max(len(text) - step, 1), step))
    return any(any(_judge_matches(each)) for each in windows)


def _judge_matches(text: str) -> Iterator[bool]:
    """Yield, for each match of a pattern, whether it is a secret and not a placeholder."""

    def is_literal(value: str) -> bool:
        return not is_reference(value, text, ())

    accounts = [ACCOUNT] if WITH_UID.fullmatch(text) else []
    for found in _matches(text, *(pattern for _, pattern in patterns.ISSUED), *accounts):
        yield not found["head"] or all(map(is_literal, re.findall(r"\$[^$]*", found["value"])))
    for found in _matches(text, ADDRESS, *patterns.LOGINS):
        yield is_literal(found["value"])
    for found in MEMBER.finditer(text):
        yield found["name"] != "key" and is_secret(found["name"], found["value"])
    for found in _matches(text, *patterns.BLOCK_SETTINGS):
        name = re.sub("(?<!s)s$", "", found["name"])
        items = [each[0] for each in patterns.ITEM.finditer(found["value"])]
        for value in items if is_list(found) else [found["value"]]:
            yield is_literal(value) and patterns.is_setting_secret(name, value)
    for found in _matches(text, *patterns.DELIMITED_SETTINGS, *patterns.WORD_SETTINGS):
        yield is_literal(found["value"]) and patterns.is_setting_secret(found["name"], found["value"])
    for found in OPTION.finditer(text):
        if found["name"] and not patterns.SQL_WORD.fullmatch(found["value"]):
            yield is_literal(found["value"])
    for word in (SCRAMBLED, TOKEN):
        for found in re.finditer(f"(?P<public>{PUBLIC_KEY})|{word.pattern}", text):
            yield not found["public"] and has_random_part(found[0])


def is_list(block: re.Match[str]) -> bool:
    """Return whether a match of `BLOCK_SETTINGS` has several items, unlike a text block or a byte array."""
    has_items = "[" in block["head"] or block["value"].startswith(("- ", '"', "'"))
    return has_items and not patterns.BYTES.fullmatch(block["value"])


def _matches(text: str, *searched: re.Pattern[str]) -> Iterator[re.Match[str]]:
    return (found for pattern in searched for found in pattern.finditer(text))
