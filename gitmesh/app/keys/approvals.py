"""List and sign pending approvals, and wait for nodes to report the deployment."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from gitmesh.app.errors import CommandError, DeclinedError, RefusedError, UsageError
from gitmesh.app.log import warn
from gitmesh.deploy.agenda import Agenda, Proposal, Reviewer, UnsignableError
from gitmesh.deploy.approve import AlreadyApprovedError, Operator
from gitmesh.deploy.blockers import MIXED_RELEASES
from gitmesh.deploy.pending import PendingApproval
from gitmesh.deploy.remote_state import Origin, describe_pending_root, newest_root
from gitmesh.deploy.reports import Acknowledgements, fetch_acknowledgements
from gitmesh.repo.conversions.releases import is_old_format
from gitmesh.repo.git.transport import PushRaceError, RemoteError, RepoError, without_credentials
from gitmesh.repo.git.tree import open_tree
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationError, VerificationReason
from gitmesh.trust.keys import Signer
from gitmesh.trust.people import People
from gitmesh.trust.ssh_sign import load_any_signer

_POLL_SECONDS = 5


def load_approval_signer(key: Path) -> Signer:
    try:
        return load_any_signer(key)
    except FileNotFoundError:
        raise UsageError(f"{key} does not exist", "gitmesh approve --key FILE") from None


def list_approvals(origin: Origin) -> Agenda:
    """Return the pending approvals. Raise UnresolvedMainError if there are none and main is invalid."""
    with _approval_errors(origin.url):
        agenda = Reviewer(origin).fetch_agenda()
        if agenda.refused is not None and not agenda.all:
            raise agenda.refused
    return agenda


def sign_approvals(
    operator: Operator, confirm: Callable[[Proposal], bool]
) -> tuple[tuple[PendingApproval, ...], bool]:
    """Sign the proposals that `confirm` accepts. Return the approvals and whether they are already deployed.

    Raises UnresolvedMainError if main is invalid, and CommandError if nothing was signed.
    """

    def warn_and_confirm(proposal: Proposal) -> bool:
        if proposal.resolution and is_old_format(proposal.state.record.formats):
            warn(f"warning: {MIXED_RELEASES}\n  if a CI workflow deploys, check which release it installs")
        return confirm(proposal)

    with _approval_errors(operator.origin.url):
        try:
            signed = operator.approve(warn_and_confirm)
        except AlreadyApprovedError as error:
            return (error.standing,), True
    if not signed:
        raise DeclinedError("nothing was signed")
    return signed, False


def wait_for_nodes(
    origin: Origin, signed: PendingApproval, minutes: int, on_wait: Callable[[Acknowledgements], None]
) -> Acknowledgements:
    """Poll for up to `minutes`, until every node has reported the deployment of this approval."""
    deadline = time.monotonic() + minutes * 60
    with _approval_errors(origin.url):
        reports = fetch_acknowledgements(origin, signed.approval)
        while (not reports.seq or reports.missing) and time.monotonic() < deadline:
            on_wait(reports)
            time.sleep(_POLL_SECONDS)
            with contextlib.suppress(RemoteError):  # keep waiting through a brief network outage
                reports = fetch_acknowledgements(origin, signed.approval, reports.seq)
    return reports


def trust_root_notices(origin: Origin) -> tuple[list[str], bool]:
    """Return notices about an expired or pending trust root on main, and whether one is pending."""
    files = open_tree(origin.cache, "refs/heads/main").files
    pending = describe_pending_root(files)
    return list(filter(None, [_describe_expired_root(files, origin.now), pending])), bool(pending)


def _describe_expired_root(files: Mapping[str, bytes], now: int) -> str:
    """Return a notice if the newest trust root has expired, otherwise an empty string."""
    with contextlib.suppress(VerificationError, RepoError):  # `gitmesh check` reports an invalid root
        root = newest_root(files).root
        if root.expires <= now:
            return (
                f"trust root {root.version} has expired, so no approval can be published until the next "
                "trust root is on main"
            )
    return ""


def people_on_main(origin: Origin) -> People:
    """Return the key owners recorded on main, as of the last fetch."""
    return People.read(open_tree(origin.cache, "refs/heads/main").files)


@contextlib.contextmanager
def _approval_errors(url: str) -> Iterator[None]:
    """Convert errors from reading or signing approvals on the origin `url` to CommandError."""
    try:
        yield
    except UnsignableError as error:
        raise RefusedError(error.message, error.command) from None
    except PushRaceError:
        raise CommandError(
            "your signature could not be pushed because another operator pushed first on every attempt",
            "gitmesh approve --key FILE",
        ) from None
    except VerificationError as error:
        raise invalid_deploy_error(error, url, "gitmesh approve --restored --key FILE") from None


def invalid_deploy_error(error: VerificationError, url: str, restored_command: str) -> CommandError:
    """Return the error for a deployment on the origin `url` that fails verification.

    If origin conflicts with the state seen earlier, the error suggests `restored_command`.
    """
    if error.why in (VerificationReason.ROLLBACK, VerificationReason.EQUIVOCATION):
        return CommandError(
            f"the state of {without_credentials(url)} conflicts with the state seen earlier: {error}\n"
            f"run the following command only if origin was restored from a backup (see {RESTORE_GUIDE})",
            restored_command,
        )
    return CommandError(
        f"the deploy on {without_credentials(url)} failed verification for this mesh: {error}"
    )
