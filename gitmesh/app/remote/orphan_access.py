"""Find an orphan by its ID or as a service's replaced data, and the route to the node that has its data."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.names import matching_ids, select_id
from gitmesh.app.remote import access
from gitmesh.core.data.orphans import describe_orphan, orphans_of, read_command
from gitmesh.core.data.receipts import apply_receipts, may_be_replaced_by_restore
from gitmesh.core.model.record import Orphan

_REPLACED = ":replaced"


def find_orphan(name: str, repo: Path | None, credentials: Path | None) -> Orphan | None:
    """Return the orphan that `name` selects, or None if `name` may be a service. Raises `CommandError`.

    Only the record has the IDs, so a node outside a clone knows none.
    """
    if name.endswith(_REPLACED):
        return _select_replaced(name.removesuffix(_REPLACED), repo, credentials)
    if not re.fullmatch(r"o[0-9]+", name) or not (repo or access.in_a_clone()):
        return None
    from gitmesh.app.status.published import fetch_published

    record = fetch_published(repo, credentials).record
    if matching_ids(name, record.assignments):
        return None
    known = {**record.orphans, **record.purging}  # a purge can still be reverted
    if name not in known:
        raise UsageError(f"no orphan has the ID `{name}`", "gitmesh purge  # lists the orphans")
    return known[name]


def fetch_replaced(service: str, repo: Path | None, credentials: Path | None) -> dict[str, Orphan]:
    """Return the newest data that a restore replaced, by requirement. Raises `CommandError` and `RepoError`.

    The data gets its ID only with the next deployment, so until then it is known from the nodes' reports.
    """
    from gitmesh.app.status.published import fetch_published
    from gitmesh.deploy.confirmed_facts import new_receipts

    published = fetch_published(repo, credentials, mail=["report"])
    receipts = new_receipts(published.record, published.reports(published.nodes()), ())
    record = apply_receipts(published.record, list(receipts))
    id_ = select_id(service, record.assignments, "service")
    if record.transfers_of(record.of(id_).as_):  # an earlier restore's data must not pass for this one's
        raise CommandError(f"the restore or move of {id_} has not finished", f"gitmesh status {id_}")
    known = {**record.orphans, **record.purging}
    return orphans_of({key: each for key, each in known.items() if may_be_replaced_by_restore(each)}, id_)


def replaced_commands(replaced: Iterable[Orphan]) -> list[str]:
    """Return the commands that read the results of `fetch_replaced`."""
    commands = (read_command(f"{each.assignment}.{each.requirement}{_REPLACED}", each) for each in replaced)
    return sorted(filter(None, commands))


def _select_replaced(name: str, repo: Path | None, credentials: Path | None) -> Orphan:
    service, _, requirement = name.partition(".")
    replaced = fetch_replaced(service, repo, credentials)
    matching = [each for each in replaced.values() if requirement in ("", each.requirement)]
    if len(matching) == 1:
        return matching[0]
    if commands := replaced_commands(replaced.values()):
        raise UsageError("\n  ".join((f"select one part of the replaced data of {service}:", *commands)))
    raise UsageError(f"no replaced data of {name} is known", "gitmesh purge  # lists the orphans")


def route_to_orphan(orphan: Orphan, on: str | None, root: Path, repo: Path | None) -> access.Route:
    """Return the route to the orphan's node. Raises `CommandError`."""
    is_given = on is not None or root != Path("/")
    return access.Route(on or access.HERE) if is_given else access.route_to(orphan.node, repo)


def wrong_command_error(id_: str, orphan: Orphan) -> UsageError:
    """Return the error for an orphan that the running command cannot read."""
    kind = "directory" if orphan.kind == "directory" else orphan.contract
    problem = f"{id_} is the {kind} {describe_orphan(orphan)}, which this command cannot read"
    return UsageError(problem, read_command(id_, orphan))
