"""Rewrite a database's clients to use a provider of the mesh.

Clients are recognised by the server's host name, and its login is replaced with references, including inside
URLs. If a client cannot be rewritten completely, the server stays a container.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping
from dataclasses import dataclass
from functools import cached_property

from gitmesh.composefile.common.texts import fields_read, join_literals, replace_matches
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.common.variable_stems import Stems
from gitmesh.core.model.reference import Ref, Text
from gitmesh.credentials.words import (
    URL_CREDENTIAL,
    holds_database,
    holds_port,
    holds_user,
    is_secret,
    last_word,
    may_hold_host,
    names_host,
    words,
)
from gitmesh.images import ImageFacts

MYSQL = "docker.io/library/mysql"
"""The only server that is replaced by a different product."""
_DATABASE_WORD = re.compile(
    r"DB\w*|DATABASE\w*|SCHEMA|DATASOURCE|JDBC|POSTGRES\w*|PG(?!ID)\w*|\w*SQL|MARIA\w*"
)
_KEYS = {
    "host": "host|server|data source|datasource|addr|address",
    "port": "port",
    "user": "user|username|user id|uid|userid",
    "password": "password|pwd|pass",
    "database": "dbname|database|initial catalog|db",
    "tls": "sslmode",
}
"""The keys for each field in connection strings such as `host=db port=5432`."""
_KEYED_DATABASE = re.compile(rf"(?i)(?<![\w-])(?:{_KEYS['database']})\s*=\s*(?P<database>[^;\s&\"']+)")
_KEYED_USER = re.compile(rf"(?i)(?<![\w-])(?:{_KEYS['user']})\s*=\s*(?P<user>[^;\s&\"']+)")
_KEYED_PASSWORD = re.compile(rf"(?i)(?<![\w-])(?:{_KEYS['password']})\s*=\s*(?P<password>[^;\s&\"']+)")
_ENDS = {"login": ("USER", "USERNAME", "PASSWORD", "PASS", "PWD"), "database": ("NAME", "DATABASE")}
"""The suffixes of variables that hold a login or a database name."""
_DEFAULT_USERS = frozenset(("postgres", "root"))
_FIELD = re.compile(r"\{([a-z]+)\}")
_INIT_SCRIPTS = "/docker-entrypoint-initdb.d"


@dataclass(frozen=True)
class Server:
    """A service that a provider may replace.

    `names` are its host names and `clients` the services that use it. `logins` has every value that a client
    may use for `user`, `password` and `database`.
    """

    service: str
    facts: ImageFacts
    contract: str
    requirement: str
    names: frozenset[str]
    fields: frozenset[str]
    logins: Mapping[str, frozenset[str]]
    clients: frozenset[str] = frozenset()

    @cached_property
    def host_pattern(self) -> str:
        return f"(?:{'|'.join(map(re.escape, sorted(self.names, key=len, reverse=True)))})"

    @cached_property
    def url_pattern(self) -> re.Pattern[str]:
        return re.compile(
            rf"(?P<scheme>[A-Za-z][A-Za-z0-9+.:-]*://)(?:(?P<user>[^:/@\s]*)(?::(?P<password>{URL_CREDENTIAL}|))?@)?"
            rf"{self.host_pattern}(?::(?P<port>[0-9]+))?(?:/(?P<database>[^?\s/\"';,]*))?(?=$|[?\s\"',;])"
        )

    @cached_property
    def dsn_pattern(self) -> re.Pattern[str]:
        return re.compile(
            rf"(?P<user>[^:/@\s\"'=]*):(?P<password>{URL_CREDENTIAL}|)@"
            rf"(?:tcp\({self.host_pattern}:[0-9]+\)|{self.host_pattern}:[0-9]+)/(?P<database>[^?\s\"';,]*)"
        )

    @cached_property
    def host_port_pattern(self) -> re.Pattern[str]:
        return re.compile(rf"(?<![\w.-]){self.host_pattern}:{self.facts.port}(?![0-9])")

    @cached_property
    def host_option_pattern(self) -> re.Pattern[str]:
        return re.compile(
            rf"(?<=-h ){self.host_pattern}(?![\w.-])|(?<=--host[= ]){self.host_pattern}(?![\w.-])"
        )

    def ref(self, name: str) -> Ref:
        """Return a reference to the field `name` of the server's requirement."""
        return Ref(self.requirement, name)

    def matches_name(self, name: str) -> bool:
        """Return whether a setting's name refers to this kind of server."""
        return any(map(_DATABASE_WORD.fullmatch, words(name)))

    # --- one text ----------------------------------------------------------------------------------------

    def rewrite_addresses(self, text: Text) -> Text:
        """Replace every address of the server in `text` with references."""
        text = replace_matches(text, self.url_pattern, self._rewrite_address)
        text = replace_matches(text, self.dsn_pattern, self._rewrite_dsn)
        text = self._rewrite_parameters(text)
        text = replace_matches(text, self.host_port_pattern, lambda _: self._expand_template("{host}:{port}"))
        return replace_matches(text, self.host_option_pattern, lambda _: (self.ref("host"),))

    def _rewrite_address(self, found: re.Match[str]) -> Text:
        form = found["scheme"]
        if found["user"] is not None:
            form += "{user}@" if found["password"] is None else "{user}:{password}@"
        form += "{host}:{port}"
        if found["database"] is not None:
            form += "/{database}" if found["database"] else "/"
        return self._expand_template(form)

    def _rewrite_dsn(self, found: re.Match[str]) -> Text:
        where = "tcp({host}:{port})" if "@tcp(" in found[0] else "{host}:{port}"
        return self._expand_template("{user}:{password}@" + where + "/{database}")

    def _rewrite_parameters(self, text: Text) -> Text:
        """Rewrite `host=db;user=x;password=y` and query parameters such as `?user=x&sslmode=disable`."""
        plain = "".join(each for each in text if isinstance(each, str))
        is_ours = fields_read(text, self.requirement) or re.search(
            rf"(?i)(?<![^\s;?&\"'])(?:{_KEYS['host']})\s*=\s*(?:tcp:)?{self.host_pattern}(?![\w.-])",
            plain,
        )
        if not is_ours:
            return text
        for name, keys in _KEYS.items():
            if name in self.fields:
                text = self._rewrite_parameter(text, keys, name)
        return text

    def _rewrite_parameter(self, text: Text, keys: str, name: str) -> Text:
        """Replace the value after any of `keys` with a reference to the field `name`."""
        pattern = re.compile(rf"(?i)(?<![\w-])(?P<key>(?:{keys})\s*=\s*)(?P<value>[^;\s&\"']+)")
        return replace_matches(text, pattern, lambda found: (found["key"], self.ref(name)))

    # --- one service's variables ---------------------------------------------------------------------------

    def rewrite_client(
        self, service: ComposeValue, facts: ImageFacts | None, numbers: set[str]
    ) -> tuple[dict[str, Text], str]:
        """Return a client's rewritten variables, and the reason why they are insufficient or "".

        `facts` describes the client's image. `numbers` collects the Redis database numbers of all clients.
        """
        variables = service.under("environment")
        found: dict[str, Text] = {}
        for name, value in variables.items():
            text = value.text
            new = self.rewrite_addresses((text,)) if text else ()
            if text in self.names and may_hold_host(name):
                new = (self.ref("host"),)
            if text and new != (text,):
                found[name] = new
        if not found:
            return {}, ""
        # If another variable has the host, `SESSIONS: database` probably names a kind of store.
        unsure = [name for name in found if variables[name].text in self.names and not names_host(name)]
        if len(unsure) < len(found):
            found = {name: text for name, text in found.items() if name not in unsure}
        stems, shared = Stems(variables, found), ""
        heads = [name.rpartition("_")[0] for name in found if variables[name].text in self.names]
        wants = {} if facts is None else facts.wants.get(self.facts.contract or "", {})
        for name, value in variables.items():
            known = self._field_of(name, value.text) if name not in found and value.text else ""
            agrees = name in wants or self.matches_name(name) or name.rpartition("_")[0] in heads
            if known and (agrees or known == "port") and not stems.is_for_other_server(name):
                found[name] = (self.ref(known),)
                shared = shared or stems.why_shared(name)
        own = {each for names in self.facts.login.values() for each in names} - wants.keys()
        # A shared `env_file` also gives `POSTGRES_DB` to a client that only reads `APP_DB_…`.
        unread = {
            name
            for name in found.keys() & own
            if variables[name].from_env_files
            and not variables[name].variables
            and not stems.is_for_server(name)
        }
        if self._why_incomplete({name: found[name] for name in found.keys() - unread}):
            free = (name for name in wants if name not in variables or not stems.is_for_other_server(name))
            found |= {name: self._expand_template(wants[name]) for name in free}
        why = (
            shared
            or self._why_needs_more(variables, found, stems)
            or self._why_incomplete({name: found[name] for name in found.keys() - unread})
        )
        return found, why and f"cannot switch to the mesh's server: {why}"

    def _expand_template(self, form: str) -> Text:
        """Convert a template such as `{host}:{port}` into text with references."""
        pieces = _FIELD.split(form)
        return join_literals([self.ref(each) if index % 2 else each for index, each in enumerate(pieces)])

    def _field_of(self, name: str, text: str) -> str:
        """Return the contract field that a client's variable holds, or an empty string."""
        if holds_port(name) and text == str(self.facts.port):
            return "port"
        if text in self.logins["password"] and is_secret(name, text):
            return "password"
        if text in self.logins["user"] and holds_user(name):
            return "user"
        if text in self.logins["database"] and holds_database(name):
            return "database"
        return ""

    def _why_needs_more(
        self, variables: Mapping[str, ComposeValue], found: Mapping[str, Text], stems: Stems
    ) -> str:
        """Describe a variable that needs a second login or database (consumers get one), or return ""."""
        for name, value in variables.items():
            if name in found:
                fields = list(self.unknown_logins(value.text).values())
            else:
                is_ours = stems.is_for_server(name) or (
                    self.matches_name(name) and not stems.is_for_other_server(name)
                )
                # `BACKUP_DATABASE: true` is a switch.
                last = last_word(name) if is_ours and value.text.lower() not in ("", "true", "false") else ""
                fields = [each for each, ends in _ENDS.items() if last.endswith(ends)]
            if fields:
                return (
                    f"`{name}` uses another {'database' if fields[0] == 'database' else 'login'} on this "
                    "server"
                )
        return ""

    def unknown_logins(self, text: str, fields: Container[str] = ("user", "database")) -> dict[str, str]:
        """Map each value of `fields` in a connection string that is not in `logins` to its field."""
        return {
            value: name
            for pattern in (self.url_pattern, self.dsn_pattern, _KEYED_DATABASE, _KEYED_USER, _KEYED_PASSWORD)
            for match in pattern.finditer(text)
            for name, value in match.groupdict().items()
            if name in fields and value and value not in self.logins[name]
        }

    def _why_incomplete(self, found: Mapping[str, Text]) -> str:
        """Describe a connection field that no rewritten variable carries, or return an empty string."""
        read = {each for text in found.values() for each in fields_read(text, self.requirement)}
        lacking = sorted({"host", "port", "user", "password", "database"} - read)
        return f"no environment variable is known for the {lacking[0]}" if lacking else ""

    def why_irreplaceable(self, service: ComposeValue) -> str:
        """Return why a provider cannot replace this server, or an empty string."""
        if any(
            target.startswith(_INIT_SCRIPTS)
            for target in (*service.under("volumes"), *service.under("configs"))
        ):
            return "the server is initialised with custom data or scripts"
        for name in service.under("environment"):
            if name in ("POSTGRES_INITDB_ARGS", "POSTGRES_MULTIPLE_DATABASES"):
                return f"providers do not support `{name}`"
        if any("shared_preload_libraries" in each.text for each in service.items_at("command")):
            return "the server preloads custom libraries"
        return ""


def logins_of(variables: Mapping[str, ComposeValue], facts: ImageFacts) -> dict[str, frozenset[str]]:
    """Return the values that a server with these variables accepts for `user`, `password` and `database`."""
    logins = {
        key: frozenset(variables[each].text for each in known if each in variables) - {""}
        for key, known in facts.login.items()
    }
    logins["user"] = logins.get("user", frozenset()) | _DEFAULT_USERS
    logins["password"] = logins.get("password", frozenset())
    logins["database"] = logins.get("database") or frozenset(("postgres",))
    return logins
