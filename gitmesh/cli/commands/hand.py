"""`gitmesh hand`: a secret that only an operator has, handed to the vault in git, encrypted to it (C4)."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.cli.errors import CommandError, RefusedError, UsageError, did_you_mean, not_found_error
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.workspace import completers
from gitmesh.cli.workspace.options import format_option, repo_option
from gitmesh.core.model.refusal import Code

if TYPE_CHECKING:
    from gitmesh.cli.workspace.checkout import Checkout
    from gitmesh.core.resolve.bindings import ResolvedSecret
    from gitmesh.trust.documents import Root
    from gitmesh.trust.secret import Secret


@click.command(
    # click would repeat a word that it does not know, and that may be the value.
    context_settings={"allow_extra_args": True, "ignore_unknown_options": True},
    epilog="Example: gitmesh hand gitea@athens.smtp --file password.txt",
)
@click.argument("name", shell_complete=completers.handed)
@click.option(
    "--file",
    "file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Take the value from this file, byte for byte.",
)
@click.option("--stdin", is_flag=True, help="Take it from standard input, byte for byte.")
@click.option(
    "--keep-newline/--strip-newline",
    "keep",
    default=None,
    help="What becomes of a newline at its end. Else a terminal is asked, and without one it is kept.",
)
@click.option("--new", is_flag=True, help="Hand over a value that nothing asks for yet.")
@repo_option
@format_option
def hand(
    name: str, file: Path | None, stdin: bool, keep: bool | None, new: bool, repo: Path | None, form: str
) -> None:
    """Hand a value to the vault: NAME is a secret, as gitea@athens.smtp, or a name that many of them share.

    It is asked for twice and not shown, or taken from --file, or from standard input where that is no
    terminal; never from the command line. Only the vault and the recovery keys of the mesh's newest root open
    what is written, handed/NAME.yaml, and none that a waiting root takes out. A value outside its contract is
    refused (exit code 3), and so is any while the vault's node is revoked.
    """
    from gitmesh.cli.keys.leavers import current_roots, recipients
    from gitmesh.cli.workspace.behind_main import open_to_edit
    from gitmesh.cli.workspace.save_edits import save_and_check

    with report_errors_as(form):
        if click.get_current_context().args or "=" in name:
            message = "it takes one NAME and the options of --help, and no value from the command line"
            raise UsageError(f"{message}: it asks for that", "gitmesh hand NAME")
        if file is not None and stdin:
            raise UsageError("--file and --stdin are two places")
        checkout = open_to_edit(repo)
        readers = _readers(checkout, name, new)
        roots = current_roots(checkout)
        root = roots.chain[-1].root
        to, left_out = recipients(checkout, roots)
        value, cut = _bare(checkout, readers or (name,), _value(name, file, stdin, keep))
        _check(name, value, readers)
        _check_formats(checkout, value, readers)
        path = f"handed/{name}.yaml"
        changes = {path: _sealed(name, value, to), **_rules(checkout, root)}
        _check_places(checkout.with_files(changes), value, readers)
        whose = ", ".join(readers) or "nobody yet"
        notes = (
            f"for {whose}; opened by the vault on {root.roles.vault.node} and "
            f"{len(to) - 1} recovery key{'s' * (len(to) != 2)}",
            *cut,
            *_replacing(checkout, readers),
            *left_out,
            f"git add {path} && git commit: the vault takes it up with the next deploy",
        )
        save_and_check(checkout, changes, sorted(readers), form, notes)


def _replacing(checkout: Checkout, readers: Mapping[str, ResolvedSecret]) -> list[str]:
    """A warning for each reader that was deployed, and whose data goes by the value that it has."""
    return [
        f"warning: {id_} says `takes: {each.takes}`: its data may need the value that this replaces"
        for id_, each in readers.items()
        if each.takes in ("never", "first-start") and each.assignment in checkout.record.assignments
    ]


def _rules(checkout: Checkout, root: Root) -> dict[str, bytes]:
    """`.sops.yaml`, where it is missing or not the root's: with it plain sops edits what was handed over."""
    from gitmesh.trust.sops_rules import RULES, sops_rules

    wrong = RULES not in checkout.files or any(each.code is Code.SOPS_RULES for each in checkout.refused)
    return {RULES: sops_rules(root)} if wrong else {}


def _readers(checkout: Checkout, name: str, new: bool) -> Mapping[str, ResolvedSecret]:
    """The secrets that read what is handed under this name, by id. Raises UsageError where there are none."""
    from gitmesh.repo.git.path_grammar import PathFault, Shape, classify_path

    resolution, refused = checkout.resolve()
    secrets = resolution.secrets
    found = {id_: each for id_, each in sorted(secrets.items()) if each.handed == name}
    asked = {each.handed for each in secrets.values() if each.handed is not None}
    asked |= {each.credential for each in checkout.mesh.registries.values() if each.credential is not None}
    if found or name in asked:
        return found
    shared = secrets.get(name)
    if shared is not None and shared.handed is not None:
        raise UsageError(f"{name} reads the value `{shared.handed}`", f"gitmesh hand {shared.handed}")
    if shared is not None:
        id_, _, key = name.partition(".")
        binding = resolution.bindings.get((id_, key))
        how = ""
        if binding is not None and binding.requirement.contract == "secret":
            how = f"; for yours, say `source: operator` for `{key}` in {binding.requirement.at.file}"
        raise UsageError(f"{name} is made by the vault: nobody hands it over{how}")
    if not new:
        names = ", ".join(sorted(asked)) or "nothing that an operator hands over"
        raise not_found_error(
            f"nothing asks for `{name}`{did_you_mean(name, sorted(asked))}; asked for: {names}",
            refused,
            f"gitmesh hand --new {name}" if re.fullmatch(r"[a-z0-9@.-]+", name) else None,
        )
    wrong = classify_path(f"handed/{name}.yaml", Shape.FILE) if "/" not in name else None
    if wrong is None or isinstance(wrong, PathFault):
        raise UsageError(f"`{name}` is no name of a handed value: a-z, 0-9 and -, or module@node.requirement")
    return {}


# --- the value -----------------------------------------------------------------------------------------


def _value(name: str, file: Path | None, stdin: bool, keep: bool | None) -> Secret:
    from gitmesh.trust.secret import Secret

    if file is not None:
        return _ending(_read(file), keep)
    if not sys.stdin.isatty():
        return _ending(Secret(_all(sys.stdin.buffer.read(_most() + 1))), keep)
    if stdin:
        raise UsageError("a terminal would show what you type", f"gitmesh hand {name}")
    return Secret(
        click.prompt(f"Value of {name}", hide_input=True, confirmation_prompt="Once more", err=True)
    )


def _read(file: Path) -> Secret:
    from gitmesh.trust.secret import Secret

    try:
        with file.open("rb") as opened:
            return Secret(_all(opened.read(_most() + 1)))
    except FileNotFoundError:
        raise UsageError(f"{file} is not there") from None


def _most() -> int:
    """The longest value in bytes: encrypted, a file of the mesh repo has to hold it."""
    from gitmesh.repo.git.path_grammar import DOCUMENT_LIMIT

    return DOCUMENT_LIMIT // 2


def _all(raw: bytes) -> bytes:
    if len(raw) > _most():
        raise RefusedError(f"longer than {_most() >> 10} KiB, the most that is handed over in git")
    return raw


def _ending(value: Secret, keep: bool | None) -> Secret:
    """The value with the newline at its end, or without, as a person wants it."""
    from gitmesh.trust.secret import Secret

    raw = value.reveal()
    if not raw.endswith(b"\n"):
        return value
    if keep is None and sys.stdin.isatty():
        keep = click.confirm("The value ends in a newline. Is that part of it?", default=False, err=True)
    if keep is not False:
        return value
    return Secret(raw[: -2 if raw.endswith(b"\r\n") else -1])


def _bare(checkout: Checkout, secrets: Iterable[str], value: Secret) -> tuple[Secret, list[str]]:
    """The value without what its modules write around it, and what a person is told of that."""
    from gitmesh.composefile.secret_affixes import AmbiguousAffixError, strip_affixes, texts_of
    from gitmesh.trust.secret import Secret

    raw = value.reveal()
    try:
        left = strip_affixes(raw, [each for id_ in secrets for each in texts_of(checkout.mesh, id_)])
    except AmbiguousAffixError as twice:
        raise RefusedError(str(twice)) from None
    note = "its module writes the key's `base64:` or padding itself, so that is taken off"
    notes = [note] * (left != raw)
    if re.fullmatch(rb"(export )?[A-Z][A-Z0-9]*_[A-Z0-9_]+=[^=\n][^\n]*\n?", raw):
        notes.append("warning: it looks like a line of .env, NAME=value; if so, hand over the value alone")
    return Secret(left), notes


def _check(name: str, value: Secret, readers: Mapping[str, ResolvedSecret]) -> None:
    """Refuse a value that the contract of a reader does not take, in words that never quote it (C10)."""
    from gitmesh.vault.handed_secrets import value_problem

    schemas = [(id_, each.schema) for id_, each in readers.items()] or [(name, {"lines": "many"})]
    for id_, schema in schemas:
        wrong = value_problem(schema, value)
        if wrong is None:
            continue
        ends = value.reveal().endswith(b"\n") and schema.get("lines") != "many"
        command = f"gitmesh hand {name} --strip-newline" if ends else None
        raise RefusedError(f"{id_}: {wrong}{'; it ends in a newline' if ends else ''}", command)


def _check_formats(checkout: Checkout, value: Secret, readers: Mapping[str, ResolvedSecret]) -> None:
    """Refuse a value that an env-file or an INI file can't hold: its node would hold back every change."""
    from gitmesh.core.resolve.handed_values import why_unwritable

    resolution, _ = checkout.resolve()
    for id_ in readers:
        wrong = why_unwritable(resolution, id_, value.reveal().decode("utf-8", "replace"))
        if wrong is not None:
            how = "change the module, as importing again with --yes does where the files have this value"
            raise RefusedError(f"{id_}: {wrong}; {how}, or hand over another value")


def _check_places(after: Checkout, value: Secret, readers: Mapping[str, ResolvedSecret]) -> None:
    """Refuse bytes that the vault would deliver and no node could write, since text stands around them. Only
    a mesh that resolves says where that is; else the node says it."""
    from gitmesh.core.compose.declarations import compose
    from gitmesh.core.model.declaration import has_embedded_secret
    from gitmesh.vault.handed_secrets import text_problem

    odd = [id_ for id_, each in readers.items() if text_problem(each.schema, value) is not None]
    if not odd:
        return
    resolution, refused = after.resolve()
    nodes = {} if refused else compose(resolution)
    specs = [spec for each in nodes.values() for spec in each.assignments.values()]
    for id_ in odd:
        if any(has_embedded_secret(spec, id_) for spec in specs):
            raise RefusedError(
                f"{id_}: it is no text, and its module has it in a text; hand it over in base64"
            )


def _sealed(name: str, value: Secret, to: tuple[str, ...]) -> bytes:
    from gitmesh.repo.git.path_grammar import DOCUMENT_LIMIT
    from gitmesh.vault.handed_secrets import seal_handed
    from gitmesh.vault.sops import SopsEncryptError

    try:
        blob = seal_handed(name, value, to)
    except SopsEncryptError as wrong:
        raise CommandError(str(wrong)) from None
    if len(blob) > DOCUMENT_LIMIT:
        raise RefusedError(
            f"encrypted, it is larger than {DOCUMENT_LIMIT >> 10} KiB, the most that a file may be"
        )
    return blob
