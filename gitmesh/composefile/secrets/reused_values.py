"""Distinguish unrelated secrets that have the same value because a password was reused. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection

from gitmesh.composefile.common.value import UNSET
from gitmesh.composefile.read.load import Project
from gitmesh.credentials.words import (
    SecretOrigin,
    is_external_key,
    is_password,
    is_secret,
    looks_generated,
    names_initial_user,
    secret_origin,
    words,
)

DATABASE_WORD = re.compile(r"(?i)db|database|postgres|sql|maria|(?<![a-z])pg|schema|datasource|redis|valkey")
_MAIL_WORD = re.compile(r"(?i)mail|smtp|imap|postfix")
_MAIL_LOGIN = re.compile(r"""(?i)(?:mail|smtp|imap)[\w.-]{0,30}pass\w{0,4}["']?[ \t:=>]+(\S+)""")


def mail_passwords(text: str) -> str:
    """Return the values of the mail password settings in `text`, one per line."""
    return "\n".join(_MAIL_LOGIN.findall(text))


def admin_and_server_passwords(variables: Collection[str]) -> tuple[str, ...]:
    """Return an administrator's and a server's password variable, or () unless both are present."""
    passwords = sorted(filter(is_password, variables))
    servers = [each for each in passwords if DATABASE_WORD.search(each)]
    people = [each for each in passwords if each not in servers and names_initial_user(each)]
    return (people[0], servers[0]) if people and servers else ()


def reused_external_secrets(project: Project) -> set[tuple[str, str]]:
    """Return the name and value of each externally issued secret whose value another secret shares.

    The other may be the project's own, or another issuer's with a placeholder such as `changeme`. If a
    service in the project may be the issuer, as MinIO is for S3, the two count as one secret.
    """
    images = {
        service_name: each.map["image"].text
        for service_name, each in project.services.items()
        if "image" in each.map
    }
    ours = project.own_names
    holders: dict[str, list[tuple[str, str]]] = {}
    for service_name, service in project.services.items():
        for name, value in service.under("environment").items():
            if "://" not in value.text and is_secret(name, value.text):
                holders.setdefault(value.text, []).append((service_name, name))

    def is_issued(name: str) -> bool:
        is_others = secret_origin(name) is SecretOrigin.HANDED or is_external_key(name, ours)
        return is_others and not DATABASE_WORD.search(name)

    def may_issue(service_name: str, own: str, name: str) -> bool:
        """Return whether the service with the variable `own` may be the issuer of the secret `name`."""
        called = f"{service_name} {images.get(service_name, '')}".lower()
        if DATABASE_WORD.search(own) or (_MAIL_WORD.search(name) and not _MAIL_WORD.search(called)):
            return False
        is_user = name in project.services[service_name].under("environment")
        return not is_user or any(len(each) > 3 and each.lower() in called for each in words(own))

    def is_same(one: tuple[str, str], other: tuple[str, str]) -> bool:
        """Return whether anything besides their equal values links two issued secrets."""
        first, second = (
            project.services[service_name].under("environment")[name] for service_name, name in (one, other)
        )
        # Two services may share a key that only appears to be external.
        is_between = one[0] != other[0] and secret_origin(other[1]) is not SecretOrigin.HANDED
        is_mail = all(_MAIL_WORD.search(name) for _, name in (one, other))
        return one[1] == other[1] or is_between or is_mail or bool({*first.variables} & {*second.variables})

    found = set()
    for text, places in holders.items():
        own = [(service_name, name) for service_name, name in places if not is_issued(name)]
        for name in {name for _, name in places if own and is_issued(name)}:
            if not any(may_issue(*each, name) for each in own):
                found.add((name, text))
        if not own and UNSET not in text and not looks_generated(text):
            # The first remains an ordinary secret, so texts are still searched for the value.
            found |= {(each[1], text) for each in places if not is_same(places[0], each)}
    return found
