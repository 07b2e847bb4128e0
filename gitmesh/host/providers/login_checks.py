"""Verify a login by signing in to its backend as the consumer would, per protocol (D2)."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from gitmesh.core.data.copy_commands import COPIED, HALF
from gitmesh.host.adapters.base import BackendDownError, RejectedError, ResourceGoneError
from gitmesh.host.node.isolation import may_reach
from gitmesh.trust.secret import Secret

LOGIN_CHECKS = ("postgres", "mariadb", "redis", "amqp", "s3", "none")
"""The checks that this version implements."""

TIMEOUT_SECONDS = 10.0
"""The timeout for each response from the backend."""
_OWN_DATABASE = "SELECT pg_has_role(datdba, 'MEMBER') FROM pg_database WHERE datname = current_database()"


class NoCheckError(Exception):
    """This version does not implement the check. The message lists the available checks."""


class MissingStampError(Exception):
    """The database lacks the expected copy stamp (`core.data.copy_commands`)."""


def authenticate(
    check: str,
    fields: Mapping[str, str],
    secret: Secret,
    login: str | None = None,
    *,
    hosts: Mapping[str, str] | None = None,
    limit: float = TIMEOUT_SECONDS,
    stamp: str | None = None,
    extensions: Collection[str] = (),
    as_owner: bool = False,
) -> None:
    """Sign in with `login` and `secret` to the server in the contract's `fields`, or raise an error.

    `hosts` maps the mesh's private names, which the node's resolver may not know, to addresses. The check
    `none` does nothing; its consumer confirms by being healthy.

    Raises `BackendDownError`, `BackendTimeoutError`, `RejectedError` with the backend's message,
    `NoCheckError`, `ResourceGoneError` for a missing or incomplete database, and `MissingStampError` if
    `stamp` is absent or the backend does not support stamps. PostgreSQL must also have the `extensions`.
    With `as_owner`, somebody else's PostgreSQL database raises `NoCheckError`, because anybody may enter it.
    """
    if stamp is not None and check not in COPIED:
        raise MissingStampError
    host, hosts = fields.get("host"), hosts or {}
    if check in LOGIN_CHECKS and check != "none" and host and not may_reach(hosts.get(host, host)):
        raise BackendDownError("this node is simulated in a folder and cannot connect to other machines")
    match check:
        case "none":
            return
        case "postgres":
            _check_postgres_login(
                fields,
                secret,
                login,
                hosts=hosts,
                limit=limit,
                stamp=stamp,
                extensions=extensions,
                as_owner=as_owner,
            )
        case "mariadb":
            _check_mariadb_login(fields, secret, login, hosts=hosts, limit=limit, stamp=stamp)
        case "redis":
            _check_redis_login(fields, secret, login, hosts, limit)
        case "amqp":
            _check_amqp_login(fields, secret, login, hosts, limit)
        case "s3":
            _check_s3_login(fields, secret, login, hosts, limit)
        case _:
            raise NoCheckError(
                f"this version of gitmesh has no check {check!r}; available checks: {', '.join(LOGIN_CHECKS)}"
            )


def _check_postgres_login(
    fields: Mapping[str, str],
    secret: Secret,
    login: str | None,
    *,
    hosts: Mapping[str, str],
    limit: float,
    stamp: str | None,
    extensions: Collection[str],
    as_owner: bool,
) -> None:
    """Sign in to the database, and raise `MissingStampError` if it lacks a given copy `stamp`."""
    from gitmesh.host.adapters.postgres_session import PostgresSession  # load the driver only if needed

    address, port, login = _connection_details("postgres", fields, hosts, login, "database")
    tls, authority = fields.get("tls", "disable"), fields.get("authority", "")
    with PostgresSession(
        address, port, login, secret, fields["database"], tls=tls, authority=authority, limit=limit
    ) as session:
        session.run("SELECT 1")
        if as_owner and not session.one(_OWN_DATABASE):
            raise NoCheckError(f"the database {fields['database']} belongs to another role")
        if extensions:
            installed = {row[0] for row in session.run("SELECT extname FROM pg_extension")}
            if missing := sorted(set(extensions) - installed):
                raise RejectedError(f"the provider has not created the extension {missing[0]}")
        if stamp is not None and session.one("SELECT current_setting('gitmesh.stamp', true)") != stamp:
            raise MissingStampError


def _check_mariadb_login(
    fields: Mapping[str, str],
    secret: Secret,
    login: str | None,
    *,
    hosts: Mapping[str, str],
    limit: float,
    stamp: str | None,
) -> None:
    """Sign in to the database, and raise if it is an incomplete copy or lacks a given copy `stamp`."""
    from gitmesh.host.adapters.mariadb_session import MariadbSession  # as above

    address, port, login = _connection_details("mariadb", fields, hosts, login, "database")
    with MariadbSession(address, port, login, secret, fields["database"], limit=limit) as session:
        if session.run(f"SHOW TABLES LIKE '{HALF}'"):
            raise ResourceGoneError(f"the database {fields['database']} is an incomplete copy")
        comment = "SELECT SCHEMA_COMMENT FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = DATABASE()"
        if stamp is not None and [row[0] for row in session.run(comment)] != [stamp]:
            raise MissingStampError


def _check_redis_login(
    fields: Mapping[str, str], secret: Secret, login: str | None, hosts: Mapping[str, str], limit: float
) -> None:
    from gitmesh.host.adapters.redis_session import RedisSession  # as above

    address, port, login = _connection_details("redis", fields, hosts, login)
    with RedisSession(
        address, port, login, secret, _parse_int_field("redis", fields, "db", "0"), limit=limit
    ):
        pass  # opening the session already requires a response


def _check_amqp_login(
    fields: Mapping[str, str], secret: Secret, login: str | None, hosts: Mapping[str, str], limit: float
) -> None:
    from gitmesh.host.adapters.amqp_session import sign_in  # as above

    address, port, login = _connection_details("amqp", fields, hosts, login, "vhost")
    sign_in(address, port, login, secret, fields["vhost"], limit=limit).close()


def _check_s3_login(
    fields: Mapping[str, str], secret: Secret, login: str | None, hosts: Mapping[str, str], limit: float
) -> None:
    from gitmesh.host.adapters.s3_session import DEFAULT_REGION, check_access, s3_session  # as above

    address, port, login = _connection_details("s3", fields, hosts, login, "bucket")
    if fields["host"] not in hosts:  # the contract does not specify whether an external server needs TLS
        raise NoCheckError("the check s3 supports only servers in the mesh")
    region = fields.get("region") or DEFAULT_REGION
    with s3_session((address, port), login, secret, region=region, limit=limit) as client:
        check_access(client, fields["bucket"])


def _connection_details(
    check: str, fields: Mapping[str, str], hosts: Mapping[str, str], login: str | None, *required: str
) -> tuple[str, int, str]:
    """Return (address, port, login). Raises `RejectedError` if these or `required` fields are absent."""
    missing = [name for name in ("host", "port", *required) if name not in fields]
    if missing or login is None:
        raise RejectedError(f"the check {check} needs {', '.join(missing) or 'a login'}")
    return hosts.get(fields["host"], fields["host"]), _parse_int_field(check, fields, "port"), login


def _parse_int_field(check: str, fields: Mapping[str, str], name: str, default: str = "") -> int:
    text = fields.get(name, default)
    if not (text.isascii() and text.isdigit()):
        raise RejectedError(f"the check {check} needs a number as `{name}`")
    return int(text)
