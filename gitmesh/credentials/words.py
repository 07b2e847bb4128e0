"""Heuristics that classify variables by name and values by format."""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from enum import StrEnum
from functools import lru_cache
from itertools import pairwise

from gitmesh.credentials.word_lists import WORD_LISTS

URL_CREDENTIAL = r"""[^@/\s]+(?:@[^@/\s"',;?]*)*"""
"""A password in a URL. Clients treat the last `@` as its end."""
BASIC_LOGIN = r"""(?i)basic[_-]?auth[ =]["']?(?P<user>[\w.@-]+):(?P<value>[^\s"',;]+)"""
"""A user and a password in an option such as `--basic-auth`."""
HOSTS = ("HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS")
"""The last words of variables that hold a host."""
KEY_FILE = r"[\w./-]+\.(?:pem|crt|cer|p12|pfx|jks|json)|(?:[\w./-]*/)?[\w-]+\.key"
"""The name of a key file."""
PUBLIC_KEY = (
    r"-----BEGIN (?:CERTIFICATE|[A-Z ]*PUBLIC KEY|X509 CRL|DH PARAMETERS)[A-Z ]{0,20}-----"
    r"[\w+/=\s\\]+-----END"
    r"|\b(?:ssh-(?:rsa|ed25519)|ecdsa-sha2-\w+) AAAA[\w+/]+=*"
)
"""A certificate or public key, which looks random but is not secret."""
_SPLIT = re.compile(r"[^A-Za-z0-9]+|(?<=[a-z0-9])(?=[A-Z])")
_BEFORE_SECRET = frozenset(("PRIVATE", "PUBLIC", "PUB", "DB")).union(
    *(WORD_LISTS[each] for each in ("secret", "others", "own", "api", "encrypts", "first", "keeps", "admits"))
)
"""The words that can be joined to the front of a word for a secret."""
_MAX_COMPOUND = 64


@lru_cache(maxsize=4096)
def words(name: str) -> frozenset[str]:
    """Split a name into upper-case words: `DB_rootPassword` gives DB, ROOT and PASSWORD.

    Words for secrets are also found if numbered or joined, as in `PASSWORD2` and `SIGNINGKEY`.
    """
    whole = [each.upper() for each in _SPLIT.split(name) if each]
    return frozenset(whole).union(
        *(_split_compound(each.rstrip("0123456789"), WORD_LISTS["secret"]) for each in whole)
    )


@lru_cache(maxsize=256)  # `APIKEY` splits in two ways, so repeating it would take exponential time
def _split_compound(word: str, endings: frozenset[str]) -> tuple[str, ...]:
    """Split `word` into known words, the last from `endings`. Return () if that is impossible."""
    if word in endings:
        return (word,)
    if len(word) > _MAX_COMPOUND:
        return ()
    for end in sorted((each for each in endings if word.endswith(each)), key=len, reverse=True):
        if before := _split_compound(word.removesuffix(end), _BEFORE_SECRET):
            return (*before, end)
    return ()


def any_of(texts: Iterable[str]) -> str:
    """Return a regular expression that matches any of `texts` literally."""
    return f"(?:{'|'.join(map(re.escape, sorted(texts))) or '(?!)'})"


def last_word(name: str) -> str:
    """Return the last word of a name in upper case, ignoring a numeric suffix."""
    return _SPLIT.split(name.rstrip("_0123456789"))[-1].upper()


class SecretOrigin(StrEnum):
    """Whether the vault generates a secret (MADE) or an operator supplies it (HANDED)."""

    MADE = "made"
    HANDED = "handed"


_SECRET = WORD_LISTS["secret"]
_ENDS = tuple(WORD_LISTS["secret-ends"])
_PAIRS = ({"SNMP", "COMMUNITY"}, *({each, "TOKENS"} for each in ("API", "AUTH", "ACCESS", "BEARER", "ADMIN")))
"""Words that indicate a secret only in combination. `TOKENS` alone is a language model's count."""
_PLURALS = frozenset(("PASSWORDS", "APIKEYS", "TOKENS"))
_PLAIN = WORD_LISTS["plain"]
_SURE = frozenset(["PASSWORD", "PASSWD", "SECRET", "PASSPHRASE"])
"""Words that indicate a secret even next to a word in `_PLAIN`."""
_ABOUT = frozenset(("FILE", "FILENAME", "FILEPATH", "PATH", "LENGTH", "POLICY", "REGEX"))
"""Exceptions to `_SURE`: these words describe a property of a secret."""
_ISSUERS = WORD_LISTS["others"]
"""External issuers of keys, such as mail providers, clouds and Git hosts."""
_HASHES = frozenset(("HASH", "HASHED", "SHA2", "SHA256", "BCRYPT", "ARGON2"))
_INITIAL_USERS = WORD_LISTS["first"]
_DATA_KEY_WORDS = WORD_LISTS["keeps"]
_KEY = re.compile(r"(.*)(?:KEY|SECRET|SALT|PEPPER)S?")
"""A word for a key, capturing the purpose joined to its front."""
_WORKERS = WORD_LISTS["workers"]
_RANDOM = re.compile(r"[A-Za-z0-9+/_=]{16,}|eyJ[\w.-]{20,}")
_LETTERS = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_PIECE = re.compile(rf"{_LETTERS.pattern}|[0-9]+")
_CONSONANT = "[b-df-hj-np-tv-xz]"
_UNPRONOUNCEABLE = rf"(?i)(?!.?.?ql)(?={_CONSONANT}{{4}}|[qjxzv]{_CONSONANT}|{_CONSONANT}[qjxz])"
_PAIRED = frozenset(each[0] + follower for each in WORD_LISTS["followers"] for follower in each[1:])
_WORD = r"(?<![\w+/.:-])[\w+/]{16,}==?(?![\w=])|(?<!sha256:)(?<![\w+])(?<![\w+-]-)[\w+][\w+-]*(?:==?(?!\S))?"
"""Base64, or a word in a URL, path or list. Digests and `--long-option` names are excluded, but a key may
start with one dash."""
_TIMESTAMP = r"(?<![0-9])(?:20[0-9]{6,15}|1[0-9]{9}(?:[0-9]{3})?)(?![0-9])"
_CAMEL_CASE = r"[A-Z]?[a-z]+(?:[0-9]?[A-Z][a-z]+)*"
_NAME_PART = re.compile(
    rf"[A-Za-z0-9]{{0,3}}|[0-9]{{4,6}}|{_TIMESTAMP}|(?:[A-Z]+|{_CAMEL_CASE})(?:[0-9]{{1,3}}|{_TIMESTAMP})?"
)
"""What an identifier has between two separators, such as `s3`, `0042`, `OAUTH2` or `AddUsers20240101`."""
_MAX_ABBREVIATION = 4
_MAX_WORD = 15
_PASSPHRASE = re.compile(r"[0-9]?[A-Za-z]{3,}[0-9]?(?:-[0-9]?[A-Za-z]{3,}[0-9]?){2,}(?:-[0-9]{1,4})?")
"""Password managers join random words or syllables with hyphens, and attach a number."""
_GENERATED = re.compile(r"[!-~]{12,128}")
_SYMBOL = re.compile(r"[^\w./:-]")
"""Punctuation that does not join the words of a name or path."""
_HEX = re.compile(r"(?=[0-9-]*[a-f])[0-9a-f](?:-?[0-9a-f]){15}")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_VALUE = re.compile(r"(?i)|true|false|yes|no|on|off|none|null|[0-9]{1,6}|/[^:]*|[0-9]+[smhd]")
_BASE64_PATH = re.compile(r"/[A-Za-z0-9+/]+={0,2}")
_OPEN_ADDRESS = re.compile(r"[a-z][a-z0-9+]*://[\w.-]+(?::[0-9]+)?(?:/[a-z_-]*[0-9]{0,2})?")
"""A URL that cannot contain a password or key."""
_MAIL_ADDRESS = re.compile(r"[\w.+-]+@[a-z0-9.-]+\.[a-z]{2,}")
_LAST = re.compile(r"(?i)(?:PASSWORD|PASSWD|_PASS|_PWD?|_TOKEN|(?:API|PUSHOVER_USER)_?KEY)$")
_PASSWORD = re.compile(r"(?:(?<!BY)(?<!COM)PASS|PASSWORD|PASSWD|PWD?)$")
"""A password suffix, excluding BYPASS and COMPASS."""
_BACKENDS = frozenset(("DB", "DATABASE", "SQL", "JDBC", "BROKER", "CELERY", "AMQP", "CACHE", "SMTP", "MAIL"))
_OWNER_WORDS = frozenset(("USER", "EMAIL", "LOGIN", "HOST"))
"""Words that name a secret's owner when followed by a `_LAST` suffix: `EMAIL_PASS`."""


def is_secret(name: str, value: str) -> bool:
    """Return whether `name` indicates a secret and `value` is not a switch, number or path."""
    terms = words(name)
    if not _names_secret(terms):
        return False
    is_last = _LAST.search(name) is not None
    is_pin = is_last and "PASS" in name.upper() and value.isdecimal() and len(value) >= 4
    if _VALUE.fullmatch(value) and not is_pin and not _is_secret_with_slash(value):
        return False
    if name in ("keys_zone", "password_encryption"):  # nginx and postgresql.conf settings
        return False
    if last_word(name) in ("FROM", "SENDER") and _MAIL_ADDRESS.fullmatch(value):
        return False
    if is_last:
        terms -= _OWNER_WORDS
    elif re.fullmatch(KEY_FILE, value) and not terms & _SURE:
        return False
    if _OPEN_ADDRESS.fullmatch(value):
        terms -= {"DSN"}
    return _names_secret(terms) and (not terms & _PLAIN or bool(terms & _SURE and not terms & _ABOUT))


def _is_secret_with_slash(value: str) -> bool:
    """Return whether `value` is Base64 or a generated password that happens to start like a path."""
    if _BASE64_PATH.fullmatch(value):
        return "+" in value or "=" in value or is_scrambled(value)
    return not re.fullmatch(r"[\w./-]*", value) and is_random_password(value)


@lru_cache(maxsize=4096)
def _names_secret(terms: frozenset[str]) -> bool:
    is_paired = any(terms >= each for each in _PAIRS)
    return bool(terms & _SECRET) or is_paired or any(each.endswith(_ENDS) for each in terms)


def is_variable_name(word: str) -> bool:
    """Return whether a word after `$` looks like a variable name rather than part of a password."""
    return re.fullmatch(r"[A-Z]+|\w+_\w+", word) is not None


def is_reference(value: str, script: str = "", variables: Container[str] | None = None) -> bool:
    """Return whether `value` starts with a variable expansion rather than a password's literal `$`.

    The surrounding `script` may define variables. If `variables` is None, the name's spelling decides.
    """
    found = re.match(r"\$(?:[{(\"'@*]|\w{0,3}$|(\w+))", value)
    if found is None or found[1] is None:
        return found is not None
    name = found[1]
    is_set = re.search(rf"(?<![\w$]){name}(?:=| = )|\b(?:for|read|read -r) {name}\b", script) is not None
    return (
        is_set or ends_as_secret(name) or (is_variable_name(name) if variables is None else name in variables)
    )


def ends_as_secret(name: str) -> bool:
    """Return whether a name's last word denotes a secret, unlike in `PASSWORD_SENDER`."""
    return last_word(name).endswith((*_SECRET, *_ENDS, *_DATA_KEY_WORDS))


def may_hold_login(name: str) -> bool:
    """Return whether a variable is an address that may include a password. Public addresses do not."""
    terms = [each.upper() for each in _SPLIT.split(name.rstrip("_0123456789")) if each]
    if {*terms} & {"DSN", "CONNECTIONSTRING", "CONNECTIONSTRINGS", "CONNSTR"}:
        return last_word(name) not in _PLAIN - {"URL", "URI"}
    if {*terms} & {"CONNECTION", "CONN"} and {*terms} & {"STRING", "STRINGS", "STR"}:
        return True
    if terms and terms[-1] in ("PROXY", "DATASOURCE"):
        return not {*terms} & {"NO", "TRUST", "TRUSTED", "BEHIND", "USE", "ENABLE", "REVERSE"}
    if not terms or not terms[-1].endswith(("URL", "URI", "URLS", "URIS")):
        return False
    is_store = any(each.lower() in WORD_LISTS["stores"] or each in _BACKENDS for each in terms)
    return is_store or not (terms == ["URL"] or {*terms} & WORD_LISTS["outside"])


def is_common_word(value: str) -> bool:
    """Return whether `value` is common in Compose files, such as `secret` or `postgres`."""
    lists = ("secret", "plain", "settings", "choices", "first", "workers")
    return value.lower() in WORD_LISTS["stores"] or any(value.upper() in WORD_LISTS[each] for each in lists)


def needs_value(name: str) -> bool:
    """Return whether a variable is clearly the project's own password or secret, and so must not be empty."""
    return bool(words(name) & _SURE) and not words(name) & _PLAIN and secret_origin(name) is SecretOrigin.MADE


def looks_generated(value: str) -> bool:
    """Return whether `value` looks like randomly generated letters and digits."""
    if not _RANDOM.fullmatch(value) or _UUID.fullmatch(value):
        return False
    turns = sum(a.isdigit() != b.isdigit() for a, b in pairwise(value))
    return (turns >= 4 and sum(map(str.isdigit, value)) >= 3) or is_scrambled(value)


def is_scrambled(text: str) -> bool:
    """Return whether `text` is long, random and mixed-case. Single-case hashes also occur in file names."""
    return len(text) >= 20 and text not in (text.lower(), text.upper()) and _lacks_words(text)


def _lacks_words(text: str) -> bool:
    """Return whether `text` is too irregular to consist of words.

    Random text changes character class or has an unpronounceable cluster about every second character;
    `camelCase` does about every fifth.
    """
    runs, pieces = re.findall("[A-Za-z0-9]+", text), _PIECE.findall(text)
    joints = len(pieces) - len(runs) + sum(len(re.findall(_UNPRONOUNCEABLE, each)) for each in pieces)
    return joints >= 0.3 * max(sum(map(len, runs)), 12)


def is_random_password(value: str) -> bool:
    """Return whether `value` looks like a password manager's mix of both cases, digits and symbols."""
    if not _GENERATED.fullmatch(value) or value in (value.lower(), value.upper()):
        return False
    runs, pieces = re.findall("[A-Za-z0-9]+", value), _PIECE.findall(value)
    in_words = sum(len(each) for each in _LETTERS.findall(value) if len(each) > 2 and _is_word(each))
    joints, symbols = len(pieces) - len(runs), _SYMBOL.findall(value)
    surprises = joints + len(symbols) + sum(map(_count_rare_pairs, _LETTERS.findall(value)))
    is_mixed = joints > 1 or len(set(symbols)) > 3
    return is_mixed and surprises >= 0.45 * len(value) and in_words <= 0.4 * len(value)


def is_made_of_words(token: str) -> bool:
    """Return whether `token` is an identifier with a few numbers, such as the name of a migration."""
    parts = re.split("[_=-]", token)
    if any(map(_PASSPHRASE.fullmatch, token.split("="))) or not all(map(_is_name_part, parts)):
        return False
    pieces = _LETTERS.findall(token)
    spoken = [each for each in pieces if len(each) > 2 and _is_word(each)]
    abbreviations = [each for each in pieces if not _is_word(each)]
    is_hexadecimal = not "".join(spoken).lower().strip("abcdef")
    is_phrase = len(spoken) + len(re.findall(_TIMESTAMP, token)) > 1
    return is_phrase and not is_hexadecimal and len(abbreviations) <= len(spoken)


def _is_name_part(part: str) -> bool:
    """Return whether `part` is a number, an abbreviation, or words with hardly any abbreviations."""
    if not _NAME_PART.fullmatch(part):
        return False
    pieces = _LETTERS.findall(part)
    unusual = [each for each in pieces if not _is_word(each)]
    if any(len(each) > _MAX_ABBREVIATION for each in unusual):
        return False
    return len(part) <= _MAX_ABBREVIATION or len(unusual) <= len(part) // 16


def _is_word(letters: str) -> bool:
    """Return whether the letters follow each other as they do in words."""
    allowed = 1 if len(letters) > _MAX_ABBREVIATION else 0
    return 1 < len(letters) <= _MAX_WORD and _count_rare_pairs(letters) <= allowed


def _count_rare_pairs(letters: str) -> int:
    return sum(a + b not in _PAIRED for a, b in pairwise(letters.lower()))


def random_words(text: str) -> list[str]:
    """Return the words that may be random by any test, longest first, so that none is written unreviewed."""
    found = re.findall(_WORD, re.sub(PUBLIC_KEY, " ", text))
    long = sorted((each for each in found if len(each) >= 12), key=len, reverse=True)
    tests = (_lacks_words, looks_generated, _is_unbroken, _has_rare_letter_pairs)
    return [each for each in long if any(test(each) for test in tests)]


def _has_rare_letter_pairs(word: str) -> bool:
    """Return whether a mixed-case word has many letter pairs that are rare in real words.

    A key can resemble `camelCase` in its capitals but rarely in its letters. Single-case names are skipped
    because they are full of acronyms.
    """
    runs, pieces = re.findall("[A-Za-z0-9]+", word), _PIECE.findall(word)
    odd = sum(_count_rare_pairs(each) for each in pieces if each.isalpha())
    is_mixed = any(each[1:] != each[1:].lower() and each != each.upper() for each in runs)
    return is_mixed and odd > 1 and len(pieces) - len(runs) + odd >= 0.3 * sum(map(len, runs))


def _is_unbroken(word: str) -> bool:
    """Return whether `word` has a long run without separators or occasional capitals.

    This catches keys that resemble words by chance.
    """
    runs = (each for each in re.findall("[A-Za-z0-9]{20,}", word) if not each.isdecimal())
    return bool(_HEX.search(word)) or any(
        not 0 < sum(map(str.isupper, each)) <= len(each) / 3 for each in runs
    )


def is_worker(name: str) -> bool:
    return bool(words(name) & _WORKERS)


def is_cache(*names: str) -> bool:
    """Return whether any volume or folder name indicates disposable data. `cache-db` does not."""
    return any(last_word(each) in WORD_LISTS["cache"] for each in names)


def secret_origin(name: str) -> SecretOrigin:
    """Infer from a variable's name whether the vault can generate its secret."""
    terms = words(name)
    is_issued = (
        terms & _ISSUERS or terms & {"EMAIL", "SNMP"} or ("CLIENT" in terms and terms & {"ID", "SECRET"})
    )
    # Nobody would know the password for a randomly generated hash.
    is_hash = terms & {"PASSWORD", "PASS"} and terms & _HASHES and not terms & {"SALT", "PEPPER"}
    # The vault generates independent values, not key pairs or fingerprints.
    is_half = "KEY" in terms and terms & {"PRIVATE", "PUBLIC", "FINGERPRINT"}
    return SecretOrigin.HANDED if is_issued or is_hash or is_half or terms & _PLURALS else SecretOrigin.MADE


def names_initial_user(name: str) -> bool:
    """Return whether a variable is named after an initial account, as in `ADMINPASS`."""
    return any(_PASSWORD.sub("", each) in _INITIAL_USERS for each in words(name))


def is_foreign(name: str, ours: str) -> bool:
    """Return whether a variable is named after something outside `ours`, the project's lower-case names."""
    owner_words = (
        words(name)
        - WORD_LISTS["api"]
        - WORD_LISTS["own"]
        - WORD_LISTS["outside"]
        - _INITIAL_USERS
        - _DATA_KEY_WORDS
        - _PLAIN
    )
    return bool(owner_words) and not any(each.lower() in ours for each in owner_words)


def is_external_key(name: str, ours: str) -> bool:
    """Return whether a variable is a token or API key for something outside the project names `ours`."""
    terms = words(name)
    is_key = "APIKEY" in terms or terms >= {"API", "KEY"} or last_word(name) == "TOKEN"
    return (is_key or terms >= {"API", "TOKEN"}) and is_foreign(name, ours)


def rotation_mode_of(name: str) -> str | None:
    """Infer a secret's `takes`: `never` if it may encrypt data, `first-start` for a password, else None."""
    terms = words(name)
    if terms & WORD_LISTS["encrypts"]:
        return "never"
    key_prefixes = {found[1] for each in terms if (found := _KEY.fullmatch(each))}
    may_encrypt = (terms | key_prefixes) & _DATA_KEY_WORDS or not (terms | key_prefixes) & WORD_LISTS[
        "admits"
    ]
    if name.upper().endswith("SECRET_KEY") or (key_prefixes and may_encrypt):
        return "never"
    return "first-start" if is_password(name) else None


def is_password(name: str) -> bool:
    """Return whether a variable's name contains a word for a password, such as `PASS` or `PWD`."""
    return any(map(_PASSWORD.fullmatch, words(name))) or _PASSWORD.search(name.upper()) is not None


def may_hold_host(name: str) -> bool:
    """Return whether a service name in this variable would be a host rather than a database type."""
    terms = words(name)
    return not terms & WORD_LISTS["no-host"] or bool(
        terms & {"HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS", "URL"}
    )


def names_host(name: str) -> bool:
    """Return whether a variable's name explicitly indicates a host."""
    terms = words(name)
    is_place = terms & {*HOSTS, "HOSTS", "SERVERS", "URL", "URI", "ENDPOINT", "UPSTREAM", "SEEDS"}
    return bool(is_place) or name.upper().endswith(("HOST", "HOSTNAME", "SERVER"))


def names_server(name: str, own: frozenset[str] = frozenset()) -> bool:
    """Return whether a variable is named after mail, a data store or a third party, ignoring `own` words."""
    terms = words(name) - own
    return bool(terms & (_ISSUERS | _BACKENDS | {"EMAIL", "MQTT"})) or any(
        each.lower() in WORD_LISTS["stores"] for each in terms
    )


def holds_user(name: str) -> bool:
    """Return whether a variable's name indicates a user name."""
    terms = words(name)
    return bool(terms & {"USER", "USERNAME", "LOGIN", "UID", "ROLE"}) or name.upper().endswith("USER")


def is_port(text: str) -> bool:
    return text.isdecimal() and len(text) <= 5 and 0 < int(text) <= 65535


def holds_port(name: str) -> bool:
    """Return whether a variable's name indicates a port number."""
    return name.upper().endswith("PORT")


def holds_database(name: str) -> bool:
    """Return whether a variable's name indicates a database name rather than its type or login."""
    terms = words(name)
    known = {"DB", "DATABASE", "NAME", "DBNAME", "SCHEMA", "CATALOG", "BASE"}
    found = bool(terms & known) or name.upper().endswith(("DBNAME", "DATABASE"))
    return (
        found
        and not holds_user(name)
        and not terms & {"TYPE", "DRIVER", "CLIENT", "ADAPTER", "ENGINE", "HOST"}
    )


def holds_public_name(name: str) -> bool:
    """Return whether a variable's name may indicate the application's public address."""
    terms = words(name)
    if terms & _ISSUERS or terms & {"TEMPLATES", "REGISTRY", "UPDATE", "PROXY", "BIND", "LISTEN"}:
        return False
    return bool(terms & WORD_LISTS["addresses"]) or name.upper().endswith(("URL", "DOMAIN", "HOST", "FQDN"))


def to_module_name(name: str) -> str:
    """Convert a variable, volume or service name into an identifier that is valid in a module."""
    text = re.sub(r"[^a-z0-9]+", "-", re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", name).lower()).strip("-")
    text = re.sub(r"^[0-9-]+", "", text)[:48].rstrip("-")
    return text or "x"
