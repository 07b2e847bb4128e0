"""Complete a drafted service with the variables of a file, and reject mistakes before any slow step."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.app.add.draft import Addition
from gitmesh.app.checks.check import CheckedMesh
from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.keys.variable_file import LoadedFile, VariableScope, load_variable_file
from gitmesh.app.publish.commit_check import CommitRefusedError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.refusal import Fix

_AS_SECRET = Fix("pass it as --secret env.NAME=FILE, or in the file of --from-file, which encrypts it")


def prepare_with_variables(addition: Addition, node: str | None) -> tuple[str, Checkout]:
    """Return what `Addition.prepare` does, with the variables of its file. Raises CommandError."""
    node, after = addition.prepare(node)
    if (file := addition.variable_file) is None:
        return node, after
    loaded = load_variable_file(after, VariableScope(f"{addition.name}@{node}"), file)
    given = {*addition.secrets, *(each.partition("=")[0] for each in addition.wishes.values)}
    if twice := [each for each in loaded.variables if f"env.{each.name}" in given]:
        raise UsageError(
            f"{file}:{twice[0].line}: {twice[0].name} is also given with --set or --secret\n"
            "remove one of them"
        )
    addition.listener.show_notes([*_outcome_lines(loaded), *loaded.edit.notes])
    return node, after.with_files(loaded.edit.changes)


def rehearse(addition: Addition, node: str) -> Checkout | None:
    """Draft the service without questions, and return None if it needs answers. Raises CommandError."""
    try:
        after = prepare_with_variables(replace(addition, prompter=None), node)[1]
    except RefusedError:
        if addition.prompter is None:
            raise
        return None
    given = {f"{addition.name}@{node}.{each.partition('=')[0]}" for each in addition.wishes.values}
    known = {each.subject for each in plaintext_password_warnings(addition.head.mesh)} if given else set()
    exposed = [each for each in plaintext_password_warnings(after.mesh) if each.subject in given - known]
    if exposed:
        refusals = tuple(replace(each, answers=(_AS_SECRET,)) for each in exposed)
        raise CommitRefusedError(CheckedMesh(after, after.resolve()[0], refusals))
    return after


def _outcome_lines(loaded: LoadedFile) -> Iterator[str]:
    width = max(len(each.name) for each in loaded.variables)
    for each in loaded.variables:
        yield f"{each.outcome:<9}  {each.name:<{width}}  {each.note}".rstrip()
