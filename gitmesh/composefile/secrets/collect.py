"""Collect a project's secrets and replace them with references. Their values are never written."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from urllib.parse import unquote

from gitmesh.composefile.common.requirement_names import NameAllocator
from gitmesh.composefile.common.substrings import SubstringDict
from gitmesh.composefile.common.texts import replace_matches
from gitmesh.composefile.common.value import (
    END,
    UNSET,
    UNSET_PATTERN,
    ComposeLine,
    ComposeValue,
    Variables,
    command_words,
    scalars,
    unset_mark,
)
from gitmesh.composefile.read.load import Project, secret_env_value
from gitmesh.composefile.read.mount_kinds import read_small_text
from gitmesh.composefile.secrets.public_values import public_values
from gitmesh.composefile.secrets.reused_values import reused_external_secrets
from gitmesh.composefile.secrets.secret import ComposeSecret, unset_variable
from gitmesh.composefile.secrets.suspected import is_likely_setting, suspected_secrets
from gitmesh.core.model.reference import Text
from gitmesh.credentials import patterns
from gitmesh.credentials.embedded import (
    ACCOUNT,
    ADDRESS,
    MEMBER,
    OPTION,
    SCRAMBLED,
    TOKEN,
    WITH_UID,
    has_random_part,
    is_list,
)
from gitmesh.credentials.words import (
    PUBLIC_KEY,
    SecretOrigin,
    is_common_word,
    is_external_key,
    is_password,
    is_reference,
    is_secret,
    looks_generated,
    may_hold_login,
    random_words,
    secret_origin,
    words,
)

_DELIMITER = re.compile(r"[@\s\"'|;&)]")
_FIELD = re.compile(r"(?<=[=:|,;])[^\s\"'=:|,;&@]{4,}")
"""A field of a connection string, in any syntax."""
_STARTS_SERVER = re.compile(
    r"(?:POSTGRES|POSTGRESQL|MYSQL|MARIADB|MONGODB|MONGO_INITDB|MSSQL)_(?:ROOT_|SA_)?PASSWORD"
)
"""Passwords that a database needs to start, so they cannot have been unset."""
_LOGINS = frozenset(
    ("AUTH", "USER", "USERS", "LOGIN", "CREDENTIALS", "ACCOUNT", "ACCOUNTS", "SUPERUSER", "BASICAUTH")
)
_LOGIN = re.compile(
    r"(?P<head>(?:^|,)[\w.@+-]+:|^neo4j/)(?P<value>(?![0-9]+(?:,|$))[^\s:/]{3,})(?=$|,[\w.@+-]+:)"
)
"""A combined user name and password."""
_OUTSIDE = re.compile(r"@(?!127\.)(?P<host>[\w-]+(?:\.[\w-]+)+)")
_NONE: Variables = {}


@dataclass(slots=True)
class Secrets:
    """A project's secrets, indexed by value and by requirement name.

    `used` has the requirements that are referenced. `plain` has public words such as service names; a
    password equal to one is recognised only by its position.
    """

    plain: Collection[str] = ()
    naming: NameAllocator = field(default_factory=NameAllocator)
    by_value: SubstringDict[ComposeSecret] = field(default_factory=SubstringDict)
    by_name: dict[str, ComposeSecret] = field(default_factory=dict)
    names: set[str] = field(default_factory=set)
    used: set[str] = field(default_factory=set)
    in_use: bool = False
    """Whether existing data may depend on the secrets, so that all must keep their values."""
    suspects: SubstringDict[dict[str, ComposeLine]] = field(default_factory=SubstringDict)
    """The values that may be secret, each with its variables and their locations."""
    plain_variables: tuple[str, ...] = ()
    """The variables that the user confirmed to be settings, which are therefore not suspected."""
    project_names: str = ""
    """The names of the project, its images and its variables, in lower case."""
    variables: Collection[str] = ()
    """The names of all services' environment variables."""
    generated_before: Collection[str] = ()
    """The requirements that the previous import let the vault generate."""
    now_supplied: Collection[str] = ()
    """The requirements that the module now takes from an operator, for example after adoption."""
    empty_passwords: tuple[str, ...] = ()
    """The variables whose empty password is replaced by a generated one."""
    public: Collection[str] = ()
    """The values that stay in plain text, even if they are named or formed like secrets."""

    def is_public(self, value: str) -> bool:
        """Return whether `value` is a public value or a random-looking part of one."""
        return value in self.public or (any(value in each for each in self.public) and has_random_part(value))

    def likely_settings(self, secret: ComposeSecret) -> tuple[str, ...]:
        """Return all variables that hold `secret` if it is probably an ordinary setting, otherwise ()."""
        names = tuple(self.suspects.get(secret.value, ()))
        is_only_suspected = secret.is_suspected and secret.aliases <= {*names} and not secret.why_supplied
        is_likely = all(is_likely_setting(each, secret.value) for each in names)
        return names if is_only_suspected and is_likely and not random_words(secret.value) else ()

    def mark_supplied(self, secret: ComposeSecret, why: str, *, is_suspected: bool = False) -> None:
        """Make a secret operator-supplied so that it keeps its value.

        Secrets generated since the previous import are exempt, because a server may have stored them.
        """
        if secret.kind is SecretOrigin.MADE and secret.name not in self.generated_before:
            secret.kind, secret.why_supplied, secret.is_suspected = SecretOrigin.HANDED, why, is_suspected

    def add(
        self,
        variable: str,
        value: str,
        at: ComposeLine,
        origin: SecretOrigin | None = None,
        *,
        in_url: bool = False,
    ) -> ComposeSecret:
        """Register `value` under `variable` and return its secret.

        If variables with the same value disagree on its origin, it is generated: a key that the project holds
        on both sides is not external.
        """
        is_given = self.in_use or patterns.cannot_be_generated(value)
        issuer = origin or secret_origin(variable)
        origin = SecretOrigin.HANDED if is_given else issuer
        found = self.by_value.get(value)
        if found is None:
            unset = unset_variable(value)
            name = self.naming.allocate_secret(unset or variable, in_url=in_url and not unset)
            self.names.add(name)
            found = self.by_value[value] = self.by_name[name] = ComposeSecret(
                name, variable, value, origin, at
            )
        elif origin is SecretOrigin.MADE:
            found.kind = origin
        found.aliases.add(variable)
        found.is_own |= issuer is SecretOrigin.MADE
        return found

    def get_or_add(
        self, variable: str, value: str, at: ComposeLine, origin: SecretOrigin | None = None
    ) -> ComposeSecret:
        """Return the existing secret for `value` unchanged, or add one."""
        return self.by_value.get(value) or self.add(variable, value, at, origin)

    def get_separate(self, variable: str, value: str) -> ComposeSecret | None:
        """Return the variable's own secret, if it was separated from another secret with the same value."""
        return self.by_value.get(f"{END}{variable}{END}{value}")

    def add_separate(self, variable: str, value: str, at: ComposeLine, origin: SecretOrigin) -> None:
        """Register a secret that belongs only to `variable`. Other texts are not searched for it."""
        if self.get_separate(variable, value) is None:
            name = self.naming.allocate_secret(variable)
            self.names.add(name)
            secret = ComposeSecret(name, variable, value, origin, at, aliases={variable})
            secret.is_own = origin is SecretOrigin.MADE
            self.by_value[f"{END}{variable}{END}{value}"] = self.by_name[name] = secret

    def reference(self, secret: ComposeSecret) -> Text:
        """Mark `secret` as used, and return the text that replaces its value, unless that is public."""
        if self.is_public(secret.value):
            return (secret.value,)
        self.used.add(secret.name)
        return secret.text

    def is_variable(self, value: str, text: str) -> bool:
        """Return whether `value`, found in a password position of `text`, is a variable reference."""
        return is_reference(value, text, self.variables)

    def login_origin(self, login: re.Match[str]) -> SecretOrigin | None:
        """Return HANDED if a login is for an external host, which cannot learn a new password, else None."""
        outside = _OUTSIDE.match(login.string, login.end())
        return SecretOrigin.HANDED if outside and outside["host"] not in self.plain else None

    def keep_values_in(self, text: str) -> None:
        """Make the secrets that occur in `text` operator-supplied, because `text` is not rewritten."""
        for value in self.by_value.keys_in(text):
            if re.search(rf"(?<!\w){re.escape(value)}(?!\w)", text):
                self.by_value[value].kind = SecretOrigin.HANDED

    def replace_words(self, text: Text, shortest: int) -> Text:
        """Replace standalone alphabetic passwords of at least `shortest` letters.

        Words with another meaning in the project are kept; they are only recognised by position.
        """
        for known in self._known_values_in(text):
            if known.isalpha() and len(known) >= shortest and self._is_unambiguous(known):
                text = self._replace_known(text, known, r"[^\s\"';]")
        return text

    def _known_values_in(self, text: Text) -> list[str]:
        return self.by_value.keys_in("\0".join(each for each in text if isinstance(each, str)))

    def _is_unambiguous(self, known: str) -> bool:
        """Return whether a secret value is neither a common word nor a name in the project."""
        return (
            known not in self.plain and not is_common_word(known) and known.lower() not in self.project_names
        )

    def _replace_login_field(self, found: re.Match[str]) -> Text | None:
        secret = self.by_value.get(found[0])
        return self.reference(secret) if secret and self._is_unambiguous(found[0]) else None

    def replace_all(self, value: ComposeValue, variables: Variables = _NONE, variable: str = "") -> Text:
        """Return the text of `value` with references for known secrets and new ones, which it registers."""
        at = value.at
        own = {variables.get(each) for each in value.variables if is_secret(each, variables.get(each, ""))}
        text: Text = (value.text,)
        for known in sorted(self._known_values_in(text), key=len, reverse=True):
            # The patterns below would split this value and leave part of it in plain text.
            if _DELIMITER.search(known) and (known in own or self._is_distinctive(known)):
                text = self._replace_known(text, known)
        for name, pattern in patterns.ISSUED:
            text = replace_matches(text, pattern, partial(self._replace_issued, name, at))
        for pattern in (ADDRESS, *patterns.LOGINS):
            text = replace_matches(text, pattern, lambda found: self._replace_match(found, "password", at))
        if words(variable) & _LOGINS:
            text = replace_matches(text, _LOGIN, lambda found: self._replace_match(found, variable, at))
        if words(variable) & {"USER", "USERS"} or WITH_UID.fullmatch(value.text):
            text = replace_matches(text, ACCOUNT, partial(self._replace_issued, "password", at))
        if variable:
            text = replace_matches(text, MEMBER, lambda found: self._replace_member(found, variable, at))
        for pattern in patterns.BLOCK_SETTINGS:
            text = replace_matches(text, pattern, partial(self._replace_block, at))
        for pattern in patterns.DELIMITED_SETTINGS:
            text = replace_matches(text, pattern, partial(self._replace_setting, variable, at))
        text = replace_matches(text, OPTION, lambda found: self._replace_option(found, at))
        for known in sorted(self._known_values_in(text), key=len, reverse=True):
            if known in own or self._is_distinctive(known):
                text = self._replace_known(text, known)
        if variable and any(each in self.plain for each in re.findall(r"[\w.-]+", value.text)):
            # Next to a host or user, even a short match is the password, whatever its field's name.
            text = replace_matches(text, _FIELD, self._replace_login_field)
        for pattern in patterns.WORD_SETTINGS:
            text = replace_matches(text, pattern, partial(self._replace_setting, variable, at))
        for doubted in sorted(self.suspects.keys_in(value.text), key=len, reverse=True):
            # Replace the whole value first, or only its random-looking part would be removed.
            if has_random_part(doubted):
                text = replace_matches(text, re.compile(re.escape(doubted)), self._replace_suspect)
        text = self._replace_random(text, SCRAMBLED, variable, at)
        return self.replace_certain(text, at)

    def is_certain(self, value: str) -> bool:
        """Return whether `value` is secret in any context, because it is known or has a secret's format."""
        if value in self.by_value and self._is_distinctive(value):
            return True
        forms = (
            UNSET_PATTERN,
            *(each for name, each in patterns.ISSUED if name in ("password-hash", "token")),
        )
        is_random = SCRAMBLED.fullmatch(value) and has_random_part(value)
        return bool(is_random) or looks_generated(value) or any(each.fullmatch(value) for each in forms)

    def replace_certain(self, text: Text, at: ComposeLine) -> Text:
        """Replace the known and the clearly random values in `text`."""
        for known in sorted(filter(self._is_distinctive, self._known_values_in(text)), key=len, reverse=True):
            text = self._replace_known(text, known)
        return self._replace_random(self.replace_words(text, 8), TOKEN, "", at)

    def replace_suspects(self, text: Text, original: ComposeValue) -> Text:
        """Replace suspected secrets in `text`, which is the partly rewritten `original`.

        This runs late, because a value in which something else was replaced cannot be supplied unchanged.
        """
        for value in sorted(self.suspects.keys_in(original.text), key=len, reverse=True):
            is_own = value == original.text or any(value in each for _, each in original.from_env_files)
            if is_own or self._is_distinctive(value):
                text = replace_matches(text, re.compile(re.escape(value)), self._replace_suspect)
        return text

    def replace_random_words(self, text: Text, variable: str, at: ComposeLine) -> Text:
        """Replace every remaining word that may be random with a suspected secret, as a last resort."""
        for word in random_words(" ".join(each for each in text if isinstance(each, str))):
            if any(each in word and not random_words(word.replace(each, "")) for each in self.public):
                continue
            self.suspects.setdefault(word, {variable or "token": at})
            text = replace_matches(text, re.compile(re.escape(word)), self._replace_suspect)
        return text

    def _replace_suspect(self, found: re.Match[str]) -> Text:
        if (value := found[0]) not in self.by_value:
            variable, at = next(iter(self.suspects[value].items()))
            self.add(variable, value, at, SecretOrigin.HANDED).is_suspected = True
        return self.reference(self.by_value[value])

    def _replace_known(self, text: Text, known: str, joins: str = "[A-Za-z0-9]") -> Text:
        """Replace the secret `known`, except next to a character that matches `joins`."""
        pattern = re.compile(rf"(?<!{joins}){re.escape(known)}(?!{joins})")
        return replace_matches(text, pattern, lambda _: self.reference(self.by_value[known]))

    def _replace_match(self, found: re.Match[str], name: str, at: ComposeLine) -> Text | None:
        """Return the match with its value replaced by a secret called `name`, or None for a variable."""
        if self.is_variable(found["value"], found.string):
            return None
        secret = self.get_or_add(name, found["value"], at, self.login_origin(found))
        secret.is_login |= is_password(name) or found.re is _LOGIN
        return (found["head"], *self.reference(secret))

    def _replace_member(self, found: re.Match[str], variable: str, at: ComposeLine) -> Text | None:
        """Replace a secret in a key-value match. An operator supplies new ones, as most are external."""
        name, value = found["name"], found["value"]
        if name == "key" or not is_secret(name, value):
            return None
        secret = self.get_or_add(f"{variable}_{name}".lstrip("_"), value, at, SecretOrigin.HANDED)
        return (found["head"], *self.reference(secret))

    def _replace_issued(self, name: str, at: ComposeLine, found: re.Match[str]) -> Text | None:
        """Return the match with an operator-supplied secret as its value, or None for a variable."""
        refers = any(self.is_variable(each, found.string) for each in re.findall(r"\$[^$]*", found["value"]))
        if UNSET in found["value"] or (found["head"] and refers):
            return None
        return (found["head"], *self.reference(self.add(name, found["value"], at, SecretOrigin.HANDED)))

    def _is_literal_secret(self, name: str, value: str, text: str) -> bool:
        """Return whether a setting's `value` in `text` is a secret rather than a placeholder."""
        is_variable = UNSET in value or self.is_variable(value, text)
        return not is_variable and patterns.is_setting_secret(name, value)

    def _replace_setting(self, variable: str, at: ComposeLine, found: re.Match[str]) -> Text | None:
        """Replace the value of a name-value match with a reference, or return None if it is not secret."""
        name, value = found["name"], found["value"]
        if not self._is_literal_secret(name, value, found.string):
            return None
        if variable or looks_generated(value):
            return self._replace_member(found, variable, at)
        return self._replace_match(found, name, at)

    def _replace_block(self, at: ComposeLine, found: re.Match[str]) -> Text | None:
        """Replace each item of a matched list, or a whole text block or byte array, with a secret."""
        name, value = found["name"], found["value"]

        def handed_reference(text: str) -> Text | None:
            single = re.sub("(?<!s)s$", "", name)
            if not self._is_literal_secret(single, text, found.string):
                return None
            if text not in self.by_value:
                # A list could also hold the names of secrets.
                self.add(name, text, at, SecretOrigin.HANDED).is_suspected = True
            return self.reference(self.by_value[text])

        if is_list(found):
            return found["head"], *replace_matches(
                (value,), patterns.ITEM, lambda item: handed_reference(item[0])
            )
        return found["head"], *(handed_reference(value) or (value,))

    def _replace_option(self, found: re.Match[str], at: ComposeLine) -> Text | None:
        """Replace an option's secret value. After `-p`, which may take a port, only known secrets count."""
        known = found["value"] in self.by_value
        is_named = found["name"] and not patterns.SQL_WORD.fullmatch(found["value"])
        return self._replace_match(found, found["name"] or "password", at) if known or is_named else None

    def _replace_random(self, text: Text, word: re.Pattern[str], variable: str, at: ComposeLine) -> Text:
        """Replace random-looking matches of `word` with supplied secrets, as their origin is unknown."""

        def handed_reference(found: re.Match[str]) -> Text | None:
            if found["public"] or not has_random_part(found[0]):
                return None
            return self.reference(self.add(variable or "token", found[0], at, SecretOrigin.HANDED))

        return replace_matches(text, re.compile(f"(?P<public>{PUBLIC_KEY})|{word.pattern}"), handed_reference)

    def _is_distinctive(self, value: str) -> bool:
        """Return whether `value` is unusual enough that every occurrence must be the secret."""
        distinct = len(value) >= 12 or (len(value) >= 6 and not value.isalpha() and not value.isdigit())
        return distinct and value not in self.plain

    def find_leak(self, blob: bytes) -> ComposeSecret | None:
        """Return a secret whose value occurs in `blob`, or None."""
        secrets = [each for each in self.by_value.values() if not self.is_public(each.value)]
        present = set(
            SubstringDict((each.value, None) for each in secrets).keys_in(blob.decode(errors="replace"))
        )
        for each in (each for each in secrets if each.value in present):
            is_sure = not each.is_suspected and self._is_distinctive(each.value) and UNSET not in each.value
            whole = rb"(?<![A-Za-z0-9])%s(?![A-Za-z0-9])" % re.escape(each.value.encode())
            if is_sure and re.search(whole, blob):
                return each
        return None

    def masked(self, text: str) -> str:
        """Replace each secret in `text`, and each name derived from one, with an ellipsis."""
        for value in sorted(filter(self._is_distinctive, self.by_value), key=len, reverse=True):
            as_name = "-?".join(re.findall("[A-Za-z0-9]", value)) or "(?!)"
            text = text if UNSET in value else re.sub(f"(?i){re.escape(value)}|{as_name}", "…", text)
        return text


def _is_unset_address(variable: str, value: str) -> bool:
    """Return whether `value` is an unset variable for an address that may include a login."""
    own = unset_variable(value)
    return bool(own) and (may_hold_login(variable) or may_hold_login(own))


def collect_secrets(
    project: Project,
    plain: Collection[str],
    naming: NameAllocator,
    separate: Collection[tuple[str, str]] = (),
) -> Secrets:
    """Collect the values that are named like secrets or look random.

    Each (variable, value) in `separate` gets its own generated secret.
    """
    services, variables = project.services, project.variables
    found = Secrets(
        plain, naming, in_use=project.is_running, project_names=" ".join(_project_names(project)).lower()
    )
    found.variables = {name for name, _ in project.settings}
    found.public = public_values(project)
    reused = set() if project.is_running else reused_external_secrets(project)
    for service in services.values():
        for variable, value in service.under("environment").items():
            if (variable, value.text) in separate:
                found.add_separate(variable, value.text, value.at, SecretOrigin.MADE)
            elif (variable, value.text) in reused and UNSET not in value.text:
                found.add_separate(variable, value.text, value.at, SecretOrigin.HANDED)
            elif _is_unset_address(variable, value.text):
                found.add(variable, value.text, value.at, SecretOrigin.HANDED)
            elif "://" not in value.text and (is_secret(variable, value.text) or looks_generated(value.text)):
                found.add(variable, value.text, value.at)
            for inner in ADDRESS.finditer(value.text):
                if not found.is_variable(inner["value"], value.text):
                    found.add(
                        unset_variable(inner["value"]) or variable, inner["value"], value.at, in_url=True
                    )
        for value in (*service.under("environment").values(), *command_words(service, "healthcheck")):
            for each in value.variables:
                text = variables.get(each, "")
                if text != value.text and (is_secret(each, text) or looks_generated(text)):
                    found.add(each, text, value.at)
    for name, text in variables.items():
        if is_secret(name, text) and text in found.by_value and (name, text) not in separate:
            found.by_value[text].variable = name
    everywhere = "\n".join(each.text for service in services.values() for each in scalars(service))
    settings = project.settings
    needed = {value.text for name, value in settings if value.required or _STARTS_SERVER.fullmatch(name)}
    needed |= {unset_mark(name) for name in project.sections.get("secrets", {})}
    receivers, embedded = _receivers(found, project), _embedded_values(found, project)
    ours = project.own_names
    outside = {each["value"] for each in ADDRESS.finditer(everywhere) if found.login_origin(each)}
    # A module cannot percent-encode a secret, so both forms keep their values.
    encoded = [each for each in found.by_value if unquote(each) != each and unquote(each) in found.by_value]
    for secret in found.by_value.values():
        secret.has_two_forms = secret.value in (*encoded, *map(unquote, encoded))
        secret.images = set(receivers.get(secret.value, {}).values())
        is_issued = UNSET not in secret.value and all(is_external_key(each, ours) for each in secret.aliases)
        is_reused = any((each, secret.value) in reused for each in secret.aliases)
        halves = {each.replace("SECRET_KEY", "PUBLIC_KEY") for each in secret.aliases} - secret.aliases
        is_address = any(_is_unset_address(each, secret.value) for each in secret.aliases)
        if (is_issued and len(secret.images) < 2) or secret.value in outside or is_address:
            secret.kind, secret.is_own = SecretOrigin.HANDED, False
        if secret.has_two_forms or is_reused or any(each in found.variables for each in halves):
            secret.kind = SecretOrigin.HANDED
        may_lack = secret.is_unset and secret.value not in needed
        secret.optional = may_lack and secret.value not in embedded
    _add_secret_files(found, project)
    return found


def _receivers(secrets: Secrets, project: Project) -> dict[str, dict[ComposeLine, str]]:
    """Map each secret to the lines that contain it, each with the first image that receives the line. A line
    shared through an `env_file` or an anchor does not show that several images read the secret."""
    found: dict[str, dict[ComposeLine, str]] = {}
    for service in project.services.values():
        for each in scalars(service) if "image" in service.map else ():
            for value in secrets.by_value.keys_in(each.text):
                found.setdefault(value, {}).setdefault(each.at, service.text_at("image"))
    return found


def _embedded_values(secrets: Secrets, project: Project) -> set[str]:
    """Return the secrets that occur other than as the whole value of an environment variable."""
    texts = Counter(each.text for service in project.services.values() for each in scalars(service))
    variables = Counter(value.text for _, value in project.settings)
    return {
        value
        for text in texts
        for value in secrets.by_value.keys_in(text)
        if value != text or texts[text] > variables[text]
    }


def _project_names(project: Project) -> Iterator[str]:
    yield project.name
    for service in project.services.values():
        yield from service.under("environment")
        yield service.text_at("image")


def _add_secret_files(found: Secrets, project: Project) -> None:
    """Link each Compose secret to the other occurrences of its content.

    A secret used as a user name or other setting is operator-supplied, since nothing would know a new value.
    """
    read = {each.text for _, each in project.settings}
    for name, entry in project.sections.get("secrets", {}).items():
        file, mark = Path(entry.text_at("file")), unset_mark(name)
        value = (read_small_text(file) or "").strip() if file.is_file() else secret_env_value(project, entry)
        if mark in read and mark not in found.by_value:
            found.add(name, mark, entry.at, None if is_secret(name, "x") else SecretOrigin.HANDED)
        if value and value not in found.plain:
            secret = found.by_value.get(value) or found.get_or_add(name, mark, entry.at)
            secret.optional, secret.content = False, value
            if patterns.cannot_be_generated(value):
                secret.kind = SecretOrigin.HANDED
            found.by_value[value] = found.by_value[mark] = secret


def find_suspected_secrets(
    project: Project, plain: Collection[str], plain_variables: Collection[str]
) -> SubstringDict[dict[str, ComposeLine]]:
    """Return the values that may be secret, each with its variables other than `plain_variables`."""
    services = project.services.values()
    images = (service.map["image"] for service in services if "image" in service.map)
    plain = {*plain, project.name, *(text for image in images for _, text in image.from_env_files)}
    settings = project.settings + [
        ("", each) for service in services for each in command_words(service, "healthcheck")
    ]
    configs = project.sections.get("configs", {}).values()
    settings += [("", each.map["content"]) for each in configs if "content" in each.map]
    found: SubstringDict[dict[str, ComposeLine]] = SubstringDict()
    for variable, value in settings:
        for name, text in value.from_env_files or ([(variable, value.text)] if variable else []):
            if name in plain_variables:
                continue
            for each in suspected_secrets(name, text, plain, from_env_file=bool(value.from_env_files)):
                found.setdefault(each, {}).setdefault(name, value.at)
    return found
