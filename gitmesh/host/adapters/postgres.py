"""PostgreSQL: a database and its owner for each consumer, and two logins that act as that owner.

The database `<as>` belongs to the role `<as>`, which can't log in. The logins `<as>_a` and `<as>_b` are
members of it and become it as they sign in, so that whatever they make belongs to it and outlives them (D5).
Some releases ignore that setting (17.1, 16.5, 15.9, 14.14 and 13.17): there it is the login's until the next
pull. No password reaches the server: it is given the SCRAM-SHA-256 verifier, computed here, and even that in
a transaction of which the server logs and tracks nothing (C10).
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec import Struct

from gitmesh.core.model.frozen_text import ROLE_COMMENT_PREFIX
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Slot
from gitmesh.host.adapters.base import (
    IDENTITY,
    Backend,
    Consumer,
    Credential,
    EnsureResult,
    Inventory,
    Login,
    RejectedError,
    ResourceGoneError,
    ServerAdapter,
    SessionLimitError,
    administrator,
    login_of,
    own_login,
    require_credential,
    server_address,
)
from gitmesh.host.adapters.postgres_inside import inspect_database, old_extensions, repair_ownership
from gitmesh.host.adapters.postgres_session import (
    NeedsTlsError,
    PostgresSession,
    quote_identifier,
    verifier,
    verifier_matches,
)
from gitmesh.trust.secret import Secret

_EXTENSION = re.compile(r"[A-Za-z0-9_-]{1,63}", re.ASCII)
_OWN_DATABASES = frozenset({"postgres", "template0", "template1"})
_LOCKED = 5.0
"""Seconds to wait for a lock: who holds it is some consumer at work, and others are to be served."""

_UNRECORDED = (
    "SET LOCAL log_statement = 'none'",
    "SET LOCAL log_min_duration_statement = -1",
    "SET LOCAL log_min_duration_sample = -1",
    "SET LOCAL log_transaction_sample_rate = 0",
    "SET LOCAL log_min_error_statement = 'panic'",
    "SET LOCAL track_activities = off",
    "SET LOCAL pg_stat_statements.track = 'none'",
    "SET LOCAL pgaudit.log = 'none'",
)
"""What keeps a transaction out of every log, view and audit; only a superuser may say it."""


class Postgres(ServerAdapter):
    """The adapter."""

    def inventory(self, backend: Backend) -> Inventory:
        """As `Adapter.inventory`: a login of the mesh is a member of another role, has its name with `_a` or
        `_b`, and is set to become it at signing in; no person's own is all of that."""
        with self._administration(backend, "postgres") as session:
            rows = session.run(_LOGINS)
            databases = session.run(_DATABASES)
            remarks = (*_sorted_otherwise(session), *_without_password(session))
            failures = _read_only(session)
        logins = {Login(str(owner), "a" if end == "a" else "b"): opens for owner, end, opens in rows}
        return Inventory(
            frozenset(each for each, opens in logins.items() if opens),
            frozenset(each for each, opens in logins.items() if not opens),
            frozenset(str(row[0]) for row in databases),
            remarks,
            failures,
        )

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """As `Adapter.ensure`; nothing is answered, since the mesh derives every field. The roles are
        made also where the database is gone: whoever restores it needs them."""
        credential = require_credential(consumer, credential)
        _check_identity(consumer)
        login = own_login("PostgreSQL", consumer, credential)
        wanted = _extensions(consumer)
        with self._administration(backend, "postgres") as session:
            _ensure_owner(session, consumer)
            _ensure_login(session, consumer, login, credential.secret)
            is_new = _ensure_database(session, consumer)
        with self._administration(backend, consumer.as_) as session:
            _ensure_extensions(session, wanted)
            refused = repair_ownership(session, consumer.as_)
            old = old_extensions(session)
        refused += [each for each in (self._update(backend, consumer, one) for one in old) if each]
        if refused:
            raise refused[0]
        return EnsureResult(made=is_new)

    def _update(self, backend: Backend, consumer: Consumer, extension: str) -> RejectedError | None:
        """Bring an extension of the consumer's database to the server's version; returns why not. It is the
        first statement of its session: TimescaleDB takes it as no other."""
        admin = administrator("postgres", backend)
        try:
            with self._signed_in(backend, *admin, consumer.as_) as session:
                session.run(f"ALTER EXTENSION {quote_identifier(extension)} UPDATE")
        except RejectedError as refusal:
            return refusal
        return None

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """As `Adapter.confirm`, from the consumer's own session alone where it gets one."""
        credential = require_credential(consumer, credential)
        address, port = server_address("postgres", backend)
        tls, login = consumer.serves.get("tls", "disable"), credential.login
        try:
            session = PostgresSession(
                address, port, login, credential.secret, consumer.as_, tls=tls, limit=self._limit
            )
        except SessionLimitError:
            self._check_room(backend, login, consumer.as_)
            raise
        with session:
            session.run("SET search_path = pg_catalog")
            inspect_database(session, login, consumer.as_)

    def _check_room(self, backend: Backend, login: str, database: str) -> None:
        """`RejectedError` where a limit of 0 lets nobody in, as after a restore that was killed. The
        server refuses in the same words as where all sessions are taken: the administrator alone can tell."""
        try:
            with self._administration(backend, "postgres") as session:
                closed = session.one(_WITHOUT_ROOM, login=login, database=database)
        except RejectedError:
            return
        if closed:
            raise RejectedError(
                f"a connection limit blocks all sessions; remove it with: ALTER {closed} CONNECTION LIMIT -1"
            )

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """As `Adapter.retire`. The role itself goes once it has no sessions; what it made is the owner's."""
        _check_identity(consumer)
        login = login_of(consumer, slot)
        with self._administration(backend, "postgres") as session:
            if not _close_login(session, consumer.as_, login, at_once):
                return
            places = _places(session, login)
        for database in places:
            with self._administration(backend, database) as session:
                session.run(
                    f"REASSIGN OWNED BY {quote_identifier(login)} TO {quote_identifier(consumer.as_)}"
                )
                session.run(f"DROP OWNED BY {quote_identifier(login)}")  # only rights are left to it by now
        with self._administration(backend, "postgres") as session:
            session.run(f"DROP ROLE IF EXISTS {quote_identifier(login)}")

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.purge`, with what the consumer made in databases that are open to everybody; a
        database of that name which belongs to another role is `RejectedError`."""
        self.remove(backend, consumer)
        name = quote_identifier(consumer.as_)
        with self._administration(backend, "postgres") as session:
            if _owner_of_database(session, consumer.as_) not in (None, consumer.as_):
                raise RejectedError(
                    f"the database {consumer.as_} belongs to another role and was not dropped"
                )
            session.run(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
            for each in session.run(_SET_ASIDE, name=consumer.as_):
                session.run(f"DROP DATABASE IF EXISTS {quote_identifier(str(each[0]))} WITH (FORCE)")
            places = _places(session, consumer.as_)
        for database in places:
            with self._administration(backend, database) as session:
                session.run(f"DROP OWNED BY {name}")
        with self._administration(backend, "postgres") as session:
            session.run(f"DROP ROLE IF EXISTS {name}")

    def apply(self, backend: Backend, value: Secret) -> None:
        """As `Adapter.apply`."""
        login, current = administrator("postgres", backend)
        try:
            session = self._signed_in(backend, login, current, "postgres")
        except RejectedError:
            pass  # `value` may be in force already, from before a kill; whether it is, the last line tells
        else:
            with session:
                session.run("BEGIN")
                _set_password(session, login, value)
                session.run("COMMIT")
        with self._signed_in(backend, login, value, "postgres"):
            pass

    def _administration(self, backend: Backend, database: str) -> PostgresSession:
        """A session of the administrator, in which no function that a consumer made is found by mistake."""
        session = self._signed_in(backend, *administrator("postgres", backend), database)
        session.run("SET search_path = pg_catalog")
        session.run(f"SET statement_timeout = {int(self._limit * 1000)}")
        session.run(f"SET lock_timeout = {int(min(self._limit, _LOCKED) * 1000)}")
        return session

    def _signed_in(self, backend: Backend, login: str, secret: Secret, database: str) -> PostgresSession:
        """A session of the administrator, encrypted where the server takes no other."""
        address, port = server_address("postgres", backend)
        tls = backend.serves.get("tls", "disable")
        try:
            return PostgresSession(address, port, login, secret, database, tls=tls, limit=self._limit)
        except NeedsTlsError:
            if "tls" in backend.serves:
                raise
        # While it has no consumers, nothing says what it takes.
        return PostgresSession(address, port, login, secret, database, tls="require", limit=self._limit)


# --- the server as a whole -----------------------------------------------------------------------------

_RULES = """
SELECT current_setting('hba_file'), min(line_number) FILTER (WHERE error IS NOT NULL),
  min(line_number) FILTER (WHERE auth_method = 'trust' AND address !~ '^(127[.].*|::1|localhost|samehost)$'),
  (pg_stat_file(current_setting('hba_file'))).modification BETWEEN pg_conf_load_time() AND now()
FROM pg_hba_file_rules
"""
"""The file of who may sign in, its first wrong line, the first that lets somebody in from outside the
server's container without a password, and whether the file is newer than what the server goes by."""


def _without_password(session: PostgresSession) -> tuple[str, ...]:
    """An image that once began with `POSTGRES_HOST_AUTH_METHOD=trust` left that in its data. The server shows
    the file, and not the rules in force: until it has read a mended one, it trusts as before."""
    if session.one("SHOW is_superuser") != "on":
        return ()
    ((file, wrong, trusts, unread),) = session.run(_RULES)
    if trusts:
        why = (
            f"the server requires no password because of line {trusts} of {file} in its container; set a "
            "password for each login role (the superuser's is in the vault), replace trust with "
            "scram-sha-256 in that file"
        )
    elif wrong:
        why = (
            f"line {wrong} of {file} in the container is invalid and would prevent the server from "
            "starting; fix the line"
        )
    elif unread:
        why = f"the server has not reloaded {file} in its container since the file changed; check the file"
    else:
        return ()
    return (f"{why}, then run: SELECT pg_reload_conf()",)


_LACKS_STANDBY = """
SELECT current_setting('synchronous_standby_names') <> ''
  AND current_setting('synchronous_commit') NOT IN ('off', 'local')
  AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_priority > 0)
"""


def _read_only(session: PostgresSession) -> tuple[str, ...]:
    """Why it takes no writes, if so."""
    if session.one("SELECT pg_is_in_recovery()"):
        return (
            "the server rejects writes because it is a standby or in recovery; to promote it permanently, "
            "run: SELECT pg_promote()",
        )
    if session.one("SHOW default_transaction_read_only") == "on":
        return ("the server rejects writes because default_transaction_read_only is on",)
    if session.one(_LACKS_STANDBY):
        return (
            "the server blocks writes because each commit waits for a standby and none is connected; to "
            "continue without a standby, run: ALTER SYSTEM SET synchronous_standby_names = '', then SELECT "
            "pg_reload_conf()",
        )
    return ()


# --- roles ---------------------------------------------------------------------------------------------

_LOGINS = """
SELECT owner.rolname, right(login.rolname, 1), login.rolcanlogin
FROM pg_auth_members m JOIN pg_roles owner ON owner.oid = m.roleid JOIN pg_roles login ON login.oid = m.member
WHERE login.rolname IN (owner.rolname || '_a', owner.rolname || '_b')
  AND 'role=' || owner.rolname = ANY (login.rolconfig)
"""
"""The logins of the mesh: whose each is, its slot, and whether it may sign in."""


def _ensure_owner(session: PostgresSession, consumer: Consumer) -> None:
    owner = consumer.as_
    found = _role(session, owner)
    if found is None:
        session.run(f"CREATE ROLE {quote_identifier(owner)} NOLOGIN")
        session.run(
            f"COMMENT ON ROLE {quote_identifier(owner)} IS '{ROLE_COMMENT_PREFIX}{_plain(consumer.to)}'"
        )
        return
    if not (consumer.begins or consumer.arrives):
        return  # whatever it may do by now, it is this consumer's; `confirm` names what is too much
    if found.powerful:
        raise RejectedError(f"the role {owner} has server-wide privileges and cannot be given to a consumer")
    if found.signs_in and found.member_of:
        raise RejectedError(
            f"the role {owner} is a login of {found.member_of[0]} and cannot be given to another consumer"
        )


def _ensure_login(session: PostgresSession, consumer: Consumer, login: str, secret: Secret) -> None:
    """The login, its membership and what it becomes appear in one transaction: no kill leaves half of it."""
    owner, found = consumer.as_, _role(session, login)
    other = login_of(consumer, "a" if login == login_of(consumer, "b") else "b")
    if found is not None and not _is_login_of(found, owner):
        raise RejectedError(
            f"the role {login} already exists and is not a login of {owner}; {_claim(login, owner)}"
        )
    session.run("BEGIN")
    if found is None:
        session.run(f"CREATE ROLE {quote_identifier(login)} IN ROLE {quote_identifier(owner)}")
    elif owner not in found.member_of:
        session.run(f"GRANT {quote_identifier(owner)} TO {quote_identifier(login)}")
    beside = _role(session, other)
    if beside is not None and _is_login_of(beside, owner) and (found is None or not found.signs_in):
        # Where the server ignores the setting below, the newer login has what the older one makes meanwhile.
        session.run(f"REVOKE {quote_identifier(login)} FROM {quote_identifier(other)}")
        session.run(f"GRANT {quote_identifier(other)} TO {quote_identifier(login)}")
        if beside.signs_in:
            _copy_settings(session, other, login)
    session.run(f"ALTER ROLE {quote_identifier(login)} LOGIN VALID UNTIL 'infinity'")
    session.run(f"ALTER ROLE {quote_identifier(login)} SET role = {quote_identifier(owner)}")
    _set_password(session, login, secret)
    session.run("COMMIT")


def _copy_settings(session: PostgresSession, old: str, new: str) -> None:
    """Give a login what `ALTER ROLE … SET` gave the one before it, such as the search path to its tables. By
    the catalog, which takes a superuser: no statement takes a list back as it is stored."""
    if session.one("SHOW is_superuser") == "on":
        session.run(
            "DELETE FROM pg_db_role_setting USING pg_roles r WHERE r.oid = setrole AND r.rolname = :new",
            new=new,
        )
        session.run(
            "INSERT INTO pg_db_role_setting (setdatabase, setrole, setconfig)"
            " SELECT setdatabase, heir.oid, setconfig FROM pg_db_role_setting"
            " JOIN pg_roles r ON r.oid = setrole, pg_roles heir"
            " WHERE r.rolname = :old AND heir.rolname = :new",
            old=old,
            new=new,
        )


def _set_password(session: PostgresSession, login: str, secret: Secret) -> None:
    """Give `login` its password where it has another, inside a transaction. An administrator who is no
    superuser can't see which it has, nor keep the verifier out of a log of all statements."""
    if session.one("SHOW is_superuser") == "on":
        stored = session.one("SELECT rolpassword FROM pg_authid WHERE rolname = :login", login=login)
        if verifier_matches(stored, secret):
            return
        for statement in _UNRECORDED:
            session.run(statement)
    session.run(Secret(f"ALTER ROLE {quote_identifier(login)} PASSWORD '{verifier(secret).text()}'"))


def _close_login(session: PostgresSession, owner: str, login: str, at_once: bool) -> bool:
    """Let `login` in no more, and end its sessions or leave them; whether it is there and has none."""
    found = _role(session, login)
    if found is None:
        return False
    if not _is_login_of(found, owner):
        raise RejectedError(
            f"the role {login} is not a login of {owner} and was left unchanged; {_claim(login, owner)}"
        )
    session.run(f"ALTER ROLE {quote_identifier(login)} NOLOGIN PASSWORD NULL")
    if at_once:
        session.run(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = :login", login=login
        )
        return True
    return not session.one("SELECT count(*) FROM pg_stat_activity WHERE usename = :login", login=login)


class _Role(Struct, frozen=True):
    """A role: whether it has rights over the whole server, whether it may log in, what it becomes as it does
    so, and the roles it is a member of."""

    powerful: bool
    signs_in: bool
    becomes: str
    member_of: tuple[str, ...]


def _is_login_of(found: _Role, owner: str) -> bool:
    """An identity may itself end in `_a`: another consumer's owner could be called like this login."""
    return found.becomes == owner or (owner in found.member_of and not found.powerful)


def _claim(login: str, owner: str) -> str:
    """How a person says that a role which somebody changed is that consumer's login after all."""
    return (
        f"if it does belong to this consumer, run: ALTER ROLE {quote_identifier(login)} SET role = "
        f"{quote_identifier(owner)}"
    )


def _role(session: PostgresSession, name: str) -> _Role | None:
    rows = session.run(
        "SELECT rolsuper OR rolcreaterole OR rolcreatedb OR rolreplication OR rolbypassrls, rolcanlogin,"
        " (SELECT substr(each, 6) FROM unnest(rolconfig) each WHERE each LIKE 'role=%')"
        " FROM pg_roles WHERE rolname = :name",
        name=name,
    )
    if not rows:
        return None
    above = session.run(
        "SELECT owner.rolname FROM pg_auth_members m JOIN pg_roles owner ON owner.oid = m.roleid"
        " JOIN pg_roles login ON login.oid = m.member WHERE login.rolname = :name ORDER BY 1",
        name=name,
    )
    powerful, signs_in, becomes = rows[0]
    return _Role(bool(powerful), bool(signs_in), str(becomes or ""), tuple(str(row[0]) for row in above))


# --- databases -----------------------------------------------------------------------------------------

_DATABASES = f"""
SELECT d.datname FROM pg_database d JOIN pg_roles owner ON owner.rolname = d.datname
WHERE shobj_description(owner.oid, 'pg_authid') LIKE '{ROLE_COMMENT_PREFIX}%'
OR EXISTS (SELECT FROM pg_auth_members m
  JOIN pg_roles login ON login.oid = m.member AND 'role=' || owner.rolname = ANY (login.rolconfig)
  WHERE m.roleid = owner.oid AND login.rolname IN (owner.rolname || '_a', owner.rolname || '_b'))
"""  # noqa: S608 - only a constant is interpolated
"""The databases of the mesh, also where nobody has a login any more or somebody else made them anew."""


_WITHOUT_ROOM = """
SELECT min(closed) FROM (
  SELECT 'DATABASE ' || quote_ident(datname) FROM pg_database WHERE datname = :database AND datconnlimit = 0
  UNION SELECT 'ROLE ' || quote_ident(rolname) FROM pg_roles WHERE rolname = :login AND rolconnlimit = 0
) found (closed)
"""


_SET_ASIDE = r"""
SELECT d.datname FROM pg_database d JOIN pg_roles owner ON owner.oid = d.datdba
WHERE owner.rolname = :name AND regexp_replace(d.datname, '_(until_\d+|being_brought_over)$', '') = :name
"""
"""What a consumer had there before its data came from another server, and what of that came by half."""


_SORTED = """
SELECT datname, datcollversion IS NOT NULL AND pg_database_collation_actual_version(oid) IS NOT NULL
FROM pg_database
WHERE datallowconn AND datcollversion IS DISTINCT FROM pg_database_collation_actual_version(oid)
ORDER BY datname LIKE 'template_', datname
"""
"""The databases whose indexes are in the order of another C library or ICU than the server has now, and
whether both tell their version: that of Alpine has none."""


def _sorted_otherwise(session: PostgresSession) -> tuple[str, ...]:
    """What mends indexes that another base system wrote. The server itself tells its own sessions alone."""
    if session.one("SELECT current_setting('server_version_num')::int < 150000"):
        return ()
    found = session.run(_SORTED)
    if not found:
        return ()
    name, both = str(found[0][0]), found[0][1]
    others = ", ".join(str(row[0]) for row in found[1:4]) + (", …" if found[4:] else "")
    refresh = (
        f"ALTER DATABASE {quote_identifier(name)} REFRESH COLLATION VERSION"
        if both  # else the server refuses that
        else "UPDATE pg_database SET datcollversion = pg_database_collation_actual_version(oid)"
        " WHERE datname = current_database()"
    )
    return (
        f"the indexes of the database {name} were built on a base system that sorts text differently, so "
        "rows may be missed or duplicated; in that database, run: REINDEX DATABASE "
        f"{quote_identifier(name)}; {refresh}"
        + (f"; then repeat for {others}" if others else "")
        + " (docs/how-to/upgrade-database.md)",
    )


def _ensure_database(session: PostgresSession, consumer: Consumer) -> bool:
    """The database, which only its owner may enter; until the public's right is taken away, nobody can.
    Returns whether it was made."""
    owner = consumer.as_
    current = _owner_of_database(session, owner)
    if current is None:
        if not consumer.begins:
            raise ResourceGoneError(f"the database {owner}")
        session.run(
            f"CREATE DATABASE {quote_identifier(owner)} OWNER {quote_identifier(owner)} TEMPLATE "
            "template0 CONNECTION LIMIT 0"
        )
    elif current != owner:
        mend = f"ALTER DATABASE {quote_identifier(owner)} OWNER TO {quote_identifier(owner)}"
        if consumer.begins or consumer.arrives:
            before = f"the database {owner} already exists and belongs to {current}"
            raise RejectedError(f"{before}; to give it and all its contents to this consumer, run: {mend}")
        session.run(mend)  # whoever restored it
    session.run(f"REVOKE ALL ON DATABASE {quote_identifier(owner)} FROM PUBLIC")
    session.run(f"GRANT ALL ON DATABASE {quote_identifier(owner)} TO {quote_identifier(owner)}")
    if session.one("SELECT datconnlimit FROM pg_database WHERE datname = :name", name=owner) == 0:
        session.run(f"ALTER DATABASE {quote_identifier(owner)} CONNECTION LIMIT -1")
    return current is None


def _ensure_extensions(session: PostgresSession, extensions: Sequence[str]) -> None:
    there = {row[0] for row in session.run("SELECT extname FROM pg_extension")}
    for extension in extensions:
        if extension not in there:
            session.run("SET search_path = public")  # where an extension that names no schema goes
            session.run(f"CREATE EXTENSION IF NOT EXISTS {quote_identifier(extension)} CASCADE")
            session.run("SET search_path = pg_catalog")


def _places(session: PostgresSession, role: str) -> list[str]:
    """The databases in which something belongs to `role`, or it has rights to something; of what is the whole
    server's any will do."""
    rows = session.run(
        "SELECT DISTINCT coalesce(d.datname, 'postgres') FROM pg_shdepend s"
        " JOIN pg_roles r ON r.oid = s.refobjid AND s.refclassid = 'pg_authid'::regclass"
        " LEFT JOIN pg_database d ON d.oid = s.dbid WHERE r.rolname = :role ORDER BY 1",
        role=role,
    )
    return [str(row[0]) for row in rows]


def _owner_of_database(session: PostgresSession, name: str) -> Json:
    return session.one(
        "SELECT r.rolname FROM pg_database d JOIN pg_roles r ON r.oid = d.datdba WHERE d.datname = :name",
        name=name,
    )


# --- what is given -------------------------------------------------------------------------------------


def _check_identity(consumer: Consumer) -> None:
    name = consumer.as_
    if not IDENTITY.fullmatch(name) or name in _OWN_DATABASES or name.startswith("pg_"):
        raise RejectedError(
            f"{consumer.to}: the identity is invalid or reserved as a PostgreSQL database name"
        )


def _extensions(consumer: Consumer) -> list[str]:
    asked = consumer.asks.get("extensions", [])
    if not isinstance(asked, list) or not all(
        isinstance(each, str) and _EXTENSION.fullmatch(each) for each in asked
    ):
        raise RejectedError(f"{consumer.to}: `extensions` is not a list of names")
    return asked


def _plain(text: str) -> str:
    """Text without what would end a quoted one."""
    return re.sub(r"[^A-Za-z0-9_.@-]", "", text)
