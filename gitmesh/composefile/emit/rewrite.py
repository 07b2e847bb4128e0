"""Rewrite Compose text for a module: secrets, public addresses, host names and unset variables."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.ledger import ImportAnswer
from gitmesh.composefile.common.texts import replace_matches
from gitmesh.composefile.common.value import MARKED, ComposeLine, ComposeValue, unset_mark
from gitmesh.composefile.common.words import (
    SecretOrigin,
    holds_host,
    is_secret,
    may_hold_login,
    says_host,
    to_module_name,
)
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.core.model.reference import Ref, Text


def rewrite_value(builder: ModuleBuilder, value: ComposeValue, variable: str = "") -> Text:
    """A text of the file as a module's: what is secret, public, elsewhere or nobody's is an answer."""
    text = rewrite_text(
        builder, builder.secrets.hidden(value, builder.analysis.project.variables, variable), value, variable
    )
    return builder.secrets.without_drawn(text, variable, value.at)


def rewrite_text(builder: ModuleBuilder, text: Text, value: ComposeValue, variable: str = "") -> Text:
    """The same for the `text` of a value, whose secrets are answers already."""
    analysis = builder.analysis
    if analysis.main_route is not None:
        text = analysis.main_route.renamed(variable, text)
    text = replace_matches(text, MARKED, lambda found: _unset(builder, found[1], value.at))
    return builder.secrets.without_doubts(rename_hosts(analysis, text, variable), value)


def rename_hosts(analysis: Analysis, text: Text, variable: str = "") -> Text:
    """The text with the containers' names for every other that they had."""
    hosts = analysis.hosts_in("\0".join(each for each in text if isinstance(each, str)))
    renamed = [each for each in hosts if analysis.hosts[each] != each]
    if not renamed:
        return text
    if variable and len(text) == 1 and text[0] in analysis.hosts:
        # A container is often called as its user, its database or its kind is.
        is_host = says_host(variable) and holds_host(variable)
        return (analysis.hosts[str(text[0])],) if is_host else text
    return replace_matches(text, as_host(renamed), partial(_host, analysis))


def _host(analysis: Analysis, found: re.Match[str]) -> Text | None:
    """A name with dots is a public one too, which is what a setting or a mail address means."""
    if "." in found["host"] and not found.string.startswith(":", found.end()):
        return None
    return found["head"], analysis.hosts[found["host"]]


def _unset(builder: ModuleBuilder, variable: str, at: ComposeLine) -> Text:
    """The answer for a variable that nobody set."""
    mark = unset_mark(variable)
    if mark in builder.secrets.by_value:
        return builder.secrets.read(builder.secrets.by_value[mark])
    if may_hold_login(variable):
        return builder.secrets.read(builder.secrets.add(variable, mark, at, SecretOrigin.HANDED))
    if is_secret(variable, "x"):
        return builder.secrets.read(builder.secrets.add(variable, mark, at))
    name = to_module_name(variable)
    if name not in builder.requires:
        name = builder.require(variable, {"operator": {"type": "string"}})
        builder.ledger.ask_for(at, variable, "no file sets this variable", ImportAnswer("set", name))
    return (Ref(name, "value"),)


def as_host(names: Iterable[str]) -> re.Pattern[str]:
    """Finds one of the names where it is a `host`: in an address, before a port, or under such a key."""
    choices = "|".join(map(re.escape, names))
    key = r"""(?i:host(?:name)?|server|addr(?:ess)?|reverse_proxy)["']?[ \t:=>,]+["']?"""
    return re.compile(
        rf"(?P<head>//|@|/dev/tcp/|{key}|(?<![\w./-])(?=[\w.-]+:[0-9]))(?P<host>{choices})(?![\w.-]|:[^\s/@]*@)"
    )
