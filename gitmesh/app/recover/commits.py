"""Work out the content of a recovery's first commit, to keep the operator's other edits out of it."""

from __future__ import annotations

from gitmesh.app.ci_files.generate import pins_version
from gitmesh.app.edits.lost_data import clear_confirmations
from gitmesh.app.edits.lost_moves import call_off
from gitmesh.app.edits.save_edits import Changes, changes_between
from gitmesh.app.keys.node_token import NodeFile
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.roles.seats import CONTROLLER, GIT, find_holder, host_git, take_seat
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.converted_files import upgrade_changes
from gitmesh.core.model.backup import CREDENTIAL
from gitmesh.core.model.mesh import LOST_ORPHANS
from gitmesh.repo.conversions.releases import names_old_release
from gitmesh.trust.sops_rules import RULES


def with_roles_moved(checkout: Checkout, plan: RecoveryPlan) -> Checkout:
    """Return the mesh with the lost nodes revoked, their moves called off, and their seats taken over.

    An old mesh is also upgraded, because the new machine runs this release.
    """
    if names_old_release(checkout.mesh):
        checkout = checkout.with_files(upgrade_changes(checkout))
    revoked = (revoked_file(checkout, name) for name in plan.lost)
    after = call_off(checkout, plan.returned).with_files({each.path: each.blob for each in revoked})
    for name in plan.gone if plan.lost_orphans_below else ():
        file = NodeFile(name, after.files[f"nodes/{name}.yaml"]).put({LOST_ORPHANS: plan.lost_orphans_below})
        after = after.with_files({file.path: file.blob})
    if plan.is_controller:
        after = take_seat(after, CONTROLLER, plan.node).after()
    if plan.hosts_git:
        after = host_git(after, plan.machine(after))
    elif (holder := find_holder(after, GIT)) and holder.node in plan.gone:
        after = after.with_files({holder.at.file: None})  # the forge has replaced its repository
    return after


def revoked_file(checkout: Checkout, node: str) -> NodeFile:
    return NodeFile(node, checkout.files[f"nodes/{node}.yaml"]).put({"state": "revoked"})


def key_changes(committed: Checkout, written: Checkout, plan: RecoveryPlan) -> Changes:
    """Return the commit that replaces the keys, which earlier stages have `written` to the working tree.

    Keys cannot be generated again, so they are taken as written. So are bundled modules, which differ
    between releases. Every other edit is repeated on the `committed` files.
    """
    expected = with_roles_moved(committed, plan)
    expected = expected.with_files(clear_confirmations(expected, plan.services))
    changes = changes_between(committed, expected)
    key_files = ("trust/", RULES, f"nodes/{plan.node}.yaml", f"handed/{CREDENTIAL}.yaml")
    for path in {*committed.files, *written.files}:
        is_bundled = path in changes and path not in committed.files and not path.startswith("assignments/")
        if is_bundled or path.startswith(key_files):
            changes[path] = written.files.get(path)
    return committed.differing(changes)


def replaces_keys(change: CommittedChange, plan: RecoveryPlan) -> bool:
    """Return whether the change is the first commit of the recovery, and has nothing else."""
    if not any(path.startswith("trust/") for path in change.paths):
        return False
    before, after = change.before, change.after
    edits = changes_between(before, after)
    paths = {path for path in change.paths if not (plan.upgrades and pins_version(path))}
    return edits.keys() == paths and edits == key_changes(before, after, plan)
