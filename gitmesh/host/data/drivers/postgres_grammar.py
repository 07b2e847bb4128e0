"""The only forms in which the administrator runs a statement from a PostgreSQL dump.

They consist of keywords, names and constants, so they can neither call a function nor hide another statement.
Use them with `fullmatch`.
"""

from __future__ import annotations

import re

_NAME = r'(?:"(?:[^"\0]|"")+"|[^\W\d][\w$]*)'
_CONSTANT = rf"(?:'(?:[^'\0]|'')*'| ?E'(?:[^'\\\0]|''|\\\\)*'|-?[\d.]+|{_NAME})"
_PRIVILEGE = rf"[A-Z]+(?:\({_NAME}\))?"
_GRANT = rf"(?:GRANT|REVOKE) {_PRIVILEGE}(?:,{_PRIVILEGE})* ON"
_GRANTEE = rf"(?:TO|FROM) {_NAME}(?: WITH GRANT OPTION)?"
_APPLICATION_SCHEMA = rf'(?!"?(?i:pg_|information_schema)){_NAME}'

ENCODING = re.compile(r"SET client_encoding = '\w+';\s*")
SCHEMA = re.compile(rf"CREATE SCHEMA ({_NAME});\s*")
EXTENSION = re.compile(
    rf"CREATE EXTENSION (?:IF NOT EXISTS )?({_NAME})"
    rf"(?: WITH)?(?: SCHEMA {_NAME})?(?: VERSION {_CONSTANT})?(?: CASCADE)?;\s*"
)
DATABASE_OPTIONS = re.compile(
    rf'(?: WITH)?(?: TEMPLATE = "?template0"?| (?!TEMPLATE)[A-Z_]+ = {_CONSTANT})*;\s*'
)
"""The end of CREATE DATABASE. Any other template would copy another application's data."""
DATABASE_PROPERTY = re.compile(
    rf'(?:ALTER(?: ROLE {_NAME} IN)?|(?:COMMENT|SECURITY LABEL FOR {_NAME}|GRANT [A-Z,]+) ON) DATABASE "\w+" '
    rf"(?:SET {_NAME}(?:\.{_NAME})* TO {_CONSTANT}(?:, {_CONSTANT})*"
    rf"|CONNECTION LIMIT = \d+|IS {_CONSTANT}|{_GRANTEE});\s*"
)
PRIVILEGES = re.compile(
    rf"(?:{_GRANT} (?:TABLE|SEQUENCE) {_APPLICATION_SCHEMA}\.{_NAME}"
    rf"|ALTER DEFAULT PRIVILEGES FOR ROLE {_NAME}(?: IN SCHEMA {_APPLICATION_SCHEMA})? {_GRANT} [A-Z]+)"
    rf" +{_GRANTEE};\s*"
)
"""Privileges that the application cannot always grant, for example on an extension's table."""
ROUTINE_PRIVILEGES = re.compile(
    rf"{_GRANT} (?:FUNCTION|PROCEDURE) (?P<schema>{_APPLICATION_SCHEMA})\.(?P<name>{_NAME})"
    rf'\((?:"[^"\0]*"|[\w ,.\[\]])*\) {_GRANTEE};\s*'
)
