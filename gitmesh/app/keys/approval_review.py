"""Build the summary that an operator reviews before signing an approval."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from msgspec.structs import replace

from gitmesh.app.keys.exposure_warnings import approval_exposure_warnings
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.agenda import Proposal
from gitmesh.deploy.blockers import pending_root_in
from gitmesh.deploy.changes import SensitiveChange, sensitive_changes
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.repo.git.log import Commit, commits, is_ancestor
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.report.plans.plan import as_text
from gitmesh.text.safe import safe
from gitmesh.trust.documents import Root
from gitmesh.trust.people import People, personal_keys
from gitmesh.trust.root import open_root
from gitmesh.trust.succession import root_differences

_MAX_LISTED_COMMITS = 20
_MAX_LISTED_SUBJECTS = 4


def review_text(proposal: Proposal) -> str:
    """Return a proposal's commits, security-sensitive changes, plan and `git diff` command as text."""
    changes = _with_key_owners(sensitive_changes(proposal.base.files, proposal.files), proposal.state)
    lines = [*_commit_lines(proposal), *_root_change_lines(proposal), *_sensitive_change_lines(changes)]
    if proposal.resolution is None:
        return "\n".join([*lines, "this approval renews the current deployment without changes"]) + "\n"
    exposures = approval_exposure_warnings(proposal.state, proposal.resolution, proposal.base.root)
    lines += [f"warning: {safe(each)}" for each in exposures]
    planned = _plan_text(proposal)
    if planned is None:
        lines.append(
            f"no plan is available: the deployed commit {proposal.base.commit[:12]} is no longer on main"
        )
    last = f"full diff: git --git-dir={_cache_of(proposal)} diff {_diff_revisions(proposal)}\n"
    return "\n".join(lines) + "\n" + (planned or "") + last


def included_commits(proposal: Proposal) -> tuple[Commit, ...]:
    """Return the commits that the proposal approves, newest first."""
    return commits(proposal.state.cache, proposal.base.commit, proposal.approval.source.commit)


def _cache_of(proposal: Proposal) -> str:
    """Return the quoted repository that has both commits. A shallow or newer clone may lack the older one."""
    return shlex.quote(str(proposal.state.cache))


def _diff_revisions(proposal: Proposal) -> str:
    """Return the proposal's two revisions for `git diff`. A first deployment starts at the empty tree."""
    empty = "4b825dc642cb6eb9a060e54bf8d69288fbee4904"
    return f"{proposal.base.commit[:12] or empty} {proposal.approval.source.commit[:12]}"


def _commit_lines(proposal: Proposal) -> Iterator[str]:
    yield f"commit {proposal.approval.source.commit} of main, based on {_describe_base(proposal)}"
    before = proposal.base.commit
    if before and not is_ancestor(proposal.state.cache, before, proposal.approval.source.commit):
        yield f"warning: main was rewritten, and does not descend from commit {before[:12]}"
    found = included_commits(proposal)
    for each in found[:_MAX_LISTED_COMMITS]:
        yield f"  {each.id[:12]} {safe(each.author)}: {safe(each.subject)}"
    if len(found) > _MAX_LISTED_COMMITS:
        yield (
            f"  and {len(found) - _MAX_LISTED_COMMITS} more: "
            f"git --git-dir={_cache_of(proposal)} log {_diff_revisions(proposal).replace(' ', '..')}"
        )


def _describe_base(proposal: Proposal) -> str:
    """Describe the deployment or pending approval that the proposal builds on."""
    base = proposal.base
    if base.approval is None:
        return "an empty mesh (first deploy)"
    if not base.deploy:
        return f"pending approval {base.approval.seq}"
    return f"deploy {base.deploy} of commit {base.commit[:12]}"


def _root_change_lines(proposal: Proposal) -> Iterator[str]:
    newest, roots = proposal.state.trusted.root, proposal.state.roots
    before = roots.get(f"trust/{proposal.base.root}.root.json")
    if before is None or newest.version == proposal.base.root:
        return
    old: Root = open_root(before).root
    yield f"trust root {newest.version} replaces trust root {old.version}"
    changed = root_differences(old, newest, People.read(proposal.state.tree.files))
    for name, (old_value, new_value) in changed.items():
        yield from _value_change_lines(name, old_value, new_value)
    if not changed:
        yield "  only the expiry date changes"


def _with_key_owners(changes: Sequence[SensitiveChange], remote: RemoteState) -> list[SensitiveChange]:
    """Add the owner's name to each key in the changes that concern secret recipients."""
    people, following = People.read(remote.tree.files), pending_root_in(remote)

    def label_key(text: str | None) -> str | None:
        for key in personal_keys(remote.trusted.root):
            is_removed = following is not None and key not in personal_keys(following)
            label = ", ".join(
                filter(None, [people.owner_of(key), "removed by the pending trust root" * is_removed])
            )
            if text is not None and label:
                text = text.replace(key, f"{key} ({label})")
        return text

    return [
        replace(each, was=label_key(each.was), will_be=label_key(each.will_be))
        if each.title == "recipients"
        else each
        for each in changes
    ]


def _sensitive_change_lines(changes: Sequence[SensitiveChange]) -> Iterator[str]:
    """Yield the changes under their titles, grouping subjects that change in the same way."""
    if not changes:
        yield (
            "no changes to users, commands, files, ports, mounts, grants, images, recipients, keys or "
            "settings"
        )
    for title, group in groupby(changes, key=lambda each: each.title):
        yield title
        alike: dict[tuple[str | None, str | None], list[str]] = {}
        for each in group:
            alike.setdefault((each.was, each.will_be), []).append(each.subject)
        for (old_value, new_value), subjects in alike.items():
            yield from _value_change_lines(
                first_and_more(subjects, _MAX_LISTED_SUBJECTS), old_value, new_value
            )


def _value_change_lines(subject: str, old_value: str | None, new_value: str | None) -> Iterable[str]:
    """Format a changed value. `old_value` is None for an addition, and `new_value` for a removal."""
    if old_value is None:
        return [f"  + {safe(subject)}: {_indent_value(new_value or '')}"]
    if new_value is None:
        return [f"  - {safe(subject)}: {_indent_value(old_value)}"]
    return [
        f"  {safe(subject)}",
        f"    was      {_indent_value(old_value)}",
        f"    will be  {_indent_value(new_value)}",
    ]


def _indent_value(text: str) -> str:
    """Escape a multi-line value and align its continuation lines with the value column."""
    return f"\n{' ' * 13}".join(map(safe, text.split("\n")))


def _plan_text(proposal: Proposal) -> str | None:
    """Return the plan from the proposal's base, or None if the base cannot be read or resolved."""
    remote, base = proposal.state, proposal.base
    assert proposal.resolution is not None
    if base.approval is None:
        mesh, over = replace(remote.mesh, assignments={}), "empty"
    else:
        over = f"approved with deploy {base.deploy}" if base.deploy else f"approval {base.approval.seq}"
        try:
            mesh, _ = load(open_tree(remote.cache, base.commit).files)
        except RepoError:
            return None
    was = resolve(mesh, remote.record)
    if was.refusals:
        return None
    return as_text(plan_mesh(was, proposal.resolution), over)
