"""Rewrite Compose text for a module: secrets, public addresses, host names and unset variables."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.ledger import ImportAnswer
from gitmesh.composefile.common.texts import replace_matches
from gitmesh.composefile.common.value import UNSET_PATTERN, ComposeLine, ComposeValue, unset_mark
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.read.host_names import HostKind
from gitmesh.core.model.reference import Ref, Text
from gitmesh.credentials.words import (
    SecretOrigin,
    is_secret,
    may_hold_host,
    may_hold_login,
    names_host,
    to_module_name,
)


def rewrite_value(builder: ModuleBuilder, value: ComposeValue, variable: str = "") -> Text:
    """Return a value's text with references for secrets, public addresses and unset variables."""
    text = rewrite_text(
        builder,
        builder.secrets.replace_all(value, builder.analysis.project.variables, variable),
        value,
        variable,
    )
    return builder.secrets.replace_random_words(text, variable, value.at)


def rewrite_text(builder: ModuleBuilder, text: Text, value: ComposeValue, variable: str = "") -> Text:
    """Rewrite addresses, unset variables and suspected secrets in `text`, the partly rewritten `value`."""
    analysis = builder.analysis
    if analysis.main_route is not None:
        text = analysis.main_route.rewrite_addresses(variable, text)
    text = replace_matches(text, UNSET_PATTERN, lambda found: _require_unset(builder, found[1], value.at))
    # A suspected secret would no longer be recognised once a host in it was renamed.
    return rename_hosts(analysis, builder.secrets.replace_suspects(text, value), variable)


def rename_hosts(analysis: Analysis, text: Text, variable: str = "") -> Text:
    """Replace service aliases in `text` with container names."""
    hosts = analysis.hosts_in("\0".join(each for each in text if isinstance(each, str)))
    renamed = [each for each in hosts if analysis.container_for(each) != each]
    if not renamed:
        return text
    if variable and len(text) == 1 and text[0] in analysis.hosts:
        host = str(text[0])
        # A container often has the same name as its user, its database or its kind.
        is_host = names_host(variable) and may_hold_host(variable)
        may_be_public = analysis.hosts[host].kind is HostKind.DERIVED_IN_DOMAIN
        return (analysis.container_for(host),) if is_host and not may_be_public else text
    return replace_matches(text, _host_pattern(renamed), partial(_rename_host, analysis))


def _rename_host(analysis: Analysis, found: re.Match[str]) -> Text | None:
    """Replace a matched alias. Return None for a domain name without a port, which means the public host."""
    host = found["host"]
    is_domain = "." in host and analysis.hosts[host].kind is not HostKind.DERIVED
    if is_domain and not found.string.startswith(":", found.end()):
        return None
    return found["head"], analysis.container_for(host)


def _require_unset(builder: ModuleBuilder, variable: str, at: ComposeLine) -> Text:
    """Return a reference for an unset variable, requiring a secret or an operator value for it."""
    mark = unset_mark(variable)
    if mark in builder.secrets.by_value:
        return builder.secrets.reference(builder.secrets.by_value[mark])
    if may_hold_login(variable):
        return builder.secrets.reference(builder.secrets.add(variable, mark, at, SecretOrigin.HANDED))
    if is_secret(variable, "x"):
        return builder.secrets.reference(builder.secrets.add(variable, mark, at))
    name = to_module_name(variable)
    if name not in builder.requires:
        name = builder.require(variable, {"operator": {"type": "string"}})
        builder.ledger.ask_for(at, variable, "no file sets this variable", ImportAnswer("set", name))
    return (Ref(name, "value"),)


def _host_pattern(names: Iterable[str]) -> re.Pattern[str]:
    """Return a pattern for `names` used as a host: in a URL, before a port or after a key such as `host`."""
    choices = "|".join(map(re.escape, names))
    key = r"""(?i:host(?:name)?|server|addr(?:ess)?|reverse_proxy)["']?[ \t:=>,]+["']?"""
    return re.compile(
        rf"(?P<head>//|@|/dev/tcp/|{key}|(?<![\w./-])(?=[\w.-]+:[0-9]))(?P<host>{choices})(?![\w.-]|:[^\s/@]*@)"
    )
