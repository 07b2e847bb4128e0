"""What starts after what. A job can only say which containers come before it. Among jobs, a node runs those
first that need no container, and each kind in the order of their names."""

from __future__ import annotations

from collections.abc import Collection
from graphlib import CycleError, TopologicalSorter

from gitmesh.composefile.analyse.analysis import ImportContext
from gitmesh.composefile.analyse.jobs import is_awaited, named_by, stores_beside
from gitmesh.composefile.common.ledger import DraftedAs
from gitmesh.composefile.common.quoting import quotable
from gitmesh.composefile.common.requirement_names import first_free_name


def name_jobs(context: ImportContext, once: Collection[str]) -> None:
    """Number the jobs that wait for each other, where their own names would put them in another order."""
    names, before = context.names, {part: _jobs_before(context, part, once) for part in once}
    pairs = [(first, then) for then in once for first in before[then]]
    if any(names[first] > names[then] for first, then in pairs):
        chain = [part for part in once if any(part in each for each in pairs)]
        digits = len(str(len(chain)))
        for step, part in enumerate(sorted(chain, key=lambda each: len(before[each])), 1):
            names[part] = first_free_name(f"step-{step:0{digits}}-{names[part]}", names.values())


def put_order(context: ImportContext, once: Collection[str]) -> None:
    """Let services start after those that they wait for. For a provider a node waits anyway."""
    parts = context.project.parts
    for part in filter(context.service, parts):
        # With the containers of the jobs before it, it is never of the kind that runs earlier.
        chain = (part, *_jobs_before(context, part, once)) if part in once else (part,)
        names = (context.names[each] for one in chain for each in _needed(context, one, once))
        if after := [each for each in dict.fromkeys(names) if each in context.containers]:
            context.service(part)["after"] = after
    _break_cycles(context)
    for part, value in parts.items():
        for link, entry in value.under("links").items():
            if (other := link.partition(":")[0]) not in context.names:
                context.account.leave(entry.at, f"{part}.links", f"there is no service `{quotable(other)}`")
        if (needs := value.get("depends_on")) is None:
            continue
        at, about = needs.at, f"{part}.depends_on"
        for each in sorted(set(needs.map).difference(context.names, context.project.asleep)):
            context.account.leave(at, about, f"there is no service `{quotable(each)}`")
        jobs = [each for each in needs.map if each in once and context.service(each)]
        if late := [each for each in jobs if _comes_later(context, each, part, once)]:
            why = (
                f"a node does not run `{late[0]}` before this service; make the service's command wait for it"
            )
            context.account.leave(at, about, why)
        elif jobs and part in once:
            how = f"jobs run in name order, so `{context.names[part]}` runs after `{context.names[jobs[0]]}`"
            context.account.take(at, about, how)
        else:
            has_after = "after" in context.service(part)
            context.account.take(
                at,
                about,
                "`after`" if has_after else "a node waits for the module's requirements",
                DraftedAs(keys=(("after",),)),
            )


def _break_cycles(context: ImportContext) -> None:
    """Leave out one dependency of each cycle among the containers, which a module would be refused for."""
    services = {name: part for part, name in context.names.items()}
    while True:
        try:
            TopologicalSorter(
                {name: each.get("after", ()) for name, each in context.containers.items()}
            ).prepare()
        except CycleError as error:
            first, then = error.args[1][:2]
        else:
            return
        container, part = context.containers[then], services[then]
        container["after"].remove(first)
        if not container["after"]:
            del container["after"]
        why = f"the dependency on `{services[first]}` is part of a cycle"
        context.account.leave(context.project.parts[part].at, f"{part}.depends_on", why)


def _needed(context: ImportContext, part: str, once: Collection[str]) -> list[str]:
    """The services that it waits for. compose started an errand beside those that it speaks to."""
    value = context.project.parts[part]
    linked = (each.partition(":")[0] for each in value.under("links"))
    needed = [each for each in (*value.under("depends_on"), *linked) if each in context.names]
    if part in once and not is_awaited(context, part):
        used = (*named_by(context, part), *stores_beside(context, part))
        needed += [each for each in used if each not in once]
    return needed


def _all_before(context: ImportContext, part: str, once: Collection[str]) -> list[str]:
    """The services that it waits for, and those that they do; itself too where that is a circle."""
    found = list(dict.fromkeys(_needed(context, part, once)))
    for each in found:
        found += [one for one in dict.fromkeys(_needed(context, each, once)) if one not in found]
    return found


def _jobs_before(context: ImportContext, part: str, once: Collection[str]) -> list[str]:
    return [each for each in _all_before(context, part, once) if each in once]


def _comes_later(context: ImportContext, job: str, part: str, once: Collection[str]) -> bool:
    """Whether a node would not run `job` before the service `part`, which waits for it."""
    if part in once:
        return part in _jobs_before(context, job, once)
    # A container that a job needs waits only for the jobs that need none.
    return "after" in context.service(job) and any(part in _all_before(context, each, once) for each in once)
