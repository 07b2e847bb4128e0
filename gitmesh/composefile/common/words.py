"""What a variable's name tells: whether its value is secret, who makes it, whether it is a host or a name."""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from enum import StrEnum
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from typing import Any

from ryaml import loads  # type: ignore[attr-defined]  # its stubs export nothing

# Every check asks for these, and the strict reader would take a tenth of its time for them.
_SAID: Any = loads((Path(__file__).parent / "words.yaml").read_text("utf-8"))
LISTS = {key: frozenset(each) for key, each in _SAID.items() if isinstance(each, list)}
"""What words tell, as `words.yaml` has them."""
PORTS = {int(number): name for number, name in _SAID["ports"].items()}
"""What speaks something else than HTTP, by its usual port."""
IN_ADDRESS = r"""[^@/\s]+(?:@[^@/\s"',;?]*)*"""
"""A password in an address: clients take the last `@` for its end."""
HOSTS = ("HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS")
"""The last words of variables that hold a host."""
KEY_FILE = r"[\w./-]+\.(?:pem|crt|cer|p12|pfx|jks|json)|(?:[\w./-]*/)?[\w-]+\.key"
"""The name of a file in which keys are kept."""
PUBLIC_KEY = (
    r"-----BEGIN (?:CERTIFICATE|[A-Z ]*PUBLIC KEY|X509 CRL|DH PARAMETERS)[A-Z ]*-----[\w+/=\s\\]+-----END"
    r"|\b(?:ssh-(?:rsa|ed25519)|ecdsa-sha2-\w+) AAAA[\w+/]+=*"
)
"""A certificate or a public key: all of it looks drawn, and none of it is secret."""
_SPLIT = re.compile(r"[^A-Za-z0-9]+|(?<=[a-z0-9])(?=[A-Z])")
_BEFORE_SECRET = frozenset(("PRIVATE", "PUBLIC", "PUB", "DB")).union(
    *(LISTS[each] for each in ("secret", "others", "own", "api", "encrypts", "first", "keeps", "admits"))
)
"""The words that are written as one with a secret's, in front of it."""


@lru_cache(maxsize=4096)
def words(name: str) -> frozenset[str]:
    """The words of a variable's name, in capitals: `DB_rootPassword` is DB, ROOT and PASSWORD. A secret's
    word counts also where it is numbered or run together with others, as in `PASSWORD2` and `SIGNINGKEY`."""
    whole = [each.upper() for each in _SPLIT.split(name) if each]
    return frozenset(whole).union(*(_joined(each.rstrip("0123456789"), LISTS["secret"]) for each in whole))


def _joined(word: str, endings: frozenset[str]) -> tuple[str, ...]:
    """The known words that all of `word` is made of, the last one of `endings`; none where it is not."""
    if word in endings:
        return (word,)
    for end in sorted((each for each in endings if word.endswith(each)), key=len, reverse=True):
        if before := _joined(word.removesuffix(end), _BEFORE_SECRET):
            return (*before, end)
    return ()


def any_of(texts: Iterable[str]) -> str:
    """A pattern for any one of the texts."""
    return f"(?:{'|'.join(map(re.escape, sorted(texts))) or '(?!)'})"


def last_word(name: str) -> str:
    """The word of a name that says what it holds; a number behind it only counts."""
    return _SPLIT.split(name.rstrip("_0123456789"))[-1].upper()


class SecretOrigin(StrEnum):
    """Who a secret is from."""

    MADE = "made"
    HANDED = "handed"


_SECRET = LISTS["secret"]
_ENDS = tuple(LISTS["secret-ends"])
_PAIRS = ({"SNMP", "COMMUNITY"}, *({each, "TOKENS"} for each in ("API", "AUTH", "ACCESS", "BEARER", "ADMIN")))
"""Words that make a name secret together. `TOKENS` alone are what language models count."""
_SEVERAL = frozenset(("PASSWORDS", "APIKEYS", "TOKENS"))
_PLAIN = LISTS["plain"]
_SURE = frozenset(["PASSWORD", "PASSWD", "SECRET", "PASSPHRASE"])
"""These make a name secret beside any of the words before."""
_ABOUT = frozenset(("FILE", "FILENAME", "FILEPATH", "PATH", "LENGTH", "POLICY", "REGEX"))
"""But for these, which say something about a secret."""
_OTHERS = LISTS["others"]
"""Who else issues keys: a mail provider, a cloud, a forge."""
_HASHES = frozenset(("HASH", "HASHED", "SHA2", "SHA256", "BCRYPT", "ARGON2"))
_FIRST = LISTS["first"]
_KEEPS = LISTS["keeps"]
_KEY = re.compile(r"(.*)(?:KEY|SECRET|SALT|PEPPER)S?")
"""A word for a key, after what it is for where the two are written as one."""
_WORKERS = LISTS["workers"]
_DRAWN = re.compile(r"[A-Za-z0-9+/_=]{16,}|eyJ[\w.-]{20,}")
_PIECE = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|[0-9]+")
_HARD = "[b-df-hj-np-tv-xz]"
_UNSPOKEN = rf"(?i)(?!.?.?ql)(?={_HARD}{{4}}|[qjxzv]{_HARD}|{_HARD}[qjxz])"
_PAIRED = frozenset(each[0] + follower for each in LISTS["followers"] for follower in each[1:])
_WORD = r"(?<![\w+/.:-])[\w+/]{16,}==?(?![\w=])|(?<!sha256:)(?<![\w+])(?<![\w+-]-)[\w+][\w+-]*(?:==?(?!\S))?"
"""Base64, or a word between the signs of an address, a path or a list. A digest is none, nor is the name of
a `--long-option`; a key may begin with one dash."""
_HEX = re.compile(r"(?=[0-9-]*[a-f])[0-9a-f](?:-?[0-9a-f]){15}")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_VALUE = re.compile(r"(?i)|true|false|yes|no|on|off|none|null|[0-9]{1,6}|/[^:]*|[0-9]+[smhd]")
_PADDED = re.compile(r"/(?=.*[+=])[A-Za-z0-9+/]+={0,2}")
"""Base64 that happens to begin as a path does."""
_OPEN_ADDRESS = re.compile(r"[a-z][a-z0-9+]*://[\w.-]+(?::[0-9]+)?(?:/[a-z_-]*[0-9]{0,2})?")
"""One with no room for a password or a key."""
_MAIL_ADDRESS = re.compile(r"[\w.+-]+@[a-z0-9.-]+\.[a-z]{2,}")
_LAST = re.compile(r"(?i)(?:PASSWORD|PASSWD|_PASS|_PWD?|_TOKEN|(?:API|PUSHOVER_USER)_?KEY)$")
_PASSWORD = re.compile(r"(?:(?<!BY)(?<!COM)PASS|PASSWORD|PASSWD|PWD?)$")
"""The word for a password at the end of another; a bypass and a compass are none."""
_BACKENDS = frozenset(("DB", "DATABASE", "SQL", "JDBC", "BROKER", "CELERY", "AMQP", "CACHE", "SMTP", "MAIL"))
_WHOSE = frozenset(("USER", "EMAIL", "LOGIN", "HOST"))
"""Before one of those endings these tell whose secret it is: `EMAIL_PASS`."""


def is_secret(name: str, value: str) -> bool:
    """Whether a variable holds a secret, by its name; a switch, a number or a path is none."""
    terms = words(name)
    if not _names_secret(terms):
        return False
    is_last = _LAST.search(name) is not None
    is_pin = is_last and "PASS" in name.upper() and value.isdecimal() and len(value) >= 4
    if _VALUE.fullmatch(value) and not is_pin and not _PADDED.fullmatch(value):
        return False
    if name in ("keys_zone", "password_encryption"):  # of nginx's cache, and of postgresql.conf
        return False
    if last_word(name) in ("FROM", "SENDER") and _MAIL_ADDRESS.fullmatch(value):
        return False
    if is_last:
        terms -= _WHOSE
    elif re.fullmatch(KEY_FILE, value) and not terms & _SURE:
        return False
    if _OPEN_ADDRESS.fullmatch(value):
        terms -= {"DSN"}
    return _names_secret(terms) and (not terms & _PLAIN or bool(terms & _SURE and not terms & _ABOUT))


@lru_cache(maxsize=4096)
def _names_secret(terms: frozenset[str]) -> bool:
    is_paired = any(terms >= each for each in _PAIRS)
    return bool(terms & _SECRET) or is_paired or any(each.endswith(_ENDS) for each in terms)


def is_variable_name(word: str) -> bool:
    """Whether a word behind a `$` is called as people call variables. Any other is more of a password."""
    return re.fullmatch(r"[A-Z]+|\w+_\w+", word) is not None


def is_reference(value: str, script: str = "", variables: Container[str] | None = None) -> bool:
    """Whether what stands in a password's place begins with something that a shell or the program fills in,
    and not with a `$` of the password's own. The `script` that it stands in may set any name. Where the
    `variables` that there are to read are not known, the spelling of a name has to tell."""
    found = re.match(r"\$(?:[{(\"'@*]|\w{0,3}$|(\w+))", value)
    if found is None or found[1] is None:
        return found is not None
    name = found[1]
    is_set = re.search(rf"(?<![\w$]){name}(?:=| = )|\b(?:for|read|read -r) {name}\b", script) is not None
    return (
        is_set or ends_as_secret(name) or (is_variable_name(name) if variables is None else name in variables)
    )


def ends_as_secret(name: str) -> bool:
    """Whether a name says that it holds a secret, and not only something about one, as `PASSWORD_SENDER`."""
    return last_word(name).endswith((*_SECRET, *_ENDS, *_KEEPS))


def may_hold_login(name: str) -> bool:
    """Whether a variable is an address, which may have a password in it. Only the one that people come by
    is known to have none."""
    terms = [each.upper() for each in _SPLIT.split(name.rstrip("_0123456789")) if each]
    if {*terms} & {"DSN", "CONNECTIONSTRING", "CONNECTIONSTRINGS", "CONNSTR"}:
        return last_word(name) not in _PLAIN - {"URL", "URI"}
    if {*terms} & {"CONNECTION", "CONN"} and {*terms} & {"STRING", "STRINGS", "STR"}:
        return True
    if terms and terms[-1] in ("PROXY", "DATASOURCE"):
        return not {*terms} & {"NO", "TRUST", "TRUSTED", "BEHIND", "USE", "ENABLE", "REVERSE"}
    if not terms or not terms[-1].endswith(("URL", "URI", "URLS", "URIS")):
        return False
    is_store = any(each.lower() in LISTS["stores"] or each in _BACKENDS for each in terms)
    return is_store or not (terms == ["URL"] or {*terms} & LISTS["outside"])


def is_usual(value: str) -> bool:
    """Whether a password is a word that compose files are full of, such as `secret` or `postgres`."""
    lists = ("secret", "plain", "settings", "choices", "first", "workers")
    return value.lower() in LISTS["stores"] or any(value.upper() in LISTS[each] for each in lists)


def needs_value(name: str) -> bool:
    """Whether a variable is surely a password or secret of the project's own."""
    return bool(words(name) & _SURE) and not words(name) & _PLAIN and secret_origin(name) is SecretOrigin.MADE


def looks_generated(value: str) -> bool:
    """Whether a value is one that a program drew: letters and digits in no order."""
    if not _DRAWN.fullmatch(value) or _UUID.fullmatch(value):
        return False
    turns = sum(a.isdigit() != b.isdigit() for a, b in pairwise(value))
    return (turns >= 4 and sum(map(str.isdigit, value)) >= 3) or is_scrambled(value)


def is_scrambled(text: str) -> bool:
    """Whether a text is long and has letters of both cases in no order: names of files have hashes."""
    return len(text) >= 20 and text not in (text.lower(), text.upper()) and _lacks_words(text)


def _lacks_words(text: str) -> bool:
    """Whether a text is too disordered for a name made of words. In what is drawn, a new piece begins at
    about every second character, or letters meet as in no word; in `camelCase` one begins at every fifth."""
    runs, pieces = re.findall("[A-Za-z0-9]+", text), _PIECE.findall(text)
    joints = len(pieces) - len(runs) + sum(len(re.findall(_UNSPOKEN, each)) for each in pieces)
    return joints >= 0.3 * max(sum(map(len, runs)), 12)


def drawn_words(text: str) -> list[str]:
    """The words that may be drawn, the longest first, by the widest test: none is written unasked."""
    found = re.findall(_WORD, re.sub(PUBLIC_KEY, " ", text))
    long = sorted((each for each in found if len(each) >= 12), key=len, reverse=True)
    tests = (_lacks_words, looks_generated, _is_unbroken, _is_misspelt)
    return [each for each in long if any(test(each) for test in tests)]


def _is_misspelt(word: str) -> bool:
    """Whether it has both cases, and letters meet as they seldom do in words. A key may have its capitals
    where `camelCase` has them, but hardly ever the letters too. Names of one case are full of acronyms."""
    runs, pieces = re.findall("[A-Za-z0-9]+", word), _PIECE.findall(word)
    odd = sum(a + b not in _PAIRED for each in pieces if each.isalpha() for a, b in pairwise(each.lower()))
    is_mixed = any(each[1:] != each[1:].lower() and each != each.upper() for each in runs)
    return is_mixed and odd > 1 and len(pieces) - len(runs) + odd >= 0.3 * sum(map(len, runs))


def _is_unbroken(word: str) -> bool:
    """Whether a stretch of it is longer than words are. A key may read like words by chance, so here a name
    has to show that it is one: it parts its words by signs, or by a capital now and then."""
    runs = (each for each in re.findall("[A-Za-z0-9]{20,}", word) if not each.isdecimal())
    return bool(_HEX.search(word)) or any(
        not 0 < sum(map(str.isupper, each)) <= len(each) / 3 for each in runs
    )


def is_worker(name: str) -> bool:
    """Whether a service is one that works for another, and that nobody reaches."""
    return bool(words(name) & _WORKERS)


def is_cache(*names: str) -> bool:
    """Whether one of these names of a volume or folder says that it may be lost, as `cache-db` does not."""
    return any(last_word(each) in LISTS["cache"] for each in names)


def secret_origin(name: str) -> SecretOrigin:
    """Whether the vault can make the secret, or somebody else has issued it."""
    terms = words(name)
    is_issued = (
        terms & _OTHERS or terms & {"EMAIL", "SNMP"} or ("CLIENT" in terms and terms & {"ID", "SECRET"})
    )
    # Nobody knows the password of a hash that was drawn.
    is_hash = terms & {"PASSWORD", "PASS"} and terms & _HASHES and not terms & {"SALT", "PEPPER"}
    # The vault draws single values, and two of those are no pair of keys, nor a key and its fingerprint.
    is_half = "KEY" in terms and terms & {"PRIVATE", "PUBLIC", "FINGERPRINT"}
    return SecretOrigin.HANDED if is_issued or is_hash or is_half or terms & _SEVERAL else SecretOrigin.MADE


def is_first_users(name: str) -> bool:
    """Whether a variable is called after a first user, also in one word with what it holds: `ADMINPASS`."""
    return any(_PASSWORD.sub("", each) in _FIRST for each in words(name))


def is_foreign(name: str, ours: str) -> bool:
    """Whether a variable is called after something that is not in `ours`, a project's names in lower case."""
    whose = words(name) - LISTS["api"] - LISTS["own"] - LISTS["outside"] - _FIRST - _KEEPS - _PLAIN
    return bool(whose) and not any(each.lower() in ours for each in whose)


def is_others_key(name: str, ours: str) -> bool:
    """Whether a variable is a token or an API's key, and for nothing in `ours`."""
    terms = words(name)
    is_key = "APIKEY" in terms or terms >= {"API", "KEY"} or last_word(name) == "TOKEN"
    return (is_key or terms >= {"API", "TOKEN"}) and is_foreign(name, ours)


def rotation_mode_of(name: str) -> str | None:
    """How a new value of it would be taken, where the name tells: what may encrypt data never changes, and
    a password may be stored at the first start, as that of a first user or a database is."""
    terms = words(name)
    if terms & LISTS["encrypts"]:
        return "never"
    whose = {found[1] for each in terms if (found := _KEY.fullmatch(each))}
    may_encrypt = (terms | whose) & _KEEPS or not (terms | whose) & LISTS["admits"]
    if name.upper().endswith("SECRET_KEY") or (whose and may_encrypt):
        return "never"
    return "first-start" if is_password(name) else None


def is_password(name: str) -> bool:
    """Whether a secret variable is called a password."""
    return any(map(_PASSWORD.fullmatch, words(name))) or _PASSWORD.search(name.upper()) is not None


def holds_host(name: str) -> bool:
    """Whether a variable whose whole value is a service's name means the host, not a kind of database."""
    terms = words(name)
    return not terms & LISTS["no-host"] or bool(
        terms & {"HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS", "URL"}
    )


def says_host(name: str) -> bool:
    """Whether a variable's name itself says that it holds a host."""
    terms = words(name)
    is_place = terms & {*HOSTS, "HOSTS", "SERVERS", "URL", "URI", "ENDPOINT", "UPSTREAM", "SEEDS"}
    return bool(is_place) or name.upper().endswith(("HOST", "HOSTNAME", "SERVER"))


def names_server(name: str, own: frozenset[str] = frozenset()) -> bool:
    """Whether a variable is about mail, a store or somebody's service. The words `own` are the
    application's."""
    terms = words(name) - own
    return bool(terms & (_OTHERS | _BACKENDS | {"EMAIL", "MQTT"})) or any(
        each.lower() in LISTS["stores"] for each in terms
    )


def holds_user(name: str) -> bool:
    """Whether a variable is a login's name."""
    terms = words(name)
    return bool(terms & {"USER", "USERNAME", "LOGIN", "UID", "ROLE"}) or name.upper().endswith("USER")


def is_port(text: str) -> bool:
    """Return whether `text` is a valid TCP or UDP port number."""
    return text.isdecimal() and len(text) <= 5 and 0 < int(text) <= 65535


def holds_port(name: str) -> bool:
    """Whether a variable is a port's number."""
    return name.upper().endswith("PORT")


def holds_database(name: str) -> bool:
    """Whether a variable is a database's name, and not its kind or its login."""
    terms = words(name)
    known = {"DB", "DATABASE", "NAME", "DBNAME", "SCHEMA", "CATALOG", "BASE"}
    found = bool(terms & known) or name.upper().endswith(("DBNAME", "DATABASE"))
    return (
        found
        and not holds_user(name)
        and not terms & {"TYPE", "DRIVER", "CLIENT", "ADAPTER", "ENGINE", "HOST"}
    )


def holds_public_name(name: str) -> bool:
    """Whether a variable is where the application is reached from outside."""
    terms = words(name)
    if terms & _OTHERS or terms & {"TEMPLATES", "REGISTRY", "UPDATE", "PROXY", "BIND", "LISTEN"}:
        return False
    return bool(terms & LISTS["addresses"]) or name.upper().endswith(("URL", "DOMAIN", "HOST", "FQDN"))


def to_module_name(name: str) -> str:
    """A variable's, volume's or service's name as one that a module can use."""
    text = re.sub(r"[^a-z0-9]+", "-", re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", name).lower()).strip("-")
    text = re.sub(r"^[0-9-]+", "", text)[:48].rstrip("-")
    return text or "x"
