"""`gitmesh rotate`: in git, new values for secrets are asked for, or a rotation is given up (D1, D3, G14)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.errors import (
    CommandError,
    RefusedError,
    UsageError,
    did_you_mean,
    not_found_error,
    unknown_name_error,
)
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.core.model.ids import node_of

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.model.mesh import Json
    from gitmesh.core.model.refusal import Refusal
    from gitmesh.core.resolve.bindings import ResolvedSecret
    from gitmesh.repo.load.drop_ins import Keys


@click.command(epilog="Example: gitmesh rotate gitea@athens.database")
@click.argument("names", nargs=-1, metavar="[SECRET]...", shell_complete=completers.secrets)
@click.option(
    "--all-of", metavar="PROVIDER", help="Rotate every login at this provider, such as postgres@sparta."
)
@click.option(
    "--abandon", is_flag=True, help="Cancel the rotation in progress. Consumers return to the old value."
)
@click.option(
    "--emergency", is_flag=True, help="Do not wait for nodes that are not reporting. They lose their login."
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@repo_option
@format_option
def rotate(
    names: tuple[str, ...],
    all_of: str | None,
    abandon: bool,
    emergency: bool,
    yes: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Replace secrets with newly generated values.

    Writes a request to rotations.d/ for each SECRET, such as gitea@athens.database. Commit and deploy it like
    any other change.

    To avoid an outage, the provider creates a second login and removes the old one only after every consumer
    has signed in with the new one. `gitmesh status` shows what the rotation is waiting for. If a rotation is
    already in progress, the new one starts after it.
    """
    from gitmesh.app.nodes.mesh_status import fetch_exposed_secrets
    from gitmesh.app.workspace.behind_main import open_to_edit

    with report_errors_as(form):
        if abandon and emergency:
            raise UsageError("--abandon and --emergency cannot be combined")
        checkout = open_to_edit(repo, fetch=True)
        resolution, refused = checkout.resolve()
        secrets = resolution.secrets
        chosen = _chosen(secrets, names, all_of, refused)
        exposed = sorted(fetch_exposed_secrets(checkout, resolution).intersection(chosen))
        if abandon and exposed:
            message = f"the rotation of {', '.join(exposed)} replaces a revoked value and cannot be abandoned"
            raise RefusedError(message, "gitmesh explain credential-exposed")
        if abandon:
            note = f"to start a new rotation later, run: gitmesh rotate {chosen[0]}"
            _finish(checkout, {("abandon", each): True for each in chosen}, chosen, form, note)
            return
        _check(secrets, chosen)
        silent = _silent(repo, chosen) if emergency else {}
        if silent and not yes:
            _confirm(silent, form)
        edits: dict[Keys, Json] = {(each,): next_ for each, next_ in _generations(checkout, chosen).items()}
        edits |= {("abandon", each): None for each in chosen}
        edits |= {("cut-off", each): silent.get(each, []) if emergency else None for each in chosen}
        edits |= {("cut-off", each): [node_of(each)] for each in exposed if secrets[each].applier}
        _finish(
            checkout, edits, chosen, form, "after this is deployed, follow the rotation with: gitmesh status"
        )


def _chosen(
    secrets: Mapping[str, ResolvedSecret],
    names: tuple[str, ...],
    all_of: str | None,
    refused: Collection[Refusal],
) -> list[str]:
    rotating = [each.id for each in secrets.values() if each.rotation != "never" and each.handed is None]
    for name in names:
        if own := [each for each in rotating if each.startswith(f"{name}.") and name not in secrets]:
            raise UsageError(f"specify one of this assignment's secrets: {', '.join(own)}")
        if name not in secrets:
            raise unknown_name_error("secret", name, rotating, refused)
    given = [each.id for each in secrets.values() if each.applier == all_of and each.rotation != "never"]
    if all_of is not None and not given:
        givers = sorted({each.applier for each in secrets.values() if each.applier is not None})
        message = f"`{all_of}` provides no login that can be rotated{did_you_mean(all_of, givers)}"
        raise not_found_error(message, refused)
    chosen = list(dict.fromkeys((*names, *(sorted(given) if all_of is not None else ()))))
    if not chosen:
        raise UsageError(
            "no secret was specified\n  pass a secret, or a provider as in --all-of postgres@sparta",
            "gitmesh rotate --help",
        )
    return chosen


def _check(secrets: Mapping[str, ResolvedSecret], chosen: Iterable[str]) -> None:
    """Refuse what can't be rotated, before anything is written, as the resolver would (D7)."""
    for name in chosen:
        secret = secrets[name]
        if secret.handed is not None:
            handed = f"{name} was supplied by an operator, so the vault cannot generate a new value"
            if secret.takes in ("first-start", "never"):
                handed += (
                    f"\n  existing data may depend on the value (`takes: {secret.takes}`), so change "
                    "it in the service first"
                )
            raise CommandError(handed, f"gitmesh hand {secret.handed}")
        if secret.rotation == "never":
            why = f"its module does not accept a new value (`takes: {secret.takes}`)"
            if secret.takes not in ("first-start", "never"):
                why = f"`{secret.contract}` credentials are never rotated"
            raise CommandError(f"{name} cannot be rotated: {why}", "gitmesh explain rotation-refused")


def _generations(checkout: Checkout, chosen: Iterable[str]) -> dict[str, int]:
    """The next of each. A revert takes the files back, and the vault may still have what they once said."""
    from gitmesh.repo.git.history import versions
    from gitmesh.repo.yaml.document import read

    last = {each: checkout.mesh.rotations.get(each, 0) for each in chosen}
    commit = checkout.deployed()
    for blob in versions(checkout.folder, commit, "rotations.yaml", "rotations.d") if commit else ():
        asked, _ = read("rotations.yaml", blob)
        for each, generation in asked.items() if isinstance(asked, dict) else ():
            if each in last and isinstance(generation, int):
                last[each] = max(last[each], generation)
    return {each: generation + 1 for each, generation in last.items()}


def _silent(repo: Path | None, chosen: Iterable[str]) -> dict[str, list[str]]:
    """By secret, the machine that reads it and of which nothing is known."""
    from gitmesh.app.nodes.mesh_status import collect_status

    gone = {each.node for each in collect_status(repo).nodes if each.age is None or each.silent}
    readers = {name: node_of(name) for name in chosen}
    return {name: [node] for name, node in readers.items() if node in gone}


def _confirm(silent: Mapping[str, list[str]], form: str) -> None:
    """Say whom it cuts off, and go on only if that is meant."""
    from gitmesh.cli.output.prompts import is_interactive

    listed = "".join(f"\n  {name} on {', '.join(nodes)}" for name, nodes in silent.items())
    warning = (
        f"these nodes are not reporting and will lose the old login before they receive the new one:{listed}"
    )
    if form != "text" or not is_interactive():
        raise UsageError(warning, "gitmesh rotate … --emergency --yes")
    click.confirm(f"{warning}\nContinue?", abort=True)


def _finish(checkout: Checkout, edits: Mapping[Keys, Json], chosen: list[str], form: str, note: str) -> None:
    from gitmesh.app.workspace.request_edits import with_entries
    from gitmesh.app.workspace.save_edits import Edit
    from gitmesh.cli.output.edits import save_and_print

    save_and_print(Edit(checkout, with_entries(checkout, "rotations", edits), chosen, [note]), form)
