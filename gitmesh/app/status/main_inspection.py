"""Compare a fetched main with the current deployment: missing signatures, revocations and refusals."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.keys.deploy_keys import deployed_controller
from gitmesh.app.keys.forced_rotations import keep_internal, received_by_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import pushed_at
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.refusal import Code
from gitmesh.deploy.agenda import Agenda, Reviewer, UnsignableError
from gitmesh.deploy.blockers import ONLY_RENEWED, find_blocker, find_reader_blocker
from gitmesh.deploy.content import SIGNED_PATHS
from gitmesh.deploy.irreversible import unverified_slice
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.deploy.resolve_commit import compose_or_refuse
from gitmesh.repo.git.log import commits
from gitmesh.text.wording import pluralize
from gitmesh.trust.verify import Head

_HANDOVER_SECONDS = 60
"""The time that `node remove` and `recover` get to run a new controller's first deployment."""


def load_agenda(origin: Origin, main: RemoteState) -> Agenda | None:
    """Return the approvals that operators must sign, or None if merging approves changes."""
    if main.trusted.root.roles.merges:
        return None
    try:
        return Reviewer(origin).fetch_agenda()
    except UnsignableError as refused:
        return Agenda(main, "", (), refused=refused)


def signature_warnings(agenda: Agenda | None) -> dict[str, str]:
    """Map each warning about missing or impossible signatures to the problem that it quotes."""
    if agenda is not None and agenda.all:
        return (
            {f"{wanting}: gitmesh approve": wanting}
            if (wanting := _describe_missing_signatures(agenda))
            else {}
        )
    if agenda is not None and isinstance(refused := agenda.refused, UnsignableError):
        return {f"{refused.message}: {refused.command}": refused.message}
    return {}


def _describe_missing_signatures(agenda: Agenda) -> str:
    return ", ".join(
        f"approval {each.approval.seq} needs {pluralize(each.signatures_needed, 'more signature')}"
        for each in agenda.all
        if each.signatures_needed
    )


def undeployed_revocations(main: RemoteState, revoked: Sequence[str]) -> list[str]:
    """Return a warning for each node that main revokes but the deployment has not `revoked` yet."""
    return [
        f"{name} is {'retired' if node.retired else 'revoked'} on main, but its keys and passwords work "
        "until the revocation is deployed"
        for name, node in main.mesh.nodes.items()
        if node.state == "revoked" and name not in revoked and unverified_slice(main.seen.files, name)
    ]


def incomplete_revocations(checkout: Checkout, main: RemoteState, revoked: Sequence[str]) -> list[str]:
    """Return warnings if main reverts a trust root or revocation, or keeps the secrets of `revoked` nodes.

    This checks main instead of the clone, which may contain a file that was never committed.
    """
    for each in main.refused:
        if each.code is Code.ROOT_BAD:
            fixes = [answer.text for answer in each.answers[:1]]
            return [f"main is not deployed, and nodes keep their current trust root: {each.message}", *fixes]
    blocker = None if main.refused else find_blocker(main)
    if blocker is not None and blocker.refused:
        return [f"main is not deployed: {blocker.message}"]
    on_main = replace(
        checkout, files=main.tree.files, mesh=main.mesh, refused=main.refused, record=main.record
    )

    def unrotated(name: str) -> list[str]:
        exposure = received_by_node(on_main, name)
        return list(keep_internal(on_main.resolve()[0], exposure).rotatable)

    return [
        f"main does not rotate the secrets that {name} received ({', '.join(kept)}); if that machine may be "
        f"compromised, commit every file that this command writes: gitmesh node revoke {name}"
        for name, node in main.mesh.nodes.items()
        if name in revoked and node.state == "revoked" and (kept := unrotated(name))
    ]


def main_conditions(
    folder: Path, origin: Origin, main: RemoteState, head: Head, agenda: Agenda | None
) -> list[Condition]:
    """Return the reason why main is not deployed, or no conditions if deploying would change nothing."""
    if main.commit == head.approval.source.commit:
        return []
    new, now = commits(main.cache, head.approval.source.commit, main.commit), origin.now
    ahead = f"is {pluralize(len(new), 'commit')} ahead" if new else "differs from the deployed commit"
    # A commit may be pushed long after it was made. Only the clone that pushed it knows when.
    since = min(now, max([pushed_at(folder, main.commit), *(each.when for each in new[:1])]))

    if agenda is not None and agenda.all and not agenda.all[0].signatures_needed:
        # The controller could not deploy before the last signature, however long the operators took.
        since = min(
            now, max([since, *(each.when for each in commits(main.cache, "", agenda.queue_commit)[:1])])
        )

    def conditions(reason: Reason, more: str) -> list[Condition]:
        # Count waiting time from the current approval at the earliest. Renewals do not reset a refusal's age.
        began = since if reason is Reason.MAIN_REFUSED else min(now, max(since, head.approval.issued))
        return [escalate_overdue(Condition(MAIN, reason, f"{ahead} and {more}", since=began), now)]

    resolution, refusals = main.resolve()
    files, refusals = ({}, refusals) if refusals else compose_or_refuse(resolution, main.tree.files)
    if refusals:
        more = f" (and {pluralize(len(refusals) - 1, 'more refusal')})" if refusals[1:] else ""
        return conditions(
            Reason.MAIN_REFUSED, f"does not resolve: {refusals[0].subject}: {refusals[0].message}{more}"
        )
    if (blocker := find_blocker(main)) is ONLY_RENEWED:
        return []
    if blocker:
        reason = Reason.MAIN_REFUSED if blocker.refused else Reason.AWAITS_APPROVAL
        return conditions(reason, f"is not deployed: {blocker.message}: {blocker.command}")
    if agenda is not None and any(each.signatures_needed for each in agenda.all[:1]):
        return conditions(Reason.AWAITS_APPROVAL, f"is not approved: {_describe_missing_signatures(agenda)}")
    if agenda is not None and isinstance(refused := agenda.refused, UnsignableError):
        return conditions(Reason.MAIN_REFUSED, f"cannot be approved: {refused.message}: {refused.command}")
    if main.head is not None and main.head.approval.seq > head.approval.seq:
        # A deployment arrived between two fetches, so the nodes' health refers to the older `head`.
        return [
            Condition(MAIN, Reason.AWAITS_DEPLOY, f"{ahead}; its deploy has just been published", since=now)
        ]
    published = {path: blob for path, blob in main.seen.files.items() if path not in SIGNED_PATHS}
    if not (agenda.all if agenda else published != {**files, **main.roots}):
        return []
    with origin.lock():
        hold = find_reader_blocker(origin, main, files)
    if hold is not None:
        return conditions(Reason.AWAITS_DEPLOY, f"is held back: {hold.message}")
    if why := _why_no_controller(main, head, node_of(resolution.holders.get("mesh-controller", ""))):
        (stuck,) = conditions(Reason.AWAITS_DEPLOY, f"no controller deploys it, because {why}")
        return [stuck if now - stuck.since < _HANDOVER_SECONDS else replace(stuck, severity=Severity.FAILED)]
    return conditions(Reason.AWAITS_DEPLOY, "has valid changes that are not deployed yet")


def _why_no_controller(main: RemoteState, head: Head, next_node: str) -> str:
    """Return why the running controller cannot deploy main, which puts it on `next_node`, or ""."""
    running = main.mesh.nodes.get(deployed_controller(main.record))
    if running is None or not next_node:
        return ""  # CI or a git hook may have the key
    old_keys, new_keys = head.trusted.root.roles.deployer.keys, main.trusted.root.roles.deployer.keys
    if next_node != running.name and set(old_keys).isdisjoint(new_keys):
        if running.successor == next_node:
            return (
                f"a removal is unfinished; continue it: gitmesh node remove {running.name} --to {next_node}"
            )
        return f"it moves the controller to {next_node}, whose job starts only after a deployment"
    if running.state == "revoked" and main.mesh.forge and main.mesh.forge.host_keys:
        return f"the revoked node {running.name} had the only key that can push to the forge"
    return ""
