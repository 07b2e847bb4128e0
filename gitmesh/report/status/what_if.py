"""Renders the effects of losing a node as text or JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.assess.backups import DataAtRisk, Protection
from gitmesh.assess.single_points import SiteExposure
from gitmesh.assess.uses import describe_losses
from gitmesh.assess.what_if import (
    SEAT_EFFECTS,
    Loss,
    move_steps,
    replace_steps,
)
from gitmesh.core.model.mesh import Json
from gitmesh.report.status.backups import describe_loss
from gitmesh.text.safe import safe


def render_sites(sites: Sequence[SiteExposure], risks: Sequence[DataAtRisk] = ()) -> str:
    """Render each site's single points of failure as plain text."""
    lines = ["single points of failure, by site:", *(f"  {each}" for each in sites)]
    lines = lines if sites else ["no running service has a route"]
    if risks:
        lines += ["", "writes that can be lost:", *(f"  {_describe_risk(each)}" for each in risks)]
    return "\n".join(map(safe, lines)) + "\n"


def _describe_risk(data: DataAtRisk) -> str:
    doubt = "" if data.reported else ", if its backups work (no report is available)"
    return f"{data.assignment}.{data.requirement} ({data.kind}): {describe_loss(data)}{doubt}"


def _lost_writes(risks: Sequence[DataAtRisk]) -> Iterator[str]:
    yield from map(_describe_risk, risks)
    with_files = {each.assignment for each in risks if each.kind == "files"}
    for id_ in sorted(with_files & {e.assignment for e in risks if e.protection is Protection.CONTINUOUS}):
        yield f"{id_} first returns to a restore point, to match its files; you can then advance its database"


def render(
    loss: Loss,
    sites: Sequence[SiteExposure] = (),
    risks: Sequence[DataAtRisk] = (),
    *,
    has_storage: bool = True,
) -> str:
    """Render the effects, the `sites` after the loss, and the recovery steps as plain text."""
    target = "a node of your choice" if loss.to == "NODE" else loss.to
    takeover = f"to move its services to {target}"
    if loss.is_restorable and loss.kept:
        takeover = (
            f"to restore its services on {target} from backups, which loses newer writes "
            "(add --dry-run to see how many)"
        )
    ways = [
        ("to restore the node on another machine", replace_steps(loss)),
        (takeover, [] if loss.recover else move_steps(loss)),
    ]
    if loss.is_removable:
        ways.reverse()
    (first, first_steps), (second, second_steps) = ways
    planned = [f"gitmesh node remove {loss.node} --to {loss.to}"] if loss.is_removable else []
    parts = {
        "services that stop": loss.running,
        "services that lose a copy": list(map(str, loss.running_copies)),
        "affected services on other nodes": list(describe_losses(loss.lack)),
        "sites that go down": [str(each) for each in sites if not each.serves],
        "sites that keep serving, and their remaining single points of failure": [
            str(each) for each in sites if each.serves
        ],
        "blocked operations": [SEAT_EFFECTS[each] for each in loss.seats],
        "data stored only on this node (recoverable only from a backup)": [
            f"{each.assignment}.{each.requirement}: {each.where}" for each in loss.kept
        ],
        "writes that a recovery from backups loses": list(_lost_writes(risks)),
        first: first_steps,
        f"or {second}": second_steps,
        f"or, while {loss.node} still runs, to move its services with all their data": planned,
    }
    lines = [] if has_storage else list(_permanent_loss(loss))
    lines += [f"without {loss.node}:" if loss.running else f"without {loss.node}, no services stop"]
    for title, entries in parts.items():
        lines += ["", f"{title}:", *(f"  {each}" for each in entries)] if entries else []
    return "\n".join(map(safe, lines)) + "\n"


def _permanent_loss(loss: Loss) -> Iterator[str]:
    """Yield the opening for a mesh without remote storage. Copies on the node's own disk are lost with it."""
    if loss.kept:
        what = "its data and all secrets" if loss.has_all_secrets else "its data"
        yield f"no backup leaves {loss.node}, so {what} would be lost permanently"
        yield "  to prevent that: gitmesh backup enable URL"
        yield "  until then, the steps below that need a backup work only with one of your own"
        yield ""


def as_json(loss: Loss) -> Json:
    """Return the effects and recovery steps as version 1 of schemas/what-if.json."""
    return {
        "v": 1,
        "node": loss.node,
        "stops": list(loss.stop),
        "copies": [
            {"copy": each.id, "lead": each.lead, "remaining": list(each.remaining)} for each in loss.copies
        ],
        "lacks": [
            {"assignment": each.consumer, "requirement": each.requirement, "provider": each.provider}
            for each in loss.lack
        ],
        "seats": sorted(loss.seats),
        "only-there": [
            {"assignment": each.assignment, "requirement": each.requirement, "where": each.where}
            for each in loss.kept
        ],
        "replace": replace_steps(loss),
        "move": move_steps(loss),
    }
