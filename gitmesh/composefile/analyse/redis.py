"""Rewrite clients to use the mesh's Redis.

It gives an application one login and one database, restricted to keys and channels with a prefix. An
application that cannot be configured with all of these needs its own Redis.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from gitmesh.composefile.analyse.servers import Server
from gitmesh.composefile.common.texts import fields_read, join_literals, replace_matches
from gitmesh.composefile.common.value import ComposeValue, blank_unset, command_line
from gitmesh.composefile.common.variable_stems import Stems, stem
from gitmesh.core.model.reference import Text
from gitmesh.credentials.words import HOSTS, is_reference, last_word, words
from gitmesh.images import ImageFacts

REDIS_CONTRACT = "redis"
_NAMED = frozenset(("REDIS", "VALKEY"))
_FIELDS = {
    "PORT": "port",
    **dict.fromkeys(("USER", "USERNAME"), "user"),
    **dict.fromkeys(("PASSWORD", "PASS", "AUTH"), "password"),
    **dict.fromkeys(("DB", "DATABASE", "DBINDEX"), "db"),
    **dict.fromkeys(("PREFIX", "KEYPREFIX", "NAMESPACE"), "prefix"),
}
"""The contract field for each last word of a Redis variable."""
_NEEDED = ("prefix", "host", "port", "user", "password", "db")
_HARMLESS = re.compile(
    r"--(?:(?:requirepass|appendonly|appendfsync|loglevel|protected-mode|bind|dir) +\S+"
    r"""|save(?: +(?:[0-9]+|""|''))*|maxmemory-policy +noeviction|port +6379)(?!\S)"""
    r"|(?<!\S)(?:\S*/)?(?:sh|bash|-c|exec|redis-server|valkey-server)(?!\S)"
)
"""The parts of a Redis command that do not affect clients."""
_PASSWORD = re.compile(r"""--requirepass +["']?([^\s"']+)""")
_PINNED = re.compile(r"@|:v?[0-9]+\.[0-9][^/]*$")
_CELERY = "Celery subscribes to channels by pattern, which the mesh's Redis does not allow"


@dataclass(frozen=True)
class RedisServer(Server):
    """A Redis service that the mesh's Redis may replace."""

    def rewrite_addresses(self, text: Text) -> Text:
        """Replace the server's addresses in `text`, adding a login and a database number to URLs."""
        text = replace_matches(text, self.url_pattern, self._rewrite_url)
        return replace_matches(text, self.host_port_pattern, self._rewrite_host_port)

    def matches_name(self, name: str) -> bool:
        return bool(words(name) & _NAMED)

    def _rewrite_url(self, found: re.Match[str]) -> Text | None:
        if found["scheme"] not in ("redis://", "valkey://") or "db=" in found.string[found.end() :]:
            return None
        return self._expand_template(found["scheme"] + "{user}:{password}@{host}:{port}/{db}")

    def _rewrite_host_port(self, found: re.Match[str]) -> Text | None:
        """Return references for `host:port`, or None inside a URL that was left unchanged."""
        return (
            None
            if found.string.endswith(("/", "@"), 0, found.start())
            else self._expand_template("{host}:{port}")
        )

    def rewrite_client(
        self, service: ComposeValue, facts: ImageFacts | None, numbers: set[str]
    ) -> tuple[dict[str, Text], str]:
        """Rewrite a client's variables like `Server.rewrite_client`, also requiring a key prefix."""
        variables = service.under("environment")
        found: dict[str, Text] = {}
        for name, value in variables.items():
            # `RATE_LIMITER: redis` is a kind of store.
            if value.text in self.names and last_word(name) in HOSTS:
                found[name] = (self.ref("host"),)
            elif value.text and (new := self.rewrite_addresses((value.text,))) != (value.text,):
                found[name] = new
                numbers |= {each["database"] or "0" for each in self.url_pattern.finditer(value.text)}
        if not found:
            is_unseen = self.service in service.under("depends_on")
            return {}, "depends on this server but names it in no environment variable" if is_unseen else ""
        stems = Stems(variables, found)
        related = self._rewrite_related(stems, numbers)
        has_prefix = "prefix" not in self._missing_fields(related)
        wants = {} if facts is None else facts.wants.get(REDIS_CONTRACT, {})
        free = [name for name in wants if name not in variables or not stems.is_for_other_server(name)]
        # Rewrite even if that is insufficient, because a server that was already replaced stays replaced.
        found = {name: self._expand_template(wants[name]) for name in free} | found | related
        if facts is not None and facts.own_redis:
            return found, f"needs its own Redis: {facts.own_redis}"
        if any("CELERY" in words(each) for each in variables):
            return found, f"needs its own Redis: {_CELERY}"
        prefixes = " and ".join(f"`{name}`" for name, form in wants.items() if "{prefix}" in form)
        # Image facts describe the latest version, and prefix support tends to be recent.
        if prefixes and not has_prefix and _PINNED.search(service.map["image"].text):
            return (
                found,
                f"may be too old to support a key prefix; if it supports one, set {prefixes} in the Compose "
                "file",
            )
        if shared := self._why_shared(stems, {name: found[name] for name in (*related, *free)}):
            return found, f"also uses another Redis: {shared}"
        if len(numbers) > 1:
            return found, "uses several Redis databases, but the mesh provides only one"
        return found, self._why_incomplete(found)

    def _why_shared(self, stems: Stems, fields: Mapping[str, Text]) -> str:
        """Return why a variable may also apply to another Redis, or "". A prefix can apply to any URL."""
        others = [
            name
            for name in stems.theirs
            if stem(name) & _NAMED or stems.variables[name].text.startswith(("redis", "valkey"))
            if not self.url_pattern.search(stems.variables[name].text)
        ]
        reasons = (
            stems.why_shared(name, others if "prefix" in fields_read(text, self.requirement) else ())
            for name, text in fields.items()
        )
        return next(filter(None, reasons), "")

    def _rewrite_related(self, stems: Stems, numbers: set[str]) -> dict[str, Text]:
        """Return rewritten Redis variables such as `KV_PORT`, and add database numbers to `numbers`."""
        ours = set(map(stem, stems.ours)) - {frozenset()}
        known = {"port": {str(self.facts.port)}, "user": {"default"}, "password": self.logins["password"]}
        related = {}
        for name, value in stems.variables.items():
            last = last_word(name)
            is_ours = (stem(name) & _NAMED or stem(name) in ours) and not stems.is_for_other_server(name)
            if name in stems.ours or last not in _FIELDS or not is_ours:
                continue
            if _FIELDS[last] in known and value.text not in ("", "null", *known[_FIELDS[last]]):
                continue  # another program's, such as `REDIS_UI_PORT`
            # The old prefix follows the mesh's prefix, since it may separate two services.
            kept = blank_unset(value.text).strip("\"'") if _FIELDS[last] == "prefix" else ""
            related[name] = join_literals([self.ref(_FIELDS[last]), kept])
            if _FIELDS[last] == "db" and value.text:
                numbers.add(value.text)
        return related

    def _missing_fields(self, found: Mapping[str, Text]) -> list[str]:
        read = {each for text in found.values() for each in fields_read(text, self.requirement)}
        return [each for each in _NEEDED if each not in read]

    def _why_incomplete(self, found: Mapping[str, Text]) -> str:
        called = {"prefix": "key prefix", "db": "database number"}
        lacking = [called.get(each, each) for each in self._missing_fields(found)]
        return (
            f"needs a {lacking[0]} for the mesh's Redis, but no environment variable is known for it"
            if lacking
            else ""
        )

    def why_irreplaceable(self, service: ComposeValue) -> str:
        rest = _HARMLESS.sub("", command_line(service)).split()
        if rest and rest[0].startswith("--"):
            return f"the mesh's Redis runs without `{rest[0].partition('=')[0]}`"
        mounted = {*service.under("volumes"), *service.under("configs")} - {"/data"}
        return "the server has custom settings" if rest or mounted else ""


def redis_logins(service: ComposeValue) -> dict[str, frozenset[str]]:
    """Return the accepted values by login field. For Redis, only `password` has any."""
    passwords = {each for each in _PASSWORD.findall(command_line(service)) if not is_reference(each)}
    variables = service.under("environment")
    passwords |= {each.text for key, each in variables.items() if _FIELDS.get(last_word(key)) == "password"}
    return {"user": frozenset(), "database": frozenset(), "password": frozenset(passwords - {""})}
