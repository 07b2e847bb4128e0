"""Find the changes on main that are not deployed, and explain why."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import ever_removed, has_uncommitted
from gitmesh.app.workspace.origin import open_origin
from gitmesh.core.model.condition import MAIN, Condition, Reason
from gitmesh.deploy.remote_state import describe_pending_root, newest_root
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.anchor import root_chain
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.people import removed_person_keys
from gitmesh.trust.succession import PENDING_ROOT_PATH
from gitmesh.trust.verify import Head

_INSPECTION_ERRORS = (CommandError, VerificationError, RepoError, OSError)
"""The errors that can prevent main from being inspected."""


def check_unpublished(
    checkout: Checkout, credentials: Path | None, head: Head, *, tip: str, revoked: Sequence[str], now: int
) -> tuple[list[str], list[Condition], list[str]]:
    """Return warnings, the conditions of main, and the warnings that those conditions make redundant.

    `tip` is main's commit; the clone may be behind or ahead of it. Main is inspected only if it may have a
    problem. If that fails, as in a read-only clone, a main that differs counts as not deployed.
    """
    local, published = newest_root(checkout.files).root.version, head.trusted.root.version
    root = [f"trust root {local} is on main but is not deployed yet"] if local > published else []
    warnings, conditions = [_pending_root_warning(checkout), *root], list[Condition]()
    redundant: list[str] = []
    if (
        tip != head.approval.source.commit
        or revoked
        or local != published
        or _may_have_removals(checkout, tip)
    ):
        # Imported late because these need the resolver and most of the controller.
        from gitmesh.app.keys.exposure_warnings import status_exposures
        from gitmesh.app.status import main_inspection
        from gitmesh.app.workspace.seen_receipts import with_seen_receipts

        is_inspected = tip == head.approval.source.commit
        try:
            origin = open_origin(checkout.folder, None, credentials, now, restored=False)
            with origin.lock():
                main = origin.fetch_state(readers=False)
            is_deployed = main.commit == head.approval.source.commit
            if main.record.transfers:  # the controller applies their receipts before it resolves main
                main = replace(main, upon=with_seen_receipts(checkout.folder, main.record))
            agenda = None if is_deployed else main_inspection.load_agenda(origin, main)
            # A trust root that was only renewed needs a deployment but no approval.
            if agenda is not None and (agenda.all or agenda.refused):
                root = root if main.published.trusted.root.version == local else []
            warnings = [
                _pending_root_warning(replace(checkout, files=main.tree.files)),
                *main_inspection.signature_warnings(agenda),
                *root,
            ]
            if local > main.trusted.root.version:
                warnings = [_with_remedy(f"trust root {local} is in this clone but not on main")]
            # If main is refused, a revoked node's secrets are unknown, but the refusal must be reported.
            with suppress(*_INSPECTION_ERRORS):
                warnings += main_inspection.incomplete_revocations(checkout, main, revoked)
            warnings += main_inspection.undeployed_revocations(main, revoked)
            conditions = main_inspection.main_conditions(checkout.folder, origin, main, head, agenda)
            is_inspected = True
            redundant = [
                warning
                for warning, problem in main_inspection.signature_warnings(agenda).items()
                if any(problem in each.message for each in conditions)
            ]
            exposure_warnings, exposed = status_exposures(main)
            warnings, conditions = [*warnings, *exposure_warnings], [*conditions, *exposed]
        except _INSPECTION_ERRORS as error:
            cause = str(error).partition("\n")[0]
            message = f"differs from the deployed commit, and cannot be inspected: {cause}"
            conditions = conditions if is_inspected else [Condition(MAIN, Reason.AWAITS_DEPLOY, message)]
    return list(filter(None, [*warnings, *_uncommitted_warnings(checkout)])), conditions, redundant


def _may_have_removals(checkout: Checkout, tip: str) -> bool:
    """Return whether an operator key or node may have been removed. True if the clone lacks `tip`."""
    keys = removed_person_keys([each.root for each in root_chain(checkout.files)])
    return bool(keys) or ever_removed(checkout.folder, tip, "nodes/*.yaml")


def _pending_root_warning(checkout: Checkout) -> str:
    """Return a warning about a trust root that needs signatures, or an empty string."""
    waits = describe_pending_root(checkout.files)
    return f"{waits}: gitmesh trust sign --key FILE" if waits else ""


def _uncommitted_warnings(checkout: Checkout) -> list[str]:
    """Return warnings about uncommitted rotation requests and an uncommitted pending trust root."""
    found = []
    if checkout.mesh.rotations and has_uncommitted(checkout.folder, "rotations.yaml", "rotations.d"):
        found.append("this clone has rotation requests that are not committed")
    if PENDING_ROOT_PATH in checkout.files and has_uncommitted(checkout.folder, PENDING_ROOT_PATH):
        found.append(f"{PENDING_ROOT_PATH} is not committed, so other operators cannot sign it")
    return [_with_remedy(each) for each in found]


def _with_remedy(unpublished: str) -> str:
    from gitmesh.app.workspace.deploy_hints import publish_command  # imported late to keep startup fast

    return f"{unpublished}: {publish_command()}"
