"""Let the user confirm that suspected secrets are ordinary settings."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from gitmesh.app.compose_import.arguments import ImportArguments
from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.composefile.common.ledger import Disposition, Topic
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.public_values import named_values


def check_variables_exist(project: Project, names: Iterable[str]) -> None:
    """Raise UsageError unless the project's files set each variable in `names`."""
    known = {name for name, _ in named_values(project)}
    for name in names:
        if name not in known:
            shown = redact_key(name)
            meant = did_you_mean(shown, sorted(map(redact_key, known)))
            raise UsageError(f"--plain: the project has no variable `{shown}`{meant}")


def offer_plain_settings(draft: ModuleDraft, arguments: ImportArguments) -> None:
    """Add one question with the command that keeps the likely settings in plain text."""
    asked = [
        each for each in draft.ledger.with_outcome(Disposition.ASKS) if each.topic is Topic.LIKELY_SETTING
    ]
    if not asked:
        return
    names = tuple(
        dict.fromkeys(name for each in asked for name in draft.likely_settings[each.answers[0].name])
    )
    command = replace(arguments, plain=(*arguments.plain, *names)).command
    why = (
        "these values may be ordinary settings; this command writes them to the module in plain text, so "
        "first remove the name of any secret from it"
    )
    draft.ledger.ask(asked[-1].at, ", ".join(names), why, f"{command} --yes")
