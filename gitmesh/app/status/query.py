"""Read the mesh's status."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.names import select_ids
from gitmesh.app.status.mesh_status import collect_status, collect_with_repairs
from gitmesh.app.status.published import MailboxError, open_readable
from gitmesh.app.workspace.checkout import Checkout, find_mesh_folder, open_mesh, open_settings
from gitmesh.assess.expiry import first_expired
from gitmesh.assess.hint import git_node, outage_hints, recover_commands
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import MAIN
from gitmesh.core.model.ids import module_of
from gitmesh.repo.git.approved_commit import fetch_deployed
from gitmesh.repo.git.run import RemoteError
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.load.mesh_file import notify_of
from gitmesh.repo.yaml.document import read
from gitmesh.trust.errors import VerificationError, VerificationReason

if TYPE_CHECKING:
    from gitmesh.assess.notices import OpenProblems


class StaleError(CommandError):
    """The deployment on origin has expired, fails verification, or needs a newer gitmesh."""

    exit_code = 75


def read_status(repo: Path | None, credentials: Path | None = None, *, all_repairs: bool = False) -> Overview:
    """Fetch the nodes' reports and return the mesh's status with its causes. Raises `CommandError`."""
    from gitmesh.app.status.superseded_images import with_superseded_images  # late, to keep `list` fast

    with status_errors(repo):
        status = (collect_with_repairs if all_repairs else collect_status)(repo, credentials)
        return Overview.of(with_superseded_images(status, find_mesh_folder(repo, None)))


def read_status_with_versions(repo: Path | None, credentials: Path | None) -> Overview:
    """Like `read_status`, but also search the history for edited image tags and previews' expiry."""
    from gitmesh.app.status.pinned_tags import with_pinned_tags  # imported late to keep `status` fast

    with status_errors(repo):
        status, checkout = collect_status(repo, credentials), open_settings(repo)
        return Overview.of(_with_preview_expiry(with_pinned_tags(status, checkout), checkout))


def _with_preview_expiry(status: MeshStatus, checkout: Checkout) -> MeshStatus:
    """Read each preview's expiry from origin's main, because deployments do not contain it."""
    if not status.previews:
        return status
    services = dict(status.services)
    with suppress(CommandError, RepoError):  # an unreadable main must not hide the running services
        fetch_deployed(checkout.folder, checkout.mesh.branch)
        for id_, each in open_mesh(checkout.folder, "origin/main", quiet=True).mesh.assignments.items():
            if each.disposable and id_ in services:
                services[id_] = replace(services[id_], expires=each.disposable.expires)
    return replace(status, services=services)


@contextmanager
def status_errors(repo: Path | None, *, advise: bool = True) -> Iterator[None]:
    """Convert the errors of `collect_status` into `CommandError`. Advice needs a clone at `repo`."""
    try:
        yield
    except RemoteError as error:
        advice = _git_host_advice(repo) if advise else ""
        if advise and isinstance(error, MailboxError) and open_readable(repo).mesh.forge:
            advice = "\n  new collaborators can read the mailbox once an owner repeats `gitmesh forge setup`"
        raise CommandError(error.message + advice, error.command) from None
    except RepoError as error:
        raise CommandError(error.message, error.command) from None
    except VerificationError as error:
        if error.why in (VerificationReason.VERSION, VerificationReason.MIN_CLIENT):
            raise StaleError(
                f"this machine cannot read the mesh's status: {error}\nsee `gitmesh help upgrade-guide`"
            ) from None
        stale = f"stale: {error}; the nodes keep running their last accepted deployment"
        raise StaleError(stale, "gitmesh deploy") from None


def _git_host_advice(repo: Path | None) -> str:
    """Return lines on the last known deployment, and on what to do if a node hosts git."""
    from gitmesh.app.workspace.known_deployments import known_deployments  # only outages need it

    checkout = open_readable(repo)
    mesh, lines = checkout.mesh, []
    if known := known_deployments(checkout.folder, mesh.branch, checkout.files):
        lines.append(f"the newest deployment that this clone has fetched is {known[0]}")
    if node := git_node(mesh):
        lines.append(f"{node} hosts git; without it, other nodes keep their last deployment")
        lines += (f"try: {each}" for each in outage_hints(node, recover_commands(mesh).get(node)))
    return "".join(f"\n  {each}" for each in lines)


def expand_environments(status: MeshStatus, names: Sequence[str]) -> list[str]:
    """Replace each environment in `names` with its services, unless a node or service has that name."""
    taken = {*(node.node for node in status.nodes), *map(module_of, status.services)}
    expanded = []
    for name in names:
        members = [id_ for id_, facts in status.services.items() if facts.environment == name]
        expanded += members if members and name not in taken else [name]
    return expanded


def filter_status(overview: Overview, names: Sequence[str], command: str = "gitmesh status") -> Overview:
    """Limit the overview to the named nodes, modules and assignments. A `UsageError` suggests `command`."""
    nodes = overview.status.nodes
    ids = [id_ for node in nodes for id_ in node.assignments]
    known = [*(node.node for node in nodes), *ids]
    for name in names:
        select_ids(name, known, "deployed node or service", fix=command)
    return overview.about(names)


def expiry_error(status: MeshStatus) -> StaleError:
    """Return the error for an expired deployment, with the command that renews it or fixes the clock."""

    expiry = first_expired(status.expiries, status.now)
    command = expiry.command if expiry else None
    if not status.clock_warning:
        return StaleError(status.stale, command)
    return StaleError(
        f"{status.stale}; {status.clock_warning}\n  if the clock is correct, run: {expiry and expiry.advice}",
        "sudo timedatectl set-ntp true",
    )


def notify_webhooks(repo: Path | None, overview: Overview | CommandError, history: Path) -> Iterator[str]:
    """Send new problems, or the failure to read the status, to the webhooks. Yield delivery errors."""
    from gitmesh.app.status.notify import notify  # imported late because only --notify needs it
    from gitmesh.app.workspace.full_disk import memory_folder_for

    name, webhooks = _read_webhooks(repo)
    if not webhooks:
        raise CommandError("mesh.yaml lists no webhooks under `notify`", "gitmesh schema mesh")
    seen = _open_problems(find_mesh_folder(repo, None), overview, history)
    # The history is saved before any error is printed, which fails if the log is on a full disk.
    yield from list(
        notify(name, webhooks, seen, history, int(time.time()), memory=memory_folder_for(history))
    )


def _open_problems(clone: Path, overview: Overview | CommandError, history: Path) -> OpenProblems:
    """Return the mesh's problems, and this machine's full disk instead of the errors that it causes."""
    import socket

    from gitmesh.app.workspace.full_disk import disk_problem, memory_folder_for, temporary_files_with_room
    from gitmesh.assess.notices import problems_in, status_unavailable

    is_read = isinstance(overview, Overview)
    seen = problems_in(overview) if isinstance(overview, Overview) else status_unavailable(overview.message)
    full = [each for each in (history.parent, clone) if disk_problem(each) == "full"]
    if not full:
        return seen
    disk = {
        "disk: ": f"{socket.gethostname()}, which sends these alerts, has a full disk at {full[0].resolve()}"
    }
    with temporary_files_with_room(memory_folder_for(history)) as could_fetch:
        causes = seen.causes if is_read or could_fetch else {}
    # Inspecting main needs space in the clone, so its problems may only seem to have ended.
    return replace(seen, causes={**disk, **causes}, unknown=(*seen.unknown, f"{MAIN} "))


class _AlertSettings(Struct, frozen=True):
    """The keys of mesh.yaml that an alert needs."""

    mesh: str
    notify: str | dict[str, str]


def _read_webhooks(repo: Path | None) -> tuple[str, Mapping[str, str]]:
    """Return the mesh's name and webhooks, even if a later release wrote its record or mesh.yaml."""
    with suppress(RepoError):
        mesh = open_readable(repo).mesh
        if mesh.id:
            return mesh.name, mesh.notify
    document, _ = read("mesh.yaml", open_settings(repo).files.get("mesh.yaml", b""))
    try:
        settings = convert(document, _AlertSettings)
    except ValidationError:
        return "", {}
    return settings.mesh, notify_of(document)
