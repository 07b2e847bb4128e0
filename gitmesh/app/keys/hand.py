"""Validate a secret that an operator supplies, and encrypt it for the vault (C4)."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import IO

from gitmesh.app.edits.save_edits import MeshEdit, exposed_input_warnings
from gitmesh.app.errors import CommandError, RefusedError, UsageError, did_you_mean, not_found_error
from gitmesh.app.keys.dns_credentials import DnsCredentialsError, is_dns_credentials, prepare_dns_credentials
from gitmesh.app.keys.recipients import handed_recipients, load_current_roots
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.bundled import module_path, release_files
from gitmesh.composefile.secrets.affixes import AmbiguousAffixError, find_affixes, strip_affixes
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import has_embedded_secret
from gitmesh.core.model.ids import NAME, assignment_of, module_of
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.bindings import ResolvedSecret
from gitmesh.core.resolve.handed_values import why_unwritable
from gitmesh.repo.git.path_grammar import DOCUMENT_LIMIT, PathFault, Shape, classify_path
from gitmesh.repo.yaml.document import read
from gitmesh.text.decoding import find_marked_line
from gitmesh.trust.documents import Root
from gitmesh.trust.secret import Secret
from gitmesh.trust.sops_rules import RULES, sops_rules
from gitmesh.vault.handed_secrets import seal_handed, text_problem, value_problem
from gitmesh.vault.sops import SopsEncryptError

_MAX_VALUE_BYTES = DOCUMENT_LIMIT // 2
"""Half the mesh repository's file size limit, to leave room for encryption overhead."""
_VARIABLE = re.compile(rf"(?:(?!env\.)(?P<service>{NAME}(?:@{NAME})?)\.)?(?:env\.)?(?P<name>\w*[A-Z_]\w*)")
"""`[SERVICE.][env.]NAME` with a capital or underscore, which no secret's name has."""
_NEWLINE_WARNING = "warning: the value ends in a newline; for a password, repeat with --strip-newline"


class MarkedSecretError(RefusedError):
    """A one-line secret starts with a byte order mark, which no way of delivering it would remove."""


class OversizedSecretError(RefusedError):
    """A secret is too large for git, however it is delivered."""


def hand_secret(
    checkout: Checkout,
    name: str,
    read_value: Callable[[], Secret],
    *,
    new: bool = False,
    file: Path | None = None,
) -> MeshEdit:
    """Return the edit that writes the encrypted value to handed/NAME.yaml. Raises CommandError.

    `read_value` is called only after the name and the recipients are validated. `new` allows a name that
    nothing requires yet. `file` is the value's source, which must not be committed.
    """
    if short := re.fullmatch(rf"({NAME})\.({NAME})", name):
        name = f"{require_assignment(checkout, short[1]).id}.{short[2]}"
    readers = _find_readers(checkout, name, new)
    roots = load_current_roots(checkout)
    root = roots.chain[-1].root
    to, left_out = handed_recipients(checkout, roots)
    value = read_value()
    if any(is_dns_credentials(checkout.mesh, id_) for id_ in readers or (name,)):
        try:
            value = prepare_dns_credentials(value)
        except DnsCredentialsError as error:
            raise RefusedError(f"{name}: {error}") from None
    refuse_marked_line(name, value)
    value, affix_notes = _strip_module_affixes(checkout, readers or (name,), value)
    _check_contracts(name, value, readers)
    _check_formats(checkout, dict.fromkeys(readers, value))
    from gitmesh.app.keys.certificate import prepare_certificate  # imported late: it loads cryptography

    value, certificate_notes = prepare_certificate(checkout.resolve()[0], readers, value)
    path = f"handed/{name}.yaml"
    changes = {path: _encrypt(name, value, to), **_repair_sops_rules(checkout, root)}
    _check_embedded_is_text(checkout.with_files(changes), value, readers)
    reader_names = ", ".join(dict.fromkeys(map(assignment_of, readers))) or "no service yet"
    notes = (
        f"used by {reader_names}; encrypted for the vault on {root.roles.vault.node} and {len(to) - 1} "
        f"recovery key{'s' * (len(to) != 2)}",
        *affix_notes,
        *(() if _is_whole_file(name, readers) else _single_value_warnings(value, readers)),
        *certificate_notes,
        *_replacement_warnings(checkout, readers),
        *exposed_input_warnings(checkout, [file] if file else []),
        *left_out,
    )
    return MeshEdit(checkout, changes, sorted(readers), notes)


def hand_variables(checkout: Checkout, values: Mapping[str, Secret]) -> MeshEdit:
    """Like `hand_secret` for the secrets of many environment variables, by name. It asks origin once."""
    roots = load_current_roots(checkout)
    to, left_out = handed_recipients(checkout, roots)
    changes = _repair_sops_rules(checkout, roots.chain[-1].root)
    by_reader: dict[str, Secret] = {}
    for name, value in values.items():
        readers = _find_readers(checkout, name, new=True)
        refuse_marked_line(name, value)
        _check_contracts(name, value, readers)
        by_reader |= dict.fromkeys(readers, value)
    _check_formats(checkout, by_reader)
    changes |= {f"handed/{name}.yaml": _encrypt(name, value, to) for name, value in values.items()}
    return MeshEdit(checkout, changes, notes=left_out)


def _replacement_warnings(checkout: Checkout, readers: Mapping[str, ResolvedSecret]) -> list[str]:
    """Return a warning for each deployed reader whose data may depend on the previous value."""
    return [
        f"warning: {id_} has `takes: {each.takes}`, so its existing data may need the value that you are "
        "replacing"
        for id_, each in readers.items()
        if each.takes in ("never", "first-start") and each.assignment in checkout.record.assignments
    ]


def _repair_sops_rules(checkout: Checkout, root: Root) -> dict[str, bytes]:
    """Return a new `.sops.yaml` if it is missing or outdated. Plain sops needs it to edit handed secrets."""
    is_outdated = RULES not in checkout.files or any(
        each.code is Code.SOPS_RULES for each in checkout.refused
    )
    return {RULES: sops_rules(root)} if is_outdated else {}


def _find_readers(checkout: Checkout, name: str, new: bool) -> Mapping[str, ResolvedSecret]:
    """Return the secrets that read the handed value `name`, by ID.

    Raise UsageError if the value cannot be supplied, or if nothing requires it and `new` is false.
    """
    resolution, refused = checkout.resolve()
    secrets = resolution.secrets
    found = {id_: each for id_, each in sorted(secrets.items()) if each.handed == name}
    required = {each.handed for each in secrets.values() if each.handed is not None}
    required |= {each.credential for each in checkout.mesh.registries.values() if each.credential is not None}
    if found or name in required:
        return found
    shared = secrets.get(name)
    if shared is not None and shared.handed is not None:
        raise UsageError(f"{name} uses the shared secret `{shared.handed}`", f"gitmesh hand {shared.handed}")
    if shared is not None:
        id_, _, key = name.partition(".")
        binding = resolution.bindings.get((id_, key))
        how = ""
        if binding is not None and binding.requirement.contract == "secret":
            how = (
                f"\nto supply your own value, set `source: operator` for `{key}` in "
                f"{binding.requirement.at.file}"
            )
        raise UsageError(f"{name} is generated by the vault and cannot be supplied{how}")
    if variable := _VARIABLE.fullmatch(name):
        raise UsageError(
            f"`{name}` looks like an environment variable, but `hand` supplies the secrets of modules",
            f"gitmesh set {variable['service'] or 'NAME'} env.{variable['name']} --secret",
        )
    if not new:
        names = ", ".join(sorted(required)) or "none"
        raise not_found_error(
            f"nothing requires the secret `{name}`{did_you_mean(name, sorted(required))}\n"
            f"secrets that you can supply: {names}\n"
            "to set an environment variable instead: gitmesh set NAME env.KEY --secret",
            refused,
            f"gitmesh hand --new {name}" if re.fullmatch(r"[a-z0-9@.-]+", name) else None,
        )
    path_kind = classify_path(f"handed/{name}.yaml", Shape.FILE) if "/" not in name else None
    if path_kind is None or isinstance(path_kind, PathFault):
        raise UsageError(
            f"`{name}` is not a valid secret name\nuse a-z, 0-9 and hyphens, or module@node.requirement"
        )
    return {}


def read_secret_file(file: Path) -> Secret:

    try:
        with file.open("rb") as opened:
            return read_secret(opened)
    except FileNotFoundError:
        raise UsageError(f"{file} does not exist") from None


def read_secret(stream: IO[bytes]) -> Secret:
    """Read a secret from `stream`. Raise RefusedError if it is too large to store in git."""
    raw = stream.read(_MAX_VALUE_BYTES + 1)
    if len(raw) > _MAX_VALUE_BYTES:
        raise OversizedSecretError(
            f"the value is longer than {_MAX_VALUE_BYTES >> 10} KiB, the limit for a secret stored in git\n"
            "encrypt the file and supply only its key, or put it on the node and mount it with `host: access`"
        )
    return Secret(raw)


def strip_newline(value: Secret) -> Secret:
    """Return `value` without one trailing LF or CRLF."""
    raw = value.reveal()
    if find_marked_line(raw):
        return value  # without half of its newline, UTF-16 would pass for a binary key
    return Secret(raw.removesuffix(b"\r\n" if raw.endswith(b"\r\n") else b"\n"))


def refuse_marked_line(name: str, value: Secret) -> None:
    """Raise MarkedSecretError if an editor or shell put a byte order mark before a one-line value."""
    if encoding := find_marked_line(value.reveal()):
        convert = "tail -c +4" if encoding == "UTF-8" else f"iconv -f {encoding} -t UTF-8"
        raise MarkedSecretError(
            f"{name}: the value starts with a {encoding} byte order mark (BOM), which would become part of "
            "the secret\nsave the value as UTF-8 without a BOM, or convert its file and supply the new one",
            f"{convert} FILE > NEW_FILE",
        )


def _strip_module_affixes(
    checkout: Checkout, secrets: Iterable[str], value: Secret
) -> tuple[Secret, list[str]]:
    """Remove any prefix or padding that the modules add. Return the value and notes for the operator."""
    raw = value.reveal()
    try:
        stripped = strip_affixes(raw, [each for id_ in secrets for each in find_affixes(checkout.mesh, id_)])
    except AmbiguousAffixError as twice:
        raise RefusedError(str(twice)) from None
    note = "removed the key's `base64:` prefix or padding, because the module adds it"
    return Secret(stripped), [note] * (stripped != raw)


def _is_whole_file(name: str, readers: Mapping[str, ResolvedSecret]) -> bool:
    """Return whether the secret may have many lines. Before `add`, only the bundled module can tell."""
    assignment, _, key = name.partition(".")
    path = module_path(module_of(assignment))
    if readers or path not in release_files():
        return any(each.schema.get("lines") == "many" for each in readers.values())
    module, _ = read(path, release_files()[path])
    requirement = module.get("requires", {}).get(key, {})
    return bool(requirement.get("lines") == "many")


def _single_value_warnings(value: Secret, readers: Mapping[str, ResolvedSecret]) -> Iterator[str]:
    if re.fullmatch(rb"(export )?[A-Z][A-Z0-9]*_[A-Z0-9_]+=[^=\n][^\n]*\n?", value.reveal()):
        yield (
            "warning: the value looks like a line of .env (NAME=value); if it is, supply only the part "
            "after `=`"
        )
    if not readers and re.fullmatch(rb".*\n", value.reveal()):
        yield _NEWLINE_WARNING


def _check_contracts(name: str, value: Secret, readers: Mapping[str, ResolvedSecret]) -> None:
    """Raise RefusedError, without quoting the value, if it violates a reader's contract (C10)."""
    schemas = [(id_, each.schema) for id_, each in readers.items()] or [(name, {"lines": "many"})]
    for id_, schema in schemas:
        problem = value_problem(schema, value)
        if problem is None:
            continue
        ends = value.reveal().endswith(b"\n") and schema.get("lines") != "many"
        command = f"gitmesh hand {name} --strip-newline" if ends else None
        raise RefusedError(f"{id_}: {problem}{'; the value ends in a newline' if ends else ''}", command)


def _check_formats(checkout: Checkout, by_reader: Mapping[str, Secret]) -> None:
    """Raise RefusedError if a reader's env or INI file cannot hold its value, which would block its node."""
    texts = {id_: value.reveal().decode("utf-8", "replace") for id_, value in by_reader.items()}
    if why_unwritable(checkout.resolve()[0], texts) is None:
        return
    # A release that accepts the value may have been deployed since the last fetch.
    if problem := why_unwritable(checkout.fetched().resolve()[0], texts):
        raise RefusedError(problem)


def _check_embedded_is_text(after: Checkout, value: Secret, readers: Mapping[str, ResolvedSecret]) -> None:
    """Raise RefusedError if the value is binary and a module embeds it in text, which no node can write.

    The check needs a mesh that resolves. Otherwise, the node reports the problem.
    """
    non_text = [id_ for id_, each in readers.items() if text_problem(each.schema, value) is not None]
    if not non_text:
        return
    resolution, refused = after.resolve()
    nodes = {} if refused else build_declarations(resolution)
    specs = [spec for each in nodes.values() for spec in each.assignments.values()]
    for id_ in non_text:
        if any(has_embedded_secret(spec, id_) for spec in specs):
            raise RefusedError(
                f"{id_}: the value is not text, but the module embeds it in text\nsupply the value in base64"
            )


def _encrypt(name: str, value: Secret, to: tuple[str, ...]) -> bytes:
    """Return a sops file for the age recipients `to`. Raise RefusedError if the file is too large."""

    try:
        blob = seal_handed(name, value, to)
    except SopsEncryptError as error:
        raise CommandError(str(error)) from None
    if len(blob) > DOCUMENT_LIMIT:
        raise OversizedSecretError(
            f"the encrypted value is larger than the file size limit of {DOCUMENT_LIMIT >> 10} KiB"
        )
    return blob
