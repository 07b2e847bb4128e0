"""Find secrets that a server outside the project expects. The vault must not replace their values."""

from __future__ import annotations

import re
from collections.abc import Mapping

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.services import is_store, short_image
from gitmesh.composefile.common.value import ComposeValue, scalars
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.credentials.words import (
    any_of,
    ends_as_secret,
    is_foreign,
    is_password,
    is_worker,
    looks_generated,
    may_hold_login,
    names_initial_user,
    names_server,
)

_HOST = re.compile(r"(?i)(.+?)_*(?:HOST|HOSTNAME|SERVER|ADDR|ADDRESS|URL|URI|ENDPOINT)S?")
"""The name of a host variable, capturing its prefix."""


def keep_external_values(analysis: Analysis, secrets: Secrets) -> None:
    """Mark secrets as operator-supplied if an external host expects them or they may be plain settings."""
    outside = _external_logins(analysis, secrets)
    for value, secret in secrets.by_value.items():
        is_sure = secret.is_unset or secret.content or len(secret.images) > 1 or looks_generated(value)
        if value in outside:
            secret.is_own = False
            secrets.mark_supplied(secret, outside[value])
        elif not is_sure and not any(ends_as_secret(each) or may_hold_login(each) for each in secret.aliases):
            secret.is_own = False
            secrets.mark_supplied(secret, "", is_suspected=True)


def _external_logins(analysis: Analysis, secrets: Secrets) -> dict[str, str]:
    """Map each secret value that is only used for external servers to the evidence for that."""
    found: dict[str, list[str]] = {}
    own_names = analysis.project.own_names
    for service, definition in analysis.project.services.items():
        variables = definition.under("environment")
        for secret in secrets.by_value.keys_in("\0".join(each.text for each in scalars(definition))):
            names = [name for name, each in variables.items() if each.text == secret]
            found.setdefault(secret, []).append(_why_external(analysis, service, names, own_names))
    return {secret: reasons[0] for secret, reasons in found.items() if all(reasons)}


def _why_external(analysis: Analysis, service: str, names: list[str], own_names: str) -> str:
    """Return the evidence that the variables `names` are a login for an external server, or ""."""
    definition = analysis.project.services[service]
    variables = definition.under("environment")
    if is_store(definition) or any(names_initial_user(each) and not names_server(each) for each in names):
        return ""
    hosts = [host for name in names for host in _related_host_variables(name, variables, own_names)]
    named = analysis.hosts_in("\0".join(variables[each].text for each in hosts))
    ours = re.compile(rf"(?:^|//|[@,(]){any_of(named)}(?![\w.-]|://)")
    if any(ours.search(variables[each].text) for each in hosts):
        return ""
    if hosts:
        return f"the host in `{hosts[0]}` is outside this project"
    works = is_worker(service) or is_worker(short_image(definition))
    return f"`{service}` is a worker, and no server in this project receives this secret" if works else ""


def _related_host_variables(secret: str, variables: Mapping[str, ComposeValue], ours: str) -> list[str]:
    """Return the host variables that the variable `secret` may belong to. `ours` has the project's names.

    They share its prefix. Failing that, a password named after a kind of server matches all hosts named so.
    """
    called = {
        name: found[1] for name, each in variables.items() if each.text and (found := _HOST.fullmatch(name))
    }
    alike = [name for name, start in called.items() if secret.startswith(start)]
    longest = max((len(called[each]) for each in alike), default=0)
    nearest = [each for each in alike if len(called[each]) == longest]
    if not is_password(secret):
        # An application's own key shares a prefix with its own address, as in `APP_KEY` and `APP_URL`.
        return [each for each in nearest if is_foreign(called[each], ours)]
    return nearest or [each for each in called if names_server(each) and names_server(secret)]
