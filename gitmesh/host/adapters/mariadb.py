"""MariaDB: a database for each consumer, and two logins with all rights to it and to no other.

Nothing in MariaDB has an owner, so either login may change what the other made. But a view, a trigger or a
procedure runs as whoever made it, and fails once that login is gone. A retired login therefore stays, locked,
without a password and without a session, until its consumer's data are purged (D5).
No password reaches the server, only what it stores of one, and its logs leave even that out (C10).
"""

from __future__ import annotations

import re
from collections.abc import Collection

from gitmesh.core.model.data_copy import HALF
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
    require_credential,
    server_address,
)
from gitmesh.host.adapters.mariadb_session import MariadbSession, PasswordExpiredError, digest
from gitmesh.trust.secret import Secret

_LOCKED = 5.0
"""Seconds to wait for a lock: who holds it is some consumer at work, and others are to be served."""
_NO_LIMIT = 2**64 - 1
_CLOSED = "IDENTIFIED VIA mysql_native_password USING 'invalid' ACCOUNT LOCK"
_FOR_GOOD = "PASSWORD EXPIRE NEVER"
"""A server may have passwords expire, for people to change theirs. The mesh rotates its own."""
_OWN_DATABASES = frozenset({"information_schema", "mysql", "performance_schema", "sys"})


class MariaDB(ServerAdapter):
    """The adapter."""

    def inventory(self, backend: Backend) -> Inventory:
        """As `Adapter.inventory`: a login of the mesh has the name of a database to which it has rights,
        with `_a` or `_b`."""
        with self._administration(backend) as session:
            rows = session.run(_LOGINS)
            databases = frozenset(str(row[0]) for row in session.run("SHOW DATABASES"))
            databases -= _being_loaded(session)
            read_only = session.run(_READ_ONLY)
            remarks = (*_everybodys(session), *_cuts_dumps(session))
        found = {
            Login(str(login)[:-2], "a" if str(login).endswith("a") else "b"): (bool(locked), bool(busy))
            for login, locked, busy in rows
        }
        return Inventory(
            frozenset(each for each, (locked, _) in found.items() if not locked),
            frozenset(each for each, (locked, busy) in found.items() if locked and busy),
            frozenset(each.as_ for each in found) & databases,
            remarks=remarks,
            failures=tuple(
                f"the server rejects writes because {name} is {value}" for name, value in read_only
            ),
        )

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """As `Adapter.ensure`; nothing is answered, since the mesh derives every field. The consumer's other
        login is there too, locked: a restored backup may have views, triggers and procedures that run as
        it."""
        credential = require_credential(consumer, credential)
        _check(consumer)
        login = own_login("MariaDB", consumer, credential)
        other = login_of(consumer, "a" if credential.slot == "b" else "b")
        with self._users(backend) as session:
            for each in (login, other):
                _check_own(session, consumer, each)
                # Locked until it has its rights: no kill leaves a login that can sign in and reaches nothing.
                session.set_password(f"CREATE USER IF NOT EXISTS {each} {_CLOSED}")
                session.run(f"GRANT ALL PRIVILEGES ON {_pattern(consumer)} TO {each}")
            stored = digest(credential.secret)
            session.set_password(
                f"ALTER USER {login} IDENTIFIED BY PASSWORD %s ACCOUNT UNLOCK {_FOR_GOOD}", stored
            )
            # Asked first: while an `ALTER TABLE` waits in it, `IF NOT EXISTS` would wait too.
            is_new = not session.run(
                "SELECT 1 FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = %s", consumer.as_
            )
            if not consumer.begins and (is_new or consumer.as_ in _being_loaded(session)):
                raise ResourceGoneError(f"the database {consumer.as_}")
            if is_new:
                session.run(f"CREATE DATABASE IF NOT EXISTS `{consumer.as_}` CHARACTER SET utf8mb4")
        return EnsureResult(made=is_new)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """As `Adapter.confirm`."""
        credential = require_credential(consumer, credential)
        address, port = server_address("mariadb", backend)
        login, secret = credential.login, credential.secret
        try:
            session = MariadbSession(address, port, login, secret, consumer.as_, limit=self._limit)
        except RejectedError:
            self._check_barred(backend, login)
            raise
        with session:
            granted = [str(row[0]) for row in session.run("SHOW GRANTS")]
            expires = _expires(session)
            definers = _definers(session, consumer)
        its_own = f"GRANT ALL PRIVILEGES ON {_pattern(consumer)} TO"
        if not any(each.startswith(its_own) for each in granted):
            raise RejectedError(
                f"{login} can sign in, but lacks some privileges on the database {consumer.as_}"
            )
        if expires:
            raise BrokenResourceError(f"the password of {login} is set to expire")
        for each in granted:
            right, to, _ = each.partition(f" TO `{login}`@")
            if to and not each.startswith((its_own, "GRANT USAGE ON *.*")):
                taken = f"REVOKE {right.removeprefix('GRANT ')} FROM {login}"
                raise BrokenResourceError(
                    f"the consumer has access beyond its own data; revoke it with: {taken}"
                )
        if others := definers - {f"{login}@%"}:
            self._check_definers(backend, consumer, others)

    def _check_barred(self, backend: Backend, login: str) -> None:
        """`RejectedError` that names what a person set to keep `login` out, if the administrator is let in.
        The server itself speaks of a wrong password or of too many sessions."""
        try:
            with self._administration(backend) as session:
                bars = session.run(_BARS, login)
        except RejectedError:
            return
        for needs_tls, has_no_room in bars:
            if needs_tls or has_no_room:
                lift = "REQUIRE NONE" if needs_tls else "WITH MAX_USER_CONNECTIONS 0"
                why = "can only connect with TLS" if needs_tls else "is not allowed any connections"
                raise RejectedError(f"{login} {why}; remove the restriction with: ALTER USER {login} {lift}")

    def _check_definers(self, backend: Backend, consumer: Consumer, definers: Collection[str]) -> None:
        """`BrokenResourceError` where one of them is no user any more, if the administrator is let in. The
        host is not compared: the server takes a user whose pattern fits it."""
        try:
            with self._administration(backend) as session:
                users = {str(row[0]) for row in session.run("SELECT User FROM mysql.global_priv")}
        except RejectedError:
            return
        for each in sorted(definers):
            user, _, host = each.rpartition("@")
            if user and user not in users:
                account = "@".join(f"`{part.replace('`', '``')}`" for part in (user, host))
                raise BrokenResourceError(
                    f"a view, trigger, routine or event runs as the missing user {each}; drop the object, "
                    f"or run: CREATE USER {account} ACCOUNT LOCK; GRANT ALL ON {_pattern(consumer)} TO "
                    f"{account}"
                )

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """As `Adapter.retire`."""
        _check(consumer)
        login = login_of(consumer, slot)
        with self._users(backend) as session:
            if _check_own(session, consumer, login):
                session.set_password(f"ALTER USER {login} {_CLOSED}")
                if at_once:
                    session.run(f"KILL USER {login}")

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.purge`."""
        self.remove(backend, consumer)
        with self._administration(backend) as session:
            for end in ("", "_being_brought_over"):  # the second is left by a trial load that was killed
                session.run(f"DROP DATABASE IF EXISTS `{consumer.as_}{end}`")
            for (name,) in session.run("SHOW DATABASES"):
                # It has no table, and a dump of what made way for another (`host.restore.mariadb`).
                aside = re.fullmatch(rf"{consumer.as_}_until_[0-9]+", str(name))
                if aside and not session.run(f"SHOW TABLES FROM `{name}`"):
                    session.run(f"DROP DATABASE `{name}`")
            for slot in ("a", "b"):
                session.run(f"DROP USER IF EXISTS {login_of(consumer, slot)}")

    def apply(self, backend: Backend, value: Secret) -> None:
        """As `Adapter.apply`."""
        address, port = server_address("mariadb", backend)
        login, _ = administrator("mariadb", backend)
        try:
            session = self._administration(backend)
        except RejectedError:
            pass  # `value` may be in force already, from before a kill; whether it is, the last line tells
        else:
            with session:
                _set_own_password(session, login, value)
        with MariadbSession(address, port, login, value, limit=self._limit):
            pass

    def _users(self, backend: Backend) -> MariadbSession:
        """A session that changes users, as their tables have them. A restored backup may have written those
        behind the server's back, which would read them at its next start: then the administrator's password
        is that of the backup, and is given back before anybody is shut out."""
        session = self._administration(backend)
        session.run("FLUSH LOCAL PRIVILEGES")
        try:
            self._administration(backend).close()
        except RejectedError:
            _set_own_password(session, *administrator("mariadb", backend))
        return session

    def _administration(self, backend: Backend) -> MariadbSession:
        """A session of the administrator, of which the general and the slow log say nothing."""
        login, secret = administrator("mariadb", backend)
        session = MariadbSession(*server_address("mariadb", backend), login, secret, limit=self._limit)
        session.run("SET sql_log_off = 1, slow_query_log = 0, old_passwords = 0")
        session.run(f"SET sql_select_limit = {_NO_LIMIT}")
        session.run(f"SET lock_wait_timeout = {max(1, int(min(self._limit, _LOCKED)))}")
        try:
            expires = _expires(session)
        except PasswordExpiredError:
            session.run("SET PASSWORD = %s", digest(secret))  # the same one; nothing else is allowed before
            expires = True
        if expires:
            session.run(f"ALTER USER CURRENT_USER() {_FOR_GOOD}")
        return session


_LOGINS = r"""
SELECT u.User, COALESCE(JSON_VALUE(u.Priv, '$.account_locked'), '0') IN ('1', 'true'),
  EXISTS (SELECT 1 FROM information_schema.PROCESSLIST p WHERE p.USER = u.User)
FROM mysql.global_priv u JOIN mysql.db d ON d.User = u.User AND d.Host = u.Host
WHERE u.Host = '%'
  AND u.User IN (CONCAT(REPLACE(d.Db, '\_', '_'), '_a'), CONCAT(REPLACE(d.Db, '\_', '_'), '_b'))
"""
"""The logins of the mesh, whether each is locked, and whether it has sessions."""

_BARS = "SELECT ssl_type <> '', max_user_connections < 0 FROM mysql.user WHERE User = %s AND Host = '%%'"

_DEFINERS = """
SELECT DEFINER FROM information_schema.VIEWS WHERE TABLE_SCHEMA = %s AND SECURITY_TYPE = 'DEFINER'
UNION SELECT DEFINER FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = %s
UNION SELECT DEFINER FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = %s AND SECURITY_TYPE = 'DEFINER'
UNION SELECT DEFINER FROM information_schema.EVENTS WHERE EVENT_SCHEMA = %s AND STATUS = 'ENABLED'
"""

_READ_ONLY = """
SHOW GLOBAL VARIABLES
WHERE Variable_name IN ('read_only', 'innodb_read_only', 'tx_read_only') AND Value <> 'OFF'
  OR Variable_name = 'innodb_force_recovery' AND Value IN ('5', '6')
"""
"""The settings by which consumers can't write."""


def _everybodys(session: MariadbSession) -> tuple[str, ...]:
    """Names the rights of PUBLIC, which the server lists among those of whoever asks."""
    granted = (re.match("GRANT (.*) TO PUBLIC", str(row[0])) for row in session.run("SHOW GRANTS"))
    return tuple(
        f"all users of the server have an undeclared privilege; revoke it with: REVOKE {each[1]} FROM PUBLIC"
        for each in granted
        if each and each[1] != "USAGE ON *.*"
    )


def _cuts_dumps(session: MariadbSession) -> tuple[str, ...]:
    ((limit,),) = session.run("SELECT @@GLOBAL.sql_select_limit")
    if limit == _NO_LIMIT:
        return ()
    cut = (
        f"the server silently truncates dumps: gitmesh's copy at {limit} tables, and other dumps also at "
        "that many rows"
    )
    return (f"{cut}; remove the limit with: SET GLOBAL sql_select_limit = DEFAULT",)


def _definers(session: MariadbSession, consumer: Consumer) -> set[str]:
    """As whom something runs in its database. A server whose own tables await an upgrade does not tell."""
    try:
        return {str(row[0]) for row in session.run(_DEFINERS, *(consumer.as_,) * 4)}
    except RejectedError:
        return set()


def _expires(session: MariadbSession) -> bool:
    """Whether the server's rule for passwords ends that of this session some day."""
    ((days,),) = session.run("SELECT @@default_password_lifetime")
    return bool(days) and _FOR_GOOD not in str(session.run("SHOW CREATE USER"))


def _being_loaded(session: MariadbSession) -> set[str]:
    """The databases of which a copy or a restore has brought a part so far."""
    rows = session.run("SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE TABLE_NAME = %s", HALF)
    return {str(row[0]) for row in rows}


def _set_own_password(session: MariadbSession, login: str, value: Secret) -> None:
    """Give the administrator of this session another password, and so whoever has the same name and password:
    the server's image makes one for the network and another for its own machine."""
    ((host,),) = session.run("SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', -1)")
    alike = session.run(
        "SELECT Host FROM mysql.user WHERE User = %s AND Host <> %s AND authentication_string ="
        " (SELECT authentication_string FROM mysql.user WHERE User = %s AND Host = %s)",
        *(login, str(host)) * 2,
    )
    for each in (*(str(row[0]) for row in alike), str(host)):  # its own last: a kill leaves a way in
        session.set_password(
            f"ALTER USER %s@%s IDENTIFIED BY PASSWORD %s {_FOR_GOOD}", login, each, digest(value)
        )


def _check_own(session: MariadbSession, consumer: Consumer, login: str) -> bool:
    """Whether there is such a login; `RejectedError` for one that has rights, and none to the consumer's
    database."""
    if not session.run("SELECT 1 FROM mysql.user WHERE User = %s AND Host = '%%'", login):
        return False
    reached = session.run(
        "SELECT '*' FROM information_schema.USER_PRIVILEGES WHERE GRANTEE = %s AND PRIVILEGE_TYPE <> 'USAGE'"
        " UNION SELECT TABLE_SCHEMA FROM information_schema.SCHEMA_PRIVILEGES WHERE GRANTEE = %s",
        *(f"'{login}'@'%'",) * 2,
    )
    if reached and (_escaped(consumer),) not in reached:
        raise foreign_user(consumer, login, "DROP USER")
    return True


def _pattern(consumer: Consumer) -> str:
    """The consumer's database as a right names it."""
    return f"`{_escaped(consumer)}`.*"


def _escaped(consumer: Consumer) -> str:
    """Unescaped, `_` stands for any character, and `app_athens` would reach `app1athens`."""
    return consumer.as_.replace("_", r"\_")


# --- what is given -------------------------------------------------------------------------------------


def _check(consumer: Consumer) -> None:
    if not IDENTITY.fullmatch(consumer.as_) or consumer.as_ in _OWN_DATABASES:
        raise RejectedError(f"{consumer.to}: the identity is invalid or reserved as a MariaDB database name")
