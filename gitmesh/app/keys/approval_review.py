"""Build the summary that an operator reviews before signing an approval."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from msgspec.structs import replace

from gitmesh.app.keys.exposure import exposure_to_leavers
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.agenda import Proposal
from gitmesh.deploy.blockers import pending_root_in
from gitmesh.deploy.changes import SensitiveChange, sensitive_changes
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.deploy.secret_history import keys_of
from gitmesh.repo.git.log import Commit, commits, is_ancestor
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.report.plan import as_text
from gitmesh.report.safe import safe
from gitmesh.trust.documents import Root
from gitmesh.trust.people import People
from gitmesh.trust.root import open_root
from gitmesh.trust.succession import differences

_COMMITS = 20
_SUBJECTS = 4


def review_text(proposal: Proposal) -> str:
    """Return a proposal's commits, security-sensitive changes, plan and `git diff` command as text."""
    found = _with_names(sensitive_changes(proposal.base.files, proposal.files), proposal.there)
    lines = [*_commits(proposal), *_roots(proposal), *_powers(found)]
    if proposal.resolution is None:
        return "\n".join([*lines, "this approval renews the current deployment without changes"]) + "\n"
    known = exposure_to_leavers(proposal.there, proposal.resolution, proposal.base.root)
    lines += [f"warning: {safe(each)}" for each in known]
    planned = _planned(proposal)
    if planned is None:
        lines.append(
            f"no plan is available: the deployed commit {proposal.base.commit[:12]} is no longer on main"
        )
    last = f"full diff: git fetch && git diff {_span(proposal)}\n"
    return "\n".join(lines) + "\n" + (planned or "") + last


def included_commits(proposal: Proposal) -> tuple[Commit, ...]:
    """Return the commits that the proposal approves, newest first."""
    return commits(proposal.there.cache, proposal.base.commit, proposal.approval.source.commit)


def _span(proposal: Proposal) -> str:
    """Return the proposal's two revisions for `git diff`. A first deployment starts at the empty tree."""
    empty = "4b825dc642cb6eb9a060e54bf8d69288fbee4904"
    return f"{proposal.base.commit[:12] or empty} {proposal.approval.source.commit[:12]}"


def _commits(proposal: Proposal) -> Iterator[str]:
    yield f"commit {proposal.approval.source.commit} of main, based on {_upon(proposal)}"
    before = proposal.base.commit
    if before and not is_ancestor(proposal.there.cache, before, proposal.approval.source.commit):
        yield f"warning: main was rewritten, and does not descend from commit {before[:12]}"
    found = included_commits(proposal)
    for each in found[:_COMMITS]:
        yield f"  {each.id[:12]} {safe(each.author)}: {safe(each.subject)}"
    if len(found) > _COMMITS:
        yield f"  and {len(found) - _COMMITS} more: git log {_span(proposal).replace(' ', '..')}"


def _upon(proposal: Proposal) -> str:
    """Describe the deployment or pending approval that the proposal builds on."""
    base = proposal.base
    if base.approval is None:
        return "an empty mesh (first deploy)"
    if not base.deploy:
        return f"pending approval {base.approval.seq}"
    return f"deploy {base.deploy} of commit {base.commit[:12]}"


def _roots(proposal: Proposal) -> Iterator[str]:
    """Yield the changes to the trust root since the proposal's base, if any."""
    newest, roots = proposal.there.trusted.root, proposal.there.roots
    before = roots.get(f"trust/{proposal.base.root}.root.json")
    if before is None or newest.version == proposal.base.root:
        return
    old: Root = open_root(before).root
    yield f"trust root {newest.version} replaces trust root {old.version}"
    changed = differences(old, newest, People.read(proposal.there.tree.files))
    for name, (was, will_be) in changed.items():
        yield from _both(name, was, will_be)
    if not changed:
        yield "  only the expiry date changes"


def _with_names(found: Sequence[SensitiveChange], there: RemoteState) -> list[SensitiveChange]:
    """Add the owner's name to each key in the changes that concern secret recipients."""
    people, following = People.read(there.tree.files), pending_root_in(there)

    def named(text: str | None) -> str | None:
        for key in keys_of(there.trusted.root):
            goes = following is not None and key not in keys_of(following)
            whose = ", ".join(filter(None, [people.named(key), "removed by the pending trust root" * goes]))
            if text is not None and whose:
                text = text.replace(key, f"{key} ({whose})")
        return text

    return [
        replace(each, was=named(each.was), will_be=named(each.will_be))
        if each.title == "recipients"
        else each
        for each in found
    ]


def _powers(found: Sequence[SensitiveChange]) -> Iterator[str]:
    """Yield the changes under their titles, grouping subjects that change in the same way."""
    if not found:
        yield (
            "no changes to users, commands, files, ports, mounts, grants, images, recipients, keys or "
            "settings"
        )
    for title, group in groupby(found, key=lambda each: each.title):
        yield title
        alike: dict[tuple[str | None, str | None], list[str]] = {}
        for each in group:
            alike.setdefault((each.was, each.will_be), []).append(each.subject)
        for (was, will_be), subjects in alike.items():
            yield from _both(first_and_more(subjects, _SUBJECTS), was, will_be)


def _both(subject: str, was: str | None, will_be: str | None) -> Iterable[str]:
    """Format a changed value. `was` is None for an addition, and `will_be` is None for a removal."""
    if was is None:
        return [f"  + {safe(subject)}: {_lines(will_be or '')}"]
    if will_be is None:
        return [f"  - {safe(subject)}: {_lines(was)}"]
    return [f"  {safe(subject)}", f"    was      {_lines(was)}", f"    will be  {_lines(will_be)}"]


def _lines(text: str) -> str:
    """Escape a multi-line value and align its continuation lines with the value column."""
    return f"\n{' ' * 13}".join(map(safe, text.split("\n")))


def _planned(proposal: Proposal) -> str | None:
    """Return the plan from the proposal's base, or None if the base cannot be read or resolved."""
    there, base = proposal.there, proposal.base
    assert proposal.resolution is not None
    if base.approval is None:
        mesh, over = replace(there.mesh, assignments={}), "empty"
    else:
        over = f"approved with deploy {base.deploy}" if base.deploy else f"approval {base.approval.seq}"
        try:
            mesh, _ = load(open_tree(there.cache, base.commit).files)
        except RepoError:
            return None
    was = resolve(mesh, there.record)
    if was.refusals:
        return None
    return as_text(plan_mesh(was, proposal.resolution), over)
