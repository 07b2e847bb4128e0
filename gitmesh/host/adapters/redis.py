"""Redis and Valkey: two users for each consumer, which reach its own keys and no others.

The keys of a consumer begin with `<as>:`, and the rules of its users say so. It has a database number of its
own besides, the only one that its users may select, so that it can't list the names of others' keys. Which
it is stands in these rules, and beside the data for when its users are gone. No password reaches the server,
only its SHA-256 (C10).
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.rotation import Slot
from gitmesh.host.adapters.base import (
    IDENTITY,
    Backend,
    BrokenResourceError,
    Consumer,
    Credential,
    EnsureResult,
    Inventory,
    Login,
    RejectedError,
    ResourceGoneError,
    ServerAdapter,
    administrator,
    foreign_user,
    login_of,
    own_login,
    parse_login,
    require_credential,
    server_address,
)
from gitmesh.host.adapters.redis_session import RedisSession
from gitmesh.trust.secret import Secret

NUMBERS = "gitmesh:databases"
"""The key, in database 0, that holds each consumer's database number."""

_EVERYBODYS = ("SCRIPT FLUSH", "SCRIPT KILL", "SCRIPT DEBUG NO", "MEMORY PURGE")
"""Calls that concern the whole server, and that it counts neither as dangerous nor as its administrator's."""
_COMMANDS = (
    *("+@all", "-@admin", "-@dangerous", "+info", "+keys", "+sort", "+sort_ro", "-function", "-select"),
    *("-" + "|".join(each.lower().split()[:2]) for each in _EVERYBODYS),
)
"""All that touches only one's own keys. `function` is left out, since functions are the whole server's."""
_FORBIDDEN = (
    *_EVERYBODYS,
    "FLUSHALL",
    "SWAPDB 0 1",
    "CONFIG SET x y",
    "ACL SETUSER x",
    "SHUTDOWN",
    "MONITOR",
)
"""Calls by which a user's commands are tested: each version of the server spells the same rules otherwise."""
_SELECT = "+select|"
_RESTORED = "after a restore, see docs/how-to/restore-database.md"
_NO_FILE = "not configured to use an ACL file"


class Redis(ServerAdapter):
    """The adapter."""

    def inventory(self, backend: Backend) -> Inventory:
        """As `Adapter.inventory`: by the rules of the server's users."""
        try:
            session = self._administration(backend)
        except RejectedError as rejected:
            raise type(rejected)(f"{rejected} ({_RESTORED})") from None
        with session:
            users, numbers = _users(session), _numbers(session)
            signing_in = (each for each in users.values() if each.signs_in)
            used = {each.as_: each.number for each in signing_in if each.number is not None}
            lost = {as_: number for as_, number in sorted(used.items()) if as_ not in numbers}
            remarks = _without_password(session, users)
            failures = _refuses_writes(session) + ((_emptied(lost),) if lost and _persists(session) else ())
        return Inventory(
            frozenset(Login(each.as_, each.slot) for each in users.values() if each.signs_in),
            frozenset(Login(each.as_, each.slot) for each in users.values() if not each.signs_in),
            frozenset(numbers) | {each.as_ for each in users.values()},
            remarks=remarks,
            failures=failures,
        )

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """As `Adapter.ensure`; answers `db`, the database number."""
        credential = require_credential(consumer, credential)
        _check(consumer)
        login = own_login("Redis", consumer, credential)
        with self._administration(backend) as session:
            if _check_own(session, consumer, login):
                _check_keys(consumer, login, _rules(session, login) or [])
            kept, users = _numbers(session), _users(session).values()
            numbers = kept | {each.as_: each.number for each in users if each.number is not None}
            # It stays missed until a person has said that it is meant: `inventory` tells by the number.
            is_missed = consumer.as_ in numbers.keys() - kept and not consumer.begins and _persists(session)
            if consumer.as_ not in numbers and not consumer.begins:
                numbers |= _found(session, consumer)
            is_new = consumer.as_ not in numbers
            if is_new and not consumer.begins and _persists(session):
                raise ResourceGoneError(f"the keys of {consumer.as_}")
            number = _free(session, consumer, numbers) if is_new else numbers[consumer.as_]
            # A server that is full or can't save takes no write.
            if kept.get(consumer.as_) != number and not is_missed:
                session.run("HSET", NUMBERS, consumer.as_, number)
            keys = (f"~{consumer.as_}:*", f"&{consumer.as_}:*")
            session.run(
                # A server's own settings may give whoever is new all channels.
                "ACL", "SETUSER", login, "reset", "resetchannels", "on", _digest(credential.secret), *keys,
                *_COMMANDS, f"+select|{number}",
            )  # fmt: skip
            _save(session)
        return EnsureResult({"db": number}, is_new)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """As `Adapter.confirm`; its rules are looked at where the administrator is let in."""
        credential = require_credential(consumer, credential)
        with self._session(backend, credential.login, credential.secret) as session:
            session.run("EXISTS", f"{consumer.as_}:")
        try:
            session = self._administration(backend)
        except RejectedError:
            return
        with session:
            _check_rules(session, consumer, credential)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """As `Adapter.retire`."""
        _check(consumer)
        login = login_of(consumer, slot)
        with self._administration(backend) as session:
            clients = () if at_once else str(session.run("CLIENT", "LIST")).splitlines()
            if _check_own(session, consumer, login):
                if any(f"user={login}" in each.split() for each in clients):
                    session.run("ACL", "SETUSER", login, "off", "resetpass")  # whoever is in stays
                else:
                    session.run("ACL", "DELUSER", login)  # which ends its sessions
            _save(session)

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.purge`: its keys go from every database, wherever its clients wrote."""
        self.remove(backend, consumer)
        with self._administration(backend) as session:
            for each in _with_keys(session):
                session.run("SELECT", each)
                for keys in _scan(session, consumer):
                    session.run("UNLINK", *keys)
            session.run("SELECT", 0)
            session.run("HDEL", NUMBERS, consumer.as_)

    def apply(self, backend: Backend, value: Secret) -> None:
        """As `Adapter.apply`."""
        address, port = server_address("redis", backend)
        login, current = administrator("redis", backend)
        try:
            session = RedisSession(address, port, login, current, limit=self._limit)
        except RejectedError:
            pass  # `value` may be in force already, from before a kill; whether it is, the last session tells
        else:
            with session:
                session.run("ACL", "SETUSER", login, "resetpass", _digest(value))
                try:
                    _save(session)
                except RejectedError:
                    # The node goes on with the one before, and a restart would bring that back.
                    session.run("ACL", "SETUSER", login, "resetpass", _digest(current))
                    raise
        with RedisSession(address, port, login, value, limit=self._limit) as session:
            _save(session)  # a kill may have come before that

    def _administration(self, backend: Backend) -> RedisSession:
        return self._session(backend, *administrator("redis", backend))

    def _session(self, backend: Backend, login: str, secret: Secret) -> RedisSession:
        address, port = server_address("redis", backend)
        return RedisSession(address, port, login, secret, limit=self._limit)


# --- users ---------------------------------------------------------------------------------------------


class _User(Struct, frozen=True):
    """What the server's rule says of a consumer's login."""

    as_: str
    slot: Slot
    number: int | None
    signs_in: bool


def _users(session: RedisSession) -> dict[str, _User]:
    """The consumers' logins by name."""
    found = {}
    for line in session.run("ACL", "LIST"):
        _, name, *rules = str(line).split()
        login = parse_login(name)
        if login is not None and _is_login_of(login.as_, rules):
            signs_in = "on" in rules and any(each.startswith("#") or each == "nopass" for each in rules)
            found[name] = _User(login.as_, login.slot, _number(rules), signs_in)
    return found


def _without_password(session: RedisSession, consumers: Collection[str]) -> tuple[str, ...]:
    """Names the users as whom anybody reaches keys. Those of `consumers` are put right."""
    users = (str(line).split()[1:] for line in session.run("ACL", "LIST"))
    return tuple(
        f"the user {login} needs no password; set one (the administrator's is in the vault) with this "
        f"command, followed by ACL SAVE: ACL SETUSER {login} >PASSWORD"
        for login, *rules in users
        if login not in consumers and {"on", "nopass"} <= {*rules} and any(each[0] in "~%" for each in rules)
    )


def _is_login_of(as_: str, rules: list[str]) -> bool:
    """Told by its keys or its channels: whoever gives it all of either replaces that rule."""
    return f"~{as_}:*" in rules or f"&{as_}:*" in rules


def _number(rules: list[str]) -> int | None:
    """The one database that a user may select; None where somebody let it select others."""
    numbers = [each.removeprefix(_SELECT) for each in rules if each.startswith(_SELECT)]
    return int(numbers[0]) if len(numbers) == 1 and numbers[0].isdecimal() else None


def _check_keys(consumer: Consumer, login: str, rules: list[str]) -> None:
    """`BrokenResourceError` where it reaches other keys. A person takes that back: the application may have
    data there."""
    own = f"~{consumer.as_}:*"
    if any(each[0] in "~%(" and each != own for each in rules):
        taken = f"ACL SETUSER {login} clearselectors resetkeys {own}"
        raise BrokenResourceError(f"the consumer has access beyond its own data; revoke it with: {taken}")


def _check_rules(session: RedisSession, consumer: Consumer, credential: Credential) -> None:
    """`BrokenResourceError` where the user has other passwords or rights than it was given."""
    login = credential.login
    rules = _rules(session, login) or []
    _check_keys(consumer, login, rules)
    if [each for each in rules if each.startswith("#")] != [_digest(credential.secret)]:
        raise BrokenResourceError(f"{login} can sign in without its own password")
    for each in _FORBIDDEN:
        if _may(session, login, each):
            raise BrokenResourceError(f"{login} can run a command that affects all consumers: {each}")
    number = _number(rules)
    if number is None:
        raise BrokenResourceError(f"{login} is not restricted to one database")
    if not _has_database(session, number):
        raise BrokenResourceError(
            f"the server has no database {number}; start it with `databases {number + 1}` or more"
        )
    if not _may(session, login, f"SET {consumer.as_}: x"):
        raise BrokenResourceError(f"{login} cannot write its own keys")


def _may(session: RedisSession, login: str, call: str) -> bool:
    try:
        return bool(session.run("ACL", "DRYRUN", login, *call.split()) == "OK")
    except RejectedError:  # the server's settings took that command away from everybody
        return False


def _rules(session: RedisSession, login: str) -> list[str] | None:
    """What the server says of a user, word by word; None where there is none."""
    users = (str(line).split() for line in session.run("ACL", "LIST"))
    return next((words[2:] for words in users if words[1:2] == [login]), None)


def _check_own(session: RedisSession, consumer: Consumer, login: str) -> bool:
    """Whether there is such a user; `RejectedError` for one that is not this consumer's."""
    rules = _rules(session, login)
    if rules is not None and not _is_login_of(consumer.as_, rules):
        raise foreign_user(consumer, login, "ACL DELUSER")
    return rules is not None


def _save(session: RedisSession) -> None:
    """Have the users outlive a restart. A server without a file for them gets them again by a later pull."""
    try:
        session.run("ACL", "SAVE")
    except RejectedError as rejected:
        if _NO_FILE not in str(rejected):
            raise


def _digest(secret: Secret) -> str:
    return f"#{hashlib.sha256(secret.reveal()).hexdigest()}"


# --- databases -----------------------------------------------------------------------------------------


def _numbers(session: RedisSession) -> dict[str, int]:
    """By consumer the database that it has or had, as it stands beside the data."""
    reply = session.run("HGETALL", NUMBERS)
    return {str(as_): int(number) for as_, number in reply.items()}


def _emptied(lost: Mapping[str, int]) -> str:
    """The numbers of these consumers went with their keys, and their users stayed. They go on with what they
    find, so nothing is gained by holding back their logins."""
    pairs = " ".join(f"{as_} {number}" for as_, number in lost.items())
    return (
        f"the server has lost the keys of {', '.join(lost)} (as after FLUSHALL), or only their database "
        "numbers in database 0; restore its data, or if the keys still exist or were deleted on purpose, "
        f"run in database 0: HSET {NUMBERS} {pairs}"
    )


def _refuses_writes(session: RedisSession) -> tuple[str, ...]:
    """Why it takes none, if so: it is full, could not save, or is a replica."""
    try:
        session.run("SET", f"{NUMBERS}:none", "", "XX")  # only if there is that key, so nothing changes
    except RejectedError as rejected:
        return (f"the server rejects writes: {str(rejected).partition(': ')[2]}",)
    return ()


def _free(session: RedisSession, consumer: Consumer, numbers: Mapping[str, int]) -> int:
    """A database for who has none: the one it had before the server was rebuilt, else the least used one. The
    first is nobody's, since every session begins there."""
    before = consumer.answered.get("db")
    if isinstance(before, int) and _has_database(session, before):
        return before
    used, filled = Counter(numbers.values()), _with_keys(session)
    best = sorted(range(1, 16), key=lambda each: (used[each], each in filled, each))
    return next((each for each in best if _has_database(session, each)), 0)


def _has_database(session: RedisSession, number: int) -> bool:
    """It is tried, since a server's settings may take CONFIG away."""
    try:
        session.run("SELECT", number)
    except RejectedError:
        return False
    session.run("SELECT", 0)
    return True


def _with_keys(session: RedisSession) -> list[int]:
    """The databases that have any."""
    return [int(each.removeprefix("db")) for each in session.run("INFO", "keyspace")]


def _persists(session: RedisSession) -> bool:
    """Whether what it held is to outlive a restart. What a mere cache held is expected to go, and one that
    may evict any key is a cache."""
    told = session.run("INFO")
    if told["maxmemory_policy"].startswith("allkeys") and told["maxmemory"]:
        return False
    try:
        return bool(told["aof_enabled"] or session.run("CONFIG", "GET", "save")[1])
    except RejectedError:  # its settings took CONFIG away; unless told otherwise, it makes snapshots
        return True


def _found(session: RedisSession, consumer: Consumer) -> dict[str, int]:
    """As `_numbers`, of this consumer alone and by its keys: a copy of them brings no number along. The one
    that it had is looked in first, and the one in which every session begins last."""
    before, found = consumer.answered.get("db"), {}
    for number in sorted(_with_keys(session), key=lambda each: (each != before, each == 0)):
        session.run("SELECT", number)
        if any(_scan(session, consumer)):
            found[consumer.as_] = number
            break
    session.run("SELECT", 0)
    return found


def _scan(session: RedisSession, consumer: Consumer) -> Iterator[list[bytes]]:
    """The consumer's keys in the session's database, some at a time."""
    cursor = "0"
    while True:
        cursor, keys = session.run("SCAN", cursor, "MATCH", f"{consumer.as_}:*", "COUNT", 1000, raw=True)
        if keys:
            yield keys
        if str(cursor) == "0":
            return


# --- what is given -------------------------------------------------------------------------------------


def _check(consumer: Consumer) -> None:
    if not IDENTITY.fullmatch(consumer.as_):
        raise RejectedError(f"{consumer.to}: the identity is invalid as a Redis user name")
    prefix = consumer.serves.get("prefix")
    if prefix is not None and not prefix.startswith(f"{consumer.as_}:"):
        raise RejectedError(
            f"{consumer.to}: keys must start with `{consumer.as_}:`, but the provider serves a different "
            f"`prefix`; serve '${{consumer:as}}:'"
        )
