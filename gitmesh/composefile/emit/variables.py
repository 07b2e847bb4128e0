"""Emit a service's environment variables, and keep secrets out of its commands."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from itertools import pairwise

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.variable_readers import other_reader
from gitmesh.composefile.common.ledger import DraftedAs, Topic, UnsupportedValueError
from gitmesh.composefile.common.previous_import import section
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.services import short_image
from gitmesh.composefile.common.texts import (
    fields_read,
    format_text,
    join_literals,
    references_suffix,
    requirements_read,
)
from gitmesh.composefile.common.value import UNSET, UNSET_PATTERN, ComposeValue, unset_mark
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.rewrite import rewrite_value
from gitmesh.composefile.secrets.file_variables import FILE_AFFIX, FILE_VARIABLES_KEY
from gitmesh.core.definition.containers import named_paths
from gitmesh.core.model.file_formats import UnwritableError, write_env, write_environment
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.reference import Ref, Text, references, with_placeholders
from gitmesh.credentials.patterns import ARGUMENTS, PASSWORD_OPTIONS
from gitmesh.credentials.words import (
    SecretOrigin,
    is_reference,
    is_secret,
    looks_generated,
    may_hold_login,
    needs_value,
    to_module_name,
)

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")
_SHELL_QUESTION = "does the image include `sh`?"
"""The question for every shell wrapper that the import adds."""
_SHELLS = frozenset(("sh", "bash", "ash", "/bin/sh", "/bin/bash", "/bin/ash", "/usr/bin/bash"))
_IN_SINGLE_QUOTES = re.compile(r"""(?s)(?>(?:(?<!\S)#[^\n]*|\\.|'[^']*'|"(?:\\.|[^"\\])*"|[^'"\\])*)'[^']*""")
"""A script prefix that ends inside single quotes, where variables are not expanded."""
COPIED_FROM_IMAGE = "copied from the image; `gitmesh image update` reports if a newer image differs"
_MAX_QUOTED = 200
_DOCKERS_DNS = "127.0.0.11"
_NAME_SERVER = 'sed -n "/^nameserver/{s/.* //p;q;}" /etc/resolv.conf'
USER_IDS = (("PUID", "PGID"), ("USER_UID", "USER_GID"), ("USERMAP_UID", "USERMAP_GID"), ("UID", "GID"))
"""The variables that select an image's user and group IDs."""
_RUNTIME_PATHS = ("/run/secrets", "/dev")


def holds_secret(builder: ModuleBuilder, text: Text) -> bool:
    return any(_is_secret(builder, each) for each in references(text))


def _is_secret(builder: ModuleBuilder, ref: Ref) -> bool:
    return ref.requirement in builder.secrets.names or ref.field == "password"


def put_variables(builder: ModuleBuilder, service: str, container: dict[str, Json]) -> None:
    """Add a service's variables. Secrets use a file if the image supports that, otherwise `env-file`."""
    analysis = builder.analysis
    value = analysis.project.services[service]
    environment = value.under("environment")
    more = {
        name: value.with_content("") for name in analysis.wired.get(service, {}) if name not in environment
    }
    for name, setting in {**environment, **more}.items():
        about = f"{service}.environment.{redact_key(value.text_at(FILE_VARIABLES_KEY, name, default=name))}"
        if not _NAME.fullmatch(name):
            builder.ledger.left_out(
                setting.at, about, "the environment variable name is invalid; write `NAME=value`"
            )
            continue
        if _stays_unset(builder, service, name, setting):
            how = "if your shell set it, add it to `.env` and import again with --yes"
            builder.ledger.imported(setting.at, about, "unset, as in Compose", topic=Topic.UNCHANGED_VARIABLE)
            builder.ledger.ask(
                setting.at,
                name,
                f"no file sets this variable, so it stays unset; {how}",
                topic=Topic.UNSET_VARIABLE,
            )
            continue
        text = _rewrite_variable(builder, service, name, setting)
        try:
            taken = _put_variable(builder, service, name, text, container)
        except UnwritableError as error:
            builder.ledger.left_out(setting.at, about, f"{error} (use `files` in the module)")
            continue
        is_unchanged = text == join_literals([setting.text])
        if not is_unchanged:
            taken += f"; it {'is new:' if name in more else 'becomes'} {_abridge_value(format_text(text))}"
        builder.ledger.imported(
            setting.at,
            about,
            taken,
            DraftedAs(reads=requirements_read(format_text(text))),
            topic=Topic.UNCHANGED_VARIABLE if is_unchanged else None,
        )
        zone = setting.text.removeprefix("Etc/") if name == "TZ" and UNSET not in setting.text else ""
        if zone not in ("", analysis.timezone):
            why = (
                f"the service now uses the mesh's time zone, {analysis.timezone}; to change it, set "
                "`timezone` in mesh.yaml"
            )
            builder.ledger.ask(setting.at, "TZ", why)
        if UNSET in setting.text and fields_read(text, "web"):
            why = (
                "this value uses an unset variable, so the route's address is filled in; check that this "
                "is the intended address"
            )
            builder.ledger.ask(setting.at, about, why)
        # The module replaces all of `TZ`, so check the original value for text that ran on.
        if not analysis.project.is_running and (warning := _value_warning(name, (zone,) if zone else text)):
            builder.ledger.ask(setting.at, about, warning)


def _stays_unset(builder: ModuleBuilder, service: str, name: str, value: ComposeValue) -> bool:
    """Return whether a variable is a plain pass-through setting without a value, which Compose omits.

    An empty value would override the image's default. Values required by the previous import are kept.
    """
    analysis = builder.analysis
    mark = unset_mark(name)
    if value.text != mark or value.variables or name in ("TZ", *analysis.wired.get(service, ())):
        return False
    if mark in builder.secrets.by_value or may_hold_login(name) or is_secret(name, "x"):
        return False
    is_address = analysis.main_route is not None and analysis.main_route.rewrite_addresses(name, (mark,)) != (
        mark,
    )
    return not is_address and to_module_name(name) not in section(analysis.before, "requires")


def _abridge_value(written: str) -> str:
    """Quote a value for the ledger, or list only its references if it is long."""
    if len(written) > _MAX_QUOTED or "\n" in written:
        return f"a rewritten value{references_suffix(written)}"
    return f"`{written}`"


def rewritten_command_suffix(value: ComposeValue, written: Json) -> str:
    """Return a message suffix that shows the `written` command, or "" if it is unchanged."""
    if not written or written == [format_text((each.text,)) for each in value.items]:
        return ""
    return f"; it becomes {_abridge_value(shlex.join(written))}"


def _value_warning(name: str, value: Text) -> str:
    """Return a warning if a variable's value looks mistaken or unsafe, otherwise an empty string."""
    text = with_placeholders(value)
    if not text and needs_value(name):
        return "the value is empty; if one is needed, set it in the Compose files and import again"
    if re.match(r"(?!-)[^\s=]+ [A-Z][A-Z0-9_]{2,}=", text):
        return "the value seems to run into another variable; check for a missing `-` on the next line"
    if re.fullmatch("[\u201c\u201e\u2018].*[\u201d\u201c\u2019]", text):
        return "the curly quotes are part of the value; remove them if that is not intended"
    if name.endswith("HOST_AUTH_METHOD") and text == "trust":
        return (
            "the server accepts logins without a password, and the node's other containers can reach it; "
            "set a password (with existing data, run `ALTER ROLE … PASSWORD`, replace `trust` with "
            "`scram-sha-256` in pg_hba.conf, and restart)"
        )
    return ""


def _rewrite_variable(builder: ModuleBuilder, service: str, name: str, value: ComposeValue) -> Text:
    """Return a variable's value for the module, with references in place of secrets and addresses."""
    wired = builder.analysis.wired.get(service, {}).get(name)
    if wired is not None:
        return wired
    if (number := with_default_id(builder.analysis, name, value)) != value.text:
        return (number,)
    if name == "TZ":
        builder.requires.setdefault("mesh", {"mesh": "facts"})
        return (Ref("mesh", "timezone"),)
    secret = builder.secrets.get_separate(name, value.text) or builder.secrets.by_value.get(value.text)
    if secret is not None and (is_secret(name, value.text) or looks_generated(value.text)):
        return builder.secrets.reference(secret)
    return rewrite_value(builder, value, name)


def with_default_id(analysis: Analysis, name: str, value: ComposeValue) -> str:
    """Return a variable's text, or 1000 for an unset user or group ID that no earlier import required."""
    if (
        not any(name in pair for pair in USER_IDS)
        or not value.variables
        or not UNSET_PATTERN.fullmatch(value.text)
    ):
        return value.text
    was_asked = to_module_name(value.variables[-1]) in section(analysis.before, "requires")
    return value.text if was_asked else "1000"


def _put_variable(
    builder: ModuleBuilder, service: str, name: str, text: Text, container: dict[str, Json]
) -> str:
    """Add one variable to the container, and return the ledger message. Raises UnwritableError."""
    analysis = builder.analysis
    if not holds_secret(builder, text):
        write_environment({name: with_placeholders(text)})
        container.setdefault("env", {})[name] = format_text(text)
        return "`env`"
    value = analysis.project.services[service]
    facts = analysis.facts(value)
    filed = value.get(FILE_VARIABLES_KEY, name)
    file = filed.text if filed is not None else None if facts is None else facts.file_for(name)
    reader = other_reader(analysis, service, name) if file is not None and filed is None else ""
    if reader:
        file = None
    if file is None and name.isidentifier() and not _fits_env_file(builder, name, text):
        file = f"{name}_FILE"
        if file in value.under("environment"):
            raise UnwritableError(f"an `env-file` cannot hold this value, and `{file}` is already in use")
        builder.exported.setdefault(service, {})[name] = (value.get("environment", name) or value).at
    optional = _optional_secret(builder, text)
    settings = container if optional is None else container.setdefault("when", {}).setdefault(optional, {})
    if file is not None:
        settings.setdefault("env", {})[file] = {"file": format_text(text)}
        where = "" if optional is None else f", if the assignment uses `{optional}`"
        return f"a secret, in the file named by `{file}`{where}"
    write_env({name: with_placeholders(text)})
    if reader:
        reason = f"{reader.capitalize()} may read `{name}` only from the environment."
    else:
        reason = f"{short_image(value) or 'The image'} is not known to read this secret from a file."
    _put_in_env_file(settings, name, format_text(text), reason)
    return (
        "a secret, in the environment"
        if optional is None
        else f"a secret, if the assignment uses `{optional}`"
    )


def _put_in_env_file(container: dict[str, Json], name: str, text: str, reason: str) -> None:
    """Add a secret variable to `env-file`. A `reason` that names it silences the advice to use a file."""
    env_file = container.setdefault("env-file", {"reason": reason, "env": {}})
    env_file["env"][name] = text
    if reason not in env_file["reason"]:
        env_file["reason"] += f" {reason}"


def _fits_env_file(builder: ModuleBuilder, name: str, text: Text) -> bool:
    """Return whether an `env-file` can hold `text` once the operator's values are filled in."""
    secrets = filter(None, (builder.secrets.by_name.get(each.requirement) for each in references(text)))
    handed = {
        each.name: each.value
        for each in secrets
        if each.kind is SecretOrigin.HANDED or each.name in builder.secrets.now_supplied
        if UNSET not in each.value
    }
    pieces = (each if isinstance(each, str) else handed.get(each.requirement, "x") for each in text)
    try:
        write_env({name: "".join(pieces)})
    except UnwritableError:
        return False
    return True


def _effective_command(builder: ModuleBuilder, service: str) -> tuple[list[str], list[str]] | None:
    """Return a container's entrypoint and command, defaulting to its image's, or None if unknown."""
    analysis = builder.analysis
    container, config = (
        builder.containers[analysis.names[service]],
        analysis.image_config(analysis.project.services[service]),
    )
    if "entrypoint" in container:
        return container["entrypoint"], container.get("command", [])
    if not config:
        return None
    entrypoint, command = (
        [format_text((each,)) for each in config.get(key) or ()] for key in ("Entrypoint", "Cmd")
    )
    return entrypoint, container.get("command", command)


def image_variables(analysis: Analysis, service: str) -> dict[str, str]:
    """Return the image's environment variables that the service does not override."""
    value = analysis.project.services[service]
    own = value.under("environment")
    return {name: text for name, text in analysis.image_env(value).items() if name not in own}


def put_exports(builder: ModuleBuilder, service: str) -> None:
    """Wrap the entrypoint in a shell that exports the variables that cannot be set directly.

    These are values that an `env-file` cannot hold, and Docker's DNS address, as Podman's differs by network.
    """
    analysis = builder.analysis
    names, start = builder.exported.get(service, {}), _effective_command(builder, service)
    container, line = builder.containers[analysis.names[service]], analysis.project.services[service].at
    script = "".join(f'{each}=$(cat "${each}_FILE"); export {each}; unset {each}_FILE; ' for each in names)
    for name, text in {**image_variables(analysis, service), **container.get("env", {})}.items():
        if text == _DOCKERS_DNS and name.isidentifier() and start is not None:
            script += f"{name}=$({_NAME_SERVER}); export {name}; "
            why = (
                "this variable names Docker's DNS server, so `sh` sets it to the node's DNS server before "
                "the entrypoint"
            )
            builder.ledger.ask(
                line, f"{service}.environment.{name}", f"{why}: {_SHELL_QUESTION}", topic=Topic.NEEDS_SHELL
            )
    for name, at in names.items():
        about, why = (
            f"{service}.environment.{name}",
            f"an `env-file` cannot hold this value, so it is passed through `{name}_FILE`",
        )
        if start is None:
            how = "set the image's `entrypoint` and `command` in the Compose file and import again"
            builder.ledger.left_out(at, about, f"{why}; if the image does not read that variable, {how}")
        else:
            builder.ledger.ask(
                at,
                about,
                f"{why}, which `sh` reads before the entrypoint: {_SHELL_QUESTION}",
                topic=Topic.NEEDS_SHELL,
            )
    if script and start is not None:
        if "entrypoint" not in container:
            builder.ledger.imported(line, f"{service}.entrypoint", COPIED_FROM_IMAGE)
        container["entrypoint"] = ["sh", "-ec", f'{script}exec "$@"', "sh", *start[0]]
        if start[1]:
            container["command"] = start[1]
        # A health check does not inherit the entrypoint's exports.
        health = container.get("health")
        if isinstance(health, dict) and "command" in health:
            health["command"] = ["sh", "-ec", f'{script}exec "$@"', "sh", *health["command"]]


def _optional_secret(builder: ModuleBuilder, text: Text) -> str | None:
    """Return the secret's name if `text` is exactly one optional secret, otherwise None."""
    if len(text) != 1 or not isinstance(text[0], Ref):
        return None
    secret = builder.secrets.by_name.get(text[0].requirement)
    return secret.name if secret is not None and secret.optional else None


def mounted_paths(container: dict[str, Json]) -> list[str]:
    """Return the container paths of all mounts, files and tmpfs entries."""
    return [path for key in ("mounts", "files", "tmpfs") for path in container.get(key, ())]


def put_image_paths(container: dict[str, Json]) -> None:
    """Set `image-paths` to the paths in variables that the module does not mount."""
    own = [*mounted_paths(container), *_RUNTIME_PATHS]
    texts = [each for each in container.get("env", {}).values() if isinstance(each, str)]
    texts += container.get("env-file", {}).get("env", {}).values()
    found = [path for text in texts for path in named_paths((re.sub(r"\$\{[^}]*\}", "x", text),))]
    paths = [each for each in dict.fromkeys(found) if not any(is_at_or_below(each, side) for side in own)]
    valid = [each for each in paths if not re.search(r"(?:^|/)\.\.?(?:/|$)|\$\{", each)]
    if valid:
        container["image-paths"] = valid


# --- commands --------------------------------------------------------------------------------------------


def command_without_secrets(
    builder: ModuleBuilder,
    service: str,
    value: ComposeValue,
    container: dict[str, Json],
    *,
    literal: bool = False,
) -> list[str]:
    """Return a command's arguments, with secrets read from the environment by a shell.

    Anyone who inspects a container sees its command. With `literal`, all references are moved to the
    environment. Raises UnsupportedValueError.
    """
    texts = _rewrite_arguments(builder, service, value)
    read = {each for text in texts for each in references(text) if literal or _is_secret(builder, each)}
    if not read:
        return [format_text(each) for each in texts]
    first = texts[0][0] if texts and texts[0] and isinstance(texts[0][0], str) else ""
    if first.startswith("-") or not first:
        raise UnsupportedValueError(
            "the entrypoint's arguments contain a secret; pass it as an environment variable or a file"
        )
    known = {each: _variable_for(builder, service, each, container) for each in sorted(read, key=str)}
    is_script = not literal and container.get("entrypoint", [])[-1:] == ["-c"]
    if _is_shell_script(value) or is_script:
        return [format_text(_with_shell_variables(text, known, quoted=False)) for text in texts]
    if first not in _SHELLS and not first.endswith(".sh"):
        how = "If not, pass the value as an environment variable or a file"
        about = f"{service}.{'healthcheck' if literal else 'command'}"
        builder.ledger.ask(
            value.at,
            about,
            f"`sh` expands the variables in this command: {_SHELL_QUESTION} {how}",
            topic=Topic.NEEDS_SHELL,
        )
    line: list[str | Ref] = ["exec"]
    for text in texts:
        line += [" ", *(_with_shell_variables(text, known, quoted=True) if any(text) else ("''",))]
    return ["sh", "-c", format_text(join_literals(line))]


def needs_shell(builder: ModuleBuilder, service: str, value: ComposeValue) -> bool:
    """Return whether a command contains a secret and is not already a shell script."""
    return not _is_shell_script(value) and any(
        holds_secret(builder, each) for each in _rewrite_arguments(builder, service, value)
    )


def _is_shell_script(command: ComposeValue) -> bool:
    first, *rest = (each.text for each in command.items)
    return first in _SHELLS and any(re.fullmatch("-[a-z]*c[a-z]*", each) for each in rest)


def _rewrite_arguments(builder: ModuleBuilder, service: str, command: ComposeValue) -> list[Text]:
    """Return a command's arguments with references for addresses and secrets, registering new secrets."""
    short = {PASSWORD_OPTIONS.get(each.text.rpartition("/")[2]) for each in command.items[:1]}
    for before, each in pairwise(command.items):
        if before.text in short and not is_reference(each.text):
            builder.secrets.add("password", each.text, each.at, SecretOrigin.HANDED)
            break
    return [
        _positional_password(builder, command.items[: index + 1])
        or _option_password(builder, before, each)
        or _rewrite_argument(builder, service, each)
        for index, (before, each) in enumerate(pairwise((*command.items[:1], *command.items)))
    ]


def _positional_password(builder: ModuleBuilder, words: Sequence[ComposeValue]) -> Text | None:
    """Return a reference if the last of `words` is a positional password argument, otherwise None."""
    line, last = " ".join(each.text for each in words), words[-1]
    for found in (found for pattern in ARGUMENTS for found in pattern.finditer(line)):
        if line[found.start("value") :] == last.text and not is_reference(last.text):
            return builder.secrets.reference(builder.secrets.get_or_add("password", last.text, last.at))
    return None


def _option_password(builder: ModuleBuilder, before: ComposeValue, value: ComposeValue) -> Text | None:
    """Return a reference if `value` is the secret for the option `before` (`--requirepass x`), else None."""
    option, text = before.text, value.text
    is_value = not text.startswith("-") and not is_reference(text)
    named = option.startswith("--") and "=" not in option and is_secret(option, text) and is_value
    if before is value or not (
        named or (option in ("-a", "-p", "-P", "-pw") and text in builder.secrets.by_value)
    ):
        return None
    return builder.secrets.reference(
        builder.secrets.add(option, text, value.at) if named else builder.secrets.by_value[text]
    )


def _rewrite_argument(builder: ModuleBuilder, service: str, value: ComposeValue) -> Text:
    """Replace addresses and secrets in an argument. Servers go first, as passwords identify their logins."""
    text: Text = (value.text,)
    for server in builder.analysis.servers.values():
        if service in server.clients:
            text = server.rewrite_addresses(text)
    rest = (
        (each,) if isinstance(each, Ref) else rewrite_value(builder, value.with_content(each))
        for each in text
    )
    return builder.secrets.replace_words(join_literals([piece for each in rest for piece in each]), 6)


def _with_shell_variables(text: Text, known: Mapping[Ref, str], *, quoted: bool) -> Text:
    """Replace the `known` references with shell variables. `quoted` makes the result one shell word."""
    pieces: list[str | Ref] = []
    for each in text:
        before = "".join(piece for piece in pieces if isinstance(piece, str))
        if isinstance(each, Ref) and each in known and _IN_SINGLE_QUOTES.fullmatch(before):
            pieces.append(f"'\"${known[each]}\"'")
        elif isinstance(each, Ref) and each in known:
            pieces.append(f'"${known[each]}"' if quoted else f"${{{known[each]}}}")
        else:
            pieces.append(shlex.quote(each) if quoted and isinstance(each, str) else each)
    return join_literals(pieces)


def _variable_for(builder: ModuleBuilder, service: str, ref: Ref, container: dict[str, Json]) -> str:
    """Return the container's variable that holds `ref`, adding one if needed."""
    analysis = builder.analysis
    secret, plain = container.get("env-file", {}).get("env", {}), container.get("env", {})
    exported = {name: plain.get(f"{name}_FILE", {}).get("file") for name in builder.exported.get(service, ())}
    value = analysis.project.services[service]
    # An unknown entrypoint cannot be wrapped, so the command would read an empty password.
    can_export = "entrypoint" in value.map or bool(analysis.image_config(value))
    for name, text in {**secret, **plain, **(exported if can_export else {})}.items():
        if text == str(ref):
            return str(name)
    name = re.sub(r"[^A-Z0-9]+", "_", f"{ref.requirement}_{ref.field}".upper()).removesuffix("_VALUE")
    # Entrypoints exit if both a variable and its `_FILE` form are set.
    filed = {FILE_AFFIX.sub("", each) for each in (*plain, *secret)}
    while name in {*plain, *secret, *filed}:
        name += "_"
    if not _is_secret(builder, ref):
        container.setdefault("env", {})[name] = str(ref)
        return name
    # The vault may hold such a value from the previous import, regardless of the current files.
    was_exported = f"export {name};" in str(
        section(analysis.before, "containers").get(analysis.names[service])
    )
    if can_export and (was_exported or not _fits_env_file(builder, name, (ref,))):
        container.setdefault("env", {})[f"{name}_FILE"] = {"file": str(ref)}
        builder.exported.setdefault(service, {})[name] = value.at
        return name
    reason = f"A command reads `{name}` from the environment, because its arguments are not private."
    _put_in_env_file(container, name, str(ref), reason)
    return name
