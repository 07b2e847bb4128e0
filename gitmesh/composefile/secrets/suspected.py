"""Find values that may be secret although neither their name nor their format proves it. Pure.

A value from an environment file is suspected unless it is clearly a setting. A value in the Compose file is
suspected only if it resembles a password. A false alarm costs one command, but git never forgets a secret.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from gitmesh.composefile.common.value import UNSET
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import KEY_FILE, is_secret, last_word, words

_SHORTEST = 4
_SETTING = re.compile(
    r"-?[0-9]{1,5}(?:\.[0-9]+)*|[0-9]+000|v[0-9.]+|(?:[0-9.]+(?i:[kmgt]i?b?|ms|[shdwy%]))+"  # an amount
    r"|[~.]{0,2}/[\w./*-]*|[*/0-9-]{1,5}"  # a path, a field of cron
    r"|[0-9a-f.]*[.:][0-9a-f.:]*(?:/[0-9]+)?"  # an IP address or a network
    r"|(?:[\w.+-]+@)?[a-z0-9*.-]*\.[a-z]{2,}(?::[0-9]+)?|[\w.-]+:[0-9]{2,5}"  # a mail address, a host
    r"|[a-z]{2}[-_](?:[a-z]{2}|[A-Z]{2})|[a-z_]+/(?:[a-z_]+/)*"  # a locale, a folder
    r"|-X(?:m[sxn]|ss)[0-9]+[kmgKMG]"  # Java's memory
    rf"|{KEY_FILE}"
)
_SELECTOR = re.compile(
    r"(?:ENTRYPOINT|(?:CERT)?RESOLVER|MIDDLEWARE|NETWORK|PROFILE|ROLE|LABEL|FILTER)S?"
    r"|PLATFORM|VARIANT|SKIN|STORE|STORAGE|DISK|DBHOST|DBUSER"
)
"""The last word of a variable that selects an option by name. Only a value of `_WORDS` is a setting."""
_WORDS = re.compile(r"[a-z]+(?:[-_@, ]+[a-z]+)*")
_SENDER = re.compile(r"(?:[^\W\d]|[ .'\"-])*<[\w.+-]+@[\w.-]+>")
_BETWEEN = re.compile(r"""[\s,"'\[\]]+""")
_PATH = re.compile(r"https?://[^/?\s]+([^\s,\"']*)")
_PASSWORD = re.compile(r"(?=.*[a-z])(?=.*[A-Z].*[0-9]|.*[0-9].*[A-Z]|.*[!#&%])\w[\w!#&%@$*+?^~-]{7,}")
_EXAMPLE_PASSWORD = re.compile(r"(?i)[\w-]*(?:passw(?:or)?d|secret)[_-]?[0-9]+")
"""An unchanged example password, such as `my-password123`."""
_OPAQUE = re.compile(r"(?=.*[0-9].*[A-Za-z]|.*[A-Z].*[A-Z0-9]).{8,}")
_NUMBERED = re.compile(r"[^\W\d_]{6,}[0-9]+!?")
"""A long word followed by a number, a common form of password."""
SENSITIVE_WORDS = (
    WORD_LISTS["secret"] | WORD_LISTS["codes"] | {"AUTH", "AUTHORIZATION", "HOOK", "PW", "WEBHOOK"}
)
"""Words that make a value doubtful, wherever they are in its name."""
_OPTION = re.compile(
    r"(?:(?:--|-D|-XX:)(?P<name>[A-Za-z][\w.-]*)(?:(?:=|\s+(?!-))(?P<argument>\S+))?"
    r"|-[A-Za-z](?:\s+\w{1,3})?|-XX:[+-]\w+|-X(?:m[sxn]|ss)[0-9]+[kmgKMG])(?:\s+|$)"
)
"""A named option, or one that cannot hold a password. A single letter does not show what follows it."""
_IDENTIFIERS = re.compile(r"[a-z]+(?:[-_., ]+[a-z]+)*|[A-Z]+(?:[-_, ]+[A-Z]+)*|[A-Z][a-z]+")


def suspected_secrets(name: str, value: str, plain: Collection[str], *, from_env_file: bool) -> Iterator[str]:
    """Yield the parts of a variable's value that may be secret. `plain` lists known public words."""
    if len(value) < _SHORTEST or UNSET in value or value in plain:
        return
    if "://" in value:
        # The rest of a URL must stay, because its host may change in the mesh.
        steps = (step for path in _PATH.findall(value) for step in re.findall(r"[\w-]+", path))
        yield from filter(_OPAQUE.fullmatch, steps if from_env_file else ())
        return
    is_code = last_word(name) in WORD_LISTS["codes"] and value.isdecimal()
    may_be = from_env_file or _PASSWORD.fullmatch(value) or _has_secret_suffix(name, value)
    if is_code or _EXAMPLE_PASSWORD.fullmatch(value) or (may_be and not _is_setting(name, value, plain)):
        yield value


def is_likely_setting(name: str, value: str) -> bool:
    """Return whether nothing but its place in an environment file makes a variable suspected."""
    return _IDENTIFIERS.fullmatch(value) is not None and not _is_sensitive(name)


def _is_sensitive(name: str) -> bool:
    return bool(words(name) & SENSITIVE_WORDS) or is_secret(name, "x")


def _is_harmless_options(value: str, plain: Collection[str]) -> bool:
    """Return whether `value` consists of command-line options that would each be a setting as a variable."""
    position = 0
    while position < len(value):
        option = _OPTION.match(value, position)
        if option is None or not _is_harmless_argument(option["name"], option["argument"], plain):
            return False
        position = option.end()
    return True


def _is_harmless_argument(name: str | None, argument: str | None, plain: Collection[str]) -> bool:
    if name is None or argument is None:
        return True
    # `NAME:PASSWORD` looks like `HOST:PORT`, so the host must be an address or a known name.
    host, colon, _ = argument.rpartition(":")
    may_be_login = bool(colon) and host not in plain and not re.fullmatch(r"[0-9.]*|localhost", host)
    is_simple = _IDENTIFIERS.fullmatch(argument) or _SETTING.fullmatch(argument)
    return (
        bool(is_simple)
        and not may_be_login
        and not _is_sensitive(name)
        and _is_setting(name, argument, plain)
    )


def _has_secret_suffix(name: str, value: str) -> bool:
    """Return whether the last word of `name` suggests a secret that `is_secret` rejects.

    `KEY` often names a field and `AUTH` a method, so these need further evidence.
    """
    last, terms = last_word(name), words(name)
    if terms & {"PUBLIC", "PUB"} or is_secret(name, value):
        return False
    if last.endswith(("KEY", "KEYS", "AUTH")) and last not in WORD_LISTS["secret"] - {"KEY", "KEYS"}:
        is_kept = last != "AUTH" and terms & WORD_LISTS["keeps"]
        return bool(is_kept or _OPAQUE.fullmatch(value) or _NUMBERED.fullmatch(value))
    return last in WORD_LISTS["secret"]


def _is_setting(name: str, value: str, plain: Collection[str]) -> bool:
    """Return whether the format or the name's last word shows a non-secret. `USER_CODE` is not a user."""
    if (value.isdecimal() and words(name) & WORD_LISTS["amounts"]) or _SENDER.fullmatch(value):
        return True
    if value.startswith("-") and not _is_sensitive(name) and _is_harmless_options(value, plain):
        return True
    is_selector = _SELECTOR.fullmatch(last_word(name)) and not words(name) & WORD_LISTS["secret"]
    if is_selector and _WORDS.fullmatch(value):
        return True
    if last_word(name) == "ROOT" and words(name) & WORD_LISTS["folders"]:
        return True
    return last_word(name) in WORD_LISTS["plain"] | WORD_LISTS["settings"] or all(
        each in plain or each.upper() in WORD_LISTS["choices"] or _SETTING.fullmatch(each)
        for each in filter(None, _BETWEEN.split(value))
    )
