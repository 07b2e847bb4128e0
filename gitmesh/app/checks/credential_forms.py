"""Tell clear credentials, which commands refuse, from doubtful values, which only cause a warning. Pure.

A wrong refusal breaks a script, so a credential is clear only if both its position and its value say so.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache

from gitmesh.core.definition.written_values import REFERENCE
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.credentials.words import (
    BASIC_LOGIN,
    KEY_FILE,
    PUBLIC_KEY,
    URL_CREDENTIAL,
    ends_as_secret,
    is_common_word,
    is_random_password,
    is_scrambled,
    is_secret,
    last_word,
    words,
)

_WINDOW = 1000
"""Several patterns take quadratic time, so longer lines are searched in overlapping parts."""
_MIN_PASSWORD = 5
_MIN_KEY = 12
_HINT = re.compile(
    r"pass|pw|secret|token|key|@|identified|auth|mysql|maria|redis-cli|mongosh|mosquitto|curl|mc |rabbitmqctl"
    r"|hook|telegram|gh[pousr]_|github_pat|glpat|xox|[sr]k_live|discord|gotify|slack|tgram|push|pover|pbul|teams"
)
"""Most lines have none of these, which avoids compiling the importer's patterns."""
_EXPANSION = re.compile(r"\$\{[^{}\n]*\}|\$\([^()\n]*\)|\{\{[^{}\n]*\}\}|%\(\w+\)s")
_REFERENCE = re.compile(r"^(?:[\\'\"]*\$|[<{`\[(]|%[s(]|@[./])|\$[{(]|^(?:(__|[%@]).+\1|[*.x_-]+)$")
"""A value that a shell, a template or the reader replaces, unless it is random."""
_NOT_GENERATED = re.compile(
    r"\$\{[\w.:-]+\}|^(?:\$\{.*\}|\$\(.*\)|\{\{.*\}\}|<[\w.-]+>|%\w+%)$"
    r"|^(?:@\w+@|__\w+__|\$\w+(?:[\[{][\w$'\"]+[\]}]?)+)$"  # a template's marker, an entry of a map
    r"|^\$+(?:[0-9][a-z]?|[a-z][a-z0-9-]*|[PHS])\$|^\{[\w-]+\}"  # a hash, such as `$2y$…` or `{SSHA}…`
    r"|^\$(?=\w*(?i:pass|pw|secret|token|key))\w+$"
    r"|a-z|A-Z"  # a pattern for valid passwords
)
"""References, hashes and patterns, which may look random."""
_SAMPLE = re.compile(
    r"(?i)change.?(?:me|it|this)|example|your|dummy|placeholder|replace|unused|insecure|xxx"
    r"|^(?:redacted|hidden|masked|sample|fixme|string|value|empty|undefined|unset|not.?set)$"
)
_ALGORITHM_PART = re.compile(
    r"(?i)argon2(?:id?|d)?|(?:b|s|yes|md5|sha[0-9]+)?crypt|pbkdf2|s?sha[0-9]{0,3}|md5|blake[23][bs]?|scram|hmac"
    r"|[ehpr]s(?:256|384|512)|aes[0-9]{0,3}|gcm|cbc|ed25519|rsa|plain(?:text)?|cleartext|caching|password"
    r"|128|256|384|512"
)
"""The words in the names of algorithms, such as `argon2id` and `scram-sha-256`."""
_TIME = re.compile(r"1[0-9]{12}|20[0-9]{2}[0-9TZ:.+-]{8,30}")
_DESCRIPTION = re.compile(r"(?i)(?=.*(?:pass|pwd|secret|token|key|test|fake|default|admin|guest))[a-z_.-]+")
_INDIRECT = re.compile(
    rf"(?:~|\.\.?)/.*|(?:file|env|fd|vault|arn|secret):.*|(?>.*://).*|[A-Z]+(?:_[A-Z]+)+|{KEY_FILE}"
)
"""A value that says where the credential is."""
_CODE = re.compile(r"[\w.:]+[(\[].*|\w+\)|.*\.[*+].*|.*\s.*|[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)+", re.DOTALL)
"""An expression, a pattern or a sentence."""
_WORDS = re.compile(r"[A-Za-z]+(?:[_./:-]+(?:[A-Za-z]+|v?[0-9]{1,5}))*")
_IDENTIFIER_PART = re.compile(r"(?:[a-z]+|[0-9]{1,4}[a-z])[0-9]{0,5}|[0-9]{0,12}")
_ADDRESS = re.compile(r"[\w.-]+:[0-9]{2,5}(?:/.*)?|unix:/.*")
_PASSWORD_NAME = re.compile(r"(?i)(?:password|passwd|passphrase|requirepass|masterauth)[_0-9]*$")
_SHORT_PASSWORD_NAMES = frozenset(("PASS", "PW", "PWD"))
"""These also have other meanings, as in `proxy_pass`."""
_KEY_PURPOSES = frozenset((
    "SECRET", "API", "PRIVATE", "MASTER", "ENCRYPTION", "SIGNING", "APP", "AUTH", "JWT", "ADMIN", "SESSION",
    "ROLE", "ACCOUNT",
))  # fmt: skip
_NOT_SECRET = frozenset(("PUBLIC", "PUBLISHABLE", "VITE", "REACT", "HASHED"))
_SWITCHES = frozenset((
    "NO", "SKIP", "ASK", "USE", "SHOW", "HIDE", "ALLOW", "ENABLE", "DISABLE", "RESET", "FORGOT", "GENERATE",
    "WITH", "LABEL",
))  # fmt: skip
"""With these, a word is a choice. Other values are still credentials, as in `NO_REPLY_PASSWORD`."""
_PUBLIC_KEY_PURPOSES = frozenset((
    "PUB", "ANON", "BROWSER", "SEARCH", "VERIFICATION", "PUSHER", "REVERB", "MIXPANEL", "BEACON", "GPG",
))  # fmt: skip
"""These have a public key or token, but their passwords and `_PRIVILEGED` keys are secret."""
_PRIVILEGED = frozenset(("SECRET", "PRIVATE", "MASTER", "ADMIN"))
_PUBLISHED_KEY = re.compile(r"pk[._]|phc_|pub[0-9a-f]{32}|AIza")
"""The keys of Stripe, Mapbox, PostHog, Datadog and Google that sites send to browsers."""
_PRIVATE_KEY = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]{0,9}-----(?:\s|\\n)+(?P<value>[\w+/=]{40,}(?:\s+[\w+/=]{40,})*)"
)
_LIVE_KEY = re.compile(r"\b(?P<value>(?:[sr]k_live_|AGE-SECRET-KEY-1)\w{16,})")
_URL_LOGIN = re.compile(rf"""://(?P<user>[^:/@\s"']*):(?P<value>{URL_CREDENTIAL})@""")
_OPTION = re.compile(r"""(?<![\w-])--(?P<name>[A-Za-z][\w.-]*+) +(?P<value>[^\s"'<>|&;-][^\s"';]*)""")


class CredentialMatch(PartialStruct, frozen=True):
    """A value that may be a credential, and its `line` in the searched text. Never display the value."""

    NOT_COMPARED = ("line",)

    value: str
    is_clear: bool
    line: int = 1


def is_public_key(text: str) -> bool:
    """Return whether the text is an SSH public key or a certificate, without a private key."""
    return re.search(PUBLIC_KEY, text) is not None and "PRIVATE KEY" not in text


@lru_cache(maxsize=4096)  # many modules have the same values
def find_credentials(name: str, text: str, *, is_file: bool = False) -> tuple[CredentialMatch, ...]:
    """Return the literal credentials in the value `text` of the variable or key `name`, which may be empty.

    In a file, a word without digits usually names a choice or a program's variable, and causes no doubt.
    """
    found = [
        CredentialMatch(each["value"], is_clear=True, line=text.count("\n", 0, each.start()) + 1)
        for each in _PRIVATE_KEY.finditer(text)
    ]
    named = _named_credentials(name, text.strip())
    found += (each for each in named if each.is_clear or not (is_file and _is_name(each.value)))
    for number, line in _hinted_lines(text):
        literal = _EXPANSION.sub(REFERENCE, line)
        in_line = [
            each for each in _logins(literal) if each.is_clear or not (is_file and _is_code(each.value))
        ]
        in_line += (each for each in _embedded_credentials(literal) if not (is_file and _is_code(each.value)))
        found += (CredentialMatch(each.value, each.is_clear, number) for each in in_line)
    return tuple(dict.fromkeys(found))


def _hinted_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield (line number, text) for what may have a credential. Editors count only line feeds."""
    step = _WINDOW // 2
    for number, whole in enumerate(text.split("\n"), 1):
        for line in whole.splitlines():
            parts = (line[start : start + _WINDOW] for start in range(0, max(len(line) - step, 1), step))
            yield from ((number, each) for each in parts if _HINT.search(each.lower()))


def _logins(line: str) -> Iterator[CredentialMatch]:
    """Yield the passwords that follow a user's name and a colon."""
    for found in (*_URL_LOGIN.finditer(line), *re.finditer(BASIC_LOGIN, line)):
        for each in _passwords(found["value"]):
            yield CredentialMatch(each.value, each.is_clear and each.value != found["user"])


def _embedded_credentials(line: str) -> Iterator[CredentialMatch]:
    """Yield the credentials in a line's options, settings and tokens."""
    from gitmesh.credentials import patterns  # lazy: the patterns are slow to compile

    for pattern in patterns.LOGINS:
        for found in pattern.finditer(line):
            yield from _passwords(found["value"])
    for pattern in (*patterns.DELIMITED_SETTINGS, *patterns.WORD_SETTINGS):
        for found in pattern.finditer(line):
            yield from _named_credentials(found["name"], found["value"])
    for found in _OPTION.finditer(line):
        # After a switch such as `--random-password`, a word is the next argument.
        if found["name"] in ("password", "requirepass") or not _WORDS.fullmatch(found["value"]):
            is_switch = bool(words(found["name"]) & _SWITCHES)
            for each in _named_credentials(found["name"], found["value"]):
                yield CredentialMatch(each.value, each.is_clear and not is_switch)
    for kind, pattern in (*patterns.ISSUED, ("token", _LIVE_KEY)):
        for found in pattern.finditer(line):
            # A hash, a monitor's URL and the key in a Sentry DSN give no access by themselves.
            is_weak = kind == "password-hash" or found[0].startswith(("hc-ping", "http"))
            # A manual writes words in the fields of a URL, as in `discord://token@channel`.
            has_key = any(map(_is_key, re.split(r"[@?&#\[\]]", found["value"])))
            if not _is_reference(found["value"]):
                yield CredentialMatch(found["value"], not is_weak and has_key and _is_key(found["value"]))


def _named_credentials(name: str, value: str) -> Iterator[CredentialMatch]:
    """Yield the value if its name says that it is a credential."""
    name = re.sub(r"\W", "_", name)
    name = re.sub(r"(?i)(?<=secret_key)_base$", "", name)  # Rails and Phoenix
    if not (ends_as_secret(name) and is_secret(name, value)) or name.lower() in ("key", "keys"):
        return
    if _is_reference(value) or _INDIRECT.fullmatch(value) or is_public_key(value):
        return
    terms, last = words(name), last_word(name)
    if terms & _NOT_SECRET or _PUBLISHED_KEY.match(value) or (terms & _SWITCHES and _is_code(value)):
        is_clear = False
    elif _PASSWORD_NAME.search(name):
        is_clear = _is_password(value)
    elif last in _SHORT_PASSWORD_NAMES:
        is_clear = _is_password(value) and not (_is_name(value) or _ADDRESS.fullmatch(value))
    elif last.endswith("SECRET"):
        is_clear = _is_password(value) and not _is_identifier(value)
    elif terms & _PUBLIC_KEY_PURPOSES and not terms & _PRIVILEGED:
        is_clear = False
    else:
        is_key = last.endswith("TOKEN") or (last.endswith("KEY") and bool(terms & _KEY_PURPOSES))
        is_clear = is_key and _is_key(value)
    yield CredentialMatch(value, is_clear)


def _passwords(value: str) -> Iterator[CredentialMatch]:
    """Yield a value in the position of a password, unless something replaces it."""
    if not _is_reference(value):
        yield CredentialMatch(value, _is_password(value))


def _is_reference(value: str) -> bool:
    return _REFERENCE.search(value) is not None and not _is_generated(value)


def _is_generated(value: str) -> bool:
    """Return whether the value is random, so that any resemblance to a reference, code or name is chance."""
    return is_random_password(value) and not _NOT_GENERATED.search(value)


def _is_password(value: str) -> bool:
    is_sample = _SAMPLE.search(value) or _DESCRIPTION.fullmatch(value) or is_common_word(value)
    is_expression = _CODE.fullmatch(value) and not re.search("[0-9]", value)
    may_expand = re.search(r"\$[A-Z_]{2,}\b", value)
    is_algorithm = all(map(_ALGORITHM_PART.fullmatch, re.split("[_-]", value)))
    if len(value) < _MIN_PASSWORD or is_sample or is_algorithm:
        return False
    return not (is_expression or may_expand) or _is_generated(value)


def _is_key(value: str) -> bool:
    return (
        len(value) >= _MIN_KEY
        and _is_password(value)
        and not (_is_identifier(value) or _TIME.fullmatch(value))
    )


def _is_identifier(value: str) -> bool:
    """Like `_is_name`, but a name of several lower-case parts may have digits, as `s3-backup` does."""
    parts = re.split(r"[_./:,=-]", value)
    return _is_name(value) or (len(parts) > 1 and all(map(_IDENTIFIER_PART.fullmatch, parts)))


def _is_name(value: str) -> bool:
    """Return whether the value consists of words, as the name of a host or of a stored secret does."""
    return _WORDS.fullmatch(value) is not None and not (is_scrambled(value) or _is_generated(value))


def _is_code(value: str) -> bool:
    return _is_name(value) or _CODE.fullmatch(value) is not None
