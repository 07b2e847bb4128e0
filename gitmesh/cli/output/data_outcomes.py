"""Show what `recover` and `node remove --lost` do with a service's data, and offer its latest database."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

import click

from gitmesh.app.edits.data_outcomes import DatabaseChoice, DataOutcome, DataSource, data_outcomes
from gitmesh.app.edits.lost_data import LostService
from gitmesh.app.errors import UsageError
from gitmesh.assess.status import format_age
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.text.safe import safe
from gitmesh.text.wording import day_of, in_utc, join_with_and

_MISMATCH = "its rows may then name files that are missing"


def describe_outcomes(outcomes: Sequence[DataOutcome]) -> Iterator[str]:
    for each in outcomes:
        kind = "database" if each.is_database else "files"
        label = kind if each.names == (kind,) else f"{kind} ({', '.join(each.names)})"
        loss = f"losing at most {format_age(each.age, round_up=True)} of writes"
        if each.source is DataSource.CURRENT:
            yield f"{label}: kept, losing nothing"
        elif each.source is DataSource.LOG:
            yield f"{label}: replayed to its last saved write, {_to_second(each.time)}, {loss}"
        elif each.survived:
            yield f"{label}: survived, but REPLACED with the restore point of {in_utc(each.time)}, {loss}"
        else:
            yield f"{label}: from the restore point of {in_utc(each.time)}, {loss}"
        if each.empties_unlogged:
            yield "  its unlogged tables return EMPTY; only a restore point has their rows"
        if each.command:
            yield f"  until {day_of(each.expires)}, you can advance it afterwards: {each.command}"
        elif each.later:
            yield f"  its log reaches {_to_second(each.later)}, but can be replayed ONLY NOW"


def _to_second(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%F %T} UTC"


def describe_alternative(id_: str) -> str:
    return f"for its latest database, pass --latest-database {id_}; {_MISMATCH}"


def database_choice(latest: Sequence[str], rewind: Sequence[str], *, may_ask: bool) -> DatabaseChoice:
    """Return the choice of `--latest-database` and `--rewind-database`. A terminal asks about the others."""
    if may_ask and is_interactive():
        return DatabaseChoice(latest, rewind, lambda offered: {each.id for each in offered if _ask(each)})
    return DatabaseChoice(latest, rewind, _refuse_rewinds)


def _refuse_rewinds(offered: Sequence[LostService]) -> set[str]:
    """Decline the offers, but raise `UsageError` if that would replace a database which has survived."""
    if not (ids := [each.id for each in offered if each.rewinds_surviving_database]):
        return set()
    keep, rewind = (" ".join(f"--{how}-database {id_}" for id_ in ids) for how in ("latest", "rewind"))
    raise UsageError(
        f"the database of {join_with_and(ids)} has survived, but the files return to a restore point\n"
        f"to keep the database, pass {keep}; {_MISMATCH}\n"
        f"to return it to that point too, without its later writes, pass {rewind}"
    )


def _ask(service: LostService) -> bool:
    now = int(time.time())
    latest = (each for each in data_outcomes(service.with_latest_database(), now) if each.is_database)
    lines = [
        f"All data of {service.id} can return to one time:",
        *(f"  {line}" for line in describe_outcomes(data_outcomes(service, now))),
        f"It can have its latest database instead, but {_MISMATCH}:",
        *(f"  {line}" for line in describe_outcomes(list(latest))),
    ]
    click.echo("\n".join(map(safe, lines)), err=True)
    default = None if service.rewinds_surviving_database else False
    return click.confirm("Use the latest database?", default=default, err=True)
